//! Settings of backups: their bucket, schedule and retention, and the restore of a new cluster.

use crate::NodeSettings;
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::section;
use crate::storage::{StorageSettings, StorageType};

/// The value of `restore` for the newest snapshot.
pub const LATEST: &str = "latest";
/// The start of a snapshot's name, before its number.
pub const SNAPSHOT_PREFIX: &str = "snapshot-";

section! {
    /// Incremental copies of the blocks and policies in another bucket.
    #[non_exhaustive]
    pub struct BackupSettings {
        /// The backup's bucket, of any provider, in the form of `storage`. Required.
        storage: StorageSettings = StorageSettings::default(),
        /// Time between two snapshots.
        interval: Period = Period::hours(1),
        /// The nodes make no snapshots. `vivace backup` still does.
        suspended: bool = false,
        /// How long a snapshot is kept after the next was made. An erasure takes this much longer.
        retention: Period = Period::days(1),
        /// The snapshot with which a new cluster begins: `latest`, or a name of `vivace backup --list`. Ignored unless the
        /// disk is empty and `storage` has no cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        restore: Option<String> = None,
    }
}

impl BackupSettings {
    /// The number of the snapshot that `restore` names; `None` for the newest.
    pub fn restore_number(&self) -> Option<u64> {
        self.restore.as_ref()?.strip_prefix(SNAPSHOT_PREFIX)?.parse().ok()
    }

    pub(crate) fn check(&self, problems: &mut Problems, node: &NodeSettings) {
        problems.at("backup.storage", |problems| self.storage.check(problems));
        let has_path = self
            .storage
            .filesystem
            .as_ref()
            .is_some_and(|folder| folder.path.is_some());
        if self.storage.r#type == StorageType::Filesystem && !has_path {
            problems.add("storage", "must name a bucket, or a folder in filesystem.path");
        }
        problems.between("interval", self.interval, Period::secs(1), Period::days(30));

        if let Some(snapshot) = &self.restore {
            if snapshot != LATEST && self.restore_number().is_none() {
                problems.add(
                    "restore",
                    format!("must be {LATEST}, or a name such as {SNAPSHOT_PREFIX}12"),
                );
            }
            if node.cluster.restore_from.is_some() {
                problems.add(
                    "restore",
                    "excludes cluster.restore_from: a cluster begins with one source",
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_backup_needs_a_place_and_a_restore_one_source() {
        let folder = "storage: {filesystem: {path: /b}}";
        for (text, field) in [
            ("backup: {interval: 1h}".to_owned(), "backup.storage"),
            ("backup: {storage: {type: S3}}".to_owned(), "backup.storage.s3"),
            (format!("backup: {{{folder}, interval: 0s}}"), "backup.interval"),
            (format!("backup: {{{folder}, restore: newest}}"), "backup.restore"),
            (
                format!("backup: {{{folder}, restore: latest}}\ncluster: {{restore_from: a}}"),
                "backup.restore",
            ),
        ] {
            assert_eq!(crate::parse(&text).unwrap_err().problems()[0].field, field);
        }
        let settings = crate::parse(&format!("backup: {{{folder}, restore: snapshot-12}}")).unwrap();
        assert_eq!(settings.backup.unwrap().restore_number(), Some(12));
    }
}

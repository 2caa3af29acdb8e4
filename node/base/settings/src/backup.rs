//! Settings of backups: their bucket, schedule and retention, and the restore of a new cluster.

use crate::NodeSettings;
use crate::problem::Problems;
use crate::quantity::Period;
use crate::section::section;
use crate::storage::{StorageSettings, StorageType};

/// The value of `restore` for the newest snapshot.
pub const LATEST: &str = "latest";
/// The value of `restore` for the newest snapshot if there is one, and an empty cluster otherwise.
pub const AUTOMATIC: &str = "automatic";
/// The start of a snapshot's name, before its number.
pub const SNAPSHOT_PREFIX: &str = "snapshot-";
const VERIFY_PERIOD: Period = Period::days(7);
const CLUSTER_ID_DIGITS: usize = 32;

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
        /// How often every object is verified in both buckets. Backup runs replace a damaged copy. Absent: 7 days.
        #[serde(skip_serializing_if = "Option::is_none")]
        verify_period: Option<Period> = None,
        /// The snapshot with which a new cluster begins: `latest`, a name of `vivace backup --list`, or `automatic`, which is
        /// `latest` but begins empty if the backup has no snapshot. Ignored unless the disk is empty and `storage` has no cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        restore: Option<String> = None,
        /// The id of another cluster whose backup this one continues. That cluster can then make no more snapshots.
        #[serde(skip_serializing_if = "Option::is_none")]
        take_over: Option<String> = None,
        /// A role of AWS that is assumed for the backup's bucket, with the keys or the identity of `backup.storage`.
        #[serde(skip_serializing_if = "Option::is_none")]
        role: Option<RoleSettings> = None,
    }
}

section! {
    /// A role of AWS, usually of the account that has the backup.
    #[non_exhaustive]
    pub struct RoleSettings {
        /// The role's ARN. Required.
        arn: String = String::new(),
        /// The external id that the role's trust policy demands.
        #[serde(skip_serializing_if = "Option::is_none")]
        external_id: Option<String> = None,
    }
}

/// The number in a name such as `snapshot-12`.
pub fn snapshot_number(name: &str) -> Option<u64> {
    name.strip_prefix(SNAPSHOT_PREFIX)?.parse().ok()
}

impl BackupSettings {
    /// The number of the snapshot that `restore` names; `None` for the newest.
    pub fn restore_number(&self) -> Option<u64> {
        snapshot_number(self.restore.as_ref()?)
    }

    /// Whether a backup without a snapshot lets a new cluster begin empty.
    pub fn restores_automatically(&self) -> bool {
        self.restore.as_deref() == Some(AUTOMATIC)
    }

    /// `verify_period`, or its default.
    pub fn verified_within(&self) -> Period {
        self.verify_period.unwrap_or(VERIFY_PERIOD)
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
        problems.between(
            "verify_period",
            self.verified_within(),
            Period::hours(1),
            Period::days(3_650),
        );
        let is_cluster_id = |id: &String| {
            id.len() == CLUSTER_ID_DIGITS && id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        };
        if !self.take_over.as_ref().is_none_or(is_cluster_id) {
            problems.add(
                "take_over",
                "must be the id of a cluster, as the refusal of a backup names it",
            );
        }
        if let Some(role) = &self.role {
            if self.storage.r#type != StorageType::S3 {
                problems.add("role", "is only for a backup of type S3");
            }
            if !role.arn.starts_with("arn:") {
                problems.add(
                    "role.arn",
                    "must be the ARN of a role, such as arn:aws:iam::123456789012:role/backup",
                );
            }
        }

        if let Some(snapshot) = &self.restore {
            if snapshot != LATEST && snapshot != AUTOMATIC && self.restore_number().is_none() {
                problems.add(
                    "restore",
                    format!("must be {LATEST}, {AUTOMATIC}, or a name such as {SNAPSHOT_PREFIX}12"),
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
                format!("backup: {{{folder}, verify_period: 0s}}"),
                "backup.verify_period",
            ),
            (format!("backup: {{{folder}, take_over: main}}"), "backup.take_over"),
            (format!("backup: {{{folder}, role: {{arn: 'arn:x'}}}}"), "backup.role"),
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

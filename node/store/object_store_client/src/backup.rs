//! The clients of a backup's bucket, and the names by which a backup and its source know each other.

use std::sync::Arc;

use anyhow::Context as _;
use block::StoreReader;
use settings::NodeSettings;
use settings::backup::BackupSettings;
use settings::storage::{StorageSettings, StorageType};
use shard::recovery::backup::Backup;
use shard::store::Store;

use super::role::AssumedRole;
use super::{clouds, folder, open_as, prefix, uploads, with_short_retries};

/// Builds the clients without sending a request, as [`super::open`] does.
pub fn open_backup(backup: &BackupSettings) -> anyhow::Result<Backup> {
    let settings = NodeSettings {
        storage: backup.storage.clone(),
        ..NodeSettings::default()
    };
    let open = || {
        settings::check_secret_files(&settings)?;
        let assume = |role| AssumedRole::provider(role, &settings.storage, &clouds::environment());
        let role = backup.role.as_ref().map(assume).transpose()?;
        let store = Store::new(open_as(&settings, role.as_ref())?, prefix(&settings));
        let for_queries = open_as(&with_short_retries(&settings), role.as_ref())?;
        anyhow::Ok(Backup {
            store: store.with_uploads(uploads::unfinished_as(&settings, role.as_ref())?),
            reader: Arc::new(StoreReader::new(for_queries)),
            location: location(&settings),
        })
    };
    open().context("backup")
}

/// The bucket and prefix of `storage`, such as `s3://bucket/prefix`.
fn location(settings: &NodeSettings) -> String {
    let StorageSettings { s3, gcs, azure, .. } = &settings.storage;
    let bucket = match (s3, gcs, azure) {
        (Some(s3), ..) => format!("{}/{}", s3.endpoint.as_deref().unwrap_or("s3:/"), s3.bucket),
        (_, Some(gcs), _) => format!("gs://{}", gcs.bucket),
        (.., Some(azure)) => format!("azure://{}/{}", azure.account, azure.container),
        _ => folder(settings).display().to_string(),
    };
    format!("{bucket}/{}", settings.storage.prefix)
}

/// Where the cluster keeps its blocks. A folder is named with its machine, because a trial on another one may have the same path.
pub fn source_location(settings: &NodeSettings) -> String {
    if settings.storage.r#type != StorageType::Filesystem {
        return location(settings);
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}:{}", host.trim(), location(settings))
}

//! Builds the object store client (S3, GCS, Azure or filesystem) and probes it at startup.
//!
//! Owns [`open`] and [`probe`]. Credentials come from files that are reloaded, or from each cloud's credential chain,
//! which refreshes them.
//!
//! A local directory is opened with fsync enabled, because a block must be durable before it enters the catalog.
//! Without fsync, a power cut can still empty a file that object_store has renamed into place. With it, the contents
//! are synced before the rename and the directory after it.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

mod adaptive_s3;
mod advice;
mod backup;
mod clouds;
pub mod folder_move;
mod keys;
mod role;
pub mod soft_deletes;
mod throttling;
mod uploads;
pub mod versions;
pub mod watch;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use block::{RangeReader, StoreReader};
use futures::StreamExt as _;
use object_store::aws::AwsCredentialProvider;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt as _, PutPayload};
use settings::storage::{S3Settings, StorageSettings, StorageType};
use settings::{NodeSettings, Period};
use shard::disk::page_cache::CachedFileReader;

use self::advice::Step;
pub use self::advice::remedy;
pub use self::backup::{open_backup, source_location};
pub use self::uploads::unfinished;

/// The number of retries of one block read, and their total time.
const READ_RETRIES_MAX: u32 = 3;
const READ_RETRY_BUDGET: Period = Period::secs(5);
/// Timeout of the whole probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds the client without sending a request. For a filesystem store, creates the directory.
///
/// Errors: a key file that cannot be read, or settings the client refuses.
pub fn open(settings: &NodeSettings) -> anyhow::Result<Arc<dyn ObjectStore>> {
    open_as(settings, None)
}

/// [`open`] with the credentials of an assumed `role` in place of S3's own.
fn open_as(settings: &NodeSettings, role: Option<&AwsCredentialProvider>) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let storage = &settings.storage;
    Ok(match storage.r#type {
        StorageType::Filesystem => {
            let path = folder(settings);
            shard::disk::permissions::folder(&path)
                .with_context(|| format!("cannot make the folder {}", path.display()))?;
            Arc::new(
                LocalFileSystem::new_with_prefix(&path)?
                    .with_fsync(true)
                    .with_automatic_cleanup(true),
            )
        }
        StorageType::S3 => {
            let section = storage.s3.as_ref().ok_or_else(|| missing("s3"))?;
            let builder = clouds::s3_builder(storage, section, &clouds::environment())?;
            Arc::new(adaptive_s3::AdaptiveS3::new(role::apply(builder, role))?)
        }
        StorageType::GCS => {
            let section = storage.gcs.as_ref().ok_or_else(|| missing("gcs"))?;
            Arc::new(clouds::gcs(storage, section, &clouds::environment())?)
        }
        StorageType::Azure => {
            let section = storage.azure.as_ref().ok_or_else(|| missing("azure"))?;
            Arc::new(clouds::azure(storage, section)?)
        }
    })
}

/// The folder of a filesystem store.
pub fn folder(settings: &NodeSettings) -> PathBuf {
    let filesystem = settings.storage.filesystem.as_ref();
    let named = filesystem.and_then(|filesystem| filesystem.path.clone());
    named.unwrap_or_else(|| settings.node.data_dir.join("objects"))
}

/// A reader of blocks with fewer and shorter retries than the main client: a query waits for each read, and a failed
/// read loses no data. Slow reads of a bucket are hedged.
pub fn for_reads(settings: &NodeSettings, objects: Arc<dyn ObjectStore>) -> anyhow::Result<Arc<dyn RangeReader>> {
    if settings.storage.r#type == StorageType::Filesystem {
        let reader = Arc::new(StoreReader::new(objects));
        return Ok(Arc::new(CachedFileReader::new(reader, folder(settings))));
    }
    let reader = Arc::new(StoreReader::new(open(&with_short_retries(settings))?));
    Ok(Arc::new(shard::store::hedged_reads::HedgedReader::new(reader)))
}

fn with_short_retries(settings: &NodeSettings) -> NodeSettings {
    let mut short_retries = settings.clone();
    let storage = &mut short_retries.storage;
    storage.retries_max = storage.retries_max.min(READ_RETRIES_MAX);
    storage.retry_budget = storage.retry_budget.min(READ_RETRY_BUDGET);
    short_retries
}

/// Credentials for another AWS service: from two files (access key id and secret), or from the default credential
/// chain.
pub fn aws_credentials(region: &str, files: Option<[&Path; 2]>) -> anyhow::Result<AwsCredentialProvider> {
    let [id, secret] = files.map_or([None, None], |files| files.map(|file| Some(file.to_owned())));
    let bucket = S3Settings {
        // A placeholder: the client is built only for its credentials.
        bucket: "none".to_owned(),
        region: Some(region.to_owned()),
        access_key_id_file: id,
        secret_access_key_file: secret,
        ..S3Settings::default()
    };
    let client = clouds::s3(&StorageSettings::default(), &bucket, &clouds::environment())?;
    Ok(Arc::clone(client.credentials()))
}

/// The prefix as a path of the store.
pub fn prefix(settings: &NodeSettings) -> ObjectPath {
    ObjectPath::from(settings.storage.prefix.as_str())
}

fn missing(section: &str) -> anyhow::Error {
    anyhow!("storage.{section} is missing")
}

/// Reads a secret file, without the trailing newline that editors and `kubectl create secret` leave and without the
/// byte order mark that Windows editors add. Errors never include the contents.
pub fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read the secret {}", path.display()))?;
    let text = text.trim_start_matches('\u{feff}');
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Checks that the store supports the operations that a node needs. Writes, reads and deletes a small object below
/// `prefix`. It then lists the prefix and requests the deleted object, as a node does when it looks for an owner; S3
/// refuses both without the list permission.
///
/// A full store is only logged, as is any refused write below an owned prefix: it can be read, and the node resumes flushing
/// when there is space.
///
/// Errors: a step failed; the message names it and the remedy.
pub async fn probe(store: &dyn ObjectStore, prefix: &ObjectPath, name: &str) -> anyhow::Result<()> {
    let key = ObjectPath::from_iter(prefix.parts().chain([format!("probe-{name}").into()]));
    let content = format!("vivace probe {name}");
    let steps = async {
        let payload = PutPayload::from(content.clone().into_bytes());
        match store.put(&key, payload).await {
            Ok(_) => {}
            Err(error) if shard::error::refusals::is_full(&error) => {
                tracing::error!(%key, "the object store is full; blocks wait until it has free space");
                return Ok(());
            }
            Err(error) => {
                let refusal = advice::explain(Step::Write, &key, &error);
                // The cause may be a quota, which only the running node's retention frees.
                let may_be_full = shard::error::refusals::is_lasting(&error)
                    && store.head(&prefix.clone().join("owner.json")).await.is_ok();
                if !may_be_full {
                    return Err(refusal);
                }
                tracing::error!("{refusal:#}");
                return Ok(());
            }
        }
        let read = async { store.get(&key).await?.bytes().await };
        let read = read
            .await
            .map_err(|error| advice::explain(Step::ReadBack, &key, &error))?;
        if read != content.as_bytes() {
            bail!("object store: {key} reads back differently than it was written; the store is shared or broken");
        }
        let mut deleted = store.delete(&key).await;
        // The client retries only reads on a reset.
        if deleted.as_ref().is_err_and(is_reset) {
            deleted = store.delete(&key).await;
        }
        deleted.map_err(|error| advice::explain(Step::Delete, &key, &error))?;
        // The first page is enough.
        if let Some(Err(error)) = store.list(Some(prefix)).next().await {
            return Err(advice::explain(Step::List, prefix, &error));
        }
        match store.head(&key).await {
            Err(error) if !matches!(error, StoreError::NotFound { .. }) => {
                Err(advice::explain(Step::ReadMissing, &key, &error))
            }
            _ => Ok(()),
        }
    };
    tokio::time::timeout(PROBE_TIMEOUT, steps).await.unwrap_or_else(|_| {
        Err(anyhow!(
            "object store: no answer within {PROBE_TIMEOUT:?}; check endpoint and network"
        ))
    })
}

fn is_reset(error: &StoreError) -> bool {
    matches!(io_kind(error), Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe))
}

/// The kind of the I/O error among the causes.
fn io_kind(error: &StoreError) -> Option<ErrorKind> {
    let error: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(error), |&cause| cause.source())
        .find_map(|cause| cause.downcast_ref::<std::io::Error>())
        .map(std::io::Error::kind)
}

#[cfg(test)]
mod tests {
    //! Tests the error messages for a filesystem store.

    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn settings_in(folder: &Path) -> NodeSettings {
        let mut settings = settings::parse("storage: {prefix: a/b}").unwrap();
        settings.node.data_dir = folder.to_owned();
        settings
    }

    #[tokio::test]
    async fn a_folder_passes_the_probe_and_is_left_clean() {
        let folder = tempfile::tempdir().unwrap();
        let settings = settings_in(folder.path());
        let store = open(&settings).unwrap();
        probe(&*store, &prefix(&settings), "n1").await.unwrap();
        let left: Vec<_> = std::fs::read_dir(folder.path().join("objects")).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }

    #[tokio::test]
    async fn a_put_replaces_the_object_and_leaves_no_staging_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(&settings_in(folder.path())).unwrap();
        let key = ObjectPath::from("x/y");
        for content in ["one", "two"] {
            store.put(&key, PutPayload::from(content)).await.unwrap();
            assert_eq!(store.get(&key).await.unwrap().bytes().await.unwrap(), content);
        }
        assert_eq!(std::fs::read_dir(folder.path().join("objects/x")).unwrap().count(), 1);
    }

    #[test]
    fn keys_come_from_files_without_their_line_break() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key");
        std::fs::write(&key, "\u{feff}secret\r\n").unwrap();
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(read_secret(&key).unwrap(), "secret");
        let error = format!("{:#}", read_secret(&folder.path().join("none")).unwrap_err());
        assert!(error.starts_with("cannot read the secret "), "{error}");
    }
}

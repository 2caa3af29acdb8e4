//! A cluster's record of each of its backups, in its own bucket. The schedule and erasure read it, so they also know of
//! a backup that another process makes, or that has left the settings.

use bytes::Bytes;
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{damaged, sealed_json};
use crate::error::{Error, Result};
use crate::store::Store;

const FOLDER: &str = "catalog/backups";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// See [`super::Backup::location`].
    pub location: String,
    /// When the last run began whose snapshot is whole.
    pub last_success_unix_nanos: Option<u64>,
    /// When the last run began that made a snapshot.
    #[serde(default)]
    pub last_run_unix_nanos: Option<u64>,
    /// The defects of the last run's snapshot.
    #[serde(default)]
    pub problem: Option<String>,
    /// The backup has no object that had left the catalog by this revision.
    pub oldest_revision: u64,
    /// The backup's newest snapshot when this cluster was restored from it, until this cluster has made the next.
    pub restored_at: Option<u64>,
}

impl Registration {
    pub fn new(location: &str) -> Self {
        Self {
            location: location.to_owned(),
            ..Self::default()
        }
    }

    /// The record's key in the cluster's bucket.
    pub fn key(&self) -> String {
        format!("{FOLDER}/{:016x}.json", XxHash3_64::oneshot(self.location.as_bytes()))
    }

    /// A damaged record counts as absent, so that the next run replaces it.
    pub async fn read(source: &Store, location: &str) -> Result<Option<Self>> {
        match Self::at(source, &Self::new(location).key()).await {
            Err(Error::Checkpoint { .. }) => Ok(None),
            read => read,
        }
    }

    async fn at(source: &Store, key: &str) -> Result<Option<Self>> {
        let decode = |json: Bytes| sealed_json::decode(&json).ok_or_else(|| damaged(source, key, &"is damaged"));
        source.get_optional(key).await?.map(decode).transpose()
    }

    /// A backup that may still have objects which had left the catalog by `revision`.
    pub async fn older_than(source: &Store, revision: u64) -> Result<Option<Self>> {
        let mut listed = source.list(FOLDER);
        while let Some((key, _)) = listed.try_next().await? {
            let older = Self::at(source, &key)
                .await?
                .filter(|backup| backup.oldest_revision < revision);
            if older.is_some() {
                return Ok(older);
            }
        }
        Ok(None)
    }

    pub async fn write(&self, source: &Store) -> Result<()> {
        source.upload(&self.key(), sealed_json::encode(self)).await.map(drop)
    }
}

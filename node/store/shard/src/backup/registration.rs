//! A cluster's record of each of its backups, in its own bucket. The schedule and erasure read it, so they also know of
//! a backup that another process makes, or that has left the settings.

use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::damaged;
use crate::error::Result;
use crate::store::Store;

const FOLDER: &str = "catalog/backups";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// See [`super::Backup::location`].
    pub location: String,
    /// When the last complete run began.
    pub last_success_unix_nanos: Option<u64>,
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

    pub async fn read(source: &Store, location: &str) -> Result<Option<Self>> {
        Self::at(source, &Self::new(location).key()).await
    }

    async fn at(source: &Store, key: &str) -> Result<Option<Self>> {
        let parsed = source
            .get_optional(key)
            .await?
            .map(|bytes| serde_json::from_slice(&bytes));
        parsed.transpose().map_err(|error| damaged(source, key, &error))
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
        let body = serde_json::to_vec(self).expect("a registration is text and numbers");
        source.upload(&self.key(), body.into()).await.map(drop)
    }
}

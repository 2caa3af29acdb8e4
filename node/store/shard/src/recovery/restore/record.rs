//! The record of a cluster's restore, in its own bucket. Each leader continues an unfinished restore by it, and reports it.

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::recovery::backup::sealed_json;
use crate::recovery::rebuild::Report;
use crate::store::Store;
use crate::store::transfer::Fault;

const MISSING_MAX: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreRecord {
    /// The location of the backup, or the prefix of the other cluster.
    pub source: String,
    /// `None` for the copy of a prefix.
    pub snapshot: Option<u64>,
    /// The backup had no snapshot, so the cluster began empty.
    pub found_nothing: bool,
    /// A newer snapshot that was asked for, and whose index is damaged.
    pub passed_over: Option<u64>,
    /// The first few losses that the restored catalog does not show, as sentences.
    pub missing: Vec<String>,
    /// The size of the objects to restore.
    pub bytes: u64,
    /// Every object of the catalog has been intact in the bucket.
    pub is_finished: bool,
}

impl RestoreRecord {
    pub const KEY: &str = "catalog/restore.json";

    /// `None` if the cluster was not restored. A damaged record reads as an unfinished restore from an unknown source.
    pub async fn read(store: &Store) -> Result<Option<Self>> {
        let json = store.get_optional(Self::KEY).await?;
        Ok(json.map(|json| sealed_json::decode(&json).unwrap_or_default()))
    }

    /// Whether a restore has certainly begun and not ended.
    pub fn is_under_way(&self) -> bool {
        !self.is_finished && !self.source.is_empty()
    }

    pub async fn write(&self, store: &Store) -> Result<()> {
        store.upload(Self::KEY, sealed_json::encode(self)).await.map(drop)
    }

    pub(super) fn losses_of(report: &Report) -> Vec<String> {
        let missing = report.lost.iter().chain(&report.gaps);
        let missing = missing.map(|key| format!("{key} {}", Fault::Missing));
        let unreadable = report.unreadable.iter().map(|(key, _)| key.as_str());
        let damaged = unreadable.chain(report.damaged.iter().map(|key| &**key));
        let damaged = damaged.map(|key| format!("{key} {}", Fault::Damaged));
        missing.chain(damaged).take(MISSING_MAX).collect()
    }
}

//! A snapshot, and its folder in the backup: the catalog, the policies, the incidents, and a copy of its entry in the index.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::Catalog;
use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{BackupError, Defect, sealed_json};
use crate::cataloging::catalog_checkpoint::Root;
use crate::error::Result;
use crate::store::transfer::Fault;
use crate::store::{INCIDENTS_FOLDER, POLICIES_KEY, SAVED_FOLDER, Store};

/// Holds a folder for each snapshot.
pub(super) const FOLDERS: &str = "snapshots";
const CATALOG: &str = "catalog/root";
const RECORD: &str = "snapshot.json";

/// A state of the source that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub struct Snapshot {
    /// Counts from 1.
    pub number: u64,
    /// When its run began.
    pub taken_unix_nanos: u64,
    pub spans: u64,
    /// The size of all its blocks, most of which other snapshots share.
    pub bytes: u64,
    /// The objects of which its run found no intact copy.
    #[serde(default)]
    pub defects: usize,
    /// The first few of those that its catalog lacks, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlisted_losses: Vec<String>,
    pub(super) cluster: String,
    /// The bucket and prefix of that cluster; unknown in an unsealed snapshot.
    #[serde(default)]
    pub(super) source: Option<String>,
    /// The revision of the source's root; 0 without one.
    pub(super) revision: u64,
    pub(super) next_generation: u64,
    pub(super) folder: String,
    /// Unknown in an unsealed snapshot, and absent without policies.
    #[serde(default)]
    pub(super) policies_checksum: Option<u64>,
    #[serde(default)]
    pub(super) incident_files: usize,
    /// The number of files of saved queries and archived traces in its folder.
    #[serde(default)]
    pub(super) saved_files: usize,
}

/// A snapshot with the files of its folder.
#[derive(Debug)]
pub struct Contents {
    pub snapshot: Snapshot,
    pub catalog: Catalog,
    /// The content of [`POLICIES_KEY`], if the source had any.
    pub policies: std::result::Result<Option<Bytes>, Defect>,
    /// A newer snapshot that was asked for, and whose index is damaged.
    pub passed_over: Option<u64>,
    pub(super) newest: Option<Snapshot>,
}

/// The records in the folders that are newer than one.
#[derive(Debug, Default)]
pub(super) struct NewerFolders {
    /// By number.
    pub(super) snapshots: BTreeMap<u64, Snapshot>,
    pub(super) is_any_without_record: bool,
}

impl Snapshot {
    /// Whether the source has gone back since `former`. Under one root, spans are only added.
    pub(super) fn is_behind(&self, former: &Self) -> bool {
        self.cluster == former.cluster && (self.revision, self.spans) < (former.revision, former.spans)
    }

    /// Writes the folder. The record is last, so it proves that the snapshot is complete.
    pub(super) async fn write(&mut self, data: &Store, root: Bytes, policies: Option<Bytes>) -> Result<()> {
        let folder = data.below(&self.folder);
        folder.upload(CATALOG, root).await?;
        self.policies_checksum = policies.as_deref().map(XxHash3_64::oneshot);
        if let Some(policies) = policies {
            folder.upload(POLICIES_KEY, policies).await?;
        }
        folder.upload(RECORD, sealed_json::encode(self)).await.map(drop)
    }

    /// Reads the folder. Damaged policies are taken from one of the `others` that has the same.
    pub(super) async fn read(&self, data: &Store, others: &[Self]) -> super::Result<Contents> {
        let root = data.below(&self.folder).get_optional(CATALOG).await?;
        let root = match root {
            Some(root) => Root::decode(&root).map_err(|_| Fault::Damaged),
            None => Err(Fault::Missing),
        };
        let root = root.map_err(|fault| BackupError::UnusableSnapshot {
            number: self.number,
            defect: self.defect(CATALOG, fault),
        })?;
        let mut policies = self.policies(data).await?;
        let has_same =
            |other: &&Self| self.policies_checksum.is_some() && other.policies_checksum == self.policies_checksum;
        for other in others.iter().rev().filter(has_same) {
            if policies.is_ok() {
                break;
            }
            policies = other.policies(data).await?.or(policies);
        }
        Ok(Contents {
            snapshot: self.clone(),
            catalog: root.recent,
            policies,
            passed_over: None,
            newest: None,
        })
    }

    pub(super) async fn policies(&self, data: &Store) -> Result<std::result::Result<Option<Bytes>, Defect>> {
        let policies = data.below(&self.folder).get_optional(POLICIES_KEY).await?;
        let fault = match (&policies, self.policies_checksum) {
            (None, None) => None,
            (None, Some(_)) => Some(Fault::Missing),
            (Some(policies), None) => (!is_json(policies)).then_some(Fault::Damaged),
            (Some(policies), Some(checksum)) => (XxHash3_64::oneshot(policies) != checksum).then_some(Fault::Damaged),
        };
        Ok(fault.map_or(Ok(policies), |fault| Err(self.defect(POLICIES_KEY, fault))))
    }

    /// A sentence, if fewer files of incidents were found in its folder than were copied there.
    pub(super) fn lost_incidents(&self, found: usize) -> Option<String> {
        let lost = self.incident_files.checked_sub(found).filter(|lost| *lost > 0)?;
        Some(format!(
            "{lost} of the files in {}/{INCIDENTS_FOLDER} are missing",
            self.folder
        ))
    }

    /// The same for saved queries and archived traces.
    pub(super) fn lost_saved_files(&self, found: usize) -> Option<String> {
        let lost = self.saved_files.checked_sub(found).filter(|lost| *lost > 0)?;
        Some(format!(
            "{lost} of the files in {}/{SAVED_FOLDER} are missing",
            self.folder
        ))
    }

    fn defect(&self, key: &str, fault: Fault) -> Defect {
        let key = format!("{}/{key}", self.folder).into();
        Defect { key, fault }
    }
}

pub(super) fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok()
}

/// The folder whose catalog has this key, if it is newer than `known`. Folders are named by version 7 UUIDs, so they sort by time.
fn newer_folder<'a>(key: &'a str, known: Option<&Snapshot>) -> Option<&'a str> {
    let folder = key.strip_suffix(CATALOG)?.strip_suffix('/')?;
    known
        .is_none_or(|known| known.folder.as_str() < folder)
        .then_some(folder)
}

pub(super) async fn newer_folders(data: &Store, known: Option<&Snapshot>) -> Result<NewerFolders> {
    let mut newer = NewerFolders::default();
    let listed = data.list_confirming(FOLDERS, |key| newer_folder(key, known).is_some());
    let keys: Vec<String> = listed.map_ok(|(key, _)| key).try_collect().await?;
    let mut folders = Vec::from_iter(keys.iter().filter_map(|key| newer_folder(key, known)));
    folders.sort_unstable();
    for folder in folders {
        let record = data.below(folder).get_optional(RECORD).await?;
        match record.and_then(|record| sealed_json::decode::<Snapshot>(&record)) {
            Some(snapshot) if known.is_some_and(|known| snapshot.number <= known.number) => {}
            Some(snapshot) => _ = newer.snapshots.insert(snapshot.number, snapshot),
            None => newer.is_any_without_record = true,
        }
    }
    Ok(newer)
}

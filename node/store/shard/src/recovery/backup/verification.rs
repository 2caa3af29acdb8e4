//! Verification of a backup: the share of it that each run reads, and the reading of a whole snapshot.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, ObjectRecord};
use futures::{StreamExt as _, stream};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{Backup, DATA, Result, incident_files, index, saved_files, sealed_json};
use crate::store::transfer::{self, Fault, STREAMS};

/// Every run may read this much, so a small backup is verified whole each time.
const SHARE_BYTES_MIN: u64 = 16 << 20;
/// A smaller object counts as this size, which bounds the requests too.
const OBJECT_BYTES_MIN: u64 = 256 << 10;
/// After a long pause, a run reads no more than the share of this time.
const ELAPSED_MAX: Duration = Duration::from_secs(24 * 3_600);

/// An object of which there is no intact copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Defect {
    pub key: Arc<str>,
    pub fault: Fault,
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.key, self.fault)
    }
}

/// The objects that a run verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// So many that each has its turn once in `period`.
    Share { period: Duration },
    /// All of them. Archived copies are replaced too.
    All,
}

/// The progress of verification through the objects, in the order of their ids.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The id of the last object that was verified, in hexadecimal.
    after: String,
    /// The bytes by which that object exceeded its run's share.
    debt_bytes: u64,
}

impl Cursor {
    /// Takes the next objects. `elapsed` is the time since the former run.
    pub(super) fn advance(
        &mut self,
        view: &CatalogView,
        verification: Verification,
        elapsed: Duration,
    ) -> Vec<Arc<ObjectRecord>> {
        let Verification::Share { period } = verification else {
            return view.objects().cloned().collect();
        };
        let cost = |object: &ObjectRecord| object.bytes.max(OBJECT_BYTES_MIN);
        let total: u64 = view.objects().map(|object| cost(object)).sum();
        let share = elapsed.min(ELAPSED_MAX).div_duration_f64(period) * total as f64;
        let share = SHARE_BYTES_MIN.max(share as u64);
        let after = u128::from_str_radix(&self.after, 16).unwrap_or(0);
        let later = view.objects().filter(|object| object.id.0.0 > after);
        let earlier = view.objects().filter(|object| object.id.0.0 <= after);
        let mut taken = Vec::new();
        for object in later.chain(earlier) {
            if self.debt_bytes >= share {
                break;
            }
            self.debt_bytes += cost(object);
            self.after = format!("{:032x}", object.id.0.0);
            taken.push(Arc::clone(object));
        }
        self.debt_bytes = self.debt_bytes.saturating_sub(share);
        taken
    }
}

impl Backup {
    /// Reads all that a restore of the snapshot, or of the newest, would read. Returns a sentence for each thing that the restore
    /// would lack or work around.
    #[boxed::future]
    pub async fn verify(&self, number: Option<u64>) -> Result<Vec<String>> {
        let damaged_files = self.index().await?.damaged_files.into_iter();
        let mut findings =
            Vec::from_iter(damaged_files.map(|number| format!("{} {}", index::key(number), Fault::Damaged)));
        let contents = self.open(number).await?;
        let data = &self.data();
        let mut defects = Vec::from_iter(contents.snapshot.policies(data).await?.err());
        let objects = Vec::from_iter(contents.catalog.view().objects().cloned());
        let checks = stream::iter(objects).map(|object| async move {
            let fault = transfer::verify(data, &object).await.err()?;
            let key = Arc::clone(&object.path);
            Some(Defect { key, fault })
        });
        let checked: Vec<_> = checks.buffered(STREAMS).collect().await;
        defects.extend(checked.into_iter().flatten());
        findings.extend(defects.iter().map(|defect| format!("{DATA}/{defect}")));
        let folder = data.below(&contents.snapshot.folder);
        let keys = incident_files::keys(&folder).await?;
        findings.extend(contents.snapshot.lost_incidents(keys.len()));
        findings.extend(contents.snapshot.lost_saved_files(saved_files::count(&folder).await?));
        for key in keys.iter().filter(|key| !key.contains("=damaged")) {
            if sealed_json::decode::<IgnoredAny>(&folder.get(key).await?).is_none() {
                findings.push(format!("{DATA}/{}/{key} {}", contents.snapshot.folder, Fault::Damaged));
            }
        }
        findings.extend(contents.snapshot.unlisted_losses);
        Ok(findings)
    }
}

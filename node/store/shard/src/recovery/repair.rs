//! Repair: copies the objects that the catalog names, and that the bucket lacks or has damaged, from the backup. A restore is a
//! repair of every object.
//!
//! ```text
//! a listing, a failed read, a mark of damage ─► the leader's [`Repairs`] ─► jobs on all nodes ([`work`]), newest spans first
//! meanwhile: reads of a missing object go to the backup ([`Fallback`])
//! ```
//! Invariants:
//! - An object keeps its key and its bytes, so a repair changes nothing in the catalog.
//! - **Nothing that has left the catalog comes back.** A job begins with a confirmed view, and ends long before an object of that
//!   view may be deleted.
//! - A restore is finished only when every object of the catalog has been intact in the bucket.

mod fallback;
mod planner;
mod wanted;

use std::sync::Arc;
use std::time::Duration;

use catalog::{DELETE_GRACE_NANOS, ObjectId, ObjectRecord};
use futures::{StreamExt as _, TryStreamExt as _, stream};

pub use self::fallback::{Fallback, OpenBackup};
pub use self::planner::{Progress, RepairReservation, Repairs, RepairsOptions};
pub use self::wanted::Loss;
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::Result;
use crate::jobs::JobOutput;
use crate::store::Store;
use crate::store::transfer::{self, ArchivedCopyPolicy, Fault, MendOutcome, STREAMS};

const JOB_TIME_MAX: Duration = Duration::from_nanos(DELETE_GRACE_NANOS / 2);

/// A worker's part of a repair. An object that has left the catalog counts as intact.
///
/// Errors: the bucket cannot be written. Cancel: finished copies stay.
#[boxed::future]
pub async fn work(
    store: &Store,
    backup: &Store,
    catalog: &dyn CatalogClient,
    objects: &[ObjectId],
) -> Result<JobOutput> {
    let deadline = tokio::time::Instant::now() + JOB_TIME_MAX;
    let view = catalog.confirmed_view().await?;
    let mend = async |object: Option<Arc<ObjectRecord>>| {
        let Some(object) = object else {
            return Ok(MendOutcome::WasIntact);
        };
        let mending = transfer::mend(backup, store, &object, ArchivedCopyPolicy::Replace);
        let too_slow = || {
            Ok(MendOutcome::Failed(Fault::Unreadable(
                "the copy took too long".to_owned(),
            )))
        };
        let mended = tokio::time::timeout_at(deadline, mending).await;
        // The deadline does not hold if the ring's time has leapt.
        if !catalog.view().knows_object(object.id) {
            store.delete(&object.path).await?;
        }
        mended.unwrap_or_else(|_| too_slow())
    };
    let mending = Vec::from_iter(objects.iter().map(|id| mend(view.object(*id).cloned())));
    let mended = stream::iter(mending).buffered(STREAMS).try_collect().await?;
    Ok(JobOutput::Repaired(mended))
}

#[cfg(test)]
pub(crate) mod tests;

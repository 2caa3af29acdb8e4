//! Retention (TTL): removes expired blocks from the catalog, and deletes objects without live blocks.
//!
//! [`expired`] chooses the blocks from the catalog, the ring's time and the [`Safeguards`]; [`Retention`] removes them.
//!
//! Invariants:
//! - A block is removed only when its latest span is older than its tenant's retention. Spans that ended over an
//!   hour after they arrived do not count ([`catalog::BlockRecord::ages_from_unix_nanos`]).
//! - While a safeguard is active, nothing is deleted, neither blocks nor objects: a wrong clock makes everything look
//!   old. A safeguard that concerns the store alone keeps objects only ([`Safeguards::check_store`]).
//! - Safeguards bound the share that is deleted, not the speed. A run drops at most a fifth of all blocks, or
//!   `drops_per_run_max` if that is more, the oldest first. Where more than a fifth of a tenant's blocks expires at
//!   once, that tenant's deletions are delayed ([`large_deletions`], [`waits`]). A run deletes every object that is due.
//! - During the grace period of a shortened retention, the former one applies ([`Retention::run_with_grace`]).
//! - An object is deleted from the store only after the catalog has listed it for deletion, the longest query has ended
//!   since, and the catalog checkpoint lists it too ([`crate::cataloging::catalog_checkpoint`]). A crash between deleting and
//!   [`Command::ForgetObject`] repeats the deletion, which does no harm. A full store takes that checkpoint in the space of
//!   the [`reserve`].
//!
//! Out of scope: objects that never entered the catalog ([`crate::deletion::garbage_collector`]), each tenant's retention period
//! (`datastore` passes it in).

pub mod budget;
pub mod deletion;
mod expiry;
pub mod large_deletions;
pub mod overdue;
pub mod reserve;
mod safeguards;
pub mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{CatalogView, Command, DELETE_GRACE_NANOS, DeleteReason, ObjectId, PendingObject, RingTime};
use model::TenantId;
use settings::RetentionSettings;

pub use self::deletion::DELETES_IN_FLIGHT;
pub use self::expiry::{ExpiredBlocks, expired};
use self::large_deletions::{LARGE_PART, LargeDrop};
pub use self::safeguards::{Safeguard, Safeguards};
use self::waits::{Cause, WaitKey};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::Result;
use crate::housekeeping::{HousekeepingMetrics, count, set_gauge};
use crate::jobs::Scheduler;
use crate::store::Store;

/// Blocks that one command drops: 64 KiB of ids, and some milliseconds in every node's state machine.
pub const BLOCKS_PER_COMMAND: usize = 4_096;

/// Gives a tenant's retention period.
pub type RetentionOf<'a> = &'a (dyn Fn(&TenantId) -> Duration + Sync);

/// The result of one retention run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RetentionRun {
    /// Blocks removed from the catalog.
    pub blocks_expired: usize,
    /// Expired blocks that are left to the next run.
    pub blocks_left: usize,
    /// Objects deleted from the store.
    pub objects_deleted: usize,
    /// The safeguard that stopped the deletions.
    pub held: Option<Safeguard>,
    /// Mass deletions that are being delayed.
    pub waiting: Vec<LargeDrop>,
    /// Tenants with expired blocks that a grace period keeps.
    pub in_grace: Vec<TenantId>,
}

/// The retention task. One run at a time per node; concurrent runs on several nodes are safe.
#[derive(Clone)]
pub struct Retention {
    pub settings: RetentionSettings,
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub safeguards: Arc<Safeguards>,
    /// Whether the catalog checkpoint lists an object as unneeded too
    /// ([`crate::cataloging::catalog_checkpoint::LatestCheckpoint::has_dropped`]).
    pub is_dropped: Arc<dyn Fn(ObjectId) -> bool + Send + Sync>,
    /// Leases deletions to other nodes; `None` without any.
    pub scheduler: Option<Arc<Scheduler>>,
    pub metrics: Arc<HousekeepingMetrics>,
}

impl std::fmt::Debug for Retention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Retention")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl Retention {
    /// A run while no retention has a grace period.
    pub async fn run(&self, retention_of: RetentionOf<'_>) -> Result<RetentionRun> {
        self.run_with_grace(retention_of, retention_of).await
    }

    /// Drops expired blocks, then deletes objects that no query can read any more. Blocks expire by `enforced_of`, which
    /// is longer than `retention_of` during a grace period. The delay of a mass deletion runs beside that period.
    ///
    /// Errors: the next run continues where this one stopped. Nothing is skipped because of an error. Cancel: the same.
    #[boxed::future]
    pub async fn run_with_grace(
        &self,
        retention_of: &(dyn Fn(&TenantId) -> Duration + Sync),
        enforced_of: &(dyn Fn(&TenantId) -> Duration + Sync),
    ) -> Result<RetentionRun> {
        let run = self.run_counted(retention_of, enforced_of).await;
        match &run {
            Ok(run) => {
                let is_held = run.held.is_some() || !run.waiting.is_empty() || !run.in_grace.is_empty();
                set_gauge(&self.metrics.is_held, is_held.into());
                count(&self.metrics.runs_held, is_held.into());
            }
            Err(_) => count(&self.metrics.runs_failed, 1),
        }
        run
    }

    async fn run_counted(&self, retention_of: RetentionOf<'_>, enforced_of: RetentionOf<'_>) -> Result<RetentionRun> {
        let mut run = RetentionRun::default();
        let now = self.catalog.now();
        let view = self.catalog.view();
        let drops_max = (self.settings.drops_per_run_max as usize).max(view.block_count() / LARGE_PART);
        run.in_grace = tenants_in_grace(&view, retention_of, enforced_of, now);
        let postponements = self.judge_large_drops(&view, retention_of, now, &mut run.waiting);
        let effective_retention = |tenant: &TenantId| {
            let postponement = postponements.get(tenant).copied().unwrap_or_default();
            enforced_of(tenant).saturating_add(postponement)
        };
        match expired(&view, &effective_retention, now, &self.safeguards, drops_max) {
            Err(safeguard) => {
                run.held = Some(safeguard);
                return Ok(run);
            }
            Ok(ExpiredBlocks { ids, left }) => {
                for ids in ids.chunks(BLOCKS_PER_COMMAND) {
                    let (ids, reason) = (ids.to_vec(), DeleteReason::Retention);
                    let change = self.catalog.change(Command::Delete { ids, reason }).await?;
                    run.blocks_expired += change.removed;
                    count(&self.metrics.blocks_expired, change.removed as u64);
                }
                run.blocks_left = left;
            }
        }
        set_gauge(&self.metrics.expired_blocks_left, run.blocks_left as u64);
        let view = self.catalog.view();
        let is_due = |pending: &&PendingObject| {
            deletable_from(pending, &self.settings) <= now.unix_nanos && (self.is_dropped)(pending.object.id)
        };
        let due: Vec<_> = view.pending().filter(is_due).map(|due| due.object.id).collect();
        (run.objects_deleted, run.held) = self.delete_all(&due).await?;
        Ok(run)
    }

    /// Returns how much longer than their retention each tenant's blocks are kept, and adds the deletions that wait to `waiting`.
    fn judge_large_drops<'a>(
        &self,
        view: &'a CatalogView,
        retention_of: RetentionOf<'_>,
        now: RingTime,
        waiting: &mut Vec<LargeDrop>,
    ) -> BTreeMap<&'a TenantId, Duration> {
        let waits = &self.safeguards.waits;
        let length = self.settings.large_drop_wait.duration();
        let are_ages_trusted = now.is_trusted && self.safeguards.counts_running_time(now);
        let mut postponements = BTreeMap::new();
        let mut keys = vec![WaitKey::of_snapshots()];
        for (tenant, blocks) in view.tenants() {
            let kept = retention_of(tenant);
            let key = WaitKey::new(Cause::Age, Some(tenant), &kept.as_secs().to_string());
            let drop_at = |at| LargeDrop::at(tenant, blocks, kept, self.settings.interval.duration(), at);
            let found = drop_at(now.unix_nanos);
            let cleared = match are_ages_trusted {
                true => waits.judge(key, length, now.unix_nanos, found.is_large(), |at| drop_at(at).due > 0),
                // The run deletes nothing. It only goes on reporting the waits.
                false => (!waits.has_begun(key)).then_some(now.unix_nanos),
            };
            waiting.extend(cleared.is_none().then_some(found));
            let postponement = cleared.map_or(Duration::MAX, |until| Duration::from_nanos(now.unix_nanos - until));
            postponements.insert(tenant, postponement);
            keys.push(key);
        }
        waits.keep_only(Cause::Age, keys);
        postponements
    }
}

/// The ring time from which no query can read the object. The catalog enforces [`DELETE_GRACE_NANOS`]; the settings may extend
/// that.
fn deletable_from(pending: &PendingObject, settings: &RetentionSettings) -> u64 {
    let grace = u64::try_from(settings.delete_grace.duration().as_nanos()).unwrap_or(u64::MAX);
    let more = grace.saturating_sub(DELETE_GRACE_NANOS);
    pending.not_before_unix_nanos.saturating_add(more)
}

fn tenants_in_grace(
    view: &CatalogView,
    retention_of: RetentionOf<'_>,
    enforced_of: RetentionOf<'_>,
    now: RingTime,
) -> Vec<TenantId> {
    let mut tenants = Vec::new();
    for (tenant, blocks) in view.tenants() {
        let spared_ages = retention_of(tenant)..enforced_of(tenant);
        let mut ages = blocks
            .iter()
            .map(|block| Duration::from_nanos(now.unix_nanos.saturating_sub(block.ages_from_unix_nanos())));
        if !spared_ages.is_empty() && ages.any(|age| spared_ages.contains(&age)) {
            tenants.push(tenant.clone());
        }
    }
    tenants
}

#[cfg(test)]
mod tests;

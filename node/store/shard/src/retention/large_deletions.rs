//! Detects mass deletions: runs that would drop more than the passage of time explains.
//!
//! Runs follow each other closely, so a block is normally found just after it expires. Blocks that expired long ago
//! mean a wrong clock, a shortened retention, or a long pause between runs. These causes are indistinguishable here, so
//! if a large part of a tenant's blocks is affected, the deletion is delayed ([`super::Safeguards::delay_large_drops`])
//! to let an operator check.

use std::collections::BTreeSet;
use std::time::Duration;

use model::TenantId;

use catalog::{CatalogView, RingTime};

/// A run that drops more than one in this many of a tenant's blocks is a mass deletion.
pub(super) const LARGE_PART: usize = 5;
/// An expiry is normal if it is no older than this plus the interval between runs.
const LATE_AFTER: Duration = Duration::from_secs(3_600);

/// A mass deletion: many blocks of one tenant that expired at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeDrop {
    pub tenant: TenantId,
    /// The number of expired blocks.
    pub due: usize,
    /// The tenant's total number of blocks.
    pub blocks: usize,
}

/// The tenants that would lose a large part of their blocks in a run now, `interval` after the last one. The
/// deletion of an `announced` tenant stays large, however much new blocks lower its share.
pub fn large_drops(
    view: &CatalogView,
    retention_of: &dyn Fn(&TenantId) -> Duration,
    now: RingTime,
    interval: Duration,
    announced: &BTreeSet<TenantId>,
) -> Vec<LargeDrop> {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let late_after = nanos(LATE_AFTER + interval);
    let large = view.tenants().filter_map(|(tenant, blocks)| {
        let kept = retention_of(tenant);
        // The minimum retention is never delayed, because setting it is how a tenant is deleted.
        if kept <= settings::limits::RETENTION_MIN.duration() {
            return None;
        }
        let cutoff = now.unix_nanos.checked_sub(nanos(kept).saturating_add(late_after))?;
        let ends = blocks.iter().map(|record| record.ages_from_unix_nanos());
        let due = ends.filter(|end| *end < cutoff).count();
        let is_large = due * LARGE_PART > blocks.len();
        let was_large = due > 0 && announced.contains(tenant);
        (is_large || was_large).then(|| LargeDrop {
            tenant: tenant.clone(),
            due,
            blocks: blocks.len(),
        })
    });
    large.collect()
}

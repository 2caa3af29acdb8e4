//! Selects expired blocks. Pure, except that the safeguards read the clocks.

use std::time::Duration;

use model::{BlockId, TenantId};

use super::safeguards::{Safeguard, Safeguards};
#[cfg(doc)]
use catalog::BlockRecord;
use catalog::{CatalogView, RingTime};

/// The expired blocks of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExpiredBlocks {
    /// The oldest expired blocks of all tenants, by their latest span.
    pub ids: Vec<BlockId>,
    /// The number of expired blocks beyond the limit.
    pub left: usize,
}

/// The blocks whose latest span is older than their tenant's retention ([`BlockRecord::ages_from_unix_nanos`]),
/// `drops_max` at most; or the active safeguard.
pub fn expired(
    view: &CatalogView,
    retention_of: &dyn Fn(&TenantId) -> Duration,
    now: RingTime,
    safeguards: &Safeguards,
    drops_max: usize,
) -> Result<ExpiredBlocks, Safeguard> {
    safeguards.check(now)?;
    let mut ends: Vec<(u64, BlockId)> = Vec::new();
    for (tenant, blocks) in view.tenants() {
        let kept = u64::try_from(retention_of(tenant).as_nanos()).unwrap_or(u64::MAX);
        // A retention that reaches back before the Unix epoch keeps everything.
        let Some(cutoff) = now.unix_nanos.checked_sub(kept) else {
            continue;
        };
        let old = blocks.iter().filter(|record| record.ages_from_unix_nanos() < cutoff);
        ends.extend(old.map(|record| (record.ages_from_unix_nanos(), record.id)));
    }
    ends.sort_unstable();
    let left = ends.len().saturating_sub(drops_max);
    ends.truncate(drops_max);
    Ok(ExpiredBlocks {
        ids: ends.into_iter().map(|(_, id)| id).collect(),
        left,
    })
}

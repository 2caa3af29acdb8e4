//! Detects mass deletions: runs that would drop more than the passage of time explains.
//!
//! Runs follow each other closely, so a block is normally found just after it expires. Blocks that expired long ago
//! mean a wrong clock, a shortened retention, or a long pause between runs. These causes are indistinguishable here, so
//! if a large part of a tenant's blocks is affected, the deletion is delayed ([`super::waits`])
//! to let an operator check.

use std::time::Duration;

use model::TenantId;

use catalog::TenantBlocks;

/// A run that drops more than one in this many of a tenant's blocks is a mass deletion.
pub(crate) const LARGE_PART: usize = 5;
/// An expiry is normal if it is no older than this plus the interval between runs.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(3_600);

/// A mass deletion: many blocks of one tenant that expired at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargeDrop {
    pub tenant: TenantId,
    /// The number of expired blocks.
    pub due: usize,
    /// The tenant's total number of blocks.
    pub blocks: usize,
}

impl LargeDrop {
    /// Counts the blocks that expired long before a run at `unix_nanos`, `interval` after the last one.
    pub(super) fn at(
        tenant: &TenantId,
        blocks: &TenantBlocks,
        kept: Duration,
        interval: Duration,
        unix_nanos: u64,
    ) -> Self {
        let late_after = kept.saturating_add(LATE_AFTER + interval);
        let cutoff = unix_nanos.saturating_sub(u64::try_from(late_after.as_nanos()).unwrap_or(u64::MAX));
        let late = blocks.iter().filter(|record| record.ages_from_unix_nanos() < cutoff);
        Self {
            tenant: tenant.clone(),
            due: late.count(),
            blocks: blocks.len(),
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.due * LARGE_PART > self.blocks
    }
}

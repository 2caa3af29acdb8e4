//! Retention by size (a storage quota): drops the oldest blocks of a tenant, or of all tenants, beyond a budget.
//!
//! [`Plan`] chooses, from the catalog alone; [`enforce`] drops, on the ring's leader. Blocks that have expired by age
//! count as gone, then each tenant's budget applies, then the cluster's to the rest. So no block is dropped to make
//! room for one that is only waiting for its own deletion.
//!
//! Invariants:
//! - A budget drops blocks in the order in which they would expire, and no more than it must.
//! - A block with a span of the last hour is never dropped. A budget that such blocks alone exceed is taken for a
//!   mistake and drops nothing.
//! - The safeguards of retention by age hold: the clocks, the blocks per run, and the wait before a mass deletion. A
//!   deletion is one if, beyond the room that recent spans need, it takes more than a fifth of some tenant.
//!
//! Out of scope: deleting objects ([`super::Retention`]). Objects that wait for that do not count against a budget,
//! because dropping blocks cannot hasten it.

use std::collections::BTreeMap;
use std::time::Duration;

use ::usage::BudgetState;
use catalog::{Command, DeleteReason};
use model::{BlockId, TenantId};
use settings::LimitSettings;
use settings::limits::RETENTION_MIN;

use super::large_deletions::LARGE_PART;
use super::waits::{Cause, WaitKey};
use super::{BLOCKS_PER_COMMAND, Retention};
use crate::cataloging::inventory::{Inventory, SizedBlock};
use crate::error::Result;
use crate::housekeeping::count;

/// The effect of one budget.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BudgetEffect {
    pub max_bytes: u64,
    /// Bytes of the blocks with a span of the last hour.
    pub last_hour_bytes: u64,
    /// The blocks beyond the budget, oldest first, each with the time from which it ages.
    pub excess: Vec<(u64, BlockId)>,
    pub is_mass_deletion: bool,
}

/// The verdicts of all budgets that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    pub tenants: BTreeMap<TenantId, BudgetEffect>,
    pub cluster: Option<BudgetEffect>,
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn age_key(block: &SizedBlock) -> (u64, BlockId) {
    (block.record.ages_from_unix_nanos(), block.record.id)
}

impl BudgetEffect {
    /// Judges `blocks`, which are sorted by age, beside `fixed_bytes` that dropping them does not free.
    fn new(blocks: &[&SizedBlock], fixed_bytes: u64, max_bytes: u64, interval: Duration, now: u64) -> Self {
        let bytes_of_last = |time: Duration| -> u64 {
            let older = blocks.partition_point(|block| age_key(block).0 < now.saturating_sub(nanos(time)));
            blocks[older..].iter().map(|block| block.bytes).sum()
        };
        let mut verdict = Self {
            max_bytes,
            last_hour_bytes: bytes_of_last(RETENTION_MIN.duration()),
            ..Self::default()
        };
        if verdict.is_too_small() {
            return verdict;
        }
        let (all_bytes, recent_bytes) = (
            bytes_of_last(Duration::MAX),
            bytes_of_last(RETENTION_MIN.duration() + interval),
        );
        // For each tenant, the blocks and bytes that recent spans do not explain, and all that it has.
        let mut shares: BTreeMap<&TenantId, [(u64, u64); 2]> = BTreeMap::new();
        let mut left = all_bytes;
        for block in blocks {
            let over = (left + fixed_bytes).saturating_sub(max_bytes);
            let is_dropped = over > 0 && left > verdict.last_hour_bytes;
            let [overdue, all] = shares.entry(&block.record.tenant).or_default();
            *all = (all.0 + 1, all.1 + block.bytes);
            if is_dropped {
                verdict.excess.push(age_key(block));
                left -= block.bytes;
            }
            if is_dropped && over > recent_bytes {
                *overdue = (overdue.0 + 1, overdue.1 + block.bytes);
            }
        }
        let is_large = |part: u64, whole: u64| part > whole / LARGE_PART as u64;
        let mut shares = shares.values();
        verdict.is_mass_deletion =
            shares.any(|[overdue, all]| is_large(overdue.0, all.0) || is_large(overdue.1, all.1));
        verdict
    }

    fn is_too_small(&self) -> bool {
        self.last_hour_bytes > self.max_bytes
    }

    /// The state to report; `may_wait` is false if mass deletions are not delayed.
    pub fn state(&self, may_wait: bool) -> BudgetState {
        match (self.is_too_small(), self.is_mass_deletion && may_wait) {
            (true, _) => BudgetState::TooSmall,
            (false, true) => BudgetState::Delayed,
            (false, false) => BudgetState::Enforced,
        }
    }
}

impl Plan {
    /// `interval` is the time between two runs.
    pub fn new(inventory: &Inventory, limits: &LimitSettings, interval: Duration, now: u64) -> Self {
        let mut plan = Self::default();
        if !limits.has_budget() {
            return plan;
        }
        let (mut remaining, mut index_bytes) = (Vec::new(), 0);
        for (tenant, stored) in &inventory.tenants {
            let own = limits.of(tenant.as_str());
            let cutoff = now.saturating_sub(nanos(own.retention.duration()));
            let mut blocks: Vec<&SizedBlock> = stored
                .blocks
                .iter()
                .filter(|block| age_key(block).0 >= cutoff)
                .collect();
            if let Some(max) = own.retention_bytes_max {
                let verdict = BudgetEffect::new(&blocks, stored.index_bytes, max.bytes(), interval, now);
                blocks.drain(..verdict.excess.len());
                plan.tenants.insert(tenant.clone(), verdict);
            }
            // A tenant's indexes go with its last block.
            index_bytes += if blocks.is_empty() { 0 } else { stored.index_bytes };
            remaining.append(&mut blocks);
        }
        plan.cluster = limits.retention_bytes_max.map(|max| {
            remaining.sort_by_cached_key(|block| age_key(block));
            BudgetEffect::new(&remaining, index_bytes, max.bytes(), interval, now)
        });
        plan
    }
}

/// Drops the blocks beyond the budgets, and returns their number. Shares the safeguards of `retention`.
///
/// Errors, cancel: the next run continues.
pub async fn enforce(retention: &Retention, limits: &LimitSettings) -> Result<usize> {
    let Retention { catalog, settings, .. } = retention;
    let view = catalog.view();
    let now = catalog.now();
    if retention.safeguards.check(now).is_err() {
        return Ok(0);
    }
    let mut plan = Plan::default();
    if limits.has_budget() {
        plan = Plan::new(
            &Inventory::new(&view),
            limits,
            settings.interval.duration(),
            now.unix_nanos,
        );
    }
    let mut due = due(retention, plan, now.unix_nanos);
    due.sort_unstable();
    due.truncate((settings.drops_per_run_max as usize).max(view.block_count() / LARGE_PART));
    let mut dropped = 0;
    for blocks in due.chunks(BLOCKS_PER_COMMAND) {
        let ids = blocks.iter().map(|(_, id)| *id).collect();
        let reason = DeleteReason::Retention;
        let removed = catalog.change(Command::Delete { ids, reason }).await?.removed;
        count(&retention.metrics.blocks_over_budget, removed as u64);
        dropped += removed;
    }
    Ok(dropped)
}

/// The excess of all budgets but those whose mass deletion waits.
fn due(retention: &Retention, plan: Plan, now: u64) -> Vec<(u64, BlockId)> {
    let waits = &retention.safeguards.waits;
    let length = retention.settings.large_drop_wait.duration();
    let tenants = plan
        .tenants
        .into_iter()
        .map(|(tenant, verdict)| (Some(tenant), verdict));
    let mut due = Vec::new();
    let mut keys = Vec::new();
    for (tenant, mut verdict) in tenants.chain(plan.cluster.map(|verdict| (None, verdict))) {
        let key = WaitKey::new(Cause::Budget, tenant.as_ref(), &verdict.max_bytes.to_string());
        let is_large = verdict.is_mass_deletion;
        if waits.judge(key, length, now, is_large, |_| is_large).is_some() {
            due.append(&mut verdict.excess);
        }
        keys.push(key);
    }
    waits.keep_only(Cause::Budget, keys);
    due
}

#[cfg(test)]
mod tests;

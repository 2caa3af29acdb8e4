//! Thinning: a block that is `thin_after` old is rewritten once, with the traces that `keep` matches and a sample of
//! the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use catalog::BlockRecord;
use model::{TenantId, TraceId};
use parking_lot::Mutex;
use search::error::chain;
use search::select::Target;
use seeded_bugs::SeededBug;
use settings::Limits;
use shard::compaction::{Claim, Compactor};
use shard::jobs::{JobRunner, JobSpec};
use shard::retention::Safeguards;

use crate::{HOUR_NANOS, Host, must_wait, nanos, percent, rules, select};

/// Finds blocks that are due, and thins them. Used on the ring's leader.
#[derive(Debug)]
pub struct Thinner {
    safeguards: Arc<Safeguards>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted with the oldest block last.
    due: Vec<Arc<BlockRecord>>,
    large_since: BTreeMap<TenantId, Option<Duration>>,
    /// The error of the latest rewrite that failed since the last round.
    failure: Option<String>,
}

/// The ring time at which a block is due for thinning. An hour is added to its age, for the adjacent blocks that hold
/// other spans of its traces, and to its creation time, so that late spans are merged with each other first.
fn due_at(record: &BlockRecord, limits: &Limits) -> Option<u64> {
    let after = limits.thins_after().filter(|_| !record.extent.is_thinned)?;
    let after = if seeded_bugs::is(SeededBug::ThinYoung) {
        0
    } else {
        nanos(after.duration())
    };
    let aged = record.ages_from_unix_nanos().saturating_add(after);
    Some(aged.max(record.created_unix_nanos).saturating_add(HOUR_NANOS))
}

impl Thinner {
    pub fn new(safeguards: Arc<Safeguards>) -> Self {
        Self {
            safeguards,
            state: Mutex::default(),
        }
    }

    /// Discards all state when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        *self.state.lock() = State::default();
    }

    /// Lists the blocks that are due. Returns a notice for operators, if thinning is delayed or has failed.
    pub async fn plan(&self, host: &dyn Host) -> Option<String> {
        let (view, now, settings) = (host.catalog().view(), host.catalog().now(), host.limits());
        let before = std::mem::take(&mut *self.state.lock());
        self.safeguards.check(now).ok()?;
        // A block that has been due for longer than this did not become due by ageing alone.
        let overdue = now
            .unix_nanos
            .saturating_sub(HOUR_NANOS + nanos(host.settings().interval.duration()));
        let (mut state, mut delayed) = (State::default(), Vec::new());
        for (tenant, blocks) in view.tenants() {
            let limits = settings.of(tenant.as_str());
            let unthinned: Vec<_> = blocks
                .iter()
                .filter_map(|record| Some((due_at(record, &limits)?, record)))
                .collect();
            let due = unthinned
                .iter()
                .filter(|(at, _)| *at <= now.unix_nanos)
                .map(|(_, record)| Arc::clone(record));
            let overdue_blocks = unthinned.iter().filter(|(at, _)| *at < overdue).count();
            let mut since = before.large_since.get(tenant).copied().flatten();
            match must_wait(host, &mut since, overdue_blocks as u64, unthinned.len() as u64) {
                true => delayed.extend(
                    due.max_by_key(|record| record.max_unix_nanos)
                        .map(|newest| (overdue_blocks, newest)),
                ),
                false => state.due.extend(due),
            }
            state.large_since.insert(tenant.clone(), since);
        }
        state.due.sort_by_key(|record| std::cmp::Reverse(record.max_unix_nanos));
        *self.state.lock() = state;
        let Some((overdue_blocks, newest)) = delayed.iter().max_by_key(|(overdue_blocks, _)| *overdue_blocks) else {
            return before.failure;
        };
        let limits = settings.of(newest.tenant.as_str());
        let kept_share = match kept_traces(host, newest, &limits.keep, limits.keep_percent).await {
            Ok(kept) => format!(
                "{:.1} % of the traces would stay",
                percent(kept.len() as u64, newest.traces)
            ),
            Err(error) => format!("the kept share is unknown: {error:#}"),
        };
        Some(format!(
            "{overdue_blocks} blocks of tenant {} are due at once, so they wait for {} (retention.large_drop_wait), \
             as do those of {} other tenants. Of the newest one {kept_share}",
            newest.tenant,
            host.settings().large_drop_wait,
            delayed.len() - 1
        ))
    }

    /// Whether the last plan has blocks left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().due.is_empty()
    }

    /// Claims the next block that is due.
    pub fn next_planned(&self, compactor: &Compactor) -> Option<Claim> {
        std::iter::from_fn(|| self.state.lock().due.pop()).find_map(|record| compactor.claim(record.id))
    }

    /// Has `runner` thin the claimed block, and commits the result.
    ///
    /// Cancel: the block stays as it is, and the next round lists it again.
    pub async fn thin(&self, host: &dyn Host, compactor: &Compactor, runner: &dyn JobRunner, claim: Claim) {
        let record = Arc::clone(&claim.job().inputs[0]);
        let limits = host.limits().of(record.tenant.as_str());
        let is_allowed = || {
            let now = host.catalog().now();
            host.limits().of(record.tenant.as_str()) == limits
                && self.safeguards.check(now).is_ok()
                && due_at(&record, &limits).is_some_and(|at| at <= now.unix_nanos)
        };
        let job = JobSpec::Thin {
            block: record.id,
            keep: limits.keep.clone(),
            keep_percent: limits.keep_percent,
        };
        match crate::rewrite(compactor, runner, claim, job, is_allowed).await {
            Ok(None) => {}
            Ok(Some(removed)) => {
                tracing::info!(tenant = %record.tenant, block = %record.id, traces = record.traces, removed, "thinned a block");
            }
            Err(error) => {
                let (block, tenant) = (record.id, &record.tenant);
                let failure = format!("block {block} of tenant {tenant} stays as it is: {}", chain(&error));
                tracing::warn!("thinning: {failure}");
                self.state.lock().failure = Some(failure);
            }
        }
    }
}

/// The traces of a block to keep, ascending. Never empty, because the summary needs a block to be stored in.
pub(crate) async fn kept_traces(
    host: &dyn Host,
    record: &BlockRecord,
    keep: &[String],
    keep_percent: f64,
) -> anyhow::Result<Vec<TraceId>> {
    let (rules, target) = (rules(keep, Some(keep_percent))?, Target::Blocks(&[record.id]));
    let snapshot = Arc::new(host.unfiltered_snapshot(&record.tenant, target, &rules).await?);
    let selection = select(host, &snapshot, target, &rules).await;
    if let Some(missing) = selection.missing.first() {
        bail!("{missing}");
    }
    if selection.traces < record.traces {
        bail!(
            "only {} of its {} traces were evaluated",
            selection.traces,
            record.traces
        );
    }
    let placeholder = selection.first_of_sample().filter(|_| selection.found.is_empty());
    let found = selection.found.into_iter().map(|(trace, _)| trace);
    Ok(found.chain(placeholder).collect())
}

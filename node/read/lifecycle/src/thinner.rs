//! Thinning: a block that is `thin_after` old is rewritten once, with the traces that `keep` matches and a sample of
//! the others.
//!
//! Two safeguards give an operator `retention.large_drop_wait` to notice a wrong rule. One delays a tenant's blocks when
//! many are overdue at once. The other delays each block of *history*, whose spans arrived late, as imported ones do:
//! they never had the time that `thin_after` gives to live spans. History goes earlier only if the rules were in effect
//! before it came, each of them matches in the block, and no more history has come for an hour.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{BlockRecord, CatalogView, Cause};
use model::{BlockId, TenantId};
use parking_lot::Mutex;
use search::error::chain;
use seeded_bugs::SeededBug;
use settings::{LimitSettings, Limits};
use shard::compaction::{Compactor, MergeReservation};
use shard::deletion::retention::Safeguards;
use shard::deletion::retention::waits::{self, WaitKey};
use shard::indexes::long_traces::oldest_unjoined;
use shard::jobs::{JobOutput, JobRunner, JobSpec};

use crate::{
    HOUR_NANOS, Host, LOST_CLASSIFICATION, classification_of, is_large, kept, long_traces_among, nanos, pause, percent,
    reads_classification, split_traces, tombstones,
};

/// Finds blocks that are due, and thins them. Used on the ring's leader.
#[derive(Debug)]
pub struct Thinner {
    safeguards: Arc<Safeguards>,
    state: Mutex<State>,
    rules: Mutex<RuleAges>,
}

#[derive(Debug, Default)]
struct State {
    /// Sorted with the oldest block last.
    due: Vec<Arc<BlockRecord>>,
    /// History in which a query of `keep` has matched nothing.
    doubted: BTreeSet<BlockId>,
    /// The error of the latest rewrite that failed since the last round.
    failure: Option<String>,
}

/// The times from which this node knows each tenant's rules to be in effect.
#[derive(Debug)]
struct RuleAges {
    limits: Arc<LimitSettings>,
    watched_from: u64,
    changed: BTreeMap<TenantId, u64>,
}

/// The times at which one tenant's blocks are thinned, in ring time.
struct Schedule {
    after: u64,
    wait: u64,
    rules_since: u64,
    /// The latest arrival of history.
    last_history: u64,
}

/// The blocks of a tenant that wait.
struct Delay {
    blocks: usize,
    newest: Arc<BlockRecord>,
    is_history: bool,
}

fn is_history(record: &BlockRecord) -> bool {
    record.arrived_unix_nanos() > record.ages_from_unix_nanos().saturating_add(HOUR_NANOS)
}

fn has_same_rules(one: &Limits, other: &Limits) -> bool {
    (one.thins_after(), &one.keep, one.keep_percent) == (other.thins_after(), &other.keep, other.keep_percent)
        && (one.classification == other.classification || !one.keep.iter().any(|query| reads_classification(query)))
}

impl RuleAges {
    fn new(host: &dyn Host) -> Self {
        Self {
            limits: host.limits(),
            watched_from: host.clock().unix_nanos(),
            changed: BTreeMap::new(),
        }
    }

    fn observe(&mut self, limits: &Arc<LimitSettings>, view: &CatalogView, now: u64) {
        let before = std::mem::replace(&mut self.limits, Arc::clone(limits));
        if before == *limits {
            return;
        }
        self.changed.retain(|tenant, _| view.blocks_of(tenant).next().is_some());
        for (tenant, _) in view.tenants() {
            if !has_same_rules(&before.of(tenant.as_str()), &limits.of(tenant.as_str())) {
                self.changed.insert(tenant.clone(), now);
            }
        }
    }
}

impl Schedule {
    /// The time at which a block is old enough. An hour is added to its age, for the adjacent blocks that hold other
    /// spans of its traces, and to its arrival, so that late spans are merged with each other first.
    fn due_at(&self, record: &BlockRecord) -> u64 {
        let aged = record.ages_from_unix_nanos().saturating_add(self.after);
        aged.max(record.arrived_unix_nanos()).saturating_add(HOUR_NANOS)
    }

    /// The end of the wait of history. New rules begin it again, but not once it is over, so it lasts two waits at most.
    fn waits_until(&self, record: &BlockRecord) -> u64 {
        if !is_history(record) {
            return 0;
        }
        let own = record.arrived_unix_nanos().saturating_add(self.wait);
        match self.rules_since < own.saturating_add(HOUR_NANOS) {
            true => own.max(self.rules_since.saturating_add(self.wait)),
            false => own,
        }
    }

    /// The parts of the block's traces that have arrived by this time must be joined before its verdict.
    fn judges_from(&self, record: &BlockRecord) -> u64 {
        self.due_at(record).max(self.rules_since)
    }

    /// Whether history may go before its wait is over, provided that every query matches in it.
    fn may_go_early(&self, record: &BlockRecord, now: u64) -> bool {
        seeded_bugs::is(SeededBug::ThinSkipsWait)
            || (self.rules_since <= record.arrived_unix_nanos() && self.last_history + HOUR_NANOS <= now)
    }
}

impl Thinner {
    pub fn new(safeguards: Arc<Safeguards>, host: &dyn Host) -> Self {
        Self {
            safeguards,
            state: Mutex::default(),
            rules: Mutex::new(RuleAges::new(host)),
        }
    }

    /// Discards all state while this node does not lead the ring.
    pub fn on_leadership_lost(&self, host: &dyn Host) {
        *self.state.lock() = State::default();
        *self.rules.lock() = RuleAges::new(host);
    }

    /// `None` if the tenant's blocks are not thinned.
    fn schedule(&self, host: &dyn Host, view: &CatalogView, tenant: &TenantId, limits: &Limits) -> Option<Schedule> {
        let after = nanos(limits.thins_after()?.duration());
        if limits.keep.iter().any(|query| pause(host, tenant, query).is_some()) {
            return None;
        }
        let history = view.blocks_of(tenant).filter(|record| is_history(record));
        let last_history = history.map(|record| record.arrived_unix_nanos()).max();
        let rules = self.rules.lock();
        Some(Schedule {
            after: if seeded_bugs::is(SeededBug::ThinYoung) {
                0
            } else {
                after
            },
            wait: nanos(host.settings().large_drop_wait.duration()),
            rules_since: rules.changed.get(tenant).copied().unwrap_or(rules.watched_from),
            last_history: last_history.unwrap_or(0),
        })
    }

    /// Lists the blocks that are due. Returns a notice for operators, if thinning is delayed or has failed.
    #[boxed::future]
    pub async fn plan(&self, host: &dyn Host) -> Option<String> {
        let (view, now, settings) = (host.catalog().view(), host.catalog().now(), host.limits());
        self.rules.lock().observe(&settings, &view, host.clock().unix_nanos());
        let mut before = std::mem::take(&mut *self.state.lock());
        self.safeguards.check(now).ok()?;
        let now = now.unix_nanos;
        // A block that has been due for longer than this did not become due by ageing alone.
        let overdue_after = HOUR_NANOS + nanos(host.settings().interval.duration());
        let waits = &self.safeguards.waits;
        let wait = host.settings().large_drop_wait.duration();
        let mut keys = Vec::new();
        let (mut state, mut delays) = (State::default(), Vec::new());
        before.doubted.retain(|block| view.block(*block).is_some());
        for (tenant, blocks) in view.tenants() {
            let limits = settings.of(tenant.as_str());
            let Some(schedule) = self.schedule(host, &view, tenant, &limits) else {
                let is_lost = |query: &String| pause(host, tenant, query) == Some(LOST_CLASSIFICATION);
                if limits.thins_after().is_some() && limits.keep.iter().any(is_lost) {
                    before.failure = Some(format!("tenant {tenant} is not thinned: {LOST_CLASSIFICATION}"));
                }
                continue;
            };
            let unthinned: Vec<_> = blocks.iter().filter(|record| !record.extent.is_thinned).collect();
            let overdue_at = |time: u64| {
                let since = unthinned
                    .iter()
                    .map(|record| schedule.due_at(record).max(schedule.waits_until(record)));
                since.filter(|since| since.saturating_add(overdue_after) < time).count() as u64
            };
            let key = WaitKey::new(waits::Cause::Thinning, Some(tenant), &schedule.after.to_string());
            // The wait of history runs on ring time, so a stop may have used it up.
            let is_overdue_history = |record: &&Arc<BlockRecord>| {
                let until = schedule.waits_until(record);
                until > schedule.due_at(record) && until.saturating_add(overdue_after) < now
            };
            let is_large =
                is_large(overdue_at(now), unthinned.len() as u64) || unthinned.iter().any(is_overdue_history);
            let cleared = waits.judge(key, wait, now, is_large, |time| overdue_at(time) > 0);
            keys.push(key);
            let horizon = cleared.unwrap_or(now);
            let mut due = Vec::new();
            let mut waiting = Vec::new();
            for record in unthinned.iter().copied() {
                let (at, until) = (schedule.due_at(record), schedule.waits_until(record));
                let may_go_early = schedule.may_go_early(record, now) && !before.doubted.contains(&record.id);
                if at <= horizon && (until <= horizon || may_go_early) {
                    due.push(record);
                } else if at < until {
                    waiting.push(record);
                }
            }
            match cleared {
                Some(_) => {
                    let unjoined = oldest_unjoined(&view, tenant, now).unwrap_or(u64::MAX);
                    due.retain(|record| schedule.judges_from(record) < unjoined);
                    state.due.extend(due.into_iter().cloned());
                }
                None => delays.extend(Delay::new(&due, false)),
            }
            delays.extend(Delay::new(&waiting, true));
        }
        waits.keep_only(waits::Cause::Thinning, keys);
        state
            .due
            .sort_by_key(|record| std::cmp::Reverse(record.ages_from_unix_nanos()));
        state.doubted = before.doubted;
        *self.state.lock() = state;
        let removing = tombstones::remove(host.catalog(), |tenant, cause| is_obsolete(&view, tenant, cause));
        if let Err(error) = removing.await {
            tracing::warn!("thinning: obsolete tombstones stay: {}", chain(&error));
        }
        match delays.iter().max_by_key(|delay| delay.blocks) {
            Some(largest) => {
                let tenants: BTreeSet<_> = delays.iter().map(|delay| &delay.newest.tenant).collect();
                Some(largest.notice(host, tenants.len() - 1).await)
            }
            None => before.failure,
        }
    }

    /// Whether the last plan has blocks left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().due.is_empty()
    }

    /// Reserves the next block that is due.
    pub fn next_planned(&self, compactor: &Compactor) -> Option<MergeReservation> {
        std::iter::from_fn(|| self.state.lock().due.pop()).find_map(|record| compactor.reserve(record.id))
    }

    /// Has `runner` thin the reserved block, and commits the result.
    ///
    /// Cancel: the block stays as it is, and the next round lists it again.
    #[boxed::future]
    pub async fn thin(
        &self,
        host: &dyn Host,
        compactor: &Compactor,
        runner: &dyn JobRunner,
        reservation: MergeReservation,
    ) {
        let record = Arc::clone(&reservation.job().inputs[0]);
        match self.try_thin(host, compactor, runner, reservation).await {
            Ok(None) => {}
            Ok(Some(removed)) => {
                tracing::info!(tenant = %record.tenant, block = %record.id, traces = record.traces, removed, "thinned a block");
            }
            Err(error) => {
                let (block, tenant) = (record.id, &record.tenant);
                let failure = format!("block {block} of tenant {tenant} stays as it is: {error:#}");
                tracing::warn!("thinning: {failure}");
                self.state.lock().failure = Some(failure);
            }
        }
    }

    /// Returns the number of removed traces; `None` if nothing changed.
    async fn try_thin(
        &self,
        host: &dyn Host,
        compactor: &Compactor,
        runner: &dyn JobRunner,
        reservation: MergeReservation,
    ) -> anyhow::Result<Option<u64>> {
        let (record, catalog) = (Arc::clone(&reservation.job().inputs[0]), host.catalog());
        let tenant = record.tenant.as_str();
        // The rules of the plan: newer ones have not passed its safeguards.
        let limits = self.rules.lock().limits.of(tenant);
        let Some(schedule) = self.schedule(host, &catalog.view(), &record.tenant, &limits) else {
            return Ok(None);
        };
        let is_allowed = || {
            let now = catalog.now();
            has_same_rules(&host.limits().of(tenant), &limits)
                && self.safeguards.check(now).is_ok()
                && schedule.due_at(&record) <= now.unix_nanos
        };
        // Read before the check, so that it belongs to these limits.
        let classification = classification_of(host, &record.tenant, &limits.keep);
        if !is_allowed() {
            return Ok(None);
        }
        if let Some(other) = split_traces::block_to_merge_with(host, &record).await? {
            drop(reservation);
            // A later round lists the merged block, or this one again if the other was busy.
            if let Some(reservation) = compactor.reserve_merge([record, other]) {
                Box::pin(compactor.merge(reservation, runner)).await?;
            }
            return Ok(None);
        }
        if catalog.now().unix_nanos < schedule.waits_until(&record) && !limits.keep.is_empty() {
            let kept = kept::judge(host, &record, &limits.keep, limits.sample_percent()).await?;
            if kept.unmatched_query.is_some() && !seeded_bugs::is(SeededBug::ThinSkipsWait) {
                self.state.lock().doubted.insert(record.id);
                return Ok(None);
            }
        }
        let job = JobSpec::Thin {
            block: record.id,
            keep: limits.keep.clone(),
            keep_percent: limits.sample_percent(),
            classification,
        };
        let output = runner.run(job).await?;
        if let JobOutput::Thinned { split, .. } = &output {
            let long = long_traces_among(host, &catalog.view(), &record, split).await?;
            let (start, end) = long.extent().unwrap_or((u64::MAX, 0));
            let cause = Cause::Thinned {
                block: record.id,
                min_unix_nanos: record.min_unix_nanos.min(start),
                max_unix_nanos: record.max_unix_nanos.max(end),
            };
            // An earlier attempt may have had other rules.
            let is_of_block = |known| matches!(known, Cause::Thinned { block, .. } if block == record.id);
            tombstones::remove(catalog, |_, known| is_of_block(known)).await?;
            tombstones::add(catalog, &record.tenant, cause, split).await?;
        }
        // Rules and safeguards may have changed while the job ran.
        match is_allowed() {
            true => Ok(compactor.commit_rewrite(reservation, output).await?),
            false => Ok(None),
        }
    }
}

/// Whether these are tombstones of thinning, and no block that may hold other parts of their traces is left to thin.
fn is_obsolete(view: &CatalogView, tenant: &TenantId, cause: Cause) -> bool {
    let Cause::Thinned {
        min_unix_nanos,
        max_unix_nanos,
        ..
    } = cause
    else {
        return false;
    };
    let (start, end) = (
        min_unix_nanos.saturating_sub(HOUR_NANOS),
        max_unix_nanos.saturating_add(HOUR_NANOS),
    );
    let mut later = view.blocks_ending_from(tenant, start);
    !later.any(|record| !record.extent.is_thinned && record.overlaps(start, end))
}

impl Delay {
    fn new(blocks: &[&Arc<BlockRecord>], is_history: bool) -> Option<Self> {
        let newest = blocks.iter().max_by_key(|record| record.ages_from_unix_nanos())?;
        Some(Self {
            blocks: blocks.len(),
            newest: Arc::clone(newest),
            is_history,
        })
    }

    async fn notice(&self, host: &dyn Host, other_tenants: usize) -> String {
        let Self { blocks, newest, .. } = self;
        let (tenant, wait) = (&newest.tenant, host.settings().large_drop_wait);
        let limits = host.limits().of(tenant.as_str());
        let outlook = match kept::judge(host, newest, &limits.keep, limits.sample_percent()).await {
            Ok(kept) => {
                let share = percent(kept.traces.len() as u64, newest.traces);
                let unmatched = kept.unmatched_query.map(|at| format!(", and keep[{at}] matches none"));
                format!("{share:.1} % of the traces would stay{}", unmatched.unwrap_or_default())
            }
            Err(error) => format!("the kept share is unknown: {error:#}"),
        };
        let state = match self.is_history {
            true => format!(
                "arrived late, as by an import. They wait for {wait} (retention.large_drop_wait), or for an hour if the \
                 rules were there first and each of them matches"
            ),
            false => format!("are due at once, so they wait for {wait} (retention.large_drop_wait)"),
        };
        let others = match other_tenants {
            0 => String::new(),
            others => format!(". Blocks of {others} other tenants wait too"),
        };
        format!("{blocks} blocks of tenant {tenant} {state}. Of the newest one {outlook}{others}")
    }
}

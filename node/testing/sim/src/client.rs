//! The simulated clients: they send and retry batches, query them, and check every answer against the invariants.
//!
//! Checks on every answer that claims to be complete, even during faults:
//! - every span of a batch that was acknowledged before the query began is there (I1), and so is every span that an earlier
//!   complete answer had (I4);
//! - none is there twice (I2), none is altered (I3), none was never sent, or is of another trace or tenant (I4, I5);
//! - counts lie between the spans acknowledged before and those sent so far (I1, I2), unless they name an
//!   unreadable block.
//!
//! A partial answer is not checked for missing spans. A write without a response in ten seconds has an unknown outcome and is
//! retried, mostly at another node, until it is acknowledged. Some acknowledged batches are sent again too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use backend::querier::{
    Consistency, MetricsAnswer, MetricsQuery, TraceAnswer, TraceQuery, TraceSources, budget_limits,
};
use model::TenantId;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::entropy::Rng;
use crate::machine::{Machine, Request};
use crate::net::MachineId;
use crate::spans::{self, Spans, Trace};
use crate::world::World;

/// Exporters give up after ten seconds by default.
const TIMEOUT_MILLIS: u64 = 10_000;
/// Most writes in flight.
const WRITES_MAX: usize = 24;
const QUERIES_MAX: usize = 6;
/// A time range that contains every span of a run.
const WINDOW_UNIX_NANOS: (u64, u64) = (1_767_225_000_000_000_000, 1_767_236_100_000_000_000);

/// A batch's outcome as its client knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchState {
    /// Sent at least once.
    Unknown,
    /// Acknowledged.
    Stored,
}

struct PendingWrite {
    batch: u64,
    until: u64,
    outcome: oneshot::Receiver<Result<IngestOutcome, ApiError>>,
}

struct PendingLookup {
    place: MachineId,
    trace: Trace,
    /// Batches whose spans a complete answer must contain.
    floor: BTreeSet<u64>,
    /// The answer must be complete on any node, because there has been no fault for a while.
    must_be_complete: bool,
    until: u64,
    answer: oneshot::Receiver<Result<TraceAnswer, ApiError>>,
}

struct PendingCount {
    from_summaries: bool,
    tenant: TenantId,
    floor: u64,
    must_be_complete: bool,
    until: u64,
    answer: oneshot::Receiver<Result<MetricsAnswer, ApiError>>,
}

/// Counts of requests and answers by outcome.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestOutcomes {
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
    pub(crate) retries: u64,
    pub(crate) complete_answers: u64,
    pub(crate) partial_answers: u64,
    pub(crate) failed_answers: u64,
    pub(crate) row_groups_on_scanners: u64,
}

pub(crate) struct Clients {
    world: Arc<World>,
    pub(crate) spans: Spans,
    rng: Rng,
    states: BTreeMap<u64, BatchState>,
    next_batch: u64,
    /// Scheduled retries: the time and the batch.
    retries: BTreeSet<(u64, u64)>,
    writes: Vec<PendingWrite>,
    lookups: Vec<PendingLookup>,
    counts: Vec<PendingCount>,
    /// Unacknowledged batches whose spans a complete answer has already returned.
    seen: BTreeMap<Trace, BTreeSet<u64>>,
    plan: Arc<MetricsPlan>,
    count_queries: u64,
    /// Traces that rules may have removed; only summaries count their spans then.
    pub(crate) may_be_removed: BTreeSet<Trace>,
    /// Traces that no complete answer may show.
    pub(crate) erased: BTreeSet<Trace>,
    /// Whether no batch can have been stored twice; summaries would count both copies.
    pub(crate) deduplicates_retries: bool,
    pub(crate) tally: RequestOutcomes,
    /// New batches per thousand ticks.
    pub(crate) rate_per_mille: u64,
    /// When the last batch was acknowledged.
    pub(crate) last_stored: u64,
    /// The latest error, for reports.
    pub(crate) last_refusal: String,
}

impl Clients {
    pub(crate) fn new(world: Arc<World>, seed: u64) -> anyhow::Result<Self> {
        let query = query::parse("{ } | count_over_time()")?;
        let request = MetricsRequest {
            intervals: Intervals::instant(WINDOW_UNIX_NANOS.0, WINDOW_UNIX_NANOS.1)?,
            exemplars: 0,
        };
        Ok(Self {
            world,
            spans: Spans::new(seed),
            rng: Rng::of(seed, "clients"),
            states: BTreeMap::new(),
            next_batch: 0,
            retries: BTreeSet::new(),
            writes: Vec::new(),
            lookups: Vec::new(),
            counts: Vec::new(),
            seen: BTreeMap::new(),
            plan: Arc::new(MetricsPlan::new(&query, request)?),
            count_queries: 0,
            may_be_removed: BTreeSet::new(),
            erased: BTreeSet::new(),
            deduplicates_retries: false,
            tally: RequestOutcomes::default(),
            rate_per_mille: 0,
            last_stored: 0,
            last_refusal: String::new(),
        })
    }

    /// Whether every batch is acknowledged.
    pub(crate) fn all_stored(&self) -> bool {
        self.states.values().all(|state| *state == BatchState::Stored)
            && self.writes.is_empty()
            && self.retries.is_empty()
    }

    /// Spans that are stored, all tenants.
    pub(crate) fn stored_spans(&self) -> u64 {
        let stored = self.states.iter().filter(|(_, state)| **state == BatchState::Stored);
        stored.map(|(batch, _)| self.spans.count_of(*batch)).sum()
    }

    /// Spans that may be stored, all tenants.
    pub(crate) fn sent_spans(&self) -> u64 {
        self.states.keys().map(|batch| self.spans.count_of(*batch)).sum()
    }

    /// Advances the clients by one millisecond.
    pub(crate) fn tick(&mut self, machines: &[Machine]) {
        self.poll_responses();
        let now = self.world.now_millis();
        if self.rate_per_mille > 0 && self.writes.len() < WRITES_MAX && self.rng.per_mille(self.rate_per_mille) {
            self.send_next(machines);
        }
        while let Some((at, batch)) = self.retries.first().copied()
            && at <= now
        {
            self.retries.pop_first();
            self.tally.retries += 1;
            self.send(batch, machines);
        }
    }

    /// Sends a new batch.
    pub(crate) fn send_next(&mut self, machines: &[Machine]) {
        let batch = self.next_batch;
        self.next_batch += 1;
        self.states.insert(batch, BatchState::Unknown);
        self.tally.sent += 1;
        self.send(batch, machines);
    }

    /// Sends the last `count` batches again, as a client does that has missed their acknowledgements.
    pub(crate) fn resend_last(&mut self, count: u64) {
        for batch in self.next_batch.saturating_sub(count)..self.next_batch {
            self.send_later(batch);
        }
    }

    /// Sends a random query to a random machine.
    pub(crate) fn query_at_random(&mut self, machines: &[Machine]) {
        if self.next_batch == 0 || self.lookups.len() + self.counts.len() >= QUERIES_MAX {
            return;
        }
        let up: Vec<MachineId> = machines
            .iter()
            .filter(|machine| machine.is_up())
            .map(|machine| machine.place)
            .collect();
        let Some(place) = self.rng.pick(&up) else { return };
        if self.rng.per_mille(150) {
            let tenant = self.spans.tenant_of(self.rng.below(self.next_batch));
            self.query_count(tenant, &machines[place], false);
        } else {
            let batch = self.rng.below(self.next_batch);
            let trace = Spans::traces_of(batch)[usize::from(self.rng.per_mille(400))];
            self.query_trace(trace, &machines[place], false);
        }
    }

    /// Whether no query is in flight.
    pub(crate) fn has_no_queries(&self) -> bool {
        self.lookups.is_empty() && self.counts.is_empty()
    }

    /// Every trace that was sent.
    pub(crate) fn traces(&self) -> Vec<Trace> {
        let traces: BTreeSet<Trace> = (0..self.next_batch).flat_map(Spans::traces_of).collect();
        traces.into_iter().collect()
    }

    pub(crate) fn tenants(&self) -> Vec<TenantId> {
        let tenants: BTreeSet<TenantId> = (0..self.next_batch).map(|batch| self.spans.tenant_of(batch)).collect();
        tenants.into_iter().collect()
    }

    fn send(&mut self, batch: u64, machines: &[Machine]) {
        let (now, (done, outcome)) = (self.world.now_millis(), oneshot::channel());
        let up: Vec<MachineId> = machines
            .iter()
            .filter(|machine| machine.is_up())
            .map(|machine| machine.place)
            .collect();
        let request = Request::Ingest {
            tenant: self.spans.tenant_of(batch),
            body: self.spans.request(batch).into(),
            done,
        };
        let taken = self.rng.pick(&up).is_some_and(|place| machines[place].submit(request));
        if taken {
            self.writes.push(PendingWrite {
                batch,
                until: now + TIMEOUT_MILLIS,
                outcome,
            });
        } else {
            self.send_later(batch);
        }
    }

    fn send_later(&mut self, batch: u64) {
        let at = self.world.now_millis() + self.rng.between(200, 3_000);
        self.retries.insert((at, batch));
    }

    /// Looks up a trace at `machine`.
    pub(crate) fn query_trace(&mut self, trace: Trace, machine: &Machine, must_be_complete: bool) {
        let (done, answer) = oneshot::channel();
        let stored = |batch: &u64| self.states.get(batch) == Some(&BatchState::Stored);
        let mut floor: BTreeSet<u64> = Spans::batches_of(trace).filter(stored).collect();
        floor.extend(self.seen.get(&trace).into_iter().flatten());
        floor.retain(|_| !self.may_be_removed.contains(&trace));
        let query = TraceQuery {
            view: None,
            tenants: Arc::from([self.spans.tenant_of(Spans::batches_of(trace).start)]),
            consistency: Consistency::Strict,
            trace_id: self.spans.trace_id(trace),
            window: None,
            sources: TraceSources::All,
            bytes_max: u64::MAX,
            pick: None,
        };
        if machine.submit(Request::Trace { query, done }) {
            self.lookups.push(PendingLookup {
                place: machine.place,
                trace,
                floor,
                must_be_complete,
                until: self.world.now_millis() + TIMEOUT_MILLIS,
                answer,
            });
        }
    }

    /// Queries `machine` for a tenant's span count, alternately by a scan and from summaries.
    pub(crate) fn query_count(&mut self, tenant: TenantId, machine: &Machine, must_be_complete: bool) {
        let (done, answer) = oneshot::channel();
        let stored = self.states.iter().filter(|(_, state)| **state == BatchState::Stored);
        // Erased spans leave the summaries.
        let is_counted = |batch: &u64| !self.erased.contains(&Trace::Own(*batch));
        let floor = self.spans_of(stored.map(|(batch, _)| *batch).filter(is_counted), &tenant);
        self.count_queries += 1;
        let from_summaries = self.count_queries.is_multiple_of(2) || !self.may_be_removed.is_empty();
        let query = MetricsQuery {
            view: None,
            tenants: Arc::from([tenant.clone()]),
            consistency: Consistency::Strict,
            limits: budget_limits(&settings::Limits::default()),
            plan: match from_summaries {
                true => Arc::new(MetricsPlan::clone(&self.plan).into_long_range()),
                false => Arc::clone(&self.plan),
            },
        };
        if machine.submit(Request::Metrics { query, done }) {
            self.counts.push(PendingCount {
                from_summaries,
                tenant,
                floor,
                must_be_complete,
                until: self.world.now_millis() + 3 * TIMEOUT_MILLIS,
                answer,
            });
        }
    }

    fn spans_of(&self, batches: impl Iterator<Item = u64>, tenant: &TenantId) -> u64 {
        let theirs = batches.filter(|batch| self.spans.tenant_of(*batch) == *tenant);
        theirs.map(|batch| self.spans.count_of(batch)).sum()
    }

    fn poll_responses(&mut self) {
        let now = self.world.now_millis();
        let mut writes = std::mem::take(&mut self.writes);
        writes.retain_mut(|write| match write.outcome.try_recv() {
            Ok(outcome) => {
                self.on_write_result(write.batch, outcome);
                false
            }
            Err(TryRecvError::Empty) if now < write.until => true,
            Err(_) => {
                self.world.count(b'u', write.batch, 0);
                self.retry(write.batch);
                false
            }
        });
        self.writes.append(&mut writes);
        let mut lookups = std::mem::take(&mut self.lookups);
        lookups.retain_mut(|lookup| match lookup.answer.try_recv() {
            Ok(answer) => {
                self.check_trace(lookup, answer);
                false
            }
            Err(TryRecvError::Empty) if now < lookup.until => true,
            Err(_) => {
                self.on_query_failure(lookup.must_be_complete, "a trace lookup timed out");
                false
            }
        });
        self.lookups.append(&mut lookups);
        let mut counts = std::mem::take(&mut self.counts);
        counts.retain_mut(|count| match count.answer.try_recv() {
            Ok(answer) => {
                self.check_count(count, answer);
                false
            }
            Err(TryRecvError::Empty) if now < count.until => true,
            Err(_) => {
                self.on_query_failure(count.must_be_complete, "a count query timed out");
                false
            }
        });
        self.counts.append(&mut counts);
    }

    fn retry(&mut self, batch: u64) {
        if self.states.get(&batch) != Some(&BatchState::Stored) {
            self.send_later(batch);
        }
    }

    fn on_write_result(&mut self, batch: u64, outcome: Result<IngestOutcome, ApiError>) {
        match outcome {
            Ok(outcome) => {
                let count = self.spans.count_of(batch);
                if outcome.accepted_spans != count || outcome.rejected_spans != 0 {
                    self.world
                        .record_violation(format!("batch {batch} of {count} valid spans was answered {outcome:?}"));
                }
                self.world.note("client", &format!("batch {batch} is stored"));
                self.last_stored = self.world.now_millis();
                let was = self.states.insert(batch, BatchState::Stored);
                if was != Some(BatchState::Stored) {
                    self.tally.acknowledged += 1;
                    // Some clients lose the answer, and some send everything twice.
                    if self.rng.per_mille(120) {
                        let at = self.world.now_millis() + self.rng.between(1, 15_000);
                        self.retries.insert((at, batch));
                    }
                }
            }
            Err(refusal) => {
                if matches!(refusal.kind, Kind::Rejected | Kind::TooLarge | Kind::Internal) {
                    self.world
                        .record_violation(format!("a valid batch was refused: {refusal}"));
                }
                self.world.note("client", &format!("batch {batch}: {refusal}"));
                self.last_refusal = refusal.to_string();
                self.retry(batch);
            }
        }
    }

    fn on_query_failure(&mut self, must_be_complete: bool, why: &str) {
        self.tally.failed_answers += 1;
        if must_be_complete {
            self.world
                .record_violation(format!("a query failed without any fault: {why}"));
        }
    }

    fn check_trace(&mut self, pending: &PendingLookup, answer: Result<TraceAnswer, ApiError>) {
        let (trace, place) = (pending.trace, pending.place);
        let answer = match answer {
            Ok(answer) => answer,
            Err(refusal) => {
                self.world
                    .note("client", &format!("{trace:?} at machine {place}: {refusal}"));
                self.on_query_failure(pending.must_be_complete, &refusal.to_string());
                return;
            }
        };
        let id = self.spans.trace_id(trace);
        let (found, all) = match spans::read(&answer.trace, id) {
            Ok(read) => read,
            Err(error) => {
                return self
                    .world
                    .record_violation(format!("{trace:?}: the answer cannot be read: {error}"));
            }
        };
        if found.len() != all {
            self.world.record_violation(format!(
                "I5 {trace:?}: spans of other traces in the answer of machine {place}"
            ));
        }
        let expected = self.spans.of_trace(trace);
        let mut times: BTreeMap<&spans::EncodedSpan, u32> = BTreeMap::new();
        let mut of_batch: BTreeMap<u64, u64> = BTreeMap::new();
        for encoded in &found {
            let Some(batch) = expected.get(encoded) else {
                self.world.record_violation(format!(
                    "I3 {trace:?}: machine {place} answered a span that differs from every sent span: {}",
                    spans::describe(encoded)
                ));
                continue;
            };
            if !self.states.contains_key(batch) {
                self.world
                    .record_violation(format!("I4 {trace:?}: a span of batch {batch}, which was never sent"));
            }
            let seen = times.entry(encoded).or_default();
            *seen += 1;
            if *seen > 1 {
                self.world.record_violation(format!(
                    "I2 {trace:?}: a span of batch {batch} twice, at machine {place}"
                ));
            }
            *of_batch.entry(*batch).or_default() += 1;
        }
        self.world.count(b'a', place as u64, found.len() as u64);
        if !answer.stats.missing.is_empty() || answer.is_truncated {
            self.tally.partial_answers += 1;
            if pending.must_be_complete {
                self.world.record_violation(format!(
                    "without any fault, {trace:?} at machine {place} lacks {:?}",
                    answer.stats.missing
                ));
            }
            return;
        }
        self.tally.complete_answers += 1;
        if self.erased.contains(&trace) && !found.is_empty() {
            self.world
                .record_violation(format!("I15 {trace:?} is erased, and machine {place} shows it"));
        }
        let mut size_of: BTreeMap<u64, u64> = BTreeMap::new();
        for batch in expected.values() {
            *size_of.entry(*batch).or_default() += 1;
        }
        for (batch, size) in size_of {
            let here = of_batch.get(&batch).copied().unwrap_or(0);
            if pending.floor.contains(&batch) && here < size {
                self.world.record_violation(format!(
                    "I1 {trace:?}: machine {place} has {here} of {size} spans of batch {batch}, in an answer that is marked complete"
                ));
            }
            if here == size && self.states.get(&batch) == Some(&BatchState::Unknown) {
                self.seen.entry(trace).or_default().insert(batch);
            }
        }
    }

    fn check_count(&mut self, pending: &PendingCount, answer: Result<MetricsAnswer, ApiError>) {
        let answer = match answer {
            Ok(answer) => answer,
            Err(refusal) => {
                self.world
                    .note("client", &format!("count of {}: {refusal}", pending.tenant.as_str()));
                self.on_query_failure(pending.must_be_complete, &refusal.to_string());
                return;
            }
        };
        let samples = answer.series.iter().flat_map(|series| &series.samples);
        let counted = samples.map(|(_, value)| *value).sum::<f64>() as u64;
        let sent = self.spans_of(self.states.keys().copied(), &pending.tenant);
        let tenant = pending.tenant.as_str();
        self.world.note(
            "client",
            &format!("{counted} spans of {tenant}, lacking {:?}", answer.stats.missing),
        );
        // A node that cannot read a block's filter or span ids misses the copies there.
        let is_of_block = |reason: &str| reason.starts_with("block ") || reason.starts_with("reading a block");
        let lacks_block = answer.stats.missing.iter().any(|reason| is_of_block(reason));
        if counted > sent && !lacks_block && (self.deduplicates_retries || !pending.from_summaries) {
            self.world.record_violation(format!(
                "I2 tenant {tenant}: {counted} spans counted, {sent} were ever sent"
            ));
        }
        if !answer.stats.missing.is_empty() {
            self.tally.partial_answers += 1;
            if pending.must_be_complete {
                self.world
                    .record_violation(format!("without any fault, a count lacks {:?}", answer.stats.missing));
            }
            return;
        }
        self.tally.complete_answers += 1;
        if counted < pending.floor {
            let floor = pending.floor;
            self.world.record_violation(format!(
                "I1 tenant {tenant}: {counted} spans counted, {floor} were stored before"
            ));
        }
    }
}

//! The retry queue of one remote-write receiver.
//!
//! Owns [`Queue`], a state machine without I/O: requests are pushed by rounds, [`Queue::take`] returns due requests,
//! and [`Queue::record_response`] handles their responses. Invariants:
//! - The requests of a stream are sent one at a time, in order.
//! - The queue is bounded in bytes and in age. Samples are cumulative, so dropping some costs resolution but no counts;
//!   first points are dropped last.
//! - A permanently refused request is not retried; [`Suspects`] finds the metric that caused it.
//! - A response concerns only the tenant in the request's header. Pauses and suspects are kept by tenant, and requests that hang
//!   or fail again do not hold the connections of the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use model::TenantId;
use model::backoff::Backoff;
use span_metrics::Now;
use wire::remote_write::Version;

use super::negotiated_version::NegotiatedVersion;
use super::response::Outcome;
use super::rewrite;
use super::round::{CONNECTIONS, Plan, StreamKey, WriteBatch};
use super::suspects::{Finding, Suspects};

/// Maximum bytes of compressed requests queued for one receiver.
const BYTES_MAX: usize = 64 << 20;
/// Prometheus accepts samples that are up to an hour older than its newest.
const AGE_MAX_MS: u64 = 55 * 60 * 1_000;
const SAMPLES_MAX: usize = 2_000;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(30), Duration::from_secs(5));
/// How long nothing is sent for a tenant that the receiver turns away.
const PAUSE: Duration = Duration::from_secs(60);
/// A request that is unanswered for this long leaves its place among the [`CONNECTIONS`] to another stream.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of requests in flight, including slow ones and retries.
const IN_FLIGHT_MAX: usize = 32;
/// A notice is raised once requests have been failing for this long.
const NOTICE_AFTER: Duration = Duration::from_secs(60);

/// Totals since the queue was created.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Counted {
    /// Samples that the receiver accepted.
    pub(super) written: usize,
    /// Samples that the receiver refused, or that were evicted from the queue.
    pub(super) dropped: usize,
    /// Requests that the receiver accepted, and those that failed.
    pub(super) succeeded: usize,
    pub(super) failed: usize,
    /// When the receiver last accepted a request.
    pub(super) written_ms: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Queue {
    streams: BTreeMap<StreamKey, Stream>,
    bytes: usize,
    bytes_max: usize,
    /// A request sequence number, for round-robin between streams.
    sequence: u64,
    negotiated: NegotiatedVersion,
    samples_max: usize,
    counted: Counted,
    /// By the tenant in the requests' header.
    tenants: BTreeMap<Option<TenantId>, TenantState>,
}

#[derive(Debug, Default)]
struct Stream {
    waiting: VecDeque<WriteBatch>,
    in_flight: Option<WriteBatch>,
    sent_at: Duration,
    due: Duration,
    /// Requests in a row that have to be sent again.
    failures: u32,
    sequence: u64,
}

/// The receiver's responses to one tenant.
#[derive(Debug, Default)]
struct TenantState {
    /// No request is sent before this time.
    paused_until: Duration,
    suspects: Suspects,
    /// Why the receiver refuses all requests.
    pause: Option<String>,
    /// Since when requests have failed with retryable errors, and the latest error.
    failing: Option<(Duration, String)>,
    /// Which single metric the receiver refuses, and why.
    refused_metric: Option<String>,
    /// When the receiver last accepted a request.
    written_ms: Option<u64>,
}

impl TenantState {
    fn notice(&self, now: Now) -> Option<String> {
        if let Some(why) = &self.pause {
            return Some(format!("the receiver refuses everything; retrying every minute: {why}"));
        }
        let failing = self.failing.as_ref();
        if let Some((_, why)) = failing.filter(|(since, _)| *since + NOTICE_AFTER <= now.monotonic) {
            return Some(format!("samples wait to be sent again: {why}"));
        }
        self.refused_metric.clone().filter(|_| self.suspects.has_quarantined())
    }
}

impl Queue {
    pub(super) fn new(version: Version) -> Self {
        Self {
            streams: BTreeMap::new(),
            bytes: 0,
            bytes_max: BYTES_MAX,
            sequence: 0,
            negotiated: NegotiatedVersion::new(version),
            samples_max: SAMPLES_MAX,
            counted: Counted::default(),
            tenants: BTreeMap::new(),
        }
    }

    /// Resets the learned state after the receiver's settings have changed.
    pub(super) fn reset_receiver_state(&mut self, version: Version) {
        self.negotiated = NegotiatedVersion::new(version);
        self.samples_max = SAMPLES_MAX;
        for tenant in self.tenants.values_mut() {
            *tenant = TenantState {
                written_ms: tenant.written_ms,
                ..TenantState::default()
            };
        }
        for stream in self.streams.values_mut() {
            stream.due = Duration::ZERO;
        }
    }

    /// How to encode the next round.
    pub(super) fn plan(&mut self, now: Now) -> Plan {
        let tenants = self.tenants.values_mut();
        let isolated = tenants.flat_map(|tenant| tenant.suspects.isolated(now.monotonic));
        Plan {
            version: self.negotiated.version,
            samples_max: self.samples_max,
            isolated: isolated.collect(),
        }
    }

    /// Queues the requests of a round, and enforces the limits on age and size.
    pub(super) fn push(&mut self, round: Vec<WriteBatch>, now: Now) {
        for batch in round {
            self.bytes += batch.bytes();
            let stream = self.streams.entry(batch.stream.clone()).or_default();
            stream.waiting.push_back(batch);
        }
        self.remove(|batch| !batch.is_first && batch.at_ms + AGE_MAX_MS < now.unix_ms);
        while self.bytes > self.bytes_max && self.thin() {}
        // Drop idle streams, because tenants may disappear.
        self.streams
            .retain(|_, stream| stream.in_flight.is_some() || !stream.waiting.is_empty() || stream.due > now.monotonic);
        let active = BTreeSet::from_iter(self.streams.keys().map(|key| &key.tenant));
        for (_, idle) in self.tenants.iter_mut().filter(|(tenant, _)| !active.contains(tenant)) {
            idle.pause = None;
            idle.failing = None;
        }
    }

    /// Frees space by dropping every second round of the older half; returns whether anything was dropped.
    fn thin(&mut self) -> bool {
        let times = |is_first: bool| -> BTreeSet<u64> {
            let waiting = self.streams.values().flat_map(|stream| &stream.waiting);
            let of_kind = waiting.filter(|batch| batch.is_first == is_first);
            of_kind.map(|batch| batch.at_ms).collect()
        };
        let (first, samples) = (times(true), times(false));
        // The newest round is kept, however large it is; otherwise nothing would ever be sent.
        let older = (samples.len().saturating_sub(1)).div_ceil(2);
        let (is_first, evicted): (bool, BTreeSet<u64>) = match older {
            0 => (true, first.into_iter().rev().skip(1).last().into_iter().collect()),
            _ => (false, samples.into_iter().take(older).step_by(2).collect()),
        };
        self.remove(|batch| batch.is_first == is_first && evicted.contains(&batch.at_ms));
        !evicted.is_empty()
    }

    fn remove(&mut self, is_evicted: impl Fn(&WriteBatch) -> bool) {
        for stream in self.streams.values_mut() {
            stream.waiting.retain(|batch| {
                let is_evicted = is_evicted(batch);
                if is_evicted {
                    self.bytes -= batch.bytes();
                    self.counted.dropped += batch.samples;
                }
                !is_evicted
            });
        }
    }

    /// Requeues the requests that were in flight when their sender stopped.
    pub(super) fn resume(&mut self) {
        for stream in self.streams.values_mut() {
            if let Some(batch) = stream.in_flight.take() {
                stream.waiting.push_front(batch);
            }
        }
    }

    /// The next request that is due. [`Queue::record_response`] must be called with its outcome.
    pub(super) fn take(&mut self, now: Now) -> Option<WriteBatch> {
        let key = self.next_stream(now.monotonic)?.clone();
        let stream = self.streams.get_mut(&key)?;
        let mut batch = stream.waiting.pop_front()?;
        let before = batch.bytes();
        if self.negotiated.version == Version::V1 {
            batch = rewrite::to_v1(batch);
        }
        if batch.is_first && batch.at_ms + AGE_MAX_MS < now.unix_ms {
            // The samples that followed have expired, so the zero is moved to just before the remaining ones.
            let next = stream.waiting.iter().find(|next| !next.is_first);
            let at_ms = next.map_or(now.unix_ms, |next| next.at_ms).saturating_sub(1);
            batch = rewrite::redated(batch, at_ms);
        }
        self.bytes = self.bytes + batch.bytes() - before;
        self.sequence += 1;
        stream.sequence = self.sequence;
        stream.sent_at = now.monotonic;
        stream.in_flight = Some(batch.clone());
        Some(batch)
    }

    /// The stream whose turn it is. Retries have connections of their own.
    fn next_stream(&self, now: Duration) -> Option<&StreamKey> {
        let in_flight = Vec::from_iter(self.streams.values().filter(|stream| stream.in_flight.is_some()));
        if in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let retries = in_flight.iter().filter(|stream| stream.failures > 0).count();
        let is_prompt = |stream: &Stream| stream.failures == 0 && now < stream.sent_at + SLOW_AFTER;
        let prompt = in_flight.iter().filter(|stream| is_prompt(stream)).count();
        let ready = self.streams.iter().filter(|(key, stream)| {
            let used = if stream.failures > 0 { retries } else { prompt };
            let has_request = stream.in_flight.is_none() && !stream.waiting.is_empty();
            has_request && used < usize::from(CONNECTIONS) && self.due_at(key, stream) <= now
        });
        ready.min_by_key(|(_, stream)| stream.sequence).map(|(key, _)| key)
    }

    fn due_at(&self, key: &StreamKey, stream: &Stream) -> Duration {
        let paused_until = self.tenants.get(&key.tenant).map(|tenant| tenant.paused_until);
        stream.due.max(paused_until.unwrap_or_default())
    }

    /// Records the outcome of this stream's in-flight request.
    pub(super) fn record_response(&mut self, key: &StreamKey, outcome: Outcome, now: Now) {
        let Some(stream) = self.streams.get_mut(key) else {
            return;
        };
        let Some(batch) = stream.in_flight.take() else { return };
        self.bytes -= batch.bytes();
        let tenant = self.tenants.entry(key.tenant.clone()).or_default();
        let mut requeued = Vec::new();
        match outcome {
            Outcome::Written => self.counted.succeeded += 1,
            _ => self.counted.failed += 1,
        }
        let outcome = self.negotiated.learn(outcome, &batch);
        match outcome {
            Outcome::Written => {
                stream.failures = 0;
                self.counted.written_ms = Some(now.unix_ms);
                self.counted.written += batch.samples;
                tenant.written_ms = Some(now.unix_ms);
                tenant.suspects.accepted(&batch);
                tenant.pause = None;
                tenant.failing = None;
            }
            Outcome::Retry { after, why } => {
                stream.due = now.monotonic + after.unwrap_or_else(|| backoff(stream.failures));
                stream.failures += 1;
                let since = tenant.failing.take().map_or(now.monotonic, |(since, _)| since);
                tenant.failing = Some((since, why));
                requeued.push(batch);
            }
            Outcome::Pause(why) => {
                tenant.paused_until = now.monotonic + PAUSE;
                tenant.pause = Some(why);
                requeued.push(batch);
            }
            Outcome::OtherVersion => {
                self.negotiated = NegotiatedVersion::new(Version::V1);
                requeued.push(rewrite::to_v1(batch));
            }
            Outcome::TooLarge => {
                self.samples_max = self.samples_max.min(batch.samples / 2).max(1);
                match rewrite::halves(&batch) {
                    Some(halves) => requeued.extend(halves),
                    None => self.counted.dropped += batch.samples,
                }
            }
            Outcome::RefusedOrOtherVersion(_) => requeued.push(WriteBatch {
                tries_v1: true,
                ..rewrite::to_v1(batch)
            }),
            Outcome::Refused(why) => {
                self.counted.dropped += batch.samples;
                // First points are refused if the receiver has newer samples, in which case they are not needed.
                if !batch.is_first && tenant.suspects.refused(&batch, now.monotonic) == Finding::Quarantined {
                    let name = rewrite::name(&batch);
                    tracing::warn!(name, %why, "remote write: a metric is refused, and is retried by itself");
                    tenant.refused_metric = Some(format!("{name} is refused, and is retried by itself: {why}"));
                }
            }
            Outcome::Dropped(why) => {
                self.counted.dropped += batch.samples;
                tracing::warn!(%why, samples = batch.samples, "remote write: samples are refused");
            }
        }
        for batch in requeued.into_iter().rev() {
            self.bytes += batch.bytes();
            stream.waiting.push_front(batch);
        }
    }

    /// The time until the next request is due; `None` if none is queued.
    pub(super) fn due_in(&self, now: Now) -> Option<Duration> {
        let waiting = self.streams.iter().filter(|(_, stream)| !stream.waiting.is_empty());
        let due = waiting.map(|(key, stream)| self.due_at(key, stream)).min()?;
        Some(due.saturating_sub(now.monotonic))
    }

    /// Age of the oldest samples that are not written yet.
    pub(super) fn lag(&self, now: Now) -> Duration {
        let all = self.streams.values();
        let batches = all.flat_map(|stream| stream.in_flight.iter().chain(&stream.waiting));
        let oldest = batches.map(|batch| batch.at_ms).min().unwrap_or(now.unix_ms);
        Duration::from_millis(now.unix_ms.saturating_sub(oldest))
    }

    pub(super) fn counted(&self) -> Counted {
        self.counted
    }

    /// When the receiver last accepted a request of `tenant`, or one without a tenant header.
    pub(super) fn written_ms(&self, tenant: &TenantId) -> Option<u64> {
        let of = |named: Option<TenantId>| self.tenants.get(&named)?.written_ms;
        of(Some(tenant.clone())).max(of(None))
    }

    /// The current problem, as a notice for operators.
    pub(super) fn notice(&self, now: Now) -> Option<String> {
        self.tenants.iter().find_map(|(tenant, state)| {
            let notice = state.notice(now)?;
            Some(match tenant {
                Some(tenant) => format!("for tenant {tenant}, {notice}"),
                None => notice,
            })
        })
    }
}

/// Exponential backoff from 30 ms to 5 s, with up to 25 % jitter so that nodes do not retry together.
fn backoff(failures: u32) -> Duration {
    BACKOFF.pause_after(failures).mul_f64(rand::random_range(0.75..=1.0))
}

#[cfg(test)]
mod tests;

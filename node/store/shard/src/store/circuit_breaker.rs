//! Circuit breaker for block reads: an unresponsive object store is probed only occasionally, and corrupt reads are
//! counted.
//!
//! During an outage every read would wait for its retries to run out, and a query reads hundreds of times. After
//! [`FAILURES_MAX`] consecutive reads without a response the breaker opens and reads fail at once. Periodically a few
//! are let through as probes: several, because opening a block takes two concurrent reads and fails if one is refused.
//! Meanwhile queries return live spans and report the blocks as missing.
//!
//! Other users of the store report their successes ([`CircuitBreakerReader::record_response`]), which closes the breaker. A
//! caller that issues many concurrent reads and aborts at the first refusal, such as a flush, would otherwise cancel
//! its own probes.
//!
//! Invariants: only reads without a response count as failures. "Not found" and "permission denied" are responses.
//!
//! Out of scope: retries of one read (the store's client), rereading damaged bytes (`block`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use block::{Error, Kind, RangeReader};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::Clock;
use model::backoff::Backoff;
use parking_lot::Mutex;

/// The number of consecutive reads without a response that opens the breaker. If one read in ten fails after the
/// client's own retries, three in a row happen once in a thousand.
pub const FAILURES_MAX: u32 = 3;
/// The first backoff before a probe. It doubles with each failed probe.
pub const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Maximum number of concurrent probes.
pub const PROBES_MAX: u32 = 8;
/// The longest backoff.
pub const BACKOFF_MAX: Duration = Duration::from_secs(10);

pub struct CircuitBreakerReader {
    inner: Arc<dyn RangeReader>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    ranges: AtomicU64,
    bytes: AtomicU64,
    rereads: AtomicU64,
    damaged: AtomicU64,
    refused: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// Consecutive failures.
    failures: u32,
    /// The number of responses from the store so far.
    responses: u64,
    outage: Option<Outage>,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    /// Monotonic time before which no probe is sent.
    until: Duration,
    failed_probes: u32,
    /// Probes in flight.
    probes: u32,
}

impl std::fmt::Debug for CircuitBreakerReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CircuitBreakerReader")
            .field("inner", &self.inner)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// Admits one read. Dropping it without an outcome leaves the breaker's state unchanged.
struct Permit<'a> {
    breaker: &'a CircuitBreakerReader,
    is_probe: bool,
    /// The count of responses when the read began.
    responses: u64,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if self.is_probe
            && let Some(outage) = &mut self.breaker.state.lock().outage
        {
            outage.probes = outage.probes.saturating_sub(1);
        }
    }
}

impl CircuitBreakerReader {
    pub fn new(inner: Arc<dyn RangeReader>, clock: Arc<dyn Clock>) -> Self {
        Self {
            inner,
            clock,
            state: Mutex::default(),
            ranges: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            rereads: AtomicU64::new(0),
            damaged: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    /// Ranges requested from the store, one request each.
    pub fn ranges(&self) -> u64 {
        self.ranges.load(Ordering::Relaxed)
    }

    /// Bytes that the store returned.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reads repeated because of a checksum mismatch.
    pub fn rereads(&self) -> u64 {
        self.rereads.load(Ordering::Relaxed)
    }

    /// Rereads that were corrupt again.
    pub fn damaged_count(&self) -> u64 {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Reads refused by the open breaker.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Whether the breaker is open.
    pub fn is_open(&self) -> bool {
        self.state.lock().outage.is_some()
    }

    /// Closes the breaker, because the store has just responded to another caller.
    pub fn record_response(&self) {
        let mut state = self.state.lock();
        state.responses += 1;
        state.failures = 0;
        if state.outage.take().is_some() {
            tracing::info!("the object store answers again; closing the circuit breaker");
        }
    }

    fn admit(&self) -> Option<Permit<'_>> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let is_probe = match &mut state.outage {
            None => false,
            Some(outage) if outage.probes >= PROBES_MAX || now < outage.until => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                return None;
            }
            Some(outage) => {
                outage.probes += 1;
                true
            }
        };
        let responses = state.responses;
        Some(Permit {
            breaker: self,
            is_probe,
            responses,
        })
    }

    fn record_outcome<T>(&self, permit: Permit<'_>, outcome: &Result<T, Error>) {
        let is_failure = matches!(outcome, Err(error) if error.kind() == Kind::Unavailable);
        if !is_failure {
            self.record_response();
            return;
        }
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if state.responses != permit.responses {
            // The store has responded to another request since this read began, so the failure is outdated.
            drop(state);
            return;
        }
        state.failures = state.failures.saturating_add(1);
        let should_open = state.failures >= FAILURES_MAX;
        match &mut state.outage {
            // Concurrent probes that fail count as one failure.
            Some(outage) if permit.is_probe && outage.until <= now => {
                outage.failed_probes = outage.failed_probes.saturating_add(1);
                outage.until = now + Backoff::new(BACKOFF_MIN, BACKOFF_MAX).pause_after(outage.failed_probes);
            }
            None if should_open => {
                tracing::warn!("the object store does not answer; opening the circuit breaker, so reads fail at once");
                state.outage = Some(Outage {
                    until: now + BACKOFF_MIN,
                    failed_probes: 0,
                    probes: 0,
                });
            }
            _ => {}
        }
        drop(state);
        drop(permit);
    }

    async fn watched<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
        read: BoxFuture<'a, Result<Vec<Bytes>, Error>>,
    ) -> Result<Vec<Bytes>, Error> {
        let Some(permit) = self.admit() else {
            return Err(Error::Store {
                object: Arc::clone(object),
                start: ranges.first().map_or(0, |range| range.start),
                end: ranges.last().map_or(0, |range| range.end),
                source: Arc::new(object_store::Error::Generic {
                    store: "object store",
                    source: "the circuit breaker is open because earlier reads got no answer".into(),
                }),
            });
        };
        self.ranges.fetch_add(ranges.len() as u64, Ordering::Relaxed);
        let span = self_tracing::Span::client("read").with("vivace.reads", ranges.len());
        let outcome = span.record(read.await);
        let bytes: u64 = outcome.iter().flatten().map(|part| part.len() as u64).sum();
        span.set("vivace.bytes", bytes);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.record_outcome(permit, &outcome);
        outcome
    }
}

impl RangeReader for CircuitBreakerReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        Box::pin(self.watched(object, ranges, self.inner.read(object, ranges)))
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        self.rereads.fetch_add(1, Ordering::Relaxed);
        Box::pin(self.watched(object, ranges, self.inner.read_again(object, ranges)))
    }

    fn damaged(&self, error: &Error) {
        self.damaged.fetch_add(1, Ordering::Relaxed);
        tracing::error!(error = error as &dyn std::error::Error, "stored bytes are damaged");
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn block::LocalFile>> {
        self.inner.open_local(object)
    }
}

#[cfg(test)]
mod tests;

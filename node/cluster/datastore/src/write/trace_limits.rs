//! Limits on the size of a live trace and on a tenant's number of live traces: enforced by the leader of a shard, on
//! each sub-batch that it is about to propose, local or forwarded.
//!
//! Owns [`TraceLimiter`]. A large request arrives in parts, concurrently with other requests, so in-flight spans have
//! to be counted as well ([`InFlightWrites`]). The limiter has two modes:
//!
//! ```text
//! uninspected  the largest trace plus all in-flight writes is within the limits, so sub-batches are not decoded
//! counted      otherwise each trace is counted. Starts with no write in flight, so that the head has the true sizes
//! ```
//! Counting restarts every [`RECOUNT_EVERY`], since live traces shrink when they are flushed. It also restarts before a
//! trace is first cut, since the head holds repeated LLM messages once. New messages pass that point by one sub-batch at most.
//!
//! Out of scope: which spans are dropped and how that is reported ([`wire::ingest::TraceExcess`]).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use catalog::GroupKey;
use model::table::TraceSize;
use model::{TenantId, TraceId, llm_messages};
use parking_lot::Mutex;
use shard::live::head::LiveTraces;
use shard::live::shard_state::Shard;
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::frame::SubBatch;
use wire::ingest::{IngestLimits, LimitedBatch, TraceExcess, TraceLimits};

use super::writer::ingest_limits;
use crate::proposals::proposal_batcher::INLINE_BYTES_MAX;
use backend::api_error::ApiError;
use backend::ingest::too_many_live_traces;
use context::NodeContext;

/// Rare enough to be cheap: each recount makes writes wait once for those in flight.
const RECOUNT_EVERY: Duration = Duration::from_secs(1);
/// Idle entries are dropped when the map has this many.
const ENTRIES_MAX: usize = 4096;

pub(crate) struct TraceLimiter {
    context: NodeContext,
    in_flight: Mutex<HashMap<(GroupKey, TenantId), Arc<InFlightWrites>>>,
}

/// One tenant's in-flight writes to one shard.
#[derive(Default)]
struct InFlightWrites {
    /// Held while a sub-batch is checked, so that each check sees the previous one's result.
    tally: tokio::sync::Mutex<CountedTraceSizes>,
    /// The number of sub-batches.
    count: AtomicU64,
    /// Bytes and spans of the uninspected in-flight sub-batches.
    bytes: AtomicU64,
    spans: AtomicU64,
    is_idle: Notify,
}

#[derive(Default)]
struct CountedTraceSizes {
    /// Trace sizes including in-flight spans, and when counting began; `None` while sub-batches are not inspected.
    counted: Option<(Instant, HashMap<TraceId, TraceSize>)>,
    /// Whether the counts were lost while counted writes were still in flight.
    is_lost: bool,
}

/// Counts a sub-batch as in flight until it is applied to the head or abandoned.
pub(crate) struct InFlightGuard {
    in_flight: Arc<InFlightWrites>,
    /// The size of this write's uninspected part.
    uninspected: TraceSize,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let in_flight = &self.in_flight;
        in_flight.bytes.fetch_sub(self.uninspected.bytes, Ordering::AcqRel);
        in_flight
            .spans
            .fetch_sub(self.uninspected.spans.into(), Ordering::AcqRel);
        if in_flight.count.fetch_sub(1, Ordering::AcqRel) == 1 {
            in_flight.is_idle.notify_one();
        }
    }
}

impl InFlightWrites {
    fn begin(self: &Arc<Self>, uninspected: TraceSize) -> InFlightGuard {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.bytes.fetch_add(uninspected.bytes, Ordering::AcqRel);
        self.spans.fetch_add(uninspected.spans.into(), Ordering::AcqRel);
        InFlightGuard {
            in_flight: Arc::clone(self),
            uninspected,
        }
    }

    /// The total size of the uninspected in-flight sub-batches.
    fn uninspected(&self) -> TraceSize {
        TraceSize {
            bytes: self.bytes.load(Ordering::Acquire),
            spans: u32::try_from(self.spans.load(Ordering::Acquire)).unwrap_or(u32::MAX),
        }
    }

    /// Waits until no write is in flight. None can begin meanwhile, because the caller holds the tally.
    async fn idle(&self) {
        while self.count.load(Ordering::Acquire) > 0 {
            self.is_idle.notified().await;
        }
    }
}

/// The admitted part of a sub-batch (`None` if empty) and the dropped part. The guard must be held until the sub-batch
/// is stored.
pub(crate) struct Admitted {
    pub(crate) sub_batch: Option<SubBatch>,
    pub(crate) left_out: TraceExcess,
    pub(crate) guard: InFlightGuard,
}

impl TraceLimiter {
    pub(crate) fn new(context: NodeContext) -> Self {
        Self {
            context,
            in_flight: Mutex::default(),
        }
    }

    /// Applies the limits to a sub-batch that is about to be proposed in `shard`. May wait until earlier sub-batches
    /// are stored.
    ///
    /// Errors: those of [`Self::check_live_traces`].
    pub(crate) async fn admit(&self, shard: &Arc<Shard>, sub_batch: SubBatch) -> Result<Admitted, ApiError> {
        let tenant = sub_batch.header().tenant.clone();
        let limits = self.context.limits.load().of(tenant.as_str());
        let traces = TraceLimits {
            bytes_max: limits.trace_bytes_max.bytes(),
            spans_max: u64::from(limits.trace_spans_max),
        };
        let in_flight = self.of(shard.group(), &tenant);
        let mut tally = in_flight.tally.lock().await;
        let is_expired = |counted: &(Instant, HashMap<_, _>)| counted.0.elapsed() >= RECOUNT_EVERY;
        if tally.is_lost || tally.counted.as_ref().is_some_and(is_expired) {
            in_flight.idle().await;
            *tally = CountedTraceSizes::default();
        }
        // In this order, a write stored between the two reads is counted twice rather than missed.
        let uninspected = in_flight.uninspected();
        let largest = self.check_live_traces(shard, &tenant)?.largest;
        if tally.counted.is_none() {
            if traces.let_pass(&sub_batch, sum(largest, uninspected)) {
                let header = sub_batch.header();
                let guard = in_flight.begin(TraceSize {
                    bytes: header.body_bytes.into(),
                    spans: header.span_count,
                });
                return Ok(Admitted {
                    sub_batch: Some(sub_batch),
                    left_out: TraceExcess::default(),
                    guard,
                });
            }
            in_flight.idle().await;
        }
        let (since, known) = tally.counted.take().unwrap_or_else(|| (Instant::now(), HashMap::new()));
        // Stays set if this future is dropped before the counts are put back.
        tally.is_lost = true;
        // Only the size limits are used here, so the current time does not matter.
        let ingest = ingest_limits(&limits, 0);
        let bytes = sub_batch.body().len();
        let check = Arc::new(Check {
            shard: Arc::clone(shard),
            sub_batch,
            traces,
            ingest,
        });
        let first = Arc::clone(&check);
        let (limited, mut known) = self.run(bytes, move || (first.by_tally(&known), known)).await?;
        let LimitedBatch { sub_batch, excess, .. } = match limited? {
            Some(limited) => {
                known.extend(limited.sizes.iter().copied());
                *tally = CountedTraceSizes {
                    counted: Some((since, known)),
                    is_lost: false,
                };
                limited
            }
            // The tally stays lost, so the next sub-batch sees what this one has cost.
            None => {
                in_flight.idle().await;
                self.run(bytes, move || check.by_head()).await??
            }
        };
        Ok(Admitted {
            sub_batch,
            left_out: excess,
            guard: in_flight.begin(TraceSize::default()),
        })
    }

    /// Runs work on a sub-batch of `bytes`, on the CPU pool unless it is small.
    async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        match bytes <= INLINE_BYTES_MAX {
            true => Ok(work()),
            false => Ok(self.context.cpu.run(work).await?),
        }
    }

    fn of(&self, group: GroupKey, tenant: &TenantId) -> Arc<InFlightWrites> {
        let mut in_flight = self.in_flight.lock();
        if in_flight.len() >= ENTRIES_MAX {
            in_flight.retain(|_, known| Arc::strong_count(known) > 1);
        }
        Arc::clone(in_flight.entry((group, tenant.clone())).or_default())
    }

    /// Checks `live_traces_max`; the result includes a bound on the size of the largest trace.
    pub(crate) fn check_live_traces(&self, shard: &Shard, tenant: &TenantId) -> Result<LiveTraces, ApiError> {
        let max = self.context.limits.load().of(tenant.as_str()).live_traces_max as usize;
        let live = shard.head().live_traces(tenant);
        if live.count < max {
            return Ok(live);
        }
        Err(too_many_live_traces(tenant, live.count, max))
    }
}

/// A sub-batch whose traces are counted, and its limits.
struct Check {
    shard: Arc<Shard>,
    sub_batch: SubBatch,
    traces: TraceLimits,
    ingest: IngestLimits,
}

impl Check {
    /// Applies the limits to the `known` sizes, which count every byte of the recent writes. `None` if that cuts a trace
    /// which may only seem half full, because it repeats messages.
    fn by_tally(&self, known: &HashMap<TraceId, TraceSize>) -> Result<Option<LimitedBatch>, wire::Error> {
        let (half, added) = (self.traces.bytes_max / 2, u64::from(self.sub_batch.header().body_bytes));
        let mut is_in_doubt = false;
        let limited = self.sub_batch.limit_traces(&self.traces, &self.ingest, |traces| {
            let sizes = traces.iter().zip(self.live_sizes(traces)).map(|(trace, live)| {
                let size = known.get(trace).copied().unwrap_or(live);
                is_in_doubt |= live.bytes <= half && size.bytes + added > half;
                size
            });
            sizes.collect()
        })?;
        is_in_doubt &= llm_messages::count_once(self.traces.bytes_max) && limited.excess != TraceExcess::default();
        Ok((!is_in_doubt).then_some(limited))
    }

    /// Applies the limits to the sizes in the head. No write may be in flight.
    fn by_head(&self) -> Result<LimitedBatch, wire::Error> {
        let live = |traces: &[TraceId]| self.live_sizes(traces);
        self.sub_batch
            .limit_traces_deferring_messages(&self.traces, &self.ingest, live)
    }

    fn live_sizes(&self, traces: &[TraceId]) -> Vec<TraceSize> {
        let tenant = &self.sub_batch.header().tenant;
        self.shard.head().live_sizes(tenant, traces, self.traces.bytes_max)
    }
}

fn sum(a: TraceSize, b: TraceSize) -> TraceSize {
    TraceSize {
        bytes: a.bytes.saturating_add(b.bytes),
        spans: a.spans.saturating_add(b.spans),
    }
}

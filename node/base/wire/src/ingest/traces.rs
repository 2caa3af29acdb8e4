//! The size limit of a live trace: spans beyond it are rejected one by one. From half of the byte limit on, long values are
//! truncated, so that the prompts and stack traces of a trace's first spans do not crowd out its last ones.
//!
//! Only the leader of a trace's shard knows the trace's size, so the leader applies the limit to the sub-batch that it is
//! about to store ([`SubBatch::limit_traces`]), and returns [`TraceExcess`] to the node that has the sender's connection.
//!
//! Fast path, taken by nearly all sub-batches: if all spans would fit into the largest live trace, no trace is looked up
//! ([`TraceLimits::let_pass`]).
//!
//! Out of scope: the sizes of live traces (`shard`), which the caller supplies.

use std::borrow::Cow;
use std::hash::Hasher as _;

use model::otlp::{self, RawSpanField};
use model::proto::Malformed;
use model::table::TraceSize;
use model::{Limit, TraceId, llm_messages};
use twox_hash::XxHash3_64;

use super::{IngestLimits, Outcome, Oversize, Rejection, rewrite};
use crate::error::{Error, FrameReason};
use crate::frame::{BodyWriter, FrameSpan, SharedTable, SubBatch, SubBatchHeader};

/// The length to which values are truncated once a trace is half full.
const LARGE_TRACE_VALUE_BYTES: usize = 2 << 10;

/// Limits on the live spans of one trace. Both maxima are inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceLimits {
    /// OTLP bytes of its spans.
    pub bytes_max: u64,
    pub spans_max: u64,
}

impl TraceLimits {
    /// Whether the entire sub-batch fits into `largest`, the largest trace of its shard. If so,
    /// [`SubBatch::limit_traces`] would change nothing.
    pub fn let_pass(&self, sub_batch: &SubBatch, largest: TraceSize) -> bool {
        let header = sub_batch.header();
        self.has_capacity(largest, header.span_count.into(), header.body_bytes.into())
    }

    /// Whether `spans` more spans of `bytes` in total fit into the trace `largest` without any truncation.
    fn has_capacity(&self, largest: TraceSize, spans: u64, bytes: u64) -> bool {
        u64::from(largest.spans) + spans <= self.spans_max && largest.bytes.saturating_add(bytes) <= self.bytes_max / 2
    }
}

/// Spans dropped and values truncated because their traces are large.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TraceExcess {
    /// Spans rejected because their trace was full.
    pub spans: u64,
    /// The first trace that was full, and the limit that it reached.
    pub full_trace: Option<(TraceId, Limit)>,
    /// Values that were truncated.
    pub values: u64,
    /// The first trace that had values truncated for the trace's size, and its limit.
    pub crowded_trace: Option<(TraceId, Limit)>,
}

/// A sub-batch after the leader has applied the trace limits.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitedBatch {
    /// The part to store; `None` if it is empty.
    pub sub_batch: Option<SubBatch>,
    /// The dropped spans and truncated values.
    pub excess: TraceExcess,
    /// The traces' sizes including the part to store, ascending by trace id.
    pub sizes: Vec<(TraceId, TraceSize)>,
}

impl Outcome {
    /// Counts the drops and truncations made by a shard's leader.
    pub fn count_excess(&mut self, excess: &TraceExcess) {
        if excess.spans > 0 {
            self.reject(Rejection::TraceSize, excess.spans);
        }
        self.full_trace = self.full_trace.or(excess.full_trace);
        self.repaired.crowded += excess.values;
        self.crowded_trace = self.crowded_trace.or(excess.crowded_trace);
    }
}

/// The remaining quota of some traces.
struct TraceQuotas<'l> {
    limits: &'l TraceLimits,
    ingest: &'l IngestLimits,
    /// Ascending.
    traces: Vec<TraceId>,
    /// In the order of `traces`.
    sizes: Vec<TraceSize>,
    /// In the order of `traces`: whether a span was rejected. All later spans are then rejected too, even smaller ones.
    full: Vec<bool>,
    /// Whether LLM messages are free in a trace that is not half full.
    defers_messages: bool,
    excess: TraceExcess,
}

impl<'l> TraceQuotas<'l> {
    /// `traces` may be in any order. `live` returns their sizes, in ascending order of trace id; omitted sizes count as
    /// zero.
    fn new(
        limits: &'l TraceLimits,
        ingest: &'l IngestLimits,
        mut traces: Vec<TraceId>,
        live: impl FnOnce(&[TraceId]) -> Vec<TraceSize>,
    ) -> Self {
        traces.sort_unstable();
        traces.dedup();
        let mut sizes = live(&traces);
        sizes.resize(traces.len(), TraceSize::default());
        Self {
            limits,
            ingest,
            defers_messages: false,
            full: vec![false; traces.len()],
            traces,
            sizes,
            excess: TraceExcess::default(),
        }
    }

    /// Adds a span to its trace, truncating its values if the trace is half full. Returns `false` if the span does not
    /// fit, and then for every later span of the trace.
    fn admit(&mut self, trace_id: TraceId, span: &mut Cow<'_, [u8]>) -> bool {
        let Ok(at) = self.traces.binary_search(&trace_id) else {
            return true;
        };
        if !self.full[at] {
            let mut bytes = span.len()
                - if self.defers_messages {
                    llm_messages::bytes_in(span)
                } else {
                    0
                };
            if self.sizes[at].bytes.saturating_add(bytes as u64) > self.limits.bytes_max / 2 {
                self.shorten(trace_id, span);
                bytes = span.len();
            }
            match size_with_span(self.sizes[at], bytes, self.limits) {
                Ok(size) => {
                    self.sizes[at] = size;
                    return true;
                }
                Err(limit) => {
                    self.full[at] = true;
                    self.excess.full_trace.get_or_insert((trace_id, limit));
                }
            }
        }
        self.excess.spans += 1;
        false
    }

    /// Cuts the long values of a span whose trace is half full.
    fn shorten(&mut self, trace_id: TraceId, span: &mut Cow<'_, [u8]>) {
        if span.len() <= LARGE_TRACE_VALUE_BYTES || self.ingest.oversize == Oversize::Reject {
            return;
        }
        let limit = Limit::new("trace_bytes_max", self.limits.bytes_max);
        let reason = format!("the trace is large, {limit}");
        // The span was validated at ingest, so this cannot fail.
        let Ok(shorter) = rewrite::shorten(span, self.ingest, LARGE_TRACE_VALUE_BYTES, &reason) else {
            return;
        };
        if shorter.shortened > 0 {
            *span = Cow::Owned(shorter.bytes);
            self.excess.values += shorter.shortened;
            self.excess.crowded_trace.get_or_insert((trace_id, limit));
        }
    }
}

impl SubBatch {
    /// Leaves out the spans that would make a trace larger than `limits` allow. Earlier spans of a trace are kept before later
    /// ones.
    ///
    /// `live` returns the sizes of the given ascending traces, in order; omitted sizes count as zero. `ingest` are the
    /// limits under which the spans were accepted.
    ///
    /// Blocking CPU work: it reads every span, and copies them if anything is left out.
    pub fn limit_traces(
        &self,
        limits: &TraceLimits,
        ingest: &IngestLimits,
        live: impl FnOnce(&[TraceId]) -> Vec<TraceSize>,
    ) -> Result<LimitedBatch, Error> {
        self.limit(limits, ingest, live, false)
    }

    /// [`SubBatch::limit_traces`] without a charge for the LLM messages of traces that are not half full: only the head
    /// finds out how much of them is new. The caller must take the sizes from the head again before the next sub-batch.
    pub fn limit_traces_deferring_messages(
        &self,
        limits: &TraceLimits,
        ingest: &IngestLimits,
        live: impl FnOnce(&[TraceId]) -> Vec<TraceSize>,
    ) -> Result<LimitedBatch, Error> {
        self.limit(limits, ingest, live, true)
    }

    fn limit(
        &self,
        limits: &TraceLimits,
        ingest: &IngestLimits,
        live: impl FnOnce(&[TraceId]) -> Vec<TraceSize>,
        defers_messages: bool,
    ) -> Result<LimitedBatch, Error> {
        let header = self.header();
        let contents = self.contents()?;
        let spans = contents.spans().map(|span| {
            let span = span?;
            let (trace_id, start_unix_nanos) = trace_and_start(span.span)?;
            Ok((trace_id, start_unix_nanos, span))
        });
        let spans: Vec<(TraceId, u64, FrameSpan<'_>)> = spans.collect::<Result<_, Error>>()?;
        let mut traces: Vec<TraceId> = spans.iter().map(|(trace_id, ..)| *trace_id).collect();
        traces.dedup();
        let mut quotas = TraceQuotas::new(limits, ingest, traces, live);
        quotas.defers_messages = defers_messages;
        let (mut kept, mut left_out) = (Vec::with_capacity(spans.len()), XxHash3_64::new());
        let (mut start_min_unix_nanos, mut start_max_unix_nanos) = (u64::MAX, 0);
        for (row, (trace_id, start_unix_nanos, span)) in (0_u32..).zip(&spans) {
            let mut bytes = Cow::Borrowed(span.span);
            if quotas.admit(*trace_id, &mut bytes) {
                kept.push((span, bytes));
                start_min_unix_nanos = start_min_unix_nanos.min(*start_unix_nanos);
                start_max_unix_nanos = start_max_unix_nanos.max(*start_unix_nanos);
            } else {
                left_out.write_u32(row);
            }
        }
        let TraceQuotas {
            traces, sizes, excess, ..
        } = quotas;
        let sizes = traces.into_iter().zip(sizes).collect();
        if excess == TraceExcess::default() || kept.is_empty() {
            return Ok(LimitedBatch {
                sub_batch: (!kept.is_empty()).then(|| self.clone()),
                excess,
                sizes,
            });
        }
        let mut resources = SharedTable::of((0..contents.resource_count()).map(|index| contents.resource(index)));
        let mut scopes = SharedTable::of((0..contents.scope_count()).map(|index| contents.scope(index)));
        let kept = kept.iter().map(|(span, bytes)| FrameSpan { span: bytes, ..**span });
        let body = BodyWriter::new(&mut resources, &mut scopes).write(kept.clone());
        let header = SubBatchHeader {
            // A retry with the same kept spans is the same batch. A retry may store spans that are dropped now, and must then
            // count as a different batch.
            hash: if excess.spans > 0 {
                header.hash.without(left_out.finish())
            } else {
                header.hash
            },
            span_count: u32::try_from(kept.len()).map_err(|_| FrameReason::Count)?,
            body_bytes: u32::try_from(body.len()).map_err(|_| FrameReason::Count)?,
            start_min_unix_nanos,
            start_max_unix_nanos,
            tenant: header.tenant.clone(),
        };
        Ok(LimitedBatch {
            sub_batch: Some(Self::from_body(header, &body)),
            excess,
            sizes,
        })
    }
}

/// The trace id and start time of a validated span.
fn trace_and_start(span: &[u8]) -> Result<(TraceId, u64), FrameReason> {
    let view = otlp::read_span(span, |_: RawSpanField<'_>| Ok::<_, Malformed>(())).map_err(|_| FrameReason::Count)?;
    let trace_id = <[u8; 16]>::try_from(view.trace_id).map_err(|_| FrameReason::Count)?;
    Ok((TraceId(trace_id), view.start_unix_nanos))
}

/// The size of a trace with one more span, or which limit that would exceed.
fn size_with_span(size: TraceSize, span_bytes: usize, limits: &TraceLimits) -> Result<TraceSize, Limit> {
    let (bytes, spans) = (
        size.bytes.saturating_add(span_bytes as u64),
        size.spans.saturating_add(1),
    );
    // A saturated counter counts as over the limit.
    if u64::from(spans) > limits.spans_max || size.spans == u32::MAX {
        Err(Limit::new("trace_spans_max", limits.spans_max))
    } else if bytes > limits.bytes_max {
        Err(Limit::new("trace_bytes_max", limits.bytes_max))
    } else {
        Ok(TraceSize { bytes, spans })
    }
}

//! Parses and validates an OTLP export request in one pass, and sorts its spans by shard.
//!
//! [`scan`] borrows the decompressed body: every byte is checked before any span is accepted, so malformed input (wire
//! types, number of values) refuses the request as a whole, while invalid spans (bad ids, too old, too large)
//! are rejected individually and counted. Repairable spans are repaired ([`rewrite`], [`times`]): one bad value
//! must not lose the other spans in a Collector's batch. Nothing is left out or changed silently:
//! [`Outcome::partial_success`] reports it to the exporter, and the counters in [`Outcome`] report it to the operator.
//!
//! Postcondition: every accepted span is a well-formed OTLP `Span` whose strings are UTF-8 and whose ids have the right
//! length and are not zero. Of a key that was sent twice it has the last value ([`repeated_keys`]).
//! Downstream crates rely on this and do not check again.
//!
//! Out of scope: decompression ([`crate::inflate`]), JSON ([`crate::json`]), rates and quotas (`datastore`).

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use model::casts::to_u32;
use model::otlp::{self, Fault, Owner, SpanView, Visit};
use model::proto::Malformed;
use model::{ShardId, SpanId, TenantId, TraceId};

use crate::error::Error;
use crate::frame::{
    BatchHash, BodyWriter, FrameSpan, PART_BYTES, SPAN_BYTES_CEILING, SharedTable, SubBatch, SubBatchHeader,
};

mod check;
mod limits;
mod partial_success;
mod pending;
mod repeated_keys;
mod rewrite;
mod times;
mod traces;

use check::{Checked, Checker, Findings};
pub use limits::{Excess, IngestLimits, Outcome, Oversize, Rejection, RepairCounts, VALUE_DEPTH_MAX};
use rewrite::Rewrite;
pub use traces::{LimitedBatch, TraceExcess, TraceLimits};

/// A request that was read completely: its accepted spans by shard, and counts of the others.
#[derive(Debug)]
pub struct Scan<'a> {
    outcome: Outcome,
    resources: SharedTable<'a>,
    scopes: SharedTable<'a>,
    rows: Vec<Row<'a>>,
    /// Sorted by shard, part and trace id; the runs of one trace stay in request order.
    runs: Vec<Run>,
}

/// One accepted span.
#[derive(Debug)]
struct Row<'a> {
    span: Cow<'a, [u8]>,
    /// Set when the enclosing `ResourceSpans` ends, as `scope` is when the `ScopeSpans` ends.
    resource: u32,
    scope: u32,
    start_unix_nanos: u64,
}

/// Consecutive spans of one trace. Exporters mostly send a trace's spans together, so sorting runs is much cheaper than
/// sorting spans.
#[derive(Debug, Clone, Copy)]
struct Run {
    shard: ShardId,
    part: u32,
    trace_id: TraceId,
    first_row: u32,
    row_count: u32,
}

/// A sub-batch and its destination shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedBatch {
    /// The shard that owns every trace in it.
    pub shard: ShardId,
    pub sub_batch: SubBatch,
}

/// Reads `body`, an `ExportTraceServiceRequest`, under `limits`. `shard_of` maps a trace to its shard.
///
/// Blocking CPU work of about 0.3 µs per span: callers run it on their CPU pool.
///
/// Errors: [`Error::Otlp`] when anything in the body is malformed; then none of it was accepted.
/// [`Error::Repeated`] when its sub-batches would be too large together.
///
/// ```
/// use model::{ShardId, TenantId};
/// use wire::frame::BatchHash;
/// use wire::ingest::{IngestLimits, scan};
///
/// let tenant = TenantId::single();
/// let body = wire::json::export_request(
///     br#"{"resourceSpans":[{"scopeSpans":[{"spans":[
///         {"traceId":"0af7651916cd43dd8448eb211c80319c","spanId":"b7ad6b7169203331","name":"kept"},
///         {"traceId":"0af7651916cd43dd8448eb211c80319c","spanId":"00","name":"rejected"}]}]}]}"#,
/// )?;
/// let limits = IngestLimits::default();
/// let scan = scan(&body, &limits, |trace| ShardId::of(tenant.placement_hash(trace), 16))?;
/// let (rejected, why) = scan.outcome().partial_success(&limits).expect("one span has no id");
/// assert_eq!((rejected, scan.span_count()), (1, 1));
/// assert_eq!(why, "rejected 1 of 2 spans, first: span id is not 8 bytes, or is all zeros");
/// let routed = scan.into_sub_batches(&tenant, BatchHash::of_request(&tenant, &body));
/// assert_eq!(routed[0].sub_batch.header().span_count, 1);
/// # Ok::<(), wire::Error>(())
/// ```
pub fn scan<'a>(
    body: &'a [u8],
    limits: &IngestLimits,
    shard_of: impl Fn(&TraceId) -> ShardId,
) -> Result<Scan<'a>, Error> {
    let mut scanner = Scanner {
        body,
        limits,
        shard_of,
        checker: Checker::new(limits),
        known: [BTreeMap::new(), BTreeMap::new()],
        distinct: [0; 2],
        resource_start: Mark::default(),
        scope_start: Mark::default(),
        has_untimed: false,
        scan: Scan {
            outcome: Outcome::default(),
            resources: SharedTable::default(),
            scopes: SharedTable::default(),
            rows: Vec::with_capacity(body.len() / ROW_BODY_BYTES_GUESS),
            runs: Vec::new(),
        },
    };
    otlp::walk(body, &mut scanner).map_err(|(location, source)| Error::Otlp {
        position: offset(body, location),
        source,
    })?;
    let has_untimed = scanner.has_untimed && limits.received_unix_nanos > 0;
    let mut scan = scanner.scan;
    if has_untimed {
        let assigned = scan.assign_missing_starts(limits.received_unix_nanos);
        assigned.map_err(|source| Error::Otlp { position: 0, source })?;
    }
    scan.runs.sort_by_key(|run| (run.shard, run.part, run.trace_id));
    if scan.repeats_more_than(REPEATED_BYTES_MAX) {
        return Err(Error::Repeated {
            limit: REPEATED_BYTES_MAX,
        });
    }
    Ok(scan)
}

/// Maximum bytes of resources and scopes in all sub-batches of one request. Each sub-batch has its own copies, so large
/// resources with a small span in every shard would multiply the request by the number of shards.
const REPEATED_BYTES_MAX: usize = 256 << 20;

/// Maximum number of distinct resources in one request, and also of distinct scopes. Real requests have tens; without a
/// bound, a request of tiny resources would grow tenfold in memory.
pub(crate) const DISTINCT_MAX: usize = 1 << 17;

/// The default of [`IngestLimits::nodes_max`], which no setting changes.
pub(crate) const NODES_MAX: usize = 2_000_000;

/// Estimated bytes per span, to preallocate the rows. Spans are seldom smaller.
const ROW_BODY_BYTES_GUESS: usize = 256;

/// A resource or scope of the request: its index, or why none of its spans can be accepted.
type OwnerIndex = Result<u32, Rejection>;

/// The key that deduplicates resources or scopes: message and schema url.
type OwnerKey<'a> = (Option<&'a [u8]>, &'a [u8]);

/// A resource or scope after validation and before it has an index: the message to store, or the rejection.
type ValidatedOwner<'a> = Result<Option<Cow<'a, [u8]>>, Rejection>;

/// The parts of scanning that differ between resources and scopes.
struct OwnerKind {
    number: usize,
    table: for<'s, 'a> fn(&'s mut Scan<'a>) -> &'s mut SharedTable<'a>,
    check: fn(&mut Checker<'_>, &[u8]) -> Result<Findings, Malformed>,
    rewrite: Rewrite,
}

const RESOURCE: OwnerKind = OwnerKind {
    number: 0,
    table: |scan| &mut scan.resources,
    check: |checker, message| checker.resource(message),
    rewrite: |rewriter, message| rewriter.resource(message),
};
const SCOPE: OwnerKind = OwnerKind {
    number: 1,
    table: |scan| &mut scan.scopes,
    check: |checker, message| checker.scope(message),
    rewrite: |rewriter, message| rewriter.scope(message),
};

struct Scanner<'a, 'l, F> {
    body: &'a [u8],
    limits: &'l IngestLimits,
    shard_of: F,
    checker: Checker<'l>,
    /// By [`OwnerKind::number`].
    known: [BTreeMap<OwnerKey<'a>, OwnerIndex>; 2],
    /// Distinct resources and scopes so far, by [`OwnerKind::number`].
    distinct: [usize; 2],
    /// Where the current `ResourceSpans` and `ScopeSpans` began.
    resource_start: Mark,
    scope_start: Mark,
    /// Whether a span had neither start nor end.
    has_untimed: bool,
    scan: Scan<'a>,
}

/// A position in the scan, to roll back to.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    rows: usize,
    runs: usize,
    cut: Excess,
    repaired: RepairCounts,
}

impl<'a, F: Fn(&TraceId) -> ShardId> Visit<'a> for Scanner<'a, '_, F> {
    #[inline]
    fn span(&mut self, span: &'a [u8]) -> Result<(), Fault<'a>> {
        self.scan_span(span)
    }

    fn scope_ends(&mut self, scope: Owner<'a>, location: &'a [u8]) -> Result<(), Fault<'a>> {
        match self.shared(scope, &SCOPE, location)? {
            Ok(scope) => {
                let rows = &mut self.scan.rows[self.scope_start.rows..];
                rows.iter_mut().for_each(|row| row.scope = scope);
            }
            Err(reason) => self.scan.roll_back(self.scope_start, reason),
        }
        self.scope_start = self.scan.mark();
        Ok(())
    }

    fn resource_ends(&mut self, resource: Owner<'a>, location: &'a [u8]) -> Result<(), Fault<'a>> {
        match self.shared(resource, &RESOURCE, location)? {
            Ok(resource) => {
                let rows = &mut self.scan.rows[self.resource_start.rows..];
                rows.iter_mut().for_each(|row| row.resource = resource);
            }
            Err(reason) => self.scan.roll_back(self.resource_start, reason),
        }
        self.resource_start = self.scan.mark();
        self.scope_start = self.resource_start;
        Ok(())
    }
}

impl<'a, F: Fn(&TraceId) -> ShardId> Scanner<'a, '_, F> {
    /// The index of a resource or scope. `location` locates it for errors.
    fn shared(&mut self, owner: Owner<'a>, kind: &OwnerKind, location: &'a [u8]) -> Result<OwnerIndex, Fault<'a>> {
        let schema_url = owner.schema_url;
        // Owners split into pieces do not occur in practice, so they are not deduplicated.
        let name = match &owner.message {
            None => Some((None, schema_url)),
            Some(Cow::Borrowed(message)) => Some((Some(*message), schema_url)),
            Some(Cow::Owned(_)) => None,
        };
        if let Some(known) = name.and_then(|name| self.known[kind.number].get(&name)) {
            return Ok(*known);
        }
        // U+FFFD takes three bytes in place of one; the repair must not push the message over its limit.
        let is_long = schema_url.len() > self.span_bytes_max() / 4;
        let repaired_url = rewrite::repair(schema_url, if is_long { "?" } else { "\u{fffd}" });
        let kept = self.validate_owner(owner.message, &repaired_url, location, kind)?;
        if kept.is_ok() && matches!(repaired_url, Cow::Owned(_)) {
            self.scan.outcome.repaired.texts += 1;
        }
        let table = (kind.table)(&mut self.scan);
        let shared = kept.map(|message| table.push(message, repaired_url));
        self.known[kind.number].extend(name.map(|name| (name, shared)));
        Ok(shared)
    }

    /// Checks a resource or scope, and truncates or rejects it if it exceeds the limits. `location` locates it for
    /// errors.
    fn validate_owner(
        &mut self,
        message: Option<Cow<'a, [u8]>>,
        schema_url: &[u8],
        location: &'a [u8],
        kind: &OwnerKind,
    ) -> Result<ValidatedOwner<'a>, Fault<'a>> {
        let distinct = &mut self.distinct[kind.number];
        if *distinct == DISTINCT_MAX {
            return Err((location, Malformed::TooMany));
        }
        *distinct += 1;
        let findings = (kind.check)(&mut self.checker, message.as_deref().unwrap_or_default());
        let findings = findings.map_err(|e| (location, e))?;
        let Some(message) = message else { return Ok(Ok(None)) };
        if !findings.excess.is_none() && self.limits.oversize == Oversize::Reject {
            return Ok(Err(findings.excess.rejection()));
        }
        let bytes_max = self.span_bytes_max().saturating_sub(schema_url.len());
        let mut shortened = 0;
        let kept = if findings == Findings::default() && message.len() <= bytes_max {
            message
        } else {
            let rewritten = rewrite::fit(&message, kind.rewrite, self.limits, bytes_max).map_err(|e| (location, e))?;
            shortened = rewritten.shortened;
            Cow::Owned(rewritten.bytes)
        };
        if kept.len() + schema_url.len() > self.span_bytes_max() {
            return Ok(Err(Rejection::SpanBytes));
        }
        self.scan.outcome.count(findings, shortened);
        Ok(Ok(Some(kept)))
    }

    #[inline]
    fn scan_span(&mut self, raw: &'a [u8]) -> Result<(), Fault<'a>> {
        self.scan.outcome.received += 1;
        let Checked {
            view,
            findings,
            in_pieces,
        } = self.checker.span(raw).map_err(|e| (raw, e))?;
        let trace_id = match self.validate_span(&view, &findings) {
            Ok(accepted) => accepted,
            Err(reason) => {
                self.scan.outcome.reject(reason, 1);
                return Ok(());
            }
        };
        let bytes_max = self.span_bytes_max();
        let mut shortened = 0;
        let running = pending::as_running(raw, &view).map_err(|e| (raw, e))?;
        let mut span = running.map_or(Cow::Borrowed(raw), Cow::Owned);
        if findings != Findings::default() || in_pieces || span.len() > bytes_max {
            let rewritten = rewrite::fit(
                &span,
                |rewriter, message| rewriter.span(message),
                self.limits,
                bytes_max,
            )
            .map_err(|e| (raw, e))?;
            shortened = rewritten.shortened;
            span = Cow::Owned(rewritten.bytes);
        }
        if span.len() > bytes_max {
            self.scan.outcome.reject(Rejection::SpanBytes, 1);
            return Ok(());
        }
        self.scan.outcome.count(findings, shortened);
        let mut start_unix_nanos = view.start_unix_nanos;
        if start_unix_nanos == 0 {
            start_unix_nanos = view.end_unix_nanos;
            if start_unix_nanos == 0 {
                self.has_untimed = true;
            } else {
                span = Cow::Owned(times::with_start(&span, start_unix_nanos).map_err(|e| (raw, e))?);
                self.scan.outcome.repaired.starts += 1;
            }
        }
        self.add_to_run(trace_id, part_of(offset(self.body, raw), raw.len()));
        self.scan.rows.push(Row {
            span,
            resource: u32::MAX,
            scope: u32::MAX,
            start_unix_nanos,
        });
        Ok(())
    }

    #[inline]
    fn validate_span(&self, view: &SpanView<'_>, findings: &Findings) -> Result<TraceId, Rejection> {
        let trace_id = <[u8; 16]>::try_from(view.trace_id).map_err(|_| Rejection::TraceId)?;
        if trace_id == [0; 16] {
            return Err(Rejection::TraceId);
        }
        match <[u8; 8]>::try_from(view.span_id) {
            Ok(id) if !SpanId(id).is_zero() => {}
            _ => return Err(Rejection::SpanId),
        }
        let latest = view.start_unix_nanos.max(view.end_unix_nanos);
        if latest != 0 && latest < self.limits.oldest_unix_nanos {
            return Err(Rejection::TooOld);
        }
        if !findings.excess.is_none() && self.limits.oversize == Oversize::Reject {
            return Err(findings.excess.rejection());
        }
        Ok(TraceId(trace_id))
    }

    #[inline]
    fn add_to_run(&mut self, trace_id: TraceId, part: u32) {
        let scan = &mut self.scan;
        let first_row = to_u32(scan.rows.len());
        match scan.runs.last_mut() {
            Some(run) if run.trace_id == trace_id && run.part == part => run.row_count += 1,
            _ => {
                let shard = (self.shard_of)(&trace_id);
                scan.runs.push(Run {
                    shard,
                    part,
                    trace_id,
                    first_row,
                    row_count: 1,
                });
            }
        }
    }

    fn span_bytes_max(&self) -> usize {
        self.limits.span_bytes_max.min(SPAN_BYTES_CEILING)
    }
}

impl<'a> Scan<'a> {
    fn mark(&self) -> Mark {
        Mark {
            rows: self.rows.len(),
            runs: self.runs.len(),
            cut: self.outcome.cut,
            repaired: self.outcome.repaired,
        }
    }

    /// Whether the sub-batches would hold more than `bytes_max` of resources and scopes.
    fn repeats_more_than(&self, bytes_max: usize) -> bool {
        let sub_batches = || self.runs.chunk_by(|a, b| (a.shard, a.part) == (b.shard, b.part));
        let sizes = [self.resources.sizes(), self.scopes.sizes()];
        // Nearly every request is within the limit even if each sub-batch holds everything.
        if sizes
            .iter()
            .flatten()
            .sum::<usize>()
            .saturating_mul(sub_batches().count())
            <= bytes_max
        {
            return false;
        }
        let bytes = sub_batches().map(|runs| {
            let rows = runs.iter().flat_map(|run| rows_of(&self.rows, run));
            let used: BTreeSet<(usize, u32)> = rows.flat_map(|row| [(0, row.resource), (1, row.scope)]).collect();
            used.into_iter()
                .map(|(kind, at)| sizes[kind][at as usize])
                .sum::<usize>()
        });
        bytes.sum::<usize>() > bytes_max
    }

    /// Rejects the spans accepted since `start`, because their resource or scope is rejected.
    fn roll_back(&mut self, start: Mark, reason: Rejection) {
        let spans = self.rows.len() - start.rows;
        self.outcome.cut = start.cut;
        self.outcome.repaired = start.repaired;
        self.outcome.reject(reason, spans as u64);
        self.rows.truncate(start.rows);
        self.runs.truncate(start.runs);
        if let Some(run) = self.runs.last_mut() {
            // The last run may extend past the mark.
            run.row_count = run.row_count.min(to_u32(start.rows) - run.first_row);
        }
    }

    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// Accepted spans.
    pub fn span_count(&self) -> usize {
        self.rows.len()
    }

    /// Packs the accepted spans: one sub-batch per shard, more when the request is larger than [`PART_BYTES`]. Copies each
    /// span once.
    ///
    /// The result is sorted by shard, and empty if no span was accepted. The hash of each part is derived from `hash`.
    pub fn into_sub_batches(mut self, tenant: &TenantId, hash: BatchHash) -> Vec<RoutedBatch> {
        let mut writer = BodyWriter::new(&mut self.resources, &mut self.scopes);
        let same = |a: &Run, b: &Run| (a.shard, a.part) == (b.shard, b.part);
        let rows = &self.rows;
        let pack = |runs: &[Run]| {
            let members = runs.iter().flat_map(|run| rows_of(rows, run));
            let body = writer.write(members.clone().map(|row| FrameSpan {
                resource: row.resource,
                scope: row.scope,
                span: &row.span,
            }));
            let starts = || members.clone().map(|row| row.start_unix_nanos);
            let header = SubBatchHeader {
                tenant: tenant.clone(),
                hash: hash.of_part(runs[0].part),
                span_count: runs.iter().map(|run| run.row_count).sum(),
                start_min_unix_nanos: starts().min().unwrap_or_default(),
                start_max_unix_nanos: starts().max().unwrap_or_default(),
                body_bytes: u32::try_from(body.len()).expect("a part is bounded by PART_BYTES and SPAN_BYTES_CEILING"),
            };
            RoutedBatch {
                shard: runs[0].shard,
                sub_batch: SubBatch::from_body(header, &body),
            }
        };
        self.runs.chunk_by(same).map(pack).collect()
    }
}

/// The part of a request for a span of `bytes` at `offset`. A span that might not fit into a log entry together with a
/// whole part is a part of its own.
fn part_of(offset: usize, bytes: usize) -> u32 {
    const SHARED_BYTES_MAX: usize = PART_BYTES / 2;
    match bytes <= SHARED_BYTES_MAX {
        true => to_u32(offset / PART_BYTES),
        false => 1 << 31 | to_u32(offset / SHARED_BYTES_MAX),
    }
}

fn rows_of<'r, 'a>(rows: &'r [Row<'a>], run: &Run) -> std::slice::Iter<'r, Row<'a>> {
    let first = run.first_row as usize;
    rows[first..first + run.row_count as usize].iter()
}

/// Where `part`, a slice of `body`, starts in it.
fn offset(body: &[u8], part: &[u8]) -> usize {
    (part.as_ptr() as usize)
        .saturating_sub(body.as_ptr() as usize)
        .min(body.len())
}

#[cfg(test)]
mod tests;

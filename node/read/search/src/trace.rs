//! Trace lookup by id: collects a trace's spans from every block and tail, without duplicates and with one row each.
//!
//! Blocks are read concurrently, so a lookup in many blocks takes no longer than the slowest read.

pub mod archived_trace;
pub mod bulk;
pub mod classified_trace;
mod lookup;
pub mod viewed_trace;

use std::sync::Arc;

use block::{SpanRows, SpanWriter};
use futures::StreamExt as _;
use model::table::{OwnerIds, Prefix, read_owner};
use model::{SpanTable, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::codec::{Codec, Malformed, read_bytes, write_bytes};
use query::source::TimeRange;
use shard::Result;
use shard::read::blocks::Blocks;

use self::lookup::Lookup;
use crate::chunk::blob;
use crate::distributed::live_scan::MALFORMED;
use crate::error::chain;
use crate::snapshot::Snapshot;

/// Bytes of resources and scopes after which a trace for another node is cut.
const OWNER_BYTES_MAX: usize = 64 << 20;

/// The result of a trace lookup.
#[derive(Debug, Default)]
pub struct WholeTrace {
    /// The trace's spans, in no particular order. Holds no other trace.
    pub spans: SpanTable,
    /// Bytes read from blocks.
    pub inspected_bytes: u64,
    /// The number of block reads.
    pub reads: u64,
    /// Human-readable descriptions of unreadable data; empty when the trace is complete.
    pub missing: Vec<String>,
    /// Whether spans were left out because the trace exceeds the size limit.
    pub is_truncated: bool,
}

impl WholeTrace {
    /// The OTLP bytes that the trace may have under `trace_bytes_max`, given the messages that it repeats.
    pub fn otlp_bytes_max(&self, trace_bytes_max: u64) -> u64 {
        model::llm_messages::lookup_bytes_max(trace_bytes_max, self.spans.repeated_bytes(0))
    }

    /// Makes one row of the parts and copies of each span.
    fn fold(&mut self) {
        match block::parts::fold_table(&self.spans) {
            Ok(None) => {}
            Ok(Some(folded)) => self.spans = folded,
            Err(error) => self.missing.push(chain(&error)),
        }
    }

    /// The spans, for another node. Each resource and scope is written where it differs from the previous span's.
    ///
    /// The format repeats a resource for each of its scopes. The trace is cut where that exceeds [`OWNER_BYTES_MAX`].
    pub fn encode(&self) -> Vec<u8> {
        let table = &self.spans;
        let owners_of = |row: &u32| (table.resource()[*row as usize], table.scope()[*row as usize]);
        let mut rows = Vec::from_iter(0..table.len() as u32);
        rows.sort_by_key(owners_of);
        let runs = Vec::from_iter(rows.chunk_by(|row, next| owners_of(row) == owners_of(next)));
        let blobs_of = |run: &[u32]| {
            let (resource, scope) = owners_of(&run[0]);
            [table.resources().get(resource), table.scopes().get(scope)]
        };
        let mut owner_bytes = 0;
        let fitting = runs.iter().take_while(|run| {
            let fits = owner_bytes <= OWNER_BYTES_MAX;
            owner_bytes += blobs_of(run).iter().map(|blob| blob.len()).sum::<usize>();
            fits
        });
        let fitting = fitting.count();

        let mut out = Vec::new();
        let mut span = Vec::new();
        (
            self.is_truncated || fitting < runs.len(),
            (self.inspected_bytes, self.reads),
        )
            .write(&mut out);
        for run in &runs[..fitting] {
            for (position, row) in run.iter().enumerate() {
                let starts_run = position == 0;
                starts_run.write(&mut out);
                if starts_run {
                    blobs_of(run).iter().for_each(|blob| write_bytes(blob, &mut out));
                }
                span.clear();
                table.write_span(*row, &mut span);
                write_bytes(&span, &mut out);
            }
        }
        out
    }

    /// Adds the output of [`WholeTrace::encode`].
    pub fn add_encoded(&mut self, mut bytes: &[u8]) -> Result<(), Malformed> {
        let from = &mut bytes;
        let (is_truncated, (inspected_bytes, reads)) = <(bool, (u64, u64))>::read(from)?;
        self.is_truncated |= is_truncated;
        self.inspected_bytes = self.inspected_bytes.saturating_add(inspected_bytes);
        self.reads = self.reads.saturating_add(reads);
        let mut owners = None;
        while !from.is_empty() {
            if bool::read(from)? {
                let (message, schema_url) = read_owner(read_bytes(from)?).map_err(|_| Malformed)?;
                let resource = self.spans.intern_resource(message, schema_url);
                let (message, schema_url) = read_owner(read_bytes(from)?).map_err(|_| Malformed)?;
                owners = Some((resource, self.spans.intern_scope(message, schema_url)));
            }
            let (resource, scope) = owners.ok_or(Malformed)?;
            let span = read_bytes(from)?;
            self.spans
                .append_distinct(resource, scope, span)
                .map_err(|_| Malformed)?;
        }
        Ok(())
    }
}

/// The data that a lookup searches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceSources {
    /// Blocks listed in the catalog.
    pub blocks: bool,
    /// Live and spooled spans.
    pub recent: bool,
    /// The results of leaders, which must have scanned for [`crate::distributed::remote_plan::RemotePlan::Spans`]. Needs `recent`.
    pub leaders: bool,
    /// Only blocks that overlap this range are read.
    pub window: TimeRange,
}

impl TraceSources {
    /// All that this node reads itself.
    pub const ALL: Self = Self {
        blocks: true,
        recent: true,
        leaders: false,
        window: TimeRange::ALWAYS,
    };
}

/// Collects the spans of `trace`, up to about [`WholeTrace::otlp_bytes_max`].
///
/// An unreadable block is reported in [`WholeTrace::missing`]; the other spans are returned.
///
/// Errors: the budget has no memory to decode a row group. The caller charges the result.
#[boxed::future]
pub async fn whole_trace(
    snapshot: &Snapshot,
    blocks: &Arc<Blocks>,
    trace: TraceId,
    sources: TraceSources,
    bytes_max: u64,
    budget: &Budget,
) -> query::Result<WholeTrace> {
    if snapshot.hidden.binary_search(&trace).is_ok() {
        return Ok(live_traces(snapshot, &[], bytes_max));
    }
    let mut whole = match sources.recent {
        true => live_traces(snapshot, &[trace], bytes_max),
        false => WholeTrace {
            spans: SpanTable::new(),
            ..WholeTrace::default()
        },
    };
    for result in snapshot
        .scanned
        .results
        .iter()
        .filter(|_| sources.recent && sources.leaders)
    {
        whole
            .missing
            .extend(result.stats.missing.iter().map(ToString::to_string));
        if whole.add_encoded(&result.found).is_err() {
            whole.missing.push(MALFORMED.to_owned());
        }
    }
    let refusal = Mutex::new(None);
    let lookup = Lookup {
        snapshot,
        blocks,
        trace,
        budget,
        refusal: &refusal,
    };
    let mut pieces = std::pin::pin!(lookup.pieces(sources).await);
    while let Some(piece) = pieces.next().await {
        if refusal.lock().is_some() {
            break;
        }
        let copied = piece.and_then(|piece| {
            whole.inspected_bytes += piece.bytes;
            whole.reads += piece.reads;
            copy_rows(&piece.rows, &[trace], &mut whole, bytes_max).map_err(|error| chain(&error))
        });
        if let Err(reason) = copied {
            whole.missing.push(reason);
        }
        if whole.is_truncated {
            break;
        }
    }
    if let Some(refusal) = refusal.lock().take() {
        return Err(refusal);
    }
    whole.fold();
    Ok(whole)
}

/// Live spans of some traces, up to about `bytes_max` of OTLP.
pub(crate) fn live_traces(snapshot: &Snapshot, traces: &[TraceId], bytes_max: u64) -> WholeTrace {
    let mut whole = WholeTrace {
        spans: SpanTable::new(),
        missing: snapshot.missing.clone(),
        ..WholeTrace::default()
    };
    for chunk in snapshot.chunks() {
        if let Err(error) = chunk.read(|table| copy_live(table, traces, &mut whole, bytes_max)) {
            whole.missing.push(format!("live spans: {error}"));
        }
    }
    whole
}

pub(crate) fn copy_live(table: Prefix<'_>, traces: &[TraceId], whole: &mut WholeTrace, bytes_max: u64) -> Result<()> {
    let mut found = traces.iter().filter_map(|trace| table.find_trace(trace)).peekable();
    if found.peek().is_none() {
        return Ok(());
    }
    let mut is_wanted = vec![false; table.traces().len()];
    found.for_each(|trace| is_wanted[trace as usize] = true);
    let rows = (0u32..).zip(table.trace());
    let rows = Vec::from_iter(rows.filter_map(|(row, trace)| is_wanted[*trace as usize].then_some(row)));
    let mut owners = OwnerIds::default();
    for (&row, span) in rows.iter().zip(table.written_spans(&rows)) {
        if whole.spans.otlp_bytes() > whole.otlp_bytes_max(bytes_max) {
            whole.is_truncated = true;
            break;
        }
        let resource = table.resource()[row as usize];
        let resource = owners.resource(resource, blob(table.resources(), resource as usize), &mut whole.spans)?;
        let scope = table.scope()[row as usize];
        let scope = owners.scope(scope, blob(table.scopes(), scope as usize), &mut whole.spans)?;
        whole.spans.append_distinct(resource, scope, &span)?;
    }
    Ok(())
}

/// Copies the rows of the ascending `traces`.
pub(crate) fn copy_rows(pieces: &[SpanRows], traces: &[TraceId], whole: &mut WholeTrace, bytes_max: u64) -> Result<()> {
    for piece in pieces {
        let rows = (0..piece.len() as u32).filter(|row| traces.binary_search(&piece.trace_id(*row)).is_ok());
        copy_spans(&piece.writer(), rows, whole, bytes_max)?;
    }
    Ok(())
}

fn copy_spans(
    writer: &SpanWriter<'_>,
    rows: impl Iterator<Item = u32>,
    whole: &mut WholeTrace,
    bytes_max: u64,
) -> Result<()> {
    let view = writer.view();
    let mut owners = OwnerIds::default();
    let mut span = Vec::new();
    for row in rows {
        if whole.spans.otlp_bytes() > whole.otlp_bytes_max(bytes_max) {
            whole.is_truncated = true;
            break;
        }
        let resource = view.resource[row as usize];
        let resource = owners.resource(resource, view.resources.get(resource as usize), &mut whole.spans)?;
        let scope = view.scope[row as usize];
        let scope = owners.scope(scope, view.scopes.get(scope as usize), &mut whole.spans)?;
        span.clear();
        writer.write_span(row, &mut span);
        whole.spans.append_distinct(resource, scope, &span)?;
    }
    Ok(())
}

//! Trace lookup by id: collects a trace's spans from every block and tail, without duplicates and with one row each.
//!
//! Blocks are read concurrently, so a lookup in many blocks takes no longer than the slowest read.

mod lookup;

use std::sync::Arc;

use block::SpanRows;
use futures::StreamExt as _;
use model::table::Prefix;
use model::{SpanTable, TraceId};
use query::codec::{Codec, Malformed, read_bytes, write_bytes};
use query::source::TimeRange;
use shard::Result;
use shard::blocks::Blocks;

use self::lookup::Lookup;
use crate::chunk::blob;
use crate::error::chain;
use crate::live_scan::MALFORMED;
use crate::snapshot::Snapshot;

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
    pub is_cut: bool,
}

impl WholeTrace {
    /// The OTLP bytes that the trace may have under `trace_bytes_max`, given the messages that it repeats.
    pub fn otlp_bytes_max(&self, trace_bytes_max: u64) -> u64 {
        model::llm_messages::lookup_bytes_max(trace_bytes_max, self.spans.repeated_bytes(0))
    }

    /// The spans, for another node. Each resource and scope is written where it differs from the previous span's.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (table, mut out, mut span) = (&self.spans, Vec::new(), Vec::new());
        (self.is_cut, (self.inspected_bytes, self.reads)).write(&mut out);
        let mut owners = None;
        for (row, (resource, scope)) in (0u32..).zip(table.resource().iter().zip(table.scope())) {
            let is_new = owners.replace((*resource, *scope)) != Some((*resource, *scope));
            is_new.write(&mut out);
            if is_new {
                write_bytes(table.resources().get(*resource), &mut out);
                write_bytes(table.scopes().get(*scope), &mut out);
            }
            span.clear();
            table.write_span(row, &mut span);
            write_bytes(&span, &mut out);
        }
        out
    }

    /// Adds the output of [`WholeTrace::encode`].
    pub(crate) fn add_encoded(&mut self, mut bytes: &[u8]) -> Result<(), Malformed> {
        let from = &mut bytes;
        let (is_cut, (inspected_bytes, reads)) = <(bool, (u64, u64))>::read(from)?;
        self.is_cut |= is_cut;
        self.inspected_bytes = self.inspected_bytes.saturating_add(inspected_bytes);
        self.reads = self.reads.saturating_add(reads);
        let mut owners = None;
        while !from.is_empty() {
            if bool::read(from)? {
                owners = Some((read_bytes(from)?, read_bytes(from)?));
            }
            let (resource, scope) = owners.ok_or(Malformed)?;
            append(&mut self.spans, resource, scope, read_bytes(from)?).map_err(|_| Malformed)?;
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
    /// The results of leaders, which must have scanned for [`crate::remote_plan::RemotePlan::Spans`]. Needs `recent`.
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
#[boxed::future]
pub async fn whole_trace(
    snapshot: &Snapshot,
    blocks: &Arc<Blocks>,
    trace: TraceId,
    sources: TraceSources,
    bytes_max: u64,
) -> WholeTrace {
    if snapshot.hidden.binary_search(&trace).is_ok() {
        return live_traces(snapshot, &[], bytes_max);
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
    let lookup = Lookup {
        snapshot,
        blocks,
        trace,
    };
    let mut pieces = std::pin::pin!(lookup.pieces(sources).await);
    while let Some(piece) = pieces.next().await {
        let copied = piece.and_then(|piece| {
            whole.inspected_bytes += piece.bytes;
            whole.reads += piece.reads;
            copy_rows(&piece.rows, &[trace], &mut whole, bytes_max).map_err(|error| chain(&error))
        });
        if let Err(reason) = copied {
            whole.missing.push(reason);
        }
        if whole.is_cut {
            break;
        }
    }
    match block::parts::fold_table(&whole.spans) {
        Ok(None) => {}
        Ok(Some(folded)) => whole.spans = folded,
        Err(error) => whole.missing.push(chain(&error)),
    }
    whole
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

fn copy_live(table: Prefix<'_>, traces: &[TraceId], whole: &mut WholeTrace, bytes_max: u64) -> Result<()> {
    let mut found = traces.iter().filter_map(|trace| table.find_trace(trace)).peekable();
    if found.peek().is_none() {
        return Ok(());
    }
    let mut is_wanted = vec![false; table.traces().len()];
    found.for_each(|trace| is_wanted[trace as usize] = true);
    let rows = (0u32..).zip(table.trace());
    let rows = Vec::from_iter(rows.filter_map(|(row, trace)| is_wanted[*trace as usize].then_some(row)));
    let resources = table.resource();
    for (&row, span) in rows.iter().zip(table.written_spans(&rows)) {
        if whole.spans.otlp_bytes() > whole.otlp_bytes_max(bytes_max) {
            whole.is_cut = true;
            break;
        }
        let resource = blob(table.resources(), resources[row as usize] as usize);
        let scope = blob(table.scopes(), table.scope()[row as usize] as usize);
        append(&mut whole.spans, resource, scope, &span)?;
    }
    Ok(())
}

/// Copies the rows of the ascending `traces`.
pub(crate) fn copy_rows(pieces: &[SpanRows], traces: &[TraceId], whole: &mut WholeTrace, bytes_max: u64) -> Result<()> {
    let mut span = Vec::new();
    for piece in pieces {
        let view = piece.view();
        for row in (0..view.len()).filter(|row| traces.binary_search(&piece.trace_id(*row as u32)).is_ok()) {
            if whole.spans.otlp_bytes() > whole.otlp_bytes_max(bytes_max) {
                whole.is_cut = true;
                return Ok(());
            }
            let resource = view.resources.get(view.resource[row] as usize);
            let scope = view.scopes.get(view.scope[row] as usize);
            span.clear();
            view.write_span(u32::try_from(row).unwrap_or(u32::MAX), &mut span);
            append(&mut whole.spans, resource, scope, &span)?;
        }
    }
    Ok(())
}

fn append(table: &mut SpanTable, resource: &[u8], scope: &[u8], span: &[u8]) -> Result<()> {
    let (message, schema_url) = model::table::read_owner(resource)?;
    let resource = table.intern_resource(message, schema_url);
    let (message, schema_url) = model::table::read_owner(scope)?;
    let scope = table.intern_scope(message, schema_url);
    table.append_distinct(resource, scope, span)?;
    Ok(())
}

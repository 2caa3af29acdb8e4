//! Assembles the OTLP message of one trace from its spans.
//!
//! The functions are pure and their cost grows with the trace, so [`super::trace_lookup`] runs them on query threads.

use std::collections::HashMap;

use bytes::Bytes;

use model::proto::Malformed;
use model::table::Interner;
use model::tree::{Node, ShownAs, distinct_ids};
use model::{SpanTable, TraceId};
use prost::Message as _;
use query::budget::Budget;
use search::chunk::TableChunk;
use wire::assemble::{AssembledTrace, HashedBlob, TraceAssembler};
use wire::frame::Blob;
use wire::tempopb::Trace;

use backend::api_error::{ApiError, Kind};

/// Assembles the spans of all tables into a trace of at most `bytes_max` bytes. Also returns whether `pick` excluded
/// any span. Each table has the budget of its tenant.
pub(super) fn assemble(
    trace: TraceId,
    tables: &[SpanTable],
    pick: Option<&query::SpanPick>,
    bytes_max: usize,
    budgets: &[Budget],
) -> Result<(AssembledTrace, bool), ApiError> {
    let mut assembler = TraceAssembler::for_answer(bytes_max);
    let mut is_picked = false;
    // Computed over the whole trace, so that ids do not depend on which spans are picked.
    let shown = shown_ids(trace, tables);
    for ((spans, shown), budget) in tables.iter().zip(&shown).zip(budgets) {
        is_picked |= push_table(spans, shown, pick, budget, &mut assembler)?;
    }
    Ok((assembler.finish(), is_picked))
}

/// Gives distinct ids to client and server spans that share one, in a trace merged from several tenants.
pub(super) fn separate_shared_ids(trace: Bytes) -> Result<Bytes, ApiError> {
    let mut spans = Trace::decode(trace.clone())
        .map_err(|error| ApiError::new(Kind::Internal, format!("cannot read the trace: {error}")))?;
    // Without shared ids the bytes stay unchanged, which preserves unknown fields.
    Ok(match wire::assemble::separate_shared_ids(&mut spans) {
        true => spans.encode_to_vec().into(),
        false => trace,
    })
}

/// For each table, the spans that are returned with ids other than their stored ones, sorted by row: see
/// [`model::tree`].
fn shown_ids(trace: TraceId, tables: &[SpanTable]) -> Vec<Vec<ShownAs>> {
    let mut places: Vec<(usize, u32)> = Vec::new();
    let mut nodes: Vec<Node> = Vec::new();
    for (number, table) in tables.iter().enumerate() {
        let ids = table.span_id().iter().zip(table.parent_span_id());
        for (row, ((id, parent), start)) in (0u32..).zip(ids.zip(table.start_unix_nanos())) {
            nodes.push(Node {
                start: *start,
                id: u64::from_be_bytes(*id),
                parent: u64::from_be_bytes(*parent),
                row: places.len() as u32,
            });
            places.push((number, row));
        }
    }
    let mut shown = vec![Vec::new(); tables.len()];
    let kind = |node: &Node| {
        let (number, row) = places[node.row as usize];
        tables[number].kind()[row as usize]
    };
    for one in distinct_ids(trace, nodes, kind) {
        let (number, row) = places[one.row as usize];
        shown[number].push(ShownAs { row, ..one });
    }
    shown
}

/// Adds a table's spans to the trace; returns whether `pick` excluded any.
fn push_table(
    spans: &SpanTable,
    shown: &[ShownAs],
    pick: Option<&query::SpanPick>,
    budget: &Budget,
    into: &mut TraceAssembler,
) -> Result<bool, ApiError> {
    let mut rows: Vec<u32> = match pick {
        None => (0..u32::try_from(spans.len()).unwrap_or(u32::MAX)).collect(),
        Some(pick) => query::pick_spans(pick, &TableChunk::new(spans), budget)?,
    };
    // Sorted, so that the output does not depend on the order in which the spans were found.
    rows.sort_by_key(|row| (spans.start_unix_nanos()[*row as usize], spans.span_id()[*row as usize]));
    let malformed = |error: Malformed| ApiError::new(Kind::Internal, error.to_string());
    let (mut span, mut resources, mut scopes) = (Vec::new(), HashMap::new(), HashMap::new());
    for row in &rows {
        let at = *row as usize;
        let resource = hashed_owner(spans.resources(), spans.resource()[at], &mut resources).map_err(malformed)?;
        let scope = hashed_owner(spans.scopes(), spans.scope()[at], &mut scopes).map_err(malformed)?;
        span.clear();
        match shown.binary_search_by_key(row, |shown| shown.row) {
            Ok(found) => spans.write_span_as(&shown[found], &mut span),
            Err(_) => spans.write_span(*row, &mut span),
        }
        into.push_hashed(resource, scope, &span).map_err(malformed)?;
    }
    Ok(rows.len() < spans.len())
}

/// A resource or scope by its number. It may be large and have many spans, so it is hashed once.
fn hashed_owner<'a>(
    owners: &'a Interner,
    number: u32,
    known: &mut HashMap<u32, HashedBlob<'a>>,
) -> Result<HashedBlob<'a>, Malformed> {
    if let Some(owner) = known.get(&number) {
        return Ok(*owner);
    }
    let (message, schema_url) = model::table::read_owner(owners.get(number))?;
    Ok(*known
        .entry(number)
        .or_insert(HashedBlob::new(Blob { message, schema_url })))
}

//! Gives distinct ids to the spans of a trace response that share a span id: see [`model::tree`].
//!
//! A node does this for its own spans while it assembles a response. This module handles responses that are merged from
//! several sources, and responses from other nodes and versions.

use model::TraceId;
use model::tree::{Node, distinct_ids};

use crate::tempopb::Trace;
use crate::tempopb::trace::v1::Span;

/// Gives a new id to each server span that shares its client's id, and reparents its children. Returns whether any span
/// was changed.
pub fn separate_shared_ids(trace: &mut Trace) -> bool {
    let scopes = trace
        .resource_spans
        .iter_mut()
        .flat_map(|resource| &mut resource.scope_spans);
    let mut spans: Vec<&mut Span> = scopes.flat_map(|scope| &mut scope.spans).collect();
    let Some(trace_id) = spans.first().map(|span| &span.trace_id) else {
        return false;
    };
    let trace_id = TraceId(trace_id[..].try_into().unwrap_or_default());
    let node = |(row, span): (u32, &&mut Span)| Node {
        start: span.start_time_unix_nano,
        id: id_as_u64(&span.span_id),
        parent: id_as_u64(&span.parent_span_id),
        row,
    };
    let nodes = (0u32..).zip(&spans).map(node).collect();
    let changed = distinct_ids(trace_id, nodes, |node| {
        u8::try_from(spans[node.row as usize].kind).unwrap_or_default()
    });
    for change in &changed {
        let span = &mut spans[change.row as usize];
        span.span_id = change.id.to_be_bytes().to_vec();
        span.parent_span_id = change.parent.to_be_bytes().to_vec();
    }
    !changed.is_empty()
}

/// An invalid id is 0, like an absent one.
fn id_as_u64(id: &[u8]) -> u64 {
    id.try_into().map_or(0, u64::from_be_bytes)
}

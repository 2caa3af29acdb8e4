//! Gives distinct ids to spans of an answer that share one: see [`model::tree`].
//!
//! A node does this for its own spans while it assembles an answer. This module handles answers that are merged from several,
//! and those of other nodes and versions.

use model::TraceId;
use model::tree::{Node, distinct_ids};

use crate::tempopb::Trace;
use crate::tempopb::trace::v1::Span;

/// Gives server spans that share their client's id another one, and their children that one as parent. Whether there were
/// any.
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
        id: number(&span.span_id),
        parent: number(&span.parent_span_id),
        row,
    };
    let nodes = (0u32..).zip(&spans).map(node).collect();
    let shown = distinct_ids(trace_id, nodes, |node| {
        u8::try_from(spans[node.row as usize].kind).unwrap_or_default()
    });
    for one in &shown {
        let span = &mut spans[one.row as usize];
        span.span_id = one.id.to_be_bytes().to_vec();
        span.parent_span_id = one.parent.to_be_bytes().to_vec();
    }
    !shown.is_empty()
}

/// An invalid id is 0, like an absent one.
fn number(id: &[u8]) -> u64 {
    id.try_into().map_or(0, u64::from_be_bytes)
}

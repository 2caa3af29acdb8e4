//! Gives distinct ids to the spans of a trace response that share a span id: see [`model::tree`].
//!
//! A node does this for its own spans while it assembles a response. This module handles responses that are merged from
//! several sources, and responses from other nodes and versions.

use model::TraceId;
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{self, span_field};
use model::proto::{Malformed, write_bytes};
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

/// [`separate_shared_ids`] for an encoded `TracesData`, which decoded may take fifty times its bytes. `None` if no span
/// changes.
pub fn with_separate_ids(trace: &[u8]) -> Result<Option<Vec<u8>>, Malformed> {
    let mut trace_id = TraceId::default();
    let mut nodes = Vec::new();
    let mut kinds = Vec::new();
    for (row, span) in (0..).zip(otlp::spans(trace)) {
        let span = otlp::read_span(span?, |_| Ok::<_, Malformed>(()))?;
        trace_id = TraceId(span.trace_id.try_into().unwrap_or_default());
        kinds.push(u8::try_from(span.kind).unwrap_or_default());
        nodes.push(Node {
            start: span.start_unix_nanos,
            id: id_as_u64(span.span_id),
            parent: id_as_u64(span.parent_span_id),
            row,
        });
    }
    let mut changes = vec![None; kinds.len()];
    for change in distinct_ids(trace_id, nodes, |node| kinds[node.row as usize]) {
        let row = change.row as usize;
        changes[row] = Some(change);
    }
    let mut changes = changes.into_iter();
    let mut edit_span = |span: &[u8]| {
        let Some(change) = changes.next().flatten() else {
            return Ok(None);
        };
        let others = edit_fields(span, |entry| match entry.number {
            span_field::SPAN_ID | span_field::PARENT_SPAN_ID => Ok(Edit::Remove),
            _ => Ok(Edit::Keep),
        })?;
        let mut edited = others.unwrap_or_else(|| span.to_vec());
        write_bytes(&mut edited, span_field::SPAN_ID, &change.id.to_be_bytes());
        write_bytes(&mut edited, span_field::PARENT_SPAN_ID, &change.parent.to_be_bytes());
        Ok(Some(edited))
    };
    edit_members(trace, 1, |resource| {
        edit_members(resource, 2, |scope| edit_members(scope, 2, &mut edit_span))
    })
}

/// Edits each message in field `number`; `None` if none has changed.
fn edit_members(
    message: &[u8],
    number: u32,
    mut edit: impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, Malformed>,
) -> Result<Option<Vec<u8>>, Malformed> {
    edit_fields(message, |entry| match entry.number == number {
        true => edit(entry.bytes()?).map(Edit::from),
        false => Ok(Edit::Keep),
    })
}

/// An invalid id is 0, like an absent one.
fn id_as_u64(id: &[u8]) -> u64 {
    id.try_into().map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::tempopb::trace::v1::{ResourceSpans, ScopeSpans};

    proptest! {
        #[test]
        fn encoded_and_decoded_traces_get_the_same_ids(
            scopes in prop::collection::vec(prop::collection::vec((1..4_u8, 0..4_u8, 1..4_i32), 0..5), 0..4),
        ) {
            let span = |(id, parent, kind)| Span {
                trace_id: vec![7; 16],
                span_id: vec![id; 8],
                parent_span_id: vec![parent; 8],
                kind,
                ..Span::default()
            };
            let scope = |spans: Vec<_>| ScopeSpans {
                spans: spans.into_iter().map(span).collect(),
                ..ScopeSpans::default()
            };
            let resource = ResourceSpans {
                scope_spans: scopes.into_iter().map(scope).collect(),
                ..ResourceSpans::default()
            };
            let mut trace = Trace { resource_spans: vec![resource] };
            let edited = with_separate_ids(&trace.encode_to_vec()).unwrap();
            let expected = separate_shared_ids(&mut trace).then_some(trace);
            prop_assert_eq!(edited.map(|bytes| Trace::decode(&bytes[..]).unwrap()), expected);
        }
    }
}

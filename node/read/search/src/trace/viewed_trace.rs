//! A trace as a [`View`] shows it by its id: own spans without their hidden attributes, and the outlines of foreign spans.

use hashbrown::HashMap;
use model::otlp::edit::Message;
use model::otlp::{self, SpanParts, span_field};
use model::parts::Completion;
use model::proto::{Fields, Malformed, write_bytes};
use model::table::read_owner;
use model::{SpanTable, ValueRef};
use query::budget::Budget;
use query::view::{FOREIGN_NAME, FOREIGN_SCOPE, Grants, SERVICE_KEY, View};

use crate::chunk::{TableChunk, corrupt};

/// [`SpanParts::status`] of a failed span.
const FAILED: u8 = 3;

/// The shown spans of one folded trace; none if it is wholly foreign.
///
/// Errors: a span is damaged.
pub fn apply(view: &View, trace: &SpanTable) -> query::Result<SpanTable> {
    apply_to_rows(view, trace, |_| true)
}

/// [`apply`], for which the rows that `may_be_own` refuses are foreign.
pub(super) fn apply_to_rows(
    view: &View,
    trace: &SpanTable,
    may_be_own: impl Fn(usize) -> bool,
) -> query::Result<SpanTable> {
    let mut grants = view.grants_by_row(&TableChunk::new(trace), &Budget::default())?;
    for row in (0..trace.len()).filter(|row| !may_be_own(*row)) {
        grants[row] = 0;
    }
    match grants.iter().any(|grants| *grants != 0) {
        true => copy(view, trace, &grants).map_err(|error| corrupt("spans of a trace", error)),
        false => Ok(SpanTable::new()),
    }
}

fn copy(view: &View, trace: &SpanTable, grants: &[Grants]) -> Result<SpanTable, Malformed> {
    let (mut shown, mut owners, mut span) = (SpanTable::new(), HashMap::new(), Vec::new());
    // The order of arrival depends on the foreign spans, and would decide that of the attributes.
    let mut rows = Vec::from_iter(0..trace.len());
    rows.sort_by_key(|row| (trace.start_unix_nanos()[*row], trace.span_id()[*row]));
    for at in rows {
        let (row, grants) = (at as u32, grants[at]);
        span.clear();
        if grants != 0 {
            trace.write_span(row, &mut span);
            span = with_sorted_attributes(
                view.without_hidden(grants, Message::Span, &span)?
                    .as_ref()
                    .unwrap_or(&span),
            )?;
        } else if trace.completion(row) == Completion::Addition {
            continue;
        } else {
            otlp::write_span(&mut span, &outline(trace.parts(row)), |_| {});
        }
        let stored = (trace.resource()[at], trace.scope()[at]);
        let (resource, scope) = match owners.get(&stored) {
            Some(known) => *known,
            None => {
                let (resource, scope) = (trace.resources().get(stored.0), trace.scopes().get(stored.1));
                *owners
                    .entry(stored)
                    .or_insert(intern(view, grants, [resource, scope], &mut shown)?)
            }
        };
        shown.append(resource, scope, &span)?;
    }
    Ok(shown)
}

fn outline(span: SpanParts<'_>) -> SpanParts<'static> {
    SpanParts {
        trace_id: span.trace_id,
        span_id: span.span_id,
        parent_span_id: span.parent_span_id,
        name: FOREIGN_NAME.as_bytes(),
        kind: span.kind,
        start_unix_nanos: span.start_unix_nanos,
        duration_nanos: span.duration_nanos,
        status: if span.status == FAILED { FAILED } else { 0 },
        ..SpanParts::default()
    }
}

fn with_sorted_attributes(span: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (mut fields, mut sorted) = (Fields::new(span), Vec::new());
    while let Some(entry) = fields.next_field()? {
        let is_attribute = entry.number == span_field::ATTRIBUTES;
        let key = is_attribute.then(|| otlp::read_key_value(entry.bytes()?)).transpose()?;
        sorted.push((key.map(|pair| pair.key), entry.raw));
    }
    sorted.sort_by_key(|(key, _)| *key);
    Ok(sorted.into_iter().flat_map(|(_, raw)| raw).copied().collect())
}

/// Adds a stored resource and scope to `shown`, as far as a span with these grants has them.
fn intern(
    view: &View,
    grants: Grants,
    [resource, scope]: [&[u8]; 2],
    shown: &mut SpanTable,
) -> Result<(u32, u32), Malformed> {
    let ((resource, resource_url), (scope, scope_url)) = (read_owner(resource)?, read_owner(scope)?);
    if grants != 0 {
        let edit = |kind, message: Option<&[u8]>| view.without_hidden(grants, kind, message.unwrap_or_default());
        let (edited_resource, edited_scope) = (edit(Message::Resource, resource)?, edit(Message::Scope, scope)?);
        return Ok((
            shown.intern_resource(edited_resource.as_deref().or(resource), resource_url),
            shown.intern_scope(edited_scope.as_deref().or(scope), scope_url),
        ));
    }
    let (mut service, mut marker) = (Vec::new(), Vec::new());
    let pairs = otlp::attributes(resource.unwrap_or_default(), 1).collect::<Result<Vec<_>, _>>()?;
    if let Some((key, value)) = pairs.into_iter().find(|(key, _)| *key == SERVICE_KEY.as_bytes())
        && matches!(ValueRef::from_any_value(value)?, ValueRef::String(_))
    {
        let mut pair = Vec::new();
        write_bytes(&mut pair, 1, key);
        write_bytes(&mut pair, 2, value);
        write_bytes(&mut service, 1, &pair);
    }
    write_bytes(&mut marker, 1, FOREIGN_SCOPE.as_bytes());
    Ok((
        shown.intern_resource(Some(&service), b""),
        shown.intern_scope(Some(&marker), b""),
    ))
}

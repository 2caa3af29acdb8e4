//! Rewrites Logfire's pending spans into spans without an end (`model::parts`).
//!
//! The SDK announces each span at its start with a child of zero duration, which has an id of its own and carries the
//! real parent in an attribute. Stored as sent, it would double every count.

use model::SpanId;
use model::otlp::{self, SpanView, span_field};
use model::proto::{self, Fields, Malformed};
use model::value::field;

const SPAN_TYPE: &[u8] = b"logfire.span_type";
const REAL_PARENT: &[u8] = b"logfire.pending_parent_id";

/// The running span that `span` announces; `None` if it is no pending span. Only spans of zero duration are read.
#[inline]
pub(super) fn as_running(span: &[u8], view: &SpanView<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    match view.start_unix_nanos == view.end_unix_nanos {
        true => rewrite(span, view),
        false => Ok(None),
    }
}

#[cold]
fn rewrite(span: &[u8], view: &SpanView<'_>) -> Result<Option<Vec<u8>>, Malformed> {
    let (mut is_pending, mut parent) = (false, None);
    for attribute in otlp::attributes(span, span_field::ATTRIBUTES) {
        match attribute? {
            (SPAN_TYPE, value) => is_pending = text(value) == Some("pending_span"),
            (REAL_PARENT, value) => parent = text(value).and_then(SpanId::parse_hex),
            _ => {}
        }
    }
    let id = SpanId(view.parent_span_id.try_into().unwrap_or_default());
    if !is_pending || id.is_zero() {
        return Ok(None);
    }
    let mut out = Vec::with_capacity(span.len());
    proto::write_bytes(&mut out, span_field::SPAN_ID, &id.0);
    if let Some(parent) = parent.filter(|parent| !parent.is_zero()) {
        proto::write_bytes(&mut out, span_field::PARENT_SPAN_ID, &parent.0);
    }
    let mut fields = Fields::new(span);
    while let Some(entry) = fields.next_field()? {
        match entry.number {
            // The flags say whether the parent is remote, and the parent has changed.
            span_field::SPAN_ID | span_field::PARENT_SPAN_ID | span_field::END | span_field::FLAGS => {}
            span_field::ATTRIBUTES if [SPAN_TYPE, REAL_PARENT].contains(&otlp::read_key_value(entry.bytes()?)?.key) => {
            }
            _ => out.extend_from_slice(entry.raw),
        }
    }
    Ok(Some(out))
}

/// The string of an `AnyValue` message.
fn text(value: &[u8]) -> Option<&str> {
    let entry = Fields::new(value).next_field().ok()??;
    (entry.number == field::STRING).then(|| str::from_utf8(entry.bytes().ok()?).ok())?
}

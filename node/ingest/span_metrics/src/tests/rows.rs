//! Encodes the spans of the tests as rows of a table.

use super::*;

pub(super) fn append(table: &mut SpanTable, span: &Span) {
    let mut resource = Vec::new();
    if !span.service.is_empty() {
        let pair = value::key_value(b"service.name", &text(span.service));
        model::proto::write_bytes(&mut resource, 1, &pair);
    }
    let resource = table.intern_resource(Some(&resource), b"");
    let id = |id: u8| [0, 0, 0, 0, 0, 0, 0, id];
    let mut links = Vec::new();
    for linked in &span.links {
        let mut link = Vec::new();
        model::proto::write_bytes(&mut link, 1, &[1; 16]);
        model::proto::write_bytes(&mut link, 2, &id(*linked));
        model::proto::write_bytes(&mut links, model::otlp::span_field::LINKS, &link);
    }
    let parts = SpanParts {
        links: &links,
        trace_id: [1; 16],
        span_id: id(span.id),
        parent_span_id: id(span.parent),
        trace_state: span.trace_state.as_bytes(),
        name: span.name.as_bytes(),
        kind: span.kind,
        start_unix_nanos: START + span.start * MS,
        duration_nanos: span.duration * MS as i64,
        status: if span.is_error { 3 } else { 0 },
        ..SpanParts::default()
    };
    let mut bytes = Vec::new();
    write_span(&mut bytes, &parts, |out| {
        for (key, attribute) in &span.attributes {
            let mut message = Vec::new();
            attribute.write_any_value(&mut message);
            write_attribute(out, key.as_bytes(), ValueRef::from_any_value(&message).unwrap());
        }
    });
    table.append(resource, 0, &bytes).unwrap();
}

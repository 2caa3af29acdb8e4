//! Tests that invalid UTF-8 is repaired in every string field, and that the rest of the request is unchanged.

use opentelemetry_proto::tonic::common::v1::EntityRef;

use super::*;

/// A request with `marked` in one field, beside a valid span.
type StringField = fn(marked: &str) -> ExportTraceServiceRequest;

fn between_valid_spans(marked: Span) -> ExportTraceServiceRequest {
    let valid_span = |id: u8| Span {
        span_id: vec![id; 8],
        name: "innocent".into(),
        attributes: vec![pair("k", text("värde"))],
        ..span(1, 2)
    };
    request(vec![valid_span(7), marked, valid_span(9)])
}

fn of_resource(resource: Resource) -> ExportTraceServiceRequest {
    let mut request = between_valid_spans(span(1, 2));
    request.resource_spans[0].resource = Some(resource);
    request
}

fn of_scope(scope: InstrumentationScope) -> ExportTraceServiceRequest {
    let mut request = between_valid_spans(span(1, 2));
    request.resource_spans[0].scope_spans[0].scope = Some(scope);
    request
}

fn of_attribute(attribute: KeyValue) -> ExportTraceServiceRequest {
    between_valid_spans(Span {
        attributes: vec![pair("before", text("b")), attribute, pair("after", text("a"))],
        ..span(1, 2)
    })
}

fn of_event(event: Event) -> ExportTraceServiceRequest {
    between_valid_spans(Span {
        events: vec![Event::default(), event],
        ..span(1, 2)
    })
}

fn of_link(link: Link) -> ExportTraceServiceRequest {
    between_valid_spans(Span {
        links: vec![link, Link::default()],
        ..span(1, 2)
    })
}

fn of_entity(entity: EntityRef) -> ExportTraceServiceRequest {
    of_resource(Resource {
        entity_refs: vec![entity],
        ..Resource::default()
    })
}

fn list(values: Vec<Value>) -> Value {
    let values = values.into_iter().map(|value| AnyValue { value: Some(value) });
    Value::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

fn map(key: &str, value: Value) -> Value {
    Value::KvlistValue(KeyValueList {
        values: vec![pair(key, value)],
    })
}

const STRING_FIELDS: [(&str, StringField); 26] = [
    ("span name", |marked| {
        between_valid_spans(Span {
            name: marked.into(),
            ..span(1, 2)
        })
    }),
    ("span trace state", |marked| {
        between_valid_spans(Span {
            trace_state: marked.into(),
            ..span(1, 2)
        })
    }),
    ("status message", |marked| {
        between_valid_spans(Span {
            status: Some(Status {
                message: marked.into(),
                code: 2,
            }),
            ..span(1, 2)
        })
    }),
    ("key", |marked| of_attribute(pair(marked, text("v")))),
    ("value", |marked| of_attribute(pair("k", text(marked)))),
    ("value in a list", |marked| {
        of_attribute(pair("k", list(vec![Value::IntValue(1), text(marked)])))
    }),
    ("key in a map", |marked| of_attribute(pair("k", map(marked, text("v"))))),
    ("value in a map", |marked| {
        of_attribute(pair("k", map("inner", text(marked))))
    }),
    ("value in a map in a list in a map", |marked| {
        of_attribute(pair("k", map("a", list(vec![map("b", text(marked))]))))
    }),
    ("event name", |marked| {
        of_event(Event {
            name: marked.into(),
            ..Event::default()
        })
    }),
    ("event key", |marked| {
        of_event(Event {
            attributes: vec![pair(marked, text("v"))],
            ..Event::default()
        })
    }),
    ("event value", |marked| {
        of_event(Event {
            attributes: vec![pair("k", text(marked))],
            ..Event::default()
        })
    }),
    ("link trace state", |marked| {
        of_link(Link {
            trace_state: marked.into(),
            ..Link::default()
        })
    }),
    ("link key", |marked| {
        of_link(Link {
            attributes: vec![pair(marked, text("v"))],
            ..Link::default()
        })
    }),
    ("link value", |marked| {
        of_link(Link {
            attributes: vec![pair("k", text(marked))],
            ..Link::default()
        })
    }),
    ("resource key", |marked| {
        of_resource(Resource {
            attributes: vec![pair(marked, text("v"))],
            ..Resource::default()
        })
    }),
    ("resource value", |marked| {
        of_resource(Resource {
            attributes: vec![pair("service.name", text(marked))],
            ..Resource::default()
        })
    }),
    ("entity type", |marked| {
        of_entity(EntityRef {
            r#type: marked.into(),
            ..EntityRef::default()
        })
    }),
    ("entity schema url", |marked| {
        of_entity(EntityRef {
            schema_url: marked.into(),
            ..EntityRef::default()
        })
    }),
    ("entity id key", |marked| {
        of_entity(EntityRef {
            id_keys: vec!["a".into(), marked.into()],
            ..EntityRef::default()
        })
    }),
    ("entity description key", |marked| {
        of_entity(EntityRef {
            description_keys: vec![marked.into()],
            ..EntityRef::default()
        })
    }),
    ("scope name", |marked| {
        of_scope(InstrumentationScope {
            name: marked.into(),
            ..InstrumentationScope::default()
        })
    }),
    ("scope version", |marked| {
        of_scope(InstrumentationScope {
            version: marked.into(),
            ..InstrumentationScope::default()
        })
    }),
    ("scope value", |marked| {
        of_scope(InstrumentationScope {
            attributes: vec![pair("k", text(marked))],
            ..InstrumentationScope::default()
        })
    }),
    ("schema url of the resource", |marked| {
        let mut request = between_valid_spans(span(1, 2));
        request.resource_spans[0].schema_url = marked.into();
        request
    }),
    ("schema url of the scope", |marked| {
        let mut request = between_valid_spans(span(1, 2));
        request.resource_spans[0].scope_spans[0].schema_url = marked.into();
        request
    }),
];

/// Marks the position at which [`body_with`] inserts its bytes.
const MARK: &str = "MARK";

/// The request's bytes with [`MARK`] and `bytes` in the given field.
fn body_with(field: StringField, bytes: &[u8]) -> Vec<u8> {
    let marked = format!("{MARK}{}", "x".repeat(bytes.len()));
    let mut body = field(&marked).encode_to_vec();
    let at = body
        .windows(marked.len())
        .position(|window| window == marked.as_bytes());
    let at = at.expect("the marked text is in the body") + MARK.len();
    body[at..at + bytes.len()].copy_from_slice(bytes);
    body
}

/// Everything that is stored of a request: each span with its resource, its scope and their schema urls.
type Stored = (Option<Resource>, String, Option<InstrumentationScope>, String, Span);

fn stored_contents(scan: Scan<'_>) -> Vec<Stored> {
    let mut found = Vec::new();
    for routed in scan.into_sub_batches(&TenantId::single(), BatchHash(7)) {
        let contents = routed.sub_batch.contents().unwrap();
        for span in contents.spans() {
            let span = span.unwrap();
            let (resource, scope) = (contents.resource(span.resource), contents.scope(span.scope));
            let url = |url: &[u8]| String::from_utf8(url.to_vec()).unwrap();
            found.push((
                resource.message.map(|message| Resource::decode(message).unwrap()),
                url(resource.schema_url),
                scope
                    .message
                    .map(|message| InstrumentationScope::decode(message).unwrap()),
                url(scope.schema_url),
                Span::decode(span.span).unwrap(),
            ));
        }
    }
    found
}

#[test]
fn invalid_utf8_is_repaired_in_every_string_field() {
    // Latin-1, a byte that never occurs in UTF-8, and a truncated character.
    for (bytes, repaired) in [
        (&b"/caf\xe9/menu"[..], "/caf\u{fffd}/menu"),
        (b"thank you\xff!", "thank you\u{fffd}!"),
        (b"thank you!\xe2\x82", "thank you!\u{fffd}"),
    ] {
        for (case, field) in STRING_FIELDS {
            for oversize in [Oversize::Truncate, Oversize::Reject] {
                let limits = IngestLimits {
                    oversize,
                    ..IngestLimits::default()
                };
                let body = body_with(field, bytes);
                assert!(ExportTraceServiceRequest::decode(&body[..]).is_err(), "{case}");
                let found = scan(&body, &limits, one_shard).unwrap();
                assert_eq!(found.outcome().repaired.texts, 1, "{case}");
                assert_eq!(
                    found.outcome().partial_success(&limits),
                    Some((0, "replaced invalid UTF-8 by U+FFFD in 1 text".to_owned()))
                );
                let expected = field(&format!("{MARK}{repaired}")).encode_to_vec();
                let expected = scan(&expected, &limits, one_shard).unwrap();
                assert_eq!(expected.outcome().partial_success(&limits), None, "{case}");
                assert_eq!(stored_contents(found), stored_contents(expected), "{case}");
            }
        }
    }
}

/// A retry of a request with invalid UTF-8 yields the same batch.
#[test]
fn a_retry_of_a_repaired_request_is_the_same_batch() {
    let body = body_with(STRING_FIELDS[4].1, b"caf\xe9");
    let hashes = || {
        let found = scan(&body, &IngestLimits::default(), one_shard).unwrap();
        let hash = BatchHash::of_request(&TenantId::single(), &body);
        let routed = found.into_sub_batches(&TenantId::single(), hash);
        routed.into_iter().map(|routed| routed.sub_batch).collect::<Vec<_>>()
    };
    assert_eq!(hashes().len(), 1);
    assert_eq!(hashes(), hashes());
}

/// A string of only invalid bytes becomes three times as long, which must not make its span too large.
#[test]
fn a_repair_never_makes_a_span_too_large() {
    let limits = IngestLimits {
        span_bytes_max: 1000,
        value_bytes_max: 5000,
        ..IngestLimits::default()
    };
    for (case, field) in STRING_FIELDS {
        let body = body_with(field, &[0xff; 600]);
        let found = scan(&body, &limits, one_shard).unwrap();
        assert_eq!((found.span_count(), found.outcome().rejected()), (3, 0), "{case}");
        assert_eq!(stored_contents(found).len(), 3, "{case}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// With any bytes in a text, every span is stored and valid text is unchanged.
    #[test]
    fn arbitrary_bytes_in_a_string_affect_only_that_string(
        field in 0..STRING_FIELDS.len(),
        bytes in prop_oneof![
            prop::collection::vec(any::<u8>(), 1..40),
            prop::collection::vec(prop_oneof![Just(0xe2u8), Just(0x82), Just(0xac), Just(0xf0), Just(0xed), Just(0xa0), Just(b'a')], 1..12),
        ],
    ) {
        let field = STRING_FIELDS[field].1;
        let body = body_with(field, &bytes);
        let limits = IngestLimits::default();
        let found = scan(&body, &limits, one_shard).unwrap();
        let is_bad = std::str::from_utf8(&bytes).is_err();
        prop_assert_eq!(found.outcome().repaired.texts, u64::from(is_bad));
        prop_assert_eq!(found.span_count(), 3);
        let expected = field(&format!("{MARK}{}", String::from_utf8_lossy(&bytes))).encode_to_vec();
        let expected = scan(&expected, &limits, one_shard).unwrap();
        prop_assert_eq!(stored_contents(found), stored_contents(expected));
    }
}

//! Split, repeated and damaged fields are read by protobuf's rules, with prost as the oracle.

use super::*;

#[test]
fn a_resource_or_scope_in_pieces_is_merged() {
    let original = synthetic::request(1, 1);
    let (resource, scope) = (
        original.resource_spans[0].resource.clone().unwrap(),
        original.resource_spans[0].scope_spans[0].scope.clone().unwrap(),
    );
    let (early, late) = resource.attributes.split_at(2);
    let piece = |attributes: &[KeyValue]| Resource {
        attributes: attributes.to_vec(),
        ..Resource::default()
    };
    let named = InstrumentationScope {
        version: String::new(),
        ..scope.clone()
    };
    let versioned = InstrumentationScope {
        version: scope.version.clone(),
        ..InstrumentationScope::default()
    };
    let field = |number: u32, bytes: &[u8]| {
        let mut out = Vec::new();
        model::proto::write_bytes(&mut out, number, bytes);
        out
    };
    let message = |number: u32, message: &dyn Fn() -> Vec<u8>| field(number, &message());
    let spans = message(2, &|| span(1, 2).encode_to_vec());
    let scope_spans = [
        message(1, &|| named.encode_to_vec()),
        spans,
        message(1, &|| versioned.encode_to_vec()),
    ];
    let resource_spans = [
        message(1, &|| piece(early).encode_to_vec()),
        field(2, &scope_spans.concat()),
        message(1, &|| piece(late).encode_to_vec()),
    ];
    let body = field(1, &resource_spans.concat());
    // The result of a reference protobuf decoder.
    let expected = ExportTraceServiceRequest::decode(&body[..])
        .unwrap()
        .resource_spans
        .remove(0);
    assert_eq!(expected.resource.as_ref().unwrap().attributes, resource.attributes);
    let scanned = scan(&body, &IngestLimits::default(), one_shard).unwrap();
    let routed = scanned.into_sub_batches(&TenantId::single(), BatchHash(7)).remove(0);
    let contents = routed.sub_batch.contents().unwrap();
    let found = contents.spans().next().unwrap().unwrap();
    let found = (contents.resource(found.resource), contents.scope(found.scope));
    let found = (
        Resource::decode(found.0.message.unwrap()).unwrap(),
        InstrumentationScope::decode(found.1.message.unwrap()).unwrap(),
    );
    assert_eq!(Some(found.0), expected.resource);
    assert_eq!(Some(found.1), expected.scope_spans[0].scope);

    // The limits apply to the merged message.
    let limits = IngestLimits {
        attributes_max: resource.attributes.len() - 1,
        oversize: Oversize::Reject,
        ..IngestLimits::default()
    };
    let scanned = scan(&body, &limits, one_shard).unwrap();
    assert_eq!(scanned.outcome().first_rejection, Some(Rejection::Attributes));
}

#[test]
fn a_truncated_request_is_refused_unless_it_ends_between_messages() {
    let body = synthetic::request(3, 12).encode_to_vec();
    for end in 0..body.len() {
        let ours = scan(&body[..end], &IngestLimits::default(), one_shard).is_ok();
        assert_eq!(
            ours,
            ExportTraceServiceRequest::decode(&body[..end]).is_ok(),
            "cut at {end}"
        );
    }
    assert_eq!(scan(&[], &IngestLimits::default(), one_shard).unwrap().span_count(), 0);
}

/// A span, followed by fields that it has already or that belong elsewhere: the stored span must match prost's
/// decoding.
#[test]
fn a_duplicate_field_is_validated_and_merged_by_protobuf_rules() {
    let field = |number: u32, bytes: &[u8]| {
        let mut out = Vec::new();
        model::proto::write_bytes(&mut out, number, bytes);
        out
    };
    let status = |message: &str, code: i32| Status {
        message: message.into(),
        code,
    };
    let first = Span {
        trace_state: "a=1".into(),
        status: Some(status("it broke", 0)),
        ..span(1, 2)
    };
    let key_with = |rest: &[u8]| field(9, &[&field(1, b"k")[..], rest].concat());
    let rows: [(&str, Vec<u8>, bool); 10] = [
        ("name", field(5, b"later"), true),
        ("name, emptied", field(5, b""), true),
        ("trace state", field(3, b"b=2"), true),
        ("status code", field(15, &status("", 2).encode_to_vec()), true),
        (
            "status message",
            field(15, &status("it broke again", 0).encode_to_vec()),
            true,
        ),
        ("empty status", field(15, b""), true),
        (
            "two more",
            [
                field(15, &status("", 2).encode_to_vec()),
                field(15, &status("z", 1).encode_to_vec()),
            ]
            .concat(),
            true,
        ),
        (
            "status, bad and then good",
            [field(15, b"\x12\x05a"), field(15, b"")].concat(),
            false,
        ),
        ("index of a key that is a text", key_with(&field(3, b"x")), false),
        (
            "index of a text that is a text",
            key_with(&field(2, &field(8, b"x"))),
            false,
        ),
    ];
    for (case, suffix, is_valid) in rows {
        let bytes = [first.encode_to_vec(), suffix].concat();
        let body = field(1, &field(2, &field(2, &bytes)));
        let reference = Span::decode(&bytes[..]);
        assert_eq!(reference.is_ok(), is_valid, "{case}");
        match scan(&body, &IngestLimits::default(), one_shard) {
            Ok(scan) if scan.outcome().invalid_values > 0 => assert!(!is_valid && stored(scan).len() == 1, "{case}"),
            Ok(scan) => {
                // The accepted span also survives the span table.
                let kept = stored(scan);
                assert_eq!(kept, [reference.expect(case)], "{case}");
                let mut table = model::SpanTable::new();
                let (resource, scope) = (table.intern_resource(None, b""), table.intern_scope(None, b""));
                let row = table.append(resource, scope, &kept[0].encode_to_vec()).unwrap();
                let mut out = Vec::new();
                table.write_span(row, &mut out);
                assert_eq!([Span::decode(&out[..]).unwrap()], kept[..], "{case}");
            }
            Err(error) => assert!(!is_valid, "{case}: {error}"),
        }
    }
}

/// The last occurrence wins, even if an earlier one was invalid UTF-8.
#[test]
fn an_invalid_string_is_overridden_by_a_valid_duplicate() {
    let again = |number: u32| {
        let mut bytes = span(1, 2).encode_to_vec();
        model::proto::write_bytes(&mut bytes, number, b"\xff");
        model::proto::write_bytes(&mut bytes, number, b"good");
        // ScopeSpans.spans, ResourceSpans.scope_spans, and the request's resource_spans.
        for number in [2, 2, 1] {
            let inner = std::mem::take(&mut bytes);
            model::proto::write_bytes(&mut bytes, number, &inner);
        }
        bytes
    };
    for (number, read) in [
        (5, (|span| &span.name) as fn(&Span) -> &String),
        (3, |span| &span.trace_state),
    ] {
        let body = again(number);
        let found = scan(&body, &IngestLimits::default(), one_shard).unwrap();
        assert_eq!(stored(found).iter().map(read).collect::<Vec<_>>(), ["good"]);
    }
}

/// Repeated fields of resources and scopes: pieces are joined, and each must be a message.
#[test]
fn a_duplicate_schema_url_or_resource_is_validated() {
    let field = |number: u32, bytes: &[u8]| {
        let mut out = Vec::new();
        model::proto::write_bytes(&mut out, number, bytes);
        out
    };
    let scope_spans = field(2, &field(2, &span(1, 2).encode_to_vec()));
    let rows: [(&str, Vec<u8>); 3] = [
        ("a good one, twice", [field(3, b"a"), field(3, b"b")].concat()),
        // Together the pieces would be an attribute without a key.
        (
            "a piece that ends inside a field",
            [field(1, b"\x0a\x02"), field(1, b"\x12\x00")].concat(),
        ),
        (
            "the last piece ends inside a field",
            [field(1, b""), field(1, b"\x0a\x02")].concat(),
        ),
    ];
    for (case, suffix) in rows {
        for body in [
            field(1, &[&scope_spans[..], &suffix].concat()),
            field(
                1,
                &field(2, &[&field(2, &span(1, 2).encode_to_vec())[..], &suffix].concat()),
            ),
        ] {
            let reference = ExportTraceServiceRequest::decode(&body[..]);
            let ours = scan(&body, &IngestLimits::default(), one_shard);
            assert_eq!(
                ours.is_ok(),
                reference.is_ok(),
                "{case}: {:?}, {:?}",
                ours.err(),
                reference.err()
            );
        }
    }
}

/// A request that has every field once, with short values.
fn every_field() -> ExportTraceServiceRequest {
    let mut values = vec![
        Value::StringValue("v".into()),
        Value::BoolValue(true),
        Value::IntValue(-1),
        Value::DoubleValue(0.5),
        Value::BytesValue(vec![0xff]),
    ];
    let any = |value| AnyValue { value: Some(value) };
    values.push(Value::ArrayValue(ArrayValue {
        values: vec![any(Value::IntValue(7))],
    }));
    values.push(Value::KvlistValue(KeyValueList {
        values: vec![pair("k", text("v"))],
    }));
    let one = || vec![pair("k", text("v"))];
    let span = Span {
        trace_state: "a=1".into(),
        parent_span_id: vec![3; 8],
        flags: 1,
        kind: 2,
        end_time_unix_nano: 9,
        attributes: values.into_iter().map(|value| pair("k", value)).collect(),
        dropped_attributes_count: 1,
        events: vec![Event {
            time_unix_nano: 6,
            name: "e".into(),
            attributes: one(),
            dropped_attributes_count: 1,
        }],
        dropped_events_count: 1,
        links: vec![Link {
            trace_id: vec![4; 16],
            span_id: vec![5; 8],
            trace_state: "b=2".into(),
            attributes: one(),
            dropped_attributes_count: 1,
            flags: 1,
        }],
        dropped_links_count: 1,
        status: Some(Status {
            message: "m".into(),
            code: 2,
        }),
        ..span(1, 2)
    };
    let mut request = request(vec![span]);
    let resource_spans = &mut request.resource_spans[0];
    resource_spans.schema_url = "u".into();
    resource_spans.resource = Some(Resource {
        attributes: one(),
        dropped_attributes_count: 1,
        entity_refs: Vec::new(),
    });
    resource_spans.scope_spans[0].schema_url = "u".into();
    resource_spans.scope_spans[0].scope = Some(InstrumentationScope {
        name: "s".into(),
        version: "1".into(),
        attributes: one(),
        dropped_attributes_count: 1,
    });
    request
}

/// prost reads every input that we accept, except text and values that we repair. We refuse input that prost reads only for legacy
/// groups. prost always reads the stored form.
fn agrees_with_prost(body: &[u8]) -> Result<(), TestCaseError> {
    let reference = ExportTraceServiceRequest::decode(body);
    match scan(body, &IngestLimits::default(), one_shard) {
        Ok(scan) => {
            match reference {
                Ok(reference) => {
                    let scopes = reference.resource_spans.iter().flat_map(|r| &r.scope_spans);
                    let count: usize = scopes.map(|s| s.spans.len()).sum();
                    prop_assert_eq!(scan.outcome().received, count as u64);
                }
                Err(error) if error.to_string().contains("KeyValue.value") => {}
                Err(error) => prop_assert!(error.to_string().contains("UTF-8"), "{}", error),
            }
            let (count, kept) = (scan.span_count(), stored(scan));
            prop_assert_eq!(kept.len(), count);
        }
        Err(Error::Otlp {
            source: Malformed::Tag, ..
        }) => {}
        Err(error) => prop_assert!(reference.is_err(), "{}", error),
    }
    Ok(())
}

#[test]
fn agrees_with_prost_on_every_single_byte_change() {
    let original = every_field().encode_to_vec();
    for offset in 0..original.len() {
        let mut body = original.clone();
        for byte in 0..=255 {
            body[offset] = byte;
            agrees_with_prost(&body).unwrap_or_else(|error| panic!("byte {offset} is {byte}: {error}"));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn agrees_with_prost_on_damaged_requests(seed in 0u64..50, damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6)) {
        let mut body = synthetic::request(seed, 6).encode_to_vec();
        for (offset, byte) in &damage {
            let offset = offset.index(body.len());
            body[offset] = *byte;
        }
        agrees_with_prost(&body)?;
    }
}

proptest! {
    #[test]
    fn the_last_value_of_a_key_is_kept_and_counts_once_against_the_limit(keys in prop::collection::vec("(a.long.prefix.)?[ab]{0,3}", 0..12)) {
        let sent = Vec::from_iter(keys.iter().zip(0..).map(|(key, at)| match at % 3 {
            0 => pair(key, text(at.to_string())),
            _ => pair(key, Value::IntValue(at)),
        }));
        let last = sent.iter().enumerate().filter(|(at, pair)| !keys[at + 1..].contains(&pair.key));
        let last = Vec::from_iter(last.map(|(_, pair)| pair.clone()));
        let limits = IngestLimits { attributes_max: last.len(), oversize: Oversize::Reject, ..IngestLimits::default() };
        for with in [
            |attributes| Span { attributes, ..span(1, 2) },
            |attributes| Span { events: vec![Event { attributes, ..Event::default() }], ..span(1, 2) },
            |attributes| Span { links: vec![Link { attributes, ..Link::default() }], ..span(1, 2) },
        ] {
            let (kept, outcome) = ingest(with(sent.clone()), &limits);
            prop_assert_eq!((kept, outcome.partial_success(&limits)), (Some(with(last.clone())), None));
        }
    }
}

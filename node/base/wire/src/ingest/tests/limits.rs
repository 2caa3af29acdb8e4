//! Tests of every limit of a span, a resource and a scope at limit - 1, limit and limit + 1.

use super::*;

type MakeSpan = fn(usize) -> Span;

/// For each count limit: a builder of a span with `n` items, and the rejection for exceeding the limit.
fn count_limits() -> Vec<(MakeSpan, Rejection)> {
    fn attributes(n: usize) -> Vec<KeyValue> {
        (0..n)
            .map(|i| pair(&format!("k{i}"), Value::IntValue(i as i64)))
            .collect()
    }
    vec![
        (
            |n| Span {
                attributes: attributes(n),
                dropped_attributes_count: 4,
                ..span(1, 2)
            },
            Rejection::Attributes,
        ),
        (
            |n| Span {
                events: vec![Event {
                    attributes: attributes(n),
                    ..Event::default()
                }],
                ..span(1, 2)
            },
            Rejection::Attributes,
        ),
        (
            |n| Span {
                links: vec![Link {
                    attributes: attributes(n),
                    ..Link::default()
                }],
                ..span(1, 2)
            },
            Rejection::Attributes,
        ),
        (
            |n| Span {
                events: vec![Event::default(); n],
                ..span(1, 2)
            },
            Rejection::Events,
        ),
        (
            |n| Span {
                links: vec![
                    Link {
                        flags: 3,
                        ..Link::default()
                    };
                    n
                ],
                ..span(1, 2)
            },
            Rejection::Links,
        ),
    ]
}

#[test]
fn counts_are_limited() {
    for (make, reason) in count_limits() {
        for n in [2, 3] {
            for oversize in [Oversize::Truncate, Oversize::Reject] {
                let (stored, outcome) = ingest(make(n), &small_limits(oversize));
                assert_eq!(stored, Some(make(n)));
                assert!(outcome.cut.is_none() && outcome.rejected() == 0);
            }
        }
        let (stored, outcome) = ingest(make(4), &small_limits(Oversize::Reject));
        assert_eq!((stored, outcome.first_rejection), (None, Some(reason)));

        let mut expected = make(3);
        match reason {
            Rejection::Events => expected.dropped_events_count += 1,
            Rejection::Links => expected.dropped_links_count += 1,
            _ if !expected.events.is_empty() => expected.events[0].dropped_attributes_count += 1,
            _ if !expected.links.is_empty() => expected.links[0].dropped_attributes_count += 1,
            _ => expected.dropped_attributes_count += 1,
        }
        let (stored, outcome) = ingest(make(4), &small_limits(Oversize::Truncate));
        assert_eq!(stored, Some(expected));
        assert_eq!(outcome.rejected(), 0);
        let (rejected, message) = outcome.partial_success(&small_limits(Oversize::Truncate)).unwrap();
        assert!(rejected == 0 && message.starts_with("dropped 1 "), "{message}");
    }
}

#[test]
fn keys_and_values_are_limited_in_spans_events_and_links() {
    let array = |values: Vec<Value>| {
        let values = values
            .into_iter()
            .map(|value| AnyValue { value: Some(value) })
            .collect();
        Value::ArrayValue(ArrayValue { values })
    };
    let map = |key: &str, value: Value| {
        Value::KvlistValue(KeyValueList {
            values: vec![pair(key, value)],
        })
    };
    let long = "abcdefghijk";
    // (within the limit, beyond it, after truncation, reason)
    let cases: Vec<(KeyValue, KeyValue, KeyValue, Rejection)> = vec![
        (
            pair("k", text(&long[..10])),
            pair("k", text(long)),
            pair("k", text("abcd…ijk")),
            Rejection::Value,
        ),
        (
            pair("k", text("ääääb")),
            pair("k", text("ääääääb")),
            pair("k", text("ää…äb")),
            Rejection::Value,
        ),
        (
            pair("k", Value::BytesValue(vec![9; 10])),
            pair("k", Value::BytesValue(vec![9; 11])),
            pair("k", Value::BytesValue(vec![9; 10])),
            Rejection::Value,
        ),
        (
            pair(&long[..10], text("v")),
            pair(long, text("v")),
            pair("abcdefg…", text("v")),
            Rejection::Key,
        ),
        (
            pair("k", array(vec![text("a"), text(&long[..9])])),
            pair("k", array(vec![text("a"), text(long)])),
            pair("k", array(vec![text("a"), text("abcd…ijk")])),
            Rejection::Value,
        ),
        (
            pair("k", map(&long[..10], text("v"))),
            pair("k", map(long, text("v"))),
            pair("k", map("abcdefg…", text("v"))),
            Rejection::Key,
        ),
    ];
    let places: [fn(KeyValue) -> Span; 3] = [
        |attribute| Span {
            attributes: vec![attribute],
            trace_state: "t".repeat(50),
            ..span(1, 2)
        },
        |attribute| Span {
            events: vec![Event {
                attributes: vec![attribute],
                name: "n".repeat(50),
                ..Event::default()
            }],
            ..span(1, 2)
        },
        |attribute| Span {
            links: vec![Link {
                attributes: vec![attribute],
                trace_id: vec![3; 16],
                ..Link::default()
            }],
            ..span(1, 2)
        },
    ];
    for (within, beyond, kept, reason) in cases {
        for place in places {
            for oversize in [Oversize::Truncate, Oversize::Reject] {
                let (stored, outcome) = ingest(place(within.clone()), &small_limits(oversize));
                assert!(stored == Some(place(within.clone())) && outcome.cut.is_none());
            }
            let (stored, outcome) = ingest(place(beyond.clone()), &small_limits(Oversize::Truncate));
            assert_eq!(stored, Some(place(kept.clone())));
            assert_eq!(outcome.cut.keys + outcome.cut.values, 1);
            let (stored, outcome) = ingest(place(beyond.clone()), &small_limits(Oversize::Reject));
            assert_eq!((stored, outcome.first_rejection), (None, Some(reason)));
        }
    }
    let limits = small_limits(Oversize::Truncate);
    let outcome = ingest(places[0](pair("k", text(long))), &limits).1;
    assert_eq!(
        outcome.partial_success(&limits),
        Some((0, "cut 1 attribute value, limit attribute_value_bytes_max 10".into()))
    );
}

/// A truncated value carries a marker that names the limit, and uses the full allowed length.
#[test]
fn a_truncated_value_keeps_both_ends_around_a_marker() {
    let limits = IngestLimits {
        value_bytes_max: 200,
        ..IngestLimits::default()
    };
    for (sent, kept) in [("x".repeat(81_234), "x"), ("ö".repeat(40_617), "ö")] {
        let attributes = vec![pair("exception.stacktrace", text(sent))];
        let (stored, outcome) = ingest(
            Span {
                attributes,
                ..span(1, 2)
            },
            &limits,
        );
        let note = "… [cut: 81,234 bytes, limit attribute_value_bytes_max 200] …";
        let repeats = (200 - note.len()) / kept.len();
        let expected = format!("{}{note}{}", kept.repeat(repeats.div_ceil(2)), kept.repeat(repeats / 2));
        assert!((199..=200).contains(&expected.len()));
        assert_eq!(
            stored.unwrap().attributes,
            [pair("exception.stacktrace", text(expected))]
        );
        assert_eq!(outcome.cut.values, 1);
    }
}

/// Many long values make a span too large: the span is kept and its values are truncated.
#[test]
fn an_oversized_span_has_its_values_truncated_before_it_is_rejected() {
    let limits = IngestLimits {
        span_bytes_max: 100_000,
        ..IngestLimits::default()
    };
    let failed = |times: usize, bytes: usize| {
        let stack = || pair("exception.stacktrace", text("at shop.Cart.total\n".repeat(bytes / 19)));
        let event = || Event {
            attributes: vec![stack()],
            ..Event::default()
        };
        Span {
            events: (0..times).map(|_| event()).collect(),
            attributes: vec![pair("short", text("kept"))],
            ..span(1, 2)
        }
    };
    let (stored, outcome) = ingest(failed(3, 30_000), &limits);
    assert_eq!(
        (stored, outcome.partial_success(&limits)),
        (Some(failed(3, 30_000)), None)
    );

    let (stored, outcome) = ingest(failed(10, 30_000), &limits);
    let stored = stored.unwrap();
    assert_eq!((stored.events.len(), stored.attributes), (10, failed(1, 1).attributes));
    let Some(Value::StringValue(stack)) = &stored.events[9].attributes[0].value.as_ref().unwrap().value else {
        panic!("expected a string value")
    };
    assert!(
        stack.len() > 4000 && stack.contains("… [cut: 29,982 bytes, the whole is over 100,000 bytes]"),
        "{stack}"
    );
    assert_eq!((outcome.repaired.large, outcome.cut.values), (10, 0));
    assert_eq!(
        outcome.partial_success(&limits),
        Some((
            0,
            "cut 10 attribute values of spans that were too large, fixed limit 100,000".into()
        ))
    );
    // Under `Oversize::Reject` the span is rejected instead.
    let limits = IngestLimits {
        oversize: Oversize::Reject,
        ..limits
    };
    let (stored, outcome) = ingest(failed(10, 30_000), &limits);
    assert_eq!((stored, outcome.first_rejection), (None, Some(Rejection::SpanBytes)));
    assert_eq!(
        outcome.partial_success(&limits).unwrap().1,
        "rejected 1 of 1 spans, first: span, resource or scope is too large, fixed limit 100,000"
    );
}

/// The message to an exporter names the limit, its value and its setting, and the trace if the limit is per trace.
#[test]
fn rejections_name_their_limit() {
    let limits = IngestLimits {
        oversize: Oversize::Reject,
        oldest_unix_nanos: 1_700_000_000_000_000_000,
        received_unix_nanos: 1_700_000_000_000_000_000 + 14 * 86_400 * 1_000_000_000,
        ..small_limits(Oversize::Reject)
    };
    let recent = || Span {
        start_time_unix_nano: limits.received_unix_nanos,
        ..span(1, 2)
    };
    let many = || (0..4).map(|n| pair(&n.to_string(), text("v"))).collect();
    let cases = [
        (span(1, 2), "span is older than the retention, limit retention 14d"),
        (
            Span {
                attributes: many(),
                ..recent()
            },
            "too many attributes, limit attributes_max 3",
        ),
        (
            Span {
                events: vec![Event::default(); 4],
                ..recent()
            },
            "too many events, limit events_max 3",
        ),
        (
            Span {
                links: vec![Link::default(); 4],
                ..recent()
            },
            "too many links, limit links_max 3",
        ),
        (
            Span {
                attributes: vec![pair("a key too long", text("v"))],
                ..recent()
            },
            "attribute key is too long, limit attribute_key_bytes_max 10",
        ),
        (
            Span {
                attributes: vec![pair("k", text("a value too long"))],
                ..recent()
            },
            "attribute value is too long, limit attribute_value_bytes_max 10",
        ),
    ];
    for (span, reason) in cases {
        let outcome = ingest(span, &limits).1;
        let expected = format!("rejected 1 of 1 spans, first: {reason}");
        assert_eq!(outcome.partial_success(&limits), Some((1, expected)));
    }
}

#[test]
fn resources_and_scopes_have_the_limits_of_spans() {
    let make = |value: &str| {
        let attributes = vec![pair("k", text(value))];
        let mut request = request(vec![span(1, 2), span(1, 2)]);
        request.resource_spans[0].resource = Some(Resource {
            attributes: attributes.clone(),
            ..Resource::default()
        });
        let scope = InstrumentationScope {
            name: "n".repeat(30),
            attributes,
            ..InstrumentationScope::default()
        };
        request.resource_spans[0].scope_spans[0].scope = Some(scope);
        request.encode_to_vec()
    };
    let blobs = |body: &[u8]| {
        let scan = scan(body, &small_limits(Oversize::Truncate), one_shard).unwrap();
        let cut = scan.outcome().cut.values;
        let routed = scan.into_sub_batches(&TenantId::single(), BatchHash(7));
        let contents = routed[0].sub_batch.contents().unwrap();
        let resource = Resource::decode(contents.resource(0).message.unwrap()).unwrap();
        (
            cut,
            resource,
            InstrumentationScope::decode(contents.scope(0).message.unwrap()).unwrap(),
        )
    };
    let (cut, resource, scope) = blobs(&make("abcdefghijk"));
    assert_eq!(cut, 2);
    assert_eq!(resource.attributes, [pair("k", text("abcd…ijk"))]);
    assert_eq!(
        (scope.name.len(), scope.attributes),
        (30, vec![pair("k", text("abcd…ijk"))])
    );
    assert_eq!(blobs(&make("abcdefghij")).0, 0);

    let body = make("abcdefghijk");
    let rejected = scan(&body, &small_limits(Oversize::Reject), one_shard).unwrap();
    assert_eq!((rejected.span_count(), rejected.outcome().rejected()), (0, 2));
    assert!(rejected.into_sub_batches(&TenantId::single(), BatchHash(7)).is_empty());
}

#[test]
fn the_size_of_spans_and_scopes_is_limited() {
    let sized = |length: usize| Span {
        name: "n".repeat(length),
        ..span(1, 2)
    };
    let overhead = sized(200).encoded_len() - 200;
    for (length, accepted) in [(999, true), (1000, true), (1001, false)] {
        let limits = IngestLimits {
            span_bytes_max: 1000,
            ..IngestLimits::default()
        };
        let (stored, outcome) = ingest(sized(length - overhead), &limits);
        assert_eq!(stored.is_some(), accepted);
        assert_eq!(outcome.first_rejection, (!accepted).then_some(Rejection::SpanBytes));

        let mut request = request(vec![span(1, 2)]);
        let scope = InstrumentationScope {
            name: "n".repeat(length - 3),
            ..InstrumentationScope::default()
        };
        request.resource_spans[0].scope_spans[0].scope = Some(scope);
        let body = request.encode_to_vec();
        assert_eq!(
            scan(&body, &limits, one_shard).unwrap().span_count(),
            usize::from(accepted)
        );
    }
    // The frame's own ceiling applies regardless of the tenant's limits.
    for (length, accepted) in [(SPAN_BYTES_CEILING, true), (SPAN_BYTES_CEILING + 1, false)] {
        let limits = IngestLimits {
            span_bytes_max: usize::MAX,
            ..IngestLimits::default()
        };
        let overhead = sized(SPAN_BYTES_CEILING - 100).encoded_len() - (SPAN_BYTES_CEILING - 100);
        assert_eq!(ingest(sized(length - overhead), &limits).0.is_some(), accepted);
    }
}

#[test]
fn nesting_and_the_number_of_values_are_limited() {
    let nested = |depth: usize| {
        let mut value = Value::IntValue(1);
        for level in 1..depth {
            value = if level % 2 == 0 {
                Value::KvlistValue(KeyValueList {
                    values: vec![pair("k", value)],
                })
            } else {
                Value::ArrayValue(ArrayValue {
                    values: vec![AnyValue { value: Some(value) }],
                })
            };
        }
        body_of(vec![Span {
            attributes: vec![pair("k", value)],
            ..span(1, 2)
        }])
    };
    for (depth, accepted) in [
        (VALUE_DEPTH_MAX - 1, true),
        (VALUE_DEPTH_MAX, true),
        (VALUE_DEPTH_MAX + 1, false),
    ] {
        let body = nested(depth);
        let scanned = scan(&body, &IngestLimits::default(), one_shard);
        let scanned = scanned.unwrap();
        assert_eq!(scanned.outcome().invalid_values, u64::from(!accepted), "{depth}");
        assert_eq!(
            stored(scanned)[0].attributes[0].value != Some(AnyValue::default()),
            accepted
        );
    }
    for (nodes, accepted) in [(99, true), (100, true), (101, false)] {
        let attributes = (0..nodes).map(|_| pair("k", Value::IntValue(1))).collect();
        let body = body_of(vec![Span {
            attributes,
            ..span(1, 2)
        }]);
        let limits = IngestLimits {
            nodes_max: 100,
            ..IngestLimits::default()
        };
        let scanned = scan(&body, &limits, one_shard).map(|scan| scan.span_count());
        assert_eq!(
            scanned.as_ref().map_err(Error::kind),
            if accepted { Ok(&1) } else { Err(Kind::Rejected) }
        );
    }
}

#[test]
fn the_refusal_of_too_many_values_names_the_limits() {
    let values = vec![Default::default(); 2_000_000];
    let attributes = vec![pair("k", Value::ArrayValue(ArrayValue { values }))];
    let body = body_of(vec![Span {
        attributes,
        ..span(1, 2)
    }]);
    let text = scan(&body, &IngestLimits::default(), one_shard)
        .map(drop)
        .unwrap_err()
        .to_client_text();
    assert!(
        text.contains("2,000,000 attributes") && text.contains("131,072 different"),
        "{text}"
    );
}

#[test]
fn distinct_resources_are_limited() {
    for (count, accepted) in [
        (DISTINCT_MAX - 1, true),
        (DISTINCT_MAX, true),
        (DISTINCT_MAX + 1, false),
    ] {
        let mut body = Vec::new();
        for number in 0..count {
            let mut resource = Vec::new();
            model::proto::write_varint_field(&mut resource, 2, number as u64);
            let mut group = Vec::new();
            model::proto::write_bytes(&mut group, 1, &resource);
            model::proto::write_bytes(&mut body, 1, &group);
        }
        assert_eq!(
            scan(&body, &IngestLimits::default(), one_shard).is_ok(),
            accepted,
            "{count}"
        );
    }
}

#[test]
fn resources_in_pieces_are_limited() {
    let pieces = [[0x0a, 0], [0x0a, 0]].concat();
    let group = [&[0x0a, pieces.len() as u8][..], &pieces].concat();
    for (count, accepted) in [(DISTINCT_MAX, true), (DISTINCT_MAX + 1, false)] {
        let body = group.repeat(count);
        assert_eq!(scan(&body, &IngestLimits::default(), one_shard).is_ok(), accepted);
    }
}

#[test]
fn resources_repeated_for_shards_are_limited() {
    use model::proto::write_bytes;
    // Half a MiB of resource with a span in each of `shards`, and a small one with a span in each of 1,000 others.
    let request = |shards: u16| {
        let mut body = Vec::new();
        for (url_bytes, traces) in [((1 << 19) - 1, 1..=shards), (0, 2_001..=3_000)] {
            let (mut scope, mut resource) = (Vec::new(), Vec::new());
            for trace in traces {
                let mut span = Vec::new();
                write_bytes(&mut span, 1, &trace.to_le_bytes().repeat(8));
                write_bytes(&mut span, 2, &[1; 8]);
                write_bytes(&mut scope, 2, &span);
            }
            write_bytes(&mut resource, 2, &scope);
            write_bytes(&mut resource, 3, &vec![b'u'; url_bytes]);
            write_bytes(&mut body, 1, &resource);
        }
        body
    };
    let own_shard = |trace: &TraceId| ShardId(u16::from_le_bytes([trace.0[0], trace.0[1]]).into());
    let spans = |shards| scan(&request(shards), &IngestLimits::default(), own_shard).map(|scan| scan.span_count());
    assert_eq!(spans(512).unwrap(), 1_512);
    assert_eq!(spans(513).unwrap_err().kind(), Kind::TooLarge);
}

#[test]
fn numbered_keys_are_dropped_first_and_from_the_middle() {
    let pairs = |keys: &str| Vec::from_iter(keys.split(' ').map(|key| pair(key, text("v"))));
    for (sent, kept, dropped) in [
        ("m.0.a m.1.a m.2.a m.3.a tokens", "m.0.a m.3.a tokens", 2),
        ("a m.0 m.1 ipv4", "a m.1 ipv4", 1),
        ("m.0 a b c d", "a b c", 2),
    ] {
        let attributes = pairs(sent);
        let stored = ingest(
            Span {
                attributes,
                ..span(1, 2)
            },
            &small_limits(Oversize::Truncate),
        )
        .0
        .unwrap();
        assert_eq!(
            (stored.attributes, stored.dropped_attributes_count),
            (pairs(kept), dropped)
        );
    }
}

#[test]
fn a_span_of_megabytes_is_whole_in_a_part_of_its_own() {
    let spans = [900_000, 900_000, 2_000_000, 2_000_000].map(|bytes| Span {
        attributes: vec![pair("k", text("x".repeat(bytes)))],
        ..span(1, 2)
    });
    let body = body_of(spans.into());
    let scan = scan(&body, &IngestLimits::default(), one_shard).unwrap();
    assert_eq!(scan.outcome().partial_success(&IngestLimits::default()), None);
    let parts = scan.into_sub_batches(&TenantId::single(), BatchHash(7));
    assert!(
        parts
            .iter()
            .map(|part| part.sub_batch.header().span_count)
            .eq([2, 1, 1])
    );
}

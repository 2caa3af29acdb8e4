//! Tests of the Zipkin and Jaeger converters. Each converted OTLP span is compared as one line of text.

use compat::otlp::{RequestBuilder, Value as Tag};
use compat::{Converter, Error, ITEMS_MAX, jaeger, zipkin};
use model::{SpanId, TraceId};
use proptest::prelude::*;
use prost::Message as _;
use serde_json::json;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::trace::v1::Span;

use crate::corpus::example;
use crate::senders::Thrift::{I32, I64, List, Struct, Text};
use crate::senders::{ENCODINGS, Sample, message, samples};

/// Times are shown in nanoseconds after this.
const EPOCH: u64 = 1_700_000_000_000_000_000;

fn attributes(list: &[KeyValue]) -> String {
    let pairs = list.iter().map(|pair| {
        let value = format!(
            "{:?}",
            model::Value::from_any_value(&pair.value.as_ref().unwrap().encode_to_vec()).unwrap()
        );
        format!("{}={}", pair.key, &value[value.find('(').unwrap() + 1..value.len() - 1])
    });
    format!("{{{}}}", Vec::from_iter(pairs).join(" ").replace('"', "'"))
}

fn id(bytes: &[u8]) -> String {
    format!("{:x}", bytes.iter().fold(0, |id, byte| id << 8 | u128::from(*byte)))
}

/// `trace/span<parent 'name' kind start-end {attributes}`, followed by any other fields that are set.
fn line(span: &Span) -> String {
    let (trace, own, parent) = (id(&span.trace_id), id(&span.span_id), id(&span.parent_span_id));
    let (start, end) = (span.start_time_unix_nano % EPOCH, span.end_time_unix_nano % EPOCH);
    let mut words = vec![format!(
        "{trace}/{own}<{parent} '{}' {:?} {start}-{end}",
        span.name,
        span.kind()
    )];
    words.push(attributes(&span.attributes));
    words.extend(
        span.status
            .iter()
            .map(|status| format!("{:?}({})", status.code(), status.message)),
    );
    words.extend((span.flags != 0).then(|| format!("flags={}", span.flags)));
    words.extend((!span.trace_state.is_empty()).then(|| format!("state:{}", span.trace_state)));
    for event in &span.events {
        words.push(format!(
            "{}@{}{}",
            event.name,
            event.time_unix_nano % EPOCH,
            attributes(&event.attributes)
        ));
    }
    for link in &span.links {
        words.push(format!(
            "link:{}/{}{}",
            id(&link.trace_id),
            id(&link.span_id),
            attributes(&link.attributes)
        ));
    }
    words.join(" ")
}

fn lines(request: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    for group in Trace::decode(request).unwrap().resource_spans {
        let resource = attributes(&group.resource.unwrap().attributes).replace("service.name=", "");
        for scoped in group.scope_spans {
            let scope = scoped.scope.unwrap().name;
            lines.extend(
                scoped
                    .spans
                    .iter()
                    .map(|span| format!("{resource}{scope} {}", line(span))),
            );
        }
    }
    lines
}

fn convert(converter: Converter, body: impl AsRef<[u8]>) -> Vec<String> {
    lines(&converter(body.as_ref(), 1 << 20).unwrap().request)
}

#[test]
fn jaeger_examples() {
    let compact = "{'shop' host.name='h1'} 1111/22<0 'GET /' Server 1000-2501000 \
                   {http.status_code=500 raw=[1, 2] jaeger.debug=true} Error() flags=1 retry@101000{n=1.5} \
                   link:3333/44{opentracing.ref_type='follows_from'}";
    assert_eq!(
        convert(jaeger::from_datagram, example("jaeger_thrift/compact-datagram")),
        [compact]
    );
    let binary = ["{'shop'} 11/22<21 'a' Unspecified 1000-2501000 {n=1.5} flags=1"];
    assert_eq!(convert(jaeger::from_thrift, example("jaeger_thrift/batch")), binary);
    assert_eq!(
        convert(jaeger::from_datagram, example("jaeger_thrift/binary-datagram")),
        binary
    );
    let protobuf = ["{'shop'} 1111/22<0 'GET /' Server 1000-2501000 {} Error() flags=1"];
    assert_eq!(
        convert(jaeger::from_protobuf, example("jaeger_protobuf/post-spans")),
        protobuf
    );
}

#[test]
fn zipkin_examples() {
    let v2 = "{'front'} a1/b2<0 'get' Client 1000-2501000 {code='500' peer.service='back' network.peer.port=80} \
              Error(boom) ws@101000{}";
    assert_eq!(convert(zipkin::from_json, example("zipkin_json/v2")), [v2]);
    let v1 = [
        "{'front'} a/2<0 'get' Client 1000-2501000 {}",
        "{'back'} a/2<0 'get' Server 101000-1001000 {zipkin.shared=true}",
    ];
    assert_eq!(convert(zipkin::from_json_v1, example("zipkin_json/v1")), v1);
    let collector = "{}lib a/2<0 '' Internal 1000-2501000 {otlp.link.1='none'} Ok() state:a=b \
                     retry@2000{n=1 why=[String('a|b')]} a|{b|0@3000{} link:b/c{x=1.5}";
    assert_eq!(
        convert(zipkin::from_json, example("zipkin_json/v2-collector")),
        [collector]
    );
}

#[test]
fn zipkin_json_is_read_leniently() {
    for (members, expected) in [
        (r#""parentId":"2","name":null,"tags":null,"new":[{}]"#, "0-0 {}"),
        (r#""timestamp":"5","duration":1.9"#, "5000-6000 {}"),
        (r#""timestamp":5,"duration":-1"#, "5000-5000 {}"),
        (
            r#""annotations":[{"timestamp":7,"value":"b"},{"timestamp":6,"value":"a"}]"#,
            "6000-0 {} b@7000{} a@6000{}",
        ),
        (
            r#""tags":{"z":1,"\u00e4":true,"no":null,"error":"false"}"#,
            "0-0 {z='1' ä='true'}",
        ),
        (
            r#""tags":{"error":"","otel.status_code":"OK"},"debug":true"#,
            "0-0 {zipkin.debug=true} Error()",
        ),
        (
            r#""tags":{"peer.service":"a"},"remoteEndpoint":{"serviceName":"b","port":-1}"#,
            "0-0 {peer.service='a'}",
        ),
    ] {
        let spans = convert(zipkin::from_json, format!(r#"[{{"traceId":"1","id":"2",{members}}}]"#));
        assert_eq!(spans, [format!("{{}} 1/2<0 '' Unspecified {expected}")], "{members}");
    }
    let broken = zipkin::from_json(b"[{\"name\":\"\\ud83d \xe4\",\"parentId\":\"x\"}]", 1 << 20).unwrap();
    assert_eq!(broken.cut, [("invalid_parent_id", 1), ("invalid_utf8", 1)]);
}

#[test]
fn a_zipkin_span_without_a_duration_has_no_end() {
    for (members, expected) in [
        (r#""timestamp":5"#, "Unspecified 5000-0 {}"),
        (r#""timestamp":5,"kind":"CLIENT""#, "Client 5000-0 {}"),
        (r#""timestamp":5,"duration":null"#, "Unspecified 5000-0 {}"),
        (r#""timestamp":5,"duration":0"#, "Unspecified 5000-5000 {}"),
        (r#""timestamp":5,"kind":"PRODUCER""#, "Producer 5000-5000 {}"),
        (r#""timestamp":5,"kind":"CONSUMER""#, "Consumer 5000-5000 {}"),
        (
            r#""kind":"CONSUMER","annotations":[{"timestamp":7,"value":"a"}]"#,
            "Consumer 7000-0 {} a@7000{}",
        ),
        (r#""shared":true"#, "Server 0-0 {zipkin.shared=true}"),
    ] {
        let spans = convert(zipkin::from_json, format!(r#"[{{"traceId":"1","id":"2",{members}}}]"#));
        assert_eq!(spans, [format!("{{}} 1/2<0 '' {expected}")], "{members}");
    }
}

#[test]
fn zipkin_v1_spans_are_split_by_side_and_service() {
    // Annotations as `value@service`, one microsecond apart; binary annotations as `key@service`.
    for (annotations, tags, timestamp, expected) in [
        (
            "sr@b ss@b",
            "ca@a",
            0,
            "{'b'} Server 1000-2000 {peer.service='a' zipkin.shared=true}",
        ),
        ("sr@b ss@b", "ca@b", 5, "{'b'} Server 5000-10000 {}"),
        (
            "cs@a sr@a ss@a cr@a",
            "",
            0,
            "{'a'} Client 1000-4000 {}; {'a'} Server 2000-3000 {zipkin.shared=true}",
        ),
        (
            "cs@a ws@a cr@a",
            "sa@b k@c",
            0,
            "{'a'} Client 1000-3000 {peer.service='b'} ws@2000{}; {'c'} Unspecified 0-0 {k=''}",
        ),
        (
            "ms@a ws@a wr@b mr@b",
            "",
            5,
            "{'a'} Producer 1000-2000 {}; {'b'} Consumer 3000-4000 {zipkin.shared=true}",
        ),
        ("mr@b", "ma@q", 0, "{'b'} Consumer 1000-1000 {peer.service='q'}"),
        ("cr@a", "", 0, "{'a'} Client 1000-0 {} cr@1000{}"),
        ("", "lc@a", 5, "{'a'} Unspecified 5000-10000 {}"),
        ("", "ca@a", 5, "{} Server 5000-10000 {peer.service='a'}"),
    ] {
        let list = |text: &str, member: &str| -> Vec<_> {
            let items = text.split(' ').filter_map(|item| item.split_once('@')).zip(1..);
            items
                .map(|((text, of), time)| json!({member: text, "timestamp": time, "endpoint": {"serviceName": of}}))
                .collect()
        };
        let span = json!([{"traceId": "1", "id": "2", "timestamp": timestamp, "duration": timestamp,
            "annotations": list(annotations, "value"), "binaryAnnotations": list(tags, "key")}]);
        let spans = convert(zipkin::from_json_v1, span.to_string());
        assert_eq!(spans.join("; ").replace(" 1/2<0 ''", ""), expected, "{annotations}");
    }
}

fn mapped(span: &jaeger::Span<'_>) -> String {
    let mut builder = RequestBuilder::new(1 << 20);
    let resource = builder.resource([]).unwrap();
    builder.push(resource, &span.to_otlp()).unwrap();
    lines(&builder.finish().request).remove(0)
}

#[test]
fn jaeger_tags_decide_the_status() {
    let (code, client) = ("http.status_code", ("span.kind", Tag::Text(b"client")));
    for (tags, expected) in [
        (vec![("error", Tag::Text(b"True"))], "{} Error()"),
        (vec![("error", Tag::Text(b"boom"))], "{error='boom'}"),
        (
            vec![("error", Tag::Bool(false)), (code, Tag::Int(500))],
            "{http.status_code=500}",
        ),
        (
            vec![("otel.status_code", Tag::Text(b"OK")), (code, Tag::Int(500))],
            "} Ok()",
        ),
        (
            vec![(code, Tag::Double(503.0)), ("http.status_message", Tag::Text(b"busy"))],
            "} Error(busy)",
        ),
        (vec![(code, Tag::Text(b"404"))], "{http.status_code='404'}"),
        (
            vec![(code, Tag::Text(b"404")), client],
            "{http.status_code='404'} Error()",
        ),
    ] {
        let tags = tags.into_iter().map(|(key, value)| (key.as_bytes(), value)).collect();
        let line = mapped(&jaeger::Span {
            tags,
            ..Default::default()
        });
        assert!(line.ends_with(expected), "{line}");
    }
}

#[test]
fn the_jaeger_parent_is_the_first_child_of_in_the_same_trace() {
    let references =
        [(9u128, 1u64, false), (0, 2, true), (0, 3, false)].map(|(trace, span, follows_from)| jaeger::Reference {
            trace_id: TraceId(trace.to_be_bytes()),
            span_id: SpanId(span.to_be_bytes()),
            follows_from,
        });
    let links = "link:9/1{opentracing.ref_type='child_of'} link:0/2{opentracing.ref_type='follows_from'}";
    for parent in [3, 2] {
        let line = mapped(&jaeger::Span {
            references: references[..parent].into(),
            ..Default::default()
        });
        assert_eq!(line, format!("{{}} 0/0<{parent} '' Unspecified 0-0 {{}} {links}"));
    }
}

#[test]
fn thrift_may_have_unknown_fields_unknown_tag_types_and_any_order() {
    let tag = |value_type| Struct(vec![(1, Text("k")), (2, I32(value_type)), (3, Text("v")), (6, I64(7))]);
    let (unknown, tags) = ((99, List(vec![tag(0)])), (10, List(vec![tag(9), tag(3)])));
    let span = Struct(vec![
        unknown,
        (3, I64(2)),
        (1, I64(1)),
        (8, I64(5)),
        (9, I64(u64::MAX)),
        tags,
    ]);
    let batch = Struct(vec![(2, List(vec![span])), (1, Struct(vec![(1, Text("shop"))]))]);
    // Field 50: a map from a byte to a set of one bool.
    let map = b"\x0d\0\x32\x03\x0e\0\0\0\x01\x07\x02\0\0\0\x01\x01";
    let binary = jaeger::from_thrift(&[&map[..], &batch.binary()].concat(), 1 << 20).unwrap();
    assert_eq!(
        lines(&binary.request),
        ["{'shop'} 1/2<0 '' Unspecified 5000-5000 {k=7}"]
    );
    assert_eq!(binary.cut, [("unknown_tag_type", 1)]);
    assert_eq!(jaeger::from_datagram(&batch.datagram(), 1 << 20), Ok(binary));
}

#[test]
fn errors_for_malformed_requests_name_the_cause() {
    let nested = |depth| {
        (0..depth)
            .fold(Struct(vec![]), |inner, _| Struct(vec![(9, inner)]))
            .binary()
    };
    assert!(jaeger::from_thrift(&nested(16), 1 << 20).is_ok());
    let cases: [(Converter, &[u8], &str); 8] = [
        (
            jaeger::from_thrift,
            b"\x0c\0\x01\x0b\0\x01\x7f\xff\xff\xff",
            "a length exceeds",
        ),
        (zipkin::from_thrift_v1, b"\x0c\xff\xff\xff\xff", "a length exceeds"),
        (jaeger::from_thrift, &nested(17), "nested deeper than 16"),
        (jaeger::from_thrift, b"\0more", "bytes follow"),
        (
            jaeger::from_datagram,
            b"\x82\x81\x01\x0femitZipkinBatch\0",
            "only the method emitBatch",
        ),
        (zipkin::from_json, &example("zipkin_json/v1"), "/api/v1/spans"),
        (zipkin::from_json_v1, &example("zipkin_json/v2"), "/api/v2/spans"),
        (
            zipkin::from_json,
            br#"["private"]"#,
            "invalid JSON: expected a span at line 1",
        ),
    ];
    for (converter, body, expected) in cases {
        let error = converter(body, 1 << 20).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn every_truncation_is_refused() {
    for (name, send, converter) in ENCODINGS {
        let body = send(&samples(1));
        for length in 1..body.len() {
            assert!(converter(&body[..length], 1 << 20).is_err(), "{name} at {length}");
        }
    }
}

#[test]
fn an_invalid_span_costs_only_itself_in_protobuf_and_thrift() {
    let spans = |id, list| {
        let valid = || Struct(vec![(1, I64(1)), (id, I64(2))]);
        List(vec![
            valid(),
            Struct(vec![(list, List(vec![Struct(vec![]); ITEMS_MAX + 1]))]),
            valid(),
        ])
    };
    let valid = message(&[(1, &[1; 16])]);
    let three = message(&[(1, &valid), (1, b"\x0a\x7f"), (1, &valid)]);
    let cases: [(Converter, Vec<u8>); 4] = [
        (jaeger::from_thrift, Struct(vec![(2, spans(3, 10))]).binary()),
        (jaeger::from_protobuf, message(&[(1, &three)])),
        (zipkin::from_thrift_v1, spans(4, 6).binary()),
        (zipkin::from_protobuf, three.clone()),
    ];
    for (converter, body) in cases {
        let converted = converter(&body, 1 << 20).unwrap();
        assert_eq!(lines(&converted.request).len(), 2);
        assert_eq!(converted.skipped, [("invalid_span", 1)]);
    }
}

#[test]
fn output_and_items_are_bounded() {
    for (name, send, converter) in ENCODINGS {
        assert_eq!(
            converter(&send(&samples(20)), 4096),
            Err(Error::TooLarge { limit: 4096 }),
            "{name}"
        );
    }
    for (count, expected) in [(ITEMS_MAX, None), (ITEMS_MAX + 1, Some(Error::TooManyItems))] {
        let span_with = |field| List(vec![Struct(vec![(field, List(vec![Struct(vec![]); count]))])]);
        let cases: [(Converter, Vec<u8>); 5] = [
            (jaeger::from_thrift, Struct(vec![(2, span_with(6))]).binary()),
            (
                jaeger::from_protobuf,
                message(&[(1, &message(&[(1, &b"\x22\0".repeat(count))]))]),
            ),
            (zipkin::from_thrift_v1, span_with(6).binary()),
            (zipkin::from_protobuf, message(&[(1, &b"\x52\0".repeat(count))])),
            (
                zipkin::from_json,
                format!(r#"[{{"annotations":[{}]}}]"#, vec!["{}"; count].join(",")).into(),
            ),
        ];
        for (converter, body) in cases {
            assert_eq!(converter(&body, usize::MAX).err(), expected);
        }
    }
}

prop_compose! {
    pub(crate) fn sample()(
        (trace_id, id, name) in (1u128.., 1u64.., "(?s).{0,200}"),
        (start, duration) in (1..1u64 << 52, 1..1u64 << 40),
        tags in prop::collection::btree_map("k.{0,8}", ".{0,40}", 0..20),
    ) -> Sample {
        Sample { trace_id, id, parent_id: id / 2, name, start, duration, tags: tags.into_iter().collect() }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn all_encodings_of_a_span_convert_to_the_same_bytes(spans in prop::collection::vec(sample(), 1..4)) {
        let all = ENCODINGS.map(|(_, send, converter)| converter(&send(&spans), 1 << 20).unwrap().request);
        prop_assert!(all.iter().all(|request| *request == all[0]));
        let decoded = Trace::decode(&all[0][..]).unwrap().resource_spans.remove(0).scope_spans.remove(0).spans;
        prop_assert_eq!(decoded.len(), spans.len());
        for (span, sent) in decoded.iter().zip(&spans) {
            prop_assert_eq!(&span.trace_id, &sent.trace_id.to_be_bytes());
            prop_assert_eq!((&span.name, span.attributes.len()), (&sent.name, sent.tags.len()));
            prop_assert_eq!(span.end_time_unix_nano, (sent.start + sent.duration) * 1000);
        }
    }
}

#[test]
fn an_invalid_zipkin_span_costs_only_itself_in_any_encoding() {
    let text = r#"[{"timestamp":"soon"},{"traceId":"1","id":"2","name":"ä"},{"tags":[1]},7]"#;
    let utf16 = Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
    let unmarked = zipkin::from_json(&utf16[2..], 1 << 20).unwrap_err().to_string();
    assert!(unmarked.contains("UTF-16 without a byte order mark"), "{unmarked}");
    for body in [text.into(), format!("\u{feff}{text}").into_bytes(), utf16] {
        let converted = zipkin::from_json(&body, 1 << 20).unwrap();
        assert_eq!(lines(&converted.request), ["{} 1/2<0 'ä' Unspecified 0-0 {}"]);
        assert_eq!(converted.skipped, [("invalid_span", 3)]);
    }
}

#[test]
fn an_odd_number_in_json_costs_no_other_span() {
    let count =
        |converted: compat::Result<compat::ConvertedRequest>| model::otlp::spans(&converted.unwrap().request).count();
    for odd in ["NaN", "-Infinity", "1e999", "18446744073709551616"] {
        let list = format!(r#"[{{"traceId":"1","id":"1","tags":{{"n":{odd}}}}},{{"traceId":"1","id":"2"}}]"#);
        assert_eq!(count(zipkin::from_json(list.as_bytes(), 1 << 20)), 2, "{odd}");
        let span = r#""traceID":"1","spanID":"1","processID":"p","operationName":"a","startTime":1,"duration":1"#;
        let trace =
            format!(r#"{{"processes":{{"p":{{"serviceName":"s"}}}},"spans":[{{{span},"flags":{odd}}},{{{span}}}]}}"#);
        assert_eq!(count(jaeger::from_json_trace(trace.as_bytes(), 1 << 20)), 1, "{odd}");
    }
}

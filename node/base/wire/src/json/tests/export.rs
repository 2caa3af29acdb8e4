//! Tests of the tolerant parser on input that is nearly OTLP/JSON: the spans read, and the warnings.

use super::*;
use crate::ingest::scan;

const SPAN: &str = r#"{"traceId":"0af7651916cd43dd8448eb211c80319c","spanId":"b7ad6b7169203331","name":"x"}"#;

fn request_with(spans: &str) -> String {
    format!(r#"{{"resourceSpans":[{{"scopeSpans":[{{"spans":[{spans}]}}]}}]}}"#)
}

/// The number of spans read, and the warning for the sender.
fn spans_and_warning(text: &[u8]) -> (usize, String) {
    let request = export(text).unwrap();
    let decoded = ExportTraceServiceRequest::decode(&request.message[..]).unwrap();
    let scopes = decoded.resource_spans.iter().flat_map(|r| &r.scope_spans);
    (scopes.map(|scope| scope.spans.len()).sum(), request.note)
}

#[test]
fn a_valid_request_has_no_warning() {
    for text in [
        "{}",
        &request_with(""),
        &request_with(SPAN),
        &request_with(&format!("{SPAN},{SPAN}")),
    ] {
        assert_eq!(spans_and_warning(text.as_bytes()).1, "", "{text}");
    }
    // A newer sender may add unknown fields.
    let newer = request_with(SPAN).replace(r#""name""#, r#""novelty":{"a":[1]},"name""#);
    assert_eq!(spans_and_warning(newer.as_bytes()), (1, String::new()));
}

#[test]
fn a_byte_order_mark_names_the_encoding() {
    let text = request_with(&SPAN.replace("\"x\"", "\"grüße 😀\""));
    let utf16 = |order: fn(u16) -> [u8; 2], mark: &[u8]| {
        let units = text.encode_utf16().flat_map(order);
        mark.iter().copied().chain(units).collect::<Vec<u8>>()
    };
    let files = [
        [b"\xef\xbb\xbf", text.as_bytes(), b"\r\n"].concat(),
        utf16(u16::to_le_bytes, b"\xff\xfe"),
        utf16(u16::to_be_bytes, b"\xfe\xff"),
    ];
    for file in files {
        assert_eq!(export(&file).unwrap(), export(text.as_bytes()).unwrap(), "{file:02x?}");
    }
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let error = export(&utf16(order, b"")).unwrap_err().to_string();
        assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
    }
    for bad in [
        &b"\xef\xbb\xbf"[..],
        b"\xff\xfe",
        b"\xff\xfe{",
        b"\xff\xfe{\0",
        b"\xfe\xff\0{\0",
    ] {
        assert!(export(bad).is_err(), "{bad:02x?}");
    }
}

#[test]
fn snake_case_is_read_and_a_foreign_format_is_refused_by_its_name() {
    let snake_case = request_with(SPAN).replace("Spans", "_spans").replace("Id", "_id");
    assert_eq!(
        export(snake_case.as_bytes()).unwrap(),
        export(request_with(SPAN).as_bytes()).unwrap()
    );
    for (text, name) in [
        (
            r#"{"data":[{"traceID":"1","spans":[{"operationName":"x"}]}]}"#,
            "Jaeger",
        ),
        (
            r#"{"resourceSpans":[{"instrumentationLibrarySpans":[{"spans":[{"name":"x"}]}]}]}"#,
            "before 0.16",
        ),
        (r#"{"resourceMetrics":[]}"#, "these are metrics"),
        (r#"{"traces":[1]}"#, "unknown"),
        (
            r#" [{"traceId":"5af7183fb1d4cf5f","id":"352bff9a74ca9ad2"}] "#,
            "Zipkin",
        ),
    ] {
        let error = export(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
    }
    // Invalid JSON is refused, regardless of how it begins.
    for text in ["[", "[1", "[1,]", "[]x", "[] []", "[]\n{}", r#"{"resource_spans":[}"#] {
        assert!(export(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn a_file_of_the_collector_is_read_line_by_line() {
    let line = request_with(SPAN);
    let (spans, warning) = spans_and_warning(format!("{line}\n{line}\r\n\n{line}\n").as_bytes());
    assert_eq!(
        (spans, warning.as_str()),
        (3, "the body has 3 JSON documents where OTLP has one; all were read")
    );
    for text in [format!("{line}{line}"), format!("{line} {line}"), format!("{line}\nx")] {
        assert!(export(text.as_bytes()).is_err(), "{text}");
    }
}

/// This follows protobuf's rule for a `oneof`, and matches the Collector.
#[test]
fn the_last_member_of_a_oneof_wins() {
    let value = |members: &str| {
        request_with(&SPAN.replace(
            r#""name""#,
            &format!(r#""attributes":[{{"key":"k","value":{members}}}],"name""#),
        ))
    };
    for (members, last) in [
        (r#"{"intValue":1,"stringValue":"a"}"#, r#"{"stringValue":"a"}"#),
        (
            r#"{"arrayValue":{"values":[{"intValue":1,"boolValue":true}]},"doubleValue":1,"intValue":2}"#,
            r#"{"intValue":2}"#,
        ),
    ] {
        let read = export(value(members).as_bytes()).unwrap();
        assert_eq!(read.message, export_request(value(last).as_bytes()).unwrap());
        assert!(
            read.note
                .ends_with("have several members, of which the last one was taken"),
            "{}",
            read.note
        );
    }
}

/// Lone surrogates and invalid UTF-8 reach ingest, which repairs and counts them; nothing else is lost.
#[test]
fn invalid_text_is_repaired_by_ingest() {
    let name = |name: &[u8]| {
        let text = request_with(&SPAN.replace("\"x\"", "\"@\""));
        let at = text.find('@').unwrap();
        let body = [&text.as_bytes()[..at], name, &text.as_bytes()[at + 1..]].concat();
        let message = export_request(&body).unwrap();
        let scanned = scan(&message, &IngestLimits::default(), |_| model::ShardId(0)).unwrap();
        let texts = scanned.outcome().repaired.texts;
        let routed = scanned.into_sub_batches(&model::TenantId::single(), crate::frame::BatchHash(1));
        let contents = routed[0].sub_batch.contents().unwrap();
        let span = contents.spans().next().unwrap().unwrap();
        (Span::decode(span.span).unwrap().name, texts)
    };
    for (sent, kept) in [
        (&br"thank you\ud83d"[..], "thank you\u{fffd}"),
        (br"\ud83dx", "\u{fffd}x"),
        (br"\ud83d\u0041", "\u{fffd}A"),
        (br"\ud83d\n", "\u{fffd}\n"),
        (br"\ude00", "\u{fffd}"),
        (br"\ud83d\ud83d\ude00", "\u{fffd}😀"),
        (b"caf\xe9", "caf\u{fffd}"),
    ] {
        assert_eq!(name(sent), (kept.to_owned(), 1), "{kept}");
    }
    assert_eq!(name(br"\ud83d\ude00"), ("😀".to_owned(), 0));
}

#[test]
fn an_invalid_value_costs_no_span() {
    let between_others =
        |members: &str| request_with(&format!("{SPAN},{},{members}}},{SPAN}", SPAN.trim_end_matches('}')));
    let attribute = |value: &str| format!(r#""attributes":[{{"key":"k","value":{{{value}}}}}]"#);
    let deep = format!(r#""new":{}{}"#, "[".repeat(100_000), "]".repeat(100_000));
    let values = [
        (
            r#""intValue":18446744073709551616"#,
            r#""doubleValue":18446744073709551616"#,
        ),
        (
            r#""intValue":"18446744073709551615""#,
            r#""stringValue":"18446744073709551615""#,
        ),
        (r#""intValue":1.5"#, r#""doubleValue":1.5"#),
        (r#""doubleValue":-Infinity"#, r#""doubleValue":"-Infinity""#),
        (r#""doubleValue":1e999"#, r#""doubleValue":"Infinity""#),
        (r#""stringValue":7"#, r#""intValue":7"#),
        (r#""doubleValue":{"a":[NaN,{}],"b":1}"#, ""),
        (
            r#""arrayValue":{"values":[null,{"intValue":true}]}"#,
            r#""arrayValue":{"values":[{"boolValue":true}]}"#,
        ),
    ];
    let fields = [
        r#""kind":"CLIENT""#,
        r#""flags":-1"#,
        r#""events":[7]"#,
        r#""name":"x""#,
        &deep,
    ];
    let values = values.map(|(sent, kept)| (attribute(sent), attribute(kept)));
    for (sent, kept) in values
        .into_iter()
        .chain(fields.map(|sent| (sent.to_owned(), r#""kind":0"#.to_owned())))
    {
        let [read, expected] = [&sent, &kept].map(|members| export(between_others(members).as_bytes()).unwrap());
        assert_eq!(canonical(&read.message), canonical(&expected.message), "{sent:.80}");
        assert!(
            read.note.starts_with("invalid values") && expected.note.is_empty(),
            "{sent:.80}"
        );
    }
    for broken in [r#""kind":[1,]"#, r#""kind":{"a"}"#, r#""kind":[}"#, r#""kind":Nan"#] {
        assert!(export(between_others(broken).as_bytes()).is_err(), "{broken}");
    }
}

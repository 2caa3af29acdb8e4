//! Tests of the formats, encodings and archives in which people save traces.

use std::cell::Cell;
use std::io::{Read, Write as _};

use migrate::saved::{Item, read};
use model::otlp;
use model::proto::Malformed;
use proptest::prelude::*;
use serde_json::{Value, json};
use test_spans::json::{attribute, traces};
use wire::json::Dialect;
use wire::tempopb::table;

const TRACE: &str = "00000000000000000000000000000abc";
/// The span of every sample: trace id, span id, name, start, end, service.
const SPAN: &str = "00000000000000000000000000000abc 00000000000000de gét 1700000000000001000 1700000000002501000 shop";

fn resource() -> Value {
    json!({"attributes": [attribute("service.name", "shop")]})
}

fn sample_span() -> Value {
    json!({"traceId": TRACE, "spanId": "00000000000000de", "name": "gét",
        "startTimeUnixNano": "1700000000000001000", "endTimeUnixNano": "1700000000002501000"})
}

fn otlp_json() -> Value {
    traces("shop", &[sample_span()])
}

fn protobuf() -> Vec<u8> {
    wire::json::export_request(otlp_json().to_string().as_bytes()).unwrap()
}

fn zipkin() -> Value {
    json!({"traceId": "0000000000000abc", "id": "de", "name": "gét", "timestamp": 1_700_000_000_000_001_u64,
        "duration": 2500, "localEndpoint": {"serviceName": "shop"}})
}

fn jaeger() -> Value {
    json!({"traceID": "abc", "warnings": null, "processes": {"p1": {"serviceName": "shop", "tags": []}}, "spans": [
        {"traceID": "abc", "spanID": "de", "operationName": "gét", "references": [], "processID": "p1",
         "startTime": 1_700_000_000_000_001.2, "duration": 2499.9999999, "tags": [{"key": "n", "value": 7}]}]})
}

/// Keys are sorted, so the resource follows its spans.
fn grafana() -> Value {
    let values =
        json!([{"key": "huge", "value": {"intValue": 1e30}}, {"key": "map", "value": {"stringValue": {"a": 1}}}]);
    json!({"batches": [{"resource": resource(), "instrumentationLibrarySpans": [{"instrumentationLibrary": {"name": "lib"}, "spans": [
        {"traceId": TRACE, "spanId": "de", "parentSpanId": "", "name": "gét", "kind": "SPAN_KIND_SERVER", "attributes": values,
         "startTimeUnixNano": 1_700_000_000_000_001_000_u64, "endTimeUnixNano": 1_700_000_000_002_501_000_u64,
         "status": {"code": 2, "message": ""}, "links": [{"traceId": "00000000000000aa", "spanId": "00000000000000bb"}]}]}]}]})
}

fn python_console() -> Value {
    json!({"name": "gét", "context": {"trace_id": format!("0x{TRACE}"), "span_id": "0x00000000000000de", "trace_state": "[]"},
        "kind": "SpanKind.SERVER", "parent_id": null, "status": {"status_code": "ERROR", "description": "no"},
        "start_time": "2023-11-14T22:13:20.000001Z", "end_time": "2023-11-14T22:13:20.002501Z",
        "attributes": {"n": 1, "list": ["a"]}, "events": [{"name": "e", "timestamp": "2023-11-14T22:13:20Z", "attributes": {}}],
        "links": [], "resource": {"attributes": {"service.name": "shop"}, "schema_url": ""}})
}

fn go_console() -> Value {
    json!({"Name": "gét", "SpanContext": {"TraceID": TRACE, "SpanID": "00000000000000de", "TraceState": ""}, "SpanKind": 2,
        "Parent": {"TraceID": "0".repeat(32), "SpanID": "0".repeat(16)}, "Status": {"Code": "Unset", "Description": ""},
        "StartTime": "2023-11-14T23:13:20.000001+01:00", "EndTime": "2023-11-14T23:13:20.002501+01:00", "Events": null,
        "Resource": [{"Key": "service.name", "Value": {"Type": "STRING", "Value": "shop"}}]})
}

fn samples() -> Vec<Value> {
    let mut tempo = Vec::new();
    wire::json::write(&table::TRACE_V1, &protobuf(), Dialect::Tempo, &mut tempo).unwrap();
    let tempo: Value = serde_json::from_slice(&tempo).unwrap();
    let mut snake_case = tempo.to_string().replace("batches", "resource_spans");
    for (camel, snake) in [
        ("scopeS", "scope_s"),
        ("Id\"", "_id\""),
        ("TimeUnixNano", "_time_unix_nano"),
        ("gV", "g_v"),
    ] {
        snake_case = snake_case.replace(camel, snake);
    }
    let endpoint = json!({"serviceName": "shop"});
    let v1 = json!({"traceId": "abc", "id": "de", "name": "gét", "timestamp": 1_700_000_000_000_001_u64, "duration": 2500,
        "binaryAnnotations": [{"key": "lc", "value": "", "endpoint": endpoint}]});
    vec![
        python_console(),
        go_console(),
        otlp_json()["resourceSpans"][0].clone(),
        otlp_json(),
        json!({"result": otlp_json()}),
        json!({"trace": {"resourceSpans": tempo["batches"]}, "metrics": {"inspectedBytes": "1"}}),
        tempo,
        serde_json::from_str(&snake_case).unwrap(),
        grafana(),
        json!({"data": [jaeger()], "total": 0, "limit": 0, "offset": 0, "errors": null}),
        jaeger(),
        json!([zipkin()]),
        json!([[zipkin()]]),
        json!([v1]),
    ]
}

/// The spans as one message, and the problems.
fn items(mut file: &[u8]) -> (Vec<u8>, Vec<String>) {
    let (mut spans, mut problems) = (Vec::new(), Vec::new());
    read(&mut file, 1 << 24, &mut |item| {
        match item {
            Item::Spans(message) => spans.extend(message),
            Item::Problem(problem) => problems.push(problem),
        }
        true
    });
    (spans, problems)
}

fn as_json(message: &[u8]) -> Value {
    let mut text = Vec::new();
    wire::json::write(&table::TRACE, message, Dialect::Otlp, &mut text).unwrap();
    serde_json::from_slice(&text).unwrap()
}

/// A line like [`SPAN`] for each span, then the problems.
fn lines(file: &[u8]) -> Vec<String> {
    let (message, problems) = items(file);
    let mut lines = Vec::new();
    for resource in as_json(&message)["resourceSpans"].as_array().into_iter().flatten() {
        let service = resource["resource"]["attributes"][0]["value"]["stringValue"]
            .as_str()
            .unwrap();
        for span in resource["scopeSpans"][0]["spans"].as_array().unwrap() {
            let fields = ["traceId", "spanId", "name", "startTimeUnixNano", "endTimeUnixNano"];
            lines.push(format!(
                "{} {service}",
                fields.map(|field| span[field].as_str().unwrap()).join(" ")
            ));
        }
    }
    [lines, problems].concat()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u32).to_be_bytes(), message].concat()
}

/// With the sizes after the contents, as macOS writes it.
fn zip(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (name, contents) in members {
        let gzip = gzip(contents);
        let (deflated, trailer) = gzip[10..].split_at(gzip.len() - 18);
        archive.extend(b"PK\x03\x04\x14\0\x08\0\x08\0");
        archive.extend([&[0; 16][..], &[name.len() as u8, 0, 0, 0], name.as_bytes(), deflated].concat());
        archive.extend(
            [
                b"PK\x07\x08",
                &trailer[..4],
                &(deflated.len() as u32).to_le_bytes(),
                &trailer[4..],
            ]
            .concat(),
        );
    }
    [&archive[..], b"PK\x01\x02"].concat()
}

fn tar(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, contents) in members {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        archive.append_data(&mut header, name, *contents).unwrap();
    }
    archive.into_inner().unwrap()
}

/// Ways to save the same text.
fn encodings(text: &str) -> Vec<Vec<u8>> {
    let utf16 = |unit: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect();
    let members = [("__MACOSX/._t.json", &b"\0\x05"[..]), ("t.json", text.as_bytes())];
    vec![
        text.into(),
        format!("\u{feff}{}\r\n", text.replace('\n', "\r\n")).into(),
        format!("\n\n{text}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        gzip(text.as_bytes()),
        zstd::encode_all(text.as_bytes(), 1).unwrap(),
        framed(&zstd::encode_all(text.as_bytes(), 1).unwrap()),
        zip(&members),
        gzip(&tar(&members)),
    ]
}

#[test]
fn every_format_gives_the_same_span_however_it_is_saved() {
    for sample in samples() {
        for (number, file) in [format!("{sample}"), format!("{sample:#}")]
            .iter()
            .flat_map(|text| encodings(text))
            .enumerate()
        {
            assert_eq!(lines(&file), [SPAN], "encoding {number} of {sample}");
        }
    }
    for file in [
        protobuf(),
        framed(&protobuf()),
        gzip(&framed(&protobuf())),
        framed(&zstd::encode_all(&*protobuf(), 1).unwrap()),
    ] {
        assert_eq!(lines(&file), [SPAN]);
    }
    let all: Vec<String> = samples().iter().map(Value::to_string).collect();
    assert_eq!(lines(all.join("\n").as_bytes()), vec![SPAN; all.len()]);
}

#[test]
fn grafanas_loose_values_keep_their_meaning() {
    let converted =
        |sample: Value| as_json(&items(sample.to_string().as_bytes()).0)["resourceSpans"][0]["scopeSpans"][0].take();
    let scope = converted(grafana());
    let span = &scope["spans"][0];
    assert_eq!(
        (&scope["scope"]["name"], &span["kind"], &span["status"]["code"]),
        (&json!("lib"), &json!(2), &json!(2))
    );
    assert_eq!(span["attributes"][0]["value"]["doubleValue"].as_f64(), Some(1e30));
    assert_eq!(span["attributes"][1]["value"]["stringValue"], r#"{"a":1}"#);
    assert_eq!(span["links"][0]["traceId"], format!("{:032x}", 0xaa));
    assert_eq!(
        converted(jaeger())["spans"][0]["attributes"][0]["value"],
        json!({"intValue": "7"})
    );
}

#[test]
fn xray_segments_are_read_from_the_query_api_and_alone() {
    let segment = r#"{"id":"00000000000000de","name":"shop","trace_id":"1-00000000-000000000000000000000abc",
        "start_time":1.700000000000001E9,"end_time":1700000000.002501}"#;
    let saved = json!({"Traces": [{"Id": "1", "LimitExceeded": false, "Segments": [{"Id": "de", "Document": segment}]}],
        "UnprocessedTraceIds": []});
    for file in [format!("{saved:#}"), segment.to_owned()] {
        assert_eq!(lines(file.as_bytes()), [SPAN.replace("gét", "shop")]);
    }
}

#[test]
fn what_is_left_out_is_reported_and_costs_nothing_else() {
    let line = otlp_json().to_string();
    let mut bad_span = otlp_json();
    bad_span["resourceSpans"][0]["scopeSpans"][0]["spans"] = json!([{"traceId": "no id"}, sample_span()]);
    let mut damaged = zip(&[("t.json", line.as_bytes())]);
    let at = damaged.len() - 16;
    damaged[at] ^= 1;
    let cases: [(Vec<u8>, usize, &str); 15] = [
        (
            format!("{line}\n{}\n{line}", &line[..40]).into(),
            2,
            "line 2: the JSON is cut short",
        ),
        (
            format!("1,\"startTimeUnixNano\":2}}\n{line}").into(),
            1,
            "line 1: this is not JSON",
        ),
        (bad_span.to_string().into(), 1, "line 1: invalid"),
        (
            json!({"trace": otlp_json(), "status": "PARTIAL", "message": "too large"})
                .to_string()
                .into(),
            1,
            "incomplete: too large",
        ),
        (
            json!({"data": [jaeger()], "errors": [{"msg": "gone"}]})
                .to_string()
                .into(),
            1,
            "gone",
        ),
        (
            br#"{"Traces":[],"UnprocessedTraceIds":["1-a"]}"#.into(),
            0,
            "UnprocessedTraceIds",
        ),
        (
            br#"{"traces":[{"traceID":"abc"}]}"#.into(),
            0,
            "an object without spans",
        ),
        (Vec::new(), 0, "no spans were found"),
        (
            [framed(&protobuf()), framed(&protobuf())[..20].into()].concat(),
            1,
            "cut short",
        ),
        (gzip(line.as_bytes())[..40].into(), 0, "cannot decompress"),
        (gzip(&vec![b' '; 1 << 25]), 0, "too large when decompressed: more than "),
        (damaged, 1, "checksum"),
        (
            tar(&[("README", b"hello"), ("t.json", line.as_bytes())]),
            1,
            "README: line 1",
        ),
        (
            line.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            0,
            "UTF-16 without a byte order mark",
        ),
        (b"BZh91AY".into(), 0, "bzip2 is not supported"),
    ];
    for (file, spans, problem) in cases {
        let lines = lines(&file);
        assert!(
            lines.len() == spans + 1 && lines[..spans] == vec![SPAN; spans] && lines[spans].contains(problem),
            "{problem}: {lines:?}"
        );
    }
}

#[test]
fn a_tar_archive_that_is_cut_or_damaged_is_reported() {
    let archive = tar(&[(&"long/".repeat(30)[..149], &protobuf()), ("second", &protobuf())]);
    assert_eq!(lines(&archive), [SPAN; 2]);
    // The long name and the first member take two blocks each.
    let second = 4 * 512;
    let cut = lines(&archive[..second]);
    assert!(
        cut.len() == 2 && cut[0] == SPAN && cut[1].contains("cut short"),
        "{cut:?}"
    );
    // In the name, and in the checksum, which the error quotes.
    for at in [second, second + 148] {
        let mut damaged = archive.clone();
        damaged[at] = 0x1b;
        let lines = lines(&damaged);
        assert!(
            lines.len() == 2 && lines[1].contains("cannot read the tar archive"),
            "{lines:?}"
        );
        assert!(!lines[1].contains('\x1b'), "{lines:?}");
    }
}

#[test]
fn json_with_too_many_values_is_left_out_before_it_is_parsed() {
    let mut console = python_console();
    console["attributes"]["list"] = json!(vec![0; 65_536]);
    let mut jaeger = jaeger();
    jaeger["spans"][0]["logs"] = json!(vec![0; 1 << 20]);
    let xray = json!({"id": "de", "trace_id": "1-6553f100-000102030405060708090a0b", "user": vec![0; 1 << 18]});
    let nested = (0..17).fold(otlp_json(), |inner, _| json!([inner]));
    for (document, problem) in [
        (console, "more than 65536 values"),
        (jaeger, "more than 1048576 values"),
        (xray, "more than 262144 values"),
        (nested, "nested deeper than 16"),
    ] {
        let lines = lines(format!("{document}\n{}", otlp_json()).as_bytes());
        assert!(
            lines.len() == 2 && lines[0] == SPAN && lines[1].contains(problem),
            "{problem}: {lines:?}"
        );
    }
}

#[test]
fn console_output_is_read_as_it_is_printed() {
    let java = otlp_json()["resourceSpans"][0].to_string();
    let log = [
        "Jan 31, 2026 1:00:00 PM LoggerJsonWriter write\n".repeat(200),
        format!("INFO: {java}"),
        format!("[otel.javaagent 2026-01-31] [worker-1] INFO {{\"user\":1}} Exporter - {java} \x1b[0m"),
        format!("INFO: {}", json!({"resource": resource(), "scopeMetrics": []})),
        format!("INFO: {}", json!({"resource": resource(), "scopeLogs": []})),
        format!("app-1 | {}", go_console()),
        format!("{:#}", python_console()),
    ]
    .join("\r\n");
    assert_eq!(lines(log.as_bytes()), [SPAN; 4]);
    for prefix in ["", "INFO: "] {
        let cut = lines(format!("{prefix}{}\nINFO: {java}", &java[..20]).as_bytes());
        assert!(
            cut.len() == 2 && cut[0] == SPAN && cut[1].contains("line 1: the JSON is cut short"),
            "{cut:?}"
        );
    }
    let python = python_console()
        .to_string()
        .replace(r#"["a"]"#, r#"[NaN,-Infinity,"NaN"]"#);
    let values = json!([{"doubleValue": "NaN"}, {"doubleValue": "-Infinity"}, {"stringValue": "NaN"}]);
    assert!(
        as_json(&items(python.as_bytes()).0)
            .to_string()
            .contains(&values.to_string())
    );
    let odd = java.replace(r#""shop"}}"#, r#""shop"}},{"key":"k","value":{"doubleValue":{}}}"#);
    assert_eq!(lines(odd.as_bytes()), [SPAN]);
}

/// An endless file: a start, then one element again and again.
struct Endless<'a> {
    start: &'a [u8],
    element: &'a [u8],
    read: &'a Cell<usize>,
}

impl Read for Endless<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.start.is_empty() {
            self.start = self.element;
        }
        let length = self.start.read(buffer)?;
        self.read.set(self.read.get() + length);
        Ok(length)
    }
}

#[test]
fn spans_are_passed_on_before_their_document_ends() {
    for (start, element) in [
        (r#"{"resourceSpans":["#, otlp_json()["resourceSpans"][0].take()),
        (r#"{"data":["#, jaeger()),
        ("[[", zipkin()),
    ] {
        let (element, bytes, mut first) = (format!("{element},"), Cell::new(0), None);
        let mut file = Endless {
            start: start.as_bytes(),
            element: element.as_bytes(),
            read: &bytes,
        };
        read(&mut file, 0, &mut |item| first.replace(item).is_some());
        assert!(
            matches!(first, Some(Item::Spans(_))) && bytes.get() < 1 << 17,
            "{start}: {}",
            bytes.get()
        );
    }
}

/// The start of a resource and its first scope, whose 700 spans are more than memory holds.
fn large_resource() -> String {
    let mut large = sample_span();
    large["traceState"] = json!("x".repeat(100_000));
    format!(
        r#"{{"resourceSpans":[{{"resource":{},"scopeSpans":[{{"spans":[{}"#,
        resource(),
        vec![large.to_string(); 700].join(",")
    )
}

#[test]
fn scopes_and_schema_urls_reach_all_the_spans_that_they_follow() {
    let second = json!({"spans": [sample_span()], "scope": {"name": "second-lib"}});
    let file = large_resource()
        + &format!(
            r#"],"scope":{{"name":"first-lib"}},"schemaUrl":"first-url"}},{second}],"schemaUrl":"outer-url"}}]}}"#
        );
    let mut counts = std::collections::BTreeMap::<_, usize>::new();
    read(&mut file.as_bytes(), 0, &mut |item| {
        let Item::Spans(message) = item else { panic!("{item:?}") };
        let resource = &as_json(&message)["resourceSpans"][0];
        for scope in resource["scopeSpans"].as_array().unwrap() {
            let texts = [&resource["schemaUrl"], &scope["scope"]["name"], &scope["schemaUrl"]];
            let key = texts.map(|text| text.as_str().unwrap_or_default()).join(" ");
            *counts.entry(key).or_default() += scope["spans"].as_array().unwrap().len();
        }
        true
    });
    assert_eq!(
        json!(counts),
        json!({"outer-url first-lib first-url": 700, "outer-url second-lib ": 1})
    );
}

#[test]
fn a_node_spills_nothing_and_reports_the_rest_of_a_large_resource() {
    let (mut count, mut problems) = (0, Vec::new());
    migrate::saved::read_until(&mut large_resource().as_bytes(), 0, &|| false, &mut |item| {
        match item {
            Item::Spans(message) => count += otlp::spans(&message).count(),
            Item::Problem(problem) => problems.push(problem),
        }
        true
    });
    assert!((600..700).contains(&count), "{count}");
    assert_eq!(problems, ["one resource has too many spans"]);
}

proptest! {
    #[test]
    fn a_file_that_is_cut_anywhere_gives_its_span_or_a_problem(sample in 0..11_usize, encoding in 0..10_usize, share in 0.0..1.0) {
        let file = encodings(&format!("{:#}", samples()[sample])).swap_remove(encoding);
        let (message, problems) = items(&file[..(file.len() as f64 * share) as usize]);
        let names: Vec<_> = otlp::spans(&message).map(|span| otlp::read_span(span?, |_| Ok::<_, Malformed>(())).map(|span| span.name)).collect();
        prop_assert!(names == [Ok("gét".as_bytes())] || (names.is_empty() && !problems.is_empty()), "{problems:?}");
    }
}

#[test]
fn saved_file() {
    crate::replay::replay("saved_file", migrate::fuzzing::saved_file, 5_000, || {
        let texts = samples().into_iter().map(|sample| sample.to_string().into_bytes());
        let archives = [
            zip(&[("t", &protobuf())]),
            tar(&[("t", &framed(&protobuf()))]),
            gzip(&protobuf()),
        ];
        texts.chain(archives).collect()
    });
}

#[test]
fn a_large_resource_is_not_repeated_for_each_scope() {
    let span = r#"{"traceId":"0af7651916cd43dd8448eb211c80319c","spanId":"b7ad6b7169203331"}"#;
    let scopes = [format!(r#"{{"spans":[{span}]}}"#), r#"{"spans":[null]}"#.to_owned()].join(",");
    let file = format!(
        r#"{{"resourceSpans":[{{"resource":{{"attributes":[{{"key":"k","value":{{"stringValue":"{}"}}}}]}},"scopeSpans":[{}]}}]}}"#,
        "x".repeat(1 << 20),
        vec![scopes; 200].join(",")
    );
    let mut messages = Vec::new();
    read(&mut file.as_bytes(), 0, &mut |item| {
        let Item::Spans(message) = item else { panic!("{item:?}") };
        messages.push(otlp::spans(&message).count());
        true
    });
    assert_eq!(messages, [200]);
}

#[test]
fn a_cancelled_read_stops_within_a_compressed_file() {
    let file = zstd::encode_all(&vec![b' '; 8 << 20][..], 1).unwrap();
    let (asked, mut items) = (Cell::new(0), Vec::new());
    let is_cancelled = || asked.replace(asked.get() + 1) >= 20;
    migrate::saved::read_until(&mut file.as_slice(), u64::MAX, &is_cancelled, &mut |item| {
        items.push(item);
        true
    });
    assert_eq!(items, [Item::Problem("reading was cancelled".to_owned())]);
}

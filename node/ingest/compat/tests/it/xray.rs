//! Tests of the conversion of X-Ray segment documents to spans.

use compat::xray::{from_datagram, from_request};
use compat::{ConvertedRequest, Error, Result};
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::json::Dialect;
use wire::tempopb::table;

const HEADER: &str = "{\"format\":\"json\",\"version\":1}\n";
const TRACE: &str = "1-6553f100-000102030405060708090a0b";

fn segment(members: Value) -> Value {
    let mut segment = json!({"name": "shop", "id": "aa", "trace_id": TRACE, "start_time": 1, "end_time": 2});
    segment
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    segment
}

fn convert(document: impl std::fmt::Display) -> Result<ConvertedRequest> {
    from_datagram(format!("{HEADER}{document}").as_bytes(), 1 << 20)
}

/// The resource's attributes and the spans in OTLP/JSON, with every attribute list as an object.
fn otlp(document: impl std::fmt::Display) -> (Value, Value) {
    fn simplify(value: &Value) -> Value {
        let pair = |pair: &Value| {
            let (kind, value) = pair["value"].as_object().unwrap().iter().next().unwrap();
            let value = if kind == "intValue" {
                value.as_str().unwrap().parse().unwrap()
            } else {
                value.clone()
            };
            (pair["key"].as_str().unwrap().to_owned(), value)
        };
        match value {
            Value::Array(pairs) if value[0]["key"].is_string() => pairs.iter().map(pair).collect(),
            Value::Array(items) => items.iter().map(simplify).collect(),
            Value::Object(members) => members
                .iter()
                .map(|(name, value)| (name.clone(), simplify(value)))
                .collect(),
            scalar => scalar.clone(),
        }
    }
    let mut text = Vec::new();
    wire::json::write(
        &table::TRACE,
        &convert(document).unwrap().request,
        Dialect::Otlp,
        &mut text,
    )
    .unwrap();
    let group = &simplify(&serde_json::from_slice(&text).unwrap())["resourceSpans"][0];
    (
        group["resource"]["attributes"].clone(),
        group["scopeSpans"][0]["spans"].clone(),
    )
}

#[test]
fn a_segment_and_its_subsegment_become_two_spans() {
    let (resource, spans) = otlp(
        r#"{"name":"shop","id":"00000000000000aa","trace_id":"1-6553f100-000102030405060708090a0b","start_time":1700000000.000001,
        "end_time":1.7000000000025E9,"fault":true,"http":{"response":{"status":500}},"annotations":{"n":1},"subsegments":[
        {"id":"00000000000000bb","name":"db","namespace":"remote","start_time":1700000000.001,"end_time":1700000000.002,
        "fault":true,"cause":{"exceptions":[{"type":"E","message":"boom"}]}}]}"#,
    );
    let trace = "6553f100000102030405060708090a0b";
    let expected = json!([
        {"traceId": trace, "spanId": "00000000000000aa", "name": "shop", "kind": 2, "status": {"code": 2},
         "startTimeUnixNano": "1700000000000001000", "endTimeUnixNano": "1700000000002500000",
         "attributes": {"aws.xray.fault": true, "http.response.status_code": 500, "n": 1}},
        {"traceId": trace, "spanId": "00000000000000bb", "parentSpanId": "00000000000000aa", "name": "db", "kind": 3,
         "startTimeUnixNano": "1700000000001000000", "endTimeUnixNano": "1700000000002000000",
         "status": {"code": 2, "message": "boom"}, "attributes": {"aws.xray.fault": true, "peer.service": "db"},
         "events": [{"timeUnixNano": "1700000000002000000", "name": "exception",
                     "attributes": {"exception.type": "E", "exception.message": "boom"}}]},
    ]);
    assert_eq!((resource, spans), (json!({"service.name": "shop"}), expected));
}

#[test]
fn members_get_the_names_of_the_semantic_conventions() {
    let (resource, spans) = otlp(segment(json!({
        "origin": "AWS::EC2::Instance", "user": "u1", "metadata": {"debug": {"a": [1]}}, "unknown": [{}],
        "aws": {"account_id": "1", "ec2": {"instance_id": "i-1", "ami_id": "ami-1"}, "retries": 2},
        "http": {"request": {"method": "GET"}, "response": {"content_length": "12"}},
        "sql": {"url": "jdbc:postgresql://me:secret@db:5432/shop", "sanitized_query": "SELECT ?"},
        "cause": {"exceptions": [{"stack": [{"label": "f", "path": "a.py", "line": 3}, {"label": "g", "path": "b.py"}]}]},
        "links": [{"trace_id": TRACE, "id": "cc", "attributes": {"ratio": 0.5}}],
    })));
    let expected = json!({"service.name": "shop", "aws.xray.origin": "AWS::EC2::Instance", "cloud.provider": "aws",
        "cloud.account.id": "1", "host.id": "i-1"});
    assert_eq!(resource, expected);
    let expected = json!({"http.request.method": "GET", "http.response.body.size": 12, "db.query.text": "SELECT ?",
        "server.address": "db", "enduser.id": "u1", "aws.ec2.ami_id": "ami-1", "aws.retries": 2,
        "aws.xray.metadata.debug": r#"{"a":[1]}"#});
    assert_eq!(spans[0]["attributes"], expected);
    assert_eq!(
        spans[0]["events"][0]["attributes"],
        json!({"exception.stacktrace": "at f (a.py:3)\nat g (b.py)"})
    );
    assert_eq!(spans[0]["links"][0]["attributes"], json!({"ratio": 0.5}));
}

#[test]
fn a_call_names_the_aws_service_or_the_host() {
    let peer = |mut members: Value| {
        members["type"] = "subsegment".into();
        otlp(segment(members)).1[0]["attributes"]["peer.service"].clone()
    };
    assert_eq!(peer(json!({"namespace": "aws", "name": "DynamoDB"})), "DynamoDB");
    let http = json!({"request": {"url": "https://me:secret@pay.example:8443/charge?id=1"}});
    assert_eq!(peer(json!({"namespace": "remote", "http": http})), "pay.example");
    assert_eq!(
        peer(json!({"namespace": "remote", "name": "http://pay.example/1"})),
        "pay.example"
    );
    assert!(peer(json!({"namespace": "local", "name": "work"})).is_null());
}

#[test]
fn a_client_error_fails_the_caller_and_not_the_server() {
    let http = |status| json!({"response": {"status": status}});
    let cause = json!({"exceptions": [{"message": "no"}]});
    for (members, has_failed) in [
        (json!({"error": true}), false),
        (json!({"error": true, "http": http(404), "cause": cause}), false),
        (json!({"error": true, "throttle": true, "http": http(429)}), false),
        (
            json!({"error": true, "http": http(404), "type": "subsegment", "namespace": "remote"}),
            true,
        ),
        (json!({"error": true, "cause": cause}), true),
        (json!({"error": true, "http": http(500)}), true),
        (json!({"error": true, "fault": true, "http": http(404)}), true),
    ] {
        let span = &otlp(segment(members)).1[0];
        assert_eq!(span["status"]["code"] == 2, has_failed, "{span}");
        assert_eq!(span["attributes"]["aws.xray.error"], true);
    }
}

#[test]
fn only_the_host_of_a_connection_string_is_kept() {
    let attributes = |text| otlp(segment(json!({"sql": {"connection_string": text}}))).1[0]["attributes"].clone();
    for text in [
        "Data Source=db;Initial Catalog=shop",
        r"Password=a@b; server = tcp:db\main,1433",
        "host=db password=secret",
        "jdbc:sqlserver://db:1433;password=secret",
    ] {
        assert_eq!(attributes(text), json!({"server.address": "db"}), "{text}");
    }
    assert!(attributes("Password=secret").is_null());
}

#[test]
fn a_subsegment_sent_alone_has_a_parent_and_is_marked() {
    let (resource, spans) = otlp(segment(
        json!({"type": "subsegment", "parent_id": "1", "namespace": "local"}),
    ));
    assert_eq!(
        json!([resource, spans[0]["kind"], spans[0]["parentSpanId"]]),
        json!([{"aws.xray.streamed": true}, 1, "0000000000000001"])
    );
}

#[test]
fn an_open_part_has_no_end_and_an_invalid_one_costs_only_itself() {
    let below = |mut members: Value, name: &str| {
        members["subsegments"] = json!([segment(json!({"name": name}))]);
        segment(members)
    };
    let parts = json!([
        below(json!({"in_progress": true, "end_time": null}), "below open"),
        below(json!({"start_time": "soon"}), "below invalid"),
        7,
        segment(json!({"name": "cut HALF", "subsegments": {}, "metadata": {"ratio": "NAN"}})),
    ]);
    let document = segment(json!({"in_progress": true, "subsegments": parts})).to_string();
    let document = document.replace("HALF", "\\ud83d").replace("\"NAN\"", "NaN");
    let (_, spans) = otlp(&document);
    let spans = spans.as_array().unwrap().iter();
    let (open, ended): (Vec<_>, Vec<_>) = spans.partition(|span| span.get("endTimeUnixNano").is_none());
    let names = Vec::from_iter(ended.iter().map(|span| &span["name"]));
    assert_eq!(json!(names), json!(["below open", "below invalid", "cut \u{fffd}"]));
    assert_eq!(open.len(), 2);
    let converted = convert(&document).unwrap();
    assert_eq!(converted.skipped, [("invalid_segment", 3)]);
    let request = format!("\u{feff}{}", json!({"TraceSegmentDocuments": [document]}));
    assert_eq!(from_request(request.as_bytes(), 1 << 20), Ok((converted, Vec::new())));
}

#[test]
fn a_number_out_of_range_costs_no_segment() {
    let document = segment(json!({"annotations": {"n": 1, "odd": "ODD"}, "subsegments": [segment(json!({}))]}));
    let (_, spans) = otlp(document.to_string().replace("\"ODD\"", "1e999"));
    assert_eq!(
        json!([spans[0]["attributes"], spans[1]["name"]]),
        json!([{"n": 1, "odd": "1e999"}, "shop"])
    );
    let request = json!({"TraceSegmentDocuments": [null, document.to_string()]}).to_string();
    let (converted, unprocessed) = from_request(request.as_bytes(), 1 << 20).unwrap();
    assert_eq!(
        (converted.request, unprocessed.len()),
        (convert(document).unwrap().request, 1)
    );
}

#[test]
fn invalid_and_oversized_documents_are_refused() {
    let nested = |depth| (0..depth).fold(segment(json!({})), |inner, _| segment(json!({"subsegments": [inner]})));
    assert_eq!(convert(nested(64)).unwrap().skipped, []);
    assert_eq!(convert(nested(66)).unwrap().skipped, [("invalid_segment", 1)]);
    for (document, message) in [
        (segment(json!({"user": "u".repeat(256 << 10)})), "larger than"),
        (segment(json!({"trace_id": "1-0-1"})), "trace_id is"),
        (segment(json!({"id": "0"})), "id is"),
        (segment(json!({"start_time": -1})), "start_time is"),
        (segment(json!({"end_time": 1e30})), "end_time is"),
    ] {
        assert!(
            convert(document).unwrap_err().to_string().contains(message),
            "{message}"
        );
    }
    for header in ["", "{\"format\":\"json\",\"version\":2}\n"] {
        assert!(from_datagram(format!("{header}{}", nested(0)).as_bytes(), 1 << 20).is_err());
    }
    let request = |document: String, count| json!({"TraceSegmentDocuments": vec![document; count]}).to_string();
    let error = from_request(request(String::new(), 10_001).as_bytes(), 1 << 20).unwrap_err();
    assert!(error.to_string().contains("at most 10000 documents"), "{error}");
    assert_eq!(
        from_request(request(nested(0).to_string(), 100).as_bytes(), 1000),
        Err(Error::TooLarge { limit: 1000 })
    );
}

#[test]
fn subsegments_find_their_parent_around_unreadable_ones() {
    let times = r#""start_time":1,"end_time":2"#;
    let document = format!(
        r#"{{ "subsegments" : [
            {{"subs\u0065gments":[ 7 , {{"id":"c",{times}}} ], "id":"b",{times}}} ,
            {{"id":"d",{times},"name":1e999,"subsegments":[{{"id":"e",{times}}}]}},
            {{"subsegments":[{{"id":"f",{times},"subsegments":{{}}}}]}}
        ] , "id":"a","trace_id":"{TRACE}",{times} }} "#
    );
    assert_eq!(convert(&document).unwrap().skipped, [("invalid_segment", 4)]);
    let (_, spans) = otlp(&document);
    let last_digit = |id: &Value| id.as_str().map_or("", |id| &id[15..]).to_owned();
    let edges = spans.as_array().unwrap().iter();
    let edges = edges.map(|span| format!("{}>{}", last_digit(&span["parentSpanId"]), last_digit(&span["spanId"])));
    assert_eq!(Vec::from_iter(edges), [">a", "a>b", "b>c", "a>f"]);
}

proptest! {
    #[test]
    fn times_are_exact_wherever_the_decimal_point_is(nanos in 1_000_000_000_000_000_000..u64::MAX, point in 1..19usize) {
        let digits = nanos.to_string();
        let (whole, fraction) = digits.split_at(point);
        let text = format!("{whole}.{fraction}9E{:+}", fraction.len() as i64 - 9);
        let (_, spans) = otlp(segment(json!({"start_time": "T"})).to_string().replace("\"T\"", &text));
        prop_assert_eq!(&spans[0]["startTimeUnixNano"], &json!(digits));
    }
}

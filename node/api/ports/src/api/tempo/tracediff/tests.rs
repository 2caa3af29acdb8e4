//! Tests the diff documents for pairs of traces.

use serde_json::{Value, json};
use test_spans::tempo::{MILLI, attribute, failed, span, text, trace, with};
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value as Any;
use wire::tempopb::trace::v1::Span;

use super::*;

fn diff(base: &Trace, compared: &Trace, format: &str) -> Value {
    let format = Format::from_word(format).unwrap();
    serde_json::from_slice(&document(base, compared, format).unwrap()).unwrap()
}

fn base() -> Trace {
    trace(&[
        ("shop", vec![span(1, 0, "GET /", 0, 100)]),
        (
            "db",
            vec![
                with(span(2, 1, "SELECT", 10, 20), attribute("rows", Any::IntValue(5))),
                span(3, 1, "SELECT", 30, 40),
                span(4, 1, "COMMIT", 50, 60),
            ],
        ),
    ])
}

#[test]
fn a_trace_does_not_differ_from_itself_under_other_ids() {
    let mut other = base();
    for span in other
        .resource_spans
        .iter_mut()
        .flat_map(|r| &mut r.scope_spans)
        .flat_map(|s| &mut s.spans)
    {
        span.span_id[0] += 100;
        span.parent_span_id.iter_mut().for_each(|id| *id += 100);
        span.start_time_unix_nano += 5_000 * MILLI;
        span.end_time_unix_nano += 5_000 * MILLI;
    }
    let patch = diff(&base(), &other, "trace-patch-v0");
    assert_eq!(patch["stats"]["matchedSpans"], 4);
    assert_eq!(
        (&patch["modified"], &patch["added"], &patch["removed"]),
        (&json!([]), &json!([]), &json!([]))
    );
    let summary = diff(&base(), &other, "trace-summary-v0-native");
    assert_eq!(summary["changedServices"], json!([]));
    assert_eq!(
        summary["trust"],
        json!({"matchedSpanRatio": 1.0, "structureOverlap": 1.0})
    );
}

#[test]
fn a_patch_names_every_change() {
    let compared = trace(&[
        ("shop", vec![span(1, 0, "GET /", 0, 300)]),
        (
            "db",
            vec![
                with(span(2, 1, "SELECT", 10, 20), text("rows", "many")),
                failed(span(3, 1, "SELECT", 30, 40)),
            ],
        ),
        ("pay", vec![span(9, 3, "POST", 31, 39)]),
    ]);
    let patch = diff(&base(), &compared, "trace-patch-v0");
    let place = |path: Value, service: &str, name: &str| json!({"path": path, "service": service, "name": name, "kind": "server"});
    let expected = json!({
        "version": "trace-patch-v0",
        "base": {"traceId": "ab".repeat(16), "spanCount": 4},
        "compare": {"traceId": "ab".repeat(16), "spanCount": 4},
        "stats": {
            "spanCountA": 4, "spanCountB": 4, "matchedSpans": 3, "modifiedSpans": 3, "addedSpans": 1, "removedSpans": 1,
            "fieldChanges": 2, "attributeChanges": 1, "eventChanges": 0, "truncated": false,
        },
        "modified": [
            {"span": place(json!([0]), "shop", "GET /"), "changes": [{
                "op": "modify", "target": {"type": "field", "name": "duration_nanos"},
                "before": 100 * MILLI, "after": 300 * MILLI}]},
            {"span": place(json!([0, 0]), "db", "SELECT"), "changes": [{
                "op": "modify", "target": {"type": "attribute", "scope": "span", "key": "rows"},
                "before": 5, "after": "many"}]},
            {"span": place(json!([0, 1]), "db", "SELECT"), "changes": [{
                "op": "modify", "target": {"type": "field", "name": "status"}, "before": "unset", "after": "error"}]},
        ],
        "added": [{
            "target": {"type": "span", "parentPath": [0, 1], "index": 0},
            "span": {"path": [0, 1, 0], "service": "pay", "name": "POST", "kind": "server",
                "duration_nanos": 8 * MILLI, "status": "unset"},
        }],
        "removed": [{
            "target": {"type": "span", "path": [0, 2]},
            "span": {"path": [0, 2], "service": "db", "name": "COMMIT", "kind": "server",
                "duration_nanos": 10 * MILLI, "status": "unset"},
        }],
        "warnings": [],
    });
    assert_eq!(patch, expected);
    let summary = diff(&base(), &compared, "trace-summary-v0-native");
    assert_eq!(
        summary["signals"],
        json!({"traceLatency": "increased", "sumSpanDuration": "increased", "errors": "increased",
            "spanCount": "unchanged", "structure": "changed"})
    );
    assert_eq!(summary["changedServices"], json!(["db", "pay", "shop"]));
    assert_eq!(
        summary["services"][0],
        json!({"name": "shop", "sumSpanDurationDeltaMs": 200, "modified": 1, "added": 0, "removed": 0,
            "newErrors": 0, "resolvedErrors": 0})
    );
    assert_eq!(summary["services"][1]["newErrors"], 1);
    assert_eq!(summary["stats"]["traceLatencyDeltaMs"], 200);
}

#[test]
fn differences_within_the_tolerances_are_ignored() {
    let sized = |to: u64, size: i64, count: i64| {
        let span = with(
            span(1, 0, "GET /", 0, to),
            attribute("http.response.body.size", Any::IntValue(size)),
        );
        trace(&[("shop", vec![with(span, attribute("count", Any::IntValue(count)))])])
    };
    let changes = |other: &Trace| diff(&sized(100, 1000, 100), other, "trace-patch-v0")["modified"].clone();
    assert_eq!(changes(&sized(120, 1050, 100)), json!([]));
    assert_ne!(changes(&sized(140, 1000, 100)), json!([]));
    assert_ne!(changes(&sized(100, 1060, 100)), json!([]));
    assert_ne!(
        changes(&sized(100, 1000, 101)),
        json!([]),
        "attributes other than measurements are compared exactly"
    );
}

#[test]
fn an_oversized_patch_is_omitted_with_a_reason() {
    let wide = |extra: u8| {
        let spans = (0..200u8)
            .map(|id| span(id, 250, &format!("{} {} {extra}", "long ".repeat(20), id % 100), 0, 10))
            .collect();
        trace(&[("shop", spans)])
    };
    let composed = diff(&wide(1), &wide(2), "trace-summary-v0-composed");
    assert_eq!(composed["version"], "trace-summary-v0-composed");
    assert_eq!(composed["patchOmitted"]["reason"], "over_budget");
    assert!(composed["patchOmitted"]["bytes"].as_u64().unwrap() > PATCH_BYTES_MAX as u64);
    let small = diff(&base(), &base(), "trace-summary-v0-composed");
    assert_eq!(small["patch"]["version"], "trace-patch-v0");
    assert!(small.get("patchOmitted").is_none());
}

#[test]
fn malformed_traces_get_warnings() {
    let codes = |other: &Trace| -> Vec<String> {
        let warnings = diff(&base(), other, "trace-patch-v0")["warnings"].clone();
        warnings
            .as_array()
            .unwrap()
            .iter()
            .map(|w| w["code"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(codes(&Trace::default()), ["zero_span_trace"]);
    let twice = vec![span(1, 2, "a", 0, 1), span(1, 2, "b", 0, 1), span(2, 1, "c", 5, 4)];
    assert_eq!(
        codes(&trace(&[("x", twice)])),
        ["duplicate_span_id", "invalid_duration"]
    );
    let ids = |name: &str| codes(&trace(&[("x", vec![span(1, 0, name, 0, 1)])]));
    assert_eq!(ids("GET /users/1234567"), ["high_cardinality_span_name"]);
    assert_eq!(
        ids("GET /f/0af7651916cd43dd8448eb211c80319c"),
        ["high_cardinality_span_name"]
    );
    assert!(ids("GET /v2/users/{id}").is_empty());
    assert_eq!(Format::from_word("x"), None);
}

#[test]
fn traces_whose_paths_or_names_repeat_beyond_the_limit_are_refused() {
    let shaped = |spans: u32, root: &str, parent_of: fn(u32) -> u32| {
        let spans = (1..=spans).map(|id| Span {
            span_id: id.to_le_bytes().to_vec(),
            parent_span_id: parent_of(id).to_le_bytes().to_vec(),
            ..span(1, 0, if id == 1 { root } else { "" }, 0, 1)
        });
        let trace = trace(&[("", spans.collect())]);
        document(&trace, &trace, Format::Summary)
            .map(drop)
            .map_err(|error| error.kind)
    };
    let chain = |depth| shaped(depth, "", |id| id - 1);
    assert_eq!([2_895, 2_896].map(chain), [Ok(()), Err(Kind::AnswerTooLarge)]);
    let below_long_name = |spans| shaped(spans, &"n".repeat(1 << 20), |id| u32::from(id > 1));
    assert_eq!([3, 32].map(below_long_name), [Ok(()), Err(Kind::AnswerTooLarge)]);
}

#[test]
fn nested_values_are_held_as_text_and_compared_in_any_order() {
    let with_map = |values: [KeyValue; 2]| {
        let map = Any::KvlistValue(wire::tempopb::common::v1::KeyValueList { values: values.into() });
        trace(&[("shop", vec![with(span(1, 0, "GET /", 0, 100), attribute("k", map))])])
    };
    let a = || attribute("a", Any::DoubleValue(f64::NAN));
    let b = |int| attribute("b", Any::IntValue(int));
    let base = with_map([b(1), a()]);
    let flat = flatten::flatten(&base, "base").unwrap();
    assert!(
        matches!(&flat.spans[0].attributes["k"], flatten::Shown::Nested(text) if text.get() == r#"{"a":"NaN","b":1}"#)
    );
    assert_eq!(
        diff(&base, &with_map([a(), b(1)]), "trace-patch-v0")["modified"],
        json!([])
    );
    let patch = diff(&base, &with_map([a(), b(2)]), "trace-patch-v0");
    assert_eq!(patch["modified"][0]["changes"][0]["after"], json!({"a": "NaN", "b": 2}));
}

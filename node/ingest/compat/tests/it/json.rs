//! Tests of the bounds on JSON that is parsed into a tree.

use compat::json::{DEPTH_MAX, check_values, parse};
use compat::{jaeger, xray, zipkin};
use proptest::prelude::*;
use serde_json::{Value, json};

/// JSON in which `serde_json::Value` finds 15,000 levels, because it parses the strings under this key too.
fn nested_in_strings() -> String {
    (0..150).fold("0".to_owned(), |inner, _| {
        let escaped = inner.replace('\\', r"\u005c").replace('"', r"\u0022");
        let object = format!(r#"{{"$serde_json::private::RawValue":"{escaped}"}}"#);
        format!("{}{object}{}", "[".repeat(100), "]".repeat(100))
    })
}

#[test]
fn json_in_strings_stays_text() {
    let text = format!(r#"{{"k":{}}}"#, nested_in_strings());
    let tree = parse(text.as_bytes()).unwrap();
    let innermost = (0..100).fold(&tree["k"], |list, _| &list[0]);
    assert!(innermost["$serde_json::private::RawValue"].is_string());

    let mut search = compat::fuzzing::request("/api/traces?service=a");
    search.parameters.push(("tags".to_owned(), text.clone()));
    assert!(jaeger::http_v1::plan(&search).is_err());
    let mut of_list = compat::fuzzing::request("/api/v2/traces");
    let term = format!("k={}", nested_in_strings());
    of_list.parameters.push(("annotationQuery".to_owned(), term));
    assert!(zipkin::api::plan(&of_list, 1, &[]).is_ok());

    let trace_id = "1-6553f100-000102030405060708090a0b";
    for member in ["name", "origin", "annotations"] {
        let segment = format!(r#"{{"id":"a","trace_id":"{trace_id}","start_time":1,"end_time":2,"{member}":{text}}}"#);
        let refusal = xray::from_document(&segment, 1 << 20).unwrap_err();
        assert!(refusal.to_string().contains("unsupported nesting"), "{refusal}");
    }
}

#[test]
fn json_in_strings_of_an_annotation_stays_text() {
    let annotation = r#"event|{"k":{"$serde_json::private::RawValue":"1"}}|0"#;
    let spans = json!([{"traceId": "a", "id": "b", "annotations": [{"timestamp": 1, "value": annotation}]}]);
    let converted = zipkin::from_json(spans.to_string().as_bytes(), 1 << 20).unwrap();
    assert!(String::from_utf8_lossy(&converted.request).contains(r#"{"$serde_json::private::RawValue":"1"}"#));
}

#[test]
fn refusals_name_their_limit() {
    let nested = |depth| parse(format!("{}{}", "[".repeat(depth), "]".repeat(depth)).as_bytes());
    assert!(nested(DEPTH_MAX).is_ok());
    assert_eq!(
        nested(DEPTH_MAX + 1).unwrap_err().to_string(),
        "the JSON is nested deeper than 127"
    );
    let text = br#"{"a,\"[":[1,2],"b":"\\"}"#;
    assert_eq!(check_values(text, 4), Ok(()));
    assert_eq!(
        check_values(text, 3).unwrap_err().to_string(),
        "the JSON has more than 3 values"
    );
}

fn any_json() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<i16>().prop_map(|number| Value::from(f64::from(number) / 4.0)),
        r#"[a,\[{"\\é]{0,4}"#.prop_map(Value::from),
    ];
    scalar.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((r#"[a,"]{0,2}"#, inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #[test]
    fn a_tree_is_parsed_as_it_was_written(tree in any_json()) {
        let text = tree.to_string();
        compat::fuzzing::json_tree(text.as_bytes());
        prop_assert_eq!(parse(text.as_bytes()), Ok(tree));
    }
}

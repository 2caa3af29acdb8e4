//! The JSON of released nodes and operators keeps its names and meaning. The documents are never regenerated.

use admin_protocol::{Command, NodeStatus, Refusal, RefusalReason};
use serde_json::Value;

const STATUS: &str = include_str!("../testdata/status-0.1.json");
const COMMANDS: &str = include_str!("../testdata/commands-0.1.json");

/// Whether `whole` contains every field of `part`; an absent field counts as null.
fn has(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => part.iter().all(|(key, part)| match whole.get(key) {
            Some(whole) => has(whole, part),
            None => part.is_null(),
        }),
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(whole, part)| has(whole, part))
        }
        _ => whole == part,
    }
}

#[test]
fn every_field_of_a_nodes_status_is_parsed() {
    let document: Value = serde_json::from_str(STATUS).unwrap();
    let status: NodeStatus = serde_json::from_str(STATUS).unwrap();
    let parsed = serde_json::to_value(&status).unwrap();
    assert!(has(&parsed, &document), "{parsed:#}");
}

#[test]
fn every_command_is_serialized_as_nodes_expect() {
    let commands: Vec<Value> = serde_json::from_str(COMMANDS).unwrap();
    for document in commands {
        let command: Command = serde_json::from_value(document.clone()).unwrap();
        let serialized = serde_json::to_value(&command).unwrap();
        assert!(has(&serialized, &document), "{serialized:#}");
    }
}

#[test]
fn a_later_nodes_reason_for_a_refusal_is_parsed() {
    let refusal: Refusal = serde_json::from_str(r#"{"reason": "Later", "message": "why", "more": 1}"#).unwrap();
    assert_eq!(refusal.reason, RefusalReason::SomeRefused);
}

//! Contract test of the admin API's JSON, with the same documents against which the node's own tests check its
//! responses.

use serde_json::Value;
use vivace_operator::admin::{Command, NodeStatus};

const STATUS: &str = include_str!("../../../node/server/testdata/admin/status.json");
const COMMANDS: &str = include_str!("../../../node/server/testdata/admin/commands.json");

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

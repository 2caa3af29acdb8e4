//! Changes each setting of the schema on a running node: it takes effect, or a notice names it.

use std::sync::Arc;

use model::ManualClock;
use serde_json::{Value, json};
use settings::NodeSettings;
use settings::policy::EmptyLimitNames;

use crate::NodeContext;
use crate::warnings::RESTART_NOTICE;

/// The settings that no restart applies either, because only a node with an empty data directory reads them.
const OF_EMPTY_NODES: [&str; 8] = [
    "backup.restore",
    "cluster.founder",
    "cluster.join",
    "cluster.rebuild",
    "cluster.rebuild_force",
    "cluster.rebuild_unattended",
    "cluster.rebuild_without_root",
    "cluster.restore_from",
];

/// A key of the settings whose value is no section.
struct Setting {
    path: Vec<String>,
    /// Values to try, of which at least one has its type and is not its default.
    values: Vec<Value>,
}

/// The schema that a property refers to, or its first choice.
fn resolved<'a>(schema: &'a Value, root: &'a Value) -> &'a Value {
    let referred = schema["$ref"]
        .as_str()
        .and_then(|reference| root.pointer(&reference[1..]));
    let inner = referred.or(schema["anyOf"].get(0)).or(schema["allOf"].get(0));
    inner.map_or(schema, |inner| resolved(inner, root))
}

fn values(schema: &Value, root: &Value) -> Vec<Value> {
    let schema = resolved(schema, root);
    if let Some(items) = schema.get("items") {
        return values(items, root).into_iter().map(|item| json!([item])).collect();
    }
    let of_any_type = json!([
        true, false, 7, "7s", "7MiB", "127.0.0.1:7", "2027-01-01T00:00:00Z", {}, {"model": "m", "input": 1, "output": 1},
        {"name": "n", "match": {"name": "n"}, "set": {"failed": true}},
    ]);
    let listed = schema["enum"].as_array().or(of_any_type.as_array());
    listed.unwrap().clone()
}

fn collect(path: Vec<String>, schema: &Value, root: &Value, found: &mut Vec<Setting>) {
    let schema = resolved(schema, root);
    let below = |key: &str| [path.as_slice(), &[key.to_owned()]].concat();
    if let Some(properties) = schema["properties"].as_object() {
        for (key, property) in properties {
            collect(below(key), property, root, found);
        }
    } else if schema["additionalProperties"].is_object() {
        collect(below("name"), &schema["additionalProperties"], root, found);
    } else {
        let values = values(schema, root);
        found.push(Setting { path, values });
    }
}

/// The settings that have only this value. They are not validated, since many settings need others.
fn settings_with(path: &[String], value: Value) -> Option<NodeSettings> {
    let tree = path.iter().rev().fold(value, |inner, key| json!({key: inner}));
    serde_json::from_value(tree).ok()
}

#[test]
fn every_changed_setting_takes_effect_or_is_reported() {
    let schema: Value = serde_json::from_str(&settings::json_schema()).unwrap();
    let mut all = Vec::new();
    collect(Vec::new(), &schema, &schema, &mut all);
    assert!(all.len() > 300, "{}", all.len());
    let mut ignored = Vec::new();
    for Setting { path, values } in all {
        let name = path.join(".");
        let running = settings_with(&path[..path.len() - 1], json!({})).expect(&name);
        let mut candidates = values.into_iter().filter_map(|value| settings_with(&path, value));
        let written = candidates.find(|written| *written != running).expect(&name);
        let context = NodeContext::new(running, Arc::new(ManualClock::at(0)));
        super::apply(written.clone(), EmptyLimitNames::default(), &context);
        let is_in_effect = context.settings_in_effect() == written;
        let notice = context.notices.of(RESTART_NOTICE, 0).unwrap_or_default();
        let is_reported = notice
            .rsplit_once(": ")
            .is_some_and(|(_, named)| name.starts_with(named));
        assert!(!(is_in_effect && is_reported), "{name} is in effect, but {notice}");
        if !is_in_effect && !is_reported {
            ignored.push(name);
        }
    }
    ignored.sort();
    assert_eq!(ignored, OF_EMPTY_NODES);
}

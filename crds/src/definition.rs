//! Generates the CustomResourceDefinitions from the types.
//!
//! Owns [`definitions`] and [`crd_yaml`]. The derived schema is corrected here, in one walk over the schema: a null
//! means "not set" (but for [`crate::protective`]), only plain values are defaults (so that a minimal manifest is stored
//! as such), a field with a default says so in its description (so that it is never copied by hand), and everything has
//! a bound (so that the API server can estimate the cost of the rules).

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::{CustomResourceExt as _, Rule};
use serde_json::{Map, Value, json};

use crate::cluster::storage::location_rules;
use crate::rule::{INVALID, rule, rules};
use crate::{TracingCluster, TracingTenant};

/// Default bounds of strings, lists and maps whose types declare none.
const TEXT_MAX: u64 = 1_024;
const LIST_MAX: u64 = 64;
const MAP_MAX: u64 = 64;
/// Descriptions of third-party types are cut to their first sentence when they are longer than this.
const DESCRIPTION_MAX: usize = 600;

/// Both definitions, as they are applied.
pub fn definitions() -> [CustomResourceDefinition; 2] {
    let cluster_name = rule(
        INVALID,
        ".metadata",
        "at most 40 of a-z, 0-9 and -, beginning with a letter: pods and Services are named after it",
        "self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')",
    );
    let tenant_name = rule(
        INVALID,
        ".metadata",
        "at most 64 characters, or set spec.tenantId: the name is the tenant's id",
        "has(self.spec.tenantId) || self.metadata.name.size() <= 64",
    );
    [
        finished(TracingCluster::crd(), [vec![cluster_name], location_rules()].concat()),
        finished(TracingTenant::crd(), vec![tenant_name]),
    ]
}

/// File name and YAML of each definition.
pub fn crd_yaml() -> Vec<(String, String)> {
    definitions()
        .iter()
        .map(|definition| {
            let plural = &definition.spec.names.plural;
            let yaml = serde_saphyr::to_string(definition).expect("a definition is maps, lists and text");
            (
                format!("{plural}.yaml"),
                format!("# Written by crdgen (`just crds`); a test compares it with the types.\n{yaml}"),
            )
        })
        .collect()
}

/// The derived definition with a corrected schema and the rules at its root.
fn finished(mut definition: CustomResourceDefinition, at_root: Vec<Rule>) -> CustomResourceDefinition {
    definition.metadata.labels = Some(
        [
            ("app.kubernetes.io/name".to_owned(), "tracing".to_owned()),
            ("app.kubernetes.io/part-of".to_owned(), "tracing".to_owned()),
        ]
        .into(),
    );
    let mut value = serde_json::to_value(&definition).expect("a definition is plain data");
    for version in value["spec"]["versions"].as_array_mut().into_iter().flatten() {
        let schema = &mut version["schema"]["openAPIV3Schema"];
        correct(schema);
        crate::protective::refuse_nulls(&mut schema["properties"]["spec"], "spec");
        without_defaults(&mut schema["properties"]["status"]);
        // Without this default, kstatus considers a resource ready before the operator has seen it.
        schema["properties"]["status"]["default"] = json!({"observedGeneration": -1});
        if let Some(schema) = schema.as_object_mut() {
            schema.remove("title");
        }
        schema["x-kubernetes-validations"] = rules(at_root.clone());
        // The API server knows metadata; the parts that a rule reads have to be typed.
        schema["properties"]["metadata"] = json!({"type": "object"});
    }
    serde_json::from_value(value).expect("only keywords that a schema knows were changed")
}

fn correct(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    schema.remove("nullable");
    if schema.get("default").is_some_and(|default| !is_plain(default)) {
        schema.remove("default");
    }
    describe(schema);
    bound(schema);
    bound_integer(schema);
    require_keys(schema);
    for key in ["properties", "additionalProperties", "items"] {
        match (key, schema.get_mut(key)) {
            ("properties", Some(Value::Object(properties))) => properties.values_mut().for_each(correct),
            (_, Some(inner)) => correct(inner),
            (_, None) => {}
        }
    }
}

/// Status fields have no schema defaults.
fn without_defaults(schema: &mut Value) {
    match schema {
        Value::Object(schema) => {
            schema.remove("default");
            schema.values_mut().for_each(without_defaults);
        }
        Value::Array(list) => list.iter_mut().for_each(without_defaults),
        _ => {}
    }
}

/// Whether a default is short and informative enough for the description.
fn is_plain(default: &Value) -> bool {
    match default {
        Value::Null | Value::Object(_) => false,
        Value::Array(list) => !list.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => true,
    }
}

/// The description as one paragraph, with the default before the effect of a change.
fn describe(schema: &mut Map<String, Value>) {
    let Some(text) = schema.get("description").and_then(Value::as_str) else {
        return;
    };
    let mut text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.len() > DESCRIPTION_MAX
        && let Some(end) = text.find(". ")
    {
        text.truncate(end + 1);
    }
    let default = match schema.get("default") {
        Some(Value::String(default)) if default.is_empty() => None,
        Some(Value::String(default)) => Some(default.clone()),
        Some(other) => Some(other.to_string()),
        None => None,
    };
    if let Some(default) = default {
        let sentence = format!("Default: {default}.");
        text = match text.find("Change:") {
            Some(at) => format!("{}{sentence} {}", &text[..at], &text[at..]),
            None => format!("{text} {sentence}"),
        };
    }
    schema.insert("description".to_owned(), Value::String(text));
}

/// Marks the keys of a map list as required.
fn require_keys(schema: &mut Map<String, Value>) {
    if let Some(keys) = schema.get("x-kubernetes-list-map-keys").cloned()
        && let Some(items) = schema.get_mut("items").and_then(Value::as_object_mut)
    {
        let required = items.entry("required").or_insert_with(|| json!([]));
        for key in keys.as_array().into_iter().flatten() {
            if let Some(required) = required.as_array_mut()
                && !required.contains(key)
            {
                required.push(key.clone());
            }
        }
    }
}

/// Adds a maximum length or size wherever one is missing.
fn bound(schema: &mut Map<String, Value>) {
    let (keyword, most) = match schema.get("type").and_then(Value::as_str) {
        Some("array") => ("maxItems", LIST_MAX),
        Some("object") if schema.contains_key("additionalProperties") => ("maxProperties", MAP_MAX),
        Some("string") if !schema.contains_key("enum") && !schema.contains_key("format") => ("maxLength", TEXT_MAX),
        _ => return,
    };
    schema.entry(keyword).or_insert(most.into());
}

/// Adds the range of `int32`, which the API server does not derive from that format.
fn bound_integer(schema: &mut Map<String, Value>) {
    if schema.get("format").is_some_and(|format| format == "int32") {
        schema.entry("minimum").or_insert(i32::MIN.into());
        schema.entry("maximum").or_insert(i32::MAX.into());
    }
}

//! An emulation of the API server's validation, for tests and previews without a dry run: unknown fields, defaults, types and bounds,
//! then the CEL rules.
//!
//! Owns [`Admission`]. The rules run in the `kube-cel` engine, so that a plain `cargo test` checks every rule.
//! The end-to-end suite checks that the real API server agrees. Not here: the cost of rules,
//! the ratcheting of unchanged fields, and a server's handling of metadata.

use std::fmt;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::cel::{CompiledSchema, compile_schema, validate_compiled};
use serde_json::{Map, Value};

use crate::rule::{HAS_STORED, STORED};

/// One reason for a refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Path of the field, `spec.replicas`.
    pub field: String,
    pub message: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// Admission of the objects of one kind.
#[derive(Debug)]
pub struct Admission {
    schema: Value,
    /// The rules but those against nulls, which `kube-cel` cannot run. The check of types refuses those nulls.
    rules: CompiledSchema,
}

impl Admission {
    /// Validates against the first version of `definition`.
    pub fn of(definition: &CustomResourceDefinition) -> Self {
        let schema = definition
            .spec
            .versions
            .first()
            .and_then(|version| version.schema.as_ref())
            .and_then(|schema| schema.open_api_v3_schema.as_ref());
        let schema = serde_json::to_value(schema).expect("a schema is plain data");
        let mut for_rules = schema.clone();
        adapt_rules(&mut for_rules);
        let rules = compile_schema(&for_rules);
        Self { schema, rules }
    }

    /// The schema.
    pub fn schema(&self) -> &Value {
        &self.schema
    }

    /// The object as it would be stored, or all its validation errors. For an update, `old` is the stored object.
    pub fn admit(&self, mut object: Value, old: Option<&Value>) -> Result<Value, Vec<Refusal>> {
        let mut refusals = Vec::new();
        prune_nulls(&self.schema, &mut object);
        check(&self.schema, &object, "", &mut refusals);
        if !refusals.is_empty() {
            return Err(refusals);
        }
        apply_defaults(&self.schema, &mut object);
        match validate_compiled(&self.rules, &object, old) {
            Ok(()) => Ok(object),
            Err(errors) => Err(errors
                .into_vec()
                .into_iter()
                .map(|error| Refusal {
                    field: error.field_path.trim_start_matches('.').to_owned(),
                    message: error.message,
                })
                .collect()),
        }
    }
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

fn keeps_unknown(schema: &Value) -> bool {
    schema["x-kubernetes-preserve-unknown-fields"] == true
}

/// Removes the rules against nulls, and gives ratcheted rules the plain or null `oldSelf` that `kube-cel` has for an optional one.
fn adapt_rules(schema: &mut Value) {
    let is_null_rule = |rule: &Value| {
        rule["message"]
            .as_str()
            .is_some_and(|text| text.ends_with(crate::protective::NO_VALUE))
    };
    match schema {
        Value::Object(map) => map.values_mut().for_each(adapt_rules),
        Value::Array(list) => {
            list.retain(|rule| !is_null_rule(rule));
            for rule in list.iter_mut().filter(|rule| rule["optionalOldSelf"] == true) {
                let expression = rule["rule"].as_str().unwrap_or_default();
                rule["rule"] = expression
                    .replace(HAS_STORED, "oldSelf != null")
                    .replace(STORED, "oldSelf")
                    .into();
            }
        }
        _ => {}
    }
}

/// A null means that the field is not set, unless the field is nullable.
fn prune_nulls(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(map) if !keeps_unknown(schema) => {
            map.retain(|key, value| {
                let below = schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]);
                prune_nulls(below, value);
                !value.is_null() || below["nullable"] == true
            });
        }
        Value::Array(list) => list.iter_mut().for_each(|value| prune_nulls(&schema["items"], value)),
        _ => {}
    }
}

/// Fills in the defaults of a schema, as the API server does.
pub fn apply_defaults(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, below) in properties(schema) {
                if !map.contains_key(key)
                    && let Some(default) = below.get("default")
                {
                    map.insert(key.clone(), default.clone());
                }
                if let Some(value) = map.get_mut(key) {
                    apply_defaults(below, value);
                }
            }
        }
        Value::Array(list) => list
            .iter_mut()
            .for_each(|value| apply_defaults(&schema["items"], value)),
        _ => {}
    }
}

fn check(schema: &Value, value: &Value, path: &str, refusals: &mut Vec<Refusal>) {
    // The API server validates apiVersion, kind and metadata without the schema.
    if path == ".metadata" || path == ".apiVersion" || path == ".kind" {
        return;
    }
    let mut refuse = |message: String| {
        refusals.push(Refusal {
            field: path.trim_start_matches('.').to_owned(),
            message,
        });
    };
    if schema["x-kubernetes-int-or-string"] == true {
        if !(value.is_i64() || value.is_string()) {
            refuse("must be a number or text".to_owned());
        }
        return;
    }
    let kind = schema["type"].as_str().unwrap_or_default();
    let fits = match kind {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "boolean" => value.is_boolean(),
        _ => true,
    };
    if !fits {
        refuse(format!("must be of type {kind}"));
        return;
    }
    if let Some(allowed) = schema["enum"].as_array()
        && !allowed.contains(value)
    {
        refuse(format!("must be one of {allowed:?}"));
    }
    match value {
        Value::Object(map) => check_object(schema, map, path, refusals),
        Value::Array(list) => {
            if over(&schema["maxItems"], list.len()) {
                refuse("has too many items".to_owned());
            }
            if under(&schema["minItems"], list.len()) {
                refuse("has too few items".to_owned());
            }
            if schema["x-kubernetes-list-type"] == "set"
                && list
                    .iter()
                    .enumerate()
                    .any(|(index, item)| list[..index].contains(item))
            {
                refuse("has duplicate items".to_owned());
            }
            for (index, item) in list.iter().enumerate() {
                check(&schema["items"], item, &format!("{path}[{index}]"), refusals);
            }
        }
        Value::String(text) => {
            if over(&schema["maxLength"], text.chars().count()) {
                refuse("is too long".to_owned());
            }
            if under(&schema["minLength"], text.chars().count()) {
                refuse("is too short".to_owned());
            }
            if let Some(pattern) = schema["pattern"].as_str()
                && !regex::Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(text))
            {
                refuse(format!("must match {pattern}"));
            }
        }
        Value::Number(number) => {
            let number = number.as_f64().unwrap_or(f64::NAN);
            if schema["minimum"].as_f64().is_some_and(|least| number < least)
                || schema["maximum"].as_f64().is_some_and(|most| number > most)
            {
                refuse(format!("must be {} to {}", schema["minimum"], schema["maximum"]));
            }
        }
        Value::Null | Value::Bool(_) => {}
    }
}

fn check_object(schema: &Value, map: &Map<String, Value>, path: &str, refusals: &mut Vec<Refusal>) {
    let mut refuse = |key: &str, message: &str| {
        refusals.push(Refusal {
            field: format!("{path}.{key}").trim_start_matches('.').to_owned(),
            message: message.to_owned(),
        });
    };
    for key in schema["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        // The API server applies defaults before it validates.
        if !map.contains_key(key) && schema["properties"][key]["default"].is_null() {
            refuse(key, "is required");
        }
    }
    if over(&schema["maxProperties"], map.len()) {
        refuse("", "has too many entries");
    }
    for (key, value) in map {
        let known = schema["properties"].get(key);
        let any = schema.get("additionalProperties");
        match known.or(any) {
            Some(below) => check(below, value, &format!("{path}.{key}"), refusals),
            None if keeps_unknown(schema) || (path.is_empty() && (key == "apiVersion" || key == "kind")) => {}
            None => refusals.push(Refusal {
                field: format!("{path}.{key}").trim_start_matches('.').to_owned(),
                message: "unknown field".to_owned(),
            }),
        }
    }
}

fn over(most: &Value, length: usize) -> bool {
    most.as_u64().is_some_and(|most| length as u64 > most)
}

fn under(least: &Value, length: usize) -> bool {
    least.as_u64().is_some_and(|least| (length as u64) < least)
}

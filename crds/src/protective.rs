//! The fields whose absence deletes or shows more, and the guards against losing one by a null or a misspelt name.
//!
//! The API server drops a null silently unless the field is `nullable`. So these fields are, and a rule refuses the null:
//! none is ever stored. A client-side `kubectl apply` removes nulls before it sends the object, and unknown fields are
//! pruned unless the client asks for strict validation. Both remain in its annotation, where [`slips`] finds them.
//! A merge patch leaves no trace of either, so `omissions` compares an update with the stored object.

use std::sync::LazyLock;

use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::{Value, json};

/// The ends of the fields' paths. `*` stands for the values of a map.
const FIELDS: [&str; 26] = [
    "spec.retention",
    "retention.default",
    "retention.thinAfter",
    "retention.keep",
    "retention.keepPercent",
    "retention.erase",
    "spec.limits",
    "limits.redact",
    "limits.sampling",
    "spec.auth",
    "auth.access",
    "tenancy.namespaceSelector.matchLabels",
    "tenancy.namespaceSelector.matchLabels.*",
    "tenancy.namespaceSelector.matchExpressions",
    "senderNamespaceSelector.matchLabels",
    "senderNamespaceSelector.matchLabels.*",
    "senderNamespaceSelector.matchExpressions",
    "grants.spans",
    "grants.hide",
    "grants.resource",
    "resource.*",
    "jwt.subject",
    "jwt.claims",
    "readers.subject",
    "readers.claims",
    "claims.*",
];

/// The end of every message about a null.
pub const NO_VALUE: &str = "has no value: set one, or remove the key";
/// The annotation in which a client-side apply keeps its manifest.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Makes the protective fields below `path` nullable, and adds the rules that refuse their nulls.
pub(crate) fn refuse_nulls(schema: &mut Value, path: &str) {
    let is_protective = |name: &str| {
        let path = format!("{path}.{name}");
        FIELDS.iter().any(|end| path.ends_with(end))
    };
    if let Some(items) = schema.get_mut("items") {
        return refuse_nulls(items, path);
    }
    let (mut protective, mut counts) = (Vec::new(), Vec::new());
    for (name, field) in schema
        .get_mut("properties")
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
    {
        refuse_nulls(field, &format!("{path}.{name}"));
        counts.push(format!("has(self.{name})"));
        if is_protective(name) {
            field["nullable"] = json!(true);
            protective.push(name.clone());
        }
    }
    let (subject, expression) = if is_protective("*") {
        schema["additionalProperties"]["nullable"] = json!(true);
        (
            "an entry".to_owned(),
            "self.all(key, type(self[key]) == string)".to_owned(),
        )
    } else if protective.is_empty() {
        return;
    } else {
        // `has` is false for a null, which still counts in the size.
        let set = format!("size([{}].filter(isSet, isSet))", counts.join(", "));
        (protective.join(" or "), format!("size(dyn(self)) == {set}"))
    };
    let mut rules = schema["x-kubernetes-validations"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    rules.push(json!({"rule": expression, "message": format!("{subject} {NO_VALUE}")}));
    schema["x-kubernetes-validations"] = rules.into();
}

/// A protective field that was applied without a value, or an unknown field beside one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slip {
    /// The path in the stored resource, such as `spec.access.grants[0].spans`.
    pub field: String,
    pub message: &'static str,
}

/// The slips in the manifest from which a TracingCluster or TracingTenant was last applied on the client's side.
pub fn slips<K: Resource<DynamicType = ()> + Serialize>(resource: &K) -> Vec<Slip> {
    static DEFINITIONS: LazyLock<[Value; 2]> = LazyLock::new(|| crate::definitions().map(|one| json!(one.spec)));
    let mut slips = Vec::new();
    if let Some(text) = resource.annotations().get(LAST_APPLIED)
        && let Ok(written) = serde_json::from_str::<Value>(text)
        && let Some(definition) = DEFINITIONS.iter().find(|one| one["names"]["kind"] == *K::kind(&()))
    {
        let schema = &definition["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
        find(schema, &written["spec"], &json!(resource)["spec"], "spec", &mut slips);
    }
    slips
}

fn find(schema: &Value, written: &Value, stored: &Value, path: &str, slips: &mut Vec<Slip>) {
    if let (Some(written), Some(stored)) = (written.as_array(), stored.as_array()) {
        for (at, item) in stored.iter().enumerate() {
            let source = match item.get("name") {
                Some(name) => written.iter().find(|source| source["name"] == *name),
                None => written.get(at),
            };
            find(
                &schema["items"],
                source.unwrap_or(&Value::Null),
                item,
                &format!("{path}[{at}]"),
                slips,
            );
        }
    }
    let fields = || schema["properties"].as_object().into_iter().flatten();
    for (name, value) in written.as_object().into_iter().flatten() {
        let field = format!("{path}.{name}");
        let message = match schema["properties"].get(name).or(schema.get("additionalProperties")) {
            None if fields().any(|(_, field)| field["nullable"] == true) => {
                "is not a known field: correct or remove it"
            }
            None => continue,
            Some(known) if value.is_null() && known["nullable"] == true && is_default(known, &stored[name]) => NO_VALUE,
            Some(known) => {
                find(known, value, &stored[name], &field, slips);
                continue;
            }
        };
        slips.push(Slip { field, message });
    }
}

/// False if another client has set the field since.
fn is_default(schema: &Value, stored: &Value) -> bool {
    match stored {
        Value::Object(fields) => fields
            .iter()
            .all(|(name, value)| is_default(&schema["properties"][name], value)),
        other => other.is_null() || *other == json!([]) || *other == schema["default"],
    }
}

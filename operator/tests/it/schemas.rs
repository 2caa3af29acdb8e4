//! The schemas of both specs and of the nodes' settings, for tests that go through every field.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

pub(crate) static SCHEMAS: LazyLock<Schemas> = LazyLock::new(Schemas::new);

pub(crate) struct Schemas {
    pub(crate) cluster: Value,
    pub(crate) tenant: Value,
    settings: Value,
}

impl Schemas {
    fn new() -> Self {
        let [cluster, tenant] = crds::definitions().map(|definition| {
            json!(definition.spec)["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
        });
        let settings: Value = serde_json::from_str(&settings::json_schema()).unwrap();
        Self {
            cluster,
            tenant,
            settings: resolved(&settings, &settings["definitions"]),
        }
    }

    /// Each schema, after the name with which the preview's table begins its paths.
    pub(crate) fn by_root(&self) -> [(&'static str, &Value); 3] {
        [
            ("cluster", &self.cluster),
            ("tenant", &self.tenant),
            ("config", &self.settings),
        ]
    }
}

/// The fields of a section, or of the items of a list of sections.
pub(crate) fn fields(schema: &Value) -> Option<&Map<String, Value>> {
    schema["properties"]
        .as_object()
        .or(schema["items"]["properties"].as_object())
}

/// A schema of the settings in the form of a resource's: without references, and without the alternative of a null.
fn resolved(schema: &Value, definitions: &Value) -> Value {
    if let Some(reference) = schema["$ref"].as_str() {
        return resolved(&definitions[reference.rsplit('/').next().unwrap()], definitions);
    }
    if let Some(first) = ["anyOf", "allOf"].iter().find_map(|key| schema[key].get(0)) {
        return resolved(first, definitions);
    }
    let mut schema = schema.clone();
    if let Some(first) = schema["type"].get(0).cloned() {
        schema["type"] = first;
    }
    if let Some(items) = schema.get_mut("items") {
        *items = resolved(items, definitions);
    }
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for field in fields.into_iter().flat_map(Map::values_mut) {
        *field = resolved(field, definitions);
    }
    schema
}

//! The manual's page on the resources' fields, generated from their schemas.

use serde_json::Value;

/// The page's path from the root of the repository.
pub const PATH: &str = "docs/reference/resources.md";

const INTRODUCTION: &str = "# Resources\n\nThis page describes every field of a TracingCluster and a TracingTenant \
    (`tracing.vivace.dev/v1alpha1`). It is generated from the schemas, so `kubectl explain trc.spec.retention` shows the \
    same texts. *Change* says what happens when you edit a field: a *live* change restarts no node. \
    [Configuring](../kubernetes/configure.md) lists the fields by task, and \
    [Conditions](../kubernetes/conditions.md) explains `status.conditions`. \
    [Stability](support.md#the-resources) says which fields you may rely on.\n";

/// The page, as Markdown.
pub fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for definition in crate::definitions() {
        let spec = serde_json::json!(definition.spec);
        for part in ["spec", "status"] {
            let kind = &definition.spec.names.kind;
            page += &format!("\n## {kind}: {part}\n\n| field | type | default | meaning |\n|---|---|---|---|\n");
            let schema = &spec["versions"][0]["schema"]["openAPIV3Schema"]["properties"][part];
            add_rows(schema, "", &mut page);
        }
    }
    page
}

fn add_rows(schema: &Value, prefix: &str, page: &mut String) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let is_required = schema["required"]
            .as_array()
            .is_some_and(|all| all.iter().any(|one| one == name));
        let default = match &field["default"] {
            Value::Null if is_required => "required".to_owned(),
            Value::Null | Value::Object(_) => String::new(),
            Value::String(text) if !text.is_empty() => format!("`{text}`"),
            other => format!("`{other}`"),
        };
        let meaning = field["description"].as_str().unwrap_or_default();
        let meaning = meaning.replace('\n', " ").replace('|', "\\|").replace('<', "\\<");
        *page += &format!("| `{prefix}{name}` | {} | {default} | {meaning} |\n", type_name(field));
        add_rows(field, &format!("{prefix}{name}."), page);
        add_rows(&field["items"], &format!("{prefix}{name}[]."), page);
    }
}

fn type_name(field: &Value) -> String {
    let choices = field["enum"].as_array().into_iter().flatten();
    let choices: Vec<_> = choices.filter_map(Value::as_str).collect();
    match field["type"].as_str() {
        _ if !choices.is_empty() => format!("`{}`", choices.join("`, `")),
        Some("array") => format!("list of {}", type_name(&field["items"])),
        Some("object") if field["additionalProperties"].is_object() => {
            format!("map of {}", type_name(&field["additionalProperties"]))
        }
        Some(name) => name.to_owned(),
        None => "integer or string".to_owned(),
    }
}

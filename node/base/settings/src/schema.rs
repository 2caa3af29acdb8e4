//! The JSON Schema of the settings file, for editors. It is derived from the declarations of the sections.
//!
//! The schema has keys and the forms of values. Ranges and rules between fields are left to [`NodeSettings::validate`].

use schemars::generate::SchemaSettings;
use schemars::{Schema, json_schema};
use serde_json::{Value, json};

use crate::classification::Patterns;
use crate::receivers::ListenAddress;
use crate::{ByteSize, NodeSettings, Period, TokenDigest};

/// The start of the sentence with a Rust expression that `section!` appends to a field's documentation.
const RUST_DEFAULT: &str = "Default: `";

/// The schema as JSON text, in draft 7, which editors know best.
pub fn json_schema() -> String {
    let generator = SchemaSettings::draft07().into_generator();
    let mut schema = generator.into_root_schema_for::<NodeSettings>();
    schema.insert("title".to_owned(), json!("Settings of a Vivace node"));
    allow_null(&mut schema);
    format!("{:#}\n", schema.as_value())
}

/// Completes the derived schema of a section, in which a key without a value means its default.
pub(crate) fn section(schema: &mut Schema) {
    tidy_description(schema);
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for property in properties.into_iter().flat_map(|properties| properties.values_mut()) {
        let Ok(property) = <&mut Schema>::try_from(property) else {
            continue;
        };
        tidy_description(property);
        // The defaults of a section stand at its fields.
        if property.get("default").is_some_and(Value::is_object) {
            property.remove("default");
        }
        allow_null(property);
    }
}

/// Completes the derived schema of a tenant's overrides, which may be a name without a value.
pub(crate) fn patch(schema: &mut Schema) {
    section(schema);
    allow_null(schema);
}

/// Removes from a description what only rustdoc understands, and the line breaks of the source.
fn tidy_description(schema: &mut Schema) {
    let Some(Value::String(text)) = schema.remove("description") else {
        return;
    };
    let prose = text.rsplit_once(RUST_DEFAULT).map_or(text.as_str(), |(prose, _)| prose);
    let unlinked = prose.replace("[`", "`").replace("`]", "`");
    let words: Vec<&str> = unlinked.split_whitespace().collect();
    if !words.is_empty() {
        schema.insert("description".to_owned(), json!(words.join(" ")));
    }
}

fn allow_null(schema: &mut Schema) {
    let no_value = json!({"type": "null"});
    if let Some(reference) = schema.remove("$ref") {
        schema.insert("anyOf".to_owned(), json!([{"$ref": reference}, no_value]));
    } else if let Some(Value::Array(choices)) = schema.get_mut("anyOf") {
        if !choices.contains(&no_value) {
            choices.push(no_value);
        }
    } else if let Some(types) = schema.get_mut("type") {
        match types {
            Value::Array(types) if !types.contains(&json!("null")) => types.push(json!("null")),
            Value::String(only) => *types = json!([only, "null"]),
            _ => {}
        }
    }
}

/// One of these words in any case. Editors suggest the listed spellings.
pub(crate) fn any_case(words: &[&str]) -> Schema {
    let either_case = |letter: char| match letter.is_ascii_alphabetic() {
        true => format!("[{}{}]", letter.to_ascii_lowercase(), letter.to_ascii_uppercase()),
        false => letter.to_string(),
    };
    let patterns: Vec<String> = words
        .iter()
        .map(|word| word.chars().map(either_case).collect())
        .collect();
    json_schema!({"anyOf": [{"enum": words}, {"type": "string", "pattern": format!("^({})$", patterns.join("|"))}]})
}

/// Implements the schema of a type that has its own deserialization.
macro_rules! inline_schema {
    ($name:ident, $schema:expr) => {
        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                $schema
            }
        }
    };
}

pub(crate) use inline_schema;

inline_schema!(
    ByteSize,
    json_schema!({"type": "string", "pattern": "^[0-9]+(B|[KMGT]i?B)$", "examples": ["64MiB"]})
);
inline_schema!(
    Period,
    json_schema!({"type": "string", "pattern": "^([0-9]+(ns|us|ms|s|m|h|d|w|y))+$", "examples": ["90s"]})
);
inline_schema!(
    ListenAddress,
    json_schema!({"type": ["string", "integer"], "examples": ["0.0.0.0:9411"]})
);
inline_schema!(
    TokenDigest,
    json_schema!({"type": "string", "pattern": "^[0-9a-fA-F]{64}$"})
);
inline_schema!(
    Patterns,
    json_schema!({"type": ["string", "integer", "boolean", "array"], "items": {"type": ["string", "integer", "boolean"]}})
);

/// The schema of a list in which numbers need no quotes.
pub(crate) fn texts(_: &mut schemars::SchemaGenerator) -> Schema {
    json_schema!({"type": ["array", "null"], "items": {"type": ["string", "integer"]}})
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    #[test]
    fn a_section_may_be_a_name_without_a_value() {
        let schema: Value = serde_json::from_str(&super::json_schema()).unwrap();
        let expected = json!([{"$ref": "#/definitions/FlushSettings"}, {"type": "null"}]);
        assert_eq!(schema["properties"]["flush"]["anyOf"], expected);
    }

    #[test]
    fn the_published_schema_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/settings.schema.json");
        let schema = super::json_schema();
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(path, &schema).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|published| published == schema);
        assert!(is_current, "settings.schema.json is outdated: just references");
    }
}

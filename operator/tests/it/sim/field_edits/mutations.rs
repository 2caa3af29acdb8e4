//! Makes random edits of one field from its schema.

use serde_json::{Value, json};
use vivace_operator::preview::classes::{Class, classes_of};

use super::super::Rng;
use crate::schemas::{SCHEMAS, fields};

/// Texts of every form that a field may need.
const VALUES: [&str; 26] = [
    "other",
    "0s",
    "5s",
    "90m",
    "3d",
    "100d",
    "1Mi",
    "2Gi",
    "500Gi",
    "2MiB",
    "200MiB",
    "0.7.1",
    "*",
    "/other",
    "other/shop",
    "claim.other",
    "429",
    "In",
    "other@other.iam.gserviceaccount.com",
    "https://other.example",
    "other.example",
    "192.168.0.0/16",
    "{ resource.team = \"other\" }",
    "30 3 * * *",
    "Europe/Berlin",
    "arn:aws:iam::123456789012:role/other",
];

/// A field or a section of a schema.
pub(super) struct Field {
    /// The path in the preview's table of classes.
    pub(super) path: String,
    schema: &'static Value,
    /// The names from the root to the field, each with whether it is a list.
    steps: Vec<(String, bool)>,
}

pub(super) fn all_fields() -> Vec<Field> {
    fn add(field: &Field, all: &mut Vec<Field>) {
        for (name, schema) in fields(field.schema).into_iter().flatten() {
            let below = Field {
                path: format!("{}.{name}", field.path),
                schema,
                steps: [field.steps.clone(), vec![(name.clone(), schema["type"] == "array")]].concat(),
            };
            if classes_of(&below.path) != [Class::Reserved] {
                // The peers and ports of a NetworkPolicy have Kubernetes' types, so only whole entries are edited.
                if !field.path.ends_with(".networkPolicy") {
                    add(&below, all);
                }
                all.push(below);
            }
        }
    }
    let mut all = Vec::new();
    for (root, schema) in SCHEMAS.by_root() {
        let names = if root == "config" {
            vec!["cluster", root]
        } else {
            vec![root]
        };
        let steps = names.into_iter().map(|name| (name.to_owned(), false)).collect();
        let path = root.to_owned();
        add(&Field { path, schema, steps }, &mut all);
    }
    all
}

/// Whether the field has no valid edit of its own. A section is edited through its fields.
pub(super) fn is_fixed(field: &Field) -> bool {
    // The operator refuses other ports, and the remaining fields need a second edit.
    const FIXED: [&str; 17] = [
        "config.backup.interval",
        "config.limits.suspended_tenants",
        "config.query.jaeger.",
        "config.receivers.jaeger.grpc",
        "config.receivers.jaeger.http",
        "config.receivers.jaeger.sampling.http",
        "config.receivers.jaeger.udp_",
        "config.receivers.xray.tcp",
        "config.receivers.xray.udp",
        "config.receivers.zipkin.address",
        "cluster.auth.mode",
        "cluster.backup.storage.type",
        ".rules.match.group",
        ".filter_policies.",
        ".remote_write.sigv4.",
        ".remote_write.tls.certificate_file",
        ".remote_write.tls.key_file",
    ];
    fields(field.schema).is_some() || FIXED.iter().any(|part| field.path.contains(part))
}

/// Edits of the field in random order, each with a description and the edited specs. `settings` has the values in effect.
pub(super) fn of(field: &Field, specs: &Value, settings: &Value, rng: &mut Rng) -> Vec<(String, Value)> {
    let in_effect = field.path.strip_prefix("config.");
    let in_effect = in_effect.and_then(|path| settings.pointer(&format!("/{}", path.replace('.', "/"))));
    let specs = with_list_in_effect(field, specs, settings);
    let mut edits = Vec::new();
    // Each item of a list has other fields.
    for item in 0..5 {
        let mut base = specs.clone();
        let Some(written) = place(&mut base, field, item).map(|written| written.clone()) else {
            break;
        };
        let current = if written.is_null() {
            in_effect.unwrap_or(&written)
        } else {
            &written
        };
        let mut values = values(field.schema, current);
        values.extend((!written.is_null()).then_some(Value::Null));
        for value in values.into_iter().filter(|value| value != current) {
            let mut edited = base.clone();
            let description = format!("{}[{item}]: {current} to {value}", field.path);
            *place(&mut edited, field, item).unwrap() = value;
            remove_nulls(&mut edited);
            edits.push((description, edited));
        }
    }
    for at in (1..edits.len()).rev() {
        edits.swap(at, rng.below(at as u64 + 1) as usize);
    }
    edits
}

/// A list in `spec.config` replaces the operator's, so an edit of one of its items begins with a copy of that list.
fn with_list_in_effect(field: &Field, specs: &Value, settings: &Value) -> Value {
    let mut specs = specs.clone();
    let parents = &field.steps[..field.steps.len() - 1];
    if let Some(end) = parents.iter().position(|(_, is_list)| *is_list)
        && field.path.starts_with("config.")
    {
        let names = || parents[2..=end].iter().map(|(name, _)| name);
        let in_effect = names().fold(settings, |section, name| &section[name]);
        *names().fold(&mut specs["cluster"]["config"], |section, name| &mut section[name]) = in_effect.clone();
    }
    specs
}

/// The field in the specs, below the item with this index of any list on the way. Missing sections and first items are created.
fn place<'a>(specs: &'a mut Value, field: &Field, item: usize) -> Option<&'a mut Value> {
    let ((name, _), parents) = field.steps.split_last()?;
    if item > 0 && !parents.iter().any(|(_, is_list)| *is_list) {
        return None;
    }
    let mut section = specs;
    for (parent, is_list) in parents {
        section = &mut section[parent];
        if *is_list {
            if section.is_null() {
                *section = json!([{}]);
            }
            section = section.get_mut(item)?;
        }
    }
    Some(&mut section[name])
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Values that the schema allows, both above and below `current`.
fn values(schema: &Value, current: &Value) -> Vec<Value> {
    let choices = schema["oneOf"].as_array().into_iter().flatten();
    let choices = choices.flat_map(|choice| choice.get("const").or(choice["enum"].get(0)));
    let named = Vec::from_iter(schema["enum"].as_array().into_iter().flatten().chain(choices).cloned());
    if !named.is_empty() {
        return named;
    }
    match schema["type"].as_str().unwrap_or("string") {
        "boolean" => vec![json!(true), json!(false)],
        "integer" | "number" => {
            let number = current.as_i64().unwrap_or(4);
            let (least, most) = (schema["minimum"].as_f64(), schema["maximum"].as_f64());
            let is_allowed = |value: &Value| {
                let number = value.as_f64();
                number >= least && most.is_none_or(|most| number <= Some(most))
            };
            let numbers = [1, number / 2, number * 2, number + 1, number + 2, 5_000].map(Value::from);
            numbers.into_iter().filter(is_allowed).collect()
        }
        "array" => {
            let items = current.as_array().cloned().unwrap_or_default();
            let added = values(&schema["items"], &Value::Null).into_iter();
            let added = added.filter(|item| !items.contains(item));
            let mut lists = Vec::from_iter(added.take(20).map(|item| [items.clone(), vec![item]].concat()));
            lists.extend((0..items.len()).map(|at| [&items[..at], &items[at + 1..]].concat()));
            lists.into_iter().map(Value::from).collect()
        }
        // The fields of a section have their own edits.
        "object" if fields(schema).is_some() => Vec::new(),
        "object" => {
            let entries = [json!("other"), json!("1"), json!({"name": "other"}), json!(["other"])];
            let with = |(key, entry): (&str, &Value)| {
                let mut map = current.clone();
                map[key] = entry.clone();
                map
            };
            let keys = ["other", "cpu", "hostname", "priorityClassName"].into_iter();
            keys.flat_map(|key| entries.iter().map(move |entry| (key, entry)))
                .map(with)
                .collect()
        }
        _ => texts(schema, current.as_str().unwrap_or_default()),
    }
}

fn texts(schema: &Value, current: &str) -> Vec<Value> {
    let (digits, unit) = current.split_at(current.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(0));
    let mut texts = match digits.parse::<u64>() {
        Ok(number) => [1, number.div_ceil(2), number * 2]
            .map(|number| format!("{number}{unit}"))
            .to_vec(),
        Err(_) => VALUES.map(str::to_owned).to_vec(),
    };
    texts.extend(
        [
            "01234567-89ab-cdef-0123-456789abcdef",
            "0123456789abcdef0123456789abcdef",
            "latest",
        ]
        .map(str::to_owned),
    );
    texts.push(format!("sha256:{}", "0".repeat(64)));
    if let Some(pattern) = schema["pattern"].as_str() {
        let pattern = regex::Regex::new(pattern).unwrap();
        texts.retain(|text| pattern.is_match(text));
    }
    texts.into_iter().map(Value::from).collect()
}

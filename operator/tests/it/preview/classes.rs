//! Tests that the table of classes has exactly the fields of the schemas.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use vivace_operator::cluster::Lookups;
use vivace_operator::preview::classes::{Class, classes_of, is_section, paths};
use vivace_operator::validate::validate;

use super::{CLUSTER, parse};
use crate::objects::environment;
use crate::schemas::{SCHEMAS, fields};

/// The ends of the paths of sections whose type is defined by Kubernetes or Tempo. One class stands for all their fields.
const FOREIGN_TYPES: [&str; 11] = [
    ".extraEgress",
    ".extraIngress",
    ".filter_policies",
    ".ingestFrom",
    ".instanceSelector",
    ".namespaceSelector",
    ".pullSecrets",
    ".queryFrom",
    ".resources",
    ".senderNamespaceSelector",
    ".tolerations",
];

/// Adds the paths of the schema to `known`, and those that lack a class to `unclassified`.
fn visit(path: &str, schema: &Value, known: &mut BTreeSet<String>, unclassified: &mut Vec<String>) {
    known.insert(path.to_owned());
    let classes = classes_of(path);
    let is_whole = classes == [Class::Reserved] || FOREIGN_TYPES.iter().any(|end| path.ends_with(end));
    match fields(schema) {
        Some(fields) if !is_whole => {
            for (name, field) in fields {
                visit(&format!("{path}.{name}"), field, known, unclassified);
            }
        }
        _ if classes.is_empty() && !is_section(path) => unclassified.push(path.to_owned()),
        _ => {}
    }
}

#[test]
fn every_field_has_a_class() {
    let mut known = BTreeSet::new();
    let mut unclassified = Vec::new();
    for (root, schema) in SCHEMAS.by_root() {
        visit(root, schema, &mut known, &mut unclassified);
    }
    let manual = include_str!("../../../../docs/kubernetes/configure.md");
    let (_, annotations) = manual.split_once("\n## Annotations\n").unwrap();
    for name in annotations
        .lines()
        .filter_map(|row| row.strip_prefix("| `")?.split('`').next())
    {
        visit(
            &format!("annotations.{name}"),
            &Value::Null,
            &mut known,
            &mut unclassified,
        );
    }
    assert!(
        unclassified.is_empty(),
        "add these fields to TABLE in operator/src/preview/classes.rs: {unclassified:#?}"
    );
    // The pod template has no schema.
    let stale = paths().filter(|path| !known.contains(*path) && !path.starts_with("cluster.podTemplate.spec."));
    assert_eq!(Vec::from_iter(stale), [] as [&str; 0], "the schemas lack these fields");
}

#[test]
fn spec_config_cannot_change_a_reserved_setting() {
    for path in paths().filter(|path| classes_of(path) == [Class::Reserved]) {
        let mut manifest: Value = parse(CLUSTER);
        let overlay = path.rsplit('.').fold(Value::Null, |below, name| json!({name: below}));
        manifest["spec"]["config"] = overlay["config"].clone();
        let resource = serde_json::from_value(manifest).unwrap();
        let problems = validate(&resource, &Lookups::default(), &environment()).unwrap_err();
        assert!(
            problems[0].message.starts_with("cannot be set here"),
            "{path}: {problems:?}"
        );
    }
}

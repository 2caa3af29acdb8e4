//! Checks that the YAML and TraceQL examples in the user pages of the manual are valid.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Value, json};
use settings::NodeSettings;

use crate::objects::ADMISSIONS;

static CODE_BLOCK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?ms)^ *```(\w*)\n(.*?)^ *```").unwrap());
/// A query starts with a brace and a space. It stands in backticks, in the quotes of a shell or of YAML, or on a line of its own.
static QUERY: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?m)`(\(?\{ [^`\n]*)`|['=](\(?\{ [^'\n]*)'|^(\(?\{ .*)$").unwrap());
/// An ellipsis, `FILTER` or a single letter in braces stands for a part that the reader fills in.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"…|FILTER|\{ \w \}").unwrap());

/// These pages show queries that are refused, and settings of earlier versions.
const NOT_CHECKED: [&str; 3] = ["development", "upgrade", "tempo-compatibility.md"];
/// Top-level keys of the Collector's and of Tempo's configuration, which share the names of some sections with a node's settings.
const FOREIGN_SECTIONS: [&str; 4] = ["exporters", "processors", "service", "distributor"];

fn pages(path: &Path) -> Vec<PathBuf> {
    if NOT_CHECKED.iter().any(|name| path.ends_with(name)) {
        Vec::new()
    } else if path.is_dir() {
        Vec::from_iter(path.read_dir().unwrap().flat_map(|entry| pages(&entry.unwrap().path())))
    } else {
        Vec::from_iter(path.extension().filter(|found| *found == "md").map(|_| path.to_owned()))
    }
}

/// Runs `check` on every user page. It returns the outcome of each example.
fn check_pages(examples_min: usize, check: fn(&str) -> Vec<Result<(), String>>) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut count = 0;
    let mut problems = Vec::new();
    for page in pages(&root.join("docs")).into_iter().chain([root.join("README.md")]) {
        let outcomes = check(&std::fs::read_to_string(&page).unwrap());
        count += outcomes.len();
        let name = page.strip_prefix(root).unwrap().display();
        problems.extend(
            outcomes
                .into_iter()
                .filter_map(Result::err)
                .map(|problem| format!("{name}: {problem}")),
        );
    }
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    assert!(count >= examples_min, "only {count} examples were found");
}

fn overlay(base: &mut Value, part: &Value) {
    match (base, part) {
        (Value::Object(base), Value::Object(part)) => {
            for (key, value) in part {
                overlay(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, part) => *base = part.clone(),
    }
}

/// An example may show only some fields of a resource. Without a `kind`, one of the two resources must admit them.
fn check_resource(example: &Value) -> Result<(), String> {
    let storage = json!({"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"secretRef": {"name": "s3"}}});
    let kinds = [
        ("TracingCluster", "storage", storage),
        ("TracingTenant", "clusterRef", json!({"name": "main"})),
    ];
    let mut refusals = Vec::new();
    for (admission, (kind, field, required)) in ADMISSIONS.iter().zip(kinds) {
        let mut object =
            json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": kind, "metadata": {"name": "main"}});
        if example["spec"][field]["type"].is_null() {
            object["spec"][field] = required;
        }
        overlay(&mut object, example);
        if object["kind"] == kind {
            match admission.admit(object, None) {
                Ok(_) => return Ok(()),
                Err(found) => refusals.extend(found),
            }
        }
    }
    Err(format!("{refusals:?}"))
}

fn check_yaml(text: &str) -> Result<(), String> {
    let sections = serde_json::to_value(NodeSettings::default()).unwrap();
    let is_section =
        |key: &String| sections.get(key).is_some() || ["access", "backup", "remote_clusters"].contains(&key.as_str());
    for document in serde_saphyr::from_multiple::<Value>(text).map_err(|error| error.to_string())? {
        let keys = Vec::from_iter(document.as_object().into_iter().flat_map(|members| members.keys()));
        let is_ours = document["kind"].as_str().is_none_or(|kind| kind.starts_with("Tracing"));
        if document["spec"].is_object() && is_ours {
            check_resource(&document)?;
        } else if keys.iter().any(|key| is_section(key))
            && !FOREIGN_SECTIONS.iter().any(|key| document.get(key).is_some())
        {
            // An example is a part of a file, so only its keys and the types of its values are checked.
            serde_json::from_value::<NodeSettings>(document).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

#[test]
fn yaml_examples_are_valid() {
    check_pages(50, |page| {
        let blocks = CODE_BLOCK.captures_iter(page).filter(|block| &block[1] == "yaml");
        Vec::from_iter(blocks.map(|block| check_yaml(&block[2]).map_err(|problem| format!("{problem}\n{}", &block[2]))))
    });
}

#[test]
fn traceql_examples_are_valid() {
    check_pages(100, |page| {
        let found = QUERY
            .captures_iter(page)
            .filter_map(|found| found.iter().skip(1).flatten().next());
        // A table escapes the pipe.
        let queries = found.map(|query| query.as_str().replace(r"\|", "|"));
        let whole = queries.filter(|query| !PLACEHOLDER.is_match(query));
        Vec::from_iter(whole.map(|text| {
            query::parse(&text)
                .map(drop)
                .map_err(|error| format!("{text}: {error}"))
        }))
    });
}

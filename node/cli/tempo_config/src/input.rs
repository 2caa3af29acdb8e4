//! Recognises the form of the input, and gives its keys the paths of a `tempo.yaml` with nested overrides.
//!
//! The forms are a `tempo.yaml`, manifests with a ConfigMap that holds one, Helm values (`chart`), and manifests with a
//! release that has such values (`gitops`).
//!
//! **Always holds:** later modules see one spelling of each key: Tempo's legacy flat overrides are nested here.

use serde_json::Value;

use crate::keys::{Keys, Outcome, below, join, leaves};
use crate::retention::{RETENTION_FLAG, Unread};
use crate::storage::S3_ENDPOINT;
use crate::{Error, chart, gitops, rate, yaml};

pub(crate) const CONFIG: &str = "the configuration";
const OVERRIDES: &str = "the file of overrides";
/// The key that names the file of per-tenant overrides.
pub(crate) const OVERRIDES_FILE: &str = "overrides.per_tenant_override_config";

/// The names in a ConfigMap.
const CONFIG_NAMES: [&str; 4] = ["tempo.yaml", "tempo.yml", "tempo-config.yaml", "tempo-config.yml"];
const OVERRIDES_NAMES: [&str; 2] = ["overrides.yaml", "overrides.yml"];

/// The keys of `overrides` that are not limits.
const OVERRIDES_OPTIONS: [&str; 5] = [
    "defaults",
    "per_tenant_override_config",
    "per_tenant_override_period",
    "user_configurable_overrides",
    "enable_legacy_overrides",
];

/// The sections of an entry, which are not tenants where `defaults` was forgotten above them.
const ENTRY_SECTIONS: [&str; 7] = [
    "ingestion",
    "read",
    "compaction",
    "metrics_generator",
    "global",
    "storage",
    "cost_attribution",
];

/// The start of a legacy key, and its replacement in the nested form. The first match counts.
const LEGACY_STARTS: &[(&str, &str)] = &[
    (
        "metrics_generator_processor_span_metrics_",
        "metrics_generator.processor.span_metrics.",
    ),
    (
        "metrics_generator_processor_service_graphs_",
        "metrics_generator.processor.service_graphs.",
    ),
    (
        "metrics_generator_processor_host_info_",
        "metrics_generator.processor.host_info.",
    ),
    (
        "metrics_generator_processor_local_blocks_",
        "metrics_generator.processor.local_blocks.",
    ),
    ("metrics_generator_forwarder_", "metrics_generator.forwarder."),
    ("metrics_generator_", "metrics_generator."),
    ("ingestion_", "ingestion."),
];

/// Legacy keys that keep their name, by their section in the nested form.
const LEGACY_SECTIONS: &[(&str, &[&str])] = &[
    ("ingestion", &["max_traces_per_user", "max_global_traces_per_user"]),
    (
        "compaction",
        &["block_retention", "compaction_disabled", "compaction_window"],
    ),
    ("global", &["max_bytes_per_trace"]),
    ("storage", &["parquet_dedicated_columns"]),
    (
        "read",
        &[
            "max_bytes_per_tag_values_query",
            "max_blocks_per_tag_values_query",
            "max_search_duration",
            "max_metrics_duration",
            "unsafe_query_hints",
            "left_pad_trace_ids",
        ],
    ),
];

#[derive(Debug, Default)]
pub(crate) struct Input {
    pub keys: Keys,
    pub is_chart: bool,
    pub unread: Unread,
    pub notes: Vec<String>,
}

pub(crate) fn read(config: &str, overrides: Option<&str>) -> Result<Input, Error> {
    let mut input = Input::default();
    let documents = yaml::parse(config, CONFIG)?;
    let mut overrides_text = overrides;
    if let Some(text) = embedded(&documents, &CONFIG_NAMES) {
        add_config(
            &mut input.keys,
            only_mapping(&yaml::parse(text, "the ConfigMap's tempo.yaml")?)?,
        )?;
        overrides_text = overrides.or_else(|| embedded(&documents, &OVERRIDES_NAMES));
        input.unread.has_endpoint = config.contains(S3_ENDPOINT);
        if config.contains(RETENTION_FLAG) {
            input.unread.has_retention = true;
            input.keys.add_judged(
                format!("--{RETENTION_FLAG}"),
                Outcome::unsupported("flags are not read"),
            );
        }
        if let Some(count) = rate::distributors_in(&documents) {
            input.keys.imply(rate::REPLICAS, count.into());
        }
        let note = "Only Tempo's files in the ConfigMaps and the number of distributors were read, and no flags.";
        input.notes.push(note.to_owned());
    } else if documents.iter().any(is_manifest) {
        add_release(&mut input, &gitops::find(&documents)?.ok_or(Error::NotTempo)?)?;
    } else {
        let document = only_mapping(&documents)?;
        match chart::is_values(document) {
            true => chart::add_values(&mut input, document, chart::Identity::default())?,
            false => add_config(&mut input.keys, document)?,
        }
    }
    if let Some(text) = overrides_text {
        add_overrides(&mut input.keys, text)?;
    }
    if let Some(file) = input.keys.text(OVERRIDES_FILE) {
        let is_read = overrides_text.is_some() || (input.is_chart && chart::OVERRIDES_FILES.contains(&file));
        input.unread.has_overrides |= !is_read;
        let outcome = match is_read {
            true => Outcome::unnecessary("the tenants' limits are part of the output"),
            false => Outcome::unsupported("pass this file with --overrides"),
        };
        input.keys.judge(OVERRIDES_FILE, outcome);
    }
    Ok(input)
}

fn add_release(input: &mut Input, release: &gitops::Release) -> Result<(), Error> {
    for field in &release.unread {
        input.unread.has_overrides = true;
        let remark =
            "brings in values that were not read: translate the output of `helm get values` or `helm template`";
        input.keys.add_judged(field.clone(), Outcome::unsupported(remark));
    }
    chart::add_values(input, &release.values, release.identity)
}

fn is_manifest(document: &Value) -> bool {
    document.get("apiVersion").is_some() && document.get("kind").is_some()
}

/// The text of the only file with one of `names` in the ConfigMaps.
fn embedded<'a>(documents: &'a [Value], names: &[&str]) -> Option<&'a str> {
    let config_maps = documents.iter().filter(|document| document["kind"] == "ConfigMap");
    let mut texts = config_maps.flat_map(|map| names.iter().filter_map(|name| map["data"][name].as_str()));
    texts.next().filter(|_| texts.next().is_none())
}

fn only_mapping(documents: &[Value]) -> Result<&Value, Error> {
    match documents {
        [document] if document.is_object() => Ok(document),
        _ => Err(Error::NotTempo),
    }
}

fn add_config(keys: &mut Keys, document: &Value) -> Result<(), Error> {
    for leaf in leaves(document, CONFIG)? {
        let path = normalized(&leaf.path);
        keys.add(leaf.path, path, leaf.value);
    }
    Ok(())
}

pub(crate) fn add_overrides(keys: &mut Keys, text: &str) -> Result<(), Error> {
    let mut documents = yaml::parse(text, OVERRIDES)?;
    if documents.iter().any(is_manifest) {
        documents = yaml::parse(
            embedded(&documents, &OVERRIDES_NAMES).ok_or(Error::NotOverrides)?,
            OVERRIDES,
        )?;
    }
    if documents.is_empty() {
        return Ok(());
    }
    let document = only_mapping(&documents).map_err(|_| Error::NotOverrides)?;
    for leaf in leaves(document, OVERRIDES)? {
        // Tempo refuses other keys too. They may be tenants, whose retention would be lost.
        let rest = below(&leaf.path, "overrides").ok_or(Error::NotOverrides)?;
        keys.add(format!("overrides>{rest}"), tenant_path(rest), leaf.value);
    }
    Ok(())
}

/// The path in [`Keys`] of a key of a `tempo.yaml`.
pub(crate) fn normalized(path: &str) -> String {
    if let Some(rest) = below(path, "overrides.defaults") {
        return join("overrides.defaults", &nested(rest));
    }
    let is_reserved = ["tenants", "chart"]
        .iter()
        .any(|section| below(path, section).is_some());
    if is_reserved {
        return format!("unknown.{path}");
    }
    let Some(rest) = path.strip_prefix("overrides.") else {
        return path.to_owned();
    };
    let is_option = OVERRIDES_OPTIONS.iter().any(|option| below(rest, option).is_some());
    let is_limit =
        rest.starts_with("metrics_generator_") || ENTRY_SECTIONS.iter().any(|section| below(rest, section).is_some());
    // Charts that have `global_overrides` list the tenants under `overrides`.
    let is_tenant = rest.contains('.') && !is_limit;
    if is_option {
        path.to_owned()
    } else if is_tenant {
        tenant_path(rest)
    } else {
        join("overrides.defaults", &nested(rest))
    }
}

/// The path in [`Keys`] of `TENANT.key`.
pub(crate) fn tenant_path(path: &str) -> String {
    match path.split_once('.') {
        Some((tenant, rest)) => format!("tenants.{tenant}.{}", nested(rest)),
        None => join("tenants", path),
    }
}

/// An override in the nested form.
fn nested(key: &str) -> String {
    if let Some((section, _)) = LEGACY_SECTIONS.iter().find(|(_, names)| names.contains(&key)) {
        return format!("{section}.{key}");
    }
    let renamed = LEGACY_STARTS
        .iter()
        .find_map(|(start, replacement)| Some(format!("{replacement}{}", key.strip_prefix(start)?)));
    renamed.unwrap_or_else(|| key.to_owned())
}

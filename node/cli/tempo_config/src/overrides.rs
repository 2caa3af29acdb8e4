//! Translates Tempo's overrides into the limits and span metrics of the defaults and of each tenant.
//!
//! Tempo takes all overrides of a tenant from one entry: its own, else that of the wildcard `"*"`, else `overrides.defaults`.
//! Vivace has no wildcard, so that entry becomes its defaults. Its tenants inherit each field separately.
//!
//! **Always holds:** a tenant gets the metrics that Tempo generates for it. A limit that its entry omits is 0 in Tempo, and
//! inherited here. **Not here:** retention (`retention`) and rates (`rate`).

use serde_json::{Value, json};
use settings::limits::Limits;
use settings::span_metrics::GeneratorSettings;

use crate::conversion::Conversion::{
    Bytes, Choice, Count, CountAbove, Duration, FilterPolicies, Flag, InvertedFlag, Processors, Same, Text,
};
use crate::conversion::whole_number;
use crate::draft::{Rule, Translator, get, merge};
use crate::keys::{Outcome, join, name_of};
use crate::rate::Distributors;
use crate::{Target, remote_write, resources};

pub(crate) const DEFAULTS: &str = "overrides.defaults";
pub(crate) const WILDCARD: &str = "tenants.*";
const GENERATOR_DEFAULTS: &str = "span_metrics.defaults";
const INTRINSIC_DIMENSIONS: &str = "span_metrics.intrinsic_dimensions";
/// A span with ids, times, a name and one attribute.
const SPAN_BYTES_MIN: u64 = 100;
const HISTOGRAMS: &[(&str, &str)] = &[("classic", "classic"), ("native", "native"), ("both", "both")];

#[rustfmt::skip]
const LIMITS: &[Rule] = &[
    Rule::new("ingestion.burst_size_bytes", "ingest_burst", Bytes).noting("at each node"),
    Rule::new("ingestion.max_traces_per_user", "live_traces_max", CountAbove(100_000)).noting("for each shard"),
    Rule::new("ingestion.max_attribute_bytes", "attribute_value_bytes_max", Bytes),
    Rule::new("global.max_bytes_per_trace", "trace_bytes_max", Bytes),
    Rule::new("read.max_bytes_per_tag_values_query", "tag_values_bytes_max", Bytes),
    Rule::new("read.max_search_duration", "search_range_max", Duration),
    Rule::new("read.max_metrics_duration", "metrics_range_max", Duration),
    Rule::new("read.left_pad_trace_ids", "trim_trace_ids", InvertedFlag),
];

/// Keys of Tempo's own `metrics_generator`.
#[rustfmt::skip]
const SHARED_GENERATOR: &[Rule] = &[
    Rule::new("registry.collection_interval", "interval", Duration),
    Rule::new("registry.inject_tenant_id_as", "tenant_label", Text),
    Rule::new("registry.stale_duration", "defaults.stale_after", Duration),
    Rule::new("metrics_ingestion_time_range_slack", "defaults.late_max", Duration),
];

/// Keys of the `metrics_generator` in an entry of the overrides.
#[rustfmt::skip]
const GENERATOR: &[Rule] = &[
    Rule::new("processors", "processors", Processors),
    Rule::new("disable_collection", "dry_run", Flag),
    Rule::new("max_active_series", "label_sets_max", Count).noting("counts label sets, each of which has several series"),
    Rule::new("max_active_entities", "label_sets_max", Count),
    Rule::new("generate_native_histograms", "histograms", Choice(HISTOGRAMS)),
    Rule::new("span_name_sanitization", "span_names", Choice(&[("enabled", "patterns"), ("dry_run", "as_sent")])),
    Rule::new("trace_id_label_name", "exemplar_label", Text),
    Rule::new("ingestion_time_range_slack", "late_max", Duration),
];

/// Keys of `processor`, in both places. The settings have the same names.
#[rustfmt::skip]
const PROCESSORS: &[Rule] = &[
    same("span_metrics.histogram_buckets"),
    same("span_metrics.intrinsic_dimensions.service"),
    same("span_metrics.intrinsic_dimensions.span_name"),
    same("span_metrics.intrinsic_dimensions.span_kind"),
    same("span_metrics.intrinsic_dimensions.status_code"),
    same("span_metrics.intrinsic_dimensions.status_message"),
    same("span_metrics.dimensions"),
    same("span_metrics.dimension_mappings"),
    same("span_metrics.enable_target_info"),
    same("span_metrics.target_info_excluded_dimensions"),
    same("span_metrics.enable_instance_label"),
    same("span_metrics.span_multiplier_key"),
    same("span_metrics.enable_tracestate_span_multiplier"),
    Rule { conversion: FilterPolicies, ..same("span_metrics.filter_policies") },
    Rule { conversion: Duration, ..same("service_graphs.wait") },
    same("service_graphs.histogram_buckets"),
    same("service_graphs.dimensions"),
    same("service_graphs.peer_attributes"),
    same("service_graphs.database_name_attributes"),
    same("service_graphs.enable_client_server_prefix"),
    same("service_graphs.enable_virtual_node_label"),
    same("service_graphs.enable_messaging_system_latency_histogram"),
    same("service_graphs.span_multiplier_key"),
    same("service_graphs.enable_tracestate_span_multiplier"),
    Rule { conversion: FilterPolicies, ..same("service_graphs.filter_policies") },
    same("host_info.host_identifiers"),
    same("host_info.metric_name"),
];

const fn same(key: &'static str) -> Rule {
    Rule::new(key, key, Same)
}

/// The entries of the per-tenant overrides, by their escaped names.
#[derive(Debug, Default)]
pub(crate) struct Tenants {
    pub has_wildcard: bool,
    pub accepted: Vec<String>,
    /// Their names are not valid in the output, so they get the defaults.
    pub refused: Vec<String>,
}

pub(crate) fn translate(translator: &mut Translator) -> Tenants {
    let tenants = tenants(translator);
    let default_entry = if tenants.has_wildcard { WILDCARD } else { DEFAULTS };
    let distributors = Distributors::of(&mut translator.keys);
    distributors.translate_default(translator, default_entry);
    let of_tenants = tenants.accepted.iter().map(|tenant| join("tenants", tenant));
    spans_of_a_trace(translator, of_tenants.chain([default_entry.to_owned()]));
    let inherited = shared_generator(translator);
    limits(translator, default_entry, "limits.defaults", distributors);
    generator(translator, default_entry, GENERATOR_DEFAULTS);
    let interval = Rule::new(
        "metrics_generator.collection_interval",
        "span_metrics.interval",
        Duration,
    );
    translator.apply(&interval, default_entry, "");
    for tenant in &tenants.accepted {
        let entry = join("tenants", tenant);
        let section = format!("span_metrics.tenants.{tenant}");
        limits(translator, &entry, &format!("limits.tenants.{tenant}"), distributors);
        reset_generator(translator, &entry, &section, &inherited);
        generator(translator, &entry, &section);
    }
    if tenants.has_wildcard {
        translator.keys.judge_rest(
            DEFAULTS,
            &Outcome::unnecessary("the tenant \"*\" replaces these defaults"),
        );
    }
    if !tenants.accepted.is_empty() {
        translator.note(
            "A tenant inherits the limits that its entry omits. Tempo sets them to 0, which is mostly unlimited.",
        );
    }
    tenants
}

fn tenants(translator: &mut Translator) -> Tenants {
    let mut tenants = Tenants::default();
    for tenant in translator.keys.children("tenants") {
        let entry = join("tenants", &tenant);
        let name = name_of(&tenant);
        let is_null = translator.keys.within(&entry) == [entry.as_str()] && translator.keys.value(&entry).is_none();
        let is_valid = match translator.target {
            Target::Settings => settings::limits::is_tenant_id(&name),
            Target::Resources => resources::is_tenant_id(&name),
        };
        if is_null {
            translator.keys.discard(&entry, "has no value");
        } else if entry == WILDCARD {
            tenants.has_wildcard = true;
        } else if is_valid {
            tenants.accepted.push(tenant);
        } else {
            translator.keys.judge_rest(
                &entry,
                &Outcome::unsupported("the tenant's name is not valid, so it gets the defaults"),
            );
            tenants.refused.push(tenant);
        }
    }
    tenants
}

fn limits(translator: &mut Translator, entry: &str, section: &str, distributors: Distributors) {
    for rule in LIMITS {
        translator.apply(rule, entry, section);
    }
    distributors.translate(translator, entry, section);
}

/// Tempo limits only the bytes of a trace. The limit of spans, which a TracingTenant cannot set, must not be reached first.
fn spans_of_a_trace(translator: &mut Translator, entries: impl Iterator<Item = String>) {
    let bytes_of = |entry: String| whole_number(translator.keys.value(&join(&entry, "global.max_bytes_per_trace"))?);
    let spans = entries.filter_map(bytes_of).max().unwrap_or(0) / SPAN_BYTES_MIN;
    if spans > Limits::default().trace_spans_max.into() {
        let setting = "limits.defaults.trace_spans_max";
        translator.draft.set(setting, json!(spans.min(u32::MAX.into())));
        translator.note(format!(
            "{setting} is raised, so that a trace can reach max_bytes_per_trace."
        ));
    }
}

/// Translates Tempo's own `metrics_generator`, and returns what an entry without overrides generates.
fn shared_generator(translator: &mut Translator) -> Value {
    for rule in SHARED_GENERATOR {
        translator.apply(rule, "metrics_generator", "span_metrics");
    }
    let labels = "metrics_generator.registry.external_labels";
    for label in translator.keys.children(labels) {
        let setting = join("span_metrics.external_labels", &label);
        translator.apply(&Rule::new("", "", Text), &join(labels, &label), &setting);
    }
    // Tempo's defaults differ: it runs no processor unless one is named, and does not weigh sampled spans.
    if translator.draft.get(remote_write::SETTING).is_some() {
        let unweighted = json!({"enable_tracestate_span_multiplier": false});
        translator.draft.set("span_metrics.defaults.processors", json!([]));
        translator
            .draft
            .set("span_metrics.defaults.span_metrics", unweighted.clone());
        translator.draft.set("span_metrics.defaults.service_graphs", unweighted);
    }
    for rule in PROCESSORS {
        translator.apply(rule, "metrics_generator.processor", GENERATOR_DEFAULTS);
    }
    let mut inherited = serde_json::to_value(GeneratorSettings::default()).expect("settings are plain data");
    inherited["processors"] = json!([]);
    if let Some(written) = translator.draft.get(GENERATOR_DEFAULTS) {
        merge(&mut inherited, written.clone());
    }
    inherited
}

fn generator(translator: &mut Translator, entry: &str, section: &str) {
    for rule in GENERATOR {
        translator.apply(rule, &join(entry, "metrics_generator"), section);
    }
    for rule in PROCESSORS {
        translator.apply(rule, &join(entry, "metrics_generator.processor"), section);
    }
}

/// Undoes for one tenant what the default entry has changed, which its own entry does not inherit in Tempo.
fn reset_generator(translator: &mut Translator, entry: &str, section: &str, inherited: &Value) {
    let has_own_intrinsics = translator
        .keys
        .has(&format!("{entry}.metrics_generator.processor.{INTRINSIC_DIMENSIONS}"));
    for rule in GENERATOR.iter().chain(PROCESSORS) {
        let default = translator.draft.get(&join(GENERATOR_DEFAULTS, rule.setting));
        let is_changed = default.is_some() && default != get(inherited, rule.setting);
        // A tenant's `intrinsic_dimensions` replace the default ones as a whole.
        let is_intrinsic = rule.setting.starts_with(INTRINSIC_DIMENSIONS);
        let setting = if is_intrinsic {
            INTRINSIC_DIMENSIONS
        } else {
            rule.setting
        };
        let needs_reset = is_changed || (is_intrinsic && has_own_intrinsics);
        if let Some(value) = get(inherited, setting).filter(|_| needs_reset) {
            translator.draft.set(&join(section, setting), value.clone());
        }
    }
}

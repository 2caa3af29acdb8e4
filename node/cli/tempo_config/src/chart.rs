//! The values of the Helm charts `tempo` and `tempo-distributed`, as the keys of the `tempo.yaml` that they render.
//!
//! One table serves both charts and their older versions, since a file of values names neither. A release names
//! its chart, and then only that one's values count.
//!
//! **Always holds:** as in the charts, `config` takes precedence over the other values, and `tempo.structuredConfig` over
//! `config`.

use serde_json::{Value, json};

use crate::input::{CONFIG, Input, OVERRIDES_FILE, add_overrides, normalized, tenant_path};
use crate::keys::{Keys, Leaf, Outcome, below, join, leaves, name_of};
use crate::retention::RETENTION_FLAG;
use crate::storage::S3_ENDPOINT;
use crate::template::{self, References};
use crate::{Error, conversion, rate, yaml};

/// Where the charts mount their own per-tenant overrides.
pub(crate) const OVERRIDES_FILES: [&str; 2] = ["/conf/overrides.yaml", "/runtime-config/overrides.yaml"];
const STRUCTURED_CONFIG: &str = "tempo.structuredConfig";
const REMOTE_WRITE_URL: &str = "metrics_generator.storage.remote_write.0.url";
/// The chart copies the scheduler's retention to the workers, which delete.
const SCHEDULER_RETENTION: &str = "backendScheduler.config.provider.compaction.compaction.block_retention";
const COMPACTOR_RETENTION: &str = "compactor.compaction.block_retention";
const WORKER_RETENTION: &str = "backend_worker.compaction.block_retention";
/// Of `tempo-distributed`. That of `tempo` is shorter.
const DEFAULT_RETENTION: &str = "48h";
/// Any key of this name is a lower bound of the retention.
const RETENTION_BOUND: &str = "chart.default.block_retention";
/// From this version on, the chart `tempo` enables no processors by itself.
const WITHOUT_PROCESSORS_FROM: (u64, u64) = (1, 19);
/// From this version on, `tempo-distributed` has a scheduler in place of compactors.
const WITHOUT_COMPACTORS_FROM: (u64, u64) = (3, 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Chart {
    Monolithic,
    Distributed,
}

impl Chart {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "tempo" => Some(Self::Monolithic),
            "tempo-distributed" => Some(Self::Distributed),
            _ => None,
        }
    }
}

/// The chart that reads the values, as far as it is known.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Identity {
    chart: Option<Chart>,
    /// Major and minor.
    version: Option<(u64, u64)>,
}

impl Identity {
    /// A `version` that is a range counts as unknown.
    pub(crate) fn new(chart: Option<Chart>, version: Option<&str>) -> Self {
        let major_and_minor = |version: &str| {
            let mut parts = version.trim_start_matches('v').split('.');
            Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
        };
        let version = chart.and(version).and_then(major_and_minor);
        Self { chart, version }
    }

    fn may_be(self, chart: Chart) -> bool {
        self.chart.is_none_or(|known| known == chart)
    }

    /// The path in [`Keys`] of a value that the chart renders.
    fn rendered(self, path: &str) -> Option<String> {
        let tables = [(Chart::Monolithic, MONOLITHIC), (Chart::Distributed, DISTRIBUTED)];
        let mut tables = tables.into_iter().filter(|(chart, _)| self.may_be(*chart));
        tables.find_map(|(_, table)| rendered(table, path))
    }
}

/// Values of the chart `tempo`, and their place in `tempo.yaml`. The first match counts.
const MONOLITHIC: &[(&str, &str)] = &[
    ("tempo.multitenancyEnabled", "multitenancy_enabled"),
    ("tempo.reportingEnabled", "usage_report.reporting_enabled"),
    ("tempo.streamOverHttpEnabled", "stream_over_http_enabled"),
    ("tempo.retention", "compactor.compaction.block_retention"),
    ("tempo.receivers", "distributor.receivers"),
    ("tempo.server", "server"),
    ("tempo.storage", "storage"),
    ("tempo.ingester", "ingester"),
    ("tempo.querier", "querier"),
    ("tempo.queryFrontend", "query_frontend"),
    ("tempo.metricsGenerator.remoteWriteUrl", REMOTE_WRITE_URL),
    ("tempo.metricsGenerator", "metrics_generator"),
    ("tempo.global_overrides", "overrides"),
    ("tempo.overrides", "overrides"),
];

/// Likewise for `tempo-distributed`.
const DISTRIBUTED: &[(&str, &str)] = &[
    ("multitenancyEnabled", "multitenancy_enabled"),
    ("reportingEnabled", "usage_report.reporting_enabled"),
    ("streamOverHTTPEnabled", "stream_over_http_enabled"),
    ("server.httpListenPort", "server.http_listen_port"),
    ("server.logLevel", "server.log_level"),
    ("server.logFormat", "server.log_format"),
    ("server", "server"),
    ("storage", "storage"),
    ("cache", "cache"),
    ("memberlist", "memberlist"),
    ("ingest", "ingest"),
    ("compactor.config", "compactor"),
    ("backendScheduler.config", "backend_scheduler"),
    ("backendWorker.config", "backend_worker"),
    ("blockBuilder.config", "block_builder"),
    ("liveStore.config", "live_store"),
    ("distributor.config", "distributor"),
    ("ingester.config", "ingester"),
    ("querier.config", "querier"),
    ("queryFrontend.config", "query_frontend"),
    ("queryFrontend.mcp_server", "query_frontend.mcp_server"),
    ("metricsGenerator.enabled", "metrics_generator.enabled"),
    ("metricsGenerator.config", "metrics_generator"),
    ("traces.otlp.grpc", "distributor.receivers.otlp.protocols.grpc"),
    ("traces.otlp.http", "distributor.receivers.otlp.protocols.http"),
    ("traces.jaeger.grpc", "distributor.receivers.jaeger.protocols.grpc"),
    (
        "traces.jaeger.thriftHttp",
        "distributor.receivers.jaeger.protocols.thrift_http",
    ),
    (
        "traces.jaeger.thriftCompact",
        "distributor.receivers.jaeger.protocols.thrift_compact",
    ),
    (
        "traces.jaeger.thriftBinary",
        "distributor.receivers.jaeger.protocols.thrift_binary",
    ),
    ("traces.zipkin", "distributor.receivers.zipkin"),
    ("traces.opencensus", "distributor.receivers.opencensus"),
    ("traces.kafka", "distributor.receivers.kafka"),
    ("global_overrides", "overrides"),
    ("overrides", "overrides"),
];

/// Sections that are off unless they have `enabled: true`.
const OPT_IN: &[&str] = &[
    "tempo.metricsGenerator",
    "metricsGenerator",
    "traces.otlp.grpc",
    "traces.otlp.http",
    "traces.jaeger.grpc",
    "traces.jaeger.thriftHttp",
    "traces.jaeger.thriftCompact",
    "traces.jaeger.thriftBinary",
    "traces.zipkin",
    "traces.opencensus",
];

/// Top-level values in lower case that a `tempo.yaml` does not have.
const CHART_SECTIONS: &[&str] = &[
    "tempo",
    "tempo-distributed",
    "traces",
    "config",
    "global",
    "global_overrides",
    "per_tenant_overrides",
    "gateway",
    "minio",
    "persistence",
    "replicas",
    "service",
];

pub(crate) fn is_values(document: &Value) -> bool {
    let is_camel_case = |name: &str| name.contains(|letter: char| letter.is_ascii_uppercase()) && !name.contains('$');
    let describes_pods = |name: &str| is_camel_case(name) || ["config", "replicas", "resources"].contains(&name);
    let mut sections = document.as_object().into_iter().flatten();
    sections.any(|(name, section)| {
        let mut members = section.as_object().into_iter().flatten();
        let is_component = name != "overrides" && members.any(|(member, _)| describes_pods(member));
        is_component || is_camel_case(name) || CHART_SECTIONS.contains(&name.as_str())
    })
}

pub(crate) fn add_values(input: &mut Input, document: &Value, identity: Identity) -> Result<(), Error> {
    input.is_chart = true;
    let root = identity.chart.map_or_else(|| subchart(document), |_| "");
    let values = document.get(root).filter(|_| !root.is_empty()).unwrap_or(document);
    if conversion::flag(&values["useExternalConfig"]) == Some(true) {
        return Err(Error::ExternalConfig);
    }
    let switch = |path: &str| match crate::draft::get(values, path) {
        Some(value) => value.as_bool(),
        None => OPT_IN.contains(&path.strip_suffix(".enabled")?).then_some(false),
    };
    let references = values["config"].as_str().map(References::of);
    let config = (values["config"].as_str()).map(|text| template::with_switches_set(text, switch));
    let config = config.as_deref();
    let mut structured = Vec::new();
    let mut charts = Charts {
        has_monolithic: identity.chart == Some(Chart::Monolithic),
        has_distributed: identity.chart == Some(Chart::Distributed),
    };
    for leaf in leaves(document, CONFIG)? {
        let relative = if root.is_empty() {
            Some(leaf.path.as_str())
        } else {
            below(&leaf.path, root)
        };
        let Some(path) = relative else {
            input
                .keys
                .add_judged(leaf.path, Outcome::unsupported("belongs to another chart"));
            continue;
        };
        if path.contains("extraArgs") {
            // One chart takes flags as a list, and the other as a mapping, whose keys are escaped in a path.
            let flags = format!(
                "{}{}",
                Vec::from_iter(path.split('.').map(name_of)).join("."),
                leaf.value
            );
            input.unread.has_retention |= flags.contains(RETENTION_FLAG);
            input.unread.has_endpoint |= flags.contains(S3_ENDPOINT);
        }
        let structured_path = below(path, STRUCTURED_CONFIG).filter(|_| identity.may_be(Chart::Distributed));
        if let Some(rest) = structured_path.filter(|rest| !rest.is_empty()) {
            structured.push((normalized(rest), leaf));
        } else if let ("overrides", Some(file)) =
            (path, leaf.value.as_str().filter(|text| text.starts_with("overrides:")))
        {
            // Older versions of `tempo-distributed` take the file of the tenants as text.
            add_overrides(&mut input.keys, file)?;
            let outcome = Outcome::translated("", "its keys are listed separately");
            input.keys.add_judged(leaf.path, outcome);
        } else if path != "config" || config.is_none() {
            match place(values, path, identity, references.as_ref()) {
                Ok(place) => {
                    if identity.chart.is_none() {
                        charts.observe(path, &leaf.value);
                    }
                    input.keys.add(leaf.path, place, leaf.value);
                }
                Err(reason) => input.keys.add_judged(leaf.path, Outcome::unnecessary(reason)),
            }
        }
    }
    if let Some(text) = config {
        add_config(input, text, &join(root, "config"))?;
    }
    // The chart `tempo` has no `structuredConfig`, so there it would not replace the retention.
    let of_monolithic = values.pointer("/tempo/retention").filter(|_| identity.chart.is_none());
    if let Some(retention) = of_monolithic.filter(|_| !structured.is_empty() && config.is_none()) {
        input.keys.imply("chart.default.retention", retention.clone());
    }
    for (place, Leaf { path, value }) in structured {
        input.keys.add(path, place, value);
    }
    match config {
        Some(text) => discard_unused_tenants(&mut input.keys, text),
        None => imply_retention(input, values, identity, &charts),
    }
    imply_defaults(input, identity, &charts, references.as_ref());
    Ok(())
}

/// The section of an umbrella chart that holds Tempo's values; empty if they are at the top.
fn subchart(document: &Value) -> &'static str {
    let is_nested = ["/tempo/tempo", "/tempo/traces", "/tempo/compactor/config"]
        .iter()
        .any(|pointer| document.pointer(pointer).is_some());
    if document["tempo-distributed"].is_object() {
        "tempo-distributed"
    } else if is_nested {
        "tempo"
    } else {
        ""
    }
}

/// The path in [`Keys`] of a value, or why it has no effect in Tempo.
fn place(
    values: &Value,
    path: &str,
    identity: Identity,
    references: Option<&References>,
) -> Result<String, &'static str> {
    let per_tenant = below(path, "per_tenant_overrides").or_else(|| below(path, "tempo.per_tenant_overrides"));
    if let Some(rest) = per_tenant {
        return Ok(tenant_path(rest));
    }
    let has_own_retention = values
        .pointer("/backendWorker/config/compaction/block_retention")
        .is_some();
    let is_copied = identity.may_be(Chart::Distributed) && references.is_none() && !has_own_retention;
    if path == SCHEDULER_RETENTION && is_copied {
        return Ok(WORKER_RETENTION.to_owned());
    }
    let place = identity.rendered(path);
    let is_of_other_chart = place.is_none() && Identity::default().rendered(path).is_some();
    if is_of_other_chart && !path.ends_with("retention") {
        return Err("this chart does not read it");
    }
    let is_override = place
        .as_ref()
        .is_some_and(|place| place.starts_with("tenants") || place.starts_with("overrides"));
    if !is_override && !path.ends_with("retention") && is_switched_off(values, path) {
        return Err("its section is not enabled");
    }
    let Some(place) = place else {
        return Ok(format!("chart.{path}"));
    };
    let is_unused = references.is_some_and(|references| !references.include(path));
    if is_unused && !place.starts_with("tenants") {
        return Err("the template in config does not use it");
    }
    if path == "traces.kafka" && values.pointer("/traces/kafka").is_some_and(yaml::is_empty) {
        return Err("has no value");
    }
    let has_receivers = values
        .pointer("/tempo/metricsGenerator/storage/remote_write/0")
        .is_some();
    if path.ends_with("remoteWriteUrl") && has_receivers {
        return Err("storage.remote_write replaces it");
    }
    // If `tempo.retention` is in the values of the wrong chart, `retention` uses it only as a lower bound.
    let is_misplaced = path == "tempo.retention" && values.pointer("/compactor/config").is_some();
    Ok(if is_misplaced { format!("chart.{path}") } else { place })
}

fn rendered(table: &[(&str, &str)], path: &str) -> Option<String> {
    let place = table
        .iter()
        .find_map(|(value, place)| Some(join(place, below(path, value)?)))?;
    Some(normalized(&place.replace(".receiverConfig.", ".")))
}

fn is_switched_off(values: &Value, path: &str) -> bool {
    let mut sections = path.match_indices('.').map(|(end, _)| &path[..end]);
    sections.any(|section| {
        let switch = values.pointer(&format!("/{}/enabled", section.replace('.', "/")));
        match switch {
            Some(switch) => section != "tempo" && conversion::flag(switch) == Some(false),
            None => OPT_IN.contains(&section),
        }
    })
}

fn add_config(input: &mut Input, text: &str, origin: &str) -> Result<(), Error> {
    let is_translated = |path: &str| Identity::default().rendered(path).is_some();
    let literal = template::literal(text, is_translated);
    let documents = yaml::parse(&literal.yaml, CONFIG).unwrap_or_default();
    let document = documents.first().filter(|document| document.is_object());
    input.unread.has_retention |= literal.may_hide_retention || document.is_none();
    let outcome = match document {
        None => Outcome::unsupported("is not YAML without its template actions: translate the rendered ConfigMap"),
        Some(_) if literal.is_partial => Outcome::unsupported(
            "its conditional parts were not read: translate the rendered ConfigMap if you changed them",
        ),
        Some(_) => Outcome::translated("", "its keys are listed separately"),
    };
    input.keys.add_judged(origin.to_owned(), outcome);
    if !literal.omitted_keys.is_empty() {
        let names = Vec::from_iter(literal.omitted_keys).join(", ");
        let note = format!("These keys stand in the parts of config that were not read: {names}.");
        input.notes.push(note);
    }
    for leaf in leaves(document.unwrap_or(&Value::Null), CONFIG)? {
        let place = normalized(&leaf.path);
        // The null that replaced a reference must not stand beside the keys of the value that it referred to.
        if !(leaf.value.is_null() && input.keys.has(&place)) {
            input.keys.add(format!("{origin}>{}", leaf.path), place, leaf.value);
        }
    }
    Ok(())
}

/// Tempo reads the per-tenant overrides only if its configuration names their file, as the charts' `overrides` do.
fn discard_unused_tenants(keys: &mut Keys, config: &str) {
    let references = References::of(config);
    let mut values = MONOLITHIC.iter().chain(DISTRIBUTED);
    let prints_overrides = values.any(|(value, place)| *place == "overrides" && references.include(value));
    let names_file = keys.has(OVERRIDES_FILE) || config.contains("per_tenant_override_config");
    if !prints_overrides && !names_file {
        keys.discard("tenants", "the template in config names no per_tenant_override_config");
    }
}

/// The charts whose values the file sets.
#[derive(Debug, Default)]
struct Charts {
    has_monolithic: bool,
    has_distributed: bool,
}

impl Charts {
    fn observe(&mut self, path: &str, value: &Value) {
        self.has_monolithic |= rendered(MONOLITHIC, path).is_some();
        self.has_distributed |= rendered(DISTRIBUTED, path).is_some() && !value.is_null();
    }
}

/// Adds the defaults of the charts where they may be longer than a written retention, and finds whether anything deletes.
fn imply_retention(input: &mut Input, values: &Value, identity: Identity, charts: &Charts) {
    let keys = &mut input.keys;
    if charts.has_monolithic && charts.has_distributed {
        // One chart ignores the other's retention, and uses its own default.
        keys.imply(RETENTION_BOUND, json!(DEFAULT_RETENTION));
        let note = "The file has values of both charts, and all of them were translated.";
        input.notes.push(note.to_owned());
    }
    if !identity.may_be(Chart::Distributed) {
        return;
    }
    let has_compactors = match identity.version {
        Some(version) => version < WITHOUT_COMPACTORS_FROM,
        None => values.get("compactor").or(values.get("ingester")).is_some(),
    };
    let switch = conversion::flag(&values["backendScheduler"]["enabled"]);
    let has_scheduler = switch.unwrap_or(!has_compactors);
    let deleters = [
        (has_compactors, "compactor", COMPACTOR_RETENTION),
        (has_scheduler, "backendWorker", WORKER_RETENTION),
    ];
    if deleters.iter().any(|(_, _, key)| keys.value(key).is_some()) {
        for (runs, _, key) in deleters {
            let is_configured = key.split('.').next().is_some_and(|component| keys.has(component));
            if (runs || is_configured) && !keys.has(key) && !charts.has_monolithic {
                keys.imply(key, json!(DEFAULT_RETENTION));
            }
        }
    }
    let has_pods = |section: &str| values[section]["replicas"] != 0;
    if !deleters.iter().any(|(runs, section, _)| *runs && has_pods(section)) {
        input.unread.has_retention = true;
        let outcome = Outcome::unsupported("no compactor or worker runs, so Tempo deletes nothing: set a retention");
        let section = if has_compactors {
            "compactor"
        } else {
            "backendScheduler"
        };
        keys.add_judged(section.to_owned(), outcome);
    }
}

/// Adds those defaults of the charts on which senders and dashboards depend. A `config` has only those that it refers to.
fn imply_defaults(input: &mut Input, identity: Identity, charts: &Charts, references: Option<&References>) {
    let is_used = |path: &str| references.is_none_or(|references| references.include(path));
    let keys = &mut input.keys;
    if keys.value("chart.replicas").is_none() {
        keys.imply(rate::REPLICAS, json!(1));
    }
    let prints_receivers = references.is_some_and(|references| references.include("tempo.receivers"));
    if prints_receivers || (charts.has_monolithic && references.is_none()) {
        imply_receivers(keys, &mut input.notes);
    }
    if !charts.has_monolithic {
        if keys.has(REMOTE_WRITE_URL) && is_used("metricsGenerator.config.processor") {
            let buckets = json!([
                0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.02, 2.05, 4.1
            ]);
            keys.imply("metrics_generator.processor.span_metrics.histogram_buckets", buckets);
        }
        return;
    }
    if !keys.is_true("metrics_generator.enabled") {
        return;
    }
    if is_used("tempo.metricsGenerator.remoteWriteUrl") {
        keys.imply(
            REMOTE_WRITE_URL,
            json!("http://prometheus.monitoring:9090/api/v1/write"),
        );
    }
    let processors = "overrides.defaults.metrics_generator.processors";
    let may_enable = identity.version.is_none_or(|version| version < WITHOUT_PROCESSORS_FROM);
    if references.is_none() && may_enable && !keys.has(processors) {
        keys.imply(processors, json!(["service-graphs", "span-metrics"]));
        let note = "The values name no processors, so the two are on that older versions of the chart enable.";
        input.notes.push(note.to_owned());
    }
}

/// The receivers of the chart `tempo`. In Helm, null removes a default.
fn imply_receivers(keys: &mut Keys, notes: &mut Vec<String>) {
    let is_removed = |keys: &Keys, path: &str| keys.within(path) == [path] && keys.value(path).is_none();
    let jaeger = "distributor.receivers.jaeger";
    if !is_removed(keys, jaeger) && !is_removed(keys, &join(jaeger, "protocols")) {
        for protocol in ["grpc", "thrift_http", "thrift_compact", "thrift_binary"] {
            let section = format!("{jaeger}.protocols.{protocol}");
            match is_removed(keys, &section) {
                true => keys.discard(&section, "null removes the chart's default"),
                false => keys.imply(&join(&section, "enabled"), json!(true)),
            }
        }
        notes.push("The chart tempo opens Jaeger's ports by default. Remove them if nothing sends to them.".to_owned());
    }
    for protocol in ["grpc", "http"] {
        let switch = format!("distributor.receivers.otlp.protocols.{protocol}.enabled");
        keys.imply(&switch, json!(true));
    }
}

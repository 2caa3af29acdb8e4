//! The `jsonData` of a data source: its links to logs, metrics and profiles, with the spec's overlay merged in. Pure.
//!
//! The keys are those of Grafana's page on provisioning the Tempo data source. **Always holds:** a uid in the spec wins over a
//! discovered one, and Prometheus is discovered only for series that the nodes generate.

use crds::cluster::access::AccessMode;
use crds::cluster::grafana::Correlations;
use crds::cluster::observability::When;
use crds::cluster::security::AuthMode;
use serde_json::{Map, Value, json};
use settings::span_metrics::processors::Processor;
use settings::span_metrics::{CLUSTER_LABEL, GeneratorSettings, SpanNames};

use super::inventory::{Inventory, LOKI, PROMETHEUS};
use crate::cluster::Cluster;
use crate::objects::tenant_scrape::TENANT_LABEL;

/// The uids that spans link to where the spec names none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Discovered {
    pub(super) loki: Option<String>,
    pub(super) prometheus: Option<String>,
}

impl Discovered {
    pub(super) fn of(cluster: &Cluster, inventory: &Inventory) -> Self {
        let only = |kind| {
            inventory
                .only(kind)
                .filter(|_| cluster.spec.grafana.discover_correlations)
        };
        Self {
            loki: only(LOKI),
            prometheus: only(PROMETHEUS),
        }
    }

    /// `written`, with the discovered uids where it has none.
    pub(super) fn complete(&self, written: &Correlations, series: &Series) -> Correlations {
        let prometheus = |part| self.prometheus.clone().filter(|_| series.generator.makes(part));
        let metrics = || written.metrics_datasource_uid.clone();
        let service_map = written.service_map_datasource_uid.clone().or_else(metrics);
        Correlations {
            logs_datasource_uid: written.logs_datasource_uid.clone().or_else(|| self.loki.clone()),
            metrics_datasource_uid: metrics().or_else(|| prometheus(Processor::SpanMetricsCount)),
            service_map_datasource_uid: service_map.or_else(|| prometheus(Processor::ServiceGraphsRequest)),
            profiles_datasource_uid: written.profiles_datasource_uid.clone(),
        }
    }
}

/// The tenant's correlations, with the cluster's where it names none.
pub(crate) fn with_defaults_of(own: &Correlations, cluster: &Correlations) -> Correlations {
    let pick = |own: &Option<String>, cluster: &Option<String>| own.clone().or_else(|| cluster.clone());
    Correlations {
        logs_datasource_uid: pick(&own.logs_datasource_uid, &cluster.logs_datasource_uid),
        metrics_datasource_uid: pick(&own.metrics_datasource_uid, &cluster.metrics_datasource_uid),
        profiles_datasource_uid: pick(&own.profiles_datasource_uid, &cluster.profiles_datasource_uid),
        service_map_datasource_uid: pick(&own.service_map_datasource_uid, &cluster.service_map_datasource_uid),
    }
}

/// The span metrics of one data source's spans.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    pub(crate) generator: GeneratorSettings,
    /// If this cluster generates no metrics, the external generator usually makes classic histograms.
    is_native: bool,
    /// The PromQL matcher for the tenant, if its series name it.
    pub(crate) tenant_matcher: Option<String>,
    /// Likewise for the cluster.
    cluster_matcher: Option<String>,
}

impl Series {
    pub(crate) fn of(cluster: &Cluster, tenant: Option<&str>) -> Self {
        let settings = &cluster.settings.span_metrics;
        let id = tenant.unwrap_or(settings::listen::SINGLE_TENANT);
        let generator = settings.of(id);
        let (label, cluster_name) = match settings.remote_write_of(id) {
            [] => (scraped_tenant_label(cluster), None),
            _ => (
                settings.tenant_label(tenant.is_some()),
                settings.external_labels.get(CLUSTER_LABEL),
            ),
        };
        let labelled = tenant.filter(|_| !label.is_empty() && generator.makes_any());
        Self {
            is_native: settings.has_only_native_histograms(id),
            tenant_matcher: labelled.map(|tenant| format!("{label}={}", json!(tenant))),
            cluster_matcher: cluster_name.map(|name| format!("{CLUSTER_LABEL}={}", json!(name))),
            generator,
        }
    }

    fn link(&self, uid: &str) -> Value {
        let matchers = self.tenant_matcher.iter().chain(&self.cluster_matcher);
        let series = Vec::from_iter(["$__tags"].into_iter().chain(matchers.map(String::as_str))).join(",");
        let calls = |more: &str| format!("sum(rate(traces_spanmetrics_calls_total{{{series}{more}}}[5m]))");
        let durations = match self.is_native {
            true => format!("sum(rate(traces_spanmetrics_latency{{{series}}}[5m]))"),
            false => format!("sum by (le) (rate(traces_spanmetrics_latency_bucket{{{series}}}[5m]))"),
        };
        let mut tags = vec![json!({"key": "service.name", "value": "service"})];
        let has_names = self.generator.span_metrics.intrinsic_dimensions.span_name;
        if has_names && self.generator.span_names == SpanNames::AsSent {
            tags.push(json!({"key": "name", "value": "span_name"}));
        }
        json!({
            "datasourceUid": uid,
            "spanStartTimeShift": "-5m",
            "spanEndTimeShift": "5m",
            "tags": tags,
            "queries": [
                {"name": "Request rate", "query": calls("")},
                {"name": "Failed requests", "query": calls(",status_code=\"STATUS_CODE_ERROR\"")},
                {"name": "Latency, 95th percentile", "query": format!("histogram_quantile(0.95, {durations})")},
            ],
        })
    }
}

/// The label in which our PodMonitor names the tenant; empty if it does not.
pub(super) fn scraped_tenant_label(cluster: &Cluster) -> &'static str {
    let auth = &cluster.spec.auth;
    let has_tokens = auth.mode == AuthMode::Header && auth.access_mode() != AccessMode::Open;
    if has_tokens && cluster.spec.span_metrics.scrape != When::Never {
        TENANT_LABEL
    } else {
        ""
    }
}

/// The inputs of one data source's `jsonData`.
pub(super) struct JsonData<'a> {
    pub(super) correlations: &'a Correlations,
    pub(super) series: &'a Series,
    pub(super) overlay: &'a Map<String, Value>,
    pub(super) inventory: &'a Inventory,
    pub(super) has_tenant_header: bool,
    /// Whether gRPC reaches the nodes.
    pub(super) can_stream: bool,
}

impl JsonData<'_> {
    pub(super) fn build(&self) -> Map<String, Value> {
        let correlations = self.correlations;
        // Grafana does not forward the user's identity while it streams.
        let streams = self.can_stream && self.overlay.get("oauthPassThru") != Some(&json!(true));
        // With `traceQuery.timeShiftEnabled`, an id outside the time picker's range would not be found. Grafana 13.1 and 13.2
        // show a streamed instant query as "No data".
        let mut data = json!({
            "nodeGraph": {"enabled": true},
            "streamingEnabled": {"search": streams, "metrics": false},
        });
        if let Some(uid) = &correlations.logs_datasource_uid {
            data["tracesToLogsV2"] = self.logs_link(uid);
        }
        if let Some(uid) = &correlations.metrics_datasource_uid {
            data["tracesToMetrics"] = self.series.link(uid);
        }
        if let Some(uid) = &correlations.profiles_datasource_uid {
            data["tracesToProfiles"] = json!({
                "datasourceUid": uid,
                "tags": service_tags(),
                "profileTypeId": "process_cpu:cpu:nanoseconds:cpu:nanoseconds",
            });
        }
        if let Some(uid) = &correlations.service_map_datasource_uid {
            data["serviceMap"] = json!({"datasourceUid": uid});
            if self.series.is_native {
                // By default the service graph queries classic buckets.
                data["serviceMap"]["histogramType"] = json!("native");
            }
        }
        if self.has_tenant_header {
            data["httpHeaderName1"] = json!("X-Scope-OrgID");
        }
        let Value::Object(mut data) = data else {
            unreachable!("jsonData is built as an object");
        };
        let mut overlay = self.overlay.clone();
        for value in overlay.values_mut() {
            each_text(value, &|text| with_variables(text, "$"));
        }
        merge(&mut data, overlay);
        data
    }

    fn logs_link(&self, uid: &str) -> Value {
        let mut link = json!({
            "datasourceUid": uid,
            "spanStartTimeShift": "-5m",
            "spanEndTimeShift": "5m",
            "tags": service_tags(),
            "filterByTraceID": true,
            "filterBySpanID": false,
        });
        // Grafana ignores the tags and the filters of a link that has a query.
        let own = self.overlay.get("tracesToLogsV2").unwrap_or(&Value::Null);
        let is_loki = self.inventory.find(uid).is_none_or(|other| other.kind == LOKI);
        if is_loki && (own["tags"].is_null() || own["query"].is_string()) {
            link["customQuery"] = json!(true);
            link["query"] = json!(pod_logs(own));
        }
        link
    }
}

/// Logs and profiles call this label `service_name`; span metrics call it `service`.
fn service_tags() -> Value {
    json!([{"key": "service.name", "value": "service_name"}])
}

/// A pattern for a label that has the variable's value or is absent, and for any label if the variable is empty.
fn equal_or_any(variable: &str) -> String {
    format!("({variable})?|.{variable}*")
}

/// The LogQL for the logs of a span's pod. `options` are the overlay's fields of the link.
///
/// Logs that arrive by OTLP have the labels `k8s_namespace_name` and `k8s_pod_name`. Alloy's have `namespace` and `pod`, and often
/// another `service_name` than the spans. A selector has no "or" between labels, so each label has to be equal or absent.
///
/// A span may lack these attributes, and the pattern must then match everything. Explore leaves the variable as it is, with the
/// unused argument of its format. A dashboard writes nothing, which completes `.*`. Grafana shows the link if the first use of `__span` has a value, which the comment provides.
fn pod_logs(options: &Value) -> String {
    let attribute = |key: &str, arguments: &str| format!("${{__span.tags[\"{key}\"]:regex{arguments}}}");
    let mut query = "# trace ${__span.traceId}\n{service_name=~`.+`".to_owned();
    for (label, key) in [
        ("namespace", "k8s.namespace.name"),
        ("k8s_namespace_name", "k8s.namespace.name"),
        ("pod", "k8s.pod.name"),
        ("k8s_pod_name", "k8s.pod.name"),
    ] {
        query += &format!(", {label}=~`{}`", equal_or_any(&attribute(key, ":|.*|")));
    }
    query.push('}');
    // An id is in the line, or in the structured metadata of OTLP.
    let has_id = |label: &str, variable: &str| {
        let id = format!("\"${{__span.{variable}}}\"");
        format!(
            "\n| label_format has_{label}=`{{{{ contains {id} __line__ }}}}` | has_{label}=\"true\" or {label}={id}"
        )
    };
    if options["filterByTraceID"] == false {
        let pod = attribute("k8s.pod.name", "");
        let service = attribute("service.name", "");
        let [by_alloy, by_otlp] = ["pod", "k8s_pod_name"].map(|label| format!("({label}=~`{pod}` and {label}!=``)"));
        query += &format!("\n| {by_alloy} or {by_otlp} or service_name=~`{service}`");
    } else {
        query += &has_id("trace_id", "traceId");
    }
    if options["filterBySpanID"] == true {
        query += &has_id("span_id", "spanId");
    }
    query
}

/// Merges objects at every depth. A link to a data source of the user's choice may be of another type, and a partial
/// `streamingEnabled` has always turned the rest off, so these two are replaced.
fn merge(into: &mut Map<String, Value>, overlay: Map<String, Value>) {
    for (key, value) in overlay {
        let is_whole = key == "streamingEnabled" || !value["datasourceUid"].is_null();
        match (into.entry(key).or_insert(Value::Null), value) {
            (Value::Object(ours), Value::Object(theirs)) if !is_whole => merge(ours, theirs),
            (ours, theirs) => *ours = theirs,
        }
    }
}

/// Replaces every string in `value`, except for keys.
pub(super) fn each_text(value: &mut Value, replace: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = replace(text),
        Value::Array(items) => items.iter_mut().for_each(|item| each_text(item, replace)),
        Value::Object(fields) => fields.values_mut().for_each(|field| each_text(field, replace)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Replaces the `$` or `$$` (as in a provisioning file) before each of Grafana's own variables (`$__tags`,
/// `${__span.name}`) with `dollar`.
pub(super) fn with_variables(text: &str, dollar: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let name = from.strip_prefix("$$").unwrap_or(&from[1..]);
        if name.starts_with("__") || name.starts_with("{__") {
            out.push_str(dollar);
        } else {
            out.push_str(&from[..from.len() - name.len()]);
        }
        rest = name;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_without_a_pod_selects_every_stream_in_explore_and_in_a_dashboard() {
        let in_explore = r#"${__span.tags["k8s.pod.name"]:regex:|.*|}"#.replace('{', r"\{").replace('}', r"\}");
        let selected = |variable: &str| {
            let pattern = regex::Regex::new(&format!("^(?:{})$", equal_or_any(variable))).unwrap();
            ["", "cart-1", "cart-2"].map(|label| pattern.is_match(label))
        };
        assert_eq!([selected(&in_explore), selected("")], [[true; 3]; 2]);
        assert_eq!(selected(r"cart\-1"), [true, true, false]);
    }

    #[test]
    fn grafana_variables_are_escaped_only_for_provisioning_files() {
        for (text, once, twice) in [
            ("up{$__tags}", "up{$__tags}", "up{$$__tags}"),
            ("up{$$__tags}", "up{$__tags}", "up{$$__tags}"),
            (
                "${__span.name} $${__trace.name}",
                "${__span.name} ${__trace.name}",
                "$${__span.name} $${__trace.name}",
            ),
            (
                "$HOME ${HOME} 5$ $$x $$",
                "$HOME ${HOME} 5$ $$x $$",
                "$HOME ${HOME} 5$ $$x $$",
            ),
        ] {
            assert_eq!(
                (with_variables(text, "$"), with_variables(text, "$$")),
                (once.to_owned(), twice.to_owned())
            );
        }
    }
}

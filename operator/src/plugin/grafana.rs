//! `kubectl tracing grafana`: prints the values that lead from a log line and from an exemplar to a trace.
//!
//! The values belong in the data sources of Loki and Prometheus, which the operator never edits.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use crds::TracingCluster;
use crds::cluster::status::{DatasourceStatus, LinkStatus};
use serde_json::{Value, json};
use settings::span_metrics::GeneratorSettings;

use super::session::Session;

/// Finds `trace_id=…`, `"traceId": "…"` and the like in a line, as a pattern of JavaScript.
const ID_IN_LINE: &str = r#"[tT]race[_.-]?[iI][dD]["']?\s*[:=]\s*["']?([0-9a-f]{16,32})"#;

/// The tool that provisions the data sources of Loki and Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Provisioner {
    /// Values of the chart
    KubePrometheusStack,
    /// Fields of its GrafanaDatasources
    GrafanaOperator,
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// The tool that provisions the data sources of Loki and Prometheus [default: as for the cluster]
    #[arg(long = "for", value_enum)]
    pub provisioner: Option<Provisioner>,
    /// Print Loki's whole data source, with this address
    #[arg(long, value_name = "URL")]
    pub loki_url: Option<String>,
    /// The tenant that it reads; Loki's chart requires one by default
    #[arg(long, value_name = "ID", requires = "loki_url")]
    pub loki_tenant: Option<String>,
}

impl Session {
    pub async fn grafana(&self, cluster: &str, options: &Options) -> anyhow::Result<String> {
        text(&self.get(cluster).await?, options)
    }
}

pub fn text(cluster: &TracingCluster, options: &Options) -> anyhow::Result<String> {
    let status = cluster.status.as_ref().context("the cluster has no status yet")?;
    let links = status.links.iter().find(|link| link.name == "logs");
    let is_operators = links.is_some_and(|link| link.target == "operator");
    let usual = if is_operators {
        Provisioner::GrafanaOperator
    } else {
        Provisioner::KubePrometheusStack
    };
    let destinations = destinations(&status.datasources);
    ensure!(
        !destinations.is_empty(),
        "the cluster has no data source in a Grafana: see its condition GrafanaReady"
    );
    let config = Value::Object(cluster.spec.config.clone());
    let label = config["span_metrics"]["defaults"]["exemplar_label"].as_str();
    let known = |name: &str| {
        status
            .links
            .iter()
            .find(|link| link.name == name && link.datasource_name.is_some())
    };
    let values = Values {
        destinations,
        exemplar_label: label.map_or_else(|| GeneratorSettings::default().exemplar_label, str::to_owned),
        loki: known("logs"),
        prometheus: known("metrics"),
        options,
    };
    Ok(match options.provisioner.unwrap_or(usual) {
        Provisioner::KubePrometheusStack => values.for_stack(),
        Provisioner::GrafanaOperator => values.for_operator(cluster),
    })
}

/// A data source of the cluster, with the text of the link to it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    label: String,
    uid: String,
}

/// The data sources of views count only for a tenant that has no other.
fn destinations(sources: &[DatasourceStatus]) -> BTreeSet<Destination> {
    let whole = sources.iter().filter(|source| source.grant.is_none());
    let whole = BTreeSet::from_iter(whole.map(|source| &source.tenant));
    let shown = sources
        .iter()
        .filter(|source| source.grant.is_none() || !whole.contains(&source.tenant));
    let destinations = shown.map(|source| Destination {
        label: match source.grant.as_deref().unwrap_or(&source.tenant) {
            "*" => "View trace".to_owned(),
            whose => format!("View trace ({whose})"),
        },
        uid: source.uid.clone(),
    });
    destinations.collect()
}

struct Values<'a> {
    destinations: BTreeSet<Destination>,
    exemplar_label: String,
    loki: Option<&'a LinkStatus>,
    prometheus: Option<&'a LinkStatus>,
    options: &'a Options,
}

impl Values<'_> {
    fn for_stack(&self) -> String {
        let datasources = match Vec::from_iter(&self.destinations).as_slice() {
            [only] => json!({"exemplarTraceIdDestinations": {
                "datasourceUid": only.uid,
                "traceIdLabelName": self.exemplar_label,
                "urlDisplayLabel": only.label,
            }}),
            // The chart's own value has room for one.
            _ => json!({"extraJsonData": self.exemplar_links()}),
        };
        let mut values = json!({
            "grafana": {"sidecar": {"datasources": datasources}},
            "prometheus": {"prometheusSpec": {"enableFeatures": ["exemplar-storage"]}},
        });
        // A provisioning file expands `$NAME` from Grafana's environment.
        let fields = self.derived_fields("$${__value.raw}");
        let rest = match &self.options.loki_url {
            Some(url) => {
                let mut loki = self.whole_loki(url, fields);
                loki["uid"] = json!(self.loki_uid());
                values["grafana"]["additionalDataSources"] = json!([loki]);
                String::new()
            }
            None => {
                let lines = yaml(&json!({"jsonData": fields}));
                let commented = String::from_iter(lines.lines().map(|line| format!("# {line}\n")));
                format!(
                    "# Add to {}, or let --loki-url print all of it:\n{commented}",
                    describe("Loki", self.loki)
                )
            }
        };
        format!(
            "# Values of kube-prometheus-stack. Helm replaces lists, so keep the entries that yours have.\n{}{rest}",
            yaml(&values)
        )
    }

    fn for_operator(&self, cluster: &TracingCluster) -> String {
        let fields = self.derived_fields("${__value.raw}");
        let patch = |json_data: Value| yaml(&json!({"spec": {"datasource": {"jsonData": json_data}}}));
        let loki = match &self.options.loki_url {
            Some(url) => {
                let selector = cluster.spec.grafana.operator.instance_selector.as_ref();
                let selector = selector.map_or_else(
                    || json!({"matchLabels": {"dashboards": "grafana"}}),
                    |selector| json!(selector),
                );
                let resource = json!({
                    "apiVersion": "grafana.integreatly.org/v1beta1",
                    "kind": "GrafanaDatasource",
                    "metadata": {"name": "loki"},
                    "spec": {"uid": self.loki_uid(), "instanceSelector": selector, "datasource": self.whole_loki(url, fields)},
                });
                format!("# In the namespace of Grafana.\n{}", yaml(&resource))
            }
            None => format!(
                "# Add to the GrafanaDatasource of {}.\n{}",
                describe("Loki", self.loki),
                patch(fields)
            ),
        };
        format!(
            "{loki}---\n# Add to the GrafanaDatasource of {}.\n{}---\n# Add to the Prometheus resource.\n{}",
            describe("Prometheus", self.prometheus),
            patch(self.exemplar_links()),
            yaml(&json!({"spec": {"enableFeatures": ["exemplar-storage"]}})),
        )
    }

    /// A data source that Grafana has keeps its name and uid, because a change of either stops provisioning.
    fn loki_uid(&self) -> &str {
        self.loki
            .and_then(|link| link.datasource_uid.as_deref())
            .unwrap_or("loki")
    }

    fn whole_loki(&self, url: &str, json_data: Value) -> Value {
        let name = self
            .loki
            .and_then(|link| link.datasource_name.as_deref())
            .unwrap_or("Loki");
        let mut loki = json!({"name": name, "type": "loki", "access": "proxy", "url": url, "jsonData": json_data});
        if let Some(tenant) = &self.options.loki_tenant {
            loki["jsonData"]["httpHeaderName1"] = json!("X-Scope-OrgID");
            loki["secureJsonData"] = json!({"httpHeaderValue1": tenant});
        }
        loki
    }

    /// OTLP puts the id into structured metadata, and other logs have it in the line. Fields of one name share their matcher.
    fn derived_fields(&self, value: &str) -> Value {
        let matchers = [
            ("TraceID", "label", "trace_id"),
            ("TraceID in line", "regex", ID_IN_LINE),
        ];
        let fields = matchers.into_iter().flat_map(|(name, kind, matcher)| {
            self.destinations.iter().map(move |destination| {
                json!({
                    "name": name,
                    "matcherType": kind,
                    "matcherRegex": matcher,
                    "url": value,
                    "datasourceUid": destination.uid,
                    "urlDisplayLabel": destination.label,
                })
            })
        });
        json!({"derivedFields": Vec::from_iter(fields)})
    }

    fn exemplar_links(&self) -> Value {
        let links = self.destinations.iter().map(|destination| {
            json!({"name": self.exemplar_label, "datasourceUid": destination.uid, "urlDisplayLabel": destination.label})
        });
        json!({"exemplarTraceIdDestinations": Vec::from_iter(links)})
    }
}

fn describe(product: &str, link: Option<&LinkStatus>) -> String {
    match link.and_then(|link| link.datasource_name.as_ref()) {
        Some(name) => format!("the data source {name:?}"),
        None => format!("your {product}'s data source"),
    }
}

fn yaml(value: &Value) -> String {
    serde_saphyr::to_string(value).expect("values are plain data")
}

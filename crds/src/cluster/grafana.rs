//! Grafana integration: data sources and dashboards.
//!
//! There are three ways of provisioning: grafana-operator's GrafanaDatasource, a labelled Secret or ConfigMap for
//! Grafana's sidecar, and Grafana's HTTP API. The uid is the same in all three, so that dashboards survive a switch.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::free_form;
use super::observability::When;
use super::storage::ConfigMapKey;
use crate::quantity::Period;
use crate::section::section;

section! {
    /// Grafana data sources and dashboards.
    pub struct Grafana {
        /// The data source.
        datasource: Datasource = Datasource::default(),
        /// Data sources that spans link to.
        correlations: Correlations = Correlations::default(),
        /// Whether spans link to Grafana's only Loki and only Prometheus where correlations names no uid. Change: live.
        discover_correlations: bool = true,
        /// The address at which browsers reach Grafana, for the links to logs and metrics in the web UI. Default: none. Change: live.
        #[schemars(length(max = 512), regex(pattern = "^https?://[^ ?#]+$"))]
        public_url: Option<String> = None,
        /// Provisioning through grafana-operator.
        operator: GrafanaOperator = GrafanaOperator::default(),
        /// Provisioning through the sidecar of Grafana's chart.
        sidecar: Sidecar = Sidecar::default(),
        /// Provisioning through Grafana's HTTP API. Default: none. Change: live.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "atomic"))]
        api: Vec<GrafanaApi> = Vec::new(),
        /// Dashboards about the store itself.
        dashboards: Dashboards = Dashboards::default(),
    }
}

section! {
    /// The data source.
    pub struct Datasource {
        /// Whether the cluster's own data source is created, which shows all its spans. The data sources of tenants and
        /// views do not depend on this field. Default: true, unless a grant has a view of these spans. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        enabled: Option<bool> = None,
        /// Its name in Grafana. Default: namespace/name of the cluster. Change: live.
        #[schemars(length(min = 1, max = 190))]
        name: Option<String> = None,
        /// Its uid. Default: trc- and a hash of namespace and name. Change: live, with the sidecar only together with name;
        /// dashboards that name the old uid break.
        #[schemars(length(min = 1, max = 40), regex(pattern = "^[a-zA-Z0-9_-]+$"))]
        uid: Option<String> = None,
        /// The address at which Grafana reaches the query port, for a Grafana outside Kubernetes. Default: the Service's. Change: live.
        #[schemars(length(max = 512), regex(pattern = "^https?://[^ ?#@$]+$"))]
        url: Option<String> = None,
        /// Whether it is Grafana's default, unless another is declared to be. Change: live.
        is_default: bool = false,
        /// Whether it may be edited in Grafana, if the sidecar provisions it; edits are reverted. Change: live.
        editable: bool = false,
        /// One more data source for every TracingTenant, with the tenant's header. Change: live.
        per_tenant: bool = true,
        /// Merged over the jsonData that the operator writes, at every depth; streamingEnabled and an object with a datasourceUid
        /// replace the operator's. Default: nothing. Change: live.
        #[schemars(schema_with = "free_form")]
        json_data: Map<String, Value> = Map::new(),
    }
}

section! {
    /// Data sources that spans link to, by uid.
    pub struct Correlations {
        /// Loki, for the logs of a span. Default: Grafana's only one. Change: live.
        #[schemars(length(min = 1, max = 40))]
        logs_datasource_uid: Option<String> = None,
        /// Prometheus, for the metrics of a service. Default: Grafana's only one, while span metrics are generated. Change: live.
        #[schemars(length(min = 1, max = 40))]
        metrics_datasource_uid: Option<String> = None,
        /// Pyroscope, for the profile of a span. Default: none. Change: live.
        #[schemars(length(min = 1, max = 40))]
        profiles_datasource_uid: Option<String> = None,
        /// Prometheus with the service graph. Default: metricsDatasourceUid. Change: live.
        #[schemars(length(min = 1, max = 40))]
        service_map_datasource_uid: Option<String> = None,
    }
}

section! {
    /// GrafanaDatasource and GrafanaDashboard of grafana-operator.
    pub struct GrafanaOperator {
        /// When these objects are created; Auto: if their CRD is installed. Change: live.
        enabled: When = When::Auto,
        /// Selects the Grafana instances that import them. Default: the label dashboards: grafana. Change: live, by recreating the object.
        instance_selector: Option<LabelSelector> = None,
        /// Whether Grafana instances in other namespaces may import them. Change: live, by recreating the object.
        allow_cross_namespace_import: bool = true,
        /// How often grafana-operator resynchronises them. Change: live.
        resync_period: Period = Period::new("10m"),
    }
}

/// Kind of object that the sidecar collects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum SidecarKind {
    /// A Secret, which can hold a token in a header.
    #[default]
    Secret,
    ConfigMap,
}

section! {
    /// The sidecar of Grafana's chart, which collects labelled objects.
    pub struct Sidecar {
        /// When the object is created; Auto: if a sidecar is found, or namespace is set. Change: live.
        enabled: When = When::Auto,
        /// Kind of object that the sidecar collects. Change: live.
        kind: SidecarKind = SidecarKind::Secret,
        /// Label of data sources. Change: live.
        #[schemars(length(min = 1, max = 63))]
        label: String = "grafana_datasource".to_owned(),
        /// Value of the label. Change: live.
        #[schemars(length(max = 63))]
        label_value: String = "1".to_owned(),
        /// Namespace in which the data sources are created, together with their read tokens. Default: the one that
        /// Grafana's sidecar watches, if that Grafana may have the tokens. Change: live.
        #[schemars(length(min = 1, max = 63))]
        namespace: Option<String> = None,
    }
}

/// A Grafana that is provisioned through its HTTP API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrafanaApi {
    /// URL of Grafana. Required. Change: live.
    #[schemars(length(max = 512), regex(pattern = "^https?://[^ ]+$"))]
    pub url: String,
    /// Organisation. Default: the token's. Change: live.
    #[serde(default)]
    #[schemars(range(min = 1, max = 2147483647))]
    pub org_id: Option<i32>,
    /// Token of a service account that may write data sources. Required. Change: live.
    pub token_secret_ref: SecretKey,
    /// ConfigMap with the certificates of Grafana's CA. Default: the system's root CAs. Change: live.
    #[serde(default)]
    pub ca_config_map_ref: Option<ConfigMapKey>,
}

/// One key of a Secret in the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKey {
    /// Name of the Secret. Required. Change: live.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in it. Change: live.
    #[serde(default = "token_key")]
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

fn token_key() -> String {
    "token".to_owned()
}

/// How dashboards reach Grafana.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum DashboardsMode {
    /// As GrafanaDashboard where the kind is served, as ConfigMap where a sidecar is found.
    #[default]
    Auto,
    GrafanaDashboard,
    ConfigMap,
    Disabled,
}

section! {
    /// Dashboards about the store itself.
    pub struct Dashboards {
        /// How they reach Grafana. Change: live.
        mode: DashboardsMode = DashboardsMode::Auto,
        /// Folder in Grafana; the sidecar needs folderAnnotation: grafana_folder for it. Change: live.
        #[schemars(length(min = 1, max = 190))]
        folder: String = "Tracing".to_owned(),
        /// More labels on the objects. Default: none. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        labels: BTreeMap<String, String> = BTreeMap::new(),
    }
}

//! Metrics from spans: span metrics and service graph for Prometheus.
//!
//! The node counts and sends; options that are not here go into `spec.config.span_metrics`. The operator copies the referenced Secrets
//! into one that the nodes mount, so that changing them restarts no pod.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::grafana::SecretKey;
use super::observability::When;
use super::placement::LocalReference;
use super::storage::ConfigMapKey;
use crate::quantity::Period;
use crate::section::section;

/// A group of metrics, by the name that Tempo's metrics generator has for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MetricsProcessor {
    /// Calls, durations and sizes by service and operation.
    SpanMetrics,
    /// Requests between services.
    ServiceGraphs,
    /// One series for each host.
    HostInfo,
}

/// Form of the histograms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum HistogramForm {
    /// A series for each bound.
    #[default]
    Classic,
    /// Prometheus' native histograms.
    Native,
    Both,
}

section! {
    /// Metrics from spans.
    pub struct SpanMetrics {
        /// Whether the metrics are generated; Auto: if remoteWrite names a receiver. Change: live.
        enabled: When = When::Auto,
        /// Time between two samples of a series, from 1s to 5m. Change: live.
        interval: Period = Period::new("15s"),
        /// Groups of metrics. Default: span-metrics and service-graphs. Change: live.
        #[schemars(length(max = 3), extend("x-kubernetes-list-type" = "set"))]
        processors: Vec<MetricsProcessor> = Vec::new(),
        /// Attributes that are labels of traces_spanmetrics_calls_total and the related series. Default: none. Change: live.
        #[schemars(length(max = 50), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "set"))]
        dimensions: Vec<String> = Vec::new(),
        /// Label sets of each group, tenant and node; further ones are counted together, by service. Change: live.
        #[schemars(range(min = 1, max = 1000000))]
        max_label_sets: i32 = 10_000,
        /// Form of the histograms. Change: live.
        histograms: HistogramForm = HistogramForm::Classic,
        /// Receivers of Prometheus remote write. Default: none. Change: live.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        remote_write: Vec<RemoteWrite> = Vec::new(),
        /// Label that names the tenant in the series of remoteWrite. If it is empty, there is no label, and only
        /// X-Scope-OrgID identifies the tenant. Default: tenant with auth.mode Header. Change: live.
        #[schemars(length(max = 63), regex(pattern = "^([a-zA-Z][a-zA-Z0-9_]*)?$"))]
        tenant_label: Option<String> = None,
        /// Whether Prometheus operator's PodMonitor lets Prometheus scrape them; Auto: if its CRD is installed, the
        /// metrics are generated and remoteWrite is empty. Several tenants need auth.access for it; their series have
        /// the label tenant. Change: live.
        scrape: When = When::Auto,
        /// Hosts that a TracingTenant may name in its own remoteWrite, with * for any characters: *.metrics.example. The
        /// DNS records of these hosts decide which addresses the nodes call. Default: none. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 253), regex(pattern = "^[-.*a-zA-Z0-9]+$")), extend("x-kubernetes-list-type" = "set"))]
        tenant_targets: Vec<String> = Vec::new(),
    }
}

section! {
    /// Metrics from one tenant's spans.
    pub struct TenantSpanMetrics {
        /// Whether the metrics are generated; Auto: as for the cluster. Change: live.
        enabled: When = When::Auto,
        /// Groups of metrics. Default: the cluster's. Change: live.
        #[schemars(length(max = 3), extend("x-kubernetes-list-type" = "set"))]
        processors: Vec<MetricsProcessor> = Vec::new(),
        /// Attributes that are labels. Default: the cluster's. Change: live.
        #[schemars(length(max = 50), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "set"))]
        dimensions: Vec<String> = Vec::new(),
        /// Label sets of each group on a node. Default: the cluster's. Change: live.
        #[schemars(range(min = 1, max = 1000000))]
        max_label_sets: Option<i32> = None,
        /// Receivers instead of the cluster's; their hosts must match its spanMetrics.tenantTargets. Default: the cluster's. Change: live.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        remote_write: Vec<RemoteWrite> = Vec::new(),
    }
}

/// Version of remote write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RemoteWriteMessage {
    /// 1.0, which every receiver accepts.
    #[default]
    V1,
    /// 2.0, with a fallback to 1.0.
    V2,
}

/// A receiver of Prometheus remote write.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteWrite {
    /// Name in metrics and messages. Required. Change: live.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Where samples are posted, with the path: http://prometheus.monitoring.svc:9090/api/v1/write. Required. Change: live.
    #[schemars(length(min = 1, max = 2048), regex(pattern = "^https?://"))]
    pub url: String,
    /// Version of remote write. Change: live.
    #[serde(default)]
    pub message: RemoteWriteMessage,
    /// User name and password. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basic_auth: Option<RemoteWriteBasicAuth>,
    /// Key of a Secret with a bearer token. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token_secret_ref: Option<SecretKey>,
    /// Further headers, whose values are in Secrets. Default: X-Scope-OrgID with the tenant, where there are several. Change: live.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub header_secret_refs: BTreeMap<String, SecretKey>,
    /// Signatures for Amazon Managed Service for Prometheus, with the identity of the nodes' ServiceAccount. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sigv4: Option<RemoteWriteSigv4>,
    /// Certificates. Default: the system's root CAs, and no client certificate. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<RemoteWriteTls>,
}

/// User name and password.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteWriteBasicAuth {
    /// User name. Required. Change: live.
    #[schemars(length(min = 1, max = 256), regex(pattern = "^[^:]+$"))]
    pub username: String,
    /// Key of a Secret with the password. Required. Change: live.
    pub password_secret_ref: SecretKey,
}

/// Signatures for Amazon.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RemoteWriteSigv4 {
    /// Region of the workspace. Required. Change: live.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[-a-z0-9]+$"))]
    pub region: String,
}

/// Certificates of one receiver.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RemoteWriteTls {
    /// CAs that are trusted for the receiver's certificate. Default: the system's root CAs. Change: live.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_config_map_ref: Option<ConfigMapKey>,
    /// Secret with the client certificate for the receiver: tls.crt and tls.key. Default: none. Change: live.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<LocalReference>,
}

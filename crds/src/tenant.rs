//! `TracingTenant`: one tenant's limits, access and retention.
//!
//! An application team's object, in its own namespace where the cluster allows that, so that teams need no permission to
//! write the TracingCluster. Of two objects for one tenant the older one wins, and the other reports the conflict in its
//! conditions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::classification::Classification;
use crate::cluster::access::{AccessRole, JwtProof, Restriction};
use crate::cluster::grafana::Correlations;
use crate::cluster::incidents::TenantIncidents;
use crate::cluster::policy::at_least_an_hour;
use crate::cluster::redaction::{DefaultRule, RedactRule};
use crate::cluster::rollouts::{ROLLOUTS_MAX, RolloutStatus, TenantRollouts};
use crate::cluster::sampling::{Sampling, SamplingStrategy};
use crate::cluster::saved::{Archive, SavedQuery};
use crate::cluster::span_metrics::TenantSpanMetrics;
use crate::cluster::status::{SpanMetricsStatus, Usage};
use crate::quantity::{Period, Size};
use crate::rule::{FORBIDDEN, immutable, rule, rules};
use crate::section::section;

/// Whether a tenant's spans are deleted together with the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum TenantDeletionPolicy {
    /// The spans stay, with the tenant's last retention and rules of redaction.
    #[default]
    Retain,
    /// The spans are deleted; the resource remains until none are left in the bucket.
    Delete,
}

/// The cluster a tenant belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterReference {
    /// Name of the TracingCluster. Required. Change: immutable.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
    /// Its namespace. Default: the tenant's own; another one only where the cluster's auth.tenancy.namespaceSelector matches.
    /// Change: immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

/// The limits, access and retention of one tenant.
#[expect(clippy::duplicated_attributes, reason = "columns of one type resemble each other")]
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "tracing.vivace.dev",
    version = "v1alpha1",
    kind = "TracingTenant",
    plural = "tracingtenants",
    shortname = "trt",
    category = "tracing",
    namespaced,
    status = "TracingTenantStatus",
    derive = "PartialEq",
    doc = "One tenant of a TracingCluster: its limits, its retention, its data source in Grafana.",
    selectable = ".spec.clusterRef.name",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Tenant", type_ = "string", json_path = ".status.tenantId"),
    printcolumn(name = "Retention", type_ = "string", json_path = ".status.effective.retention"),
    printcolumn(name = "Stored", type_ = "string", json_path = ".status.usage.stored"),
    printcolumn(name = "Per Day", type_ = "string", json_path = ".status.usage.growthPerDay"),
    printcolumn(
        name = "Ingest",
        type_ = "string",
        json_path = ".status.effective.ingestBytesPerSecond"
    ),
    printcolumn(name = "Synced", type_ = "string", json_path = ".status.appliedOn"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "The cause and the remedy, unless the resource is ready",
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules([tenant_rules(), crate::omissions::of_tenant()].concat())))]
pub struct TracingTenantSpec {
    /// The cluster. Required.
    pub cluster_ref: ClusterReference,
    /// Id that spans and queries carry in X-Scope-OrgID. Default: the resource's name. Change: immutable.
    #[serde(default)]
    #[schemars(length(min = 1, max = 64), regex(pattern = "^[a-zA-Z0-9][a-zA-Z0-9._-]{0,63}$"))]
    pub tenant_id: Option<String>,
    /// Display name in Grafana. Default: the tenant id. Change: live.
    #[serde(default)]
    #[schemars(length(min = 1, max = 128))]
    pub display_name: Option<String>,
    /// How long spans are kept.
    #[serde(default)]
    pub retention: TenantRetention,
    /// This tenant's limits; unset fields default to the cluster's.
    #[serde(default)]
    pub limits: TenantLimits,
    /// Metrics from its spans.
    #[serde(default)]
    pub span_metrics: TenantSpanMetrics,
    /// Applications whose rollouts are judged by their traces.
    #[serde(default)]
    pub rollouts: TenantRollouts,
    /// Notifications of its incidents.
    #[serde(default)]
    pub incidents: TenantIncidents,
    /// Identities that have access besides the tokens in the tenant's Secrets.
    #[serde(default)]
    pub access: TenantAccess,
    /// Its data source.
    #[serde(default)]
    pub grafana: TenantGrafana,
    /// Whether the tenant's spans are deleted together with the resource. Change: live.
    #[serde(default)]
    pub deletion_policy: TenantDeletionPolicy,
}

section! {
    /// How long spans are kept.
    #[schemars(extend("x-kubernetes-validations" = rules(["default", "thinAfter"].map(at_least_an_hour))))]
    pub struct TenantRetention {
        /// How long. Default: the cluster's retention.default; at most its retention.maximum. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        default: Option<Period> = None,
        /// Size budget of this tenant: above this size its oldest blocks are deleted, but never the blocks of the last
        /// hour. Default: none. Change: live.
        max_bytes: Option<Size> = None,
        /// Age after which only the traces of keep and keepPercent remain; rates and percentiles still count all spans. A value that is
        /// not below the retention switches it off. Default: the cluster's. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        thin_after: Option<Period> = None,
        /// TraceQL searches; a trace that one of them finds stays whole after thinAfter. Replaces the cluster's list, but
        /// lines that name one trace always add to the other list. Default: the cluster's. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 4096)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        keep: Option<Vec<String>> = None,
        /// Percent of all other traces that stay after thinAfter. Default: the cluster's. Change: live.
        #[schemars(range(min = 0, max = 100))]
        #[serde(skip_serializing_if = "Option::is_none")]
        keep_percent: Option<f64> = None,
        /// TraceQL searches; a trace that one of them finds is hidden, then removed from bucket and logs, which condition Erased
        /// reports. Name the attribute, not the secret. The cluster's queries apply too. Default: none. Change: live.
        #[schemars(length(max = 32), inner(length(min = 1, max = 4096)), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        erase: Option<Vec<String>> = None,
        /// Lower limits for its archived traces. Default: the cluster's. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        archive: Option<Archive> = None,
    }
}

section! {
    /// This tenant's limits, per node unless stated otherwise.
    pub struct TenantLimits {
        /// Decompressed OTLP bytes per second, of which each node accepts an equal part. Default: the cluster's. Change: live.
        ingest_bytes_per_second: Option<Size> = None,
        /// Bytes that may arrive at once above the rate, at each node. Default: the cluster's. Change: live.
        ingest_burst_bytes: Option<Size> = None,
        /// Bytes of one trace. Default: the cluster's. Change: live.
        max_trace_bytes: Option<Size> = None,
        /// Traces that may be live at once in one shard. Default: the cluster's. Change: live.
        #[schemars(range(min = 1, max = 100000000))]
        max_live_traces: Option<i32> = None,
        /// Longest range of a search. Default: the cluster's. Change: live.
        max_search_range: Option<Period> = None,
        /// Queries that run at once on a node. Default: the cluster's. Change: live.
        #[schemars(range(min = 1, max = 10000))]
        query_concurrency: Option<i32> = None,
        /// Sampling at ingestion. Replaces the cluster's section, and {} keeps every trace. Default: the cluster's. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        sampling: Option<Sampling> = None,
        /// Strategies for its SDKs, served by the cluster's receivers.jaeger. Replaces the cluster's list. Default: the cluster's.
        /// Change: live.
        #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        sampling_strategies: Option<Vec<SamplingStrategy>> = None,
        /// Rules that drop, hash or replace secrets before a span is stored. The cluster's rules apply too. Default: none.
        /// Change: live.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        redact: Vec<RedactRule> = Vec::new(),
        /// The default rules of redaction that are switched off. Replaces the cluster's list. Default: the cluster's. Change: live.
        #[schemars(length(max = 5), extend("x-kubernetes-list-type" = "set"))]
        #[serde(skip_serializing_if = "Option::is_none")]
        redact_disabled: Option<Vec<DefaultRule>> = None,
        /// Corrections of what counts as a request, a call or a failure. Replaces the cluster's overrides. Default: the cluster's. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        classification: Option<Classification> = None,
        /// Saved queries that its readers cannot change. They add to the cluster's. Default: none. Change: live.
        #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        saved_queries: Vec<SavedQuery> = Vec::new(),
    }
}

section! {
    /// Identities that have access besides the tokens in the tenant's Secrets, unless the cluster's auth.access.mode is Open.
    pub struct TenantAccess {
        /// ServiceAccounts of its own namespace whose pods may send spans, * for all. They present a projected token
        /// with the audience tracing.vivace.dev/NAMESPACE/CLUSTER. Default: none. Change: live.
        #[schemars(
            length(max = 16),
            inner(length(min = 1, max = 253), regex(pattern = "^([*]|[a-z0-9]([-a-z0-9.]*[a-z0-9])?)$")),
            extend("x-kubernetes-list-type" = "set")
        )]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        service_accounts: Vec<String> = Vec::new(),
        /// Users who may query its spans, matched by the claims of their single sign-on JWT. Default: none. Change:
        /// live.
        #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        readers: Vec<JwtProof> = Vec::new(),
        /// Grants for teams that share the tenant. Default: none. Change: live.
        #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        grants: Vec<TenantGrant> = Vec::new(),
    }
}

/// A team's grant within a tenant: by a token or a JWT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantGrant {
    /// Names the Secret with the token: `trt-TENANT-NAME`. Letters and digits, and not read, write or ca. Required. Change: live.
    #[schemars(length(min = 1, max = 32), regex(pattern = "^[a-z0-9]+$"))]
    pub name: String,
    /// Its permissions: any of Read, Write and Save. Required. Change: live.
    #[schemars(length(min = 1, max = 3))]
    pub roles: Vec<AccessRole>,
    /// Authenticates clients by a JWT with these claims; no Secret is created. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtProof>,
    #[serde(flatten)]
    pub restriction: Restriction,
}

section! {
    /// The tenant's data source.
    pub struct TenantGrafana {
        /// Whether the data source of the whole tenant is created, if the cluster has one per tenant. The data sources
        /// of its views do not depend on this field. Default: true, unless a grant has a view of the tenant. Change:
        /// live.
        #[serde(skip_serializing_if = "Option::is_none")]
        enabled: Option<bool> = None,
        /// Its name in Grafana. The name of the cluster's data source is put in front of it. Default: the display name.
        /// Change: live.
        #[schemars(length(min = 1, max = 190))]
        name: Option<String> = None,
        /// Data sources that this tenant's spans link to. Default: the cluster's, field by field. Change: live.
        correlations: Correlations = Correlations::default(),
    }
}

/// The observed state of a tenant.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracingTenantStatus {
    /// Generation of the spec that this status is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Id in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<String>,
    /// When it was accepted first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_at: Option<Time>,
    /// Ready, Accepted and Synced, and the conditions of the features that the tenant uses.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The effective limits, after the cluster's defaults and bounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective: Option<TenantEffective>,
    /// Its rules of redaction in effect: the last valid ones.
    // Serialized as null when absent, because the status is written as a merge patch.
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub redact: Option<Vec<RedactRule>>,
    /// Nodes that have the tenant's settings, out of all nodes: "6/6".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_on: Option<String>,
    /// The tenant's usage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// Metrics from its spans, while they are generated.
    // Serialized as null when absent, because the status is written as a merge patch.
    pub span_metrics: Option<SpanMetricsStatus>,
    /// Rollouts of applications in their first hour, and failed ones; the worst first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = ROLLOUTS_MAX), extend("x-kubernetes-list-type" = "atomic"))]
    pub rollouts: Vec<RolloutStatus>,
    /// uid of its data source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datasource_uid: Option<String>,
}

/// The effective limits of a tenant, after the cluster's defaults and bounds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantEffective {
    /// How long spans are kept.
    pub retention: String,
    /// OTLP bytes per second, shared by the nodes.
    pub ingest_bytes_per_second: String,
    /// Bytes at once above the rate, at each node.
    pub ingest_burst_bytes: String,
    /// Bytes of one trace.
    pub max_trace_bytes: String,
    /// Live traces in one shard.
    pub max_live_traces: i64,
    /// Longest range of a search.
    pub max_search_range: String,
    /// Queries at once on a node.
    pub query_concurrency: i64,
}

fn tenant_rules() -> Vec<Rule> {
    let same = "is fixed at creation: create a new TracingTenant";
    vec![
        rule(FORBIDDEN, ".clusterRef", same, "self.clusterRef == oldSelf.clusterRef"),
        immutable("tenantId", "''", same),
    ]
}

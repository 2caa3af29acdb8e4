//! `TracingCluster`: one tracing store, one bucket prefix, one ring.
//!
//! Owns [`TracingClusterSpec`]; its sections live in the files beside it. Rules that concern two sections are here,
//! and the rules of one section are in its file. Nothing in spec or status names a StatefulSet: how pods are managed is
//! internal to the operator and may change.

pub mod access;
pub mod autoscaling;
pub mod backup;
pub mod client_tls;
pub mod exposure;
pub mod grafana;
pub mod incidents;
pub mod links;
pub mod metadata;
pub mod observability;
pub mod placement;
pub mod policy;
pub mod protocols;
pub mod redaction;
pub mod remote_clusters;
pub mod rollouts;
pub mod sampling;
pub mod saved;
pub mod scanners;
pub mod security;
pub mod span_metrics;
pub mod status;
pub mod storage;
pub mod upgrade;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use kube::CustomResource;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::rule::{FORBIDDEN, INVALID, REQUIRED, immutable, ratcheted, rule, rules, value};
use autoscaling::Autoscaling;
use client_tls::ClientTls;
use exposure::{Exposure, Receivers};
use grafana::Grafana;
use observability::Observability;
use placement::{ClusterSize, Image, Persistence, PodTemplate, Raft, Resources, Topology};
use policy::{Limits, Retention};
use rollouts::Rollouts;
use security::{Auth, ServiceAccount, Tls};
use span_metrics::SpanMetrics;
use status::TracingClusterStatus;
use storage::Storage;
use upgrade::Upgrade;

/// The data that is deleted together with the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Volumes and bucket are kept; a new resource with the same name and prefix adopts them.
    #[default]
    Retain,
    /// Volumes are deleted; the bucket is kept.
    DeletePVCs,
    /// Volumes and everything under the bucket prefix are deleted.
    DeleteAll,
}

/// The desired state of one tracing store.
#[expect(clippy::duplicated_attributes, reason = "columns of one type resemble each other")]
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "tracing.vivace.dev",
    version = "v1alpha1",
    kind = "TracingCluster",
    plural = "tracingclusters",
    shortname = "trc",
    category = "tracing",
    namespaced,
    status = "TracingClusterStatus",
    derive = "PartialEq",
    doc = "A distributed tracing store: OpenTelemetry in, Grafana Tempo's API out.",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    selectable = ".spec.storage.type",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the cluster serves, and has applied its spec"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.phase",
        description = "For display; tools should read the conditions"
    ),
    printcolumn(
        name = "Nodes",
        type_ = "integer",
        json_path = ".status.readyReplicas",
        description = "Ready pods"
    ),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(
        name = "Desired",
        type_ = "integer",
        json_path = ".status.replicas",
        description = "Existing pods",
        priority = 1
    ),
    printcolumn(
        name = "Available",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Available\")].status",
        description = "Whether spans are accepted and queries answered",
        priority = 1
    ),
    printcolumn(name = "Leader", type_ = "string", json_path = ".status.raft.leader", priority = 1),
    printcolumn(
        name = "Shards-Degraded",
        type_ = "integer",
        json_path = ".status.ring.underReplicated",
        priority = 1
    ),
    printcolumn(
        name = "RF",
        type_ = "integer",
        json_path = ".status.effective.replicationFactor",
        priority = 1
    ),
    printcolumn(name = "Storage", type_ = "string", json_path = ".spec.storage.type", priority = 1),
    printcolumn(
        name = "Scanners",
        type_ = "integer",
        json_path = ".status.scanners.readyReplicas",
        description = "Ready scanners",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "The cause and the remedy, unless the resource is ready"
    )
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules([cluster_rules(), scanners::spec_rules(), crate::omissions::of_cluster()].concat())))]
pub struct TracingClusterSpec {
    /// Version of the nodes. At least 0.6.0. Default: the operator's own version. Change: rolling restart, one node at a
    /// time; at most one minor version up, and down only until the new version's formats are finalised.
    #[serde(default)]
    #[schemars(length(max = 64), regex(pattern = "^[0-9]+[.][0-9]+[.][0-9]+(-[0-9A-Za-z.-]+)?$"))]
    pub version: Option<String>,

    /// Where the node's image comes from.
    #[serde(default)]
    pub image: Image,

    /// Size preset: the defaults of replicas, replication factor, resources and volumes. Explicit fields take
    /// precedence. Change: as for the fields it fills in.
    #[serde(default)]
    pub size: ClusterSize,

    /// Number of nodes in all zones together. Default: by size (demo 1, small 3, medium 6, large 12). Leave it out
    /// where autoscaling.mode is Operator; with External, HPA or KEDA sets it through the scale subresource.
    /// Change: live, one node at a time; nodes are drained before they are removed.
    #[serde(default)]
    #[schemars(range(min = 1, max = 200))]
    pub replicas: Option<i32>,

    /// Copies of spans that are not in the bucket yet: 1, 3 or 5. Default: by size (demo 1, else 3). Change: rolling
    /// restart; a lower factor takes effect for a shard when it next moves.
    #[serde(default)]
    #[schemars(range(min = 1, max = 5))]
    pub replication_factor: Option<i32>,

    /// Zones and anti-affinity.
    #[serde(default)]
    pub topology: Topology,

    /// Labels that a machine needs to run a node. Default: none. Change: rolling restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub node_selector: BTreeMap<String, String>,

    /// Taints that the pods tolerate. Default: none. Change: rolling restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub tolerations: Vec<Toleration>,

    /// PriorityClass of the pods. Default: the default PriorityClass of Kubernetes. Change: rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,

    /// The Raft group for cluster membership.
    #[serde(default)]
    pub raft: Raft,

    /// Whether and how the number of nodes follows the load.
    #[serde(default)]
    pub autoscaling: Autoscaling,

    /// A pool of pods without volumes that scan blocks for large queries, and whose number follows that work. Default:
    /// none, and the nodes scan all blocks. Change: live; a standalone node restarts once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanners: Option<Box<scanners::Scanners>>,

    /// The bucket. Required.
    pub storage: Storage,
    /// Snapshots in another bucket. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<backup::Backup>>,

    /// Incident detection and notifications. Default: detection without notifications.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incidents: Option<Box<incidents::Incidents>>,

    /// The other clusters that a query may cover, for example in other regions. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_clusters: Option<Box<remote_clusters::RemoteClusters>>,

    /// How long spans are kept.
    #[serde(default)]
    pub retention: Retention,

    /// Default limits of a tenant; a TracingTenant overrides them.
    #[serde(default)]
    pub limits: Limits,

    /// The nodes' volumes.
    #[serde(default)]
    pub persistence: Persistence,

    /// CPU and memory of one node.
    #[serde(default)]
    pub resources: Resources,

    /// Which protocols the Services offer.
    #[serde(default)]
    pub receivers: Receivers,

    /// Query APIs beside Tempo's.
    #[serde(default)]
    pub query: protocols::QueryApis,

    /// Certificates between nodes, and between operator and nodes.
    #[serde(default)]
    pub tls: Tls,

    /// TLS between clients and nodes.
    #[serde(default)]
    pub client_tls: ClientTls,

    /// Multi-tenancy and access control.
    #[serde(default)]
    pub auth: Auth,

    /// Grafana data sources and dashboards.
    #[serde(default)]
    pub grafana: Grafana,

    /// Links from the web UI to other tools, such as a pod's dashboard or a runbook. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub links: Vec<links::Link>,

    /// Metrics from spans, for Prometheus.
    #[serde(default)]
    pub span_metrics: SpanMetrics,

    /// Applications whose rollouts are judged by their traces.
    #[serde(default)]
    pub rollouts: Rollouts,

    /// Monitoring and logging of the store itself.
    #[serde(default)]
    pub observability: Observability,

    /// Services, Ingress, Gateway API, routes of OpenShift, NetworkPolicy.
    #[serde(default)]
    pub exposure: Exposure,

    /// Labels and annotations of every object that the operator creates for this cluster.
    #[serde(default)]
    pub common_metadata: metadata::CommonMetadata,

    /// Overlay for the pod template: affinity, variables, more containers and volumes.
    #[serde(default)]
    pub pod_template: PodTemplate,

    /// The account the nodes run as.
    #[serde(default)]
    pub service_account: ServiceAccount,

    /// Node settings that are merged over the operator's, in the form of the node's settings file. Use it only for
    /// settings that have no field; the condition ConfigOverridden reports it. Its redaction rules are added to the
    /// rules in limits.redact. Default: nothing. Change: live for limits, else rolling restart.
    #[serde(default)]
    #[schemars(schema_with = "free_form")]
    pub config: serde_json::Map<String, Value>,

    /// How versions and settings are rolled out.
    #[serde(default)]
    pub upgrade: Upgrade,

    /// Pauses reconciliation; the status is still updated. The annotation tracing.vivace.dev/paused: "true" does the
    /// same. Change: live.
    #[serde(default)]
    pub paused: bool,

    /// Stops every node and keeps volumes and bucket: no spans are accepted and no queries answered until it is false
    /// again. Change: live.
    #[serde(default)]
    pub hibernated: bool,

    /// Which data is deleted together with the resource. Change: live.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
}

/// The schema of an object with arbitrary fields.
pub(crate) fn free_form(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// CEL for the replication factor in effect.
fn replication_factor(root: &str) -> String {
    value(
        root,
        "replicationFactor",
        &format!("({} == 'demo' ? 1 : 3)", value(root, "size", "'small'")),
    )
}

/// CEL for the written mode of access control; empty if there is none.
fn access_mode(root: &str) -> String {
    value(root, "auth.access.mode", "''")
}

/// CEL for [`Exposure::entry_point`].
fn is_exposed(root: &str) -> String {
    let service = format!("{} != 'ClusterIP'", value(root, "exposure.service.type", "'ClusterIP'"));
    let routes = ["ingress", "gateway", "route"].map(|kind| value(root, &format!("exposure.{kind}.enabled"), "false"));
    format!("{service} || {}", routes.join(" || "))
}

fn cluster_rules() -> Vec<Rule> {
    let factor = replication_factor("self");
    let zones = value("self", "topology.zones", "[]");
    let mode = value("self", "autoscaling.mode", "'Disabled'");
    let voters = value("self", "raft.voters", "1");
    let is_on_volume = "(self.storage.type == 'Filesystem' || oldSelf.storage.type == 'Filesystem')";
    vec![
        rule(
            FORBIDDEN,
            ".replicas",
            "leave replicas out where autoscaling.mode is Operator: the operator decides between minReplicas and maxReplicas",
            format!("!has(self.replicas) || {mode} != 'Operator'"),
        ),
        rule(
            INVALID,
            ".replicas",
            "must be at least replicationFactor (3 by default, 1 with size demo): raise replicas, or set replicationFactor: 1 for a single node",
            format!("!has(self.replicas) || self.replicas >= {factor}"),
        ),
        rule(
            INVALID,
            ".replicas",
            "must be at least raft.voters",
            format!("!has(self.replicas) || self.replicas >= {voters}"),
        ),
        rule(
            INVALID,
            ".replicationFactor",
            "must be odd: 1, 3 or 5 copies; a fourth copy survives no more losses than three do",
            "!has(self.replicationFactor) || self.replicationFactor % 2 == 1",
        ),
        rule(
            INVALID,
            ".replicationFactor",
            "must not be above the number of topology.zones: every copy is in a zone of its own",
            format!("size({zones}) == 0 || {factor} <= size({zones})"),
        ),
        rule(
            INVALID,
            ".autoscaling.minReplicas",
            "must be at least replicationFactor (3 by default)",
            format!(
                "{mode} == 'Disabled' || {} >= {factor}",
                value("self", "autoscaling.minReplicas", "3")
            ),
        ),
        immutable(
            "topology.zoneKey",
            "'topology.kubernetes.io/zone'",
            "is fixed at creation: pods are bound to their zones by it",
        ),
        rule(
            FORBIDDEN,
            ".topology.zones",
            "cannot change while the blocks are on the node's volume: move them into a bucket first",
            format!(
                "!{is_on_volume} || {} == {zones}",
                value("oldSelf", "topology.zones", "[]")
            ),
        ),
        rule(
            INVALID,
            ".raft.voters",
            "may change by one step of two at a time: 1, 3, 5, 7",
            "!has(self.raft) || !has(self.raft.voters) || !has(oldSelf.raft) || !has(oldSelf.raft.voters) || \
             (self.raft.voters - oldSelf.raft.voters <= 2 && oldSelf.raft.voters - self.raft.voters <= 2)",
        ),
        rule(
            FORBIDDEN,
            ".storage.type",
            "Filesystem is for a single node: set size: demo, or replicas: 1 and replicationFactor: 1, without autoscaling",
            format!(
                "self.storage.type != 'Filesystem' || ({} == 1 && {factor} == 1 && {mode} == 'Disabled')",
                value(
                    "self",
                    "replicas",
                    &format!("({} == 'demo' ? 1 : 3)", value("self", "size", "'small'"))
                )
            ),
        ),
        rule(
            FORBIDDEN,
            ".persistence.storageClassName",
            "cannot change while the blocks are on the node's volume: move them into a bucket first",
            format!(
                "!{is_on_volume} || {} == {}",
                value("oldSelf", "persistence.storageClassName", "''"),
                value("self", "persistence.storageClassName", "''")
            ),
        ),
        immutable("persistence.accessModes", "['ReadWriteOnce']", "is fixed at creation"),
        rule(
            FORBIDDEN,
            ".auth.access.mode",
            "omitting Required would admit every sender, and could be a mistake: if you intend that, set ProtectReads",
            format!(
                "{} != 'Required' || {} != ''",
                access_mode("oldSelf"),
                access_mode("self")
            ),
        ),
        ratcheted(
            REQUIRED,
            ".auth.access.mode",
            "must be set with auth.mode Header: use Required, or ProtectReads to let any client send spans for any tenant",
            |spec| {
                format!(
                    "{} == 'Header' && {} == ''",
                    value(spec, "auth.mode", "'None'"),
                    access_mode(spec)
                )
            },
        ),
        ratcheted(
            REQUIRED,
            ".auth.access.mode",
            "must be set if exposure makes the nodes reachable from outside: use Required, or ProtectReads to let anybody send spans",
            |spec| format!("({}) && {} == ''", is_exposed(spec), access_mode(spec)),
        ),
        rule(
            FORBIDDEN,
            ".clientTls.plaintext",
            "Ingress and Gateway connect to the nodes in plain text: set Allow while exposure.ingress or exposure.gateway is enabled",
            format!(
                "{} != 'Refuse' || !({} || {})",
                value("self", "clientTls.plaintext", "'Allow'"),
                value("self", "exposure.ingress.enabled", "false"),
                value("self", "exposure.gateway.enabled", "false")
            ),
        ),
        rule(
            REQUIRED,
            ".clientTls.mode",
            "exposure.route passes TLS on to the nodes: set SelfSigned, CertManager or Secret; OpenShift's service certificate does not cover the routes' hosts",
            format!(
                "!{} || !({} in ['Disabled', 'OpenShift'])",
                value("self", "exposure.route.enabled", "false"),
                value("self", "clientTls.mode", "'SelfSigned'")
            ),
        ),
        rule(
            REQUIRED,
            ".clientTls.clientCaRef",
            "auth.access.grants has a certificate: name the ConfigMap with the CAs of client certificates",
            format!(
                "!{}.exists(grant, has(grant.certificate)) || (has(self.clientTls) && has(self.clientTls.clientCaRef))",
                value("self", "auth.access.grants", "[]")
            ),
        ),
        rule(
            REQUIRED,
            ".serviceAccount.name",
            "name the account that the nodes shall use, or let the operator create one",
            "!has(self.serviceAccount) || !has(self.serviceAccount.create) || self.serviceAccount.create || \
             (has(self.serviceAccount.name) && self.serviceAccount.name != '')",
        ),
    ]
}

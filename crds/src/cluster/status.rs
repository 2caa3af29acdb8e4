//! The status of a TracingCluster.
//!
//! Owns [`TracingClusterStatus`]. Tools read `conditions`; people read `phase`. [`Operation`] is the lock under which
//! every disruption happens: it is written before anything is done, and the next operator instance resumes from it.
//! [`GroupStatus`] is the other saved state: the desired pod count of each zone, so that unobserved pods are never
//! mistaken for unwanted ones.

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::AccessMode;
use super::placement::ClusterSize;
use super::rollouts::{ROLLOUTS_MAX, RolloutStatus};
use super::security::AuthMode;

/// Declares a part of the status: every field may be absent.
macro_rules! part {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "camelCase", default)]
        pub struct $name {
            $($(#[$field_meta])* #[serde(skip_serializing_if = "is_absent")] pub $field: $type,)*
        }
    };
}

/// Absent values are not serialized.
trait Absent {
    fn absent(&self) -> bool;
}

fn is_absent(value: &impl Absent) -> bool {
    value.absent()
}

impl<T> Absent for Option<T> {
    fn absent(&self) -> bool {
        self.is_none()
    }
}

impl<T> Absent for Vec<T> {
    fn absent(&self) -> bool {
        self.is_empty()
    }
}

/// Fields that are always serialized.
macro_rules! always_serialized {
    ($($type:ty),*) => { $(impl Absent for $type { fn absent(&self) -> bool { false } })* };
}
always_serialized!(i32, i64, bool, String, OperationKind, MemberState, Role);

part! {
    /// The observed state of a cluster.
    pub struct TracingClusterStatus {
        /// Generation of the spec that this status is about.
        observed_generation: Option<i64>,
        /// The state in one word, for display; tools should read the conditions.
        phase: Option<String>,
        /// Existing pods.
        replicas: i32,
        /// Pods that serve.
        ready_replicas: i32,
        /// Label selector of the pods, for the scale subresource.
        selector: Option<String>,
        /// Version that every node runs; the older one while some differ.
        version: Option<String>,
        /// Target version of a running upgrade.
        target_version: Option<String>,
        /// Version of the operator that wrote this.
        operator_version: Option<String>,
        /// Level of formats on disk and on the wire that is switched on.
        format_version: Option<i32>,
        /// Version whose formats are switched on; rollback to an older one is impossible.
        finalized_version: Option<String>,
        /// Identity of the cluster, minted once, before its first node is initialised.
        #[serde(rename = "clusterID")]
        cluster_id: Option<String>,
        /// Id under which the nodes own the bucket's prefix. DeleteAll empties only a prefix that has this owner.
        #[serde(rename = "ownerID")]
        owner_id: Option<String>,
        /// Whether the ring has been bootstrapped; it is bootstrapped again only on request.
        bootstrapped: bool,
        /// Conditions of the cluster.
        #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
        conditions: Vec<Condition>,
        /// Effective values, after the size preset, defaults and spec.config.
        effective: Option<Effective>,
        /// Desired pod count of each zone; changes only under an operation.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        groups: Vec<GroupStatus>,
        /// Fixed shard count of a cluster that began at feature level 1; ring.shards is the current count.
        shards: Option<i32>,
        /// The Raft group for cluster membership.
        raft: Option<RaftStatus>,
        /// Shards and their copies.
        ring: Option<RingStatus>,
        /// The nodes.
        #[schemars(length(max = 400), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["pod"]))]
        members: Vec<MemberStatus>,
        /// The usage of all tenants together.
        usage: Option<Usage>,
        /// State of the autoscaler.
        autoscaling: Option<AutoscalingStatus>,
        /// The pool of scanners, with spec.scanners.
        scanners: Option<ScannersStatus>,
        /// The running disruptive operation; only one runs at a time.
        operation: Option<Operation>,
        /// When the operator last made progress, while it has work left; upgrade.progressDeadline counts from here.
        progressed_at: Option<Time>,
        /// When another running cluster was last seen to own the prefix; automatic recovery waits from here.
        owner_seen_at: Option<Time>,
        /// The last attempt to move a node to another machine, zone or storage class, while a move is needed.
        last_move: Option<MoveStatus>,
        /// Raft ids of permanently removed nodes; these ids never rejoin.
        #[schemars(length(max = 1000), extend("x-kubernetes-list-type" = "atomic"))]
        retired: Vec<String>,
        /// Where to send spans and queries.
        endpoints: Option<Endpoints>,
        /// Access control as the nodes have it.
        access: Option<AccessStatus>,
        /// The bucket.
        storage: Option<StorageStatus>,
        /// Certificates and their expiry.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        certificates: Vec<CertificateStatus>,
        /// Data sources in Grafana.
        #[schemars(length(max = 512), extend("x-kubernetes-list-type" = "atomic"))]
        datasources: Vec<DatasourceStatus>,
        /// The links between traces, logs and metrics in each Grafana.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        links: Vec<LinkStatus>,
        /// TracingTenants of this cluster.
        tenants: Option<TenantsStatus>,
        /// Metrics from spans, while they are generated.
        span_metrics: Option<SpanMetricsStatus>,
        /// Whether the nodes reach each of spec.remoteClusters.clusters.
        #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
        remote_clusters: Vec<RemoteClusterStatus>,
        /// The backup, with spec.backup.
        backup: Option<BackupStatus>,
        /// Rollouts of applications in their first hour, and failed ones; the worst first.
        #[schemars(length(max = ROLLOUTS_MAX), extend("x-kubernetes-list-type" = "atomic"))]
        rollouts: Vec<RolloutStatus>,
        /// Value of the annotation tracing.vivace.dev/restart that the running pods carry.
        restarted_at: Option<String>,
        /// The last valid spec, as JSON. It stays in effect while the spec is invalid or waits for a Job.
        #[schemars(length(max = 1048576))]
        applied_spec: Option<String>,
    }
}

part! {
    /// Access control as the nodes have it.
    pub struct AccessStatus {
        /// The mode in the nodes' settings: Observe while an open cluster is not ready for a stricter one.
        #[schemars(with = "AccessMode")]
        mode: Option<AccessMode>,
        /// The auth.mode that the nodes run; a change takes a restart.
        #[schemars(with = "AuthMode")]
        auth_mode: Option<AuthMode>,
        /// The time by which Grafana and Prometheus have their tokens. An open cluster asks for tokens from then on.
        tokens_delivered_by: Option<Time>,
        /// The Secrets with the cluster's own tokens for sending and for queries.
        #[schemars(length(max = 2), extend("x-kubernetes-list-type" = "atomic"))]
        secrets: Vec<String>,
        /// ServiceAccounts, as NAMESPACE/NAME, that may read the cluster's Secrets. A Grafana or Prometheus in their namespaces
        /// gets read tokens without being named.
        #[schemars(length(max = TRUSTED_ACCOUNTS_MAX), extend("x-kubernetes-list-type" = "atomic"))]
        trusted_accounts: Vec<String>,
    }
}

/// The entries of `status.access.trustedAccounts`.
pub const TRUSTED_ACCOUNTS_MAX: usize = 64;

part! {
    /// Effective values, after the size preset, defaults and spec.config.
    pub struct Effective {
        /// Size whose defaults were filled in.
        size: Option<ClusterSize>,
        /// Nodes wanted.
        replicas: Option<i32>,
        /// Copies of spans that are not in the bucket yet.
        replication_factor: Option<i32>,
        /// Nodes that vote.
        voters: Option<i32>,
        /// Image of the nodes.
        image: Option<String>,
        /// How long spans are kept if a tenant sets no retention.
        retention: Option<String>,
        /// The rules of redaction for all tenants, by their labels in metrics.
        #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
        redact: Vec<String>,
        /// Folder in the bucket.
        prefix: Option<String>,
        /// Size of one volume.
        volume_size: Option<String>,
        /// CPU and memory of one node.
        resources: Option<ResourceRequirements>,
    }
}

part! {
    /// One zone, or the single pool if no zones are set.
    pub struct GroupStatus {
        /// Name of the zone, shortened where pods' names would be too long; "node" for the one pool.
        name: String,
        /// Desired pod count.
        pods: i32,
    }
}

part! {
    /// The Raft group for cluster membership.
    pub struct RaftStatus {
        /// Pod that leads.
        leader: Option<String>,
        /// Its term.
        term: Option<i64>,
        /// Raft commit index when the status was last written.
        commit_index: Option<i64>,
        /// Pods that vote.
        voters: Vec<String>,
        /// Number of members without a vote.
        learners: i32,
        /// Since when no leader has answered; meanwhile raft, ring and members show the last known state.
        unseen_since: Option<Time>,
    }
}

part! {
    /// Shards and their copies.
    pub struct RingStatus {
        /// Counts changes of the shard map.
        epoch: i64,
        /// All shards.
        shards: i32,
        /// Shards with every copy alive.
        healthy: i32,
        /// Shards with a copy missing.
        under_replicated: i32,
        /// Shards without a majority.
        unavailable: i32,
        /// Shards that are moving to other nodes.
        moving: i32,
        /// The least healthy shards, at most ten.
        #[schemars(length(max = 10))]
        worst: Vec<ShardStatus>,
    }
}

part! {
    /// An unhealthy shard.
    pub struct ShardStatus {
        /// Number of the shard.
        id: i32,
        /// Copies alive.
        live: i32,
        /// Copies wanted.
        want: i32,
        /// Pods that hold it.
        #[schemars(length(max = 10))]
        owners: Vec<String>,
    }
}

/// Lifecycle state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum MemberState {
    /// Is a learner that has not caught up.
    Joining,
    /// Holds shards.
    Active,
    /// Is being drained.
    Leaving,
    /// Is drained and can be removed.
    Drained,
    /// Declared lost with its volume; its shards are re-replicated elsewhere.
    Lost,
    /// Does not answer, or has not joined yet.
    #[default]
    Unreachable,
}

/// Whether a node votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum Role {
    #[default]
    None,
    Learner,
    Voter,
}

part! {
    /// One node.
    pub struct MemberStatus {
        /// Its pod.
        pod: String,
        /// The node's zone: the one it has in topology.zones, or else its machine's zone.
        zone: Option<String>,
        /// Its id in the ring; a new disk is a new id.
        #[serde(rename = "raftID")]
        raft_id: Option<String>,
        /// Its lifecycle state.
        state: MemberState,
        /// Whether it votes.
        role: Role,
        /// Whether its pod is ready.
        ready: bool,
        /// Version it runs.
        version: Option<String>,
        /// Entries it is behind the leader.
        lag: Option<i64>,
        /// Shards it holds.
        shards: Option<i32>,
        /// Bytes of log that are not in the bucket yet, rounded up.
        wal_bytes: Option<i64>,
        /// Its volume claim.
        pvc: Option<String>,
        /// Since when its volume is missing, if it is.
        lost_since: Option<Time>,
    }
}

part! {
    /// State of the autoscaler.
    pub struct AutoscalingStatus {
        /// Desired node count; in mode Operator this replaces spec.replicas.
        desired_replicas: i32,
        /// When that last changed.
        last_scale_time: Option<Time>,
        /// Time of the last scale-up, which delays a scale-down.
        last_scale_up_time: Option<Time>,
        /// Reason for the current count.
        reason: Option<String>,
        /// The load signals behind it.
        #[schemars(length(max = 8), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
        signals: Vec<SignalStatus>,
        /// Recommendations inside the longer of the two stabilisation windows, newest last, thinned out.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        recommendations: Vec<Recommendation>,
    }
}

part! {
    /// The pool of scanners.
    pub struct ScannersStatus {
        /// Scanners that the operator wants or, in mode External, that the autoscaler wants.
        desired_replicas: i32,
        /// Scanners that serve.
        ready_replicas: i32,
        /// Reason for the desired count.
        reason: Option<String>,
        /// Scanners that queries have needed within scaleDown.stabilization, newest last, thinned out.
        #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
        recommendations: Vec<Recommendation>,
    }
}

part! {
    /// One signal.
    pub struct SignalStatus {
        /// The measured quantity.
        name: String,
        /// Its value per node.
        current: i64,
        /// Its target per node.
        target: i64,
    }
}

part! {
    /// The recommended number of pods in one period.
    pub struct Recommendation {
        /// Start of the period.
        at: Option<Time>,
        /// Lowest recommendation in the period.
        low: i32,
        /// Highest recommendation in the period.
        high: i32,
    }
}

/// Kind of disruptive operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    #[default]
    None,
    Bootstrap,
    ScaleUp,
    ScaleDown,
    /// Nodes restart with another version.
    Upgrade,
    /// Nodes restart with other settings or resources, or on request.
    Restart,
    Replace,
    Resize,
    RotateCA,
    /// A node moves to another machine, zone or storage class.
    Move,
}

part! {
    /// The running disruptive operation; only one runs at a time.
    pub struct Operation {
        /// Kind; a new one starts only when this is None.
        kind: OperationKind,
        /// The target pod, if there is one.
        target: Option<String>,
        /// Raft id of the target member, which is needed after its pod has got a new id.
        #[serde(rename = "targetID")]
        target_id: Option<String>,
        /// Uid of the pod or claim to be replaced, so that its successor is not mistaken for it.
        #[serde(rename = "targetUID")]
        target_uid: Option<String>,
        /// The current step.
        step: Option<String>,
        /// When it began.
        started_at: Option<Time>,
        /// When this step began.
        step_started_at: Option<Time>,
        /// Number of actions in this operation; each is counted before it runs.
        attempts: i32,
        /// Error of the last action, if it failed.
        trouble: Option<String>,
    }
}

part! {
    /// An attempt to move a node.
    pub struct MoveStatus {
        /// The node's pod.
        pod: String,
        /// When the attempt began.
        at: Option<Time>,
    }
}

part! {
    /// Where to send spans and queries, inside the cluster and outside.
    pub struct Endpoints {
        /// host:port for OTLP over gRPC.
        otlp_grpc: Option<String>,
        /// URL for OTLP over HTTP.
        otlp_http: Option<String>,
        /// URL for queries.
        query: Option<String>,
        /// URLs from outside.
        #[schemars(length(max = 32))]
        external: Vec<String>,
    }
}

part! {
    /// The spans and bytes of a tenant, or of all together. While spans arrive, stored figures may be off by a percent
    /// and the others by a tenth.
    pub struct Usage {
        /// Decompressed OTLP bytes that the nodes have acknowledged, each since its start.
        received_bytes: Option<i64>,
        /// Spans that the nodes have acknowledged, each since its start.
        received_spans: Option<i64>,
        /// OTLP bytes per second in the last minute, all nodes together.
        ingest_bytes_per_second: Option<i64>,
        /// Spans per second in the last minute.
        ingest_spans_per_second: Option<i64>,
        /// The part of receivedSpans that sampling at ingestion has dropped.
        sampled_out_spans: Option<i64>,
        /// Percent of the tenant's traces that sampling at ingestion keeps now. A cluster has it only without multitenancy.
        sampling_percent: Option<f64>,
        /// Bytes of blocks and indexes in the bucket.
        stored_bytes: Option<i64>,
        /// storedBytes with a unit, for display.
        stored: Option<String>,
        /// Spans in blocks.
        stored_spans: Option<i64>,
        /// Start of the earliest stored span.
        oldest_span: Option<Time>,
        /// Stored bytes that a day's spans add, before thinning and deletion.
        growth_bytes_per_day: Option<i64>,
        /// growthBytesPerDay with a unit, for display.
        growth_per_day: Option<String>,
        /// The size at which retention and budget balance this growth.
        plateau_bytes: Option<i64>,
        /// Days of spans that retention.maxBytes holds at this growth.
        budget_holds_days: Option<f64>,
    }
}

part! {
    /// The bucket.
    pub struct StorageStatus {
        /// When a node last checked the bucket; at most an hour behind.
        last_probe: Option<Time>,
        /// Bytes under the prefix: usage.storedBytes, plus the objects that wait for deletion.
        used_bytes: Option<i64>,
        /// The folder of the first node's volume that has the blocks, or had them until copiedAt.
        folder: Option<String>,
        /// When the blocks of that folder were copied into the bucket, which the node uses from its next start on.
        copied_at: Option<Time>,
    }
}

part! {
    /// A certificate and its expiry.
    pub struct CertificateStatus {
        /// Its purpose: ca and peer between nodes, scanner for the scanners, client-ca and client for clients.
        name: String,
        /// Its expiry.
        not_after: Option<Time>,
    }
}

part! {
    /// A remote cluster, as the nodes' last probes have found it.
    pub struct RemoteClusterStatus {
        /// Its name in the spec.
        name: String,
        /// The tenant of this cluster that may query it.
        local_tenant: String,
        /// Reachable, Unreachable or Unknown.
        state: String,
        /// The reason why a node cannot query it.
        message: Option<String>,
    }
}

part! {
    /// A data source in Grafana.
    pub struct DatasourceStatus {
        /// Where it is: operator, sidecar or the URL of a Grafana.
        target: String,
        /// The tenant whose spans it shows; * for the cluster's own.
        tenant: String,
        /// The grant whose view it shows; all.clusters for the data source that covers the remote clusters too.
        grant: Option<String>,
        /// Its uid.
        uid: String,
        /// Synced, Pending or Failed.
        state: String,
        /// The problem and its remedy.
        message: Option<String>,
    }
}

part! {
    /// One kind of link in one Grafana; with several data sources, of the one that fares worst.
    #[non_exhaustive]
    pub struct LinkStatus {
        /// Where it is: operator, sidecar or the URL of a Grafana.
        target: String,
        /// logs, metrics, serviceGraph, logsToTraces or metricsToTraces.
        name: String,
        /// Works, Unknown or NeedsSetting.
        state: String,
        /// The uid of the data source with the logs or the metrics.
        datasource_uid: Option<String>,
        /// Its name.
        datasource_name: Option<String>,
        /// The evidence, or the line to add.
        message: String,
    }
}

part! {
    /// TracingTenants of this cluster.
    pub struct TenantsStatus {
        /// Number of TracingTenants.
        total: i32,
        /// Tenants in effect on every node.
        synced: i32,
        /// Rejected tenants.
        rejected: i32,
    }
}

part! {
    /// The state of the backup.
    #[non_exhaustive]
    pub struct BackupStatus {
        /// When the newest snapshot was begun. It has the spans that had been flushed or imported by then.
        last_success: Option<Time>,
        /// When a lost or damaged block was last copied back from the backup.
        last_repair: Option<Time>,
        /// The share of a restore's bytes that are copied; condition Restored has the details.
        restored_percent: Option<i32>,
    }
}

part! {
    /// Metrics from spans.
    pub struct SpanMetricsStatus {
        /// Label sets on all nodes, to two digits.
        label_sets: i64,
        /// Label sets that are counted together because there are too many, to two digits.
        overflowed: i64,
        /// Time of the last successful remote write, to ten minutes.
        last_written: Option<Time>,
    }
}

//! The configuration of a node, as one YAML file.
//!
//! ```
//! let settings = settings::parse("flush: {tail_age: 30s}\nlimits: {tenants: {acme: {retention: 3d}}}").unwrap();
//! assert_eq!(settings.flush.tail_age, settings::Period::secs(30));
//! assert_eq!(settings.limits.of("acme").retention, settings::Period::days(3));
//! assert_eq!(settings.limits.of("other").retention, settings::Period::days(14));
//! ```
//!
//! Owns [`NodeSettings`] and its sections. The node reads it from a file ([`load`]); the operator builds one, checks it
//! with [`NodeSettings::validate`] and prints it with [`NodeSettings::to_yaml`].
//!
//! **Always holds:** settings hold no secret and no live component, so they may be printed and compared; an unknown key,
//! a duplicate key or a quantity without a unit is refused; printing and parsing round-trip; an empty file is the
//! defaults. **Not here:** the environment and the command line (`commands` reads both once).

pub mod access;
pub mod backup;
pub mod classification;
pub mod cluster;
mod file;
#[doc(hidden)]
pub mod fuzzing;
mod hints;
pub mod incidents;
pub mod lifecycle;
pub mod limits;
pub mod links;
pub mod listen;
pub mod memory;
pub mod node;
mod origin;
pub mod policy;
pub mod prices;
mod problem;
pub mod quantity;
pub mod query;
pub mod receivers;
pub mod redaction;
pub mod remote_clusters;
mod restart;
pub mod retention_rules;
pub mod sampling;
pub mod saved;
pub mod scanners;
mod schema;
mod section;
mod shape;
pub mod span_metrics;
mod start;
pub mod storage;
mod warnings;
mod yaml;

pub use access::{
    AccessMode, AccessSettings, CertificateProof, Grant, IssuerSettings, JwtProof, Role, SignInSettings, TokenDigest,
};
pub use cluster::{ClusterSettings, PeerTlsSettings};
pub use file::{check_secret_files, load, parse, read, read_text};
pub use lifecycle::{CompactionSettings, FlushSettings, RetentionSettings};
pub use limits::{LimitSettings, Limits, LimitsPatch};
pub use listen::ClientTlsSettings;
pub use problem::{Problem, SettingsError};
pub use quantity::{ByteSize, Period};
pub use redaction::RedactRule;
pub use remote_clusters::{RemoteCluster, RemoteClusterSettings};
pub use scanners::ScannerSettings;
pub use schema::json_schema;
pub use span_metrics::SpanMetricsSettings;
pub use start::ExposedPort;

use listen::{ListenSettings, TenancySettings};
use node::{
    IdentitySettings, LogSettings, MemorySettings, ReplicationSettings, SelfTracingSettings, ShardSettings, WalSettings,
};
use problem::Problems;
use query::QuerySettings;
use receivers::ReceiverSettings;
use section::section;
use storage::StorageSettings;

section! {
    /// All settings of one node.
    pub struct NodeSettings {
        /// The cluster's name and the data directory.
        node: IdentitySettings = IdentitySettings::default(),
        /// Addresses and connection limits.
        listen: ListenSettings = ListenSettings::default(),
        /// Receivers for Zipkin, Jaeger and X-Ray.
        #[serde(skip_serializing_if = "ReceiverSettings::is_default")]
        receivers: ReceiverSettings = ReceiverSettings::default(),
        /// The other nodes.
        cluster: ClusterSettings = ClusterSettings::default(),
        /// Multitenancy.
        tenancy: TenancySettings = TenancySettings::default(),
        /// Access control. Absent: the ports must be on loopback, where any client may write and read.
        #[serde(skip_serializing_if = "Option::is_none")]
        access: Option<AccessSettings> = None,
        /// The object store.
        storage: StorageSettings = StorageSettings::default(),
        /// Backups. Absent: none.
        #[serde(skip_serializing_if = "Option::is_none")]
        backup: Option<Box<backup::BackupSettings>> = None,
        /// Limits per tenant.
        limits: LimitSettings = LimitSettings::default(),
        /// Metrics from spans.
        #[serde(skip_serializing_if = "SpanMetricsSettings::is_default")]
        span_metrics: SpanMetricsSettings = SpanMetricsSettings::default(),
        /// Incident detection and notifications.
        #[serde(skip_serializing_if = "incidents::IncidentSettings::is_default")]
        incidents: incidents::IncidentSettings = incidents::IncidentSettings::default(),
        /// Sharding.
        shards: ShardSettings = ShardSettings::default(),
        /// How batches become log entries.
        replication: ReplicationSettings = ReplicationSettings::default(),
        /// The log on disk.
        wal: WalSettings = WalSettings::default(),
        /// When live spans become a block.
        flush: FlushSettings = FlushSettings::default(),
        /// Merging blocks.
        compaction: CompactionSettings = CompactionSettings::default(),
        /// Deleting blocks.
        retention: RetentionSettings = RetentionSettings::default(),
        /// Queries.
        query: QuerySettings = QuerySettings::default(),
        /// The query pool.
        #[serde(skip_serializing_if = "ScannerSettings::is_default")]
        scanners: ScannerSettings = ScannerSettings::default(),
        /// The other clusters that a query may cover.
        #[serde(skip_serializing_if = "RemoteClusterSettings::is_default")]
        remote_clusters: RemoteClusterSettings = RemoteClusterSettings::default(),
        /// Links from the web UI to other tools.
        #[serde(skip_serializing_if = "links::LinkSettings::is_default")]
        links: links::LinkSettings = links::LinkSettings::default(),
        /// Memory budgets. An absent one is a share of the available memory, as the manual's page on sizing shows.
        memory: MemorySettings = MemorySettings::default(),
        /// Log lines.
        log: LogSettings = LogSettings::default(),
        /// Traces of the node's own work.
        #[serde(skip_serializing_if = "SelfTracingSettings::is_default")]
        self_tracing: SelfTracingSettings = SelfTracingSettings::default(),
    }
}

impl NodeSettings {
    /// Checks every rule that needs no disk and no network, and reports all problems at once.
    pub fn validate(&self) -> Result<(), SettingsError> {
        let mut problems = Problems::default();
        // Destructured without `..`: a new section does not compile until it is checked here.
        let Self {
            node,
            listen,
            receivers,
            cluster,
            tenancy,
            access,
            storage,
            backup,
            limits,
            span_metrics,
            incidents,
            shards,
            replication,
            wal,
            flush,
            compaction,
            retention,
            query,
            scanners,
            remote_clusters,
            links,
            memory,
            log,
            self_tracing,
        } = self;
        problems.at("node", |problems| node.check(problems));
        problems.at("listen", |problems| listen.check(problems));
        problems.at("receivers", |problems| {
            receivers.check(problems, tenancy.multitenancy_enabled)
        });
        self.check_optional_ports(&mut problems);
        problems.at("cluster", |problems| cluster.check(problems, listen.peer));
        problems.at("tenancy", |problems| tenancy.check(problems));
        if let Some(access) = access {
            let asks_certificates = listen.tls.as_ref().is_some_and(|tls| tls.client_ca_file.is_some());
            problems.at("access", |problems| {
                access.check(problems, tenancy.multitenancy_enabled, asks_certificates);
            });
        }
        problems.at("storage", |problems| storage.check(problems));
        if let Some(backup) = backup {
            problems.at("backup", |problems| backup.check(problems, self));
        }
        limits.check(&mut problems);
        span_metrics.check(&mut problems);
        problems.at("incidents", |problems| incidents.check(problems));
        problems.at("shards", |problems| shards.check(problems));
        problems.at("replication", |problems| replication.check(problems));
        problems.at("wal", |problems| wal.check(problems));
        problems.at("flush", |problems| flush.check(problems, wal.quota_bytes));
        problems.at("compaction", |problems| compaction.check(problems));
        problems.at("retention", |problems| retention.check(problems, query.longest()));
        problems.at("query", |problems| query.check(problems));
        problems.at("scanners", |problems| scanners.check(problems, self));
        problems.at("remote_clusters", |problems| {
            remote_clusters.check(problems, tenancy.multitenancy_enabled);
        });
        problems.at("links", |problems| links.check(problems));
        problems.at("memory", |problems| memory.check(problems));
        problems.at("log", |problems| log.check(problems));
        problems.at("self_tracing", |problems| self_tracing.check(problems));
        problems.into_result()
    }

    /// The settings as the YAML that [`parse`] reads back to an equal value.
    pub fn to_yaml(&self) -> String {
        serde_saphyr::to_string(self).expect("settings are maps of text, numbers and booleans, which YAML can hold")
    }
}

//! Derives the nodes' settings from the spec, in the same type that the node parses.
//!
//! **Always holds:** the result has passed the node's own validation; a pod's wiring (folders, addresses, the bucket)
//! is never taken from the raw overlay, which also removes no rule of redaction.

use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;

use crds::cluster::observability::{LogFormat, LogLevel};
use crds::cluster::security::{AuthMode, TenancyMode};
use crds::cluster::storage::StorageType;
use serde_json::Value;
use settings::cluster::PeerTlsSettings;
use settings::links::LinkSettings;
use settings::span_metrics::{CLUSTER_LABEL, SpanMetricsSettings};
use settings::{ByteSize, NodeSettings};

use super::{buckets, protocols};
use crate::cluster::{Cluster, DATA, Problem, REDACT_KEY, TLS, period, privacy, remote_clusters};
use crate::names;
use crate::objects::{STOP_TIMEOUT, client_tls};

/// Dual-stack wildcard; a node without IPv6 falls back to IPv4.
pub(super) const EVERY_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
/// Minimum number of seed addresses: one more than may be down.
const SEEDS: u32 = 3;

/// Settings that `spec.config` must not set, each with the alternative.
const RESERVED_SETTINGS: &[(&str, &str)] = &[
    ("node", "names and folders are the operator's"),
    (
        "listen.otlp_grpc",
        "addresses are the operator's; Service ports are spec.receivers",
    ),
    (
        "listen.otlp_http",
        "addresses are the operator's; Service ports are spec.receivers",
    ),
    ("listen.http", "addresses are the operator's"),
    ("listen.tls", "set spec.clientTls"),
    ("listen.peer", "addresses are the operator's"),
    ("listen.admin", "addresses are the operator's"),
    (
        "cluster",
        "set spec.topology, spec.raft, spec.replicationFactor and spec.tls",
    ),
    ("storage.type", "set spec.storage"),
    ("storage.prefix", "set spec.storage"),
    ("storage.ca_file", "set spec.storage.tls.caConfigMapRef"),
    ("storage.s3", "set spec.storage.s3"),
    ("storage.gcs", "set spec.storage.gcs"),
    ("storage.azure", "set spec.storage.azure"),
    ("storage.filesystem", "set spec.storage"),
    ("scanners.certificate_name", "the name is the operator's"),
    ("scanners.cores_max", "set spec.scanners.maxReplicas"),
    ("backup", "set spec.backup"),
    ("incidents", "set spec.incidents"),
    ("links", "set spec.links and spec.grafana"),
    ("remote_clusters", "set spec.remoteClusters"),
    ("tenancy", "set spec.auth"),
    ("access", "set spec.auth.access"),
    ("limits.tenants", "make a TracingTenant"),
    (
        "limits.delete_tenants",
        "delete a TracingTenant that has deletionPolicy: Delete",
    ),
    ("limits.tenant_holders", "set spec.auth.tenancy.adopt"),
    (
        "limits.suspended_tenants",
        "the operator suspends invalid TracingTenants",
    ),
    ("span_metrics.tenants", "make a TracingTenant"),
];

/// The settings of every node of this cluster.
pub(super) fn settings_of(cluster: &Cluster, redact_key_waits: bool) -> Result<NodeSettings, Vec<Problem>> {
    let mut problems = Vec::new();
    let mut settings = NodeSettings::default();
    let spec = &cluster.spec;

    settings.node.cluster.clone_from(&cluster.name);
    settings.node.data_dir = PathBuf::from(DATA);
    for address in [
        &mut settings.listen.otlp_grpc,
        &mut settings.listen.otlp_http,
        &mut settings.listen.http,
    ] {
        address.set_ip(EVERY_ADDRESS);
    }
    let origins = &spec.receivers.otlp.http.allowed_origins;
    settings.listen.allowed_origins.clone_from(origins);
    settings.listen.tls = client_tls::settings(cluster);
    protocols::configure(&mut settings, cluster);
    if !cluster.is_single {
        peers(&mut settings, cluster);
        if !cluster.has_certificates() {
            let message = "Disabled is for one node: several nodes need TLS between each other, so set SelfSigned, CertManager or Secret";
            problems.push(Problem::new("spec.tls.mode", message));
        }
    }
    settings.tenancy.multitenancy_enabled = spec.auth.mode == AuthMode::Header;
    settings.tenancy.tenants_auto = spec.auth.tenancy.mode == TenancyMode::Open;
    settings.tenancy.tenants_auto_max = u32::try_from(spec.auth.tenancy.max_tenants).unwrap_or_default();
    settings.storage = buckets::storage(cluster);
    settings.backup = buckets::backup(cluster, &mut problems).map(Box::new);
    settings.incidents = super::incidents::settings(cluster);
    settings.cluster.restore_from.clone_from(&spec.storage.restore_from);
    settings.limits.defaults = cluster.tenants.defaults.clone();
    settings.limits.tenants = cluster.tenants.patches.clone();
    cluster.tenants.add_deletions(&mut settings.limits, cluster.runs_0_7);
    settings.limits.retention_bytes_max = crate::cluster::tenants::budget(spec.retention.max_bytes.as_ref());
    settings.limits.suspended_tenants.clone_from(&cluster.tenants.suspended);
    settings.limits.tenant_holders.clone_from(&cluster.tenants.holders);
    // A node without the key would refuse spans until its restart, which may wait for a maintenance window.
    let has_key = spec.limits.redact_key_secret_name.is_some() && !redact_key_waits;
    if !has_key {
        privacy::without_hashes(&mut settings.limits);
    }
    // Even without a rule that hashes, nodes need the key for the policies in the bucket.
    settings.limits.redact_key_file = has_key.then(|| PathBuf::from(format!("{REDACT_KEY}/key")));
    settings.span_metrics = cluster.span_metrics.settings.clone();
    if settings.span_metrics != SpanMetricsSettings::default() {
        // The pods of two clusters may have the same names, and so their series the same instance.
        let name = format!("{}/{}", cluster.namespace, cluster.name);
        settings
            .span_metrics
            .external_labels
            .insert(CLUSTER_LABEL.to_owned(), name);
    }
    settings.links = links(cluster);
    let remote_clusters = remote_clusters::settings(spec, &mut problems);
    if cluster.runs_0_7 {
        settings.flush.stop_timeout = STOP_TIMEOUT;
        settings.remote_clusters = remote_clusters;
    }
    settings.shards.count = cluster.shards.unwrap_or(settings.shards.count);
    settings.retention.delete_grace = settings::Period(period(
        "spec.retention.deleteGrace",
        &spec.retention.delete_grace,
        &mut problems,
    ));
    budgets(&mut settings, cluster);
    settings.log.level = match spec.observability.log_level {
        LogLevel::Error => "error",
        LogLevel::Warn => "warn",
        LogLevel::Info => "info",
        LogLevel::Debug => "debug",
        LogLevel::Trace => "trace",
    }
    .to_owned();
    settings.log.format = match spec.observability.log_format {
        LogFormat::Text => settings::node::LogFormat::Text,
        LogFormat::Json => settings::node::LogFormat::Json,
    };

    let settings = overlaid(settings, &spec.config, &mut problems);
    protocols::check(&settings, cluster, &mut problems);
    let rules = settings.limits.query_problems(query::TraceSelector::parse);
    problems.extend(rules.into_iter().map(|problem| Problem {
        field: match problem.field.strip_prefix("limits.defaults.") {
            Some(rule) => format!("spec.retention.{rule}"),
            None => spec_field(&problem.field),
        },
        message: problem.message,
    }));
    let patterns = redaction::problems(&settings).into_iter();
    let texts = patterns.chain(settings.limits.saved_query_problems(query::parse));
    problems.extend(texts.map(|problem| Problem::new(spec_field(&problem.field), problem.message)));
    if let Err(error) = settings.validate() {
        // Missing certificates are reported above, in terms of the resource.
        let other = error.problems().iter().filter(|problem| problem.field != "cluster.tls");
        problems.extend(other.map(|problem| Problem::new(spec_field(&problem.field), &problem.message)));
    }
    if problems.is_empty() {
        Ok(settings)
    } else {
        Err(problems)
    }
}

/// The links of the web UI. `objects` adds the data sources, which may be discovered.
fn links(cluster: &Cluster) -> LinkSettings {
    let public_url = cluster.spec.grafana.public_url.as_deref().unwrap_or_default();
    let links = serde_json::json!({"grafana_url": public_url.trim_end_matches('/'), "custom": cluster.spec.links});
    serde_json::from_value(links).expect("a link has the same fields in the spec and in the settings")
}

/// The clustering settings. A node's own name, address and zone come from its pod's environment.
fn peers(settings: &mut NodeSettings, cluster: &Cluster) {
    let listen = |port: i32| {
        let port = u16::try_from(port).expect("port constants fit into u16");
        Some((EVERY_ADDRESS, port).into())
    };
    let host = |pod: &str| names::host(pod, &cluster.name, &cluster.namespace);
    let with_port = |host: String| format!("{host}:{}", names::PEER);
    settings.listen.peer = listen(names::PEER);
    settings.listen.admin = listen(names::ADMIN);
    // The seed addresses do not depend on the node count: they name the lowest ordinals, which are removed last.
    let groups = u32::try_from(cluster.groups.len()).unwrap_or(1).max(1);
    let ordinals = 0..SEEDS.div_ceil(groups);
    let seeds = ordinals.flat_map(|ordinal| {
        let groups = cluster.groups.iter();
        groups.map(move |group| names::pod(&cluster.name, &group.name, ordinal))
    });
    settings.cluster.join = seeds.map(|pod| with_port(host(&pod))).collect();
    settings.cluster.founder = Some(names::founder(&cluster.name, &cluster.spec.topology.zones));
    // A placeholder for the pod's own address, so that the settings can be validated as a whole.
    settings.cluster.advertise = Some(with_port(host("peers")));
    settings.cluster.replicas = cluster.replication_factor;
    settings.cluster.voters = cluster.spec.raft.voters.map(|_| cluster.voters);
    settings.cluster.tls = cluster.has_certificates().then(|| PeerTlsSettings {
        certificate_file: PathBuf::from(format!("{TLS}/tls.crt")),
        key_file: PathBuf::from(format!("{TLS}/tls.key")),
        ca_file: PathBuf::from(format!("{TLS}/ca.crt")),
        // A name that the wildcard certificate covers and that no pod has.
        peer_name: host("peers"),
    });
}

/// The spec field that corresponds to a field of the node settings.
pub(super) fn spec_field(field: &str) -> String {
    let known = [
        ("listen.allowed_origins", "spec.receivers.otlp.http.allowedOrigins"),
        ("receivers.jaeger.tenant", "spec.receivers.jaeger.tenant"),
        ("receivers.xray.tenant", "spec.receivers.xray.tenant"),
        (
            "limits.defaults.retention_bytes_max",
            "spec.retention.maxBytesPerTenant",
        ),
        ("limits.defaults.retention", "spec.retention.default"),
        ("limits.defaults.sampling_strategies", "spec.limits.samplingStrategies"),
        ("limits.defaults.sampling", "spec.limits.sampling"),
        ("limits.defaults.search_range_max", "spec.limits.maxSearchRange"),
        ("limits.defaults.saved_queries", "spec.limits.savedQueries"),
        ("limits.defaults.archive_age_max", "spec.retention.archive.maxAge"),
        ("limits.defaults.archive_bytes_max", "spec.retention.archive.maxBytes"),
        ("retention.delete_grace", "spec.retention.deleteGrace"),
        ("span_metrics.interval", "spec.spanMetrics.interval"),
        ("span_metrics.tenant_label", "spec.spanMetrics.tenantLabel"),
        ("span_metrics.remote_write", "spec.spanMetrics.remoteWrite"),
        (
            "span_metrics.defaults.span_metrics.dimensions",
            "spec.spanMetrics.dimensions",
        ),
        ("storage.s3", "spec.storage.s3"),
        ("storage.gcs", "spec.storage.gcs"),
        ("storage.azure", "spec.storage.azure"),
        ("storage.prefix", "spec.storage.prefix"),
        ("cluster.restore_from", "spec.storage.restoreFrom"),
        ("backup.restore", "spec.backup.restore"),
        ("backup.verify_period", "spec.backup.verifyPeriod"),
        ("backup.take_over", "spec.backup.takeOver"),
        ("backup.role", "spec.backup.storage.role"),
        ("backup.interval", "spec.backup.interval"),
        ("backup.storage", "spec.backup.storage"),
        ("links.custom", "spec.links"),
        ("links.", "spec.grafana.publicUrl"),
        ("incidents.", "spec.incidents"),
        ("remote_clusters.local_name", "spec.remoteClusters.localName"),
        ("remote_clusters.timeout", "spec.remoteClusters.timeout"),
        ("remote_clusters.", "spec.remoteClusters.clusters"),
        ("wal.", "spec.persistence.size"),
        ("cluster.replicas", "spec.replicationFactor"),
        ("cluster.voters", "spec.raft.voters"),
    ];
    let found = known.iter().find(|(start, _)| field.starts_with(start));
    found.map_or_else(|| format!("spec.config.{field}"), |(_, path)| (*path).to_owned())
}

/// Derives the disk budgets from one node's volume.
fn budgets(settings: &mut NodeSettings, cluster: &Cluster) {
    let mib = |bytes: u64| ByteSize(bytes >> 20 << 20);
    // The log shares the volume with blocks that await upload and, with filesystem storage, with the bucket itself.
    let per_cent = if cluster.spec.storage.r#type == StorageType::Filesystem {
        30
    } else {
        60
    };
    let quota = mib(cluster.disk_bytes / 100 * per_cent);
    settings.wal.quota_bytes = quota;
    settings.wal.segment_bytes = mib((quota.0 / 8).min(settings.wal.segment_bytes.0));
    settings.flush.tail_bytes = ByteSize(settings.flush.tail_bytes.0.min(quota.0 / 2));
}

/// The settings with the raw overlay merged in.
fn overlaid(
    settings: NodeSettings,
    overlay: &serde_json::Map<String, Value>,
    problems: &mut Vec<Problem>,
) -> NodeSettings {
    if overlay.is_empty() {
        return settings;
    }
    let overlay = Value::Object(overlay.clone());
    for (path, alternative) in RESERVED_SETTINGS {
        let pointer = format!("/{}", path.replace('.', "/"));
        if overlay.pointer(&pointer).is_some() {
            let message = format!("cannot be set here: {alternative}");
            problems.push(Problem::new(format!("spec.config.{path}"), message));
        }
    }
    let mut merged = serde_json::to_value(&settings).expect("settings are maps of text, numbers and booleans");
    merge(&mut merged, overlay);
    match serde_json::from_value::<NodeSettings>(merged) {
        Ok(mut overlaid) => {
            let rules = &mut overlaid.limits.defaults.redact;
            *rules = settings::redaction::inherit(&settings.limits.defaults.redact, rules);
            overlaid
        }
        Err(error) => {
            let message = format!("{error}; the node's example.yaml shows every setting");
            problems.push(Problem::new("spec.config", message));
            settings
        }
    }
}

/// Maps are merged, everything else is replaced. An emptied section, list or retention changes nothing.
fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                let is_retention = ["retention", "keep_percent"].contains(&key.as_str());
                let into = into.entry(key).or_insert(Value::Null);
                if !(value.is_null() && (is_retention || into.is_object() || into.is_array())) {
                    merge(into, value);
                }
            }
        }
        (into, from) => *into = from,
    }
}

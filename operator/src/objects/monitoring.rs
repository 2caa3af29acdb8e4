//! Monitoring of the store itself: scrape objects and alerts of the Prometheus operator, where their kinds are served.
//!
//! Alerts are few: each calls for a specific action. Each has a section in docs/operate/runbook.md.

use std::time::Duration;

use crds::cluster::access::AccessMode;
use crds::cluster::observability::When;
use serde_json::{Value, json};

use super::{DiscoveredKinds, ObjectInputs, OptionalObjects, changes, client_tls, labelled, scanners, token};
use crate::cluster::Cluster;
use crate::ledger::METRICS;
use crate::names;

/// Adds TLS and the bearer token to a scrape endpoint. The token is added only once it is published, because Prometheus
/// skips an endpoint whose Secret is missing.
pub(super) fn authorize(endpoint: &mut Value, cluster: &Cluster, given: &ObjectInputs, grant: &str) {
    client_tls::encrypt(endpoint, cluster, given.client_ca.as_ref());
    let secret = names::cluster_token(&cluster.name, grant);
    if given.tokens.contains_key(&format!("{}/{secret}", cluster.namespace)) {
        endpoint["authorization"] = json!({"type": "Bearer", "credentials": {"name": secret, "key": token::KEY}});
    }
}

pub(super) fn build(cluster: &Cluster, given: &ObjectInputs, optional: &mut OptionalObjects<'_>) {
    let observability = &cluster.spec.observability;
    let interval = observability.service_monitor.interval.duration().unwrap_or_default();
    let interval = format!("{}s", interval.as_secs().max(5));
    let mut endpoint = json!({"port": "http-query", "path": "/metrics", "interval": interval});
    authorize(&mut endpoint, cluster, given, METRICS);
    let mut selector = names::labels(&cluster.name);
    selector.retain(|key, _| [names::NAME, names::INSTANCE].contains(&key.as_str()));

    if optional.wants(observability.service_monitor.enabled, DiscoveredKinds::SERVICE_MONITOR) {
        // Scrape through the headless Service, which lists every pod once, ready or not.
        let mut spec = json!({
            "selector": {"matchLabels": selector},
            "endpoints": [{
                "port": "query", "path": "/metrics", "interval": interval,
                "relabelings": [
                    {"action": "keep", "sourceLabels": ["__meta_kubernetes_service_name"], "regex": names::peers(&cluster.name)},
                ],
            }],
            "targetLabels": [names::INSTANCE],
        });
        authorize(&mut spec["endpoints"][0], cluster, given, METRICS);
        let metadata = labelled(cluster, &cluster.name, &observability.service_monitor.labels);
        optional.add(DiscoveredKinds::SERVICE_MONITOR, metadata, spec);
    }
    let pods = match observability.pod_monitor.enabled {
        When::Auto if given.served.has(DiscoveredKinds::SERVICE_MONITOR) => When::Never,
        when => when,
    };
    if optional.wants(pods, DiscoveredKinds::POD_MONITOR) {
        let spec = json!({
            "selector": {"matchLabels": names::selector(&cluster.name)},
            "podMetricsEndpoints": [endpoint],
        });
        let metadata = labelled(cluster, &cluster.name, &observability.pod_monitor.labels);
        optional.add(DiscoveredKinds::POD_MONITOR, metadata, spec);
    }
    // Scanners have no Service, so they need a PodMonitor even where the nodes have a ServiceMonitor.
    let is_scraped = observability.service_monitor.enabled != When::Never || pods != When::Never;
    if given.scanners.is_some() && is_scraped && given.served.has(DiscoveredKinds::POD_MONITOR) {
        let spec = json!({
            "selector": {"matchLabels": names::scanner_selector(&cluster.name)},
            "podMetricsEndpoints": [{"port": scanners::PORT, "path": "/metrics", "interval": interval}],
        });
        let mut labels = observability.service_monitor.labels.clone();
        labels.extend(observability.pod_monitor.labels.clone());
        let metadata = labelled(cluster, names::scanners(&cluster.name), &labels);
        optional.add(DiscoveredKinds::POD_MONITOR, metadata, spec);
    }
    if optional.wants(observability.prometheus_rule.enabled, DiscoveredKinds::PROMETHEUS_RULE) {
        let rules = alerts(cluster, given);
        let spec = json!({"groups": [{"name": format!("{}-{}", cluster.namespace, cluster.name), "rules": rules}]});
        let metadata = labelled(cluster, &cluster.name, &observability.prometheus_rule.labels);
        optional.add(DiscoveredKinds::PROMETHEUS_RULE, metadata, spec);
    }
}

/// The runbook with a section for each alert, unless the resource names another.
const RUNBOOK: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/docs/operate/runbook.md");
/// The catalog checkpoint alerts when it is older than both this age and this many retention intervals.
const COPY_AGE_MAX: Duration = Duration::from_secs(3_600);
const COPY_INTERVALS_MAX: u32 = 3;
/// A certificate that expires within this time has missed its renewal.
const EXPIRY_MIN: Duration = Duration::from_secs(7 * 24 * 3_600);

/// One alert. Its section in docs/operate/runbook.md is headed by its name.
pub(super) struct Alert {
    pub(super) name: &'static str,
    pub(super) severity: &'static str,
    /// How long the expression has to hold.
    pub(super) held: &'static str,
    pub(super) expression: String,
    pub(super) summary: &'static str,
    /// The first remediation step.
    pub(super) action: &'static str,
}

/// The alerting rules, without those that the spec disables.
fn alerts(cluster: &Cluster, given: &ObjectInputs) -> Vec<Value> {
    let spec = &cluster.spec.observability.prometheus_rule;
    let runbook = spec.runbook.as_deref().unwrap_or(RUNBOOK);
    let all = of_nodes(cluster).into_iter().chain(of_access(cluster));
    let is_enabled = |alert: &Alert| !spec.disabled_alerts.iter().any(|name| name == alert.name);
    let rules = all
        .chain(of_status(cluster))
        .chain([changes::alert(cluster)])
        .filter(is_enabled)
        .map(|alert| {
            // An AlertmanagerConfig gets only the alerts of its namespace, and aggregation drops that label.
            let own_label = if alert.name == changes::ALERT {
                "service_namespace"
            } else {
                "namespace"
            };
            let namespace = format!(r#"{{{{ or $labels.{own_label} "{}" }}}}"#, cluster.namespace);
            let mut rule = json!({
                "alert": alert.name,
                "expr": alert.expression,
                "for": alert.held,
                "labels": {
                    "severity": alert.severity,
                    "namespace": namespace,
                    "cluster_name": cluster.name,
                    "cluster_namespace": cluster.namespace,
                },
                "annotations": {
                    "summary": alert.summary,
                    "description": alert.action,
                    "runbook_url": format!("{runbook}#{}", alert.name.to_lowercase()),
                },
            });
            if alert.name == changes::ALERT {
                rule["annotations"]["dashboard_url"] = json!(changes::link(cluster, given));
            }
            rule
        });
    rules.collect()
}

/// The series `up` of the nodes. The pages of tenants are further targets on each pod, and a healthy node may refuse those.
pub(super) fn up(cluster: &Cluster) -> String {
    let others = [names::span_metrics, names::changes]
        .map(|monitor| format!("job!=\"{}/{}\"", cluster.namespace, monitor(&cluster.name)));
    format!("up{{{},{}}}", cluster.promql_matchers(), others.join(","))
}

/// Alerts on the nodes' own metrics.
fn of_nodes(cluster: &Cluster) -> Vec<Alert> {
    let of = cluster.promql_matchers();
    let interval = cluster.settings.retention.interval.duration();
    let copy_age_max = COPY_AGE_MAX.max(interval * COPY_INTERVALS_MAX).as_secs();
    let up = up(cluster);
    let of_operator = |gauge: &str| format!("max({gauge}{{{}}})", status_matchers(cluster));
    let [pods, ready_pods] = ["tracing_operator_cluster_pods", "tracing_operator_cluster_ready_pods"].map(of_operator);
    let (copied, merges_failed) = (
        format!("vivace_catalog_copied_timestamp_seconds{{{of}}}"),
        format!("vivace_compaction_merges_failed_total{{{of}}}"),
    );
    let mut alerts = vec![
        Alert {
            name: "VivaceNodeDown",
            severity: "critical",
            held: "5m",
            // A pod that has no address, because it waits for its volume or a machine, is no scrape target.
            expression: format!("{up} == 0 or ({pods} > {ready_pods} and {pods} > (count({up}) or vector(0)))"),
            summary: "A tracing node does not answer.",
            action: "kubectl tracing status names the node and shows what the operator is doing about it.",
        },
        Alert {
            name: "VivaceLogFull",
            severity: "critical",
            held: "1m",
            expression: format!("vivace_wal_full{{{of}}} > 0"),
            summary: "A node's log is full: spans are refused.",
            action: "Usually the bucket cannot be written: see condition StorageReady of the TracingCluster.",
        },
        Alert {
            name: "VivaceBlocksWaiting",
            severity: "warning",
            held: "15m",
            expression: format!("vivace_spooled_blocks{{{of}}} > 4"),
            summary: "Blocks wait on a node's disk for the bucket.",
            action: "The bucket is slow or unavailable; acknowledged spans are safe, and the log fills meanwhile.",
        },
        Alert {
            name: "VivaceSpansRefused",
            severity: "warning",
            held: "10m",
            // A sender that is refused every time backs off to one request in 30 seconds.
            expression: format!("sum by (reason) (rate(vivace_receiver_refused_requests_total{{{of}}}[5m])) > 0.02"),
            summary: "Requests with spans are refused.",
            action: "The label reason says why: raise the tenant's limits, or add nodes.",
        },
        Alert {
            name: "VivaceRetentionHeld",
            severity: "warning",
            held: "1h",
            expression: format!("vivace_retention_held{{{of}}} > 0"),
            summary: "Spans are kept for longer than they should be: a clock is wrong, or a large deletion is delayed.",
            action: "The page /status of the node says why, and what to do.",
        },
        Alert {
            name: "VivaceRetentionOverdue",
            severity: "warning",
            // After a stop of the cluster, nothing is deleted for an hour.
            held: "2h",
            expression: format!("max(vivace_retention_overdue_seconds{{{of}}}) > 0"),
            summary: "Spans are past their retention, and still in the bucket.",
            action: "Condition RetentionMet of the TracingCluster has the cause.",
        },
        Alert {
            name: "VivaceBudgetWaiting",
            severity: "warning",
            held: "15m",
            expression: format!(
                "max by (tenant) (vivace_tenant_budget_waiting{{{of}}}) > 0 or max(vivace_cluster_budget_waiting{{{of}}}) > 0"
            ),
            summary: "A size budget is exceeded and deletes nothing: it is below an hour of spans, or a large deletion is delayed.",
            action: "Condition BudgetEnforced of the TracingCluster, or of the TracingTenant that label tenant names, has the remedy.",
        },
        Alert {
            name: "VivaceHousekeepingFails",
            severity: "warning",
            held: "30m",
            // The merge of a damaged block is tried again only hourly.
            expression: format!(
                "rate(vivace_housekeeping_runs_failed_total{{{of}}}[15m]) > 0 or rate({merges_failed}[15m]) > 0 or \
                 (rate({merges_failed}[70m]) > 0 and rate({merges_failed}[70m] offset 70m) > 0)"
            ),
            summary: "Merging or deleting blocks fails.",
            action: "The node's log has the bucket's errors.",
        },
        Alert {
            name: "VivaceCertificateStale",
            severity: "warning",
            held: "5m",
            expression: format!("max by (pod, setting) (vivace_certificates_stale{{{of}}}) > 0"),
            summary: "A node cannot use its new certificate, and keeps the previous one until that expires.",
            action: "The page /status of the node says what is wrong with the files.",
        },
        Alert {
            name: "VivaceCertificateExpiring",
            severity: "warning",
            held: "1h",
            // VivaceCertificateEnds covers the nodes' own certificates, and knows when they are due for renewal.
            expression: format!(
                "max by (setting) (vivace_certificates_expiring{{{of},setting!~\"cluster.tls.*|listen.tls.certificate_file\"}}) > 0"
            ),
            summary: "A CA that the nodes trust, or their certificate for another service, expires soon or has expired.",
            action: "The page /status of a node names the file and the time.",
        },
        Alert {
            name: "VivaceCatalogCopyOld",
            severity: "warning",
            held: "10m",
            // The gauge is 0 on a node that has written no checkpoint since its start.
            expression: format!(
                "time() - max({copied} > 0) > {copy_age_max} or (max(max_over_time({copied}[{copy_age_max}s])) == 0 and \
                 max(vivace_blocks{{{of}}} offset {copy_age_max}s) > 0)"
            ),
            summary: "The catalog checkpoint in the bucket is stale: a cluster rebuilt from it would lack the later changes.",
            action: "The page /status of the leading node and its log say why the checkpoint cannot be written.",
        },
    ];
    alerts.extend(cluster.backup_age_max().map(|age_max| Alert {
        name: "VivaceBackupOld",
        severity: "warning",
        held: "15m",
        expression: format!(
            "time() - max(vivace_backup_last_success_timestamp_seconds{{{of}}}) > {}",
            age_max.as_secs()
        ),
        summary: "The newest snapshot of the backup is too old, or there is none.",
        action: "Condition BackedUp of the TracingCluster has the error of the last run.",
    }));
    if cluster.settings.span_metrics.sends() {
        alerts.push(Alert {
            name: "VivaceSpanMetricsLate",
            severity: "warning",
            held: "5m",
            expression: format!("max by (target, tenant) (vivace_span_metrics_lag_seconds{{{of}}}) > 300"),
            summary: "Metrics from spans wait on the nodes: their receiver does not accept them.",
            action: "Condition SpanMetricsWritten of the TracingCluster or TracingTenant has the receiver's error.",
        });
    }
    alerts
}

/// Alerts on authentication, if access control is on.
fn of_access(cluster: &Cluster) -> Vec<Alert> {
    if cluster.spec.auth.access_mode() == AccessMode::Open {
        return Vec::new();
    }
    let of = cluster.promql_matchers();
    let refused = format!("vivace_receiver_refused_requests_total{{{of},reason=~\"unauthenticated|forbidden\"}}");
    let losses = format!("sum(rate({refused}[5m])) > 0");
    let by_grant = format!("sum by (grant) (rate(vivace_access_requests_total{{{of},outcome=\"refused\"}}[5m])) > 0");
    vec![
        Alert {
            name: "VivaceSpansUnauthorized",
            severity: "warning",
            held: "5m",
            // Requests without a tenant are refused before a grant is looked up.
            expression: format!("({by_grant}) and on () ({losses}) or on () ({losses})"),
            summary: "Clients send spans without a valid token, and lose them: exporters do not retry such requests.",
            action: "Label grant says whose token is refused, if any grant knows it; NAME:former is one that was replaced. The nodes' log \
                     (target access) has tenant and address, their page /status/access when a grant was last used. Give that client \
                     the token of its Secret.",
        },
        Alert {
            name: "VivaceAccessStale",
            severity: "warning",
            held: "5m",
            expression: format!("vivace_access_stale{{{of}}} > 0"),
            summary: "A node cannot apply its settings: tokens that were revoked since are still accepted.",
            action: "The page /status of the node says what is wrong with its settings.",
        },
    ]
}

/// The labels of this cluster among the operator's metrics.
pub(super) fn status_matchers(cluster: &Cluster) -> String {
    format!(
        "cluster_namespace=\"{}\",cluster_name=\"{}\"",
        cluster.namespace, cluster.name
    )
}

/// Alerts on the cluster's conditions. They need Prometheus to scrape the operator, which the chart arranges.
fn of_status(cluster: &Cluster) -> Vec<Alert> {
    let of = status_matchers(cluster);
    // Two operators may be scraped, and a reason may change while the condition lasts.
    let has_condition = |condition: &str| format!("max(tracing_operator_cluster_condition{{{of},{condition}}}) > 0");
    let renew_before = cluster.spec.tls.renew_before.duration().unwrap_or_default();
    let expiry_min = EXPIRY_MIN.min(renew_before / 2).as_secs();
    let mut alerts = vec![
        Alert {
            name: "VivaceClusterStalled",
            severity: "critical",
            held: "5m",
            expression: has_condition("condition=\"Stalled\",status=\"True\""),
            summary: "The operator needs manual intervention.",
            action: "Condition Stalled of the TracingCluster says why, and ends with what to do.",
        },
        Alert {
            name: "VivaceClusterNotReady",
            severity: "warning",
            held: "30m",
            expression: has_condition("condition=\"Ready\",status!=\"True\",reason!~\"Hibernat.*|Paused\""),
            summary: "A tracing store has not been ready for half an hour.",
            action: "Condition Ready of the TracingCluster says what is missing.",
        },
        Alert {
            name: "VivaceQuorumLost",
            severity: "critical",
            held: "2m",
            expression: has_condition("condition=\"QuorumHealthy\",reason=\"NoLeader\""),
            summary: "The nodes have no leader: a majority of the voters is down.",
            action: "Bring nodes back; kubectl tracing ring shows which are missing.",
        },
        Alert {
            name: "VivaceZoneMajority",
            severity: "warning",
            held: "30m",
            expression: has_condition("condition=\"ZoneRedundant\",status=\"False\",reason!=\"SingleZone\""),
            summary: "One zone holds a majority of the copies or votes, so its loss would stop writes.",
            action: "Condition ZoneRedundant of the TracingCluster names the zone, and what keeps a node from moving.",
        },
        Alert {
            name: "VivaceCertificateEnds",
            severity: "critical",
            held: "1h",
            expression: format!(
                "min by (certificate) (tracing_operator_certificate_expiry_timestamp_seconds{{{of}}}) - time() < {expiry_min}"
            ),
            summary: "A certificate of the nodes expires soon and was not renewed; after that, other nodes or clients cannot connect.",
            action: "status.certificates of the TracingCluster names it; spec.tls and spec.clientTls name its issuer.",
        },
    ];
    alerts.extend(cluster.scanners.as_ref().map(|_| Alert {
        name: "VivaceScannersDown",
        severity: "warning",
        held: "10m",
        expression: has_condition("condition=\"ScannersReady\",reason=~\"NoScanner|NoCertificate|NotCreated\""),
        summary: "No scanner can serve, so large queries are slow or fail.",
        action: "Condition ScannersReady of the TracingCluster has the cause.",
    }));
    alerts
}

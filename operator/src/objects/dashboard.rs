//! The Grafana dashboard that monitors a cluster.

use serde_json::{Value, json};

use crate::cluster::Cluster;

/// The routes that receive spans. Those of Zipkin and Jaeger also begin with `/api/`.
const INGEST_ROUTES: &str =
    "/v1/traces|.*TraceService/Export|/api/v[12]/spans|.*SpanService/Report|/api/traces|.*/PostSpans|/TraceSegments";
/// The query APIs: Tempo's, its streaming calls, Jaeger's and Zipkin's.
const QUERY_ROUTES: &str = "/api/.*|/tempopb.StreamingQuerier/.*|/jaeger/|/zipkin/";
/// Their routes that read no spans.
const STATUS_ROUTES: &str = "/api/(echo|openapi.json|sign-in.*|status/.*)";

/// Title, unit, and query; `$of` stands for the labels that select this cluster's nodes.
const PANELS: &[(&str, &str, &str)] = &[
    (
        "Spans taken, by tenant",
        "cps",
        "sum by (tenant) (rate(vivace_receiver_accepted_spans_total{$of}[$__rate_interval]))",
    ),
    (
        "OTLP bytes taken, by node",
        "Bps",
        "sum by (pod) (rate(vivace_receiver_bytes_total{$of}[$__rate_interval]))",
    ),
    (
        "Requests refused, by reason",
        "reqps",
        "sum by (reason) (rate(vivace_receiver_refused_requests_total{$of}[$__rate_interval]))",
    ),
    (
        "Time to acknowledge, 99th percentile",
        "s",
        "histogram_quantile(0.99, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{$of,route=~\"$ingest\"}[$__rate_interval])))",
    ),
    (
        "Time to answer, 95th percentile",
        "s",
        "histogram_quantile(0.95, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{$of,route=~\"$queries\",route!~\"$ingest|$status\"}[$__rate_interval])))",
    ),
    ("Live spans, by node", "short", "sum by (pod) (vivace_live_spans{$of})"),
    ("Live bytes, by node", "bytes", "sum by (pod) (vivace_live_bytes{$of})"),
    (
        "Blocks that wait for the bucket",
        "short",
        "sum by (pod) (vivace_spooled_blocks{$of})",
    ),
    (
        "Blocks that could be merged",
        "short",
        "sum by (pod) (vivace_compaction_outstanding_blocks{$of})",
    ),
    (
        "Objects deleted by retention",
        "ops",
        "sum by (pod) (rate(vivace_objects_deleted_total{$of}[$__rate_interval]))",
    ),
    // A former leader's series overlap with its successor's for a moment, so these take the maximum.
    (
        "Stored bytes, by tenant",
        "bytes",
        "max by (tenant) (vivace_tenant_stored_bytes{$of})",
    ),
    (
        "Stored spans, by tenant",
        "short",
        "max by (tenant) (vivace_tenant_stored_spans{$of})",
    ),
    (
        "Growth a day, by tenant",
        "bytes",
        "max by (tenant) (vivace_tenant_daily_growth_bytes{$of})",
    ),
    (
        "Size at which a tenant levels off",
        "bytes",
        "max by (tenant) (vivace_tenant_plateau_bytes{$of})",
    ),
    (
        "Age of the oldest span, by tenant",
        "s",
        "time() - max by (tenant) (vivace_tenant_oldest_span_timestamp_seconds{$of})",
    ),
    (
        "The bucket, its stored part and its budget",
        "bytes",
        "max by (__name__) ({__name__=~\"vivace_cluster_bucket_bytes|vivace_cluster_stored_bytes|vivace_cluster_budget_bytes\",$of})",
    ),
    (
        "CPU, by node",
        "short",
        "sum by (pod) (rate(container_cpu_usage_seconds_total{$of,container=\"node\"}[$__rate_interval]))",
    ),
    (
        "Memory, by node",
        "bytes",
        "sum by (pod) (container_memory_working_set_bytes{$of,container=\"node\"})",
    ),
];

/// The panels of a cluster with scanners; `$cluster` stands for the labels of this cluster among the operator's metrics.
const SCANNER_PANELS: &[(&str, &str, &str)] = &[
    (
        "Cores that queries want from scanners",
        "short",
        "sum(vivace_scanner_cores_wanted{$of})",
    ),
    (
        "Scanners, desired and ready",
        "short",
        "max by (state) (tracing_operator_cluster_scanners{$cluster})",
    ),
];

/// The dashboard as Grafana imports it.
pub(super) fn json(cluster: &Cluster) -> String {
    let of = cluster.promql_matchers();
    let panels: Vec<Value> = PANELS
        .iter()
        .chain(cluster.scanners.iter().flat_map(|_| SCANNER_PANELS))
        .enumerate()
        .map(|(index, (title, unit, query))| {
            let query = query
                .replace("$ingest", INGEST_ROUTES)
                .replace("$queries", QUERY_ROUTES)
                .replace("$cluster", &super::monitoring::status_matchers(cluster))
                .replace("$status", STATUS_ROUTES);
            json!({
                "id": index + 1,
                "type": "timeseries",
                "title": title,
                "datasource": {"type": "prometheus", "uid": "${datasource}"},
                "gridPos": {"h": 8, "w": 12, "x": (index % 2) * 12, "y": index / 2 * 8},
                "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
                "targets": [{"refId": "A", "expr": query.replace("$of", &of)}],
            })
        })
        .collect();
    let uid = super::grafana::uid(&cluster.namespace, &cluster.name, Some("dashboard"));
    let dashboard = json!({
        "uid": uid,
        "title": format!("Vivace {}/{}", cluster.namespace, cluster.name),
        "tags": ["vivace", "tracing"],
        "schemaVersion": 39,
        "editable": false,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Metrics"}]},
        "panels": panels,
    });
    dashboard.to_string()
}

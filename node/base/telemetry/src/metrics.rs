//! The Prometheus metrics of the node's listeners; other components register theirs in the same registry.
//!
//! Owns [`Metrics`]. Names follow Tempo's where Tempo has an equivalent, with `vivace_` for `tempo_`. Invariant: every
//! label has a fixed set of values, except `tenant`, whose series go with their tenant, and `grant`, which is
//! bounded by the settings.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry, Unit};

use crate::ingest_stats::IngestStats;
use crate::refusals::Refusals;
use crate::tenant_counters::{TenantCounters, TenantLabels};
use api_error::IngestOutcome;
use api_error::Kind;

/// A counter without labels.
pub type Count = Counter<u64, AtomicU64>;

/// Labels of a request to the query API or a receiver.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    /// The route's pattern, never the path.
    pub route: &'static str,
    pub method: &'static str,
    pub status_code: u16,
}

/// Labels of a receiver's accepted and refused traffic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReceiverLabels {
    pub transport: &'static str,
    pub tenant: String,
}

/// Labels of dropped datagrams.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct DatagramLabels {
    pub transport: &'static str,
    pub reason: &'static str,
}

/// Labels of a client port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PortLabels {
    pub port: &'static str,
}

/// Labels of refused requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReasonLabels {
    pub reason: &'static str,
}

/// Labels of requests that needed a credential.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct AccessLabels {
    /// Empty if the credential matches no grant.
    pub grant: String,
    pub outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RedactionLabels {
    pub rule: String,
    pub tenant: String,
}

/// Labels of certificates.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CertificateLabels {
    /// The setting that names the certificate files.
    pub setting: &'static str,
}

/// Labels of refused spans and of truncations.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct DiscardLabels {
    pub reason: &'static str,
    pub tenant: String,
}

impl TenantLabels for ReceiverLabels {
    fn tenant(&self) -> &str {
        &self.tenant
    }
}

impl TenantLabels for RedactionLabels {
    fn tenant(&self) -> &str {
        &self.tenant
    }
}

impl TenantLabels for DiscardLabels {
    fn tenant(&self) -> &str {
        &self.tenant
    }
}

/// Totals of acknowledged traffic since startup.
#[derive(Debug, Default)]
pub struct AcknowledgedTotals {
    pub requests: AtomicU64,
    pub spans: AtomicU64,
    pub bytes: AtomicU64,
}

/// The metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    declared: Vec<Declared>,
    pub request_duration: Family<RequestLabels, Histogram>,
    /// Decompressed OTLP bytes of acknowledged requests.
    pub received_bytes: TenantCounters<ReceiverLabels>,
    /// Spans of acknowledged requests, refused ones not counted.
    pub received_spans: TenantCounters<ReceiverLabels>,
    /// The accepted spans that sampling at ingestion has dropped.
    pub sampled_out_spans: TenantCounters<ReceiverLabels>,
    /// Spans of acknowledged requests that were rejected.
    pub discarded_spans: TenantCounters<DiscardLabels>,
    pub dropped_log_records: TenantCounters<DiscardLabels>,
    /// Attributes, events, links, keys and values that were dropped or truncated in accepted spans.
    pub cut: TenantCounters<DiscardLabels>,
    /// [`Metrics::received_bytes`] and [`Metrics::received_spans`] of all transports and tenants, and their requests,
    /// from which the admin API derives rates. Spans that were sampled out are little load, and do not count.
    pub acknowledged: AcknowledgedTotals,
    /// Ingest statistics by tenant, with times and messages, for the status page.
    pub ingest_stats: IngestStats,
    /// Requests that were refused because the node is overloaded, not because a tenant is over its limit.
    pub shed_requests: AtomicU64,
    pub refusals: Refusals,
    /// Queries that wait for their turn.
    pub queued_queries: Gauge,
    /// The queued queries that only the node's limit holds back, for the load signals.
    pub queries_waiting_for_node: Gauge,
    /// When the object store was last checked, in Unix seconds; 0: never.
    pub store_probed_unix: AtomicI64,
    /// Requests that were not acknowledged.
    pub refused_requests: Family<ReasonLabels, Count>,
    /// Counted unless access is open.
    pub access_requests: Family<AccessLabels, Count>,
    pub redactions: TenantCounters<RedactionLabels>,
    pub plaintext_requests: Family<PortLabels, Count>,
    pub access_open: Gauge,
    pub access_stale: Gauge,
    pub certificates_stale: Family<CertificateLabels, Gauge>,
    pub certificate_expiry: Family<CertificateLabels, Gauge>,
    pub certificates_expiring: Family<CertificateLabels, Gauge>,
    pub dropped_datagrams: Family<DatagramLabels, Count>,
    pub refused_connections: Count,
    pub open_connections: Gauge,
    pub in_flight_bytes: Gauge,
    pub dropped_log_lines: Count,
    /// Failed flush attempts of shards; each is retried.
    pub failed_flushes: Count,
    /// Row groups scanned for queries that other nodes coordinate.
    pub row_groups_for_others: Count,
    /// Scans of this node's live spans that other nodes requested.
    pub live_scans_for_others: Count,
    /// Bytes of the requests and results of live scans, counted by the coordinating node.
    pub live_scan_bytes: Count,
    /// Bytes of the scans that this node has sent to scanners, and of their results.
    pub scanner_bytes: Count,
    /// Bytes of log entries that queries copied from other nodes.
    pub mirrored_bytes: Count,
}

/// 1 ms to 32 s; an ack takes some milliseconds, a query up to its timeout.
fn duration_buckets() -> Histogram {
    Histogram::new((0..16).map(|power| 0.001 * f64::from(1_u32 << power)))
}

/// The name, type and help text of a metric.
type Declared = (&'static str, MetricType, &'static str);

/// Creates metrics and registers them in the same step.
struct Registrar(Registry, Vec<Declared>);

impl Registrar {
    fn add<M: Metric + Default + Clone>(&mut self, name: &'static str, help: &'static str) -> M {
        let metric = M::default();
        self.1.push((name, metric.metric_type(), help));
        self.0.register(name, help, metric.clone());
        metric
    }
}

/// Encodes metrics that a collector reads at scrape time, each given as name, help and value.
pub fn encode_values(
    encoder: &mut DescriptorEncoder<'_>,
    gauges: &[(&str, &str, u64)],
    counters: &[(&str, &str, u64)],
) -> std::fmt::Result {
    for &(name, help, value) in gauges {
        let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
    }
    for &(name, help, value) in counters {
        let counter = ConstCounter::new(value);
        counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)?;
    }
    Ok(())
}

impl Metrics {
    pub fn new() -> Arc<Self> {
        let mut registry = Registry::with_prefix("vivace");
        let request_duration = Family::<RequestLabels, Histogram>::new_with_constructor(duration_buckets);
        let help = "Time from the request's headers to the response's headers, or to the end of a streamed query";
        registry.register_with_unit("request_duration", help, Unit::Seconds, request_duration.clone());
        let help = "Own log lines lost because stderr was not read in time, or refused them";
        registry.register("log_lines_lost", help, crate::output::STDERR.lost());
        let help = "Lines of the query log lost because stdout was not read in time, or refused them";
        registry.register("query_log_lines_lost", help, crate::output::STDOUT.lost());
        let mut registry = Registrar(registry, Vec::new());
        let metrics = Self {
            request_duration,
            received_bytes: registry.add("receiver_bytes", "Decompressed OTLP bytes of acknowledged requests"),
            received_spans: registry.add("receiver_accepted_spans", "Spans acknowledged"),
            sampled_out_spans: registry.add("receiver_sampled_out_spans", "Acknowledged spans that sampling at ingestion has dropped"),
            discarded_spans: registry.add("discarded_spans", "Spans named in partial_success as refused, by reason"),
            dropped_log_records: registry.add("receiver_dropped_log_records", "OTLP log records that are no event or exception of a span, by reason"),
            cut: registry.add("receiver_cut", "Parts of accepted spans that were cut, left out or repaired, by kind"),
            refused_requests: registry.add("receiver_refused_requests", "Ingest requests not acknowledged, by reason"),
            dropped_datagrams: registry.add("receiver_dropped_datagrams", "UDP datagrams whose spans were not stored, by transport and reason"),
            access_requests: registry.add("access_requests", "Requests checked by access control, by grant and outcome: allowed, refused or would_refuse"),
            redactions: registry.add("redactions", "Values that a rule of redact has dropped, hashed or replaced, by rule and tenant"),
            plaintext_requests: registry.add("plaintext_requests", "Requests without TLS, by client port. Readiness and liveness probes do not count"),
            access_open: registry.add("access_open", "1 while other machines reach ports that ask for no credential"),
            access_stale: registry.add("access_stale", "1 while the settings cannot be applied and a former access policy is in force"),
            certificates_stale: registry.add("certificates_stale", "1 while new certificates cannot be used and the former ones are in effect, by the setting that names them"),
            certificate_expiry: registry.add("certificate_expiry_timestamp_seconds", "When the next certificate in use expires, by the setting that names its file"),
            certificates_expiring: registry.add("certificates_expiring", "1 while a certificate in use expires soon or has expired, by the setting that names its file"),
            refused_connections: registry.add("connections_refused", "Connections closed because of connections_max or the limit on open files"),
            open_connections: registry.add("connections_open", "Connections open on all ports"),
            in_flight_bytes: registry.add("receiver_in_flight_bytes", "Bytes of requests received and not answered"),
            dropped_log_lines: registry.add("log_lines_dropped", "Own log lines dropped because they repeated too often"),
            failed_flushes: registry.add("failed_flushes", "Rounds of a shard's flush that ended in an error; each is tried again, and the log keeps the spans"),
            row_groups_for_others: registry.add("row_groups_for_others", "Row groups scanned for queries that other nodes coordinate"),
            live_scans_for_others: registry.add("live_scans_for_others", "Scans of live spans for queries that other nodes coordinate"),
            live_scan_bytes: registry.add("live_scan_bytes", "Bytes of requests to, and results from, nodes that scanned their live spans for queries here"),
            scanner_bytes: registry.add("scanner_bytes", "Bytes of requests to, and results from, scanners"),
            mirrored_bytes: registry.add("mirrored_bytes", "Bytes of live spans copied from other nodes for queries here"),
            acknowledged: AcknowledgedTotals::default(),
            ingest_stats: IngestStats::default(),
            shed_requests: AtomicU64::new(0),
            refusals: Refusals::default(),
            queued_queries: registry.add("queries_queued", "Queries that wait behind the limit of their tenant or of the node"),
            queries_waiting_for_node: Gauge::default(),
            store_probed_unix: AtomicI64::new(0),
            registry: Mutex::new(registry.0),
            declared: registry.1,
        };
        let build = Info::new(vec![("version", crate::VERSION), ("revision", crate::revision())]);
        metrics.register(|registry| registry.register("build", "Version and revision of the program", build));
        Arc::new(metrics)
    }

    /// The metrics of this struct, for the manual: a scrape leaves out a family that has no sample.
    pub fn declared(&self) -> &[Declared] {
        &self.declared
    }

    /// Lets another component add its metrics, under `vivace_`.
    pub fn register(&self, add: impl FnOnce(&mut Registry)) {
        add(&mut self.registry.lock());
    }

    /// The registry as OpenMetrics text.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // Writing into a String cannot fail; if another component's metric fails to encode, the text is truncated.
        let _ = prometheus_client::encoding::text::encode(&mut text, &self.registry.lock());
        text
    }

    pub fn count_acknowledged(
        &self,
        transport: &'static str,
        tenant: &TenantId,
        bytes: usize,
        outcome: &IngestOutcome,
    ) {
        let labels = ReceiverLabels {
            transport,
            tenant: tenant.to_string(),
        };
        self.acknowledged.requests.fetch_add(1, Ordering::Relaxed);
        let kept_spans = outcome.accepted_spans - outcome.sampled_out_spans;
        self.acknowledged.spans.fetch_add(kept_spans, Ordering::Relaxed);
        let kept_bytes = bytes as u64 - outcome.sampled_out_bytes;
        self.acknowledged.bytes.fetch_add(kept_bytes, Ordering::Relaxed);
        if outcome.sampled_out_spans > 0 {
            self.sampled_out_spans.add(&labels, outcome.sampled_out_spans);
        }
        self.received_bytes.add(&labels, bytes as u64);
        self.received_spans.add(&labels, outcome.accepted_spans);
        self.count_left_out(tenant, &outcome.reasons, &outcome.cut);
    }

    /// Counts spans, and parts of spans, that were not stored, by reason.
    pub fn count_left_out(&self, tenant: &TenantId, spans: &[(&'static str, u64)], parts: &[(&'static str, u64)]) {
        count_by_reason(&self.discarded_spans, tenant, spans);
        count_by_reason(&self.cut, tenant, parts);
    }

    pub fn count_dropped_log_records(&self, tenant: &TenantId, records: &[(&'static str, u64)]) {
        count_by_reason(&self.dropped_log_records, tenant, records);
    }

    /// Removes the series of the tenants that `keep` rejects.
    pub fn retain_tenants(&self, keep: impl Fn(&str) -> bool) {
        self.received_bytes.retain(&keep);
        self.received_spans.retain(&keep);
        self.sampled_out_spans.retain(&keep);
        self.discarded_spans.retain(&keep);
        self.dropped_log_records.retain(&keep);
        self.cut.retain(&keep);
        self.redactions.retain(&keep);
    }

    pub fn count_refused(&self, kind: Kind) {
        self.refused_requests
            .get_or_create(&ReasonLabels { reason: kind.label() })
            .inc();
    }
}

fn count_by_reason(family: &TenantCounters<DiscardLabels>, tenant: &TenantId, counts: &[(&'static str, u64)]) {
    for (reason, count) in counts {
        let labels = DiscardLabels {
            reason,
            tenant: tenant.to_string(),
        };
        family.add(&labels, *count);
    }
}

//! The fuzz target, shared by the fuzzer (`fuzz/`) and the test that replays its corpus. Counts arbitrary bytes as a
//! span and its resource.

use std::sync::LazyLock;
use std::time::Duration;

use model::SpanTable;

use crate::{Memory, Now, Options, ShardKey, TableCache, TenantCounters, Value};

/// Enables every feature that reads a span's strings.
const SETTINGS: &str = "
span_metrics:
  remote_write: [{url: 'http://localhost/'}]
  defaults:
    processors: [span-metrics, service-graphs, service-graphs-connection-info, host-info]
    histograms: both
    span_names: patterns
    late_max: 1d
    span_metrics:
      dimensions: [a, b.c]
      dimension_mappings: [{name: both, source_labels: [a, b.c], join: '-'}]
      intrinsic_dimensions: {status_message: true}
      enable_target_info: true
      span_multiplier_key: weight
      filter_policies: [{exclude: {match_type: regex, attributes: [{key: span.a, value: '^x+$'}]}}]
    service_graphs: {dimensions: [a], enable_messaging_system_latency_histogram: true}
";

static OPTIONS: LazyLock<Options> = LazyLock::new(|| {
    let settings = settings::parse(SETTINGS).expect("the settings are valid");
    Options::of(&settings.span_metrics, "").expect("the settings enable a processor")
});

/// The first byte is the length of the resource. A storable span must be counted and yield valid series.
pub fn metrics_of_span(bytes: &[u8]) {
    let Some((length, rest)) = bytes.split_first() else {
        return;
    };
    let (resource, span) = rest.split_at(rest.len().min(usize::from(*length)));
    let mut table = SpanTable::new();
    let resource = table.intern_resource(Some(resource), b"");
    if table.append(resource, 0, span).is_err() {
        return;
    }
    let now = Now {
        unix_ms: table.max_end_unix_nanos() / 1_000_000,
        monotonic: Duration::from_secs(60),
    };
    let mut counters = TenantCounters::new(OPTIONS.clone(), Memory::new(usize::MAX));
    let mut cache = TableCache::default();
    counters.count(ShardKey(0), &table, 0..1, &mut cache, now.monotonic, now);
    counters.end();
    let later = Now {
        monotonic: Duration::from_secs(120),
        ..now
    };
    for series in counters.collect(later) {
        let labels: Vec<_> = series.labels.iter().collect();
        assert!(labels.is_sorted_by(|left, right| left.0 < right.0));
        assert!(labels.iter().all(|(name, value)| !name.is_empty() && !value.is_empty()));
        assert!(labels.iter().all(|(name, _)| !["__name__", "le"].contains(name)));
        match series.value {
            Value::Counter(value) | Value::Gauge(value) => assert!(value.is_finite() && value >= 0.0),
            Value::Histogram(histogram) => assert!(histogram.counts.iter().sum::<f64>() >= 1.0),
            Value::Native(histogram) => assert!(histogram.zero > 0.0 || !histogram.buckets.is_empty()),
        }
    }
}

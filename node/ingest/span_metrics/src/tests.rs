//! Tests of a tenant's counters, on an example trace and against a naive count.

mod edges;
mod queues;
mod rows;
mod tokens;

use std::collections::BTreeMap;
use std::time::Duration;

use model::otlp::{SpanParts, write_span};
use model::table::write_attribute;
use model::weight::{ONE, of_trace_state};
use model::{SpanTable, Value as Attribute, ValueRef, value};
use proptest::prelude::*;
use settings::Period;
use settings::span_metrics::processors::Processor;
use settings::span_metrics::{GeneratorSettings, HistogramKind};

use self::rows::append;
use crate::{Memory, Now, Options, Series, ShardKey, TableCache, TenantCounters, Value};

const MS: u64 = 1_000_000;
const START: u64 = 1_700_000_000_000 * MS;

/// A test span; times in milliseconds.
#[derive(Debug, Clone, Default)]
struct Span {
    service: &'static str,
    name: String,
    kind: u8,
    id: u8,
    parent: u8,
    start: u64,
    duration: i64,
    is_error: bool,
    /// The ids of linked spans.
    links: Vec<u8>,
    trace_state: &'static str,
    attributes: Vec<(&'static str, Attribute)>,
}

const SERVER: u8 = 2;
const CLIENT: u8 = 3;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;

fn span(id: u8, parent: u8, service: &'static str, name: &str, kind: u8, start: u64, duration: i64) -> Span {
    Span {
        service,
        name: name.to_owned(),
        kind,
        id,
        parent,
        start,
        duration,
        ..Span::default()
    }
}

fn text(text: &str) -> Attribute {
    Attribute::String(text.to_owned())
}

fn example_trace() -> Vec<Span> {
    let database = Span {
        is_error: true,
        attributes: vec![("db.name", text("items")), ("db.system", text("postgresql"))],
        ..span(4, 3, "stock", "SELECT", CLIENT, 15, 10)
    };
    let charge = Span {
        attributes: vec![("peer.service", text("bank"))],
        ..span(7, 1, "shop", "charge", CLIENT, 60, 20)
    };
    vec![
        span(1, 0, "shop", "GET /cart", SERVER, 0, 100),
        span(2, 1, "shop", "GET stock", CLIENT, 5, 40),
        span(3, 2, "stock", "GET /stock", SERVER, 10, 30),
        database,
        span(5, 1, "shop", "publish", PRODUCER, 48, 2),
        span(6, 5, "mail", "consume", CONSUMER, 1050, 5),
        charge,
    ]
}

/// `seconds` after the trace began.
fn at(seconds: u64) -> Now {
    Now {
        unix_ms: START / MS + seconds * 1000,
        monotonic: Duration::from_secs(1000 + seconds),
    }
}

const SHARD: ShardKey = ShardKey(1);

/// Defaults with these processors.
fn options(processors: &[Processor]) -> Options {
    Options {
        interval: Duration::from_secs(15),
        generator: GeneratorSettings {
            processors: Some(processors.to_vec()),
            ..GeneratorSettings::default()
        },
    }
}

fn span_options() -> Options {
    options(&[Processor::SpanMetrics])
}

struct Fixture {
    counters: TenantCounters,
}

impl Fixture {
    fn new(options: Options) -> Self {
        let counters = TenantCounters::new(options, Memory::new(usize::MAX));
        Self { counters }
    }

    fn send(&mut self, spans: &[Span], now: Now) {
        let mut table = SpanTable::new();
        spans.iter().for_each(|span| append(&mut table, span));
        let (mut cache, rows) = (TableCache::default(), 0..table.len() as u32);
        self.counters.count(SHARD, &table, rows, &mut cache, now.monotonic, now);
    }

    /// Counters of a metric by the values of these labels.
    fn counters(&mut self, name: &str, labels: &[&str], now: Now) -> BTreeMap<String, f64> {
        let series = self.counters.collect(now);
        let of_name = series.iter().filter(|series| &*series.name == name);
        let actual = of_name.map(|series| match series.value {
            Value::Counter(value) | Value::Gauge(value) => (key(series, labels), value),
            ref other => panic!("{other:?}"),
        });
        actual.collect()
    }
}

fn key(series: &Series, labels: &[&str]) -> String {
    let values: Vec<&str> = labels
        .iter()
        .map(|name| series.labels.get(name).unwrap_or("-"))
        .collect();
    values.join(" | ")
}

fn by_key<const N: usize>(rows: [(&str, f64); N]) -> BTreeMap<String, f64> {
    rows.map(|(key, value)| (key.to_owned(), value)).into()
}

const CALLS: &str = "traces_spanmetrics_calls_total";

#[test]
fn every_operation_has_its_series() {
    let mut fixture = Fixture::new(span_options());
    fixture.send(&example_trace(), at(2));
    let labels = ["service", "span_name", "span_kind", "status_code"];
    let first = fixture.counters(CALLS, &labels, at(2));
    assert!(
        first.len() == 7 && first.values().all(|value| *value == 0.0),
        "{first:?}"
    );
    let expected = by_key([
        ("mail | consume | SPAN_KIND_CONSUMER | STATUS_CODE_UNSET", 1.0),
        ("shop | GET /cart | SPAN_KIND_SERVER | STATUS_CODE_UNSET", 1.0),
        ("shop | GET stock | SPAN_KIND_CLIENT | STATUS_CODE_UNSET", 1.0),
        ("shop | charge | SPAN_KIND_CLIENT | STATUS_CODE_UNSET", 1.0),
        ("shop | publish | SPAN_KIND_PRODUCER | STATUS_CODE_UNSET", 1.0),
        ("stock | GET /stock | SPAN_KIND_SERVER | STATUS_CODE_UNSET", 1.0),
        ("stock | SELECT | SPAN_KIND_CLIENT | STATUS_CODE_ERROR", 1.0),
    ]);
    assert_eq!(fixture.counters(CALLS, &labels, at(17)), expected);
    let series = fixture.counters.collect(at(17));
    let latency = series.iter().find(|series| {
        &*series.name == "traces_spanmetrics_latency" && series.labels.get("span_name") == Some("GET stock")
    });
    let Value::Histogram(latency) = &latency.unwrap().value else {
        panic!("{latency:?}")
    };
    // 40 ms: above 0.032, not above 0.064.
    let bucket = latency.bounds.iter().position(|bound| *bound == 0.064).unwrap();
    let mut counts = vec![0.0; 15];
    counts[bucket] = 1.0;
    assert_eq!((&latency.counts, latency.sum), (&counts, 0.04));
    let exemplar = latency.exemplar.unwrap();
    assert_eq!((exemplar.trace_id.0, exemplar.value), ([1; 16], 0.04));
}

#[test]
fn spans_are_weighted_by_their_sampling_probability() {
    for (trace_state, weight) in [
        ("ot=th:c", 4.0),
        ("ot=th:8", 2.0),
        ("ot=th:0", 1.0),
        ("vivace=span:0.1", 10.0),
        ("vivace=span:0.1,ot=th:c", 4.0),
        ("vivace=trace:0.1", 1.0),
    ] {
        let mut options = span_options();
        options.generator.span_metrics.span_multiplier_key = "sampled".to_owned();
        let mut fixture = Fixture::new(options);
        let sampled = Span {
            trace_state,
            ..span(1, 0, "shop", "a", SERVER, 0, 500)
        };
        let mut table = SpanTable::new();
        append(&mut table, &sampled);
        fixture.send(&[sampled], at(1));
        fixture.counters.end();
        assert_eq!(
            fixture.counters(CALLS, &[], at(1)),
            by_key([("", weight)]),
            "{trace_state}"
        );
        let size = fixture.counters("traces_spanmetrics_size_total", &[], at(1));
        assert_eq!(size, by_key([("", table.otlp_bytes() as f64)]));
        let series = fixture.counters.collect(at(1));
        let sums = series.iter().filter_map(|series| match &series.value {
            Value::Histogram(histogram) => Some(histogram.sum),
            _ => None,
        });
        assert_eq!(sums.collect::<Vec<_>>(), [weight * 0.5]);
    }
}

#[test]
fn spans_over_the_cardinality_limit_are_counted_in_the_overflow_set() {
    let mut options = span_options();
    options.generator.label_sets_max = 100;
    let mut fixture = Fixture::new(options);
    let spans: Vec<Span> = (0..1500)
        .map(|n| span(1, 0, "shop", &format!("op {}", n % 150), SERVER, 0, 1))
        .collect();
    spans.chunks(400).for_each(|spans| fixture.send(spans, at(1)));
    fixture.counters.end();
    let calls = fixture.counters(CALLS, &["metric_overflow", "service", "span_name"], at(1));
    assert_eq!(calls.len(), 101);
    assert_eq!(calls["true | shop | -"], 500.0);
    assert_eq!(calls.values().sum::<f64>(), 1500.0);
    let gauge = fixture.counters("traces_spanmetrics_overflow_label_sets", &["service"], at(1));
    assert_eq!(gauge, by_key([("shop", 50.0)]));
}

/// Span names with ids must not make the page too large to scrape, even under the default limits.
#[test]
fn label_sets_over_the_page_budget_overflow() {
    let mut fixture = Fixture::new(span_options());
    let long = "x".repeat(2000);
    let spans: Vec<Span> = (0..2000)
        .map(|n| span(1, 0, "shop", &format!("{n} {long}"), SERVER, 0, 1))
        .collect();
    spans.chunks(500).for_each(|spans| fixture.send(spans, at(1)));
    fixture.counters.end();
    let calls = fixture.counters(CALLS, &["metric_overflow", "service", "span_name"], at(1));
    assert_eq!(calls.values().sum::<f64>(), 2000.0);
    let overflow = calls["true | shop | -"];
    assert_eq!(calls.len() as f64 - 1.0, 2000.0 - overflow);
    // Each label set takes 19 lines.
    let bytes = (calls.len() - 1) * 19 * long.len();
    assert!((40 << 20..56 << 20).contains(&bytes), "{bytes} bytes of names");
    // The service graph has a separate budget.
    let mut options = options(&[Processor::SpanMetrics, Processor::ServiceGraphs]);
    options.interval = Duration::from_secs(1);
    let mut both = Fixture::new(options);
    spans.chunks(500).for_each(|spans| both.send(spans, at(1)));
    both.send(&[span(2, 0, "stock", "a", SERVER, 0, 1)], at(1));
    both.counters.end();
    let edges = both.counters("traces_service_graph_request_total", &["client", "server"], at(1));
    assert_eq!(edges, by_key([("user | shop", 2000.0), ("user | stock", 1.0)]));
    // Other services have their own overflow set.
    fixture.send(&[span(2, 0, "stock", &long, SERVER, 0, 1)], at(1));
    let calls = fixture.counters(CALLS, &["metric_overflow", "service"], at(1));
    assert_eq!(calls["true | stock"], 1.0);
}

#[test]
fn late_and_future_spans_are_not_counted() {
    let mut options = span_options();
    options.generator.stale_after = Period::days(1);
    let mut fixture = Fixture::new(options);
    let root = span(1, 0, "shop", "a", SERVER, 0, 0);
    fixture.send(std::slice::from_ref(&root), at(45));
    fixture.send(std::slice::from_ref(&root), at(2 * 3600));
    // The clock of this span's sender is ahead.
    let ahead = span(1, 0, "shop", "a", SERVER, 4 * 3_600_000, 0);
    fixture.send(&[ahead], at(2 * 3600));
    fixture.counters.end();
    assert_eq!(fixture.counters(CALLS, &[], at(45)), by_key([("", 1.0)]));
    assert_eq!(fixture.counters.late_spans(), 2);
}

#[test]
fn an_idle_series_expires_and_restarts_at_zero() {
    let mut options = span_options();
    options.generator.stale_after = Period::secs(60);
    let mut fixture = Fixture::new(options);
    let root = span(1, 0, "shop", "a", SERVER, 0, 0);
    fixture.send(&vec![root.clone(); 3], at(0));
    let expected = [(0, Some(0.0)), (15, Some(3.0)), (59, Some(3.0)), (75, None)];
    for (seconds, value) in expected {
        let value: Vec<f64> = value.into_iter().collect();
        let actual: Vec<f64> = fixture.counters(CALLS, &[], at(seconds)).into_values().collect();
        assert_eq!(actual, value, "{seconds} s");
    }
    fixture.send(&vec![root; 5], at(100));
    for (seconds, value) in [(105, 0.0), (120, 5.0)] {
        assert_eq!(fixture.counters(CALLS, &[], at(seconds)), by_key([("", value)]));
    }
}

#[test]
fn changed_options_keep_the_counts() {
    let mut fixture = Fixture::new(span_options());
    fixture.send(&example_trace(), at(1));
    let mut options = span_options();
    options.generator.stale_after = Period::secs(100);
    fixture.counters.set_options(options.clone(), at(1));
    fixture.send(&example_trace(), at(1));
    fixture.counters.end();
    assert!(
        fixture
            .counters(CALLS, &["span_name"], at(1))
            .values()
            .all(|calls| *calls == 2.0)
    );
    // Changing the buckets resets the histograms, and no other series.
    options.generator.span_metrics.histogram_buckets = vec![1.0];
    fixture.counters.set_options(options, at(2));
    fixture.send(&example_trace(), at(2));
    for series in fixture.counters.collect(at(2)) {
        let (spans, second) = match &series.value {
            Value::Histogram(histogram) => (histogram.counts.iter().sum(), 2),
            Value::Counter(calls) if &*series.name == CALLS => (*calls, 1),
            _ => continue,
        };
        let expected = if second == 1 { 3.0 } else { 1.0 };
        assert_eq!(
            (spans, series.started_ms),
            (expected, at(second).unix_ms - 1),
            "{series:?}"
        );
    }
}

/// Observations of each histogram, over all label sets.
fn observations(fixture: &mut Fixture, now: Now) -> BTreeMap<String, f64> {
    let mut observations = BTreeMap::new();
    for series in fixture.counters.collect(now) {
        if let Value::Histogram(histogram) = series.value {
            *observations.entry(series.name.to_string()).or_default() += histogram.counts.iter().sum::<f64>();
        }
    }
    observations
}

/// Like a new series, so that `increase()` includes their first increments.
#[test]
fn changed_buckets_restart_with_an_interval_of_zeros() {
    let mut options = options(&[Processor::SpanMetrics, Processor::ServiceGraphs]);
    options
        .generator
        .service_graphs
        .enable_messaging_system_latency_histogram = true;
    let mut fixture = Fixture::new(options.clone());
    fixture.send(&example_trace(), at(0));
    for seconds in [0, 15] {
        fixture.counters.collect(at(seconds));
    }
    let of_one_trace = observations(&mut fixture, at(30));
    assert_eq!(of_one_trace.len(), 4);
    assert!(of_one_trace.values().all(|observations| *observations > 0.0));
    options.generator.span_metrics.histogram_buckets = vec![1.0];
    options.generator.service_graphs.histogram_buckets = vec![1.0];
    fixture.counters.set_options(options, at(40));
    let zeros = observations(&mut fixture, at(40));
    assert_eq!(zeros.len(), 4);
    assert!(zeros.values().all(|observations| *observations == 0.0), "{zeros:?}");
    fixture.send(&example_trace(), at(41));
    assert_eq!(observations(&mut fixture, at(56)), of_one_trace);
}

/// Parses options from the YAML of the settings.
fn settings_of(text: &str) -> Options {
    let settings = settings::parse(&format!("span_metrics: {{defaults: {{{text}}}}}")).unwrap();
    Options::of(&settings.span_metrics, "acme").unwrap()
}

#[test]
fn dimensions_and_mappings_are_labels() {
    let options = settings_of(
        "processors: [span-metrics], span_names: patterns, span_metrics: {dimensions: [http.route, span_name, db.name], \
         intrinsic_dimensions: {span_kind: false}, \
         dimension_mappings: [{name: place, source_labels: [db.system, nothing, db.name], join: /}]}",
    );
    let mut fixture = Fixture::new(options);
    let query = Span {
        attributes: vec![
            ("db.name", text("items")),
            ("db.system", text("pg")),
            ("span_name", Attribute::Int(7)),
        ],
        ..span(1, 0, "stock", "SELECT 17", CLIENT, 0, 1)
    };
    fixture.send(&[query, span(2, 0, "stock", "GET", CLIENT, 0, 1)], at(1));
    fixture.counters.end();
    let labels = [
        "span_name",
        "__span_name",
        "db_name",
        "place",
        "span_kind",
        "http_route",
    ];
    let calls = fixture.counters(CALLS, &labels, at(1));
    assert_eq!(
        calls,
        by_key([
            ("GET | - | - | - | - | -", 1.0),
            ("SELECT <_> | 7 | items | pg/items | - | -", 1.0)
        ])
    );
}

#[test]
fn filter_policies_select_the_counted_spans() {
    let all = [
        "GET /cart",
        "GET /stock",
        "GET stock",
        "SELECT",
        "charge",
        "consume",
        "publish",
    ];
    for (policy, expected) in [
        (
            "include: {attributes: [{key: kind, value: SPAN_KIND_SERVER}]}",
            &["GET /cart", "GET /stock"][..],
        ),
        (
            "include: {match_type: regex, attributes: [{key: name, value: '^GET'}, {key: resource.service.name, value: shop}]}",
            &["GET /cart", "GET stock"],
        ),
        (
            "include_any: {attributes: [{key: status, value: STATUS_CODE_ERROR}, {key: span.peer.service, value: bank}]}",
            &["SELECT", "charge"],
        ),
        (
            "exclude: {match_type: regex, attributes: [{key: name, value: '.'}]}",
            &[],
        ),
        (
            "include: {match_type: regex, attributes: [{key: name, value: 'GET /users/{id}|^charge'}]}",
            &["charge"],
        ),
        ("exclude: {attributes: [{key: span.nothing, value: 1}]}", &all),
    ] {
        let options = settings_of(&format!(
            "processors: [span-metrics], span_metrics: {{filter_policies: [{{{policy}}}]}}"
        ));
        let mut fixture = Fixture::new(options);
        fixture.send(&example_trace(), at(2));
        let names: Vec<String> = fixture.counters(CALLS, &["span_name"], at(2)).into_keys().collect();
        assert_eq!(names, expected, "{policy}");
    }
}

#[test]
fn target_info_and_host_info_have_the_expected_labels() {
    let options = settings_of(
        "processors: [span-metrics-count, host-info], host_info: {host_identifiers: [host.id, service.name]}, \
         span_metrics: {enable_target_info: true, target_info_excluded_dimensions: [secret]}",
    );
    let mut table = SpanTable::new();
    let mut resource = Vec::new();
    for (key, value) in [
        ("service.name", "shop"),
        ("service.namespace", "eu"),
        ("service.instance.id", "pod-1"),
        ("k8s.pod.name", "shop-1"),
        ("secret", "x"),
        ("2nd", "x"),
        // These attributes would duplicate existing labels.
        ("k8s_pod_name", "x"),
        // Attributes must not override the target's own labels.
        ("job", "nightly"),
        ("instance", "i-0abc"),
        ("service", "y"),
        ("__name__", "x"),
        ("._name__", "x"),
        ("le", "x"),
    ] {
        let pair = value::key_value(key.as_bytes(), &text(value));
        model::proto::write_bytes(&mut resource, 1, &pair);
    }
    let resource = table.intern_resource(Some(&resource), b"");
    let parts = SpanParts {
        trace_id: [1; 16],
        span_id: [1; 8],
        start_unix_nanos: START,
        duration_nanos: 1,
        ..SpanParts::default()
    };
    let mut bytes = Vec::new();
    write_span(&mut bytes, &parts, |_| {});
    table.append(resource, 0, &bytes).unwrap();
    let mut counters = TenantCounters::new(options, Memory::new(usize::MAX));
    counters.count(SHARD, &table, 0..1, &mut TableCache::default(), at(1).monotonic, at(1));
    let mut actual: Vec<String> = counters
        .collect(at(1))
        .iter()
        .map(|series| {
            let labels: Vec<String> = series
                .labels
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            format!("{} {}", series.name, labels.join(" "))
        })
        .collect();
    actual.sort();
    assert_eq!(
        actual,
        [
            "traces_host_info grafana_host_id=shop host_source=service.name",
            "traces_spanmetrics_calls_total instance=pod-1 job=eu/shop service=shop span_kind=SPAN_KIND_UNSPECIFIED \
             status_code=STATUS_CODE_UNSET",
            "traces_target_info __instance=i-0abc __job=nightly __service=y instance=pod-1 job=eu/shop k8s_pod_name=shop-1",
        ]
    );
}

#[test]
fn the_histogram_kind_selects_classic_native_or_both() {
    for (kind, classic, native) in [
        (HistogramKind::Classic, 1, 0),
        (HistogramKind::Native, 0, 1),
        (HistogramKind::Both, 1, 1),
    ] {
        let mut options = options(&[Processor::SpanMetricsLatency]);
        options.generator.histograms = kind;
        let mut fixture = Fixture::new(options);
        fixture.send(&[span(1, 0, "shop", "GET stock", CLIENT, 0, 40)], at(1));
        fixture.counters.end();
        let series = fixture.counters.collect(at(1));
        let found = |is: fn(&Value) -> bool| series.iter().filter(|series| is(&series.value)).count();
        assert_eq!(found(|value| matches!(value, Value::Histogram(_))), classic);
        assert_eq!(found(|value| matches!(value, Value::Native(_))), native);
    }
}

#[test]
fn without_remote_write_histograms_are_classic() {
    const RECEIVER: &str = "remote_write: [{url: 'http://a/w'}], ";
    for (receiver, dry_run, expected) in [
        ("", false, HistogramKind::Classic),
        (RECEIVER, true, HistogramKind::Classic),
        (RECEIVER, false, HistogramKind::Native),
    ] {
        let defaults = format!("processors: [span-metrics], histograms: native, dry_run: {dry_run}");
        let settings = settings::parse(&format!("span_metrics: {{{receiver}defaults: {{{defaults}}}}}")).unwrap();
        let options = Options::of(&settings.span_metrics, "acme").unwrap();
        assert_eq!(options.generator.histograms, expected, "{receiver}{defaults}");
    }
}

const DIMENSIONS: [&str; 2] = ["d", "e"];

/// The value of a dimension as a label shows it.
fn dimension(span: &Span, key: &str) -> String {
    let value = span.attributes.iter().find(|(known, _)| *known == key);
    match value {
        Some((_, Attribute::String(text))) if !text.is_empty() => text.clone(),
        Some((_, Attribute::Int(value))) => value.to_string(),
        Some((_, Attribute::Bool(value))) => value.to_string(),
        _ => "-".to_owned(),
    }
}

fn spans() -> impl Strategy<Value = Vec<Span>> {
    let names = prop_oneof![Just("a"), Just("b"), Just("c")];
    let services = prop_oneof![Just(""), Just("x"), Just("y")];
    let states = prop_oneof![3 => Just(""), 1 => Just("ot=th:8"), 1 => Just("ot=th:c")];
    let value = || {
        let values = [
            text("p"),
            text(""),
            text("7"),
            Attribute::Int(7),
            Attribute::Bool(true),
            Attribute::Empty,
        ];
        proptest::option::of(proptest::sample::select(values.to_vec()))
    };
    let one = (
        services,
        names,
        0u8..6,
        -5i64..20_000,
        any::<bool>(),
        states,
        [value(), value()],
    )
        .prop_map(
            |(service, name, kind, duration, is_error, trace_state, attributes)| Span {
                is_error,
                trace_state,
                attributes: DIMENSIONS
                    .into_iter()
                    .zip(attributes)
                    .filter_map(|(key, value)| Some((key, value?)))
                    .collect(),
                ..span(1, 0, service, name, kind, 0, duration)
            },
        );
    proptest::collection::vec(one, 0..60)
}

proptest! {
    /// Holds for any division of the rows into tables and slices, and for any cardinality limit.
    #[test]
    fn totals_match_a_naive_count(
        spans in spans(),
        per_table in 1usize..60,
        per_slice in 1u32..60,
        label_sets_max in prop_oneof![Just(0u32), Just(3), Just(1000)],
    ) {
        let mut options = span_options();
        options.generator.label_sets_max = label_sets_max;
        options.generator.span_metrics.dimensions = DIMENSIONS.map(str::to_owned).into();
        let mut counters = TenantCounters::new(options, Memory::new(usize::MAX));
        for spans in spans.chunks(per_table) {
            let mut table = SpanTable::new();
            spans.iter().for_each(|span| append(&mut table, span));
            let mut cache = TableCache::default();
            for start in (0..spans.len() as u32).step_by(per_slice as usize) {
                let rows = start..start.saturating_add(per_slice);
                counters.count(SHARD, &table, rows, &mut cache, at(30).monotonic, at(30));
            }
        }
        counters.end();
        let series = counters.collect(at(30));

        let by_all = ["service", "span_name", "span_kind", "status_code", "d", "e"];
        let labels = if label_sets_max == 1000 { &by_all[..] } else { &by_all[..1] };
        let (mut calls, mut sums): (BTreeMap<String, u64>, BTreeMap<String, u128>) = Default::default();
        for span in &spans {
            let kind = ["UNSPECIFIED", "INTERNAL", "SERVER", "CLIENT", "PRODUCER", "CONSUMER"][usize::from(span.kind)];
            let status = if span.is_error { "ERROR" } else { "UNSET" };
            let service = if span.service.is_empty() { "-" } else { span.service };
            let all = [service, &span.name, &format!("SPAN_KIND_{kind}"), &format!("STATUS_CODE_{status}"), &dimension(span, "d"), &dimension(span, "e")];
            let key = all[..labels.len()].join(" | ");
            let parts = of_trace_state(span.trace_state.as_bytes()).unwrap_or(ONE);
            *calls.entry(key.clone()).or_default() += parts;
            *sums.entry(key).or_default() += u128::from(parts) * u128::from(span.duration.max(0).unsigned_abs());
        }
        let (mut counted, mut observed, mut summed): (BTreeMap<String, f64>, BTreeMap<String, f64>, BTreeMap<String, f64>) = Default::default();
        for series in &series {
            match &series.value {
                Value::Counter(value) if &*series.name == CALLS => *counted.entry(key(series, labels)).or_default() += value,
                Value::Histogram(histogram) => {
                    *observed.entry(key(series, labels)).or_default() += histogram.counts.iter().sum::<f64>();
                    *summed.entry(key(series, labels)).or_default() += histogram.sum;
                }
                _ => {}
            }
        }
        let calls: BTreeMap<String, f64> = calls.into_iter().map(|(key, parts)| (key, parts as f64 / ONE as f64)).collect();
        prop_assert_eq!(&counted, &calls);
        prop_assert_eq!(&observed, &calls);
        for (key, sum) in sums {
            let expected = sum as f64 / ONE as f64 / 1000.0;
            prop_assert!((summed[&key] - expected).abs() < 1e-6);
        }
    }
}

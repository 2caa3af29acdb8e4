//! Tests of metrics queries with many series, services, pods and keys.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use query::budget::Budget;
use query::metrics::Intervals;

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, request, span, text};

/// The last label of each series that a limit leaves.
async fn largest(spans: &[Span], query: &str, series_max: usize) -> Vec<String> {
    let (mut fixture, minute) = (
        Fixture::new(),
        Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap(),
    );
    fixture.send(spans);
    let (plan, mut partial) = (
        metrics_plan(query, minute),
        fixture.measure(query, minute).await.1.partial,
    );
    assert!(partial.keep_largest(&plan, series_max));
    let series = partial.finish(&plan, &Budget::default()).unwrap().series;
    assert!(series.len() <= series_max);
    let labels = series.iter().filter_map(|series| series.labels.last());
    labels
        .map(|(name, value)| format!("{name}={}", value.display()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_groups_with_the_most_spans_remain() {
    let spans: Vec<_> = (0..)
        .zip([0, 1, 2, 2, 4, 4, 4])
        .map(|(trace, flavour)| span(trace, 0, 0, 1, flavour))
        .collect();
    assert_eq!(
        largest(&spans, "{ } | rate() by (span.flavour)", 2).await,
        ["span.flavour=f2", "span.flavour=f4"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_keeps_the_attributes_that_differ_most() {
    let of = |trace: u8| {
        let mut span = span(trace, 0, 0, 1, if trace < 20 { 0 } else { 6 });
        let own = text(&format!("a{}", trace % 40), trace.to_string());
        span.attributes = vec![
            own,
            text("b", (trace % 2).to_string()),
            text("zone", (trace < 20).to_string()),
        ];
        span
    };
    let labels = largest(
        &(0..100).map(of).collect::<Vec<_>>(),
        "{ } | compare({ status = error })",
        8,
    )
    .await;
    assert!(labels.contains(&"span.zone=true".to_owned()), "{labels:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn percentiles_of_5000_routes_in_120_steps_fit_the_default_memory() {
    const ROUTES: u8 = 5;
    let mut fixture = Fixture::new();
    // Thirty spans in each cell are 18 million for all routes.
    for block in 0..3 {
        let of_step = |step: u8| {
            (0..10 * ROUTES).map(move |n| {
                let mut span = span(step, 50 * block + n, 0, u64::from(step) + 1, n);
                // So wide a range does not fit one table of counts, as 5,000 routes would not.
                span.end_time_unix_nano = span.start_time_unix_nano + u64::from(n + 1).pow(5);
                span
            })
        };
        fixture.send(&(0..120).flat_map(of_step).collect::<Vec<_>>());
        fixture.flush().await;
    }
    let steps = Intervals::range(NOW + SECOND, NOW + 120 * SECOND, SECOND).unwrap();
    let (found, answer) = fixture
        .measure(
            "{ } | quantile_over_time(duration, .99) by (span.flavour) with (exemplars=false)",
            steps,
        )
        .await;
    assert_eq!(found.series.len(), usize::from(ROUTES));
    let bytes = answer.partial.held_bytes() as u64 * 5_000 / u64::from(ROUTES);
    assert!(
        bytes < settings::Limits::default().query_memory_max.bytes() / 4 * 3,
        "{bytes}"
    );
}

/// One span from each of 20,000 pods of 2,000 services, with one of 10,000 keys. The pods of the last zone fail.
fn company() -> Vec<u8> {
    let of_pod = |pod: u32| {
        let mut one = span(0, 0, 0, 1, u8::from(pod < 19_900));
        one.trace_id = u128::from(pod + 1).to_be_bytes().to_vec();
        // Keys that differ only in a number would count as one key with an id.
        let letters = String::from_iter(
            (pod % 10_000)
                .to_string()
                .bytes()
                .map(|digit| char::from(digit - b'0' + b'k')),
        );
        one.attributes = vec![text(&format!("key{letters}"), "x".to_owned())];
        let mut sent = ExportTraceServiceRequest::decode(&*request(&[one])).unwrap();
        let keys = [("service.name", 10), ("pod", 1), ("host", 40), ("zone", 100)];
        let attributes = keys.map(|(key, pods)| text(key, format!("n{}", pod / pods)));
        sent.resource_spans[0].resource.as_mut().unwrap().attributes = attributes.into();
        sent.encode_to_vec()
    };
    (0..20_000).flat_map(of_pod).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_services_with_their_pods_and_keys_are_counted_and_compared() {
    let mut fixture = Fixture::new();
    let minute = Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap();
    fixture.send_body(&company());
    for is_flushed in [false, true] {
        if is_flushed {
            fixture.flush().await;
        }
        for (key, count) in [("service.name", 2_000), ("pod", 20_000)] {
            let (found, _) = fixture
                .measure(&format!("{{ }} | rate() by (resource.{key})"), minute)
                .await;
            assert_eq!((found.series.len(), found.is_truncated), (count, false));
        }
        let query = "{ } | compare({ status = error })";
        let (plan, mut partial) = (
            metrics_plan(query, minute),
            fixture.measure(query, minute).await.1.partial,
        );
        assert!(partial.legs[0].comparison.attributes.len() > 10_000);
        assert!(partial.keep_largest(&plan, 100));
        let series = partial.finish(&plan, &Budget::default()).unwrap().series;
        let mut zones = series.iter().filter(|series| series.labels[1].0 == "resource.zone");
        let failing = zones
            .find(|series| series.labels[0].1.display() == "selection")
            .unwrap();
        assert_eq!((&*failing.labels[1].1.display(), failing.samples[0].1), ("n199", 100.0));
    }
}

//! Tests that an import from Jaeger or Zipkin brings every span or fails, whichever way the source cuts its results.

use migrate::checkpoint::Checkpoint;
use proptest::prelude::*;

use crate::fake_sources::Backend::{self, *};
use crate::fake_sources::{Fake, HOUR, Outcome, START, Span};

/// `count` traces of service `a` that begin `apart` microseconds apart, with `spans` spans that are `step` apart.
fn traces(count: u64, apart: u64, spans: u64, step: u64) -> Vec<Span> {
    let span = |n: u64| Span {
        trace: n / spans + 1,
        service: "a",
        start: START + 7 + n / spans * apart + n % spans * step,
    };
    (0..count * spans).map(span).collect()
}

#[track_caller]
fn assert_whole(backend: Backend, spans: &[Span], limit: u32) -> Outcome {
    let outcome = Fake::new(backend, spans).import(limit);
    let found = (outcome.is_ok, outcome.stored.len());
    assert_eq!(found, (true, spans.len()), "{backend:?}: {}", outcome.output);
    outcome
}

#[test]
fn cassandras_index_rows_do_not_hide_traces() {
    let mut spans = traces(300, HOUR / 301, 10, 100);
    // The oldest span of the first result belongs to this trace, far below the rows that were read.
    spans.extend([1, HOUR - 1].map(|at| Span {
        trace: 999,
        service: "a",
        start: START + at,
    }));
    for backend in [JaegerCassandra, ZipkinCassandra] {
        let outcome = assert_whole(backend, &spans, 100);
        assert!(outcome.spans_served < spans.len() * 5 / 4, "{}", outcome.spans_served);
    }
}

#[test]
fn a_trace_with_more_spans_than_index_rows_does_not_hide_older_ones() {
    for step in [0, 3] {
        let mut spans = traces(5, 1_000_000, 2, 1);
        spans.extend((0..2_000).map(|n| Span {
            trace: 999,
            service: "a",
            start: START + HOUR / 2 + n * step,
        }));
        for backend in [JaegerCassandra, ZipkinCassandra] {
            assert!(assert_whole(backend, &spans, 10).searches < 12);
        }
    }
}

/// Five small traces, and then traces with these numbers of spans, which begin a microsecond apart, the first one last.
fn burst(sizes: &[u64]) -> Vec<Span> {
    let mut spans = traces(5, 1_000_000, 2, 1);
    for (n, size) in (0..).zip(sizes) {
        spans.extend((0..*size).map(|_| Span {
            trace: 900 + n,
            service: "a",
            start: START + HOUR / 2 + 500 - n,
        }));
    }
    spans
}

#[test]
fn traces_that_hide_each_other_within_a_millisecond_all_arrive() {
    for backend in [JaegerCassandra, ZipkinCassandra] {
        assert!(assert_whole(backend, &burst(&[40, 400, 40]), 20).searches < 20);
        assert!(assert_whole(backend, &burst(&[70, 400, 40]), 20).searches < 20);
    }
}

#[test]
fn a_millisecond_with_more_index_rows_than_zipkin_reads_fails_the_import_and_costs_no_other() {
    let outcome = Fake::new(ZipkinCassandra, &burst(&[30_001, 1])).import(5_000);
    assert!(
        !outcome.is_ok && outcome.output.contains("spans or more in one millisecond"),
        "{}",
        outcome.output
    );
    assert_eq!(outcome.stored.len(), 10 + 30_001);
}

#[test]
fn a_source_that_cuts_nothing_is_read_about_once() {
    let spans = traces(400, HOUR / 401, 10, 100);
    let outcome = assert_whole(JaegerElasticsearch, &spans, 500);
    assert_eq!((outcome.searches, outcome.spans_served), (2, spans.len() + 10));
    assert_eq!(assert_whole(JaegerElasticsearch, &spans[..100], 500).searches, 1);
}

#[test]
fn a_limit_that_the_source_lowers_hides_nothing() {
    assert_whole(JaegerWithLowLimit, &traces(450, HOUR / 451, 1, 0), 500);
}

#[test]
fn elasticsearchs_ten_thousand_spans_cut_no_trace() {
    assert_whole(ZipkinElasticsearch, &traces(700, HOUR / 701, 30, 100), 500);
    // These overlap, so that no window holds only one of them.
    assert!(assert_whole(ZipkinElasticsearch, &traces(3, 5_000, 6_000, 1_000), 500).searches < 20);
}

#[test]
fn a_trace_that_elasticsearch_cannot_return_fails_the_import_and_costs_no_other() {
    let mut spans = traces(20, HOUR / 21, 2, 1);
    spans.extend((0..12_000).map(|n| Span {
        trace: 0xabc,
        service: "a",
        start: START + HOUR / 2 + n * 100,
    }));
    let outcome = Fake::new(ZipkinElasticsearch, &spans).import(500);
    assert!(
        !outcome.is_ok && outcome.output.contains("abc, which may hide"),
        "{}",
        outcome.output
    );
    assert_eq!(
        (outcome.stored.range(..=40).count(), outcome.stored.len()),
        (40, 10_040)
    );
    assert!(outcome.searches < 40, "{}", outcome.searches);
}

#[test]
fn cassandras_hundred_thousand_spans_cut_no_trace() {
    let mut spans = traces(11, HOUR / 12, 10_001, 1);
    spans
        .iter_mut()
        .filter(|span| span.start % (HOUR / 12) != 7)
        .for_each(|span| span.service = "b");
    let mut fake = Fake::new(ZipkinCassandra, &spans);
    fake.named = vec!["a"];
    let outcome = fake.import(500);
    assert_eq!((outcome.is_ok, outcome.stored.len()), (true, spans.len()));
}

/// A trace of `a`, and one of `b`, which the source no longer lists.
fn with_retired_service(backend: Backend, more: &[Span]) -> Fake {
    let spans = [(1, "a"), (2, "b")].map(|(trace, service)| Span {
        trace,
        service,
        start: START + trace,
    });
    let mut fake = Fake::new(backend, &[&spans, more].concat());
    (fake.listed, fake.hours_ago) = (vec!["a"], 100);
    fake
}

#[test]
fn services_that_are_no_longer_listed_are_found_or_pointed_out() {
    assert_eq!(
        with_retired_service(ZipkinElasticsearch, &[]).import(500).stored.len(),
        2
    );
    let call = Span {
        trace: 1,
        service: "b",
        start: START + 9,
    };
    assert_eq!(
        with_retired_service(JaegerElasticsearch, &[call])
            .import(500)
            .stored
            .len(),
        3
    );
    let outcome = with_retired_service(JaegerElasticsearch, &[]).import(500);
    assert!(
        outcome.output.contains("name the others with --service"),
        "{}",
        outcome.output
    );
}

#[test]
fn an_import_that_finds_nothing_fails_every_time() {
    let folder = tempfile::tempdir().unwrap();
    for (named, advice) in [
        (vec![], "name the others with --service"),
        (vec!["a", "typo"], "no trace of \"typo\""),
    ] {
        for _ in 0..2 {
            let mut fake = with_retired_service(JaegerElasticsearch, &[]);
            (fake.listed, fake.named) = (Vec::new(), named.clone());
            fake.checkpoint = Checkpoint::open(&folder.path().join("checkpoint"), "title").unwrap();
            let outcome = fake.import(500);
            assert!(!outcome.is_ok && outcome.output.contains(advice), "{}", outcome.output);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_span_arrives_or_the_import_fails(
        backend in prop::sample::select(vec![JaegerCassandra, JaegerElasticsearch, ZipkinCassandra, ZipkinElasticsearch]),
        limit in 2..30_u32,
        shapes in prop::collection::vec((0..1_000_u64, 1..40_u64, prop::sample::select(vec![0, 1, 400, 9_000])), 1..30),
        spread in prop::sample::select(vec![10, 1_000, HOUR / 2_000]),
    ) {
        let mut spans = Vec::new();
        for (trace, (start, count, step)) in (1..).zip(&shapes) {
            let service = |n| if (n + trace) % 3 == 0 { "b" } else { "a" };
            spans.extend((0..*count).map(|n| Span { trace, service: service(n), start: START + start * spread + n * step }));
        }
        let outcome = Fake::new(backend, &spans).import(limit);
        prop_assert!(outcome.stored.len() == spans.len() || !outcome.is_ok, "{}", outcome.output);
        prop_assert!(outcome.is_ok || (limit as usize <= shapes.len() && outcome.output.contains("raise --limit")));
    }
}

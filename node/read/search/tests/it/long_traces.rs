//! Tests that a trace whose parts lie hours apart is judged whole once the background job has listed it.

use std::sync::Arc;

use catalog::RingTime;
use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};
use query::{SearchPlan, SearchRequest, TraceSelector};
use search::snapshot::Snapshot;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::indexes::long_traces::{LongTraces, oldest_unjoined};

use crate::against_naive::{any_case, body, check_stored, run_cases};
use crate::fixture::{Fixture, NOW, SECOND, span};
use crate::live_scans::Cluster;

const HOUR: u64 = 3_600 * SECOND;
pub(crate) const ORDERED: u64 = NOW - 9 * HOUR;
pub(crate) const SHIPPED: u64 = NOW - 5 * HOUR;
pub(crate) const STRUCTURE: &str = r#"{ name = "order" } >> { name = "ship" }"#;

/// Span 0 is the root.
pub(crate) fn step(trace: u32, number: u8, name: &str, start: u64) -> Span {
    Span {
        trace_id: (u128::from(trace) + 1).to_be_bytes().to_vec(),
        name: name.to_owned(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + SECOND,
        ..span(0, number, 0, 0, 1)
    }
}

pub(crate) fn around(time: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos: time - 60 * SECOND,
        end_unix_nanos: time + 60 * SECOND,
    }
}

pub(crate) fn advance(fixture: &Fixture, nanos: u64) {
    fixture.catalog.set_now(RingTime {
        unix_nanos: fixture.catalog.now().unix_nanos + nanos,
        is_trusted: true,
    });
}

/// Each of these traces is ordered in one block, and shipped in another.
async fn with_orders(traces: std::ops::Range<u32>, fixture: &mut Fixture) {
    for (number, name, start) in [(0, "order", ORDERED), (1, "ship", SHIPPED)] {
        fixture.send(&Vec::from_iter(
            traces.clone().map(|trace| step(trace, number, name, start)),
        ));
        fixture.flush().await;
        advance(fixture, SECOND);
    }
}

async fn listed(fixture: &Fixture) -> usize {
    let view = fixture.catalog.view();
    let lists = fixture.blocks.long_traces(&view, &fixture.tenant, 0).await.unwrap();
    LongTraces::of(&lists, |_| true).ids().count()
}

pub(crate) fn is_joined(fixture: &Fixture) -> bool {
    oldest_unjoined(
        &fixture.catalog.view(),
        &fixture.tenant,
        fixture.catalog.now().unix_nanos,
    )
    .is_none()
}

/// The reasons why a search is partial on a node that has run for hours.
async fn marks(fixture: &Fixture, text: &str) -> Vec<String> {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 10,
        spans_per_spanset: 3,
        after: None,
    };
    let plan = Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap());
    let snapshot = Arc::new(Snapshot {
        judged_at: Some(fixture.catalog.now().unix_nanos),
        ..Snapshot::clone(&*fixture.snapshot().await)
    });
    let context = fixture.context(Budget::default());
    let answer = search::queries::search::search(&snapshot, &plan, &context, None).await;
    query::reason::Reason::texts(&answer.unwrap().stats.missing)
}

#[test]
fn queries_over_parts_that_lie_hours_apart_match_the_naive_evaluator() {
    run_cases(any_case(), async |mut case| {
        let mut fixture = Fixture::new();
        for span in case
            .spans
            .iter_mut()
            .filter(|span| span.start > 0 && !span.is_running())
        {
            span.start += u64::from(span.id % 3) * 3 * HOUR;
        }
        for part in 0..3 {
            let spans = Vec::from_iter(case.spans.iter().filter(|span| span.start / (3 * HOUR) == part));
            if !spans.is_empty() {
                fixture.send_body(&body(spans));
                fixture.flush().await;
                fixture.find_long_traces().await;
            }
        }
        case.searches
            .iter_mut()
            .for_each(|search| search.window = TimeRange::ALWAYS);
        check_stored(&fixture, &case).await?;
        fixture.merge().await;
        fixture.index_words().await;
        prop_assert!(is_joined(&fixture));
        check_stored(&fixture, &case).await
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_with_one_part_judges_the_whole_trace() {
    let mut fixture = Fixture::new();
    with_orders(0..1, &mut fixture).await;
    assert_eq!(fixture.find(STRUCTURE).await, [], "not listed yet");
    fixture.find_long_traces().await;
    fixture.index_words().await;
    for window in [TimeRange::ALWAYS, around(ORDERED), around(SHIPPED)] {
        for (query, traces) in [
            (STRUCTURE, 1),
            (r#"{ name = "ship" } !<< { name = "order" }"#, 0),
            ("{ traceDuration > 3h }", 1),
            ("{ } | count() = 2", 1),
            ("{ } | count() = 1", 0),
            (r#"{ rootName = "order" }"#, 1),
        ] {
            assert_eq!(
                fixture.search(query, window).await.traces.len(),
                traces,
                "{query} in {window:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_that_share_a_set_of_long_traces_notice_a_new_list() {
    let mut fixture = Fixture::new();
    with_orders(0..2_000, &mut fixture).await;
    fixture.find_long_traces().await;
    for window in [TimeRange::ALWAYS, around(ORDERED), around(SHIPPED)] {
        assert_eq!(fixture.search(STRUCTURE, window).await.traces.len(), 10);
        assert_eq!(fixture.search("{ } | count() = 1", window).await.traces, []);
    }
    with_orders(2_000..2_001, &mut fixture).await;
    // The fixture's memory is so small that each search gets through only some of the blocks.
    for _ in 0..3 {
        fixture.find_long_traces().await;
    }
    assert_eq!(listed(&fixture).await, 2_001);
    assert_eq!(fixture.search("{ } | count() = 1", around(SHIPPED)).await.traces, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_joins_a_live_part_with_the_distant_ones() {
    let mut cluster = Cluster::new(2);
    for (number, start) in [(0, ORDERED), (1, SHIPPED)] {
        cluster.send(&Vec::from_iter((0..4).map(|trace| step(trace, number, "op-1", start))));
        cluster.flush(u32::MAX).await;
    }
    cluster.fixture.find_long_traces().await;
    cluster.send(&Vec::from_iter((0..3).map(|trace| step(trace, 2, "op-2", NOW))));
    for window in [TimeRange::ALWAYS, around(SHIPPED), around(NOW)] {
        cluster.check_searches(window, 5).await;
        cluster.check_comparisons(window).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_of_whole_traces_gets_the_distant_parts_too() {
    let mut fixture = Fixture::new();
    with_orders(0..1, &mut fixture).await;
    fixture.find_long_traces().await;
    for window in [TimeRange::ALWAYS, around(ORDERED), around(SHIPPED)] {
        let sizes = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let visited = Arc::clone(&sizes);
        let visitor = move |chunk: &dyn Chunk, is_split: &dyn Fn(&model::TraceId) -> bool, _: &Budget| {
            let split = Vec::from_iter(chunk.traces()?.ids.iter().copied().filter(is_split));
            if split.is_empty() {
                visited.lock().push(chunk.row_count());
            }
            Ok(split)
        };
        let snapshot = fixture.snapshot().await;
        let context = fixture.context(Budget::default());
        let scanning = search::execute::whole_traces::scan(&snapshot, window, &context, Box::new(visitor));
        Box::pin(scanning).await.unwrap();
        assert_eq!(*sizes.lock(), [2], "{window:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_long_traces_that_its_query_finds() {
    let mut fixture = Fixture::new();
    with_orders(0..3, &mut fixture).await;
    fixture.find_long_traces().await;
    let ending_within_the_span = TimeRange {
        end_unix_nanos: SHIPPED,
        ..around(SHIPPED)
    };
    for (window, spans) in [
        (TimeRange::ALWAYS, 6),
        (around(ORDERED), 3),
        (ending_within_the_span, 3),
    ] {
        let selector = TraceSelector::parse(STRUCTURE).unwrap();
        let snapshot = fixture.snapshot().await;
        let context = fixture.context(Budget::default());
        let writing = search::queries::export::write(&snapshot, (Some(selector), window), &context, |_| async { true });
        let stats = Box::pin(writing).await.unwrap();
        assert_eq!(
            (stats.inspected.spans, stats.missing),
            (spans, Vec::new()),
            "{window:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_beyond_the_memory_is_listed_in_steps_from_indexes_and_blocks() {
    let mut fixture = Fixture::new();
    for first in (0..3_000).step_by(300) {
        with_orders(first..first + 300, &mut fixture).await;
        if first == 2_100 {
            fixture.indexer().run(&fixture.tenant).await.unwrap();
            assert_eq!(fixture.catalog.view().trace_indexes_of(&fixture.tenant).count(), 1);
        }
    }
    fixture.send(&Vec::from_iter(
        (5_000..12_000).map(|trace| step(trace, 0, "order", ORDERED)),
    ));
    fixture.flush().await;
    let mut searches = 0;
    while !is_joined(&fixture) {
        fixture.find_long_traces().await;
        searches += 1;
    }
    assert!(searches > 1);
    assert_eq!(listed(&fixture).await, 3_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_query_on_whole_traces_is_marked_and_only_while_the_job_is_overdue() {
    let mut fixture = Fixture::new();
    with_orders(0..1, &mut fixture).await;
    advance(&fixture, 5 * HOUR);
    assert_eq!(marks(&fixture, STRUCTURE).await, [""; 0]);
    advance(&fixture, HOUR);
    assert!(marks(&fixture, STRUCTURE).await[0].contains("are not joined"));
    assert_eq!(marks(&fixture, r#"{ name = "ship" }"#).await, [""; 0]);
    fixture.find_long_traces().await;
    assert_eq!(marks(&fixture, STRUCTURE).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_list_is_reported_and_replaced() {
    let mut fixture = Fixture::new();
    with_orders(0..1, &mut fixture).await;
    fixture.find_long_traces().await;
    let (view, store) = (fixture.catalog.view(), fixture.flusher.store.clone());
    let list = &view.long_traces_of(&fixture.tenant).next().unwrap().object;
    let zeros = vec![0; list.bytes as usize];
    store.inner().put(&store.path(&list.path), zeros.into()).await.unwrap();
    fixture.close_blocks();
    assert!(marks(&fixture, STRUCTURE).await[0].contains("list of long traces"));
    fixture.find_long_traces().await;
    assert_eq!(fixture.find(STRUCTURE).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watermark_of_a_wrong_clock_hides_no_later_block() {
    let mut fixture = Fixture::new();
    with_orders(0..1, &mut fixture).await;
    let right = fixture.catalog.now();
    advance(&fixture, 9_000 * HOUR);
    fixture.find_long_traces().await;
    fixture.catalog.set_now(right);
    with_orders(1..2, &mut fixture).await;
    fixture.find_long_traces().await;
    assert_eq!((listed(&fixture).await, is_joined(&fixture)), (2, true));
}

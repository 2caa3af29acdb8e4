//! Counts reads in a store with many blocks: they depend on the query and not on the store's size.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::SplitTraces;
use query::budget::{Budget, Limits};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::search::{SearchAnswer, search};
use shard::catalog_client::CatalogClient as _;

use crate::fixture::{Fixture, NOW, SECOND, span, trace_id};
use crate::stand_ins::{DAY, count_reads, fill};

const MINUTE: u64 = 60 * SECOND;

fn window(start: u64, length: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos: start,
        end_unix_nanos: start + length,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_and_a_search_read_blocks_of_their_hour_and_not_the_others() {
    let mut world = Fixture::new();
    world.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    world.flush().await;
    fill(&world, 1_500, DAY / 50);
    let reads = count_reads(&mut world);
    world.send(&[span(0, 1, 0, 1, 1), span(40, 0, 0, 1, 1)]);
    world.flush().await;
    let of_flush = reads.swap(0, Ordering::Relaxed);
    assert!((1..=8).contains(&of_flush), "{of_flush} reads for a flush");
    for (days, what) in [(0, "now"), (13, "two weeks ago")] {
        let answer = world
            .search("{}", window(NOW - days * DAY - 60 * MINUTE, 60 * MINUTE))
            .await;
        assert_eq!(answer.stats.missing, Vec::<String>::new());
        let of_search = reads.swap(0, Ordering::Relaxed);
        assert!(
            (1..=64).contains(&of_search),
            "{of_search} reads for a search of an hour, {what}"
        );
    }
}

/// An hour and a half of a flush every two minutes. Each trace goes on in the next block.
async fn unmerged() -> Fixture {
    let mut world = Fixture::new();
    for flush in 0..45_u8 {
        let start = u64::from(flush) * 120;
        world.send(&[
            span(flush, 0, 0, start + 110, 1),
            span(flush + 1, 1, 0, start + 115, 2),
            span(100 + flush, 0, 0, start + 60, 3),
            span(100 + flush, 1, 0, start + 61, 4),
        ]);
        world.flush().await;
    }
    world
}

/// Traces of the minute around the border between two blocks, with the number of spans.
async fn ask(world: &Fixture) -> (SearchAnswer, Vec<(model::TraceId, u32)>) {
    let answer = world
        .search("{}", window(NOW + (20 * 120 + 100) * SECOND, MINUTE))
        .await;
    let counts = answer.traces.iter();
    let mut counts: Vec<_> = counts
        .map(|found| (found.trace_id, found.spansets[0].matched))
        .collect();
    counts.sort_unstable();
    (answer, counts)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_of_a_minute_scans_its_blocks_and_the_parts_that_belong_to_them() {
    let world = unmerged().await;
    let (answer, counts) = ask(&world).await;
    assert_eq!(counts, [(trace_id(20), 2), (trace_id(21), 2)]);
    // The block of that minute, and those before and after it.
    assert!(answer.stats.inspected.spans <= 2 * 3 * 4, "{:?}", answer.stats);
}

#[tokio::test(flavor = "multi_thread")]
async fn false_positives_in_old_split_lists_cost_an_id_check_and_no_scan() {
    let world = unmerged().await;
    let before = ask(&world).await;
    let view = world.catalog.view();
    for record in view.blocks_of(&world.tenant) {
        world.unlist(record.id);
    }
    let view = world.catalog.view();
    assert!(
        view.blocks_of(&world.tenant)
            .all(|record| record.split_traces == SplitTraces::All)
    );
    let (answer, counts) = ask(&world).await;
    assert_eq!(counts, before.1);
    assert!(answer.stats.inspected.spans <= 2 * 3 * 4, "{:?}", answer.stats);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_of_ten_years_costs_no_other_search_or_flush() {
    let mut world = unmerged().await;
    let before = ask(&world).await;
    let mut long = span(200, 0, 0, 0, 0);
    long.start_time_unix_nano = NOW - 3_650 * DAY;
    long.end_time_unix_nano = NOW + 5 * DAY;
    let mut unset = span(201, 0, 0, 5 * 86_400, 0);
    unset.start_time_unix_nano = 0;
    world.send(&[long, unset]);
    world.flush().await;
    let reads = count_reads(&mut world);
    assert_eq!(ask(&world).await.1, before.1);
    let (mut late, day) = (span(202, 0, 0, 0, 0), 9 * DAY);
    (late.start_time_unix_nano, late.end_time_unix_nano) = (NOW + day, NOW + day + 1);
    reads.store(0, Ordering::Relaxed);
    world.send(&[late]);
    world.flush().await;
    assert_eq!(reads.load(Ordering::Relaxed), 0, "nothing else is of that time");
    // The long span is found by its start and by its last day.
    for (start, found) in [
        (NOW - 3_650 * DAY, 1),
        (NOW - 100 * DAY, 0),
        (NOW + 4 * DAY + DAY / 2, 1),
    ] {
        assert_eq!(world.search("{}", window(start, MINUTE)).await.traces.len(), found);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_over_weeks_opens_the_newest_blocks_first() {
    let mut world = Fixture::new();
    world.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    world.flush().await;
    fill(&world, 3_000, DAY / 50);
    let reads = count_reads(&mut world);
    let answer = world.search("{}", window(NOW - 70 * DAY, 71 * DAY)).await;
    assert_eq!(answer.traces.len(), 10);
    let reads = reads.load(Ordering::Relaxed);
    // Two for each block that is opened.
    assert!(reads < 4_000, "{reads} reads beside 3,000 blocks");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_is_too_large_is_refused_before_it_has_read_much() {
    let mut world = Fixture::new();
    world.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    world.flush().await;
    fill(&world, 5_000, DAY / 50);
    count_reads(&mut world);
    let budget = Budget::new(Limits {
        bytes_max: 1_000_000,
        ..Limits::default()
    });
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 10,
        spans_per_spanset: 3,
        after: None,
    };
    let query = query::parse("{ duration > 100h }").unwrap();
    let plan = Arc::new(SearchPlan::new(&query, request).unwrap());
    let refused = search(&world.snapshot().await, &plan, &world.context(budget.clone()), None).await;
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.starts_with("query would exceed query_bytes_max: it needs about "),
        "{refused}"
    );
    assert!(budget.bytes_spent() < 1_000_000);
}

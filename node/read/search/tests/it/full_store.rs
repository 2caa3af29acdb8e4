//! Counts reads in a store with many blocks: they depend on the query and not on the store's size.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::SplitTraces;
use query::budget::{Budget, Limits};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::queries::search::{SearchAnswer, search};
use shard::cataloging::catalog_client::CatalogClient as _;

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
async fn a_flush_and_a_search_read_only_blocks_within_an_hour() {
    let mut fixture = Fixture::new();
    fixture.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    fixture.flush().await;
    fill(&fixture, 1_500, DAY / 50);
    let reads = count_reads(&mut fixture);
    fixture.send(&[span(0, 1, 0, 1, 1), span(40, 0, 0, 1, 1)]);
    fixture.flush().await;
    let flush_reads = reads.swap(0, Ordering::Relaxed);
    assert!((1..=8).contains(&flush_reads), "{flush_reads} reads for a flush");
    for (days, what) in [(0, "now"), (13, "two weeks ago")] {
        let answer = fixture
            .search("{}", window(NOW - days * DAY - 60 * MINUTE, 60 * MINUTE))
            .await;
        assert_eq!(answer.stats.missing, Vec::<String>::new());
        let search_reads = reads.swap(0, Ordering::Relaxed);
        assert!(
            (1..=64).contains(&search_reads),
            "{search_reads} reads for a search of an hour, {what}"
        );
    }
}

/// Ninety minutes of blocks, one flush every two minutes. Each block has a trace that continues in
/// the next block.
async fn unmerged() -> Fixture {
    let mut fixture = Fixture::new();
    for flush in 0..45_u8 {
        let start = u64::from(flush) * 120;
        fixture.send(&[
            span(flush, 0, 0, start + 110, 1),
            span(flush + 1, 1, 0, start + 115, 2),
            span(100 + flush, 0, 0, start + 60, 3),
            span(100 + flush, 1, 0, start + 61, 4),
        ]);
        fixture.flush().await;
    }
    fixture
}

/// Searches the minute around the boundary between two blocks. Also returns the traces with their
/// span counts.
async fn search_boundary(fixture: &Fixture) -> (SearchAnswer, Vec<(model::TraceId, u32)>) {
    let answer = fixture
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
    let fixture = unmerged().await;
    let (answer, counts) = search_boundary(&fixture).await;
    assert_eq!(counts, [(trace_id(20), 2), (trace_id(21), 2)]);
    // Only the block of that minute and its two neighbours are scanned.
    assert!(answer.stats.inspected.spans <= 2 * 3 * 4, "{:?}", answer.stats);
}

#[tokio::test(flavor = "multi_thread")]
async fn false_positives_in_old_split_lists_cost_an_id_check_and_no_scan() {
    let fixture = unmerged().await;
    let before = search_boundary(&fixture).await;
    let view = fixture.catalog.view();
    for record in view.blocks_of(&fixture.tenant) {
        fixture.unlist(record.id);
    }
    let view = fixture.catalog.view();
    assert!(
        view.blocks_of(&fixture.tenant)
            .all(|record| record.split_traces == SplitTraces::All)
    );
    let (answer, counts) = search_boundary(&fixture).await;
    assert_eq!(counts, before.1);
    assert!(answer.stats.inspected.spans <= 2 * 3 * 4, "{:?}", answer.stats);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ten_year_span_adds_no_cost_to_other_searches_or_flushes() {
    let mut fixture = unmerged().await;
    let before = search_boundary(&fixture).await;
    let mut long = span(200, 0, 0, 0, 0);
    long.start_time_unix_nano = NOW - 3_650 * DAY;
    long.end_time_unix_nano = NOW + 5 * DAY;
    let mut unset = span(201, 0, 0, 5 * 86_400, 0);
    unset.start_time_unix_nano = 0;
    fixture.send(&[long, unset]);
    fixture.flush().await;
    let reads = count_reads(&mut fixture);
    assert_eq!(search_boundary(&fixture).await.1, before.1);
    let (mut late, day) = (span(202, 0, 0, 0, 0), 9 * DAY);
    (late.start_time_unix_nano, late.end_time_unix_nano) = (NOW + day, NOW + day + 1);
    reads.store(0, Ordering::Relaxed);
    fixture.send(&[late]);
    fixture.flush().await;
    assert_eq!(reads.load(Ordering::Relaxed), 0, "no other block covers that time");
    // The long span is found by its start and by its last day.
    for (start, found) in [
        (NOW - 3_650 * DAY, 1),
        (NOW - 100 * DAY, 0),
        (NOW + 4 * DAY + DAY / 2, 1),
    ] {
        assert_eq!(fixture.search("{}", window(start, MINUTE)).await.traces.len(), found);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_over_weeks_opens_the_newest_blocks_first() {
    let mut fixture = Fixture::new();
    fixture.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    fixture.flush().await;
    fill(&fixture, 3_000, DAY / 50);
    let reads = count_reads(&mut fixture);
    let answer = fixture.search("{}", window(NOW - 70 * DAY, 71 * DAY)).await;
    assert_eq!(answer.traces.len(), 10);
    let reads = reads.load(Ordering::Relaxed);
    // Opening a block takes two reads.
    assert!(reads < 4_000, "{reads} reads in a store of 3,000 blocks");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_is_too_large_is_refused_before_it_has_read_much() {
    let mut fixture = Fixture::new();
    fixture.send(&(0..20).map(|trace| span(trace, 0, 0, 0, 0)).collect::<Vec<_>>());
    fixture.flush().await;
    fill(&fixture, 5_000, DAY / 50);
    count_reads(&mut fixture);
    let budget = Budget::new(Limits {
        bytes_max: 100_000,
        ..Limits::default()
    });
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 10,
        spans_per_spanset: 3,
        after: None,
    };
    let query = query::parse("{ duration < 1us }").unwrap();
    let plan = Arc::new(SearchPlan::new(&query, request).unwrap());
    let refused = search(&fixture.snapshot().await, &plan, &fixture.context(budget.clone()), None).await;
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.starts_with("query would exceed query_bytes_max: it needs about "),
        "{refused}"
    );
    assert!(budget.bytes_spent() < 100_000);
}

//! Tests that a search for the newest traces joins only a few of many long ones, and has the answer of one that joins all.

use std::cmp::Reverse;
use std::sync::Arc;

use catalog::{Command, DeleteReason};
use query::answer::{Order, Place};
use query::budget::Budget;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::context::QueryContext;
use search::queries::search::{SearchAnswer, search};
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::fixture::{Fixture, SECOND};
use crate::long_traces::{ORDERED, SHIPPED, STRUCTURE, advance, around, is_joined, step};

const LIMIT: usize = 10;
const MILLISECOND: u64 = SECOND / 1_000;

/// Neither time follows the ids, and the two are unrelated.
fn ordered_at(trace: u32) -> u64 {
    ORDERED + u64::from(trace * 1_237 % 5_003) * MILLISECOND
}

fn shipped_at(trace: u32) -> u64 {
    SHIPPED + u64::from(trace * 3_571 % 5_003) * MILLISECOND
}

/// The first two seconds of orders are urgent, and every hundredth shipment is a return.
async fn with_orders(count: u32) -> Fixture {
    let mut fixture = Fixture::new();
    let order = |trace| {
        step(
            trace,
            0,
            if is_urgent(trace) { "urgent" } else { "order" },
            ordered_at(trace),
        )
    };
    let shipment = |trace| {
        step(
            trace,
            1,
            if is_return(trace) { "return" } else { "ship" },
            shipped_at(trace),
        )
    };
    for spans in [
        Vec::from_iter((0..count).map(order)),
        (0..count).map(shipment).collect(),
    ] {
        fixture.send(&spans);
        fixture.flush().await;
        advance(&fixture, SECOND);
    }
    while !is_joined(&fixture) {
        fixture.find_long_traces().await;
    }
    fixture
}

fn is_urgent(trace: u32) -> bool {
    ordered_at(trace) < ORDERED + 2 * SECOND
}

fn is_return(trace: u32) -> bool {
    trace.is_multiple_of(100)
}

/// With one thread, so that no join begins before the one ahead of it has raised the floor.
async fn page(fixture: &Fixture, text: &str, window: TimeRange, after: Option<Place>) -> SearchAnswer {
    let request = SearchRequest {
        window,
        limit: LIMIT,
        spans_per_spanset: 3,
        after,
    };
    let plan = Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap());
    let context = QueryContext {
        threads: 1,
        ..fixture.context(Budget::default())
    };
    let answer = search(&fixture.snapshot().await, &plan, &context, None).await.unwrap();
    assert_eq!(answer.stats.missing, Vec::<String>::new());
    let found: usize = answer.traces.iter().map(|trace| trace.held_bytes()).sum();
    assert_eq!(context.budget.held(), found as u64, "memory is released");
    answer
}

fn starts(answer: &SearchAnswer) -> Vec<u64> {
    answer.traces.iter().map(|trace| trace.start_unix_nanos).collect()
}

fn newest_first(starts: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut starts = Vec::from_iter(starts);
    starts.sort_by_key(|start| Reverse(*start));
    starts
}

#[tokio::test(flavor = "multi_thread")]
async fn the_joins_and_jobs_of_a_page_do_not_grow_with_the_long_traces() {
    for window in [around(SHIPPED), TimeRange::ALWAYS] {
        let mut costs = Vec::new();
        for count in [300, 3_000] {
            let fixture = with_orders(count).await;
            let first = page(&fixture, "{ }", window, None).await;
            let next = page(&fixture, "{ }", window, None).await;
            assert_eq!(starts(&first), newest_first((0..count).map(ordered_at))[..LIMIT]);
            assert_eq!(next.traces, first.traces);
            costs.push((first.stats.joined, next.stats.joined, next.stats.jobs));
        }
        assert_eq!(costs[0], costs[1]);
        assert_eq!((costs[0].0, costs[0].1), (16, 16));
    }
}

/// Whether the trace with this number matches.
type TraceFilter<'a> = &'a dyn Fn(u32) -> bool;

#[tokio::test(flavor = "multi_thread")]
async fn a_ranking_changes_no_answer() {
    // Only the larger number makes all searches share one set of long traces.
    for count in [600, 1_500] {
        let fixture = with_orders(count).await;
        let early_shipments = TimeRange {
            end_unix_nanos: SHIPPED + 2 * SECOND,
            ..around(SHIPPED)
        };
        let cases: [(&str, TimeRange, TraceFilter<'_>); 7] = [
            ("{ }", around(SHIPPED), &|_| true),
            ("{ }", early_shipments, &|trace| {
                shipped_at(trace) <= SHIPPED + 2 * SECOND
            }),
            (r#"{ name = "return" }"#, around(SHIPPED), &is_return),
            (STRUCTURE, TimeRange::ALWAYS, &|trace| {
                !is_urgent(trace) && !is_return(trace)
            }),
            // Every piece matches, and none of the newest traces does.
            (r#"{ name = "urgent" } > { }"#, around(SHIPPED), &is_urgent),
            (r#"{ name = "urgent" } > { }"#, TimeRange::ALWAYS, &is_urgent),
            ("{ } | count() = 1", TimeRange::ALWAYS, &|_| false),
        ];
        for (text, window, matches) in cases.iter().chain(&cases) {
            let expected = newest_first((0..count).filter(|trace| matches(*trace)).map(ordered_at));
            let answer = page(&fixture, text, *window, None).await;
            assert_eq!(starts(&answer), expected[..expected.len().min(LIMIT)], "{text}");
            assert!(
                answer.stats.joined <= u64::from(count),
                "{text}: a trace is joined twice"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_go_beyond_the_leading_traces() {
    let fixture = with_orders(200).await;
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let answer = page(&fixture, "{ }", around(SHIPPED), after).await;
        let Some(last) = answer.traces.last() else { break };
        after = Some(Order::Newest.place(last));
        found.extend(starts(&answer));
    }
    assert_eq!(found, newest_first((0..200).map(ordered_at)));
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_whose_first_parts_have_expired_start_later() {
    let fixture = with_orders(500).await;
    page(&fixture, "{ }", around(SHIPPED), None).await;
    let view = fixture.catalog.view();
    let orders = view.blocks().filter(|record| record.max_unix_nanos < SHIPPED);
    let delete = Command::Delete {
        ids: orders.map(|record| record.id).collect(),
        reason: DeleteReason::Retention,
    };
    fixture.catalog.change(delete).await.unwrap();
    for _ in 0..2 {
        let answer = page(&fixture, "{ }", around(SHIPPED), None).await;
        assert_eq!(starts(&answer), newest_first((0..500).map(shipped_at))[..LIMIT]);
    }
}

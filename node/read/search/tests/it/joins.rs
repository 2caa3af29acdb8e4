//! Tests that the reads for joining split traces grow with the number of blocks, not with blocks
//! times traces, and that traces which cannot match are not joined.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::{Budget, Limits};
use query::metrics::Intervals;
use query::source::{ColumnRead, ColumnRef, TimeRange};
use search::execute::whole_traces::{self, Visitor};
use search::queries::search::SearchAnswer;

use crate::fixture::{Fixture, NOW, SECOND, span, text, trace_id};

const BLOCKS: u32 = 40;
/// Traces that each block shares with the next.
const SPLIT_TRACES: u32 = 50;

#[tokio::test(flavor = "multi_thread")]
async fn joins_are_charged_the_same_when_memory_holds_only_some_row_groups() {
    let mut fixture = Fixture::new();
    for block in 0..BLOCKS {
        let part = |cut: u32, number: u8| {
            (cut * SPLIT_TRACES..(cut + 1) * SPLIT_TRACES).map(move |trace| Span {
                trace_id: (u128::from(trace) + 1)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
                    .to_be_bytes()
                    .to_vec(),
                ..span(0, number, 0, block.into(), 1)
            })
        };
        fixture.send(&part(block, 1).chain(part(block + 1, 0)).collect::<Vec<_>>());
        fixture.flush().await;
    }
    let bytes_within = async |memory_max| {
        let spans = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&spans);
        let visitor: Visitor = Box::new(move |chunk, is_split, _| {
            chunk.read_column(ColumnRead::all(&ColumnRef::Duration))?;
            let traces = chunk.traces()?;
            let whole = traces
                .ordinals
                .iter()
                .filter(|at| !is_split(&traces.ids[**at as usize]));
            counted.fetch_add(whole.count(), Ordering::Relaxed);
            Ok(traces.ids.iter().copied().filter(is_split).collect())
        });
        let context = fixture.context(Budget::new(Limits {
            memory_max,
            ..Limits::default()
        }));
        let stats = whole_traces::scan(&fixture.snapshot().await, TimeRange::ALWAYS, &context, visitor).await;
        assert_eq!(spans.load(Ordering::Relaxed), (2 * BLOCKS * SPLIT_TRACES) as usize);
        stats.unwrap().bytes
    };
    // A batch holds eight row groups.
    let (in_batches, at_once) = (bytes_within(800 << 10).await, bytes_within(1 << 30).await);
    assert_eq!(in_batches, at_once);
}

/// Two blocks with the roots of ten traces in the first, and their children in the second. Trace 0 has two children, which fail.
async fn split_in_two() -> Fixture {
    let (server, client, failed) = (2, 3, 4);
    let mut fixture = Fixture::new();
    fixture.send(&Vec::from_iter((0..10).map(|trace| span(trace, 0, 0, 0, server))));
    fixture.flush().await;
    fixture.send(&Vec::from_iter((1..10).map(|trace| span(trace, 1, 0, 1, client))));
    fixture.send(&[span(0, 1, 0, 1, failed), span(0, 2, 0, 1, failed)]);
    fixture.flush().await;
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metrics_query_joins_only_traces_with_a_span_that_it_may_count() {
    let (fixture, minute) = (
        split_in_two().await,
        Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap(),
    );
    for (operator, expected) in [(">>", (2.0, 1)), ("&>>", (3.0, 10)), ("!<<", (2.0, 1))] {
        let query = format!("{{ kind = server }} {operator} {{ status = error }} | count_over_time()");
        let (found, answer) = fixture.measure(&query, minute).await;
        assert_eq!((found.series[0].samples[0].1, answer.stats.joined), expected, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_by_count_joins_only_the_split_traces_that_are_large_enough() {
    let fixture = split_in_two().await;
    for (count, traces, joined) in [
        ("> 2", 1, 1),
        (">= 3", 1, 1),
        ("= 3", 1, 1),
        ("> 3", 0, 0),
        ("< 3", 9, 10),
    ] {
        let answer = fixture
            .search(&format!("{{ }} | count() {count}"), TimeRange::ALWAYS)
            .await;
        assert_eq!((answer.traces.len(), answer.stats.joined), (traces, joined), "{count}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_fetches_parent_ids_with_the_span_ids() {
    let mut fixture = split_in_two().await;
    fixture.close_blocks();
    let minute = Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap();
    let query = "{ kind = server } >> { status = error } | count_over_time()";
    let stats = fixture.measure(query, minute).await.1.stats;
    // Parent ids of their own would take two more reads.
    assert_eq!((stats.joined, stats.reads), (1, 10));
}

/// Ten whole traces of 5 seconds, and a newer one in two blocks. Its second span takes 0.2 seconds.
async fn slowest_beside_a_split_trace(gap_seconds: u64) -> SearchAnswer {
    let mut fixture = Fixture::new();
    fixture.send(&Vec::from_iter(
        (1..=10).flat_map(|trace| [span(trace, 0, 0, 0, 1), span(trace, 1, 0, 5, 1)]),
    ));
    fixture.flush().await;
    for piece in [span(0, 0, 0, 10, 1), span(0, 1, 0, 10 + gap_seconds, 199)] {
        fixture.send(&[piece]);
        fixture.flush().await;
    }
    fixture.search("{ } with(slowest=true)", TimeRange::ALWAYS).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_of_short_pieces_can_be_the_slowest() {
    for (gap_seconds, slowest) in [(4, false), (5, true)] {
        let found = slowest_beside_a_split_trace(gap_seconds).await.traces;
        let rank = found.iter().position(|trace| trace.trace_id == trace_id(0));
        assert_eq!(rank, slowest.then_some(0), "{gap_seconds}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_in_a_block_without_failures_fails_with_its_callee_in_another() {
    let client = 3;
    let failed_server = 8;
    let mut fixture = Fixture::new();
    fixture.send(&Vec::from_iter((0..10).map(|trace| span(trace, 0, 0, 0, client))));
    fixture.flush().await;
    fixture.send(&[span(4, 1, 0, 0, failed_server)]);
    fixture.flush().await;
    let minute = Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap();
    let query = "{ kind = client && span:failed = true } | count_over_time()";
    assert_eq!(fixture.measure(query, minute).await.0.series[0].samples[0].1, 1.0);
}

const LONG_TRACES: u8 = 200;
const SPANS_PER_PIECE: u8 = 100;

/// Two blocks with a piece of every trace, whose span ids do not compress. Only trace 0 has the flavour `f4`, at its root.
async fn long_traces_in_two_blocks() -> Fixture {
    let id_of = |trace: u8, number: u8| twox_hash::XxHash3_64::oneshot(&[trace, number]).to_le_bytes().to_vec();
    let mut fixture = Fixture::new();
    for first in [0, SPANS_PER_PIECE] {
        let piece = |trace: u8| {
            (first..first + SPANS_PER_PIECE).map(move |number| Span {
                span_id: id_of(trace, number),
                parent_span_id: if number == 0 { Vec::new() } else { id_of(trace, 0) },
                ..span(trace, 0, 0, first.into(), if (trace, number) == (0, 0) { 9 } else { 1 })
            })
        };
        fixture.send(&Vec::from_iter((0..LONG_TRACES).flat_map(piece)));
        fixture.flush().await;
    }
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn split_traces_that_cannot_match_cost_no_span_ids() {
    let fixture = long_traces_in_two_blocks().await;
    let ids_of_one_block = 8 * u64::from(LONG_TRACES) * u64::from(SPANS_PER_PIECE);
    for (query, traces) in [("{ traceDuration > 2m }", 0), ("{ traceDuration > 100s }", 10)] {
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        let has_read_ids = answer.stats.bytes > ids_of_one_block;
        assert_eq!((answer.traces.len(), has_read_ids), (traces, traces > 0), "{query}");
    }
    let hour = Intervals::instant(NOW - SECOND, NOW + 3_600 * SECOND).unwrap();
    for (spans, expected) in [
        (r#"{ span.flavour = "f0" } >> { }"#, 0),
        (r#"{ span.flavour = "f4" && kind = consumer } >> { }"#, 0),
        (r#"{ span.flavour = "f4" } >> { }"#, 199),
        (r#"{ span.flavour = "f0" || span.flavour = "f4" } >> { }"#, 199),
        (r#"{ span.flavour = "f0" || duration > 5ms } >> { }"#, 199),
        (r#"{ span.flavour = "f0" } !>> { }"#, 40_000),
    ] {
        let (found, answer) = fixture.measure(&format!("{spans} | count_over_time()"), hour).await;
        let count: f64 = found.series.iter().map(|series| series.samples[0].1).sum();
        let has_read_ids = answer.stats.bytes > ids_of_one_block;
        assert_eq!((count as u32, has_read_ids), (expected, expected > 0), "{spans}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_copies_of_a_span_may_each_meet_one_condition() {
    let mut fixture = Fixture::new();
    for key in ["a", "b"] {
        fixture.send(&[Span {
            attributes: vec![text(key, "yes".to_owned())],
            ..span(0, 0, 0, 0, 1)
        }]);
        fixture.flush().await;
    }
    let minute = Intervals::instant(NOW - SECOND, NOW + 60 * SECOND).unwrap();
    let query = r#"{ span.a = "yes" && span.b = "yes" } | count_over_time()"#;
    assert_eq!(fixture.measure(query, minute).await.0.series[0].samples[0].1, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_trace_costs_its_row_groups_only_their_trace_ids() {
    let mut fixture = Fixture::new();
    for (number, whole) in [(0, 1), (1, 2)] {
        fixture.send(&[span(0, number, 0, 0, 1), span(whole, 0, 0, 0, 1)]);
        fixture.flush().await;
    }
    let stats = fixture.search("{ traceDuration > 2h }", TimeRange::ALWAYS).await.stats;
    assert_eq!((stats.row_groups, stats.reads), (2, 2));
}

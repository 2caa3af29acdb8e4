//! Tests that a repeated metrics query scans only what has changed, and gets the answer of a scan.

use std::sync::atomic::{AtomicU32, Ordering};

use query::metrics::Intervals;

use crate::fixture::{Fixture, NOW, SECOND, span, trace_id};

const DESCENDANTS: &str = r#"{ name = "op-0" } >> { name = "op-1" } | count_over_time()"#;

/// Four blocks of one minute each, with a root and its child in every second.
async fn stored() -> Fixture {
    let mut fixture = Fixture::new();
    for block in 0..4 {
        let trace = |number: u8| [0, 1].map(|id| span(number, id, 0, number.into(), id + number % 20 * 3));
        fixture.send(&Vec::from_iter((60 * block..60 * (block + 1)).flat_map(trace)));
        fixture.flush().await;
    }
    fixture
}

fn steps(from_second: i64, step_seconds: u64) -> Intervals {
    let from = NOW.saturating_add_signed(from_second * SECOND as i64);
    Intervals::range(from, NOW + 600 * SECOND, step_seconds * SECOND).unwrap()
}

/// Checks the answer against that of a query which is new, and returns the number of blocks that were not scanned.
async fn cached_blocks(fixture: &Fixture, query: &str, intervals: Intervals) -> u32 {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let new = format!("{query} with(run={})", RUNS.fetch_add(1, Ordering::Relaxed));
    let ((series, answer), (expected, scan)) = (
        fixture.measure(query, intervals).await,
        fixture.measure(&new, intervals).await,
    );
    assert_eq!(series, expected, "{query}");
    assert_eq!(
        (scan.stats.blocks_cached, answer.stats.jobs),
        (0, answer.stats.jobs_done)
    );
    answer.stats.blocks_cached
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moving_window_scans_only_the_block_at_its_edge() {
    let fixture = stored().await;
    for query in [
        "{ } | quantile_over_time(duration, 0.9) by (name)",
        "{ } | compare({ status = error })",
        DESCENDANTS,
    ] {
        let mut cached = Vec::new();
        for (from, step) in [
            (-90, 10),
            (-90, 10),
            (-90, 10),
            (-40, 10),
            (30, 10),
            (40, 10),
            // Another step is a new query, whose first run records nothing.
            (-90, 20),
            (-90, 20),
            (-90, 20),
        ] {
            cached.push(cached_blocks(&fixture, query, steps(from, step)).await);
        }
        assert_eq!(cached, [0, 0, 4, 4, 3, 3, 0, 0, 4], "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_or_resent_span_has_its_block_scanned_again() {
    for (query, late) in [
        (DESCENDANTS, span(0, 2, 1, 0, 1)),
        ("{ } | count_over_time()", span(0, 1, 0, 0, 1)),
    ] {
        let mut fixture = stored().await;
        for expected in [0, 0, 4] {
            assert_eq!(cached_blocks(&fixture, query, steps(-90, 10)).await, expected);
        }
        fixture.send(&[late]);
        for expected in [3, 4] {
            assert_eq!(
                cached_blocks(&fixture, query, steps(-90, 10)).await,
                expected,
                "{query}"
            );
        }
        fixture.flush().await;
        for expected in [4, 5] {
            assert_eq!(
                cached_blocks(&fixture, query, steps(-90, 10)).await,
                expected,
                "{query}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_is_not_used_while_traces_are_hidden() {
    let mut fixture = stored().await;
    for (is_hidden, expected) in [(false, 0), (false, 0), (false, 4), (true, 0), (true, 0), (false, 4)] {
        fixture.hidden = is_hidden.then(|| trace_id(7)).into_iter().collect();
        assert_eq!(cached_blocks(&fixture, DESCENDANTS, steps(-90, 10)).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instant_query_scans_the_blocks_that_its_range_cuts_anew() {
    let fixture = stored().await;
    for (from, to, expected) in [(10, 200, 0), (10, 200, 0), (10, 200, 4), (20, 200, 3), (20, 210, 3)] {
        let range = Intervals::instant(NOW + from * SECOND, NOW + to * SECOND).unwrap();
        assert_eq!(cached_blocks(&fixture, DESCENDANTS, range).await, expected);
    }
}

//! Tests when the correction for split traces is computed, kept and reported as missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{RingTime, Settlement, SplitTraces};
use classifier::origins::Origin;
use counts::{Breakdown, MINUTE_NANOS, Plan};
use query::budget::Budget;
use query::reason::{Code, Reason};
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::compaction::Rewrite;
use shard::read::cache::Kind;

use super::{CLIENT, START, Sent, count, plan, rewrite, server};
use crate::fixture::{Fixture, NOW};

/// A failed call of service 0 to service 1. The callee's span is flushed first.
async fn with_a_failure_in_two_blocks() -> Fixture {
    let failed = |id, kind, service| Sent {
        kind,
        service,
        is_error: true,
        ..server(0, id, "pay")
    };
    let mut fixture = Fixture::new();
    for spans in [
        vec![failed(3, super::SERVER, 1)],
        vec![failed(1, super::SERVER, 0), failed(2, CLIENT, 0)],
    ] {
        fixture.send_body(&Vec::from_iter(spans.iter().flat_map(Sent::body)));
        fixture.flush().await;
    }
    fixture
}

/// The errors that began in each service, and the reasons why the answer is partial.
async fn origins(fixture: &Fixture) -> (Vec<(String, u64)>, Vec<Reason>) {
    let of_errors = Plan {
        breakdowns: vec![Breakdown::Errors],
        ..plan(60)
    };
    let (counts, stats) = count(fixture, of_errors).await;
    let mut by_service = BTreeMap::<String, u64>::new();
    for series in counts[Breakdown::Errors].series() {
        if series
            .key
            .subject
            .as_ref()
            .is_some_and(|subject| subject.origin == Some(Origin::Trace))
        {
            *by_service.entry(series.key.service.name().to_owned()).or_default() += series.total().spans;
        }
    }
    (by_service.into_iter().collect(), stats.missing)
}

fn only_in_the_callee() -> (Vec<(String, u64)>, Vec<Reason>) {
    (vec![("s1".to_owned(), 1)], Vec::new())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_that_a_flush_has_cut_begins_only_in_the_callee() {
    assert_eq!(
        origins(&with_a_failure_in_two_blocks().await).await,
        only_in_the_callee()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_that_is_too_large_for_a_query_is_provisional_until_it_is_prepared() {
    let fixture = with_a_failure_in_two_blocks().await;
    let oldest = fixture.snapshot().await.blocks().next().unwrap().id;
    fixture.change_record(oldest, |record| record.spans = 100_000_000);
    let context = fixture.context(Budget::default());
    // The first round leaves the flushed block to its merge, because its spans are too recent.
    for due_until in [START, NOW] {
        let (by_service, missing) = origins(&fixture).await;
        assert_eq!((by_service.len(), missing[0].code), (2, Code::Provisional));
        assert!(missing[0].contains("from 2023-11-06T00:07:00Z on"), "{missing:?}");
        search::corrections::prepare(&*fixture.snapshot().await, due_until, &context, &|| true).await;
    }
    assert_eq!(origins(&fixture).await, only_in_the_callee());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_is_kept_when_a_merge_passes_the_other_piece_to_a_new_seam() {
    let fixture = with_a_failure_in_two_blocks().await;
    for _ in 0..2 {
        // Each change gives the block a new id, as a merge does.
        let smaller = fixture
            .snapshot()
            .await
            .blocks()
            .min_by_key(|record| record.spans)
            .unwrap()
            .id;
        fixture.change_record(smaller, |record| {
            record.extent.settlement = Settlement::Seam { holders: Vec::new() };
        });
        assert_eq!(origins(&fixture).await, only_in_the_callee());
        assert_eq!(fixture.caches.usage(Kind::Correction).misses, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_spans_make_a_large_block_provisional_only_from_their_own_time() {
    let failed = |trace, id, kind, service, minute| Sent {
        kind,
        service,
        minute,
        is_error: true,
        ..server(trace, id, "pay")
    };
    let mut fixture = Fixture::new();
    let mut store = async |spans: Vec<Sent>, is_seam: bool| {
        fixture.send_body(&Vec::from_iter(spans.iter().flat_map(Sent::body)));
        fixture.flush().await;
        let snapshot = fixture.snapshot().await;
        let flushed = snapshot.blocks().find(|record| record.level == 0).unwrap();
        fixture.change_record(flushed.id, |record| {
            record.level = 1;
            match is_seam {
                true => record.extent.settlement = Settlement::Seam { holders: Vec::new() },
                false => record.spans = 100_000_000,
            }
        });
        let unprepared = origins(&fixture).await;
        let context = fixture.context(Budget::default());
        search::corrections::prepare(&*fixture.snapshot().await, NOW, &context, &|| true).await;
        (unprepared, origins(&fixture).await)
    };
    let callers = [0, 1].map(|trace| [failed(trace, 1, super::SERVER, 0, 7), failed(trace, 2, CLIENT, 0, 7)]);
    store(callers.concat(), false).await;
    let (_, prepared) = store(vec![failed(0, 3, super::SERVER, 1, 8)], true).await;
    assert_eq!(prepared, (vec![("s0".to_owned(), 1), ("s1".to_owned(), 1)], Vec::new()));

    let ((by_service, missing), prepared) = store(vec![failed(1, 3, super::SERVER, 1, 30)], true).await;
    assert_eq!(by_service, [("s0".to_owned(), 1), ("s1".to_owned(), 2)]);
    assert!(missing[0].contains("from 2023-11-06T00:30:00Z on"), "{missing:?}");
    assert_eq!(prepared, (vec![("s1".to_owned(), 2)], Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_blocks_need_no_correction() {
    let fixture = with_a_failure_in_two_blocks().await;
    while fixture.merge().await {}
    assert_eq!(origins(&fixture).await, only_in_the_callee());
    assert_eq!(fixture.caches.usage(Kind::Correction).misses, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_waits_for_the_correction_of_merged_blocks_that_it_would_skip_for_flushed_ones() {
    let fixture = with_a_failure_in_two_blocks().await;
    for record in Vec::from_iter(fixture.snapshot().await.blocks().cloned()) {
        fixture.change_record(record.id, |record| {
            record.spans = 5_000_000;
            record.traces = record.spans;
        });
    }
    assert_eq!(origins(&fixture).await.1[0].code, Code::Provisional);
    for record in Vec::from_iter(fixture.snapshot().await.blocks().cloned()) {
        fixture.change_record(record.id, |record| record.level = 1);
    }
    assert_eq!(origins(&fixture).await, only_in_the_callee());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_block_that_shares_no_trace_with_a_large_seam_is_not_provisional() {
    for seam_spans in [500_000, 3_000_000, 10_000_000] {
        let mut fixture = super::flushed(&[server(0, 1, "pay")]).await;
        let large = fixture.snapshot().await.blocks().next().unwrap().id;
        add_large_seam(&mut fixture, large, seam_spans).await;
        fixture.change_record(large, |record| {
            record.level = 1;
            record.spans = 100_000_000;
            record.traces = 5_000_000;
            record.split_traces = SplitTraces::All;
        });
        assert_eq!(origins(&fixture).await.1, Vec::<Reason>::new(), "{seam_spans}");
    }
}

/// Flushes one span of another trace, and describes its block as a seam of this many spans.
async fn add_large_seam(fixture: &mut Fixture, other_block: model::BlockId, spans: u64) {
    fixture.send_body(&server(1, 1, "pay").body());
    fixture.flush().await;
    let snapshot = fixture.snapshot().await;
    let flushed = snapshot.blocks().find(|record| record.id != other_block).unwrap();
    fixture.change_record(flushed.id, |record| {
        record.level = 1;
        record.spans = spans;
        record.traces = spans / 20;
        record.split_traces = SplitTraces::All;
        record.extent.settlement = Settlement::Seam { holders: Vec::new() };
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_query_does_not_add_up_the_corrections_again() {
    let fixture = with_a_failure_in_two_blocks().await;
    origins(&fixture).await;
    let before = fixture.caches.usage(Kind::CountSum);
    assert_eq!(origins(&fixture).await, only_in_the_callee());
    let after = fixture.caches.usage(Kind::CountSum);
    assert_eq!((after.hits - before.hits, after.misses - before.misses), (2, 0));
}

/// Flushes the spans, and merges their block with the seam if there is one. The result is the new seam.
async fn add_to_seam(fixture: &mut Fixture, spans: &[Sent]) {
    fixture.send_body(&Vec::from_iter(spans.iter().flat_map(Sent::body)));
    fixture.flush().await;
    let small_blocks = async || {
        let snapshot = fixture.snapshot().await;
        Vec::from_iter(snapshot.blocks().filter(|record| record.spans < 100).cloned())
    };
    if let Ok(both) = small_blocks().await.try_into() {
        let compactor = fixture.compactor();
        let reservation = compactor.reserve_merge(both).unwrap();
        compactor.merge(reservation, compactor.merger()).await.unwrap();
    }
    let [seam] = small_blocks().await.try_into().unwrap();
    fixture.change_record(seam.id, |record| {
        record.level = 1;
        record.extent.settlement = Settlement::Seam { holders: Vec::new() };
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_in_a_seam_makes_a_large_block_provisional_only_from_the_time_of_its_span() {
    let callee = |trace, minute| Sent {
        service: 1,
        minute,
        ..server(trace, 2, "pay")
    };
    let late_parts = [
        Sent {
            is_error: true,
            ..callee(1, 30)
        },
        Sent {
            attribute: ("http.response.status_code", "500"),
            ..callee(1, 30)
        },
    ];
    for part in late_parts {
        let mut fixture = super::flushed(&[server(0, 1, "pay"), server(1, 1, "pay")]).await;
        let large = fixture.snapshot().await.blocks().next().unwrap().id;
        fixture.change_record(large, |record| {
            record.level = 1;
            record.spans = 100_000_000;
        });
        let running = |span: Sent| Sent {
            is_running: true,
            ..span
        };
        add_to_seam(&mut fixture, &[running(callee(0, 8)), callee(0, 8), callee(1, 30)]).await;
        let context = fixture.context(Budget::default());
        search::corrections::prepare(&*fixture.snapshot().await, NOW, &context, &|| true).await;
        assert_eq!(origins(&fixture).await.1, Vec::<Reason>::new());
        add_to_seam(&mut fixture, &[running(part)]).await;
        let (_, missing) = origins(&fixture).await;
        assert!(missing[0].contains("from 2023-11-06T00:30:00Z on"), "{missing:?}");
    }
}

/// The reasons why the requests of the first day are partial.
async fn marks_of_day(fixture: &Fixture) -> Vec<Reason> {
    let of_day = Plan {
        steps: 24,
        breakdowns: vec![Breakdown::Services],
        ..plan(60)
    };
    count(fixture, of_day).await.1.missing
}

/// Flushes one span of a trace, ten minutes after the last flush. It starts at this hour.
async fn flush_at(fixture: &mut Fixture, trace: u8, id: u8, hour: u32) {
    let now = fixture.catalog.now();
    fixture.catalog.set_now(RingTime {
        unix_nanos: now.unix_nanos + 10 * MINUTE_NANOS,
        ..now
    });
    let span = Sent {
        minute: 60 * hour,
        ..server(trace, id, "pay")
    };
    fixture.send_body(&span.body());
    fixture.flush().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_with_long_traces_is_provisional_from_the_blocks_that_were_not_searched_for_more() {
    for second_trace in [0, 1] {
        let mut fixture = Fixture::new();
        flush_at(&mut fixture, 0, 1, 0).await;
        flush_at(&mut fixture, second_trace, 2, 3).await;
        fixture.find_long_traces().await;
        flush_at(&mut fixture, 2, 1, 6).await;
        assert_eq!(marks_of_day(&fixture).await, Vec::<Reason>::new());
        flush_at(&mut fixture, 2, 2, 9).await;
        let marks = marks_of_day(&fixture).await;
        let is_marked = marks.iter().any(|mark| mark.contains("from 2023-11-06T06:00:00Z on"));
        assert_eq!(is_marked, second_trace == 0, "{marks:?}");
        fixture.find_long_traces().await;
        assert_eq!(marks_of_day(&fixture).await, Vec::<Reason>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_say_that_thinning_has_left_a_long_trace_in_pieces() {
    let mut fixture = Fixture::new();
    flush_at(&mut fixture, 0, 1, 0).await;
    flush_at(&mut fixture, 0, 2, 3).await;
    fixture.find_long_traces().await;
    let keeps = Arc::new(|_: &model::TraceId| false);
    rewrite(&fixture, Rewrite::Thin { keeps }).await;
    let marks = marks_of_day(&fixture).await;
    assert!(marks[0].contains("counted in separate pieces"), "{marks:?}");
}

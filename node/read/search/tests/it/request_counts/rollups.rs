//! Tests rollups: they change no answer, whatever happens to their blocks, and a long range reads one for each day.

use std::sync::atomic::Ordering;

use catalog::{Command, DeleteReason};
use counts::DAY_MINUTES;
use object_store::ObjectStoreExt as _;
use shard::cataloging::catalog_client::CatalogClient as _;

use super::*;
use crate::stand_ins::count_reads;

/// Flushes a trace in which the service 2 calls another.
async fn flush(fixture: &mut Fixture, spans: &mut Vec<Sent>, minute: u32) {
    let trace = spans.last().map_or(0, |span| span.trace + 1);
    let new = [(1, SERVER, 2), (2, CLIENT, 2), (3, SERVER, trace % 2)].map(|(id, kind, service)| Sent {
        kind,
        service,
        minute,
        is_error: trace % 5 == id,
        nanos: 1_000 * i64::from(trace) + 1,
        ..server(trace, id, "a")
    });
    fixture.send_body(&Vec::from_iter(new.iter().flat_map(Sent::body)));
    fixture.flush().await;
    spans.extend(new);
}

/// Two days with two busy hours each, which have four blocks each.
async fn rolled_up() -> (Fixture, Vec<Sent>) {
    let (mut fixture, mut spans) = (Fixture::new(), Vec::new());
    for minute in [1, 7, 25, 40]
        .into_iter()
        .flat_map(|hour| [1, 15, 30, 45].map(|at| 60 * hour + at))
    {
        flush(&mut fixture, &mut spans, minute).await;
    }
    assert_eq!(fixture.run_rollup_jobs().await, 4 + 2);
    (fixture, spans)
}

fn two_days(step_minutes: u32) -> Plan {
    Plan {
        steps: 2 * DAY_MINUTES / step_minutes,
        ..plan(step_minutes)
    }
}

/// Checks the answers by minute, by hour and by six hours. Returns the sources of each, whose small tables take one read.
async fn sources(fixture: &mut Fixture, spans: &[Sent]) -> Vec<u64> {
    let mut reads = Vec::new();
    for plan in [1, 60, 360].map(two_days) {
        check(fixture, spans, &plan).await;
        let breakdowns = vec![Breakdown::Calls];
        reads.push(count(fixture, Plan { breakdowns, ..plan }).await.1.reads);
    }
    reads
}

#[tokio::test(flavor = "multi_thread")]
async fn rollups_follow_late_spans_expiry_and_erasure() {
    let (mut fixture, mut spans) = rolled_up().await;
    assert_eq!(sources(&mut fixture, &spans).await, [16, 4, 2]);
    assert_eq!(fixture.run_rollup_jobs().await, 0, "a new leader repeats nothing");
    let morning = Plan { steps: 1, ..plan(360) };
    check(&mut fixture, &spans[..12], &morning).await;

    flush(&mut fixture, &mut spans, 25 * 60 + 5).await;
    assert_eq!(sources(&mut fixture, &spans).await, [17, 5, 3]);
    assert_eq!(fixture.run_rollup_jobs().await, 2);
    assert_eq!(sources(&mut fixture, &spans).await, [17, 4, 2]);

    let oldest = fixture.snapshot().await.blocks().next().unwrap().id;
    let (ids, reason) = (vec![oldest], DeleteReason::Retention);
    fixture.catalog.change(Command::Delete { ids, reason }).await.unwrap();
    spans.retain(|span| span.trace != 0);
    assert_eq!(sources(&mut fixture, &spans).await, [16, 6, 5]);
    assert_eq!(fixture.run_rollup_jobs().await, 1);
    assert_eq!(sources(&mut fixture, &spans).await, [16, 6, 2]);
    assert_eq!(fixture.catalog.view().rollups_of(&fixture.tenant).count(), 3 + 2);

    spans.retain(|span| span.trace != 9);
    fixture.hidden = [trace_id(9)].into();
    sources(&mut fixture, &spans).await;
    let (keeps, forgets) = (
        Arc::new(|trace: &model::TraceId| *trace != trace_id(9)),
        Arc::new(|_: &[u8]| false),
    );
    rewrite(&fixture, Rewrite::Erase { keeps, forgets }).await;
    fixture.hidden = Arc::default();
    sources(&mut fixture, &spans).await;
    fixture.run_rollup_jobs().await;
    sources(&mut fixture, &spans).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traceql_by_the_hour_reads_a_directory_and_a_summary_for_each_day() {
    let (mut fixture, _) = rolled_up().await;
    let (reads, query) = (
        count_reads(&mut fixture),
        "{ } | rate() by (name) with (exemplars=false)",
    );
    let intervals = Intervals::range(START, START + 2 * DAY, 60 * MINUTE_NANOS).unwrap();
    let plan = metrics_plan(query, intervals).into_long_range();
    let (summed, stats) = fixture.summarised(&plan).await.unwrap();
    assert_eq!((reads.load(Ordering::Relaxed), stats.blocks_summarised), (4, 16));
    assert_eq!(summed, fixture.measure(query, intervals).await.0);
    check_traceql(&mut fixture).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_rollup_changes_no_answer_and_is_replaced() {
    let (mut fixture, spans) = rolled_up().await;
    let (view, store) = (fixture.catalog.view(), fixture.flusher.store.clone());
    for rollup in view.rollups_of(&fixture.tenant) {
        store.inner().delete(&store.path(&rollup.object.path)).await.unwrap();
    }
    check_traceql(&mut fixture).await;
    assert_eq!(sources(&mut fixture, &spans).await, [16; 3]);
    assert_eq!(fixture.run_rollup_jobs().await, 6);
    assert_eq!(sources(&mut fixture, &spans).await, [16, 4, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_without_readable_counts_stays_outside() {
    let (mut fixture, mut spans) = (Fixture::new(), Vec::new());
    for minute in 1..5 {
        flush(&mut fixture, &mut spans, minute).await;
    }
    let tables = fixture.snapshot().await.blocks().next().unwrap().bloom.range().end as usize;
    crate::summaries::change_oldest(&mut fixture, |all| all[tables] ^= 1).await;
    assert_eq!(fixture.run_rollup_jobs().await, 1);
    assert_eq!(
        fixture
            .catalog
            .view()
            .rollups_of(&fixture.tenant)
            .next()
            .unwrap()
            .blocks(),
        3
    );
    check(&mut fixture, &spans, &plan(60)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn longer_steps_read_coarser_cells_of_a_large_day() {
    let (mut fixture, mut spans) = (Fixture::new(), Vec::new());
    for part in 0..8_u8 {
        let new = Vec::from_iter((0..=250).map(|service| Sent {
            service,
            parent: 0,
            minute: 180 * u32::from(part) + 1,
            nanos: 1 << (u32::from(service) * u32::from(service) % 31),
            ..server(part, service + 1, "a")
        }));
        fixture.send_body(&Vec::from_iter(new.iter().flat_map(Sent::body)));
        fixture.flush().await;
        spans.extend(new);
    }
    assert_eq!(fixture.run_rollup_jobs().await, 1);
    let mut bytes = Vec::new();
    for (step, steps) in [(180, 8), (360, 4), (DAY_MINUTES + 180, 1)] {
        let (found, stats) = count(&fixture, Plan { steps, ..plan(step) }).await;
        assert_eq!(listed(&found), listed(&naive(&spans, step, false)));
        assert_eq!(
            found.tables.each_ref().map(Table::resolution_minutes),
            [1; Breakdown::COUNT]
        );
        bytes.push(stats.bytes);
    }
    assert!(bytes.is_sorted_by(|a, b| a > b), "{bytes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_for_running_spans_opens_only_the_blocks_that_have_one() {
    let (mut fixture, _) = rolled_up().await;
    let (reads, query) = (count_reads(&mut fixture), "{ span:running = true }");
    assert_eq!((fixture.find(query).await.len(), reads.load(Ordering::Relaxed)), (0, 2));
    fixture.send_body(
        &Sent {
            is_running: true,
            minute: 70,
            ..server(99, 1, "a")
        }
        .body(),
    );
    fixture.flush().await;
    assert_eq!(fixture.run_rollup_jobs().await, 2);
    count_reads(&mut fixture);
    assert_eq!(fixture.find(query).await.len(), 1);
}

//! Tests that a lookup of many traces has the spans of single lookups, and reads each row group once.

use std::collections::BTreeMap;

use model::{SpanTable, TraceId};
use object_store::ObjectStoreExt as _;
use proptest::prelude::*;
use query::budget::{Budget, Limits};
use search::stats::ScanStats;
use search::trace::bulk::BulkLookup;
use search::trace::{TraceSources, whole_trace};
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::against_naive::{any_case, ingest, run_cases};
use crate::fixture::{Fixture, NOW};
use crate::long_traces::step;

/// Each span with its resource and scope, sorted.
type Spans = Vec<[Vec<u8>; 3]>;

fn spans_of(table: &SpanTable) -> Spans {
    let mut spans = Vec::from_iter((0..table.len()).map(|row| {
        let mut span = Vec::new();
        table.write_span(row as u32, &mut span);
        // The order of the attributes follows that of the pieces.
        span.sort_unstable();
        let resource = table.resource()[row];
        let scope = table.scope()[row];
        [
            span,
            table.resources().get(resource).to_vec(),
            table.scopes().get(scope).to_vec(),
        ]
    }));
    spans.sort();
    spans
}

async fn in_bulk(
    fixture: &Fixture,
    traces: &[TraceId],
    bytes_max: u64,
    budget: Budget,
) -> (BTreeMap<TraceId, Spans>, ScanStats) {
    let snapshot = fixture.snapshot().await;
    let context = fixture.context(budget);
    let mut lookup = BulkLookup::new(&snapshot, &context, traces.to_vec(), bytes_max)
        .await
        .unwrap();
    let mut found = BTreeMap::new();
    while let Some((trace, whole)) = lookup.next().await.unwrap() {
        assert!(found.insert(trace, spans_of(&whole.spans)).is_none());
    }
    assert_eq!(context.budget.held(), 0, "memory is released");
    (found, lookup.stats)
}

async fn one_by_one(fixture: &Fixture, traces: &[TraceId]) -> BTreeMap<TraceId, Spans> {
    let snapshot = fixture.snapshot().await;
    let budget = Budget::default();
    let mut found = BTreeMap::new();
    for trace in traces {
        let reading = whole_trace(&snapshot, &fixture.blocks, *trace, TraceSources::ALL, u64::MAX, &budget);
        let spans = spans_of(&reading.await.unwrap().spans);
        found.extend((!spans.is_empty()).then_some((*trace, spans)));
    }
    found
}

/// The ids of [`step`].
fn ids(count: u32) -> Vec<TraceId> {
    (1..=u128::from(count)).map(|id| TraceId(id.to_be_bytes())).collect()
}

/// Every trace has a span in each block.
async fn with_blocks(blocks: u8, traces: u32) -> Fixture {
    let mut fixture = Fixture::new();
    for number in 0..blocks {
        fixture.send(&Vec::from_iter((0..traces).map(|trace| step(trace, number, "op", NOW))));
        fixture.flush().await;
    }
    fixture
}

#[test]
fn the_traces_are_those_of_single_lookups_wherever_their_spans_lie() {
    run_cases(any_case(), async |case| {
        let mut fixture = ingest(&case).await;
        let mut traces = Vec::from_iter(case.spans.iter().map(|span| crate::spans::trace_id(span.trace)));
        traces.push(TraceId([0xee; 16]));
        traces.sort_unstable();
        traces.dedup();
        fixture.hidden = [traces[0]].into();
        for _ in 0..2 {
            let (found, stats) = in_bulk(&fixture, &traces, u64::MAX, Budget::default()).await;
            prop_assert_eq!(stats.missing, Vec::<String>::new());
            prop_assert_eq!(found, one_by_one(&fixture, &traces).await);
            fixture.merge().await;
            fixture.close_blocks();
        }
        Ok(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_group_is_read_once_through_filters_and_through_indexes() {
    let mut fixture = with_blocks(20, 200).await;
    fixture.send(&[step(7, 50, "live", NOW), step(200, 0, "live", NOW)]);
    let traces = ids(202);
    let view = fixture.catalog.view();
    let row_groups: usize = view.blocks().map(|record| record.row_groups.len()).sum();
    let (found, stats) = in_bulk(&fixture, &traces, u64::MAX, Budget::default()).await;
    assert_eq!((found.len(), stats.row_groups as usize), (201, row_groups));
    assert_eq!(found.values().map(Vec::len).sum::<usize>(), 20 * 200 + 2);
    assert_eq!(found[&traces[7]], one_by_one(&fixture, &traces[7..8]).await[&traces[7]]);

    fixture.indexer().run(&fixture.tenant).await.unwrap();
    assert_eq!(fixture.catalog.view().trace_indexes_of(&fixture.tenant).count(), 1);
    fixture.close_blocks();
    let (indexed, stats) = in_bulk(&fixture, &traces, u64::MAX, Budget::default()).await;
    assert_eq!((indexed, stats.row_groups as usize), (found, row_groups));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_is_whole_or_left_out() {
    let fixture = with_blocks(3, 9_000).await;
    let traces = ids(9_000);
    let limits = Limits {
        memory_max: 8 << 20,
        ..Limits::default()
    };
    let (found, _) = in_bulk(&fixture, &traces, u64::MAX, Budget::new(limits)).await;
    assert!((1..traces.len()).contains(&found.len()), "{}", found.len());
    assert!(found.values().all(|spans| spans.len() == 3));
    assert_eq!(
        in_bulk(&fixture, &traces[..9], 10, Budget::default()).await.0,
        [].into()
    );

    let view = fixture.catalog.view();
    let store = &fixture.flusher.store;
    let last = view.object(view.blocks().last().unwrap().object).unwrap();
    store.inner().delete(&store.path(&last.path)).await.unwrap();
    let (found, stats) = in_bulk(&fixture, &traces[..9], u64::MAX, Budget::default()).await;
    assert_eq!((found.len(), stats.missing.len()), (0, 1));
}

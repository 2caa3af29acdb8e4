//! Tests the work that queries for counts share: the counters of live tables, and the sums of blocks.

use std::sync::Arc;

use counts::{Breakdown, Counts, Plan};
use proptest::prelude::*;
use query::budget::Budget;
use query::counting::CountsPlan;
use query::view::View;
use search::caches::Caches;
use search::snapshot::Snapshot;
use shard::read::cache::Kind;

use super::{Sent, VIEWS, any_spans, flushed, listed, plan, server};
use crate::fixture::Fixture;

/// Enough that a few changed traces are counted by themselves.
const OTHER_TRACES: std::ops::Range<u8> = 10..250;

fn all_tables() -> Plan {
    Plan {
        breakdowns: Breakdown::ALL.into(),
        ..plan(1)
    }
}

fn with_other_traces() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.send_body(&Vec::from_iter(
        OTHER_TRACES.flat_map(|trace| server(trace, 1, "a").body()),
    ));
    fixture
}

/// The counts, and the spans that were scanned for them.
async fn count(fixture: &Fixture, snapshot: &Arc<Snapshot>, plan: Plan) -> (Counts, u64) {
    let context = fixture.context(Budget::default());
    let query = CountsPlan { plan, filter: None };
    let (counts, _) = search::queries::request_counts::answer(snapshot, &query, &context)
        .await
        .unwrap();
    assert_eq!(context.budget.held(), counts.heap_bytes() as u64);
    (counts, context.budget.spans_spent())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    fn a_live_table_is_counted_as_each_snapshot_has_it(spans in any_spans(), asked in any::<[prop::sample::Index; 12]>()) {
        tokio::runtime::Runtime::new().unwrap().block_on(Box::pin(async {
            let mut fixture = with_other_traces();
            let mut snapshots = Vec::new();
            let resent = spans.iter().filter(|(_, batches)| batches & 1 != 0);
            for (span, _) in spans.iter().rev().chain(resent) {
                fixture.send_body(&span.body());
                snapshots.push(fixture.snapshot().await);
            }
            let scan = Plan { exact: Some(all_tables().used_steps()), ..all_tables() };
            for snapshot in asked.map(|at| at.get(&snapshots)) {
                let (found, _) = count(&fixture, snapshot, all_tables()).await;
                assert_eq!(listed(&found), listed(&count(&fixture, snapshot, scan.clone()).await.0));
            }
        }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_counts_only_the_live_traces_that_have_grown() {
    let mut fixture = with_other_traces();
    let scanned = async |fixture: &Fixture, plan| count(fixture, &fixture.snapshot().await, plan).await.1;
    assert_eq!(scanned(&fixture, plan(1)).await, OTHER_TRACES.len() as u64);
    fixture.view = Some(Arc::new(View::new(vec![(VIEWS[0].to_owned(), Vec::new())]).unwrap()));
    assert_eq!(scanned(&fixture, all_tables()).await, 0);
    fixture.send_body(&server(10, 2, "b").body());
    assert_eq!(scanned(&fixture, plan(5)).await, 2);

    assert!(fixture.caches.usage(Kind::LiveCounter).bytes > 0);
    fixture.flush().await;
    assert_eq!(fixture.caches.usage(Kind::LiveCounter).bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_table_whose_counter_does_not_fit_is_scanned() {
    let mut fixture = with_other_traces();
    fixture.caches = Caches::with_pools_of(1_000);
    for _ in 0..2 {
        let (counts, scanned) = count(&fixture, &fixture.snapshot().await, plan(1)).await;
        let requests = counts[Breakdown::Services].series().next().unwrap().total().spans;
        assert_eq!([requests, scanned], [OTHER_TRACES.len() as u64; 2]);
    }
    assert_eq!(fixture.caches.usage(Kind::LiveCounter).bytes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_with_the_same_view_share_the_sum_of_blocks() {
    let of = |service| Sent {
        service,
        ..server(service, 1, "a")
    };
    let mut fixture = flushed(&[of(0), of(2)]).await;
    let snapshot = fixture.snapshot().await;
    let mut kept_bytes = 0;
    for (view, services, is_new) in [
        (None, 2, true),
        (None, 2, false),
        (Some(VIEWS[0]), 1, true),
        (Some(VIEWS[0]), 1, false),
    ] {
        fixture.view = view.map(|spans| Arc::new(View::new(vec![(spans.to_owned(), Vec::new())]).unwrap()));
        let (counts, _) = count(&fixture, &snapshot, plan(1)).await;
        assert_eq!(counts[Breakdown::Services].keys().len(), services);
        let before = std::mem::replace(&mut kept_bytes, fixture.caches.usage(Kind::CountSum).bytes);
        assert_eq!(kept_bytes > before, is_new);
    }
}

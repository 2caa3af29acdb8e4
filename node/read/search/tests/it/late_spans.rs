//! Spans arrive between a query's snapshot and its scans, and change nothing in its answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::LogIndex;
use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::Budget;
use query::metrics::Intervals;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::context::QueryContext;
use search::distributed::live_scan::ScannedTails;
use search::distributed::remote_plan::RemotePlan;
use search::snapshot::Snapshot;

use crate::fixture::{Fixture, NOW, SECOND, append_command, metrics_plan, span, trace_id};

/// Flushes `stored`, and returns a snapshot and a context in which `late` arrives just before the first scan. With `plan`,
/// that is the scan of a leader, and the snapshot is the coordinating node's.
async fn racing(stored: &[Span], late: Span, plan: Option<RemotePlan>) -> (Arc<Snapshot>, QueryContext, Fixture) {
    let mut fixture = Fixture::new();
    fixture.send(stored);
    fixture.flush().await;
    fixture.send(&[span(9, 0, 0, 0, 1)]);
    let (mut snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    let (shard, command) = (Arc::clone(&fixture.shard), append_command(&fixture.tenant, &[late]));
    let has_arrived = AtomicBool::new(false);
    context.scheduler.delay_scans(Arc::new(move || {
        if !has_arrived.swap(true, Ordering::Relaxed) {
            shard.apply(LogIndex(3), &command, None).unwrap();
        }
        Duration::ZERO
    }));
    if let Some(plan) = plan {
        let result = search::workers::live_worker::run(Snapshot::clone(&snapshot), &plan, &context).await;
        snapshot = Arc::new(Snapshot {
            scanned: Arc::new(ScannedTails::new(vec![result.unwrap()], &Budget::default()).unwrap()),
            ..Snapshot::of_blocks(Arc::clone(&snapshot.view), &fixture.tenant)
        });
    }
    (snapshot, context, fixture)
}

/// The first bytes of the ids of trace 0's matching spans, alone and with a leader.
async fn found(text: &str, stored: &[Span], late: &Span) -> [Vec<u8>; 2] {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 10,
        spans_per_spanset: 0,
        after: None,
    };
    let plan = Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap());
    let mut found = [Vec::new(), Vec::new()];
    for (ids, of_leader) in found
        .iter_mut()
        .zip([None, Some(RemotePlan::Search(Arc::clone(&plan)))])
    {
        let (snapshot, context, _fixture) = racing(stored, late.clone(), of_leader).await;
        let traces = search::queries::search::search(&snapshot, &plan, &context, None)
            .await
            .unwrap()
            .traces;
        let sets = traces
            .iter()
            .filter(|trace| trace.trace_id == trace_id(0))
            .flat_map(|trace| &trace.spansets);
        ids.extend(sets.flat_map(|set| &set.spans).map(|span| span.span_id.0[0]));
    }
    found
}

/// A scan that saw the late span would take it for a whole trace. Of two matches of one trace, only one is kept.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_span_does_not_displace_the_flushed_spans_of_its_trace() {
    assert_eq!(
        found("{ }", &[span(0, 0, 0, 0, 1)], &span(0, 1, 0, 0, 1)).await,
        [[1], [1]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_part_does_not_make_a_finished_span_run() {
    let stored = [span(0, 0, 0, 0, 1)];
    let part = Span {
        end_time_unix_nano: 0,
        ..stored[0].clone()
    };
    assert_eq!(found("{ span:running = true }", &stored, &part).await, [[0; 0]; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_span_does_not_make_its_trace_count_twice() {
    let intervals = Intervals::instant(NOW - SECOND, NOW + SECOND).unwrap();
    let plan = Arc::new(metrics_plan("{ } > { } | count_over_time()", intervals));
    let (stored, of_leader) = (
        [span(0, 0, 0, 0, 1), span(0, 1, 0, 0, 1)],
        RemotePlan::Metrics(Arc::clone(&plan)),
    );
    let (snapshot, context, _fixture) = racing(&stored, span(0, 2, 0, 0, 1), Some(of_leader)).await;
    let answer = search::queries::metrics_query::measure(&snapshot, &plan, &context, None).await;
    let series = answer.unwrap().partial.finish(&plan, &context.budget).unwrap().series;
    assert_eq!(series[0].samples[0].1, 1.0);
}

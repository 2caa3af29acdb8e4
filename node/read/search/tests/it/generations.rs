//! Tests that a trace is joined across two generations of a shard while the older generation is not yet flushed.

use std::sync::Arc;

use catalog::GroupKey;
use model::{Generation, LogIndex, ManualClock, TenantId};
use query::budget::Budget;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::snapshot::Snapshot;
use shard::live::shard_state::{Shard, ShardOptions};

use crate::fixture::{Fixture, NOW, SECOND, append_command, group, ids, span};

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_that_is_live_in_two_generations_is_joined() {
    let mut fixture = Fixture::new();
    // The client resends a request whose response was late, after the shard has moved, with more spans of the same
    // trace.
    let first = [span(1, 0, 0, 0, 1), span(1, 1, 0, 1, 1)];
    let later = [
        first[0].clone(),
        first[1].clone(),
        span(1, 2, 1, 2, 1),
        span(2, 0, 0, 3, 1),
    ];
    fixture.send(&first);
    let next = GroupKey {
        generation: Generation(2),
        ..group()
    };
    fixture.catalog.edit(|catalog| catalog.open_group(next));
    let options = ShardOptions {
        spool_dir: "/nowhere".into(),
        rules: counts::TenantRules::default(),
        live_bytes_max: usize::MAX,
        clock: Arc::new(ManualClock::at(NOW)),
        new_block_id: ids(),
        wait_for_disk: Arc::new(|| panic!("unexpected wait for disk space")),
    };
    let successor = Arc::new(Shard::starting_after(next, LogIndex(0), options));
    let command = append_command(&TenantId::single(), &later);
    successor.apply(LogIndex(1), &command, None).unwrap();

    for is_spooled in [false, true] {
        if is_spooled {
            fixture.flusher.cut().await.unwrap();
            assert_eq!(fixture.shard.head().spooled_blocks(), 1);
        }
        let shards = [Arc::clone(&fixture.shard), Arc::clone(&successor)];
        let snapshot = Snapshot::take(&*fixture.catalog, &shards, &fixture.tenant)
            .await
            .unwrap();
        let (snapshot, context) = (Arc::new(snapshot), fixture.context(Budget::default()));
        let search = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 10,
            spans_per_spanset: 10,
            after: None,
        };
        let plan = SearchPlan::new(&query::parse("{} | count() = 3").unwrap(), search).unwrap();
        let found = search::queries::search::search(&snapshot, &Arc::new(plan), &context, None)
            .await
            .unwrap();
        assert_eq!(found.traces.len(), 1, "spooled: {is_spooled}");

        let measure = MetricsRequest {
            intervals: Intervals::range(NOW, NOW + 60 * SECOND, 60 * SECOND).unwrap(),
            exemplars: 0,
        };
        let plan = MetricsPlan::new(&query::parse("{} | count_over_time()").unwrap(), measure).unwrap();
        let plan = Arc::new(plan);
        let sums = search::queries::metrics_query::measure(&snapshot, &plan, &context, None)
            .await
            .unwrap();
        let series = sums.partial.finish(&plan, &Budget::default()).unwrap().series;
        let counted: f64 = series.iter().flat_map(|one| &one.samples).map(|(_, value)| value).sum();
        assert_eq!(counted, 4.0, "spooled: {is_spooled}");
    }
}

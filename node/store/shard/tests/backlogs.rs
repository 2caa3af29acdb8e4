//! Short runs of the model of background work: backlogs stay flat when all nodes work, and grow when one does.

#![expect(clippy::unwrap_used, reason = "a test panics on any error")]

#[allow(dead_code, reason = "the benchmark prints the other counts")]
mod backlog_model;

use backlog_model::{Cluster, Model, Report};

/// The size `large`, with a retention short enough to be reached.
const LARGE: Cluster = Cluster {
    spans_per_second: 600_000,
    nodes: 12,
    workers: 12,
    tenants: 1,
    retention_hours: 3,
};
/// The cache of Bloom filters of a node with 8 GiB.
const FILTER_CACHE_BYTES: u64 = 180 << 20;

/// Two consecutive periods after blocks have begun to expire.
async fn steady_periods(cluster: Cluster) -> [Report; 2] {
    let mut model = Model::new(cluster);
    model.run(cluster.retention_hours + 2).await;
    [model.run(2).await, model.run(2).await]
}

fn assert_flat([before, after]: &[Report; 2]) {
    let counts = |report: &Report| {
        let backlogs = [report.merge_backlog, report.index_backlog, report.unnamed_objects];
        backlogs.into_iter().chain([report.blocks])
    };
    let is_flat = counts(before)
        .zip(counts(after))
        .all(|(before, after)| after <= before + before / 4);
    assert!(is_flat && after.deletion_backlog == 0, "{before:?}, then {after:?}");
    assert!(after.filter_bytes < FILTER_CACHE_BYTES, "{after:?}");
}

#[tokio::test]
async fn backlogs_stay_flat_at_600_000_spans_a_second_on_twelve_nodes() {
    let periods = steady_periods(LARGE).await;
    assert_flat(&periods);
    let last = &periods[1];
    assert!(
        last.requests.deletes > 2 * 8_000,
        "every flushed object is deleted: {last:?}"
    );
    assert!(last.busiest_share < 1.0 / 10.0 && last.lookup_sources < 32, "{last:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn backlogs_stay_flat_at_five_million_spans_a_second_on_a_hundred_nodes() {
    let mut model = Model::new(Cluster {
        spans_per_second: 5_000_000,
        nodes: 100,
        workers: 100,
        retention_hours: 1,
        ..LARGE
    });
    model.run(3).await;
    let periods = [model.run(1).await, model.run(1).await];
    println!("{periods:?}");
    assert_flat(&periods);
    assert!(periods[1].busiest_share < 1.0 / 80.0, "{periods:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_flushes_of_many_tenants_are_compared_with_filters_that_fit_into_the_cache() {
    let cluster = Cluster { tenants: 10, ..LARGE };
    let mut model = Model::new(cluster);
    model.run(2).await;
    let (before, after) = (model.run(1).await, model.run(1).await);
    assert!(before.filter_bytes.max(after.filter_bytes) < FILTER_CACHE_BYTES);
    assert!(
        after.merge_backlog <= before.merge_backlog * 5 / 4,
        "{before:?}, then {after:?}"
    );
}

#[tokio::test]
async fn one_worker_falls_behind() {
    let mut model = Model::new(Cluster { workers: 1, ..LARGE });
    let (first, second) = (model.run(1).await, model.run(1).await);
    assert!(
        second.merge_backlog > first.merge_backlog * 3 / 2,
        "{first:?}, then {second:?}"
    );
}

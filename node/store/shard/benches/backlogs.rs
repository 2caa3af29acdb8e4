//! Backlogs of merges, indexes and deletions, requests to the bucket and blocks, day by day, from the model of
//! background work.
//!
//! `cargo bench -p vivace-shard --bench backlogs -- SPANS_PER_SECOND NODES DAYS DAYS_KEPT TENANTS`; the defaults are
//! `600000 12 30 14 1`.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on any error")]

#[path = "../tests/backlog_model/mod.rs"]
mod backlog_model;

use backlog_model::{Cluster, Model};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut given = std::env::args().filter_map(|argument| argument.parse::<u64>().ok());
    let [spans_per_second, nodes, days, days_kept, tenants] =
        [600_000, 12, 30, 14, 1].map(|default| given.next().unwrap_or(default));
    let mut model = Model::new(Cluster {
        spans_per_second,
        nodes,
        workers: nodes,
        tenants,
        retention_hours: days_kept * 24,
    });
    println!("{spans_per_second} spans/s of {tenants} tenants on {nodes} nodes, kept for {days_kept} days");
    println!(
        "day  blocks indexes | backlog: merge index delete unnamed |   writes     reads  lists  deletes | \
         slots busiest filters lookup"
    );
    for day in 1..=days {
        let report = model.run(24).await;
        let requests = report.requests;
        println!(
            "{day:>3} {:>7} {:>7} | {:>14} {:>5} {:>6} {:>7} | {:>8} {:>9} {:>6} {:>8} | {:>4.0}% {:>6.1}% {:>4} MB {:>6}",
            report.blocks,
            report.indexes,
            report.merge_backlog,
            report.index_backlog,
            report.deletion_backlog,
            report.unnamed_objects,
            requests.writes,
            requests.reads,
            requests.lists,
            requests.deletes,
            report.slot_use * 100.0,
            report.busiest_share * 100.0,
            report.filter_bytes / 1_000_000,
            report.lookup_sources,
        );
    }
}

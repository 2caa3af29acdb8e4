//! The serving side of a remote scan: runs another node's query on row groups of this node's home blocks.

use std::sync::Arc;

use catalog::CatalogView;
use comparison::scan::Collector;
use futures::StreamExt as _;
use model::TraceId;
use query::codec::encode;

use crate::compare::{Inventories, request_visitor};
use crate::context::QueryContext;
use crate::error::Result;
use crate::job::row_group_jobs;
use crate::remote_plan::RemotePlan;
use crate::remote_scan::RemoteScanResponse;
use crate::request_counts::Sums;
use crate::scan_plan::CONCURRENT_OPENS;
use crate::scan_request::{RowGroups, ScanQuery};
use crate::snapshot::Snapshot;
use crate::split_set::SplitSet;
use crate::{metrics_query, search, whole_traces};

/// Scans the row groups of a request. `hidden` are the traces that its [`ScanQuery::hidden`] stands for.
///
/// Errors: budget errors. Unreadable data is reported in the statistics.
pub async fn run(
    (query, source): (ScanQuery, RowGroups),
    view: Arc<CatalogView>,
    hidden: Arc<[TraceId]>,
    context: &QueryContext,
) -> Result<RemoteScanResponse> {
    let mut unknown_blocks = Vec::new();
    let mut jobs = Vec::new();
    let opening = futures::stream::iter(source.groups).map(|(id, groups)| {
        let record = view.block(id).filter(|record| record.tenant == query.tenant);
        let (record, view) = (record.cloned(), &view);
        async move {
            // The coordinating node retries a block that cannot be opened here.
            let block = match &record {
                Some(record) => context.blocks.open(view, record).await.ok(),
                None => None,
            };
            (id, groups, block)
        }
    });
    let opened: Vec<_> = opening.buffered(CONCURRENT_OPENS).collect().await;
    for (id, groups, block) in opened {
        match block {
            Some(block) if groups.iter().all(|group| *group < block.index().fences().len()) => {
                jobs.extend(row_group_jobs(&block, Some(id), groups));
            }
            Some(_) | None => unknown_blocks.push(id),
        }
    }
    jobs.sort_by_key(|job| std::cmp::Reverse(job.latest_start()));
    let snapshot = Arc::new(Snapshot {
        hidden,
        ..Snapshot::of_blocks(view, &query.tenant)
    });
    let assignment = (jobs, SplitSet::of(source.split));
    let (found, split, stats) = match &query.plan {
        RemotePlan::Search(plan) => {
            let (traces, split, stats) = search::serve(&snapshot, (plan, source.floor), assignment, context).await?;
            (context.encode(&query.tenant, traces).await?, split, stats)
        }
        RemotePlan::Metrics(plan) => {
            let (partial, split, stats) = metrics_query::serve(&snapshot, plan, assignment, context).await?;
            (context.encode(&query.tenant, partial).await?, split, stats)
        }
        RemotePlan::Pods(window, filter) => {
            let parts = Arc::<Inventories>::default();
            let visitor = parts.visitor(*window, filter.as_ref());
            let (joins, stats) = whole_traces::serve(&snapshot, (*window, visitor), assignment, context).await?;
            (encode(&parts.finish()), joins, stats)
        }
        RemotePlan::Requests(scan, sampling) => {
            let collector = Arc::new(Collector::for_part(*sampling));
            let visitor = request_visitor(scan, &collector);
            let (joins, stats) = whole_traces::serve(&snapshot, (scan.window, visitor), assignment, context).await?;
            let encoding = context.compute(&snapshot.tenant, move |_| Ok(encode(&collector.finish())));
            (encoding.await?, joins, stats)
        }
        RemotePlan::Counts(plan) => {
            let (sums, window) = (Sums::new(plan, &snapshot, context), query.plan.window());
            let (joins, stats) = whole_traces::serve(&snapshot, (window, sums.visitor()), assignment, context).await?;
            let encoding = context.compute(&snapshot.tenant, move |budget| Ok(encode(&sums.finish(budget)?)));
            (encoding.await?, joins, stats)
        }
        _ => {
            let message = "this kind of query is not run on the row groups of another node".to_owned();
            return Err(query::Error::Invalid { message }.into());
        }
    };
    Ok(RemoteScanResponse {
        found: found.into(),
        split,
        stats,
        unknown_blocks,
    })
}

//! The serving side of a remote scan: runs another node's query on row groups, on their home node or on a scanner.

use std::sync::Arc;

use catalog::CatalogView;
use comparison::pods::Inventory;
use comparison::scan::Collector;
use model::TraceId;
use query::codec::encode;
use shard::read::blocks::Probes;
use surveys::Surveyor;

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::distributed::remote_scan::RemoteScanResponse;
use crate::distributed::scan_request::{RowGroups, ScanQuery};
use crate::error::Result;
use crate::execute::driver::Driver;
use crate::execute::operator::Pool;
use crate::execute::scan;
use crate::execute::whole_traces::WholeTraces;
use crate::plan::job::row_group_jobs;
use crate::plan::opening::open_leading;
use crate::plan::split_set::SplitSet;
use crate::queries::compare::request_scan;
use crate::queries::request_counts::sums;
use crate::queries::{export, metrics_query, search, survey, tags};
use crate::snapshot::Snapshot;

/// Scans the row groups of a request. `hidden` are the traces that its [`ScanQuery::hidden`] stands for.
///
/// Errors: budget errors. Unreadable data is reported in the statistics.
#[boxed::future]
pub async fn run(
    (query, source): (ScanQuery, RowGroups),
    view: Arc<CatalogView>,
    hidden: Arc<[TraceId]>,
    context: &QueryContext,
) -> Result<RemoteScanResponse> {
    let snapshot = Arc::new(Snapshot {
        hidden,
        ..Snapshot::of_blocks(view, &query.tenant)
    });
    let records = source.groups.iter().filter_map(|(id, _)| snapshot.view.block(*id));
    let records = Vec::from_iter(records.filter(|record| record.tenant == query.tenant).cloned());
    let probes = if snapshot.hidden.is_empty() {
        Probes::Only(&source.split)
    } else {
        Probes::Any
    };
    // The coordinating node retries a block that cannot be opened here, or does not fit.
    let opened = open_leading(&snapshot, context, &records, probes.into(), &mut Vec::new()).await?;
    let (mut jobs, mut unknown_blocks) = (Vec::new(), Vec::new());
    for (id, groups) in source.groups {
        match opened.blocks.iter().find(|(record, _)| record.id == id) {
            Some((_, block)) if groups.iter().all(|group| *group < block.index().fences().len()) => {
                jobs.extend(row_group_jobs(block, Some(id), groups));
            }
            Some(_) | None => unknown_blocks.push(id),
        }
    }
    jobs.sort_by_key(|job| std::cmp::Reverse(job.latest_start()));
    let assignment = (jobs, SplitSet::of(source.split));
    let visit = |scan: WholeTraces, assignment| {
        let mut driver = Driver::new(&snapshot, context, scan);
        async move { driver.serve(assignment).await.map(|joins| (joins, driver.stats)) }
    };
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
            let parts = Arc::<Pool<Inventory>>::default();
            let visitor = parts.visitor(*window, filter.as_ref());
            let (joins, stats) = visit(WholeTraces::new(*window, visitor), assignment).await?;
            (encode(&parts.finish()), joins, stats)
        }
        RemotePlan::Requests(scan, sampling) => {
            let collector = Arc::new(Collector::for_part(*sampling));

            let (joins, stats) = visit(request_scan(scan, &collector), assignment).await?;
            let encoding = context.compute(&snapshot.tenant, move |_| Ok(encode(&collector.finish())));
            (encoding.await?, joins, stats)
        }
        RemotePlan::Survey(plan) => {
            let surveyor = Arc::new(Surveyor::new(plan.clone()));
            let (joins, stats) = visit(survey::local_scan(&surveyor), assignment).await?;
            (context.encode(&query.tenant, surveyor.take()).await?, joins, stats)
        }
        RemotePlan::Counts(plan) => {
            let (sums, scan) = sums(plan, &snapshot, context);
            let (joins, stats) = visit(scan, assignment).await?;
            let encoding = context.compute(&snapshot.tenant, move |budget| Ok(encode(&sums.finish(budget)?)));
            (encoding.await?, joins, stats)
        }
        RemotePlan::TagNames(lookup, scopes) => {
            let scan = tags::name_scan(Arc::new(lookup.compile()?), scopes.clone());
            let (parts, stats) = scan::serve(&snapshot, scan, assignment, context).await?;
            let names = tags::encode_names(parts, lookup.count_max, &query.tenant, context);
            (names.await?, Vec::new(), stats)
        }
        RemotePlan::TagValues(lookup, field) => {
            let scan = tags::value_scan(Arc::new(lookup.compile()?), field.clone());
            let (parts, stats) = scan::serve(&snapshot, scan, assignment, context).await?;
            let values = tags::encode_values(parts, lookup.count_max, &query.tenant, context);
            (values.await?, Vec::new(), stats)
        }
        RemotePlan::Export(selector, window) => {
            export::serve(&snapshot, (selector.clone(), *window), assignment, context).await?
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
        spans_spent: context.budget.spans_spent(),
        cpu_nanos: context.budget.cpu_nanos(),
    })
}

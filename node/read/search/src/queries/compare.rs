//! The scans of a comparison: the pod inventory and the sample of requests, from this node, leaders and home nodes.

use std::sync::Arc;

use comparison::pods::Inventory;
use comparison::scan::{Collector, Sample, Scan};
use query::SearchPlan;
use query::source::TimeRange;

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Result;
use crate::execute::operator::Pool;
use crate::execute::whole_traces::{Visitor, WholeTraces};
use crate::plan::sampling::StrideSampler;
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

impl Pool<Inventory> {
    pub(crate) fn visitor(self: &Arc<Self>, window: TimeRange, filter: Option<&Arc<SearchPlan>>) -> Visitor {
        let (parts, filter) = (Arc::clone(self), filter.cloned());
        Box::new(move |chunk, _, budget| {
            parts.with(|part| part.add_chunk(chunk, window, filter.as_deref(), budget))?;
            Ok(Vec::new())
        })
    }

    pub(crate) fn finish(&self) -> Inventory {
        let mut parts = self.take();
        let mut whole = parts.pop().unwrap_or_default();
        parts.iter().for_each(|part| whole.merge(part));
        whole
    }
}

pub(crate) fn request_scan(scan: &Scan, collector: &Arc<Collector>) -> WholeTraces {
    let visited = scan.clone();
    let pruned = scan.clone();
    let collector = Arc::clone(collector);
    WholeTraces::new(
        scan.window,
        Box::new(move |chunk, is_split, budget| collector.add_chunk(&visited, chunk, is_split, budget)),
    )
    .with_pruning(move |chunk| pruned.may_match(chunk))
}

/// The pods with spans in `window` that match `filter`. Leaders must have scanned for [`RemotePlan::Pods`].
///
/// Errors: budget errors. Unreadable data is reported in the statistics instead.
#[boxed::future]
pub async fn pods(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    filter: Option<&Arc<SearchPlan>>,
    context: &QueryContext,
) -> Result<(Inventory, ScanStats)> {
    let parts = Arc::<Pool<Inventory>>::default();
    let (plan, into) = (RemotePlan::Pods(window, filter.cloned()), Arc::clone(&parts));
    let scan = WholeTraces::new(window, parts.visitor(window, filter)).with_remote(
        move || plan.clone(),
        move |found: Inventory, budget| into.with(|part| part.merge_within(&found, budget)),
    );
    let stats = scan.run(snapshot, SplitTraceHandling::Ignore, None, context).await?;
    Ok((parts.finish(), stats))
}

/// The step of a [`comparison::scan::Stride`] at which a scan of `window` reads about `spans_max` spans of these blocks.
pub fn step(stored: &[Arc<Snapshot>], window: TimeRange, spans_max: u64) -> usize {
    let records = stored.iter().flat_map(|snapshot| snapshot.blocks_in(window));
    let spans: u64 = records.map(|record| record.spans).sum();
    (spans / spans_max).max(1) as usize
}

/// Adds the requests of `scan` to `collector`. Leaders must have scanned for [`RemotePlan::Requests`].
///
/// Errors: budget errors. Unreadable and thinned data is reported in the statistics instead.
#[boxed::future]
pub async fn requests(
    snapshot: &Arc<Snapshot>,
    scan: &Scan,
    collector: &Arc<Collector>,
    context: &QueryContext,
) -> Result<ScanStats> {
    let (planned, of, into) = (scan.clone(), Arc::clone(collector), Arc::clone(collector));
    let whole = request_scan(scan, collector).with_remote(
        move || RemotePlan::Requests(planned.clone(), of.sampling()),
        move |found: Sample, budget| into.merge(&found, budget),
    );
    let mut sampler = StrideSampler::new(scan.window, scan.stride);
    sampler.is_lookup = scan.is_for_details();
    let stats = whole
        .run(
            snapshot,
            SplitTraceHandling::Join,
            scan.stride.skips_chunks().then_some(&mut sampler),
            context,
        )
        .await?;
    collector.add_densities(sampler.densities);
    Ok(stats)
}

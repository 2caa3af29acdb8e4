//! The scan of a survey ([`surveys`]), on this node, leaders and home nodes.

use std::sync::Arc;

use surveys::Surveyor;

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Result;
use crate::execute::whole_traces::WholeTraces;
use crate::plan::sampling::StrideSampler;
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

pub(crate) fn local_scan(surveyor: &Arc<Surveyor>) -> WholeTraces {
    let search = Arc::clone(&surveyor.survey.search);
    let into = Arc::clone(surveyor);
    WholeTraces::new(
        surveyor.survey.window,
        Box::new(move |chunk, is_split, budget| into.add_chunk(chunk, is_split, budget)),
    )
    .with_pruning(move |chunk| search.may_match(chunk, false))
}

/// Adds one tenant's spans to `surveyor`. Leaders must have scanned for [`RemotePlan::Survey`].
///
/// Errors: budget errors. Unreadable and thinned data is reported in the statistics instead.
#[boxed::future]
pub async fn scan(snapshot: &Arc<Snapshot>, surveyor: &Arc<Surveyor>, context: &QueryContext) -> Result<ScanStats> {
    let survey = &surveyor.survey;
    let plan = RemotePlan::Survey(survey.clone());
    let into = Arc::clone(surveyor);
    let scan = local_scan(surveyor).with_remote(move || plan.clone(), move |found, budget| into.merge(found, budget));
    let mut sampler = StrideSampler::new(survey.window, survey.stride);
    let stats = scan
        .run(
            snapshot,
            SplitTraceHandling::Join,
            survey.stride.skips_chunks().then_some(&mut sampler),
            context,
        )
        .await?;
    surveyor.add_densities(sampler.densities);
    Ok(stats)
}

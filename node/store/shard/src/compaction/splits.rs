//! Computes the split traces of a merged block: those that may also be in other blocks.
//!
//! A trace in two blocks is listed by the later one. So the candidates are only the traces that the inputs list, minus
//! those now wholly in the result. A trace that only a block outside the merge lists stays listed there. Blocks added
//! during the merge list their traces against its inputs, which stay in the catalog until the result replaces them.
//! Only blocks whose records show that they may share traces with an input are checked.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{BlockExtent, BlockRecord, CatalogView, SplitTraces};
use model::{BlockId, TimeCoverage, TraceId};

use super::picker::Job;
use crate::blocks::shared_traces::blocks_from;
use crate::blocks::{Blocks, OpenBlock};
use crate::error::Result;

/// Returns the split traces and the extent of the result of `job`. `split_in_result` are the traces that the result
/// itself holds in several pieces.
pub(super) async fn of_result(
    blocks: &Blocks,
    view: &CatalogView,
    job: &Job,
    inputs: &[Arc<OpenBlock>],
    split_in_result: &[TraceId],
) -> Result<(SplitTraces, BlockExtent)> {
    let is_input = |id: BlockId| job.inputs.iter().any(|input| input.id == id);
    let is_other = |record: &&Arc<BlockRecord>| {
        !is_input(record.id) && job.inputs.iter().any(|input| input.may_share_traces(record))
    };
    let extent = BlockExtent::merged(job.inputs.iter().map(|input| &**input));
    let others = blocks_from(view, &job.tenant, &extent.times).filter(is_other);
    let others: Vec<_> = others.map(Arc::clone).collect();
    let candidates = match others.is_empty() {
        true => Vec::new(),
        false => candidates(job, inputs).await?,
    };
    let mut shared = blocks.find_shared(view, others, &candidates).await?;
    shared.add(split_in_result.iter().copied(), &TimeCoverage::default());
    Ok(shared.into_record(extent))
}

/// Traces that the inputs list, ascending. An input with [`SplitTraces::All`] contributes all its traces, at 16 bytes
/// each.
async fn candidates(job: &Job, inputs: &[Arc<OpenBlock>]) -> Result<Vec<TraceId>> {
    let mut candidates = BTreeSet::new();
    for (record, open) in job.inputs.iter().zip(inputs) {
        match &record.split_traces {
            SplitTraces::Listed(traces) => candidates.extend(traces.iter().copied()),
            SplitTraces::All => {
                for group in 0..open.index().fences().len() {
                    candidates.extend(open.block().trace_ids(group).await?);
                }
            }
        }
    }
    Ok(candidates.into_iter().collect())
}

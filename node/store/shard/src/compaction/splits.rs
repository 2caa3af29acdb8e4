//! Finds the traces that the inputs of a merge share with other blocks, and chooses those that go into its seam.
//!
//! A trace in two blocks is listed by at least one of them. The result lists those that its inputs list, unless they are now
//! whole, so a plain merge needs no others. A merge that settles also looks for the traces that other blocks list. Blocks added
//! during the merge list their traces against its inputs, which stay in the catalog until the result replaces them.
//! Only blocks whose records show that they may share traces with an input are checked.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::Separation;
use catalog::{BlockExtent, BlockRecord, CatalogView, Settlement, SplitTraces};
use model::{BlockId, TraceId};

use super::picker::{Job, SEAM_REACH_NANOS, STRAGGLER_DIVISOR};
use crate::error::Result;
use crate::read::blocks::shared_traces::{FoundShared, blocks_from};
use crate::read::blocks::{Blocks, OpenBlock};

/// A block is rewritten for its split traces if there is one for every so many of its row groups.
const GROUPS_PER_TRACE_MAX: usize = 16;
/// So few traces may all be false positives of a block's filter, and are looked up in it.
const CONFIRMED_MAX: usize = 8;

pub(super) async fn find(
    blocks: &Blocks,
    view: &CatalogView,
    job: &Job,
    inputs: &[Arc<OpenBlock>],
) -> Result<FoundShared> {
    let is_input = |id: BlockId| job.inputs.iter().any(|input| input.id == id);
    let is_other = |record: &&Arc<BlockRecord>| {
        !is_input(record.id) && job.inputs.iter().any(|input| input.may_share_traces(record))
    };
    let extent = BlockExtent::merged(job.inputs.iter().map(|input| &**input));
    let others: Vec<_> = blocks_from(view, &job.tenant, &extent.times)
        .filter(is_other)
        .cloned()
        .collect();
    let candidates = match others.is_empty() {
        true => Vec::new(),
        false => candidates(job, inputs, if job.settles { &others } else { &[] }).await?,
    };
    let mut shared = blocks.find_shared(view, others, &candidates).await?;
    for (record, traces) in &mut shared.holders {
        // An unreadable block may hold them all.
        if job.settles
            && traces.len() <= CONFIRMED_MAX
            && let Ok(held) = held_by(blocks, view, record, traces).await
        {
            *traces = held;
        }
    }
    shared.holders.retain(|(_, traces)| !traces.is_empty());
    Ok(shared)
}

/// The traces of the inputs that they or `others` list, ascending. Without a list, that is all of an input's, at 16 bytes each.
async fn candidates(job: &Job, inputs: &[Arc<OpenBlock>], others: &[Arc<BlockRecord>]) -> Result<Vec<TraceId>> {
    let mut candidates = BTreeSet::new();
    for (input, open) in job.inputs.iter().zip(inputs) {
        for record in others
            .iter()
            .filter(|other| other.may_share_traces(input))
            .chain([input])
        {
            let SplitTraces::Listed(traces) = &record.split_traces else {
                for group in 0..open.index().fences().len() {
                    candidates.extend(open.block().trace_ids(group).await?);
                }
                break;
            };
            candidates.extend(traces.iter().filter(|trace| open.may_contain_trace(trace)));
        }
    }
    Ok(candidates.into_iter().collect())
}

async fn held_by(
    blocks: &Blocks,
    view: &CatalogView,
    record: &BlockRecord,
    traces: &[TraceId],
) -> Result<Vec<TraceId>> {
    let block = blocks.open_without_filters(view, record).await?;
    let filter = blocks.trace_filter(view, record).await?;
    let mut held = Vec::new();
    for trace in traces {
        for group in filter.groups_of_trace(block.index(), trace) {
            if block.trace_ids(group).await?.binary_search(trace).is_ok() {
                held.push(*trace);
                break;
            }
        }
    }
    Ok(held)
}

/// The shared traces that can become whole, because each of their other blocks will give its part to a seam too. A block's first
/// seam also takes those that it shares with much smaller blocks: if they stay split, queries then join only small blocks.
pub(super) fn separation(job: &Job, shared: &FoundShared) -> Separation {
    let age = job.ages_from_unix_nanos();
    let pending = job
        .inputs
        .iter()
        .filter(|input| input.extent.settlement == Settlement::Pending);
    let small_spans = pending.map(|input| input.spans).sum::<u64>() / STRAGGLER_DIVISOR;
    let (mut moving, mut staying) = (BTreeSet::new(), BTreeSet::new());
    for (holder, traces) in shared.holders.iter().filter(|_| job.settles && !shared.is_truncated) {
        let is_rewritten = !holder.extent.is_thinned
            && holder.ages_from_unix_nanos().abs_diff(age) <= SEAM_REACH_NANOS
            && (holder.extent.settlement != Settlement::Settled
                || traces.len() * GROUPS_PER_TRACE_MAX >= holder.row_groups.len());
        for trace in traces {
            let has_stayed = match &holder.split_traces {
                _ if holder.extent.settlement != Settlement::Settled => false,
                SplitTraces::Listed(listed) => listed.binary_search(trace).is_ok(),
                SplitTraces::All => true,
            };
            if (is_rewritten && !has_stayed) || (holder.spans < small_spans && !holder.extent.is_thinned) {
                &mut moving
            } else {
                &mut staying
            }
            .insert(*trace);
        }
    }
    Separation {
        traces: moving.difference(&staying).copied().collect(),
        from_unix_nanos: age.saturating_sub(SEAM_REACH_NANOS),
    }
}

//! A worker's part of thinning and erasure: reads blocks and writes them again, and commits nothing.
//!
//! A job carries the rules or the trace ids by which the leader has decided. This node's own limits, findings and
//! clock play no part, and it declines a job for which its classification differs from the leader's. So nodes whose settings differ
//! for a moment delete no more than the leader alone would.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{BlockRecord, CatalogView};
use futures::future::BoxFuture;
use model::{BlockId, TraceId};
use search::error::chain;
use search::queries::summary::ErasedServices;
use shard::compaction::{Merger, Rewrite};
use shard::jobs::{JobFailure, JobOutput, JobRunner, JobSpec, TRACES_MAX};
use shard::{Kind, Result};

use crate::{Host, classification_of, kept, sorted};

/// Runs the jobs of thinning and erasure on this node.
#[derive(Clone, Copy)]
pub struct RuleJobs<'a> {
    pub host: &'a dyn Host,
    pub merger: &'a Merger,
}

impl std::fmt::Debug for RuleJobs<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RuleJobs").finish_non_exhaustive()
    }
}

impl JobRunner for RuleJobs<'_> {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        match job {
            JobSpec::Thin {
                block,
                keep,
                keep_percent,
                classification,
            } => Box::pin(self.thin(block, keep, keep_percent, classification)),
            JobSpec::Erase { block, traces, erase } => Box::pin(self.erase(block, traces, erase)),
            JobSpec::Probe { blocks, traces } => Box::pin(async move { Ok(self.probe(blocks.view(), &traces).await) }),
            JobSpec::Merge { .. }
            | JobSpec::Settle { .. }
            | JobSpec::Index { .. }
            | JobSpec::IndexWords { .. }
            | JobSpec::RollUp { .. }
            | JobSpec::FindLongTraces { .. }
            | JobSpec::Delete { .. }
            | JobSpec::Repair { .. } => Box::pin(async { Err(JobFailure::unexpected()) }),
        }
    }
}

impl RuleJobs<'_> {
    async fn thin(
        self,
        block: BlockId,
        keep: Vec<String>,
        keep_percent: f64,
        classification: Option<u64>,
    ) -> Result<JobOutput> {
        let Some(record) = self.host.catalog().view().block(block).map(Arc::clone) else {
            return Ok(JobOutput::Obsolete);
        };
        // The matches by the built-in rules are kept in any case.
        let check_classification = || match classification {
            Some(id) if classification_of(self.host, &record.tenant, &keep) != Some(id) => {
                let message = "this node has another classification for the tenant than the leader";
                Err(JobFailure::new(Kind::Unavailable, message))
            }
            _ => Ok(()),
        };
        check_classification()?;
        let kept = kept::judge(self.host, &record, &keep, keep_percent).await;
        check_classification()?;
        // Mostly a neighbouring block or a shard is unreadable, so another node would fail too.
        let kept = kept.map_err(|error| JobFailure::new(Kind::Corrupt, format!("{error:#}")))?;
        let (traces, split) = (kept.traces, kept.dropped_split);
        let keeps = Arc::new(move |trace: &TraceId| sorted::contains(&traces, trace));
        Ok(match self.merger.rewrite(block, Rewrite::Thin { keeps }).await? {
            JobOutput::Change { command, .. } => {
                let split = split[..split.len().min(TRACES_MAX)].to_vec();
                JobOutput::Thinned { command, split }
            }
            other => other,
        })
    }

    async fn erase(self, block: BlockId, traces: Arc<[TraceId]>, erase: Vec<String>) -> Result<JobOutput> {
        let keeps = Arc::new(move |trace: &TraceId| !sorted::contains(&traces, trace));
        let services = ErasedServices::new(&erase);
        let forgets = Arc::new(move |name: &[u8]| services.contains(name));
        let output = self.merger.rewrite(block, Rewrite::Erase { keeps, forgets }).await;
        // The message becomes part of the condition `Erased`.
        output.map_err(|error| JobFailure::new(error.kind(), chain(&error)).into())
    }

    async fn probe(self, view: &CatalogView, traces: &Arc<[TraceId]>) -> JobOutput {
        let (mut blocks, mut listed) = (Vec::new(), 0);
        for record in view.blocks() {
            // The next block may hold all of `traces`.
            if !blocks.is_empty() && listed + traces.len() > TRACES_MAX {
                break;
            }
            let held = held_traces(self.host, view, record, traces, Precision::Candidates).await;
            listed += held.as_ref().map_or(0, Vec::len);
            blocks.push(held.map_err(|error| format!("{error:#}")));
        }
        JobOutput::Held(blocks)
    }
}

/// The precision of [`held_traces`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precision {
    /// With the false positives of the block's filter, unless all are. Mostly reads one row group's trace ids.
    Candidates,
    Exact,
}

/// The subset of `traces` that a block holds.
pub(crate) async fn held_traces(
    host: &dyn Host,
    view: &CatalogView,
    record: &BlockRecord,
    traces: &Arc<[TraceId]>,
    precision: Precision,
) -> anyhow::Result<Vec<TraceId>> {
    let blocks = host.background_context().blocks;
    let (filter, traces) = (blocks.trace_filter(view, record).await?, Arc::clone(traces));
    let filtering = move || {
        let candidates = traces.iter().filter(|trace| filter.may_contain((*trace).into()));
        candidates.copied().collect()
    };
    let candidates: Vec<TraceId> = tokio::task::spawn_blocking(filtering).await?;
    if candidates.is_empty() {
        return Ok(candidates);
    }
    let open = blocks.open(view, record).await?;
    let groups: BTreeSet<usize> = candidates
        .iter()
        .flat_map(|trace| open.groups_of_trace(trace))
        .collect();
    let mut held = Vec::new();
    for group in groups {
        let ids = open.block().trace_ids(group).await?;
        held.extend(ids.into_iter().filter(|trace| sorted::contains(&candidates, trace)));
        if precision == Precision::Candidates && !held.is_empty() {
            return Ok(candidates);
        }
    }
    held.sort_unstable();
    held.dedup();
    Ok(held)
}

//! The reads that a comparison asks of its caller, and their order for a rollout and a selection.
//!
//! A scan of many spans first reads a part of the chunks. It reads more only while its sample is too small, so the cost follows the
//! question and not the traffic.

use std::sync::Arc;

use model::SpanTable;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::{Chunk, TimeRange};

use crate::answer::Answer;
use crate::plan::Plan;
use crate::rollout::{Thresholds, judge, needs_more};
use crate::scan::{Sample, Scan};
use crate::selection::{Roots, Selection};

/// The spans of blocks that each scan of a rollout reads at first. Its service has only a part of them.
const ROLLOUT_SPANS: u64 = 2 << 20;

/// One snapshot of a tenant's spans.
pub trait Store: Sync {
    type Error: From<query::Error> + Send;

    /// The step of a stride at which a scan of this window reads about this many spans; at least 1.
    fn step(&self, window: TimeRange, spans: u64) -> usize;
    /// Samples with a collector that [begins at this level](crate::scan::Collector::at_level). Errors: also if a chunk could not be
    /// read.
    fn sample_from(&self, level: u32, scans: &[Scan]) -> impl Future<Output = Result<Sample, Self::Error>> + Send;
    /// Keeps all traces while the sample has room.
    fn sample(&self, scans: &[Scan]) -> impl Future<Output = Result<Sample, Self::Error>> + Send {
        self.sample_from(0, scans)
    }
    /// Runs a plan of [`query::links`].
    fn collect(&self, plan: Arc<MetricsPlan>) -> impl Future<Output = Result<MetricsPartial, Self::Error>> + Send;
    /// The table of the plan's first breakdown. Errors: also if some counts are missing.
    fn counts(&self, plan: counts::Plan) -> impl Future<Output = Result<counts::Table, Self::Error>> + Send;
    /// A store may answer without the data that it cannot read, instead of failing. This is the number of such answers so far.
    fn partial_reads(&self) -> usize {
        0
    }
    /// A few spans in the form that queries read.
    fn chunk_of(spans: &SpanTable) -> impl Chunk;
    /// The budget of the query. Statistics end early once it is cancelled.
    fn budget(&self) -> query::budget::Budget {
        query::budget::Budget::default()
    }
    /// Runs statistics where they may block. Errors: the query was cancelled meanwhile.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Self::Error>> + Send;
}

impl Plan {
    /// `requests_max` is the size of the store's samples. Errors: those of the store.
    pub async fn answer<S: Store>(
        self,
        store: &S,
        thresholds: &Thresholds,
        requests_max: usize,
    ) -> Result<Answer, S::Error> {
        let (mut scans, checkpoint) = (self.scans, self.checkpoint);
        for scan in &mut scans {
            scan.stride.steps = [store.step(scan.window, ROLLOUT_SPANS); 2];
        }
        loop {
            let (sample, thresholds, mut heading) =
                (store.sample(&scans).await?, thresholds.clone(), self.heading.clone());
            heading.sampled = sample.is_partial();
            let judging =
                store.compute(move || judge(heading, &sample.requests.with_folded_names(), checkpoint, &thresholds));
            let (mut answer, mut is_enough) = (judging.await?, true);
            for scan in &mut scans {
                is_enough &= !scan.stride.widen(needs_more(&answer, requests_max));
            }
            if is_enough {
                let scans = answer.scans_for_details(&scans);
                answer.add_details(&store.sample(&scans).await?);
                return Ok(answer);
            }
        }
    }
}

impl Selection {
    /// Errors: those of the store.
    pub async fn answer<S: Store>(self, store: &S, thresholds: Thresholds) -> Result<Answer, S::Error> {
        let Some(roots) = Roots::of(&store.sample(&[self.scan_for_roots()]).await?) else {
            return Ok(Answer::inconclusive("the query selects no trace in this window"));
        };
        let sample = store.sample(&[self.scan_for_facts(&roots)]).await?;
        store.compute(move || self.explain(&roots, &sample, &thresholds)).await
    }
}

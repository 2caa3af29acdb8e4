//! The reads that a comparison asks of its caller.

use std::sync::Arc;

use model::SpanTable;
use model::weight::Schedule;
use query::SearchPlan;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::{Chunk, TimeRange};

use crate::scan::{Sample, Scan};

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
    fn counts(&self, plan: counts::Plan) -> impl Future<Output = Result<counts::Table, Self::Error>> + Send {
        self.counts_among(None, plan)
    }
    /// [`Store::counts`] of only the spans that `filter` returns. With a filter, spans are scanned in place of summaries.
    fn counts_among(
        &self,
        filter: Option<Arc<SearchPlan>>,
        plan: counts::Plan,
    ) -> impl Future<Output = Result<counts::Table, Self::Error>> + Send;
    /// A store may answer without the data that it cannot read, instead of failing. This is the number of such answers so far.
    fn partial_reads(&self) -> usize {
        0
    }
    /// The rates of sampling at ingestion. When they fall, fewer missing spans are evidence of missing requests.
    fn ingest_rates(&self) -> Arc<Schedule> {
        Arc::default()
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

//! A generic parallel scan: runs one function over every chunk of a snapshot.
//!
//! For queries that need no joining of split traces, such as tag names and values. [`crate::queries::search`] and
//! [`crate::queries::metrics_query`] have their own operators because they join traces.

use std::sync::Arc;

use model::BlockId;
use model::words::SoughtWords;
use query::answer::Place;
use query::budget::Budget;
use query::codec::{Codec, decode};
use query::reason::Reason;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::{Error, Result};
use crate::execute::driver::{Assignment, Driver};
use crate::execute::operator::{ChunkOutcome, Pool, ProgressObserver, ScanOperator, ScanProgress, Site};
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The partial results and statistics of a scan.
#[derive(Debug, Default)]
pub struct ScanResult<T> {
    /// In no particular order.
    pub parts: Vec<T>,
    pub stats: ScanStats,
    /// Why the scan ended early: cancellation, or a limit.
    pub stopped_by: Option<query::Error>,
}

impl<T> ScanResult<T> {
    /// The parts, and statistics that report an early end as missing data.
    pub(crate) fn into_partial(mut self) -> (Vec<T>, ScanStats) {
        self.stats
            .missing
            .extend(self.stopped_by.map(|error| Reason::limit(error.to_string())));
        (self.parts, self.stats)
    }
}

/// Receives the parts collected since its last call.
pub type ScanObserver<T> = Arc<dyn ProgressObserver<ScanResult<T>>>;

struct Scan<T, F> {
    work: F,
    /// The plan by which other processes do the same work.
    remote: Option<RemotePlan>,
    parts: Pool<T>,
    observer: Option<ScanObserver<T>>,
}

/// Calls `work` for every chunk that overlaps `window`, each thread with its own `T`. The leaders of other tails add theirs.
///
/// If the budget runs out, the results so far are returned. Errors: the first error of kind rejected that `work`
/// returns. Unreadable data is reported in the result instead.
pub async fn scan<T, F>(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    context: &QueryContext,
    observer: Option<ScanObserver<T>>,
    work: F,
) -> Result<ScanResult<T>>
where
    T: Codec + Default + Send + 'static,
    F: Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
{
    scan_for(snapshot, (window, None, None), context, observer, work).await
}

/// [`scan`] without the row groups that word indexes rule out for `sought`. Other processes may take part with `remote`.
pub(crate) async fn scan_for<T: Codec + Default + Send + 'static>(
    snapshot: &Arc<Snapshot>,
    (window, sought, remote): (TimeRange, Option<SoughtWords>, Option<RemotePlan>),
    context: &QueryContext,
    observer: Option<ScanObserver<T>>,
    work: impl Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
) -> Result<ScanResult<T>> {
    // A report follows a job, and so would confirm a word that the view hides.
    let observer = observer.filter(|_| context.view.is_none() || sought.is_none());
    let scan = Scan {
        work,
        remote,
        parts: Pool::default(),
        observer,
    };
    let mut driver = Driver::new(snapshot, context, scan);
    driver.plan(window, SplitTraceHandling::Ignore).prune(sought).await;
    let scanning = async {
        driver.merge_live().await?;
        driver.run_planned(|_| true).await
    };
    let stopped_by = match scanning.await {
        Ok(()) => None,
        Err(Error::Query(error)) if matches!(error.kind(), query::Kind::Cancelled | query::Kind::TooExpensive) => {
            Some(error)
        }
        Err(error) => return Err(error),
    };
    let (parts, stats) = (driver.operator.parts.take(), driver.stats);
    Ok(ScanResult {
        parts,
        stats,
        stopped_by,
    })
}

/// Calls `work` for row groups of another node's scan.
///
/// Errors: budget errors, because that node could not tell which row groups a partial result covers.
pub(crate) async fn serve<T: Codec + Default + Send + 'static>(
    snapshot: &Arc<Snapshot>,
    work: impl Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
    assignment: Assignment,
    context: &QueryContext,
) -> Result<(Vec<T>, ScanStats)> {
    let scan = Scan {
        work,
        remote: None,
        parts: Pool::default(),
        observer: None,
    };
    let mut driver = Driver::new(snapshot, context, scan);
    driver.serve(assignment).await?;
    Ok((driver.operator.parts.take(), driver.stats))
}

impl<T, F> ScanOperator for Scan<T, F>
where
    T: Codec + Default + Send + 'static,
    F: Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
{
    fn folds_parts(&self) -> bool {
        false
    }

    fn may_end_early(&self, _: bool) -> bool {
        true
    }

    fn scan_chunk(&self, _: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        self.parts.with(|part| (self.work)(chunk, part, budget))?;
        Ok(ChunkOutcome::default())
    }

    fn merge_encoded(&self, found: &[u8], _: Option<BlockId>, _: &Budget) -> query::Result<bool> {
        Ok(decode(found).map(|part| self.parts.push(part)).is_ok())
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        self.remote.clone().map(|plan| (plan, None))
    }

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn report_progress(&self, ScanProgress { stats, .. }: ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            let (parts, stopped_by) = (self.parts.take(), None);
            observer.show(ScanResult {
                parts,
                stats,
                stopped_by,
            });
        }
        Ok(())
    }
}

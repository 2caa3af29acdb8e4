//! A generic parallel scan: runs one function over every chunk of a snapshot.
//!
//! For queries that need no joining of split traces, such as tag names and values. [`crate::queries::search`] and
//! [`crate::queries::metrics_query`] have their own operators because they join traces.

use std::sync::Arc;

use model::BlockId;
use model::words::Sought;
use query::budget::Budget;
use query::codec::{Codec, decode};
use query::reason::Reason;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::error::{Error, Result};
use crate::execute::driver::Driver;
use crate::execute::operator::{ChunkOutcome, Pool, ProgressObserver, ScanOperator, ScanProgress, Site};
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The partial results and statistics of a scan.
#[derive(Debug, Default)]
pub struct Scanned<T> {
    /// In no particular order.
    pub parts: Vec<T>,
    pub stats: ScanStats,
    /// Why the scan ended early: cancellation, or a limit.
    pub cut: Option<query::Error>,
}

impl<T> Scanned<T> {
    /// The parts, and statistics that report an early end as missing data.
    pub(crate) fn into_partial(mut self) -> (Vec<T>, ScanStats) {
        self.stats
            .missing
            .extend(self.cut.map(|error| Reason::limit(error.to_string())));
        (self.parts, self.stats)
    }
}

/// Receives the parts collected since its last call.
pub type ScanObserver<T> = Arc<dyn ProgressObserver<Scanned<T>>>;

struct Scan<T, F> {
    work: F,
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
) -> Result<Scanned<T>>
where
    T: Codec + Default + Send + 'static,
    F: Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
{
    scan_for(snapshot, (window, None), context, observer, work).await
}

/// [`scan`] without the row groups that word indexes rule out for `sought`.
pub(crate) async fn scan_for<T: Codec + Default + Send + 'static>(
    snapshot: &Arc<Snapshot>,
    (window, sought): (TimeRange, Option<Sought>),
    context: &QueryContext,
    observer: Option<ScanObserver<T>>,
    work: impl Fn(&dyn Chunk, &mut T, &Budget) -> query::Result<()> + Send + Sync + 'static,
) -> Result<Scanned<T>> {
    // A report follows a job, and so would confirm a word that the view hides.
    let observer = observer.filter(|_| context.view.is_none() || sought.is_none());
    let parts = Pool::default();
    let mut driver = Driver::new(snapshot, context, Scan { work, parts, observer });
    driver.plan(window, SplitTraceHandling::Ignore).prune(sought).await;
    let scanning = async {
        driver.merge_live().await?;
        driver.run_planned(|_| true).await
    };
    let cut = match scanning.await {
        Ok(()) => None,
        Err(Error::Query(error)) if matches!(error.kind(), query::Kind::Cancelled | query::Kind::TooExpensive) => {
            Some(error)
        }
        Err(error) => return Err(error),
    };
    let (parts, stats) = (driver.operator.parts.take(), driver.stats);
    Ok(Scanned { parts, stats, cut })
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

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn report_progress(&self, ScanProgress { stats, .. }: ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            let (parts, cut) = (self.parts.take(), None);
            observer.show(Scanned { parts, stats, cut });
        }
        Ok(())
    }
}

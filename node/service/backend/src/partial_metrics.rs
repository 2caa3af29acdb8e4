//! The result of a metrics query before it becomes series, in which form it merges with that of another cluster.

use query::budget::Budget;
use query::metrics::{AdvisedSeries, Intervals, MetricsPartial, MetricsPlan};

use crate::querier::{HeldMemory, MetricsAnswer, ScanStats};

#[derive(Debug, Default)]
pub struct PartialMetrics {
    /// The intervals of `partial`, which may be longer or fewer than requested. `None` if all of them have expired.
    pub intervals: Option<Intervals>,
    pub partial: MetricsPartial,
    pub stats: ScanStats,
    pub held: HeldMemory,
}

impl MetricsAnswer {
    /// Turns partial aggregates into at most `series_max` series, which stay charged to `budget`.
    pub fn of_partial(
        mut sums: MetricsPartial,
        plan: &MetricsPlan,
        series_max: usize,
        mut stats: ScanStats,
        budget: &Budget,
    ) -> query::Result<Self> {
        let is_truncated = sums.keep_largest(plan, series_max);
        let AdvisedSeries {
            mut set,
            advice,
            distinct,
            ..
        } = sums.finish_with_advice(plan, budget)?;
        set.keep_first(series_max);
        if let Some(precision) = distinct {
            let reasons = precision.reasons(&stats.missing);
            stats.missing.extend(reasons);
        }
        Ok(Self {
            series: set.series,
            step_nanos: plan.intervals().step_nanos(),
            is_truncated: is_truncated || set.is_truncated,
            advice,
            unfinished_to: None,
            stats,
            held: HeldMemory::default(),
        })
    }
}

//! Turns the results of a scan into the previews of a query.

use std::sync::Arc;

use query::answer::TraceMatch;
use query::budget::Budget;
use query::metrics::MetricsPlan;
use search::execute::executor::ProgressObserver;

use backend::progress::Progress;
use backend::querier::{HeldMemory, MetricsAnswer, SearchAnswer};

/// Publishes previews of a running search.
pub(super) struct SearchWatcher {
    pub(super) preview: Arc<Progress<SearchAnswer>>,
    /// Each preview has the limits and the memory pools of this budget.
    pub(super) budget: Budget,
}

impl ProgressObserver<search::queries::search::SearchAnswer> for SearchWatcher {
    fn wants_progress(&self) -> bool {
        self.preview.is_wanted()
    }

    fn show(&self, so_far: search::queries::search::SearchAnswer) {
        let held = HeldMemory::from(self.budget.afresh());
        // The final answer has the traces for which a preview has no memory.
        let fits = held
            .grow(so_far.traces.iter().map(TraceMatch::held_bytes).sum())
            .is_ok();
        self.preview.show(SearchAnswer {
            traces: if fits { so_far.traces } else { Vec::new() },
            next: None,
            stats: so_far.stats,
            held,
        });
    }
}

/// Publishes previews of a running metrics query.
pub(super) struct MetricsWatcher {
    pub(super) preview: Arc<Progress<MetricsAnswer>>,
    pub(super) plan: Arc<MetricsPlan>,
    /// Each preview has the limits and the memory pools of this budget.
    pub(super) budget: Budget,
    /// Maximum number of series in an answer.
    pub(super) series_max: usize,
}

impl ProgressObserver<search::queries::metrics_query::MetricsAnswer> for MetricsWatcher {
    fn wants_progress(&self) -> bool {
        self.preview.is_wanted()
    }

    fn show(&self, so_far: search::queries::metrics_query::MetricsAnswer) {
        let unfinished_to = so_far.unfinished_to;
        // A previewed series must remain in the final answer, which is not yet certain for ranked or truncated series.
        let progress = MetricsAnswer {
            unfinished_to,
            stats: so_far.stats.clone(),
            ..MetricsAnswer::default()
        };
        if self.plan.ranks_series() {
            return self.preview.show(progress);
        }
        // An error here recurs for the final answer and is reported there.
        let budget = self.budget.afresh();
        if let Ok(answer) =
            MetricsAnswer::of_partial(so_far.partial, &self.plan, self.series_max, so_far.stats, &budget)
        {
            self.preview.show(match answer.is_truncated {
                true => progress,
                false => MetricsAnswer {
                    unfinished_to,
                    held: budget.into(),
                    ..answer
                },
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use query::metrics::partial::{GroupKey, Timeline};
    use query::metrics::{Intervals, MetricsPartial, MetricsRequest};
    use query::value::Static;

    use super::*;

    /// The number of series in the preview of a query that has found two series so far.
    fn previewed_series(query: &str, series_max: usize) -> usize {
        let request = MetricsRequest {
            intervals: Intervals::range(1000, 2000, 1000).unwrap(),
            exemplars: 0,
        };
        let plan = Arc::new(MetricsPlan::new(&query::parse(query).unwrap(), request).unwrap());
        let mut partial = MetricsPartial::new(&plan);
        for name in ["a", "b"] {
            let key = GroupKey(vec![Static::str(name)]);
            partial.legs[0].groups.insert(key, Timeline::default());
        }
        let preview = Arc::<Progress<MetricsAnswer>>::default();
        let watcher = MetricsWatcher {
            preview: Arc::clone(&preview),
            plan,
            budget: Budget::default(),
            series_max,
        };
        watcher.show(search::queries::metrics_query::MetricsAnswer {
            partial,
            ..search::queries::metrics_query::MetricsAnswer::default()
        });
        preview.next().now_or_never().unwrap().series.len()
    }

    /// A series that is found later can tie with these at zero, and displaces one of them if its label is smaller.
    #[test]
    fn ranked_series_are_left_out_of_previews() {
        assert_eq!(previewed_series("{ } | rate() by(name)", 2), 2);
        assert_eq!(
            previewed_series("{ } | rate() by(name)", 1),
            0,
            "a series with a smaller label may still be found"
        );
        assert_eq!(previewed_series("{ } | rate() by(name) | topk(1)", 2), 0);
        assert_eq!(previewed_series("({ } | rate() by(name) | bottomk(1)) * 2", 2), 0);
    }
}

//! Runs TraceQL metrics queries.

use std::sync::Arc;

use query::budget::{Budget, Limits};
use query::metrics::{MetricsPartial, MetricsPlan};
use search::context::QueryContext;

use super::answers::MetricsWatcher;
use super::links;
use super::query_snapshot::{QuerySnapshot, Steps};
use super::reader::{CancelOnDrop, Reader};
use backend::api_error::{ApiError, Kind};
use backend::partial_metrics::PartialMetrics;
use backend::progress::OnProgress;
use backend::querier::{MetricsAnswer, MetricsQuery, ScanStats};
use model::TenantId;

/// The merged aggregates of a query, which are charged to the budget of `context`.
struct Aggregates {
    /// Has the intervals that were used.
    plan: Arc<MetricsPlan>,
    partial: MetricsPartial,
    context: QueryContext,
    _cancel: CancelOnDrop,
}

/// The aggregates are `None` if all intervals have expired.
type Measurement = (Option<Aggregates>, ScanStats);

impl Reader {
    pub(super) async fn answer_metrics(
        &self,
        query: MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<MetricsAnswer, ApiError> {
        let (aggregates, stats) = self.measure_or_estimate(&query, on_progress).await?;
        let Some(Aggregates {
            plan,
            partial,
            context,
            _cancel,
        }) = aggregates
        else {
            return Ok(MetricsAnswer {
                step_nanos: query.plan.intervals().step_nanos(),
                stats,
                ..MetricsAnswer::default()
            });
        };
        let series_max = query.limits.series_max;
        let tenant = query.tenants.first().cloned().unwrap_or_else(TenantId::single);
        // With thousands of series this takes seconds, so it runs under the fair scheduler like the scan.
        let finishing = move |budget: &Budget| MetricsAnswer::of_partial(partial, &plan, series_max, stats, budget);
        let mut answer = context.compute(&tenant, finishing).await?;
        answer.stats.memory_bytes = context.budget.held_most();
        answer.held = context.budget.into();
        Ok(answer)
    }

    pub(super) async fn answer_partial_metrics(&self, query: MetricsQuery) -> Result<PartialMetrics, ApiError> {
        let (aggregates, stats) = self.measure_or_estimate(&query, None).await?;
        let mut answer = PartialMetrics {
            stats,
            ..PartialMetrics::default()
        };
        if let Some(aggregates) = aggregates {
            answer.intervals = Some(aggregates.plan.intervals());
            answer.partial = aggregates.partial;
            answer.held = aggregates.context.budget.into();
        }
        Ok(answer)
    }

    async fn measure_or_estimate(
        &self,
        query: &MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<Measurement, ApiError> {
        let outcome = Box::pin(self.measure(query, on_progress)).await;
        let is_too_large = outcome.as_ref().is_err_and(|error| error.kind == Kind::AnswerTooLarge);
        // A stream's last message has all samples, so the estimate replaces those that were previewed.
        match is_too_large.then(|| query.plan.estimate()).flatten().map(Arc::new) {
            Some(plan) => Box::pin(self.measure(&MetricsQuery { plan, ..query.clone() }, None)).await,
            None => outcome,
        }
    }

    async fn measure(
        &self,
        query: &MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<Measurement, ApiError> {
        let steps = if query.plan.follows_links() {
            Steps::Several
        } else {
            Steps::One
        };
        let cutoff = self.shared_cutoff(&query.tenants, query.plan.widest_window());
        let plan = match cutoff.expired_until {
            0 => Some(Arc::clone(&query.plan)),
            until => query.plan.since(until).map(Arc::new),
        };
        let (aggregates, mut stats) = match plan {
            Some(plan) => {
                let query = MetricsQuery { plan, ..query.clone() };
                let run = |snapshot| self.run_metrics(snapshot, query.clone(), on_progress.clone());
                self.on_one_snapshot(query.consistency, steps, run).await?
            }
            None => Measurement::default(),
        };
        let is_truncated = cutoff.expired_until > query.plan.intervals().window().start_unix_nanos;
        stats.missing.extend(cutoff.mark.filter(|_| is_truncated));
        if query.plan.extrapolates() {
            let window = query.plan.widest_window();
            stats
                .missing
                .extend(self.sampling_estimates(&query.tenants, window, &query.view));
        }
        Ok((aggregates, stats))
    }

    async fn run_metrics(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        mut query: MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> Result<Measurement, ApiError> {
        let series_max = query.limits.series_max;
        let limits = Limits {
            series_max: query.plan.kept_series_max(series_max),
            ..query.limits
        };
        let (context, _cancel) = self.shared_context(&query.tenants, query.view.clone(), limits);
        let mut stats = ScanStats::default();
        if query.plan.follows_links() {
            let links;
            let asked = (query.plan.text(), query.plan.intervals().window());
            (links, _, stats) = links::follow(asked, &query.tenants, &snapshot, &context).await?;
            query.plan = Arc::new(Arc::unwrap_or_clone(query.plan).with_links(links));
        }
        let watcher = on_progress
            .filter(|_| query.tenants.len() == 1)
            .map(|preview| MetricsWatcher {
                preview,
                plan: Arc::clone(&query.plan),
                budget: context.budget.clone(),
                series_max,
            });
        let observer = watcher.map(|watcher| Arc::new(watcher) as _);
        let stored = self.stored_blocks(&query.tenants);
        let snapshots = |plan| snapshot.steps(&query.tenants, plan, &context);
        let answering = search::queries::metrics_source::answer(query.plan, &stored, snapshots, &context, observer);
        let (plan, found) = Box::pin(answering).await?;
        stats.add(found.stats);
        let aggregates = Aggregates {
            plan,
            partial: found.partial,
            context,
            _cancel,
        };
        Ok((Some(aggregates), stats))
    }
}

//! Chooses how a metrics query is answered: from summaries, by an estimate, or by a scan.
//!
//! The choice depends on the catalog alone, and comes first, because leaders scan their live spans differently for each.

use std::sync::Arc;

use query::metrics::{MetricsPartial, MetricsPlan};

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Error;
use crate::queries::metrics_query::{self, MetricsAnswer, MetricsObserver};
use crate::queries::{cost, estimate, summary};
use crate::snapshot::Snapshot;

/// Answers `plan` for some tenants, whose blocks are in `stored`. `snapshots` returns each tenant's snapshot on which
/// leaders have scanned for a plan. Also returns the plan with the intervals that were used.
///
/// Errors: those of `snapshots`, and budget errors.
pub async fn answer<E, F>(
    plan: Arc<MetricsPlan>,
    stored: &[Arc<Snapshot>],
    snapshots: impl Fn(RemotePlan) -> F,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<(Arc<MetricsPlan>, MetricsAnswer), E>
where
    E: From<Error>,
    F: Future<Output = Result<Vec<Arc<Snapshot>>, E>>,
{
    let plan = context
        .view
        .as_ref()
        .map(|view| Arc::new(plan.within(view)))
        .unwrap_or(plan);
    if let Some(widened) = summary::widened(stored, &plan)? {
        let snapshots = snapshots(RemotePlan::LiveMetrics(widened)).await?;
        if let Some(summarised) = summary::answer(&snapshots, &plan, context).await? {
            return Ok(summarised);
        }
    }
    let found = scan(&plan, stored, snapshots, context, observer).await?;
    Ok((plan, found))
}

/// [`answer`] without summaries, so that the intervals stay as they are.
///
/// Errors: the same.
pub async fn scan<E, F>(
    plan: &Arc<MetricsPlan>,
    stored: &[Arc<Snapshot>],
    snapshots: impl Fn(RemotePlan) -> F,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<MetricsAnswer, E>
where
    E: From<Error>,
    F: Future<Output = Result<Vec<Arc<Snapshot>>, E>>,
{
    let limits = context.budget.limits();
    let is_pruned = Box::pin(cost::is_pruned(stored, plan, context)).await;
    // Under a view, the note on an estimate would confirm a hidden word.
    let share = estimate::share(stored, plan, limits).filter(|_| !is_pruned || context.view.is_some());
    if share.is_none() && !is_pruned {
        Box::pin(cost::check(stored, plan, cost::SPANS_MIN, context))
            .await
            .map_err(Error::from)?;
    }
    let of_leaders = match share {
        Some(_) => RemotePlan::LiveMetrics(Arc::clone(plan)),
        None => RemotePlan::Metrics(Arc::clone(plan)),
    };
    let mut sum = MetricsAnswer {
        partial: MetricsPartial::new(plan),
        ..MetricsAnswer::default()
    };
    for snapshot in snapshots(of_leaders).await? {
        let found = match share {
            Some(share) => estimate::answer(&snapshot, plan, share, context).await?,
            None => metrics_query::measure(&snapshot, plan, context, observer.clone()).await?,
        };
        sum.partial.merge(found.partial, limits.series_max);
        sum.stats.add(found.stats);
    }
    Ok(sum)
}

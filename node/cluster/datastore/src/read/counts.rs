//! Counts, for `/api/counts`, `/api/errors` and the alert.

use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::{CountsAnswer, CountsQuery, OptionalView, Reason, ScanStats};
use counts::Counts;
use model::TenantId;
use query::counting::CountsPlan;
use query::source::TimeRange;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::queries::request_counts;

use super::cutoff::RetentionCutoff;
use super::query_snapshot::QuerySnapshot;
use super::reader::Reader;

impl QuerySnapshot<'_> {
    /// The counts of the tenants together, stored and live, under the context's view. They stay charged to its budget. Each tenant's
    /// are without the steps that its cutoff takes.
    pub(super) async fn counts(
        &self,
        tenants: &[TenantId],
        cutoffs: &[RetentionCutoff],
        plan: &CountsPlan,
        context: &QueryContext,
    ) -> Result<(Counts, ScanStats), ApiError> {
        let (mut sum, mut stats) = (Counts::default(), ScanStats::default());
        for (tenant, cutoff) in tenants.iter().zip(cutoffs) {
            let (mut plan, mut first_step) = (plan.clone(), 0);
            if cutoff.expired_until > *plan.plan.unix_nanos().start() {
                stats.missing.extend(cutoff.mark.clone());
                match plan.plan.shortened_to(cutoff.expired_until) {
                    Some(shortened) => plan.plan = shortened,
                    None => first_step = plan.plan.first_step_after(cutoff.expired_until - 1),
                }
            }
            let snapshot = self.step(tenant, &RemotePlan::Counts(plan.clone()), context).await?;
            let (counts, cost) = Box::pin(request_counts::answer(&snapshot, &plan, context)).await?;
            for (sum, table) in sum.tables.iter_mut().zip(counts.tables) {
                sum.add(if first_step > 0 { table.since(first_step) } else { table });
            }
            sum.complete_from_unix_nanos = sum.complete_from_unix_nanos.max(counts.complete_from_unix_nanos);
            stats.add(cost);
        }
        Ok((sum, stats))
    }
}

impl Reader {
    /// Why the counts of a window are estimates: SDKs have sampled some of its traces without stating their rate.
    pub(super) fn sampling_estimates(
        &self,
        tenants: &[TenantId],
        window: TimeRange,
        view: &OptionalView,
    ) -> Vec<Reason> {
        let times = window.start_unix_nanos..=window.end_unix_nanos;
        let reason = |tenant| {
            self.node_context
                .sampler
                .reason_for_estimate(tenant, times.clone(), view.is_some())
        };
        tenants.iter().filter_map(reason).collect()
    }

    pub(super) async fn run_counts(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &CountsQuery,
    ) -> Result<CountsAnswer, ApiError> {
        let (context, _cancel) = self.shared_context(&query.tenants, query.view.clone(), query.limits);
        let mut plan = query.plan.clone();
        let stored = self.stored_blocks(&query.tenants);
        let is_exact = query.filter.is_some() || (plan.exact.is_some() && request_counts::may_be_exact(&stored, &plan));
        plan.exact = is_exact.then(|| plan.used_steps());
        let (start_unix_nanos, end_unix_nanos) = plan.unix_nanos().into_inner();
        let window = TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        };
        let cutoffs = Vec::from_iter(query.tenants.iter().map(|tenant| self.cutoff(tenant, window)));
        let plan = CountsPlan {
            plan,
            filter: query.filter.clone(),
        };
        let (counts, mut stats) = snapshot.counts(&query.tenants, &cutoffs, &plan, &context).await?;
        stats
            .missing
            .extend(self.sampling_estimates(&query.tenants, window, &query.view));
        Ok(CountsAnswer {
            quick_scan: request_counts::quick_scan(&stored, &query.plan),
            has_few_spans: request_counts::has_few_spans(&stored, &query.plan),
            plan: plan.plan,
            counts,
            stats,
            held: context.budget.into(),
        })
    }
}

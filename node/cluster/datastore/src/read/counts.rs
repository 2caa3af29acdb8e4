//! Counts, for `/api/counts`, `/api/errors` and the alert.

use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::{CountsAnswer, CountsQuery, ScanStats};
use counts::{Counts, Plan};
use model::TenantId;
use query::counting::CountsPlan;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use search::queries::request_counts;

use super::query_snapshot::QuerySnapshot;
use super::reader::Reader;

impl QuerySnapshot<'_> {
    /// The counts of the tenants together, stored and live, under the context's view. They stay charged to its budget.
    pub(super) async fn counts(
        &self,
        tenants: &[TenantId],
        plan: &Plan,
        context: &QueryContext,
    ) -> Result<(Counts, ScanStats), ApiError> {
        self.filtered_counts(
            tenants,
            &CountsPlan {
                plan: plan.clone(),
                filter: None,
            },
            context,
        )
        .await
    }

    async fn filtered_counts(
        &self,
        tenants: &[TenantId],
        plan: &CountsPlan,
        context: &QueryContext,
    ) -> Result<(Counts, ScanStats), ApiError> {
        let (mut sum, mut stats) = (Counts::default(), ScanStats::default());
        for snapshot in self.steps(tenants, RemotePlan::Counts(plan.clone()), context).await? {
            let (counts, cost) = Box::pin(request_counts::answer(&snapshot, plan, context)).await?;
            sum.tables
                .iter_mut()
                .zip(counts.tables)
                .for_each(|(sum, table)| sum.add(table));
            sum.complete_from_unix_nanos = sum.complete_from_unix_nanos.max(counts.complete_from_unix_nanos);
            stats.add(cost);
        }
        Ok((sum, stats))
    }
}

impl Reader {
    pub(super) async fn run_counts(
        &self,
        snapshot: Arc<QuerySnapshot<'_>>,
        query: &CountsQuery,
    ) -> Result<CountsAnswer, ApiError> {
        let (context, _cancel) = self.shared_context(&query.tenants, query.view.clone(), query.limits);
        let mut plan = query.plan.clone();
        let stored = self.stored_blocks(&query.tenants);
        let (counts, stats) = if query.filter.is_some() {
            plan.exact = Some(plan.used_steps());
            let filtered = CountsPlan {
                plan: plan.clone(),
                filter: query.filter.clone(),
            };
            snapshot.filtered_counts(&query.tenants, &filtered, &context).await?
        } else {
            let is_scan_better = plan.exact.is_some() || request_counts::has_split_traces(&stored, &plan);
            plan.exact = (is_scan_better && request_counts::may_be_exact(&stored, &plan)).then(|| plan.used_steps());
            snapshot.counts(&query.tenants, &plan, &context).await?
        };
        Ok(CountsAnswer {
            quick_scan: request_counts::quick_scan(&stored, &query.plan),
            has_few_spans: request_counts::has_few_spans(&stored, &query.plan),
            plan,
            counts,
            stats,
            held: context.budget.into(),
        })
    }
}

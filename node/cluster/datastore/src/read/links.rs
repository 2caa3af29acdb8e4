//! Follows the span links of a query before it runs ([`query::links`]), in each tenant by itself.

use model::{TenantId, TraceId};
use parking_lot::Mutex;
use query::links::{Bounds, Links, resolve};
use query::metrics::MetricsPlan;
use query::reason::Reason;
use query::source::TimeRange;
use search::context::QueryContext;
use search::distributed::remote_plan::RemotePlan;
use std::sync::Arc;

use super::query_snapshot::QuerySnapshot;
use backend::api_error::ApiError;
use backend::querier::ScanStats;

/// The links of the query `text`, each tenant's [`query::links::ResolvedLinks::outside`], and the cost of following them. The
/// statistics report the bounds that were met.
pub(super) async fn follow(
    (text, window): (&str, TimeRange),
    tenants: &[TenantId],
    snapshot: &QuerySnapshot<'_>,
    context: &QueryContext,
) -> Result<(Links, Vec<Vec<TraceId>>, ScanStats), ApiError> {
    let (query, mut links, stats) = (query::parse(text)?, Links::default(), Mutex::new(ScanStats::default()));
    let mut outside = Vec::new();
    for tenant in tenants {
        let scan = |plan: Arc<MetricsPlan>| async {
            let remote_plan = RemotePlan::Metrics(Arc::clone(&plan));
            let snapshot = snapshot.step(tenant, &remote_plan, context).await?;
            let found = search::queries::metrics_query::measure(&snapshot, &{ plan }, context, None).await?;
            context.budget.release(found.partial.held_bytes());
            stats.lock().add(found.stats);
            Ok::<_, ApiError>(found.partial)
        };
        let resolved = Box::pin(resolve(&query, window, Bounds::default(), scan)).await?;
        links.add(resolved.links);
        outside.push(resolved.outside);
        stats
            .lock()
            .missing
            .extend(resolved.notes.into_iter().map(Reason::limit));
    }
    Ok((links, outside, stats.into_inner()))
}

//! Cache warm-up: queries that a node runs before it reports ready, so that the first user queries are fast.
//!
//! A freshly started process has empty column caches and has not yet allocated its working memory. So it runs typical
//! dashboard queries over the last hour and discards the results; the columns stay cached.
//!
//! Invariants: the warm-up takes at most [`TIME_MAX`] and reads at most [`BYTES_MAX`] of blocks per query; it sends no
//! requests to other nodes, which are serving clients; its failure never prevents startup.

use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::snapshot::Snapshot;

use super::reader::Reader;
use backend::querier::budget_limits;

/// Short enough not to delay readiness noticeably.
const TIME_MAX: Duration = Duration::from_secs(1);
/// A fraction of the caches' capacity.
const BYTES_MAX: u64 = 128 << 20;
/// Grafana's default time range.
const WINDOW_NANOS: u64 = 3_600_000_000_000;
const STEPS: u64 = 60;
/// As many exemplars as Grafana's queries get.
const EXEMPLARS: usize = 100;
/// Reads services, durations and start times.
const LATENCIES: &str = "{ } | quantile_over_time(duration, .99) by (resource.service.name)";
/// Reads names, kinds, statuses and the span tree. The count is chosen so that no trace matches.
const CALLS: &str = "{ name =~ \".*[a-z].*\" && kind != internal } >> { status != error } | count() > 1000000000";

impl Reader {
    /// Runs the warm-up queries.
    ///
    /// Cancel: the queries stop.
    pub(crate) async fn warm_up(&self) {
        let begun = tokio::time::Instant::now();
        match tokio::time::timeout(TIME_MAX, self.run_warm_up_queries()).await {
            Ok(Ok(())) => tracing::debug!(took = ?begun.elapsed(), "warm"),
            Ok(Err(error)) => tracing::debug!(error = format!("{error:#}"), "could not warm up"),
            Err(_) => tracing::debug!("the warm-up ran out of time"),
        }
    }

    async fn run_warm_up_queries(&self) -> anyhow::Result<()> {
        let end_unix_nanos = self.node_context.clock.unix_nanos();
        let window = TimeRange {
            start_unix_nanos: end_unix_nanos.saturating_sub(WINDOW_NANOS),
            end_unix_nanos,
        };
        let latencies = MetricsRequest {
            intervals: Intervals::range(window.start_unix_nanos, window.end_unix_nanos, WINDOW_NANOS / STEPS)?,
            exemplars: EXEMPLARS,
        };
        let latencies = Arc::new(MetricsPlan::new(&query::parse(LATENCIES)?, latencies)?);
        let calls = SearchRequest {
            window,
            limit: 1,
            spans_per_spanset: 1,
            after: None,
        };
        let calls = Arc::new(SearchPlan::new(&query::parse(CALLS)?, calls)?);
        for tenant in self.busiest(window) {
            // Only blocks need warming: live spans are in memory, or on other nodes.
            let blocks = Arc::new(Snapshot::take_now(&*self.ring, &[], &tenant)?);
            let mut limits = budget_limits(&self.node_context.limits.load().of(tenant.as_str()));
            limits.bytes_max = limits.bytes_max.min(BYTES_MAX);
            let tenants = [tenant];
            // Hitting a limit is fine; the next query reads other columns or another tenant.
            let (context, _cancel) = self.context(&tenants, None, limits);
            let measured = search::queries::metrics_query::measure(&blocks, &latencies, &context, None).await;
            let (context, _cancel) = self.context(&tenants, None, limits);
            let found = search::queries::search::search(&blocks, &calls, &context, None).await;
            for error in [measured.err(), found.err()].into_iter().flatten() {
                tracing::debug!(%error, tenant = %tenants[0], "warmed up in part");
            }
        }
        Ok(())
    }

    /// Tenants with spans in the window, in descending order of their span count.
    fn busiest(&self, window: TimeRange) -> Vec<TenantId> {
        let view = self.ring.ring_view();
        let tenants = view.state.catalog.view().tenants().map(|(tenant, blocks)| {
            let recent = blocks
                .iter()
                .filter(|block| block.max_unix_nanos >= window.start_unix_nanos);
            (recent.map(|block| block.spans).sum::<u64>(), tenant.clone())
        });
        let mut tenants: Vec<_> = tenants.filter(|(spans, _)| *spans > 0).collect();
        tenants.sort_by(|a, b| b.cmp(a));
        tenants.into_iter().map(|(_, tenant)| tenant).collect()
    }
}

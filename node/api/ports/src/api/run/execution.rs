//! The steps around every query: it waits in the query queue, has a timeout, is logged, and is admitted if partial.

use std::sync::Arc;

use self_tracing::Span;

use super::Api;
use super::caller::Caller;
use super::query_log::QueryDescription;
use super::query_queue::QueryQueue;
use backend::api_error::{ApiError, Kind};

/// Which of the settings' timeouts applies to a query.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Timeout {
    Trace,
    Search,
    Metrics,
}

impl Api {
    /// Waits for a permit and then for the result. `timeout`, or the tenant's `query_time_max` if shorter, covers both.
    pub(crate) async fn run_queued<T>(
        &self,
        caller: &Caller,
        timeout: Timeout,
        asked: QueryDescription<T>,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        self.run_logged(caller, timeout, asked, self.with_permit(caller, work))
            .await
    }

    /// Runs `work` once the queue has room for it.
    pub(crate) async fn with_permit<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        self.with_permit_of(&self.queue, caller, work).await
    }

    pub(super) async fn with_permit_of<T>(
        &self,
        queue: &QueryQueue,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let limits = self.limits.load_full();
        let places = Vec::from_iter(caller.tenants.iter().map(|tenant| {
            let own = limits.of(tenant.as_str());
            (tenant, own.queries_concurrent_max, own.queries_queued_max)
        }));
        let _permit = Span::child("queue").run(queue.acquire_all(&places)).await?;
        work.await
    }

    /// [`Api::run_queued`] for work that takes its own permit.
    pub(crate) async fn run_logged<T>(
        &self,
        caller: &Caller,
        timeout: Timeout,
        asked: QueryDescription<T>,
        served: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let query = &self.settings.query;
        let (mut name, mut time) = match timeout {
            Timeout::Trace => ("query.trace_timeout", query.trace_timeout.duration()),
            Timeout::Search => ("query.search_timeout", query.search_timeout.duration()),
            Timeout::Metrics => ("query.metrics_timeout", query.metrics_timeout.duration()),
        };
        if caller.limits.query_time_max.duration() < time {
            (name, time) = ("query_time_max", caller.limits.query_time_max.duration());
        }
        let span = caller.span(asked.kind);
        let (stats, mark) = (asked.stats, Arc::clone(&asked.mark));
        let entry = self.begin_entry(caller, asked, &span);
        let mut result = tokio::time::timeout(time, span.run(served))
            .await
            .unwrap_or_else(|_| Err(ApiError::new(Kind::TimedOut, format!("query exceeds {name}: {time:?}"))));
        if let (Ok(answer), Some(stats)) = (&mut result, stats) {
            let mark = mark(answer);
            if let Err(refusal) = caller.audience.admit(mark, &stats(answer).missing) {
                result = Err(refusal);
            }
        }
        entry.finish(&mut result);
        if let (Ok(answer), Some(stats), Some(_)) = (&mut result, stats, &caller.view) {
            stats(answer).hide_cost();
        }
        span.record(result)
    }
}

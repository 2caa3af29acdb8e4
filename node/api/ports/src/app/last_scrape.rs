//! Lets scrapers of `/metrics/spans` read the final values before a node exits.
//!
//! Owns [`LastScrape`]. It takes over the query port when the node begins to stop, so that no scraper finds the port
//! closed, and serves only that endpoint. It exists only if the endpoint was scraped recently; otherwise the node stops
//! at once.
//!
//! The wait comes after everything else is closed. Killing the node meanwhile loses these values and nothing else.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use model::TenantId;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::server::routes::{self, SPAN_METRICS_PATH};
use crate::api::{Api, ApiBody};
use context::NodeContext;
use context::span_counters::SpanCounters;
use net::{ConnectionLimits, LingeringBody, Listener, serve};

/// The operator gives a node 300 s to stop, and draining requests and closing the log need part of that.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Polling interval while waiting for the final scrapes.
const POLL: Duration = Duration::from_millis(20);
/// Timeout for delivering the final response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct LastScrape {
    counters: Arc<SpanCounters>,
    /// The tenants that were scraped before the node began to stop.
    tenants: HashSet<TenantId>,
    pub(super) wait_max: Duration,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl LastScrape {
    /// Takes over the port. Returns `None`, which closes the port, if there was no scrape in the last two intervals.
    pub(crate) fn begin(
        context: &NodeContext,
        listener: Listener,
        limits: ConnectionLimits,
        api: Arc<Api>,
    ) -> Option<Self> {
        let interval = context.span_metrics.load().interval.duration();
        let since = context.clock.monotonic().saturating_sub(interval * 2);
        let tenants = context.span_counters.scraped_since(since);
        if tenants.is_empty() {
            return None;
        }
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let service = move |request| handle(Arc::clone(&api), request);
        tasks.spawn(serve(listener, limits, service, stop.clone(), tasks.clone()));
        tasks.close();
        Some(Self {
            counters: Arc::clone(&context.span_counters),
            tenants,
            // A tenth more than the interval, to allow for scrape jitter.
            wait_max: (interval * 11 / 10).min(WAIT_MAX),
            stop,
            tasks,
        })
    }

    /// Waits about one interval at most until every tenant was scraped since [`SpanCounters::end`], then closes the
    /// port.
    pub(crate) async fn finish(self) {
        let all_scraped = async {
            while !self.tenants.is_subset(&self.counters.scraped_since(Duration::ZERO)) {
                tokio::time::sleep(POLL).await;
            }
        };
        if tokio::time::timeout(self.wait_max, all_scraped).await.is_err() {
            tracing::info!("stopping without another scrape of /metrics/spans");
        }
        self.stop.cancel();
        // Clients that are slower than that are not waited for.
        let _ = tokio::time::timeout(RESPONSE_TIMEOUT, self.tasks.wait()).await;
    }
}

async fn handle(api: Arc<Api>, request: Request<LingeringBody>) -> Response<ApiBody> {
    if routes::find(request.uri().path()).is_some_and(|(route, _)| route.pattern == SPAN_METRICS_PATH) {
        return Box::pin(crate::api::serve(api, request)).await;
    }
    let text = Full::<Bytes>::from("this node is stopping\n");
    let body: ApiBody = text.map_err(|never: Infallible| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

//! Retries with exponential backoff of requests that the store throttles (429, 503).
//!
//! The client's own retries are counted, and their pauses hardly grow, so they can end within a second. S3 answers SlowDown
//! until it has scaled, and other stores allow one write a second to an object. So a throttled request is retried here,
//! below that count, for all of `storage.retry_budget`.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use async_trait::async_trait;
use http::StatusCode;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use settings::storage::StorageSettings;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A retry has the signature of the first attempt, which stores accept for 15 minutes.
const BUDGET_MAX: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Connector {
    budget: Duration,
}

impl Connector {
    pub(super) fn new(storage: &StorageSettings) -> Self {
        let budget = match storage.retries_max {
            0 => Duration::ZERO,
            _ => storage.retry_budget.duration().min(BUDGET_MAX),
        };
        Self { budget }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Retrying {
            client,
            budget: self.budget,
        }))
    }
}

#[derive(Debug)]
struct Retrying {
    client: HttpClient,
    budget: Duration,
}

#[async_trait]
impl HttpService for Retrying {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (end, mut pause) = (Instant::now() + self.budget, PAUSE_MIN);
        loop {
            let response = self.client.execute(request.clone()).await?;
            let is_throttled = matches!(
                response.status(),
                StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
            );
            if !is_throttled || Instant::now() >= end {
                return Ok(response);
            }
            drop(response);
            // Jitter keeps the reads of one query from returning together.
            let [random, ..] = RandomState::new().hash_one(()).to_le_bytes();
            tokio::time::sleep_until(end.min(Instant::now() + pause - pause * u32::from(random) / 512)).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[derive(Debug)]
    struct FailingStore {
        status: u16,
        until: Instant,
        requests: Arc<AtomicU32>,
    }

    #[async_trait]
    impl HttpService for FailingStore {
        async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
            self.requests.fetch_add(1, Ordering::Relaxed);
            let status = if Instant::now() < self.until { self.status } else { 200 };
            Ok(http::Response::builder()
                .status(status)
                .body(String::new().into())
                .unwrap())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_throttling_is_retried_and_for_the_whole_budget() {
        for (status, millis, wanted) in [
            (503, 4_900, 200),
            (429, 1_000, 200),
            (503, 5_100, 503),
            (403, 10, 403),
            (500, 10, 500),
        ] {
            let (until, requests) = (Instant::now() + Duration::from_millis(millis), Arc::default());
            let client = HttpClient::new(FailingStore {
                status,
                until,
                requests: Arc::clone(&requests),
            });
            let retrying = Retrying {
                client,
                budget: Duration::from_secs(5),
            };
            let response = retrying.call(HttpRequest::new(String::new().into())).await.unwrap();
            assert_eq!(response.status(), wanted, "{status} for {millis} ms");
            assert!(requests.load(Ordering::Relaxed) <= 8);
        }
    }
}

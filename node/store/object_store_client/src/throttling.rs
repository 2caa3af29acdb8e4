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
            shard::store::hedged_reads::note_throttling();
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

    use block::{RangeReader as _, StoreReader};
    use object_store::RetryConfig;
    use object_store::aws::AmazonS3Builder;
    use shard::store::hedged_reads::HedgedReader;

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

    /// Connects to a store that throttles every request.
    #[derive(Debug)]
    struct AlwaysThrottling {
        requests: Arc<AtomicU32>,
    }

    impl HttpConnector for AlwaysThrottling {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            let client = HttpClient::new(FailingStore {
                status: 503,
                until: Instant::now() + BUDGET_MAX,
                requests: Arc::clone(&self.requests),
            });
            let budget = Duration::from_secs(5);
            Ok(HttpClient::new(Retrying { client, budget }))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_throttled_read_sends_only_the_requests_of_its_backoff() {
        let requests = Arc::<AtomicU32>::default();
        let store = AmazonS3Builder::new()
            .with_bucket_name("traces")
            .with_access_key_id("id")
            .with_secret_access_key("secret")
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_http_connector(AlwaysThrottling {
                requests: Arc::clone(&requests),
            });
        let reader = HedgedReader::new(Arc::new(StoreReader::new(Arc::new(store.build().unwrap()))));
        let range = 0..10;
        let read = reader.read(&"block".into(), std::slice::from_ref(&range)).await;
        assert_eq!(read.unwrap_err().kind(), block::Kind::Unavailable);
        let requests = requests.load(Ordering::Relaxed);
        assert!((7..=8).contains(&requests), "{requests}");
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

//! HTTP requests with retries, to a node or to another tracing system. Every request that this crate makes is idempotent.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use model::TraceId;
use model::backoff::Backoff;
use model::proto::Fields;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use admin_protocol::receipt::{self, Receipt};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(10));
pub(crate) const RESPONSE_BYTES_MAX: usize = 1 << 30;
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(6 * 3_600);
const MESSAGE_CHARS_MAX: usize = 2_000;

#[derive(Debug, Clone)]
pub struct Endpoint {
    /// Carries the credential as a default header.
    pub client: Client,
    pub url: Url,
    /// Sent as `X-Scope-OrgID`.
    pub tenant: Option<String>,
    /// How long a failing request is retried. A throttled request (429) is retried without limit.
    pub retry_for: Duration,
}

/// A trace as a node returns it.
#[derive(Default)]
pub(crate) struct Trace {
    /// OTLP `TracesData`; empty if the trace was not found.
    pub(crate) message: Bytes,
    /// The node's explanation, if spans are missing.
    pub(crate) incomplete: Option<String>,
}

enum Failure {
    Throttled,
    Transient,
    Permanent,
}

type Attempt<T> = Result<T, (Failure, anyhow::Error)>;

fn classify(error: reqwest::Error) -> (Failure, anyhow::Error) {
    match error.is_builder() {
        true => (Failure::Permanent, error.without_url().into()),
        false => (Failure::Transient, error.without_url().into()),
    }
}

/// An HTTP error status with the server's message.
#[derive(Debug, thiserror::Error)]
#[error("{0}: {1}")]
struct StatusError(StatusCode, String);

/// The server's message, if a request failed with 404.
pub(crate) fn not_found(error: &anyhow::Error) -> Option<&str> {
    let StatusError(status, message) = error.downcast_ref::<StatusError>()?;
    (*status == StatusCode::NOT_FOUND).then_some(message.as_str())
}

/// Whether a node refused a query for its size, so that a smaller one may succeed.
pub(crate) fn exceeds_limit(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|StatusError(status, message)| {
        *status == StatusCode::UNPROCESSABLE_ENTITY
            || (*status == StatusCode::BAD_REQUEST && message.contains("search_range_max"))
    })
}

impl Endpoint {
    /// The URL without credentials, for messages.
    pub fn name(&self) -> String {
        format!(
            "{}{}",
            self.url.origin().ascii_serialization(),
            self.url.path().trim_end_matches('/')
        )
    }

    pub(crate) async fn json<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T> {
        Ok(self.page(path, query).await?.0)
    }

    /// A response, and the cursor of the next page if a node has more results.
    pub(crate) async fn page<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, String)],
    ) -> Result<(T, Option<String>)> {
        let mut url = self.url_of(path);
        url.query_pairs_mut().extend_pairs(query);
        let (headers, body) = self.send(path, || self.client.get(url.clone())).await?;
        let page =
            serde_json::from_slice(&body).with_context(|| format!("unexpected response from {}{path}", self.name()))?;
        let cursor = headers.get("x-vivace-cursor");
        Ok((page, cursor.map(|cursor| message(cursor.as_bytes()))))
    }

    pub(crate) async fn import(&self, request: Bytes) -> Result<Receipt> {
        let post = || {
            self.client
                .post(self.url_of(receipt::PATH))
                .header(CONTENT_TYPE, "application/x-protobuf")
                .body(request.clone())
        };
        let (_, body) = self.send(receipt::PATH, post).await?;
        serde_json::from_slice(&body).with_context(|| format!("{} is not the OTLP/HTTP port of a node", self.name()))
    }

    pub(crate) async fn trace(&self, id: TraceId) -> Result<Trace> {
        let path = format!("/api/v2/traces/{id}");
        let (_, body) = self
            .send(&path, || {
                self.client
                    .get(self.url_of(&path))
                    .header(ACCEPT, "application/protobuf")
            })
            .await?;
        let mut trace = Trace::default();
        // `TraceByIDResponse`, read by field so that the spans keep their bytes.
        let mut fields = Fields::new(&body);
        while let Some(field) = fields.next_field()? {
            match field.number {
                1 => trace.message = body.slice_ref(field.bytes()?),
                4 => trace.incomplete = Some(message(field.bytes()?)),
                _ => {}
            }
        }
        Ok(trace)
    }

    /// The Parquet file of a window, whose body is still to be read; `None` if it has no spans.
    pub(crate) async fn export(&self, query: &[(&str, String)]) -> Result<Option<Response>> {
        const PATH: &str = "/api/export";
        let mut url = self.url_of(PATH);
        url.query_pairs_mut().extend_pairs(query);
        self.download(PATH, || self.client.get(url.clone())).await
    }

    /// Some of these traces, each after its length, in a body that is still to be read; `None` if the node returns none.
    pub(crate) async fn export_traces(&self, ids: &[TraceId]) -> Result<Option<Response>> {
        const PATH: &str = "/api/export/traces";
        let ids = Vec::from_iter(ids.iter().map(TraceId::to_string));
        let body = Bytes::from(serde_json::json!({"traceIds": ids}).to_string());
        let post = || {
            let request = self.client.post(self.url_of(PATH));
            request.header(CONTENT_TYPE, "application/json").body(body.clone())
        };
        self.download(PATH, post).await
    }

    async fn download(&self, path: &str, request: impl Fn() -> RequestBuilder) -> Result<Option<Response>> {
        let attempt = || async {
            let response = self.begin(request().timeout(DOWNLOAD_TIME_MAX)).await?;
            match response.status() {
                StatusCode::OK => Ok(Some(response)),
                _ => Self::finish(response).await.map(|_| None),
            }
        };
        self.retry(path, attempt).await
    }

    fn url_of(&self, path: &str) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        url
    }

    async fn send(&self, path: &str, request: impl Fn() -> RequestBuilder) -> Result<(HeaderMap, Bytes)> {
        let attempt = || {
            let request = request();
            async { Self::finish(self.begin(request).await?).await }
        };
        self.retry(path, attempt).await
    }

    async fn retry<T, F: Future<Output = Attempt<T>>>(&self, path: &str, attempt: impl Fn() -> F) -> Result<T> {
        let (mut failing_since, mut backoff) = (Instant::now(), BACKOFF);
        loop {
            let (failure, error) = match attempt().await {
                Ok(response) => return Ok(response),
                Err((failure, error)) => (failure, error.context(format!("{}{path}", self.name()))),
            };
            match failure {
                Failure::Throttled => failing_since = Instant::now(),
                Failure::Transient => ensure!(failing_since.elapsed() < self.retry_for, error),
                Failure::Permanent => return Err(error),
            }
            let pause = backoff.next_pause();
            if pause >= Duration::from_secs(1) {
                eprintln!("{}", quoting::terminal::line(&format!("{error:#}; retrying")));
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn begin(&self, mut request: RequestBuilder) -> Attempt<Response> {
        if let Some(tenant) = &self.tenant {
            request = request.header("x-scope-orgid", tenant);
        }
        request.send().await.map_err(classify)
    }

    async fn finish(mut response: Response) -> Attempt<(HeaderMap, Bytes)> {
        let headers = std::mem::take(response.headers_mut());
        if let Some(missing) = missing_data(&headers) {
            return Err((Failure::Transient, anyhow!("incomplete response: {missing}")));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(classify)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err((Failure::Permanent, anyhow!("the response is larger than 1 GiB")));
            }
            body.extend_from_slice(&chunk);
        }
        let failure = match response.status() {
            status if status.is_success() => return Ok((headers, body.into())),
            StatusCode::TOO_MANY_REQUESTS => Failure::Throttled,
            status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => Failure::Transient,
            _ => Failure::Permanent,
        };
        Err((failure, anyhow!(StatusError(response.status(), message(&body)))))
    }
}

/// The `message` of a JSON error, or else the text itself, escaped and truncated for a terminal.
fn message(body: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let text = json["message"]
        .as_str()
        .map_or_else(|| String::from_utf8_lossy(body), Into::into);
    quoting::terminal::line(&String::from_iter(text.trim().chars().take(MESSAGE_CHARS_MAX)))
}

/// The reasons why a node's answer lacks stored spans. Spans that it has refused are not missing, and no retry brings them.
pub fn missing_data(headers: &HeaderMap) -> Option<String> {
    let reasons = message(headers.get("x-vivace-partial")?.as_bytes());
    let has_all = headers
        .get("x-vivace-partial-code")
        .is_some_and(|codes| codes == "refused");
    (!has_all).then_some(reasons)
}

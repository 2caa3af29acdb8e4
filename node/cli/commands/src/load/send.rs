//! Schedules, sends and retries the requests of `vivace load`.
//!
//! Owns [`Schedule`], which all connections share, and [`connection`], which drives one connection. Retries send
//! identical bytes, so that the receiver can deduplicate them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::backoff::Backoff;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

use super::report::LoadTotals;
use super::template::{PREFIX_BYTES, Templates};
use super::{LoadEnd, Plan, Protocol};
use crate::connect::Encryption;
use net::rpc_status::{ExportResponse, RetryInfo, Status};

const GRPC_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The pauses between retries if the receiver suggests none.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Timeout of one attempt.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Issues the requests in order, each once.
pub(crate) struct Schedule {
    templates: Arc<Templates>,
    begun: Instant,
    begun_unix_nanos: u64,
    /// Spans per nanosecond.
    rate: Option<f64>,
    until: LoadEnd,
    /// Counts of requests and spans issued so far. One lock covers both, because a request counted out of order would
    /// end the plan one request early.
    issued: Mutex<(usize, u64)>,
    /// Base times of the copies that are being sent. All requests of a copy share one, so that the spans of a trace
    /// keep their relative times.
    bases: Mutex<VecDeque<(u64, u64)>>,
}

/// One request to send.
struct Job {
    body: Bytes,
    spans: u64,
    due: Instant,
}

impl Schedule {
    pub(crate) fn new(plan: &Plan, templates: Arc<Templates>) -> Self {
        Self {
            templates,
            begun: Instant::now(),
            begun_unix_nanos: unix_nanos(),
            rate: plan.rate.map(|rate| rate / 1e9),
            until: plan.until,
            issued: Mutex::default(),
            bases: Mutex::default(),
        }
    }

    /// Waits until the next request is due and returns it; `None` when the plan is complete.
    async fn next(&self) -> Option<Job> {
        let (number, before, spans) = {
            let mut issued = self.issued.lock();
            let (number, before) = *issued;
            let spans = u64::from(self.templates.spans_of(number));
            *issued = (number + 1, before + spans);
            (number, before, spans)
        };
        let request = number % self.templates.len();
        let copy = (number / self.templates.len()) as u64;
        let due = match self.rate {
            Some(rate) => self.begun + Duration::from_nanos((before as f64 / rate) as u64),
            None => Instant::now(),
        };
        match self.until {
            LoadEnd::Spans(wanted) if before >= wanted => return None,
            LoadEnd::Elapsed(all) if due.duration_since(self.begun) >= all => return None,
            _ => {}
        }
        if self.rate.is_some() {
            tokio::time::sleep_until(due.into()).await;
        }
        let body = self.templates.copy(copy, request, self.base_of(copy)).into();
        // Without a rate, a request is due when a sender is free, so that building it does not count as the receiver's
        // latency.
        let due = if self.rate.is_some() { due } else { Instant::now() };
        Some(Job { body, spans, due })
    }

    /// The base time of a copy: the time at which its last span ends.
    fn base_of(&self, copy: u64) -> u64 {
        if let Some(rate) = self.rate {
            let first_due = (copy as f64 * self.templates.spans() as f64 / rate) as u64;
            let base = self.begun_unix_nanos.saturating_add(first_due);
            return base.saturating_add_signed(self.templates.base_after_first_request(rate));
        }
        if let Some(base) = self.templates.base_in_the_past(copy, self.begun_unix_nanos) {
            return base;
        }
        let mut bases = self.bases.lock();
        if let Some((_, base)) = bases.iter().find(|(known, _)| *known == copy) {
            return *base;
        }
        let base = unix_nanos();
        // Requests are issued in order, so only the most recent copies are still needed.
        if bases.len() == 8 {
            bases.pop_front();
        }
        bases.push_back((copy, base));
        base
    }
}

pub(super) fn unix_nanos() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_nanos()).unwrap_or(u64::MAX)
}

/// The outcome of one attempt.
enum Outcome {
    Acknowledged {
        rejected: u64,
    },
    Retryable {
        after: Option<Duration>,
        is_throttled: bool,
        reason: String,
    },
    Permanent {
        reason: String,
    },
}

/// Sends requests over one connection, several at a time, until the schedule ends.
pub(crate) async fn connection(plan: Plan, schedule: Arc<Schedule>, tally: Arc<LoadTotals>) {
    let link = Arc::new(Link {
        plan,
        channel: tokio::sync::Mutex::new(None),
    });
    let mut senders = tokio::task::JoinSet::new();
    for _ in 0..link.plan.in_flight {
        let (link, schedule, tally) = (Arc::clone(&link), Arc::clone(&schedule), Arc::clone(&tally));
        senders.spawn(async move {
            while let Some(job) = schedule.next().await {
                deliver(&link, job, &tally).await;
            }
        });
    }
    while senders.join_next().await.is_some() {}
}

async fn deliver(link: &Link, job: Job, tally: &LoadTotals) {
    let begun = Instant::now();
    let mut backoff = BACKOFF;
    loop {
        let attempt = tokio::time::timeout(RESPONSE_TIMEOUT, link.send(job.body.clone())).await;
        let outcome = attempt.unwrap_or_else(|_| Outcome::retryable(format!("no answer within {RESPONSE_TIMEOUT:?}")));
        match outcome {
            Outcome::Acknowledged { rejected } => {
                tally.count_acknowledged(job.spans, rejected, job.body.len() - PREFIX_BYTES, job.due.elapsed());
                return;
            }
            Outcome::Permanent { reason } => return tally.count_failed(job.spans, reason),
            Outcome::Retryable {
                after,
                is_throttled,
                reason,
            } => {
                let pause = after.unwrap_or(backoff.next_pause());
                if begun.elapsed() + pause > link.plan.retry_for {
                    return tally.count_failed(job.spans, reason);
                }
                tally.count_retry(is_throttled, &reason);
                tokio::time::sleep(pause).await;
            }
        }
    }
}

impl Outcome {
    fn retryable(reason: impl ToString) -> Self {
        Self::Retryable {
            after: None,
            is_throttled: false,
            reason: reason.to_string(),
        }
    }
}

/// A connection that is opened on demand and reopened after it breaks.
struct Link {
    plan: Plan,
    channel: tokio::sync::Mutex<Option<Channel>>,
}

enum Channel {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Link {
    async fn send(&self, body: Bytes) -> Outcome {
        let request = match self.request(body) {
            Ok(request) => request,
            Err(error) => {
                return Outcome::Permanent {
                    reason: error.to_string(),
                };
            }
        };
        let mut sent = self.exchange(request.clone()).await;
        // A node ends old connections, and hyper then drops the requests that it has not begun to send.
        let is_unsent = |error: &hyper::Error| error.is_canceled() || error.is_closed();
        if sent
            .as_ref()
            .is_err_and(|error| error.downcast_ref().is_some_and(is_unsent))
        {
            sent = self.exchange(request).await;
        }
        sent.unwrap_or_else(|error| Outcome::retryable(format!("{error:#}")))
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> anyhow::Result<Outcome> {
        let mut channel = self.channel.lock().await;
        let open = match channel.take().filter(|open| !open.is_closed()) {
            Some(open) => open,
            None => self.open().await?,
        };
        match channel.insert(open) {
            // HTTP/1.1 has one request in flight, so the lock is held until the response is read.
            Channel::Http1(sender) => {
                sender.ready().await?;
                let response = sender.send_request(request).await?;
                read_http(response).await
            }
            Channel::Http2(sender) => {
                let mut sender = sender.clone();
                drop(channel);
                sender.ready().await?;
                let response = sender.send_request(request).await?;
                read_grpc(response).await
            }
        }
    }

    fn request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, http::Error> {
        let endpoint = self.plan.endpoint;
        let mut request = match self.plan.protocol {
            Protocol::Grpc => Request::post(format!("http://{endpoint}{GRPC_PATH}"))
                .header("content-type", "application/grpc")
                .header("te", "trailers"),
            Protocol::Http => Request::post("/v1/traces")
                .header("host", endpoint.to_string())
                .header("content-type", "application/x-protobuf"),
        };
        if let Some(tenant) = &self.plan.tenant {
            request = request.header(access::tenant::TENANT_HEADER, tenant);
        }
        if let Some(authorization) = &self.plan.authorization {
            request = request.header("authorization", authorization);
        }
        let skip = if self.plan.protocol == Protocol::Http {
            PREFIX_BYTES
        } else {
            0
        };
        request.body(Full::new(body.slice(skip..)))
    }

    async fn open(&self) -> anyhow::Result<Channel> {
        let stream = TcpStream::connect(self.plan.endpoint).await?;
        stream.set_nodelay(true)?;
        let stream = match &self.plan.encryption {
            None => Either::Left(stream),
            Some(Encryption { config, name }) => {
                let connector = TlsConnector::from(Arc::clone(config));
                Either::Right(Box::new(connector.connect(name.clone(), stream).await?))
            }
        };
        let io = TokioIo::new(stream);
        // The tasks that drive the connections end when their senders are dropped.
        Ok(match self.plan.protocol {
            Protocol::Http => {
                let (sender, driver) = http1::handshake(io).await?;
                tokio::spawn(driver);
                Channel::Http1(sender)
            }
            Protocol::Grpc => {
                let (sender, driver) = http2::Builder::new(TokioExecutor::new())
                    .timer(TokioTimer::new())
                    .max_send_buf_size(1 << 20)
                    .handshake(io)
                    .await?;
                tokio::spawn(driver);
                Channel::Http2(sender)
            }
        })
    }
}

impl Channel {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }
}

async fn read_http(response: Response<Incoming>) -> anyhow::Result<Outcome> {
    let status = response.status();
    let after = response
        .headers()
        .get("retry-after")
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let after = after.map(Duration::from_secs);
    let body = response.into_body().collect().await?.to_bytes();
    if status == StatusCode::OK {
        return Ok(Outcome::Acknowledged {
            rejected: rejected(&body),
        });
    }
    let reason = Status::decode(body).map(|status| status.message).unwrap_or_default();
    let reason = format!("HTTP {status}: {reason}");
    // The statuses that the OTLP specification names as retryable.
    Ok(match status.as_u16() {
        429 | 502 | 503 | 504 => Outcome::Retryable {
            after,
            is_throttled: status == StatusCode::TOO_MANY_REQUESTS,
            reason,
        },
        _ => Outcome::Permanent { reason },
    })
}

async fn read_grpc(response: Response<Incoming>) -> anyhow::Result<Outcome> {
    let mut headers = response.headers().clone();
    let collected = response.into_body().collect().await?;
    if let Some(trailers) = collected.trailers() {
        headers.extend(trailers.clone());
    }
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let code: i32 = text("grpc-status").and_then(|code| code.parse().ok()).unwrap_or(2);
    let body = collected.to_bytes();
    if code == 0 {
        let message = body.get(PREFIX_BYTES..).unwrap_or_default();
        return Ok(Outcome::Acknowledged {
            rejected: rejected(message),
        });
    }
    let reason = format!("gRPC {code}: {}", text("grpc-message").unwrap_or_default());
    let retry_info = text("grpc-status-details-bin")
        .and_then(|details| retry_delay(&STANDARD_PAD_INDIFFERENT.decode(details).ok()?));
    // The codes that the OTLP specification names as retryable; RESOURCE_EXHAUSTED only with `RetryInfo`.
    let is_throttled = code == 8 && retry_info.is_some();
    if is_throttled || matches!(code, 1 | 4 | 10 | 11 | 14 | 15) {
        return Ok(Outcome::Retryable {
            after: retry_info,
            is_throttled,
            reason,
        });
    }
    Ok(Outcome::Permanent { reason })
}

fn rejected(message: &[u8]) -> u64 {
    let response = ExportResponse::decode(message).unwrap_or_default();
    response
        .partial_success
        .and_then(|partial| u64::try_from(partial.rejected_spans).ok())
        .unwrap_or(0)
}

fn retry_delay(details: &[u8]) -> Option<Duration> {
    let status = Status::decode(details).ok()?;
    let any = status
        .details
        .iter()
        .find(|any| any.type_url.ends_with("/google.rpc.RetryInfo"))?;
    RetryInfo::decode(any.value.as_slice())
        .ok()?
        .retry_delay?
        .try_into()
        .ok()
}

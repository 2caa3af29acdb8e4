//! Span receivers: the ingest path from a request on the wire to [`Ingest::ingest`].
//!
//! Owns [`Receiver`], the steps that both OTLP transports share: tenant, size limits, decompression, rate limit. The
//! transports differ in framing and in their error responses ([`otlp_grpc`], [`otlp_http`]). Only [`edit`]
//! inspects spans. Zipkin and Jaeger are converted to OTLP first ([`converted`], [`datagram`]) and then take the same
//! path.
//!
//! The cheapest checks run first, so that a refused request costs little: credential and tenant, admission, size as
//! sent, decompressed size, rate. Sampling comes just before the rate limit, which counts only the spans that are kept.

mod converted;
pub(crate) mod cors;
pub mod datagram;
mod edit;
mod health;
mod import;
pub(crate) mod jaeger;
mod logs;
pub mod otlp_grpc;
pub mod otlp_http;
pub mod sampling;
mod signals;
pub(crate) mod xray;
pub(crate) mod zipkin;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ::sampling::request::RequestRates;
use arc_swap::ArcSwap;
use bytes::Bytes;
use compat::ConvertedRequest;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use model::{Clock, TenantId};
use settings::{ByteSize, LimitSettings, Role, SpanMetricsSettings};
use wire::inflate::{Encoding, InflateLimits, inflate};

use crate::api::server::ports::Ports;
use crate::readiness::Readiness;
use access::tenant::Tenancy;
use access::{Access, AccessRequest, Sender};
use backend::api_error::{ApiError, Kind};
use backend::ingest::{Ingest, IngestOutcome, is_tenant_limit};
use context::NodeContext;
use context::redactors::Redactors;
use context::sampler::Sampler;
use net::LingeringBody;
use net::admission::{InFlight, Permit, RateLimiter};
use net::body::{BodyLimits, collect};
use net::client_identity::Client;
use net::otlp_response::BodyFormat;
use process::cpu::CpuPool;
use telemetry::metrics::Metrics;

/// Bodies up to this size (about 0.5 ms of gzip on one core) are inflated inline; larger bodies are worth the handoff
/// to the CPU pool.
const INLINE_BYTES_MAX: usize = 128 << 10;
/// A small body that inflates to more than this starts again on the CPU pool: it may hold a hundred times its size.
const INLINE_INFLATED_BYTES_MAX: usize = 1 << 20;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// State shared by both transports. One per node.
pub struct Receiver {
    pub(crate) ingest: Arc<dyn Ingest>,
    pub(crate) tenancy: Arc<Tenancy>,
    pub(crate) access: Arc<Access>,
    pub(crate) limits: Arc<ArcSwap<LimitSettings>>,
    redaction: Arc<Redactors>,
    sampler: Arc<Sampler>,
    span_metrics: Arc<ArcSwap<SpanMetricsSettings>>,
    pub(crate) in_flight: Arc<InFlight>,
    pub(crate) rates: RateLimiter,
    pub(crate) body_limits: BodyLimits,
    pub(crate) inflate_limits: InflateLimits,
    pub(crate) cors: cors::Cors,
    pub(crate) ports: Ports,
    readiness: Arc<Readiness>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) cpu: CpuPool,
    /// `receivers.log_events`
    pub(crate) takes_logs: bool,
}

impl std::fmt::Debug for Receiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receiver")
            .field("in_flight", &self.in_flight)
            .finish_non_exhaustive()
    }
}

impl Receiver {
    /// The settings must hold the bound addresses, because the error for a client on the wrong port names the right
    /// port.
    pub fn new(context: &NodeContext, ingest: Arc<dyn Ingest>, readiness: Arc<Readiness>) -> Self {
        let listen = &context.settings.listen;
        let inflate_limits = InflateLimits {
            bytes_max: listen.request_bytes_max.as_usize(),
            ratio_max: usize::try_from(listen.inflate_ratio_max).unwrap_or(usize::MAX),
            ..InflateLimits::default()
        };
        Self {
            ingest,
            tenancy: Arc::clone(&context.tenancy),
            access: Arc::clone(&context.access),
            limits: Arc::clone(&context.limits),
            redaction: Arc::clone(&context.redaction),
            sampler: Arc::clone(&context.sampler),
            span_metrics: Arc::clone(&context.span_metrics),
            in_flight: InFlight::new(context.budgets.in_flight.bytes()),
            rates: RateLimiter::default(),
            body_limits: BodyLimits::from(listen),
            inflate_limits,
            cors: cors::Cors::new(&listen.allowed_origins),
            ports: Ports::new(listen),
            readiness,
            clock: Arc::clone(&context.clock),
            metrics: Arc::clone(&context.metrics),
            cpu: context.cpu.clone(),
            takes_logs: context.settings.receivers.log_events,
        }
    }

    /// Bytes held by requests in flight.
    pub fn in_flight_bytes(&self) -> u64 {
        self.in_flight.held()
    }

    /// See [`Access::unverified_tenant`].
    pub(crate) fn unverified_tenant(&self, headers: &HeaderMap) -> Option<TenantId> {
        self.access.unverified_tenant(&self.tenancy, headers)
    }

    /// Authorizes a write and returns its sender.
    pub(crate) async fn sender(
        &self,
        port: &'static str,
        headers: &HeaderMap,
        client: &Client,
    ) -> Result<Sender, ApiError> {
        self.sender_with_cors(&self.cors, port, headers, client).await
    }

    /// As [`Receiver::sender`], for a port with its own allowed origins.
    async fn sender_with_cors(
        &self,
        cors: &cors::Cors,
        port: &'static str,
        headers: &HeaderMap,
        client: &Client,
    ) -> Result<Sender, ApiError> {
        let request = AccessRequest {
            roles: &[Role::Write],
            port,
            client,
            headers,
        };
        let (sender, is_ambient) = self.access.authorize_write(&self.tenancy, request).await?;
        if is_ambient {
            cors.check_named(headers)?;
        }
        Ok(sender)
    }

    /// Decompresses, converts and stores an OTLP body. `permit` covers `body` and grows by its decompressed size.
    pub(crate) async fn ingest_otlp(
        &self,
        transport: &'static str,
        sender: &Sender,
        encoding: Encoding,
        format: BodyFormat,
        body: Bytes,
        permit: &mut Permit,
    ) -> Result<IngestOutcome, ApiError> {
        let sent = body.len();
        let (message, note) = self.message(encoding, format, body).await?;
        permit
            .grow(message.len().saturating_sub(sent))
            .inspect_err(|refusal| self.count_shed(refusal))?;
        Ok(self.store(transport, sender, message, permit).await?.with_note(note))
    }

    /// Stores the spans of another protocol. `permit` grows by their size as OTLP.
    pub(crate) async fn ingest_converted(
        &self,
        transport: &'static str,
        sender: &Sender,
        converted: ConvertedRequest,
        permit: &mut Permit,
    ) -> Result<IngestOutcome, ApiError> {
        let ConvertedRequest { request, cut, skipped } = converted;
        permit
            .grow(request.len())
            .inspect_err(|refusal| self.count_shed(refusal))?;
        let outcome = self.store(transport, sender, request.into(), permit).await?;
        self.metrics.count_left_out(&sender.tenant, &skipped, &cut);
        Ok(outcome)
    }

    /// Samples an OTLP request, applies the tenant's rate limit, redacts it, stores it and counts it.
    async fn store(
        &self,
        transport: &'static str,
        sender: &Sender,
        message: Bytes,
        permit: &mut Permit,
    ) -> Result<IngestOutcome, ApiError> {
        if message.is_empty() {
            return Ok(IngestOutcome::default());
        }
        let (tenant, bytes) = (&sender.tenant, message.len());
        let mut rates = match sender.is_salvaging {
            true => RequestRates::default(),
            false => self.sampler.rates_for(sender),
        };
        let (message, sampled_out_spans) = self.sample(&mut rates, message).await?;
        let kept_bytes = message.len();
        let (rate, burst) = {
            let limits = self.limits.load().of(tenant.as_str());
            let rate = limits.ingest_rate_where(self.tenancy.is_multitenant());
            (rate, limits.ingest_burst.bytes())
        };
        if let Some(rate) = rate {
            // The burst is not divided among nodes, so a request that one node would accept is not refused in a
            // cluster.
            let part = rate.bytes().div_ceil(self.ingest.gateways() as u64);
            self.rates
                .take(tenant, kept_bytes, part, burst, self.clock.monotonic())?;
        }
        let (message, outlines) = self
            .edit(sender, message, rates, permit)
            .await
            .inspect_err(|refusal| self.count_shed(refusal))?;
        let outcome = self.ingest.ingest(tenant.clone(), message).await;
        let mut outcome = outcome.inspect_err(|refusal| self.count_shed(refusal))?;
        outcome.accepted_spans += sampled_out_spans;
        outcome.sampled_out_spans = sampled_out_spans;
        outcome.sampled_out_bytes = bytes.saturating_sub(kept_bytes) as u64;
        if outlines > 0 {
            outcome.rejected_spans += outlines;
            self.metrics
                .count_left_out(tenant, &[(model::ownership::OUTLINE_REASON, outlines)], &[]);
            outcome = outcome.with_note(format!("outlines of foreign spans are not stored: left out {outlines}"));
        }
        self.metrics.refusals.accept(tenant, self.clock.monotonic());
        self.metrics.count_acknowledged(transport, tenant, bytes, &outcome);
        let ingest_stats = &self.metrics.ingest_stats;
        ingest_stats.take(transport, tenant, bytes, &outcome, self.unix_ms());
        Ok(outcome)
    }

    /// Counts a refused request, and records the reason in its tenant's statistics if the tenant is known.
    pub(crate) fn note_refused(&self, tenant: Option<&TenantId>, refusal: &ApiError) {
        self.metrics.count_refused(refusal.kind);
        if let Some(tenant) = tenant {
            self.metrics.ingest_stats.refuse(tenant, refusal, self.unix_ms());
            self.metrics
                .refusals
                .refuse_tenant(tenant, &refusal.message, self.clock.monotonic());
        }
    }

    fn unix_ms(&self) -> u64 {
        self.clock.unix_nanos() / 1_000_000
    }

    /// Reads a request's body under `permit`.
    pub(crate) async fn read_body(&self, body: LingeringBody, permit: &mut Permit) -> Result<Bytes, ApiError> {
        let body = collect(body, &self.body_limits, permit).await;
        body.inspect_err(|refusal| self.count_shed(refusal))
    }

    /// Counts a request that the node or its cluster could not take, for the load signals and the notices.
    fn count_shed(&self, refusal: &ApiError) {
        if is_tenant_limit(refusal) {
            return;
        }
        if matches!(refusal.kind, Kind::Throttled | Kind::Unavailable | Kind::Internal) {
            self.metrics
                .refusals
                .refuse_by_node(&refusal.message, self.clock.monotonic());
        }
        if refusal.kind == Kind::Throttled {
            self.metrics.shed_requests.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Decompresses and converts the body to protobuf. Also returns warnings about its format for the sender.
    async fn message(&self, encoding: Encoding, format: BodyFormat, body: Bytes) -> Result<(Bytes, String), ApiError> {
        if encoding == Encoding::Identity && format == BodyFormat::Protobuf {
            let message = inflate(encoding, body, &self.inflate_limits).map_err(refuse)?;
            return Ok((message, String::new()));
        }
        let limits = self.inflate_limits;
        let message = match decode_inline(encoding, format, &body, limits) {
            Some(message) => message,
            None => self.cpu.run(move || decode(encoding, format, body, &limits)).await?,
        };
        message.map_err(refuse)
    }
}

/// A request as protobuf, and warnings about its format.
type Decoded = Result<(Bytes, String), wire::Error>;

fn decode(encoding: Encoding, format: BodyFormat, body: Bytes, limits: &InflateLimits) -> Decoded {
    let message = inflate(encoding, body, limits)?;
    match format {
        BodyFormat::Protobuf => Ok((message, String::new())),
        BodyFormat::Json => wire::json::export(&message).map(|request| (request.message.into(), request.note)),
    }
}

/// `None` if the body is too much work for an I/O thread.
fn decode_inline(encoding: Encoding, format: BodyFormat, body: &Bytes, limits: InflateLimits) -> Option<Decoded> {
    let bytes_max = limits.bytes_max.min(INLINE_INFLATED_BYTES_MAX);
    let small = InflateLimits { bytes_max, ..limits };
    let decoded = (body.len() <= INLINE_BYTES_MAX).then(|| decode(encoding, format, body.clone(), &small));
    // Any error may be due to the lower limit.
    decoded.filter(Result::is_ok)
}

fn respond<B: From<Bytes>>(status: StatusCode, content_type: &'static str, body: String) -> Response<B> {
    let mut response = Response::new(Bytes::from(body).into());
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

/// As [`ApiError::from`], with the names of the settings, which `wire` does not know.
fn refuse(error: wire::Error) -> ApiError {
    let message = match error {
        wire::Error::BodyTooLarge { limit } => format!(
            "the request body has over {limit} bytes after decompression; listen.request_bytes_max is {}: send smaller batches",
            ByteSize(limit as u64)
        ),
        wire::Error::Bomb { ratio } => format!(
            "the request body has over {ratio} times its bytes after decompression; listen.inflate_ratio_max is {ratio}: send \
             it uncompressed"
        ),
        error => return error.into(),
    };
    ApiError::new(Kind::TooLarge, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_body_that_inflates_to_megabytes_is_left_to_the_cpu_pool() {
        let limits = InflateLimits {
            ratio_max: usize::MAX,
            ..InflateLimits::default()
        };
        let is_inline = |bytes: usize| {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            std::io::Write::write_all(&mut gzip, &vec![0; bytes]).unwrap();
            let body = Bytes::from(gzip.finish().unwrap());
            assert!(decode(Encoding::Gzip, BodyFormat::Protobuf, body.clone(), &limits).is_ok());
            decode_inline(Encoding::Gzip, BodyFormat::Protobuf, &body, limits).is_some()
        };
        assert!(is_inline(INLINE_INFLATED_BYTES_MAX) && !is_inline(INLINE_INFLATED_BYTES_MAX + 1));
    }
}

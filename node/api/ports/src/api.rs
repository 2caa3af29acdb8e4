//! The HTTP query API on port 3200, compatible with Grafana's Tempo data source and tempo-cli.
//!
//! Owns [`Api`]. A request's path: [`route`] → [`access`] → [`params`] → a query for the [`Querier`]
//! behind a permit of the [`query_queue`] and a deadline → [`answer`] → bytes. gRPC requests on the same port go to
//! [`streaming`].
//!
//! Invariants: errors are plain text that Grafana shows to its user; closing a connection cancels its query; the
//! reader of an incomplete result sees that ([`partial`]).

mod admin;
mod advice;
mod answer;
mod coalescer;
mod compare;
pub(crate) mod compat;
mod compression;
mod consistency;
mod counts;
mod diff;
mod errors;
mod explain;
mod export;
mod incidents;
mod ingest;
mod mcp;
mod openapi;
pub(crate) mod params;
mod partial;
pub(crate) mod ports;
mod price_list;
mod pruning;
mod queries;
mod query_log;
mod query_queue;
mod retention;
pub(crate) mod route;
mod running;
mod scrape;
mod span_metrics;
mod status;
pub(crate) mod streaming;
mod survey;
mod trace_file;
mod trace_size;
mod tracediff;
mod ui;
mod ui_links;
mod usage;
mod verdicts;
mod view_roots;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use ::http::header::{ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, LOCATION, VARY};
use ::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, request};
use arc_swap::ArcSwap;
use bytes::Bytes;
use comparison::survey::Subject;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Frame;
use model::Clock;
use query::answer::TraceMatch;
use query::field::Field;
use query::metrics::Series;
use settings::{LimitSettings, NodeSettings, Role};
use tower::Service as _;
use wire::tempopb::streaming_querier_server::StreamingQuerierServer;

use crate::api::ports::{Ports, Purpose};
use crate::readiness::Readiness;
use access::Access;
use access::tenant::Tenancy;
use answer::{EncodedAnswer, Ids, ResponseFormat};
use backend::admin::AdminService;
use backend::api_error::{ApiError, Kind};
use backend::querier::{ChangesAnswer, Querier, ValuesAnswer};
use context::NodeContext;
use context::redactors::Redactors;
use context::span_counters::SpanCounters;
use explain::wants_explanation;
use net::Received;
use net::client_identity::Client;
use net::grpc;
use net::small_body::{read_json, read_message};
use params::{Params, Shape};
use process::cpu::{CpuPool, run_on};
use queries::{FoundTrace, TraceApi, field_v1, field_v2};
use route::Route;
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;

/// Results larger than this are encoded on a separate thread pool.
const ENCODE_INLINE_BYTES_MAX: usize = 256 << 10;

/// A response depends on the caller's credential, so proxies must not cache it.
const NO_STORE: HeaderValue = HeaderValue::from_static("private, no-store");

/// Body of every response on this port.
pub type ApiBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The state of the query API. One per node.
pub struct Api {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) tenancy: Arc<Tenancy>,
    pub(crate) access: Arc<Access>,
    pub(crate) settings: Arc<NodeSettings>,
    pub(crate) limits: Arc<ArcSwap<LimitSettings>>,
    /// For the reloaded sections of the settings.
    context: NodeContext,
    redaction: Arc<Redactors>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) cpu: CpuPool,
    /// Encodes large answers, so that they do not delay ingest.
    pub(crate) encoding_pool: CpuPool,
    pub(crate) queue: query_queue::QueryQueue,
    analyses: coalescer::Coalescer<compare::AnalysisKey, Result<ChangesAnswer, ApiError>>,
    span_counters: Arc<SpanCounters>,
    /// `None` without a node behind the port, as in tests.
    pub(crate) admin: Option<Arc<dyn AdminService>>,
    /// Held while a posted file is read and converted.
    file_turn: Arc<tokio::sync::Semaphore>,
    /// Converts posted files, which may take seconds.
    file_pool: CpuPool,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api")
            .field("readiness", &self.readiness)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// `cpu` is the pool for query work, which has a lower priority than the context's.
    pub fn new(context: &NodeContext, querier: Arc<dyn Querier>, readiness: Arc<Readiness>, cpu: CpuPool) -> Self {
        let half = std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
        Self {
            querier,
            tenancy: Arc::clone(&context.tenancy),
            access: Arc::clone(&context.access),
            settings: Arc::clone(&context.settings),
            limits: Arc::clone(&context.limits),
            context: context.clone(),
            redaction: Arc::clone(&context.redaction),
            clock: Arc::clone(&context.clock),
            metrics: Arc::clone(&context.metrics),
            notices: Arc::clone(&context.notices),
            readiness,
            file_pool: cpu.with_own_limit(1),
            encoding_pool: cpu.with_own_limit(half),
            cpu,
            analyses: coalescer::Coalescer::default(),
            queue: query_queue::QueryQueue::new(
                context.settings.query.concurrent_max,
                context.metrics.queued_queries.clone(),
                context.metrics.queries_waiting_for_node.clone(),
            ),
            admin: None,
            span_counters: Arc::clone(&context.span_counters),
            file_turn: Arc::new(tokio::sync::Semaphore::new(1)),
        }
    }
}

/// The method as a label of metrics, which has few values whatever clients send.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::HEAD => "HEAD",
        _ => "other",
    }
}

/// Serves one request of the query port. Probes, metrics and administration do not wait for the runtime of queries.
pub async fn serve(api: Arc<Api>, request: Request<Received>) -> Response<ApiBody> {
    let path = route::without_prefix(request.uri().path(), &api.settings.query.path_prefix);
    let reads = route::route(path).is_none_or(|route| route.roles() == [Role::Read]);
    let runtime = reads.then(|| api.querier.runtime()).flatten();
    run_on(runtime, Box::pin(serve_here(api, request))).await
}

async fn serve_here(api: Arc<Api>, request: Request<Received>) -> Response<ApiBody> {
    if let Some(system) = compat::System::of(request.uri().path(), &api.settings.query) {
        return compat::serve(&api, system, "http", request).await;
    }
    let is_grpc = request
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if is_grpc {
        return serve_grpc(api, request).await;
    }
    let started = Instant::now();
    let method = method_label(request.method());
    let (mut head, body) = request.into_parts();
    if let Some(clean) = route::redirect_target(head.uri.path(), &api.settings.query.path_prefix) {
        return redirect(&head, clean);
    }
    let path = route::without_prefix(head.uri.path(), &api.settings.query.path_prefix);
    let route = route::route(path);
    let pattern = route.as_ref().map_or("other", Route::pattern);
    let long_query = head.extensions.remove::<net::LongQuery>().map(|query| query.0);
    let ignored = route
        .as_ref()
        .and_then(|route| params::ignored_header(route, long_query.as_deref().or(head.uri.query())));
    let wants_gzip = compression::wants_gzip(&head.headers);
    let encode = |answer| api.encode(answer, wants_gzip);
    let result = match route {
        None => Err(api.misdirected(Purpose::of_request(path)).unwrap_or_else(|| {
            ApiError::new(
                Kind::NotFound,
                route::tempo_only_hint(path).unwrap_or("404 page not found"),
            )
        })),
        Some(route) if route.is_posted() && method != "POST" => Err(ApiError::new(Kind::WrongMethod, "use POST")),
        Some(_) if method == "other" => Err(ApiError::new(Kind::WrongMethod, "use GET")),
        Some(route) => match api.authorize_route(&route, &mut head, &body.client()).await {
            Err(refusal) => Err(refusal),
            Ok(()) if !route.serves_views() && access::view::is_noted(&head.headers) => {
                Err(queries::beyond_view(route.pattern()))
            }
            Ok(()) if route.is_posted() || (route == Route::Compare && method == "POST") => {
                api.answer_posted(route, &head, body).await.map(encode)
            }
            Ok(()) if route == Route::Export => api.export(&head.headers, head.uri.query()).await,
            Ok(()) => {
                let query = long_query.as_deref().or(head.uri.query());
                api.answer(route, &head.headers, query).await.map(encode)
            }
        },
    };
    let mut response = result.unwrap_or_else(|refusal| failure(&refusal));
    response.headers_mut().extend(consistency::mark(&head.headers));
    response.headers_mut().extend(ignored);
    net::observe_request(&api.metrics, pattern, method, &response, started);
    response
}

/// Serves a streaming call. Its headers go out before its query runs, so its duration is recorded with its trailers.
async fn serve_grpc(api: Arc<Api>, request: Request<Received>) -> Response<ApiBody> {
    let started = Instant::now();
    let route = streaming::request::route(request.uri().path());
    let metrics = Arc::clone(&api.metrics);
    let record_end = move |headers: &HeaderMap| net::observe_call(&metrics, route, headers, started);
    let response = answer_call(api, request).await;
    record_end(response.headers());
    response.map(|body| {
        let recorded = body.map_frame(move |frame| {
            if let Some(trailers) = frame.trailers_ref() {
                record_end(trailers);
            }
            frame
        });
        recorded.boxed_unsync()
    })
}

async fn answer_call(api: Arc<Api>, request: Request<Received>) -> Response<ApiBody> {
    let (mut head, body) = request.into_parts();
    let message = match read_call(&api, &mut head, body).await {
        Ok(message) => message,
        Err(refusal) => return grpc::failure(&refusal).map(|body| body.map_err(|never| match never {}).boxed_unsync()),
    };
    // The message is decompressed by now.
    head.headers.remove("grpc-encoding");
    let mark = consistency::mark(&head.headers);
    let request = Request::from_parts(head, Full::new(Bytes::from(::compat::jaeger::grpc::frame(&message))));
    let trailers = streaming::Trailers::default();
    let mut service = StreamingQuerierServer::new(streaming::Streaming::new(api, Arc::clone(&trailers)));
    let with_trailers = move |mut frame: Frame<Bytes>| {
        if let (Some(last), Some(more)) = (frame.trailers_mut(), trailers.get()) {
            last.extend(more.clone());
        }
        frame
    };
    let Ok(response) = service.call(request).await;
    let mut response = response.map(|body| body.map_frame(with_trailers).map_err(Into::into).boxed_unsync());
    response.headers_mut().extend(mark);
    response
}

/// Authorizes a gRPC call and reads its message, decompressed and without its prefix.
async fn read_call(api: &Api, head: &mut request::Parts, body: Received) -> Result<Bytes, ApiError> {
    if let Some(refusal) = api.misdirected(Purpose::of_call(head.uri.path())) {
        return Err(refusal);
    }
    streaming::request::method(head.uri.path())?;
    api.authorize("http", &[Role::Read], head, &body.client()).await?;
    let message = read_message(&head.headers, body).await?;
    streaming::request::check(head.uri.path(), &message)?;
    Ok(message)
}

impl Api {
    async fn authorize_route(&self, route: &Route, head: &mut request::Parts, client: &Client) -> Result<(), ApiError> {
        let reads_all_tenants = *route == Route::IncidentsScrape
            && self.tenancy.is_multitenant()
            && self.tenancy.named(&head.headers)?.is_none();
        match reads_all_tenants {
            true => self.access.authorize_all_tenants("http", client, &head.headers).await,
            false => self.authorize("http", route.roles(), head, client).await,
        }
    }

    /// Authorizes a request before its body is read. Empty `roles` allow every caller; `port` is for the log.
    async fn authorize(
        &self,
        port: &'static str,
        roles: &[Role],
        head: &mut request::Parts,
        client: &Client,
    ) -> Result<(), ApiError> {
        if roles.is_empty() {
            return Ok(());
        }
        let authorized = self
            .access
            .authorize_request(port, &self.tenancy, (roles, client), &mut head.headers);
        let is_ambient = authorized.await?;
        if is_ambient
            && !mcp::origin::is_same_or_allowed_origin(&head.uri, &head.headers, &self.settings.query.mcp_origins)
        {
            return Err(mcp::forbidden_origin());
        }
        self.note_requester(roles, &mut head.headers, client).await;
        Ok(())
    }

    /// The error for an exporter that sends spans to this port.
    fn misdirected(&self, wanted: Option<Purpose>) -> Option<ApiError> {
        let wanted = wanted.filter(|wanted| *wanted != Purpose::Queries)?;
        Some(Ports::new(&self.settings.listen).refuse(Purpose::Queries, wanted))
    }

    async fn answer(&self, route: Route, headers: &HeaderMap, query: Option<&str>) -> Result<EncodedAnswer, ApiError> {
        let format = ResponseFormat::of(headers);
        Ok(match route {
            Route::Echo => status::text("echo"),
            Route::BuildInfo => status::build_info(),
            Route::OpenApi => openapi::document(),
            Route::PageSettings => self.ui_settings(headers)?,
            Route::SignIn => self.sign_in(query).await?,
            Route::IngestStatus => self.ingest_status(headers)?,
            Route::Usage => self.usage(headers, query).await?,
            Route::StatusUsage => self.usage_of_all().await?,
            Route::Page => self.ui_document()?,
            Route::PageFile(revision, name) => self.ui_file(&revision, &name)?,
            Route::Ready => status::ready(&self.readiness)?,
            Route::Metrics => status::metrics(&self.metrics),
            Route::SpanMetrics => self.span_metrics(headers).await?,
            Route::QueryScrape => self.scrape(headers, query).await?,
            Route::RequestsScrape => Box::pin(self.scrape_requests(headers, &Params::parse(query)?)).await?,
            Route::IncidentsScrape => self.scrape_incidents(headers).await?,
            Route::Incidents => self.incidents(headers, &Params::parse(query)?).await?,
            Route::ChangesScrape => self.scrape_changes(headers).await?,
            Route::Status => status::overview(self),
            Route::StatusVersion => status::version(self.access.is_authenticated(headers).await),
            Route::StatusAccess => status::text(&self.access.page()),
            Route::AdminStatus => self.admin_status(query).await?,
            Route::AdminCommand => return Err(ApiError::new(Kind::WrongMethod, "use POST")),
            Route::StatusErasure => status::json_page(&serde_json::json!(self.querier.cluster_erasure_status().await)),
            Route::StatusTenants => status::tenants(&*self.querier, query)?,
            Route::StatusConfig => status::config(&self.context.settings_in_effect(), query)?,
            Route::StatusRuntimeConfig => {
                status::runtime_config(&self.limits.load(), &self.span_counters.settings(), query)?
            }
            Route::StatusServices => status::services(&self.readiness),
            Route::StatusEndpoints => status::endpoints(),
            Route::StatusOverrides(tenant) => status::overrides(&self.limits.load(), tenant.as_deref())?,
            Route::TraceV1(id) => {
                let found = self.trace_by_id(TraceApi::V1, &id, headers, query).await?;
                self.encode_trace(found, move |found| answer::trace_v1(found, format))
                    .await?
            }
            Route::TraceV2(id) => {
                let found = self.trace_by_id(TraceApi::V2, &id, headers, query).await?;
                let bytes_max = self.settings.query.response_bytes_max;
                self.encode_trace(found, move |found| answer::trace_v2(found, format, bytes_max))
                    .await?
            }
            Route::Search => self.search(headers, query, format).await?,
            Route::MetricsRange => self.metrics(Shape::Range, headers, query, format).await?,
            Route::MetricsInstant => self.metrics(Shape::Instant, headers, query, format).await?,
            Route::Compare => self.compare(headers, &Params::parse(query)?, &[]).await?,
            Route::Counts => Box::pin(self.counts(headers, &Params::parse(query)?)).await?,
            Route::Errors => Box::pin(self.errors(headers, &Params::parse(query)?)).await?,
            Route::ErrorGroup(id) => Box::pin(self.error_group(&id, headers, &Params::parse(query)?)).await?,
            Route::CallTree => self.survey(Subject::CallTree, headers, query).await?,
            Route::Instrumentation => self.survey(Subject::Instrumentation, headers, query).await?,
            Route::Changes => self.changes(headers, &Params::parse(query)?).await?,
            Route::TraceDiff
            | Route::TraceFile
            | Route::Mcp
            | Route::RetentionTrial
            | Route::ClassificationTrial
            | Route::SignInToken => {
                return Err(ApiError::new(Kind::WrongMethod, "use POST"));
            }
            Route::Export => return Err(ApiError::new(Kind::Internal, "an export is streamed")),
            Route::Tags => {
                let (answer, scope) = self.tags(headers, query).await?;
                answer::tags_v1(&answer, scope == params::TagScope::Intrinsic, format)?
            }
            Route::TagsV2 => {
                let (answer, scope) = self.tags(headers, query).await?;
                answer::tags_v2(&answer, !matches!(scope, params::TagScope::Only(_)), format)?
            }
            Route::TagValues(name) => self.values(field_v1(&name), headers, query, answer::values_v1).await?,
            Route::TagValuesV2(name) => self.values(field_v2(&name)?, headers, query, answer::values_v2).await?,
        })
    }

    async fn answer_posted(
        &self,
        route: Route,
        head: &request::Parts,
        body: Received,
    ) -> Result<EncodedAnswer, ApiError> {
        if route == Route::Mcp {
            self.check_mcp_origin(&head.uri, &head.headers)?;
        }
        if route == Route::TraceFile {
            return self.trace_file(body).await;
        }
        let body = read_json(body).await?;
        match route {
            Route::TraceDiff => self.trace_diff(&head.headers, &body).await,
            Route::Compare => {
                let params = Params::parse(head.uri.query())?;
                self.compare(&head.headers, &params, &body).await
            }
            Route::AdminCommand => self.admin_command(&head.headers, &body).await,
            Route::SignInToken => self.sign_in_token(&body).await,
            Route::RetentionTrial => self.try_rules(&head.headers, &body).await,
            Route::ClassificationTrial => self.try_classification(&head.headers, head.uri.query(), &body).await,
            _ => self.mcp(&head.headers, &body).await,
        }
    }

    /// The refusals of a body as a diff and as a trial of rules, for the fuzzer.
    pub(crate) async fn refusals_of_posted(&self, body: &[u8]) -> Vec<ApiError> {
        let headers = HeaderMap::new();
        let answers = [
            self.trace_diff(&headers, body).await,
            self.try_rules(&headers, body).await,
            self.try_classification(&headers, None, body).await,
        ];
        answers.into_iter().filter_map(Result::err).collect()
    }

    async fn search(
        &self,
        headers: &HeaderMap,
        query: Option<&str>,
        format: ResponseFormat,
    ) -> Result<EncodedAnswer, ApiError> {
        let (caller, pairs) = (self.caller(headers)?, Params::parse(query)?);
        let plan = params::parse_search(&pairs, &self.rules(&caller))?.plan()?;
        let is_explained = wants_explanation(&pairs, &caller)?;
        let started = Instant::now();
        let wants_nanos = params::wants_nanos(&pairs)?;
        let mut answer = self.run_search(&caller, Arc::clone(&plan), None).await?;
        if is_explained {
            return Ok(explain::search(&plan, &answer, started.elapsed()));
        }
        if wants_nanos {
            answer.traces.iter_mut().for_each(answer::add_exact_duration);
        }
        let held_bytes = answer.traces.iter().map(TraceMatch::held_bytes).sum();
        let (ids, bytes_max) = (ids(&caller.limits), self.settings.query.response_bytes_max);
        let encode = move || answer::search(&answer, ids, format, bytes_max);
        self.run_encoder(held_bytes, encode).await
    }

    async fn metrics(
        &self,
        shape: Shape,
        headers: &HeaderMap,
        query: Option<&str>,
        format: ResponseFormat,
    ) -> Result<EncodedAnswer, ApiError> {
        let (caller, pairs) = (self.caller(headers)?, Params::parse(query)?);
        let params = params::parse_metrics(&pairs, shape, &self.rules(&caller))?;
        let plan = params.plan()?;
        let is_explained = wants_explanation(&pairs, &caller)?;
        let started = Instant::now();
        let series_max = params.series_max;
        let answer = self.run_metrics(&caller, Arc::clone(&plan), series_max, None).await?;
        if is_explained {
            return Ok(explain::metrics(&plan, &answer, started.elapsed()));
        }
        let held_bytes = answer.series.iter().map(Series::held_bytes).sum();
        let bytes_max = self.settings.query.response_bytes_max;
        let advice = answer.advice.clone();
        let encode = move || match shape {
            Shape::Range => answer::series::range(&answer, series_max, format, bytes_max),
            Shape::Instant => answer::series::instant(&answer, series_max, format, bytes_max),
        };
        let mut encoded = self.run_encoder(held_bytes, encode).await?;
        if let Some(advice) = advice {
            advice::add_header(&mut encoded, &advice);
        }
        Ok(encoded)
    }

    async fn values(
        &self,
        field: Field,
        headers: &HeaderMap,
        query: Option<&str>,
        encode: fn(&ValuesAnswer, ResponseFormat) -> Result<EncodedAnswer, ApiError>,
    ) -> Result<EncodedAnswer, ApiError> {
        let (caller, format) = (self.caller(headers)?, ResponseFormat::of(headers));
        let params = params::parse_values(&Params::parse(query)?, &self.rules(&caller))?;
        let answer = self.run_values(&caller, field, params, None).await?;
        self.run_encoder(answer.values.bytes(), move || encode(&answer, format))
            .await
    }

    /// Runs an encoder, on the encoding pool if the answer is large: that takes hundreds of milliseconds, during which
    /// an I/O thread would serve no other request.
    async fn run_encoder(
        &self,
        held_bytes: usize,
        encoder: impl FnOnce() -> Result<EncodedAnswer, ApiError> + Send + 'static,
    ) -> Result<EncodedAnswer, ApiError> {
        if held_bytes <= ENCODE_INLINE_BYTES_MAX {
            encoder()
        } else {
            self.encoding_pool.run(encoder).await?
        }
    }

    /// Encodes a trace, off the runtime if it has megabytes.
    async fn encode_trace(
        &self,
        found: FoundTrace,
        encode: impl FnOnce(FoundTrace) -> Result<EncodedAnswer, ApiError> + Send + 'static,
    ) -> Result<EncodedAnswer, ApiError> {
        match found.answer.trace.len() < 1 << 20 {
            true => encode(found),
            false => self.encoding_pool.run(move || encode(found)).await?,
        }
    }

    /// Enforces `query.response_bytes_max`, and compresses a large body if the client accepts gzip.
    fn encode(&self, answer: EncodedAnswer, wants_gzip: bool) -> Response<ApiBody> {
        let EncodedAnswer {
            status,
            body,
            mut headers,
            held,
            is_trace,
        } = answer;
        let bytes_max = self.settings.query.response_bytes_max;
        // The default is too small for the long run of an agent.
        let is_exempt = || is_trace && bytes_max == settings::query::QuerySettings::default().response_bytes_max;
        if body.len() as u64 > bytes_max.bytes() && !is_exempt() && !status::is_open_metrics(&headers) {
            return failure(&answer::too_large(bytes_max));
        }
        headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        headers.entry(CACHE_CONTROL).or_insert(NO_STORE);
        let body = if wants_gzip && body.len() >= compression::BYTES_MIN {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            compression::gzip(body, &self.encoding_pool)
        } else {
            full(body)
        };
        let body = match held.bytes() {
            0 => body,
            // The memory is released when the body has been sent or dropped.
            _ => body
                .map_frame(move |frame| {
                    let _counted = &held;
                    frame
                })
                .boxed_unsync(),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        response
    }
}

/// The tenant's format of trace ids.
fn ids(limits: &settings::Limits) -> Ids {
    if limits.trim_trace_ids { Ids::Trimmed } else { Ids::Full }
}

/// Redirects to another path of this port, with the same parameters.
fn redirect(head: &request::Parts, mut path: String) -> Response<ApiBody> {
    let long_query = head.extensions.get::<net::LongQuery>().map(|query| &*query.0);
    if let Some(query) = long_query.or(head.uri.query()) {
        path.push('?');
        path.push_str(query);
    }
    let Ok(location) = HeaderValue::from_str(&path) else {
        return failure(&ApiError::new(Kind::NotFound, "404 page not found"));
    };
    let mut response = Response::new(full(Bytes::new()));
    // After a 301, clients repeat a POST without its body.
    *response.status_mut() = match head.method {
        Method::GET | Method::HEAD => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::PERMANENT_REDIRECT,
    };
    response.headers_mut().insert(LOCATION, location);
    response
}

fn failure(refusal: &ApiError) -> Response<ApiBody> {
    let mut response = Response::new(full(refusal.message.to_string().into_bytes()));
    *response.status_mut() = refusal.kind.http_status();
    // Exporters print the reason phrase; query clients read the body.
    if let Some(reason) = refusal.reason_phrase().filter(|_| refusal.kind == Kind::Misdirected) {
        response.extensions_mut().insert(reason);
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, NO_STORE);
    refusal.write_headers(headers);
    if refusal.kind == Kind::WrongMethod {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST"));
    }
    response
}

fn full(body: impl Into<Bytes>) -> ApiBody {
    Full::new(body.into())
        .map_err(|never: Infallible| match never {})
        .boxed_unsync()
}

//! The test server: the real listeners on free ports with a fake backend, and clients that are independent of Vivace's
//! own protocol code.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use access::Access;
use backend::api_error::ApiError;
use backend::ingest::{Ingest, IngestOutcome};
use backend::progress::OnProgress;
use backend::querier::{
    ChangesAnswer, ChangesQuery, CompareAnswer, CompareQuery, MetricsAnswer, MetricsQuery, Querier, ScanStats,
    SearchAnswer, SearchQuery, TagsAnswer, TagsQuery, TraceAnswer, TraceQuery, ValuesAnswer, ValuesQuery,
};
use bytes::{BufMut as _, Bytes, BytesMut};
use context::NodeContext;
use futures::future::BoxFuture;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use model::{ManualClock, TenantId};
use net::tls::ClientTls;
use net::{ConnectionLimits, Listener, serve};
use parking_lot::Mutex;
use ports::api::Api;
use ports::app::gate::{QUERYING, SENDING, gated};
use ports::readiness::Readiness;
use ports::receiver::Receiver;
use process::cpu::CpuPool;
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::strict;

/// A client for plain HTTP. It leaves out the system's root certificates, whose loading costs more than most requests.
pub(crate) fn new_client() -> reqwest::Client {
    reqwest::Client::builder().tls_certs_only([]).build().unwrap()
}

/// A fake [`Ingest`] that records requests and returns a scripted result.
#[derive(Default)]
pub(crate) struct Recorder {
    pub(crate) taken: Mutex<Vec<(String, Bytes)>>,
    pub(crate) answer: Mutex<Option<Result<IngestOutcome, ApiError>>>,
    /// When set, every ingest waits until it is notified.
    pub(crate) gate: Mutex<Option<Arc<Notify>>>,
    /// The number of other nodes that accept writes.
    pub(crate) other_gateways: AtomicUsize,
}

impl Ingest for Recorder {
    fn ingest(&self, tenant: TenantId, body: Bytes) -> BoxFuture<'_, Result<IngestOutcome, ApiError>> {
        Box::pin(async move {
            self.taken.lock().push((tenant.to_string(), body));
            let gate = self.gate.lock().clone();
            if let Some(gate) = gate {
                gate.notified().await;
            }
            self.answer.lock().clone().unwrap_or(Ok(IngestOutcome {
                accepted_spans: 1,
                ..Default::default()
            }))
        })
    }

    fn gateways(&self) -> usize {
        1 + self.other_gateways.load(Ordering::Relaxed)
    }
}

/// The stats of a result for which `part` could not be read.
pub(crate) fn unread(part: &str) -> ScanStats {
    ScanStats {
        missing: vec![backend::querier::Reason::unavailable(part)],
        ..ScanStats::default()
    }
}

/// A fake [`Querier`] that records queries and returns scripted answers.
#[derive(Default)]
pub(crate) struct Script {
    pub(crate) traces: Mutex<Vec<TraceQuery>>,
    pub(crate) searches: Mutex<Vec<SearchQuery>>,
    pub(crate) metrics_queries: Mutex<Vec<MetricsQuery>>,
    pub(crate) tags: Mutex<Vec<TagsQuery>>,
    pub(crate) values: Mutex<Vec<ValuesQuery>>,
    pub(crate) trace: Mutex<TraceAnswer>,
    pub(crate) search: Mutex<SearchAnswer>,
    pub(crate) metrics: Mutex<MetricsAnswer>,
    /// Previews published in order before the answer.
    pub(crate) search_previews: Mutex<Vec<SearchAnswer>>,
    pub(crate) metrics_previews: Mutex<Vec<MetricsAnswer>>,
    pub(crate) tag_names: Mutex<TagsAnswer>,
    pub(crate) tag_values: Mutex<ValuesAnswer>,
    pub(crate) refusal: Mutex<Option<ApiError>>,
    /// When set, every query waits until it is notified.
    pub(crate) gate: Mutex<Option<Arc<Notify>>>,
}

impl Script {
    async fn answer<T: Clone>(&self, answer: &Mutex<T>) -> Result<T, ApiError> {
        let gate = self.gate.lock().clone();
        if let Some(gate) = gate {
            gate.notified().await;
        }
        match self.refusal.lock().clone() {
            Some(refusal) => Err(refusal),
            None => Ok(answer.lock().clone()),
        }
    }

    /// Publishes each preview when the consumer requests one.
    async fn show<T>(&self, previews: &Mutex<Vec<T>>, on_progress: OnProgress<T>) {
        let Some(on_progress) = on_progress else { return };
        let previews = std::mem::take(&mut *previews.lock());
        let has_previews = !previews.is_empty();
        for preview in previews {
            while !on_progress.is_wanted() {
                tokio::task::yield_now().await;
            }
            on_progress.show(preview);
        }
        // The consumer has read the last preview once it requests another.
        while has_previews && !on_progress.is_wanted() {
            tokio::task::yield_now().await;
        }
    }
}

impl Querier for Script {
    fn changes(&self, _: ChangesQuery) -> BoxFuture<'_, Result<ChangesAnswer, ApiError>> {
        Box::pin(async { Ok(ChangesAnswer::default()) })
    }
    fn compare(&self, _: CompareQuery) -> BoxFuture<'_, Result<CompareAnswer, ApiError>> {
        Box::pin(async { Ok(CompareAnswer::default()) })
    }
    fn trace_by_id(&self, query: TraceQuery) -> BoxFuture<'_, Result<TraceAnswer, ApiError>> {
        self.traces.lock().push(query);
        Box::pin(self.answer(&self.trace))
    }
    fn search(
        &self,
        query: SearchQuery,
        on_progress: OnProgress<SearchAnswer>,
    ) -> BoxFuture<'_, Result<SearchAnswer, ApiError>> {
        self.searches.lock().push(query);
        Box::pin(async move {
            self.show(&self.search_previews, on_progress).await;
            self.answer(&self.search).await
        })
    }
    fn metrics(
        &self,
        query: MetricsQuery,
        on_progress: OnProgress<MetricsAnswer>,
    ) -> BoxFuture<'_, Result<MetricsAnswer, ApiError>> {
        self.metrics_queries.lock().push(query);
        Box::pin(async move {
            self.show(&self.metrics_previews, on_progress).await;
            self.answer(&self.metrics).await
        })
    }
    fn tags(&self, query: TagsQuery, _: OnProgress<TagsAnswer>) -> BoxFuture<'_, Result<TagsAnswer, ApiError>> {
        self.tags.lock().push(query);
        Box::pin(self.answer(&self.tag_names))
    }
    fn tag_values(
        &self,
        query: ValuesQuery,
        _: OnProgress<ValuesAnswer>,
    ) -> BoxFuture<'_, Result<ValuesAnswer, ApiError>> {
        self.values.lock().push(query);
        Box::pin(self.answer(&self.tag_values))
    }
    fn stored_tenants(&self, _: &str, _: usize) -> Vec<TenantId> {
        Vec::new()
    }
}

/// A running server. Stops when dropped, because its runtime does.
pub(crate) struct TestServer {
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) access: Arc<Access>,
    pub(crate) receiver: Arc<Receiver>,
    pub(crate) script: Arc<Script>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) tls: Option<Arc<ClientTls>>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) limits: ConnectionLimits,
    pub(crate) grpc: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) api: SocketAddr,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

/// Starts a server with these settings. The default rules of redaction are off, so that any bytes pass as a request.
pub(crate) async fn open(yaml: &str) -> TestServer {
    let mut settings = settings::parse(yaml).unwrap();
    settings.limits.defaults.redact_disabled = settings::redaction::DEFAULT_RULES.into();
    let loopback = "127.0.0.1:0".parse().unwrap();
    let tls = settings
        .listen
        .tls
        .as_ref()
        .map(|tls| Arc::new(ClientTls::load(tls).unwrap()));
    let bind = async || Listener::bind(loopback).await.unwrap().with_tls(tls.clone());
    let (grpc, http, query) = (bind().await, bind().await, bind().await);
    let (grpc_address, http_address, api_address) = (grpc.address(), http.address(), query.address());
    let listen = &mut settings.listen;
    (listen.otlp_grpc, listen.otlp_http, listen.http) = (grpc_address, http_address, api_address);
    let recorder = Arc::new(Recorder::default());
    let clock = Arc::new(ManualClock::at(1_700_000_000_000_000_000));
    let mut context = NodeContext::new(settings, clock.clone());
    context.cpu = CpuPool::new(1);
    let grpc = gated(grpc, &context, "otlp-grpc", SENDING);
    let http = gated(http, &context, "otlp-http", SENDING);
    let query = gated(query, &context, "http", QUERYING);
    let readiness = Arc::new(Readiness::default());
    let receiver = Arc::new(Receiver::new(&context, recorder.clone(), readiness.clone()));
    let script = Arc::new(Script::default());
    let api = Arc::new(Api::new(
        &context,
        script.clone(),
        readiness.clone(),
        context.cpu.clone(),
    ));
    let NodeContext {
        settings,
        access,
        metrics,
        notices,
        ..
    } = context;
    let limits = ConnectionLimits::new(&settings.listen, metrics.refused_connections.clone());
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    tokio::spawn(access::keys::refresh_keys(access.clone(), stop.clone()));
    let shared = receiver.clone();
    let grpc_service = move |request| ports::receiver::otlp_grpc::serve(shared.clone(), request);
    let shared = receiver.clone();
    let http_service = move |request| ports::receiver::otlp_http::serve(shared.clone(), request);
    tasks.spawn(serve(grpc, limits.clone(), grpc_service, stop.clone(), tasks.clone()));
    tasks.spawn(serve(http, limits.clone(), http_service, stop.clone(), tasks.clone()));
    let api_service = move |request| ports::api::serve(api.clone(), request);
    tasks.spawn(serve(query, limits.clone(), api_service, stop.clone(), tasks.clone()));
    TestServer {
        recorder,
        access,
        receiver,
        script,
        readiness,
        metrics,
        notices,
        tls,
        clock,
        limits,
        grpc: grpc_address,
        http: http_address,
        api: api_address,
        stop,
        tasks,
    }
}

impl TestServer {
    /// The recorded ingest requests, as tenant and body.
    pub(crate) fn taken(&self) -> Vec<(String, Bytes)> {
        self.recorder.taken.lock().clone()
    }

    /// Sets the result of every later ingest request.
    pub(crate) fn answer(&self, answer: Result<IngestOutcome, ApiError>) {
        *self.recorder.answer.lock() = Some(answer);
    }

    /// `POST /v1/traces` with these headers.
    pub(crate) async fn post(&self, headers: &[(&str, &str)], body: impl Into<reqwest::Body>) -> reqwest::Response {
        let mut request = new_client().post(format!("http://{}/v1/traces", self.http)).body(body);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.send().await.unwrap()
    }

    /// `GET` on the query port.
    pub(crate) async fn get(&self, path: &str, headers: &[(&str, &str)]) -> reqwest::Response {
        // No automatic decompression, so that tests see the bytes on the wire.
        let client = reqwest::Client::builder().no_gzip().build().unwrap();
        let mut request = client.get(format!("http://{}{path}", self.api));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        strict::send(request).await.unwrap()
    }

    /// `POST` of JSON on the query port.
    pub(crate) async fn post_json(&self, path: &str, body: &serde_json::Value) -> reqwest::Response {
        let url = format!("http://{}{path}", self.api);
        new_client().post(url).body(body.to_string()).send().await.unwrap()
    }

    /// Status and text of a `GET` on the query port.
    pub(crate) async fn page(&self, path: &str) -> (u16, String) {
        let response = self.get(path, &[]).await;
        (response.status().as_u16(), response.text().await.unwrap())
    }

    /// One unary call; `body` is all that is sent, prefix included.
    pub(crate) async fn call(&self, headers: &[(&str, &str)], body: Bytes) -> GrpcResponse {
        let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
        grpc_call(self.grpc, path, headers, body).await
    }
}

/// The response to a gRPC call.
#[derive(Debug)]
pub(crate) struct GrpcResponse {
    /// The HTTP status.
    pub(crate) status: u16,
    pub(crate) code: String,
    pub(crate) message: String,
    /// Headers and trailers together.
    pub(crate) headers: HeaderMap,
    /// The first message without its prefix; empty for errors.
    pub(crate) body: Bytes,
    /// All messages of a stream.
    pub(crate) messages: Vec<Bytes>,
}

/// A gRPC call by plain HTTP/2.
pub(crate) async fn grpc_call(address: SocketAddr, path: &str, headers: &[(&str, &str)], body: Bytes) -> GrpcResponse {
    let stream = TcpStream::connect(address).await.unwrap();
    grpc_call_over(stream, &format!("http://{address}{path}"), headers, body).await
}

/// As [`grpc_call`], over an existing connection.
pub(crate) async fn grpc_call_over(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    url: &str,
    headers: &[(&str, &str)],
    body: Bytes,
) -> GrpcResponse {
    let executor = hyper_util::rt::TokioExecutor::new();
    let io = hyper_util::rt::TokioIo::new(stream);
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    let driver = tokio::spawn(connection);
    let mut request = Request::post(url).header("te", "trailers");
    if !headers.iter().any(|(name, _)| *name == "content-type") {
        request = request.header("content-type", "application/grpc");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let response = sender
        .send_request(request.body(Full::new(body)).unwrap())
        .await
        .unwrap();
    let status = response.status().as_u16();
    let mut all = response.headers().clone();
    let collected = response.into_body().collect().await.unwrap();
    if let Some(trailers) = collected.trailers() {
        all.extend(trailers.clone());
    }
    let body = collected.to_bytes();
    driver.abort();
    let text = |name: &str| {
        all.get(name)
            .map(|value| value.to_str().unwrap().to_owned())
            .unwrap_or_default()
    };
    let (code, message) = (text("grpc-status"), text("grpc-message"));
    let mut messages = Vec::new();
    let mut rest = body;
    while !rest.is_empty() {
        let length = u32::from_be_bytes(rest[1..5].try_into().unwrap()) as usize;
        messages.push(rest.slice(5..5 + length));
        rest = rest.slice(5 + length..);
    }
    GrpcResponse {
        status,
        code,
        message,
        headers: all,
        body: messages.first().cloned().unwrap_or_default(),
        messages,
    }
}

/// A gRPC message with its prefix.
pub(crate) fn framed(is_compressed: bool, message: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(u8::from(is_compressed));
    out.put_u32(u32::try_from(message.len()).unwrap());
    out.put_slice(message);
    out.freeze()
}

/// Compresses as exporters do.
pub(crate) fn compressed(encoding: &str, data: &[u8]) -> Vec<u8> {
    use std::io::Write as _;
    match encoding {
        "gzip" => {
            let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            out.write_all(data).unwrap();
            out.finish().unwrap()
        }
        "deflate" => {
            let mut out = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
            out.write_all(data).unwrap();
            out.finish().unwrap()
        }
        "zstd" => zstd::encode_all(data, 1).unwrap(),
        "snappy" => snap::raw::Encoder::new().compress_vec(data).unwrap(),
        "x-snappy-framed" => {
            let mut out = snap::write::FrameEncoder::new(Vec::new());
            out.write_all(data).unwrap();
            out.into_inner().unwrap()
        }
        "lz4" => {
            let mut out = lz4_flex::frame::FrameEncoder::new(Vec::new());
            out.write_all(data).unwrap();
            out.finish().unwrap()
        }
        other => panic!("{other}"),
    }
}

/// Incompressible bytes.
pub(crate) fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let next = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };
    (0..length).map(next).collect()
}

/// `google.rpc.Status`, read by field numbers.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RpcStatus {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) details: Vec<prost_types::Any>,
}

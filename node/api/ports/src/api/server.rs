//! Serves the query port: finds a request's route in [`routes`], authorizes it, and runs its handler.
//!
//! Zipkin's and Jaeger's paths go to [`compat`], and other gRPC calls to [`streaming`].

mod paths;
pub(crate) mod ports;
mod route;
pub(crate) mod routes;

use std::sync::Arc;
use std::time::Instant;

use ::http::header::{CONTENT_TYPE, LOCATION};
use ::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, request};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Frame;
use settings::Role;
use tower::Service as _;
use wire::tempopb::streaming_querier_server::StreamingQuerierServer;

use self::ports::{Ports, Purpose};
use self::route::{Handler, Reply, Route, Routed};
use crate::api::answer::compression;
use crate::api::answer::response::{ApiBody, failure, full, method_label};
use crate::api::run::caller::beyond_view;
use crate::api::run::{Api, consistency, previews};
use crate::api::tempo::streaming;
use crate::api::{compat, params};
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::client_identity::Client;
use net::grpc;
use net::small_body::read_message;
use process::cpu::run_on;

/// Serves one request of the query port. Probes, metrics and administration do not wait for the runtime of queries.
pub async fn serve(api: Arc<Api>, mut request: Request<LingeringBody>) -> Response<ApiBody> {
    let path = paths::without_prefix(request.uri().path(), &api.settings.query.path_prefix);
    let reads = routes::find(path).is_none_or(|(route, _)| route.roles == [Role::Read]);
    let runtime = reads.then(|| api.querier.runtime()).flatten();
    let Some((previews, stream)) = previews::channel(request.headers()) else {
        return run_on(runtime, Box::pin(serve_here(api, request))).await;
    };
    request.extensions_mut().insert(previews);
    // As a task, the query keeps its time limit and frees its memory even if the client stops reading.
    let runtime = runtime.or_else(|| Some(tokio::runtime::Handle::current()));
    let serving = run_on(runtime, Box::pin(serve_here(api, request)));
    stream.respond(Box::pin(serving)).await
}

async fn serve_here(api: Arc<Api>, request: Request<LingeringBody>) -> Response<ApiBody> {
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
    if let Some(clean) = paths::redirect_target(head.uri.path(), &api.settings.query.path_prefix) {
        return redirect(&head, clean);
    }
    let path = paths::without_prefix(head.uri.path(), &api.settings.query.path_prefix);
    let found = routes::find(path);
    let route = found.as_ref().map(|(route, _)| *route);
    let long_query = head.extensions.remove::<net::LongQuery>().map(|query| query.0);
    let ignored = route
        .and_then(|route| route.tempo_query)
        .and_then(|kind| params::ignored_header(kind, long_query.as_deref().or(head.uri.query())));
    let result = match found {
        None => Err(api.misdirected(Purpose::of_request(path)).unwrap_or_else(|| {
            ApiError::new(
                Kind::NotFound,
                paths::tempo_only_hint(path).unwrap_or("404 page not found"),
            )
        })),
        Some((route, arguments)) => serve_route(&api, route, &arguments, &mut head, long_query.as_deref(), body).await,
    };
    let mut response = result.unwrap_or_else(|refusal| failure(&refusal));
    response.headers_mut().extend(consistency::mark(&head.headers));
    response.headers_mut().extend(ignored);
    let pattern = route.map_or("other", |route| route.pattern);
    net::observe_request(&api.metrics, pattern, method, &response, started);
    response
}

/// Checks the method, the credential and its view, in this order, and runs the route's handler.
async fn serve_route(
    api: &Arc<Api>,
    route: &Route,
    arguments: &[String],
    head: &mut request::Parts,
    long_query: Option<&str>,
    body: LingeringBody,
) -> Result<Response<ApiBody>, ApiError> {
    let handler = route.handler(&head.method)?;
    let wants_gzip = compression::wants_gzip(&head.headers);
    let client = body.client();
    api.authorize_route(route, head, &client).await?;
    if !route.serves_views() && access::view::is_noted(&head.headers) {
        return Err(beyond_view(route.pattern));
    }
    let request = Routed {
        uri: &head.uri,
        headers: &head.headers,
        query: long_query.or(head.uri.query()),
        arguments,
        client: &client,
        previews: head.extensions.get(),
    };
    let reply = match handler {
        Handler::Get(get) => get(api, request).await?,
        Handler::Post(post) => post(api, request, body).await?,
    };
    Ok(match reply {
        Reply::Answer(answer) => api.encode(answer, wants_gzip),
        Reply::Response(response) => response,
    })
}

/// Serves a streaming call. Its headers go out before its query runs, so its duration is recorded with its trailers.
async fn serve_grpc(api: Arc<Api>, request: Request<LingeringBody>) -> Response<ApiBody> {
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

async fn answer_call(api: Arc<Api>, request: Request<LingeringBody>) -> Response<ApiBody> {
    let (mut head, body) = request.into_parts();
    let message = match read_call(&api, &mut head, body).await {
        Ok(message) => message,
        Err(refusal) => return grpc::failure(&refusal).map(|body| body.map_err(|never| match never {}).boxed_unsync()),
    };
    // The message is decompressed by now.
    head.headers.remove("grpc-encoding");
    let mark = consistency::mark(&head.headers);
    let request = Request::from_parts(head, Full::new(Bytes::from(wire::grpc::frame(&message))));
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
async fn read_call(api: &Api, head: &mut request::Parts, body: LingeringBody) -> Result<Bytes, ApiError> {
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
        if route.roles == [Role::Save] {
            return self.authorize_save(head, client).await;
        }
        let reads_all_tenants =
            route.covers_all_tenants && self.tenancy.is_multitenant() && self.tenancy.named(&head.headers)?.is_none();
        match reads_all_tenants {
            true => self.access.authorize_all_tenants("http", client, &head.headers).await,
            false => self.authorize("http", route.roles, head, client).await,
        }
    }

    /// The error for an exporter that sends spans to this port.
    fn misdirected(&self, wanted: Option<Purpose>) -> Option<ApiError> {
        let wanted = wanted.filter(|wanted| *wanted != Purpose::Queries)?;
        Some(Ports::new(&self.settings.listen).refuse(Purpose::Queries, wanted))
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

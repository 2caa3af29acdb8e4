//! The gRPC streaming query API (`tempopb.StreamingQuerier`), for Grafana with streaming enabled and tempo-cli.
//!
//! Each call is a stream of incremental results: every [`PREVIEW_INTERVAL`] the results that are new since the last
//! message, with progress counts, and at the end the rest. A query that finishes sooner has one message. Messages
//! larger than [`PIECE_BYTES`] are split, because gRPC clients reject messages above 4 MiB. The headers of an HTTP
//! response become [`Trailers`].
//!
//! Invariant: the stream owns the query, so a client that disconnects cancels it.

mod differences;
pub(crate) mod request;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use http::HeaderMap;
use tonic::{Request, Response, Status};
use wire::tempopb;
use wire::tempopb::streaming_querier_server::StreamingQuerier;

use self::differences::{Difference, Names, RangeSeries, Streamed, Traces, Values};
use super::tags::{field_v1, field_v2};
use crate::api::answer::{self, ids};
use crate::api::params::{self, Params, Shape, TagScope, refuse};
use crate::api::run::Api;
use backend::api_error::ApiError;
use backend::progress::{OnProgress, Progress};
use backend::querier::{HeldMemory, MetricsAnswer, TagsAnswer, ValuesAnswer};

/// Approximate size limit of one message; Tempo splits at the same size.
pub(crate) const PIECE_BYTES: usize = 1 << 20;
/// Interval between previews of a running query.
const PREVIEW_INTERVAL: Duration = Duration::from_millis(500);

type Stream<T> = BoxStream<'static, Result<T, Status>>;

/// The trailers of a call; set before its last message is sent.
pub(crate) type Trailers = Arc<OnceLock<HeaderMap>>;

/// The service; one per call.
pub(crate) struct Streaming {
    api: Arc<Api>,
    trailers: Trailers,
}

impl Streaming {
    pub(crate) fn new(api: Arc<Api>, trailers: Trailers) -> Self {
        Self { api, trailers }
    }
}

fn headers<T>(request: &Request<T>) -> HeaderMap {
    request.metadata().clone().into_headers()
}

/// `start` and `end` as query parameters, so that one parser validates both APIs.
fn window(start: u32, end: u32) -> Vec<(&'static str, String)> {
    if start == 0 && end == 0 {
        Vec::new()
    } else {
        vec![("start", start.to_string()), ("end", end.to_string())]
    }
}

/// A numeric field as a parameter; empty for zero, which is a field that was not set.
fn number(number: impl Into<u64>, unit: &str) -> String {
    match number.into() {
        0 => String::new(),
        number => format!("{number}{unit}"),
    }
}

/// Converts a search request to query parameters.
fn search_params(request: tempopb::SearchRequest) -> Params {
    let mut pairs = window(request.start, request.end);
    pairs.push(("minDuration", number(request.min_duration_ms, "ms")));
    pairs.push(("maxDuration", number(request.max_duration_ms, "ms")));
    pairs.push(("limit", number(request.limit, "")));
    pairs.push(("spss", number(request.spans_per_span_set, "")));
    pairs.push(("q", request.query));
    Params::from_pairs(pairs).with_tags(request.tags.into_iter().collect())
}

/// A running query.
type Work<A> = BoxFuture<'static, Result<A, ApiError>>;
/// A running query and its previews.
type Running<A> = (Work<A>, Arc<Progress<A>>);

/// The state of a running call.
struct Call<A, D: Difference<A>> {
    work: Work<A>,
    preview: Arc<Progress<A>>,
    difference: D,
    ready: VecDeque<D::Message>,
    /// The memory of `ready`.
    held: HeldMemory,
    trailers: Trailers,
    is_done: bool,
}

/// The response stream of `work`: its previews, then its final result.
fn respond<A, D>((work, preview): Running<A>, difference: D, trailers: &Trailers) -> Response<Stream<D::Message>>
where
    A: Streamed + Send + 'static,
    D: Difference<A> + Send + 'static,
    D::Message: Send + 'static,
{
    let call = Call {
        work,
        preview,
        difference,
        ready: VecDeque::new(),
        held: HeldMemory::default(),
        trailers: Arc::clone(trailers),
        is_done: false,
    };
    let messages = stream::unfold(call, |mut call| async move {
        loop {
            if let Some(message) = call.ready.pop_front() {
                return Some((Ok(message), call));
            }
            if call.is_done {
                return None;
            }
            let preview = async {
                tokio::time::sleep(PREVIEW_INTERVAL).await;
                call.preview.next().await
            };
            tokio::select! {
                biased;
                answer = &mut call.work => {
                    call.is_done = true;
                    match answer.and_then(|answer| Ok((answer.charge_messages()?, answer))) {
                        Ok((held, answer)) => {
                            call.held = held;
                            // Cannot fail: a call has only one final result.
                            let _ = call.trailers.set(call.difference.trailers(&answer));
                            call.ready.extend(call.difference.last(answer));
                        }
                        Err(refusal) => return Some((Err(refusal.into()), call)),
                    }
                }
                so_far = preview => {
                    // The final result has the content of a preview for which there is no memory.
                    if let Ok(held) = so_far.charge_messages() {
                        call.held = held;
                        call.ready.extend(call.difference.next(so_far));
                    }
                }
            }
        }
    });
    Response::new(Box::pin(messages))
}

#[tonic::async_trait]
impl StreamingQuerier for Streaming {
    type SearchStream = Stream<tempopb::SearchResponse>;
    type SearchTagsStream = Stream<tempopb::SearchTagsResponse>;
    type SearchTagsV2Stream = Stream<tempopb::SearchTagsV2Response>;
    type SearchTagValuesStream = Stream<tempopb::SearchTagValuesResponse>;
    type SearchTagValuesV2Stream = Stream<tempopb::SearchTagValuesV2Response>;
    type MetricsQueryRangeStream = Stream<tempopb::QueryRangeResponse>;
    type MetricsQueryInstantStream = Stream<tempopb::QueryInstantResponse>;

    async fn search(&self, request: Request<tempopb::SearchRequest>) -> Result<Response<Self::SearchStream>, Status> {
        let caller = self.api.caller_of_clusters(&headers(&request))?;
        let params = search_params(request.into_inner());
        let plan = params::parse_search(&params, &self.api.rules(&caller))?.plan()?;
        let difference = Traces::new(ids(&caller.limits));
        let running = self.start(|api, on_progress| async move { api.run_search(&caller, plan, on_progress).await });
        Ok(respond(running, difference, &self.trailers))
    }

    async fn search_tags(
        &self,
        request: Request<tempopb::SearchTagsRequest>,
    ) -> Result<Response<Self::SearchTagsStream>, Status> {
        let (running, scope) = self.tags(request)?;
        let difference = Names::new(answer::tags_v1_message, scope == TagScope::Intrinsic);
        Ok(respond(running, difference, &self.trailers))
    }

    async fn search_tags_v2(
        &self,
        request: Request<tempopb::SearchTagsRequest>,
    ) -> Result<Response<Self::SearchTagsV2Stream>, Status> {
        let (running, scope) = self.tags(request)?;
        let difference = Names::new(answer::tags_v2_message, !matches!(scope, TagScope::Only(_)));
        Ok(respond(running, difference, &self.trailers))
    }

    async fn search_tag_values(
        &self,
        request: Request<tempopb::SearchTagValuesRequest>,
    ) -> Result<Response<Self::SearchTagValuesStream>, Status> {
        let field = field_v1(&request.get_ref().tag_name);
        let difference = Values::new(answer::values_v1_message);
        Ok(respond(self.values(field, request)?, difference, &self.trailers))
    }

    async fn search_tag_values_v2(
        &self,
        request: Request<tempopb::SearchTagValuesRequest>,
    ) -> Result<Response<Self::SearchTagValuesV2Stream>, Status> {
        let field = field_v2(&request.get_ref().tag_name)?;
        let difference = Values::new(answer::values_v2_message);
        Ok(respond(self.values(field, request)?, difference, &self.trailers))
    }

    async fn metrics_query_range(
        &self,
        request: Request<tempopb::QueryRangeRequest>,
    ) -> Result<Response<Self::MetricsQueryRangeStream>, Status> {
        let headers = headers(&request);
        let request = request.into_inner();
        let mut pairs = instants(request.query, request.start, request.end);
        pairs.push(("step", number(request.step, "ns")));
        pairs.push(("exemplars", number(request.exemplars, "")));
        pairs.push(("maxSeries", number(request.max_series, "")));
        if request.instant == Some(true) {
            pairs.push(("instant", "true".to_owned()));
        }
        let (running, difference) = self.metrics(Shape::Range, &headers, pairs)?;
        Ok(respond(running, difference, &self.trailers))
    }

    async fn metrics_query_instant(
        &self,
        request: Request<tempopb::QueryInstantRequest>,
    ) -> Result<Response<Self::MetricsQueryInstantStream>, Status> {
        let headers = headers(&request);
        let request = request.into_inner();
        let pairs = instants(request.query, request.start, request.end);
        let (running, difference) = self.metrics(Shape::Instant, &headers, pairs)?;
        Ok(respond(running, differences::Instant(difference), &self.trailers))
    }
}

fn instants(query: String, start: u64, end: u64) -> Vec<(&'static str, String)> {
    let instant = params::text_of_nanos;
    vec![("q", query), ("start", instant(start)), ("end", instant(end))]
}

impl Streaming {
    /// Pairs a query with the channel of its previews. The query runs when its stream is polled.
    fn start<A, F>(&self, run: impl FnOnce(Arc<Api>, OnProgress<A>) -> F) -> Running<A>
    where
        F: Future<Output = Result<A, ApiError>> + Send + 'static,
    {
        let preview = Arc::<Progress<A>>::default();
        (
            Box::pin(run(Arc::clone(&self.api), Some(Arc::clone(&preview)))),
            preview,
        )
    }

    fn metrics(
        &self,
        shape: Shape,
        headers: &HeaderMap,
        pairs: Vec<(&'static str, String)>,
    ) -> Result<(Running<MetricsAnswer>, RangeSeries), ApiError> {
        let caller = self.api.caller_of_clusters(headers)?;
        let params = params::parse_metrics(&Params::from_pairs(pairs), shape, &self.api.rules(&caller))?;
        // The differences need the intervals that this audience gets.
        let plan = Arc::new(caller.audience.prepare(Arc::unwrap_or_clone(params.plan()?)));
        let difference = RangeSeries::new(plan.intervals(), params.series_max);
        let running = self.start(|api, on_progress| async move {
            api.run_metrics(&caller, plan, params.series_max, on_progress).await
        });
        Ok((running, difference))
    }

    fn tags(&self, request: Request<tempopb::SearchTagsRequest>) -> Result<(Running<TagsAnswer>, TagScope), Status> {
        let caller = self.api.caller_of_clusters(&headers(&request))?;
        let request = request.into_inner();
        let mut pairs = window(request.start, request.end);
        pairs.push(("scope", request.scope));
        pairs.push(("q", request.query));
        pairs.push(("limit", request.max_tags_per_scope.to_string()));
        let params = params::parse_tags(&Params::from_pairs(pairs), &self.api.rules(&caller))?;
        let scope = params.scope;
        let running = self.start(|api, on_progress| async move { api.run_tags(&caller, params, on_progress).await });
        Ok((running, scope))
    }

    fn values(
        &self,
        field: query::field::Field,
        request: Request<tempopb::SearchTagValuesRequest>,
    ) -> Result<Running<ValuesAnswer>, Status> {
        let caller = self.api.caller_of_clusters(&headers(&request))?;
        let request = request.into_inner();
        if request.tag_name.is_empty() {
            return Err(refuse("tag name is missing").into());
        }
        let mut pairs = window(request.start, request.end);
        pairs.push(("q", request.query));
        pairs.push(("limit", request.max_tag_values.to_string()));
        let params = params::parse_values(&Params::from_pairs(pairs), &self.api.rules(&caller))?;
        Ok(self.start(|api, on_progress| async move { api.run_values(&caller, field, params, on_progress).await }))
    }
}

//! `/api/export`: the spans that start in a range of at most an hour, streamed as one Parquet file. With `arrived_since`, the
//! times for which earlier files may be out of date. `/api/export/traces`: many whole traces by their ids, streamed as OTLP.
//!
//! An error before the first bytes is an ordinary response. A later one breaks the connection, and a Parquet file then has no footer.

use std::collections::BTreeSet;
use std::sync::Arc;

use backend::api_error::{ApiError, Kind};
use backend::querier::{ExportQuery, TraceAnswer, TracesQuery};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryFutureExt as _, future, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use model::TraceId;
use query::TraceSelector;
use query::source::TimeRange;
use serde::Deserialize;

use crate::api::answer::response::{ApiBody, NO_STORE, full};
use crate::api::answer::{service, trace_size};
use crate::api::params::{self, Params, refuse};
use crate::api::run::Api;
use crate::api::run::query_log::QueryDescription;

const RANGE_NANOS_MAX: u64 = 3_600 * 1_000_000_000;
/// About as many as fit into the body of a request.
const TRACE_IDS_MAX: usize = 25_000;
/// Lets the connection send several small traces with one write.
const TRACES_QUEUED_MAX: usize = 4;

impl Api {
    pub(crate) async fn export(
        self: &Arc<Self>,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<Response<ApiBody>, ApiError> {
        let (caller, pairs) = (self.caller(headers)?, Params::parse(query)?);
        let [tenant] = &caller.tenants[..] else {
            return Err(refuse("an export is of one tenant"));
        };
        let since = pairs.get("arrived_since").map(str::parse::<u64>).transpose();
        let since = since.map_err(|_| refuse("arrived_since must be 0, or the cursor of an earlier answer"))?;
        let now = self.clock.unix_nanos();
        let (start, end) = match since {
            Some(_) => (now, now + 1),
            None => params::bounds(&pairs, &self.rules(&caller))?,
        };
        if end <= start || end - start > RANGE_NANOS_MAX {
            return Err(refuse("start must be before end, by an hour at most"));
        }
        let text = pairs.get("q").unwrap_or_default();
        let stored = params::for_stored_values(text, &self.rules(&caller))?;
        let is_all = ["", "{}"].contains(&text.replace(' ', "").as_str());
        let selector = (!is_all).then(|| TraceSelector::parse(&stored)).transpose();
        let window = TimeRange {
            start_unix_nanos: start,
            end_unix_nanos: end - 1,
        };
        let export = ExportQuery {
            view: caller.view.clone(),
            tenant: tenant.clone(),
            consistency: caller.consistency,
            limits: backend::querier::budget_limits(&caller.limits),
            selector: selector.map_err(params::invalid_query)?,
            window,
        };
        let (concurrent, queued) = (caller.limits.queries_concurrent_max, caller.limits.queries_queued_max);
        if let Some(since) = since {
            let _permit = self.queue.acquire(tenant, concurrent, queued).await?;
            let arrivals = self.querier.arrivals(export, since).await?;
            let mut response = Response::new(full(serde_json::json!(arrivals).to_string()));
            response.headers_mut().extend([
                (CONTENT_TYPE, HeaderValue::from_static("application/json")),
                (CACHE_CONTROL, NO_STORE),
            ]);
            return Ok(response);
        }
        let asked = QueryDescription::new("export", Some(text.to_owned()), Some(window));
        let (sink, mut pieces) = tokio::sync::mpsc::channel(1);
        let api = Arc::clone(self);
        let writing = async move {
            let span = caller.span(asked.kind);
            let entry = api.begin_entry(&caller, asked, &span);
            let _permit = api.queue.acquire(&export.tenant, concurrent, queued).await?;
            let mut outcome = span.record(span.run(api.querier.export(export, sink)).await);
            entry.finish(&mut outcome);
            outcome
        };
        let pieces = stream::poll_fn(move |task| pieces.poll_recv(task));
        streamed(writing, pieces.map(Ok), "application/vnd.apache.parquet").await
    }

    pub(crate) async fn export_traces(
        self: &Arc<Self>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Response<ApiBody>, ApiError> {
        let caller = self.caller(headers)?;
        let [tenant] = &caller.tenants[..] else {
            return Err(refuse("an export is of one tenant"));
        };
        let query = TracesQuery {
            tenant: tenant.clone(),
            view: caller.view.clone(),
            consistency: caller.consistency,
            limits: backend::querier::budget_limits(&caller.limits),
            trace_ids: parse_trace_ids(body)?,
            bytes_max: caller.limits.trace_bytes_max.bytes(),
        };
        let asked = QueryDescription::new("export", Some(format!("{} trace ids", query.trace_ids.len())), None);
        let (sink, mut answers) = tokio::sync::mpsc::channel(TRACES_QUEUED_MAX);
        let api = Arc::clone(self);
        let limits = caller.limits.clone();
        let writing = async move {
            let span = caller.span(asked.kind);
            let entry = api.begin_entry(&caller, asked, &span);
            let concurrent = caller.limits.queries_concurrent_max;
            let queued = caller.limits.queries_queued_max;
            let _permit = api.queue.acquire(&query.tenant, concurrent, queued).await?;
            let mut outcome = span.record(span.run(api.querier.export_traces(query, sink)).await);
            entry.finish(&mut outcome);
            outcome
        };
        let answers = stream::poll_fn(move |task| answers.poll_recv(task));
        let records = answers.filter_map(move |(id, answer)| future::ready(record_of(id, answer, &limits).transpose()));
        streamed(writing, records, "application/octet-stream").await
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TracesRequest {
    trace_ids: Vec<String>,
}

/// Ascending and distinct.
fn parse_trace_ids(body: &[u8]) -> Result<Vec<TraceId>, ApiError> {
    let invalid = || refuse("the body must be a JSON object whose traceIds are a list of hexadecimal trace ids");
    let request: TracesRequest = serde_json::from_slice(body).map_err(|_| invalid())?;
    if request.trace_ids.len() > TRACE_IDS_MAX {
        return Err(refuse(format!("traceIds may have {TRACE_IDS_MAX} ids at most")));
    }
    let ids = request.trace_ids.iter().map(|id| TraceId::parse_hex(id));
    let ids: BTreeSet<TraceId> = ids.collect::<Option<_>>().ok_or_else(invalid)?;
    Ok(ids.into_iter().collect())
}

/// A trace after its length. `None` if a lookup by its id would find nothing or add a message, for which a record has no place.
fn record_of(id: TraceId, answer: TraceAnswer, limits: &settings::Limits) -> Result<Option<Bytes>, ApiError> {
    let trace = service::named(answer.trace)
        .map_err(|error| ApiError::new(Kind::Internal, format!("cannot read the trace: {error}")))?;
    let is_plain = !(trace.is_empty() || answer.is_truncated)
        && answer.stats.missing.is_empty()
        && trace_size::limit_warning(id, &trace, limits).is_none();
    let Some(length) = u32::try_from(trace.len()).ok().filter(|_| is_plain) else {
        return Ok(None);
    };
    let _copy = answer.held.reserve(trace.len())?;
    Ok(Some([&length.to_be_bytes(), &trace[..]].concat().into()))
}

/// The response whose body is the `pieces` that `writing` produces; 204 if there are none.
async fn streamed(
    writing: impl Future<Output = Result<(), ApiError>> + Send + 'static,
    pieces: impl Stream<Item = Result<Bytes, ApiError>> + Send + 'static,
    media_type: &'static str,
) -> Result<Response<ApiBody>, ApiError> {
    // A task of its own, so that it notices a client that does not read. It ends with its next piece once the body is gone.
    let writing = tokio::spawn(writing.inspect_err(|error| tracing::warn!("an export has failed: {}", error.message)));
    let failure = stream::once(writing).filter_map(|outcome| {
        let lost = |_| Err(ApiError::new(Kind::Internal, "the export's task has failed"));
        future::ready(outcome.unwrap_or_else(lost).err().map(Err))
    });
    let mut pieces = pieces.chain(failure).boxed();
    let mut response = Response::new(full(""));
    match pieces.next().await.transpose()? {
        None => *response.status_mut() = StatusCode::NO_CONTENT,
        Some(first) => {
            let frames = stream::iter([Ok(first)]).chain(pieces);
            let frames = frames.map(|piece| piece.map(Frame::data).map_err(|error: ApiError| error.message.into()));
            *response.body_mut() = StreamBody::new(frames).boxed_unsync();
            let media_type = HeaderValue::from_static(media_type);
            response.headers_mut().insert(CONTENT_TYPE, media_type);
        }
    }
    response.headers_mut().insert(CACHE_CONTROL, NO_STORE);
    Ok(response)
}

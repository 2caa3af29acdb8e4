//! `/api/export`: the spans that start in a range of at most an hour, streamed as one Parquet file. With `arrived_since`, the
//! times for which earlier files may be out of date.
//!
//! An error before the first bytes is an ordinary response. A later one breaks the connection, and the file has no footer.

use std::sync::Arc;

use backend::api_error::ApiError;
use backend::querier::ExportQuery;
use futures::{StreamExt as _, future, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use query::TraceSelector;
use query::source::TimeRange;

use crate::api::answer::response::{ApiBody, NO_STORE, full};
use crate::api::params::{self, Params, refuse};
use crate::api::run::Api;
use crate::api::run::query_log::Asked;

const RANGE_NANOS_MAX: u64 = 3_600 * 1_000_000_000;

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
        let asked = Asked::new("export", Some(text.to_owned()), Some(window));
        let (sink, mut pieces) = tokio::sync::mpsc::channel(1);
        let api = Arc::clone(self);
        let writing = async move {
            let span = caller.span(asked.kind);
            let entry = api.begin_entry(&caller, asked, &span);
            let _permit = api.queue.acquire(&export.tenant, concurrent, queued).await?;
            let mut outcome = span.record(span.run(api.querier.export(export, sink)).await);
            entry.finish(&mut outcome);
            outcome.inspect_err(|error| tracing::warn!("an export has failed: {}", error.message))
        };
        // A task of its own, so that it notices a client that does not read. It ends with its next piece once the body is gone.
        let writing = tokio::spawn(writing);
        let failure = stream::once(writing).filter_map(|outcome| {
            let lost = |_| {
                Err(ApiError::new(
                    backend::api_error::Kind::Internal,
                    "the export's task has failed",
                ))
            };
            future::ready(outcome.unwrap_or_else(lost).err().map(Err))
        });
        let mut pieces = stream::poll_fn(move |task| pieces.poll_recv(task))
            .map(Ok)
            .chain(failure)
            .boxed();
        let mut response = Response::new(full(""));
        match pieces.next().await.transpose()? {
            None => *response.status_mut() = StatusCode::NO_CONTENT,
            Some(first) => {
                let frames = stream::iter([Ok(first)]).chain(pieces);
                let frames = frames.map(|piece| piece.map(Frame::data).map_err(|error: ApiError| error.message.into()));
                *response.body_mut() = StreamBody::new(frames).boxed_unsync();
                let media_type = HeaderValue::from_static("application/vnd.apache.parquet");
                response.headers_mut().insert(CONTENT_TYPE, media_type);
            }
        }
        response.headers_mut().insert(CACHE_CONTROL, NO_STORE);
        Ok(response)
    }
}

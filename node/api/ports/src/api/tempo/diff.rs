//! The trace diff endpoint: parses the request, fetches both traces, and passes them to [`super::tracediff`].

use ::http::HeaderMap;
use model::{Limit, TraceId};
use prost::Message as _;
use query::source::TimeRange;
use serde::Deserialize;
use wire::tempopb::Trace;

use super::tracediff::{Format, document};
use crate::api::answer::{EncodedAnswer, reserve_decoded};
use crate::api::params::{TraceParams, refuse, unix_nanos};
use crate::api::run::Api;
use crate::api::run::caller::Caller;
use crate::api::run::partial::Mark;
use backend::api_error::{ApiError, Kind};
use backend::querier::TraceAnswer;

#[derive(Debug, Deserialize)]
struct Query {
    base: Side,
    compare: Side,
    #[serde(default)]
    format: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Side {
    trace_id: String,
    start: Option<u64>,
    end: Option<u64>,
}

impl Side {
    fn checked(&self, name: &str) -> Result<(TraceId, TraceParams), ApiError> {
        let id = TraceId::parse_hex(&self.trace_id)
            .ok_or_else(|| refuse(format!("{name}.traceId: 1 to 32 hexadecimal digits are expected")))?;
        let window = match (self.start, self.end) {
            (None, None) => None,
            (start, end) => {
                let bounds = start.and_then(unix_nanos).zip(end.and_then(unix_nanos));
                let (start_unix_nanos, end_unix_nanos) =
                    bounds.filter(|(start, end)| start < end).ok_or_else(|| {
                        refuse(format!(
                            "{name}: start and end are given together, in unix seconds, start before end"
                        ))
                    })?;
                Some(TimeRange {
                    start_unix_nanos,
                    end_unix_nanos,
                })
            }
        };
        let params = TraceParams {
            window,
            ..TraceParams::anywhere()
        };
        Ok((id, params))
    }
}

impl Api {
    pub(crate) async fn trace_diff(&self, headers: &HeaderMap, body: &[u8]) -> Result<EncodedAnswer, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let query: Query =
            serde_json::from_slice(body).map_err(|error| refuse(format!("invalid trace diff request: {error}")))?;
        let format = query.format.as_deref().unwrap_or("trace-patch-v0");
        let format = Format::from_word(format).ok_or_else(|| {
            refuse("invalid format: trace-patch-v0, trace-summary-v0-native or trace-summary-v0-composed")
        })?;
        let (base, compared) = (query.base.checked("base")?, query.compare.checked("compare")?);
        let fetch = |(id, params)| self.complete_trace(&caller, id, params);
        let (base, compared) = futures::try_join!(fetch(base), fetch(compared))?;
        // Both are held at once, so they share one trace's size limit.
        let bytes_max = caller.limits.trace_bytes_max.bytes();
        if (base.trace.len() + compared.trace.len()) as u64 > bytes_max {
            let limit = Limit::new("trace_bytes_max", bytes_max);
            let message = format!("the two traces together exceed max size (max bytes: {bytes_max}), {limit}");
            return Err(ApiError::new(Kind::AnswerTooLarge, message));
        }
        let unreadable = |error: &dyn std::fmt::Display| {
            ApiError::new(Kind::Internal, format!("cannot compare the traces: {error}"))
        };
        let compare = move || {
            // A trace is decoded, and then flattened into as much again.
            let _copies = [&base, &base, &compared, &compared]
                .map(reserve_decoded)
                .into_iter()
                .collect::<Result<Vec<_>, _>>()?;
            let decode = |found: &TraceAnswer| Trace::decode(found.trace.clone()).map_err(|error| unreadable(&error));
            let body = document(&decode(&base)?, &decode(&compared)?, format)?;
            Ok(EncodedAnswer {
                held: base.held.successor(body.len())?,
                ..EncodedAnswer::json(body)
            })
        };
        self.cpu.run(compare).await?
    }

    /// Fetches a trace, and fails unless it is complete.
    async fn complete_trace(&self, caller: &Caller, id: TraceId, params: TraceParams) -> Result<TraceAnswer, ApiError> {
        let found = self.run_trace(caller, id, params, Mark::Status).await?;
        // Checked before reporting the trace as absent: it may be in the unread data.
        if !found.stats.missing.is_empty() {
            let missing = found.stats.missing.join("; ");
            let message = format!("trace {id} could not be read whole, and partial traces are not compared: {missing}");
            return Err(ApiError::new(Kind::Unavailable, message));
        }
        if found.trace.is_empty() {
            return Err(ApiError::new(Kind::NotFound, format!("trace not found: {id}")));
        }
        if found.is_truncated {
            let bytes_max = caller.limits.trace_bytes_max.bytes();
            let limit = Limit::new("trace_bytes_max", bytes_max);
            let message =
                format!("trace {id} exceeds max size (max bytes: {bytes_max}), {limit}, and parts are not compared");
            return Err(ApiError::new(Kind::AnswerTooLarge, message));
        }
        Ok(found)
    }
}

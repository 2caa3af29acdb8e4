//! A trace by its id, in both versions of Tempo's API.

use http::{HeaderMap, StatusCode};
use model::TraceId;
use prost::Message as _;
use query::reason::Code;
use settings::ByteSize;
use wire::tempopb::{PartialStatus, Trace, TraceByIdMetrics, table};

use super::pruning::{Pruned, Pruning};
use super::running;
use crate::api::answer::{
    EncodedAnswer, ResponseFormat, encode_body, llm, partial, partial_codes, reserve_decoded, trace_size,
};
use crate::api::params::{self, Params, flag, refuse};
use crate::api::run::Api;
use crate::api::run::partial::{Audience, Mark, admit_lookup};
use backend::api_error::{ApiError, Kind};
use backend::querier::{Reason, TraceAnswer};

/// The version of Tempo's trace-by-id API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TraceApi {
    V1,
    V2,
}

/// A trace, with the size limit and pruning applied to it.
#[derive(Debug)]
struct FoundTrace {
    answer: TraceAnswer,
    /// The size limit at which the trace is truncated.
    bytes_max: u64,
    pruned: Pruned,
}

impl Api {
    pub(crate) async fn trace_v1(
        &self,
        id: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<EncodedAnswer, ApiError> {
        let found = self.trace_by_id(TraceApi::V1, id, headers, query).await?;
        let format = ResponseFormat::of(headers);
        self.encode_trace(found, move |found| encode_v1(found, format)).await
    }

    pub(crate) async fn trace_v2(
        &self,
        id: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<EncodedAnswer, ApiError> {
        let found = self.trace_by_id(TraceApi::V2, id, headers, query).await?;
        let (format, bytes_max) = (ResponseFormat::of(headers), self.settings.query.response_bytes_max);
        self.encode_trace(found, move |found| encode_v2(found, format, bytes_max))
            .await
    }

    async fn trace_by_id(
        &self,
        api: TraceApi,
        id: &str,
        headers: &HeaderMap,
        query: Option<&str>,
    ) -> Result<FoundTrace, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let trace_id = TraceId::parse_hex(id)
            .or_else(|| compat::xray::parse_trace_id(id))
            .ok_or_else(|| refuse("trace IDs can only contain hex characters: 1 to 32 of 0-9 and a-f"))?;
        let pairs = Params::parse(query)?;
        let mut params = params::parse_trace(&pairs, self.clock.unix_nanos())?;
        let mut pruning = None;
        let classifies = api == TraceApi::V2 && params::parse_classify(&pairs)?;
        if api == TraceApi::V2 {
            params.pick = params::parse_pick(&pairs, &self.rules(&caller))?;
            pruning = parse_pruning(&pairs)?;
        }
        let bytes_max = caller.limits.trace_bytes_max.bytes();
        let mark = match api {
            TraceApi::V1 => Mark::Status,
            TraceApi::V2 => Mark::Grafana,
        };
        let mut answer = self.run_trace(&caller, trace_id, params, mark).await?;
        admit_lookup(&answer)?;
        if !answer.is_truncated && !answer.is_picked {
            answer.stats.missing.extend(
                trace_size::limit_warning(trace_id, &answer.trace, &caller.limits)
                    .map(|text| Code::Refused.because(text)),
            );
        }
        if classifies {
            answer = self.classified(&caller, answer).await?;
        }
        if Audience::of(headers) == Audience::Dashboard {
            let now = self.clock.unix_nanos();
            answer = self
                .cpu
                .run(move || running::with_provisional_ends(answer, now))
                .await??;
        }
        let found = FoundTrace {
            answer,
            bytes_max,
            pruned: Pruned::Unchanged,
        };
        match pruning {
            Some(pruning) => self.prune(found, pruning).await,
            None => Ok(found),
        }
    }

    /// Prunes the trace last, so that filters see spans and not summaries.
    async fn prune(&self, mut found: FoundTrace, pruning: Pruning) -> Result<FoundTrace, ApiError> {
        let prune = move || {
            let _decoded = reserve_decoded(&found.answer)?;
            let mut trace = Trace::decode(found.answer.trace.clone())
                .map_err(|error| ApiError::new(Kind::Internal, format!("cannot prune the trace: {error}")))?;
            found.pruned = pruning.apply(&mut trace);
            // Otherwise the stored bytes are kept, which preserves unknown fields.
            if matches!(found.pruned, Pruned::Here) {
                found.answer.replace_trace(trace.encode_to_vec().into())?;
            }
            Ok(found)
        };
        self.cpu.run(prune).await?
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
}

/// Parses `span_pruning` and its related parameters; each is validated even where it has no effect.
pub(crate) fn parse_pruning(params: &Params) -> Result<Option<Pruning>, ApiError> {
    let group_by = params.get("span_pruning_group_by");
    let spans_min = params.number("span_pruning_min_spans")?;
    let parent_levels = params.number("span_pruning_max_parent_depth")?;
    let pruning = Pruning::new(group_by, spans_min, parent_levels).map_err(refuse)?;
    Ok(flag(params, "span_pruning")?.unwrap_or(false).then_some(pruning))
}

/// A bare `tempopb.Trace`; in JSON its top-level field is `batches`.
fn encode_v1(found: FoundTrace, format: ResponseFormat) -> Result<EncodedAnswer, ApiError> {
    let answer = found.answer;
    if answer.is_truncated {
        return Err(ApiError::new(
            Kind::AnswerTooLarge,
            trace_size::too_large(found.bytes_max),
        ));
    }
    if answer.trace.is_empty() {
        // Tempo's 404 has no body.
        return Ok(EncodedAnswer {
            status: StatusCode::NOT_FOUND,
            headers: partial(&answer.stats.missing),
            ..EncodedAnswer::default()
        });
    }
    let mut encoded = encode_body(
        &table::TRACE_V1,
        answer.trace.into(),
        format,
        &answer.stats.missing,
        answer.held,
    )?;
    encoded.is_trace = true;
    Ok(encoded)
}

/// `tempopb.TraceByIDResponse`. The trace is spliced in as bytes: it is never decoded.
fn encode_v2(found: FoundTrace, format: ResponseFormat, bytes_max: ByteSize) -> Result<EncodedAnswer, ApiError> {
    let answer = found.answer;
    if format == ResponseFormat::Llm {
        let mut encoded = llm::trace(&answer, bytes_max)?;
        encoded.headers.extend(partial(&answer.stats.missing));
        return Ok(encoded);
    }
    let held = answer.held.successor(answer.trace.len())?;
    let mut message = Vec::with_capacity(answer.trace.len() + 64);
    model::proto::write_bytes(&mut message, 1, &answer.trace);
    drop((answer.trace, answer.held));
    let metrics = TraceByIdMetrics {
        inspected_bytes: answer.stats.bytes,
        backend_reads: answer.stats.reads,
        backend_bytes: answer.stats.bytes,
        ..Default::default()
    };
    model::proto::write_bytes(&mut message, 2, &metrics.encode_to_vec());
    let mut reasons = answer.stats.missing.clone();
    if answer.is_truncated {
        reasons.push(Reason::limit(trace_size::too_large(found.bytes_max)));
    }
    let (codes, mut reasons) = (partial_codes(&reasons), Reason::texts(&reasons));
    if answer.is_picked {
        reasons.push("only the spans that q asks for are returned".to_owned());
    }
    reasons.extend(found.pruned.reason().map(str::to_owned));
    if !reasons.is_empty() {
        model::proto::write_varint_field(&mut message, 3, PartialStatus::Partial as u64);
        model::proto::write_bytes(&mut message, 4, reasons.join("; ").as_bytes());
    }
    let mut encoded = encode_body(
        &table::TRACE_BY_ID_RESPONSE,
        message,
        format,
        &answer.stats.missing,
        held,
    )?;
    encoded.headers.extend(HeaderMap::from_iter(codes));
    encoded.is_trace = true;
    Ok(encoded)
}

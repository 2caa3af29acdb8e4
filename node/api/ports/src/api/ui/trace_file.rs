//! `POST /api/file`: converts a file of saved traces for the web UI, and stores nothing.
//!
//! The response is `{"traces":[…]}`, each as `trace` of `/api/v2/traces?classify=true`; with the status `PARTIAL` and a message if a part
//! of the file was left out. A node works on one file at a time, which bounds the memory, and on a thread that
//! no answer waits for. The work ends when the client leaves.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use migrate::saved::{self, Item};
use model::proto::Malformed;
use model::{ShardId, TenantId, otlp};
use tokio_util::sync::CancellationToken;
use wire::assemble::{HashedBlob, TraceAssembler, with_separate_ids};
use wire::frame::BatchHash;
use wire::ingest::{IngestLimits, scan};
use wire::json::Dialect;
use wire::tempopb::table;

use crate::api::answer::EncodedAnswer;
use crate::api::params::refuse;
use crate::api::run::Api;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::small_body::read_bounded;

const FILE_BYTES_MAX: usize = 16 << 20;
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(60);
const CONVERSION_TIME_MAX: Duration = Duration::from_secs(30);
const INFLATED_BYTES_MAX: u64 = 64 << 20;
/// The default of `trace_bytes_max`, so that a file with any ordinary trace opens.
const OTLP_BYTES_MAX: usize = 10 << 20;
const TRACES_MAX: usize = 1_000;
const PROBLEMS_SHOWN: usize = 3;
const TOO_MUCH: &str = "only the first 1,000 traces and 10 MiB of spans are shown: `vivace import file` takes all";
const BUSY: &str = "this node converts one file at a time, and was busy with others for 60 s: send it again";
const TOO_SLOW: &str = "the file was not converted within 30 s: `vivace import file` has no time limit";

impl Api {
    pub(crate) async fn trace_file(&self, body: LingeringBody) -> Result<EncodedAnswer, ApiError> {
        let turn = tokio::time::timeout(UPLOAD_TIME_MAX, Arc::clone(&self.file_turn).acquire_owned()).await;
        let turn = turn.map_err(|_| ApiError::new(Kind::Throttled, BUSY))?;
        let file = read_bounded(body, FILE_BYTES_MAX, UPLOAD_TIME_MAX).await?;
        // The turn lasts as long as the work, even if the client leaves.
        let converting = self
            .file_pool
            .run_cancellable(move |abandoned| (convert(&file, abandoned), turn));
        let converted = tokio::time::timeout(CONVERSION_TIME_MAX, converting).await;
        let (json, _turn) = converted.map_err(|_| ApiError::new(Kind::TimedOut, TOO_SLOW))??;
        Ok(EncodedAnswer::json(json?))
    }
}

fn convert(mut file: &[u8], abandoned: &CancellationToken) -> Result<Vec<u8>, ApiError> {
    let (mut request, mut problems) = (Vec::new(), Vec::new());
    saved::read_until(
        &mut file,
        INFLATED_BYTES_MAX,
        &|| abandoned.is_cancelled(),
        &mut |item| {
            match item {
                Item::Problem(problem) => problems.push(problem),
                Item::Spans(spans) if request.len() + spans.len() <= OTLP_BYTES_MAX => request.extend(spans),
                Item::Spans(_) => {
                    problems.insert(0, TOO_MUCH.to_owned());
                    return false;
                }
            }
            true
        },
    );
    if abandoned.is_cancelled() {
        return Err(ApiError::new(Kind::Cancelled, "nobody waits for the file"));
    }
    let traces = assemble(&request, &mut problems)?;
    problems.truncate(PROBLEMS_SHOWN);
    let message = problems.join("; ");
    if traces.is_empty() {
        return Err(refuse(format!("the file cannot be shown: {message}")));
    }
    let mut json = br#"{"traces":["#.to_vec();
    for trace in traces {
        let classified = backend::querier::with_verdicts(&trace.finish().bytes, &query::budget::Budget::default())?;
        let separated = with_separate_ids(&classified).map_err(invalid)?.unwrap_or(classified);
        wire::json::write(&table::TRACE, &separated, Dialect::Tempo, &mut json).map_err(invalid)?;
        json.push(b',');
    }
    json.pop();
    let status = if message.is_empty() { "COMPLETE" } else { "PARTIAL" };
    json.extend(
        format!(
            r#"],"status":"{status}","message":{}}}"#,
            serde_json::Value::from(message)
        )
        .bytes(),
    );
    Ok(json)
}

fn invalid(error: Malformed) -> ApiError {
    refuse(format!("invalid OTLP: {error}"))
}

/// Validates and repairs the spans as ingest does, whatever their age, and groups them by trace.
fn assemble(request: &[u8], problems: &mut Vec<String>) -> Result<Vec<TraceAssembler>, ApiError> {
    let limits = IngestLimits::default();
    let scan = scan(request, &limits, |_| ShardId(0))?;
    let rejected = scan
        .outcome()
        .partial_success(&limits)
        .filter(|(rejected, _)| *rejected > 0);
    problems.extend(rejected.map(|(_, message)| message));
    let tenant = TenantId::new("file").expect("a valid name");
    let (mut traces, mut places, mut bytes) = (Vec::new(), HashMap::new(), 0);
    let mut is_truncated = false;
    for routed in scan.into_sub_batches(&tenant, BatchHash::of_request(&tenant, request)) {
        let contents = routed.sub_batch.contents()?;
        let resources = Vec::from_iter((0..contents.resource_count()).map(|at| HashedBlob::new(contents.resource(at))));
        let scopes = Vec::from_iter((0..contents.scope_count()).map(|at| HashedBlob::new(contents.scope(at))));
        for span in contents.spans() {
            let span = span?;

            let id = otlp::read_span(span.span, |_| Ok(())).map_err(invalid)?.trace_id;
            // Each trace repeats its resources, so the traces may be larger than the request.
            if bytes > 2 * OTLP_BYTES_MAX || (traces.len() == TRACES_MAX && !places.contains_key(id)) {
                is_truncated = true;
                continue;
            }
            let place = *places.entry(id.to_vec()).or_insert_with(|| {
                traces.push(TraceAssembler::for_answer(usize::MAX));
                traces.len() - 1
            });
            let (trace, resource, scope) = (
                &mut traces[place],
                resources[span.resource as usize],
                scopes[span.scope as usize],
            );
            let before = trace.bytes();
            trace.push_hashed(resource, scope, span.span).map_err(invalid)?;
            bytes += trace.bytes() - before;
        }
    }
    if is_truncated && problems.first().is_none_or(|first| first != TOO_MUCH) {
        problems.insert(0, TOO_MUCH.to_owned());
    }
    Ok(traces)
}

//! OTLP logs, with `receivers.log_events`: events and exceptions are added to their spans, and all other records are
//! dropped (`compat::logs`). The response counts the dropped records as rejected.

use bytes::Bytes;
use compat::ConvertedRequest;
use model::limit::GroupedDigits;
use wire::inflate::{Encoding, inflate};

use super::{INLINE_BYTES_MAX, Receiver, refuse};
use access::Sender;
use backend::api_error::ApiError;
use backend::ingest::IngestOutcome;
use net::admission::Permit;
use net::otlp_response::BodyFormat;

impl Receiver {
    /// Whichever of a transport's paths for traces and for logs `path` is, if this node serves it.
    pub(super) fn route_of(&self, path: &str, [traces, logs]: [&'static str; 2]) -> Option<&'static str> {
        let mut served = [traces].into_iter().chain(self.takes_logs.then_some(logs));
        served.find(|route| *route == path)
    }

    /// Decompresses, converts and stores a log request. `permit` covers `body` and grows by the converted size.
    pub(super) async fn ingest_logs(
        &self,
        sender: &Sender,
        encoding: Encoding,
        format: BodyFormat,
        body: Bytes,
        permit: &mut Permit,
    ) -> Result<IngestOutcome, ApiError> {
        let is_small = encoding == Encoding::Identity && body.len() <= INLINE_BYTES_MAX;
        let (limits, now) = (self.inflate_limits, self.clock.unix_nanos());
        let work = move || -> Result<ConvertedRequest, ApiError> {
            let mut message = inflate(encoding, body, &limits).map_err(refuse)?;
            if format == BodyFormat::Json {
                message = wire::json::logs_request(&message).map_err(refuse)?.into();
            }
            Ok(compat::logs::from_protobuf(&message, limits.bytes_max, now)?)
        };
        let mut converted = if is_small { work()? } else { self.cpu.run(work).await?? };
        let dropped = std::mem::take(&mut converted.skipped);
        let mut outcome = self.ingest_converted("otlp_logs", sender, converted, permit).await?;
        self.metrics.count_dropped_log_records(&sender.tenant, &dropped);
        let count = dropped.iter().map(|(_, count)| count).sum();
        if count == 0 {
            return Ok(outcome);
        }
        let all = count + outcome.accepted_spans + outcome.rejected_spans;
        outcome.rejected_spans += count;
        Ok(outcome.with_note(format!(
            "dropped {} of {} log records: only events and exceptions with the trace id and span id of a sampled span \
             are kept",
            GroupedDigits(count),
            GroupedDigits(all)
        )))
    }
}

//! The edits of a request before it is stored: traces are sampled, outlines are removed, resources get their owners, secrets are
//! redacted, and sampling rates are recorded.

use std::sync::Arc;

use bytes::Bytes;
use model::ShardId;
use redaction::EditError;
use sampling::request::RequestRates;
use wire::ingest::{IngestLimits, scan};

use super::{INLINE_BYTES_MAX, Receiver};
use access::Sender;
use backend::api_error::{ApiError, Kind};
use net::admission::Permit;
use telemetry::metrics::RedactionLabels;

/// Sampling reads only the outer fields of spans, so a larger request than for the other edits is worth no handoff.
const SAMPLED_INLINE_BYTES_MAX: usize = 4 * INLINE_BYTES_MAX;

impl Receiver {
    /// The OTLP request without the spans that are sampled out, and their number. A malformed request is left to the later steps,
    /// which say where its fault is, and loses its `rates`.
    pub(super) async fn sample(&self, rates: &mut RequestRates, message: Bytes) -> Result<(Bytes, u64), ApiError> {
        if rates.at_ingest.is_none() {
            return Ok((message, 0));
        }
        let sampled = if message.len() <= SAMPLED_INLINE_BYTES_MAX {
            rates.sample(&message)
        } else {
            let rates = rates.clone();
            let message = message.clone();
            self.cpu.run(move || rates.sample(&message)).await?
        };
        if sampled.is_err() {
            *rates = RequestRates::default();
        }
        Ok(sampled
            .ok()
            .flatten()
            .map_or((message, 0), |(kept, dropped)| (kept.into(), dropped)))
    }

    /// The OTLP request as it may be stored, and the number of outlines that it had. `permit` covers `message`, and grows if the request does.
    ///
    /// Errors: the rules or their key cannot be read, or the request is not OTLP or too costly to edit.
    pub(super) async fn edit(
        &self,
        sender: &Sender,
        message: Bytes,
        rates: RequestRates,
        permit: &mut Permit,
    ) -> Result<(Bytes, u64), ApiError> {
        // This reads only the headers of spans. Later steps refuse a malformed request, and say where the fault is.
        let (message, outlines) = match model::ownership::without_outlines(&message) {
            Ok(Some((rest, outlines))) => (rest.into(), outlines),
            Ok(None) | Err(_) => (message, 0),
        };
        let (redactor, fixed) = (self.redaction.for_spans(&sender.tenant)?, sender.resource.clone());
        let view_keys = self.access.view_keys(&sender.tenant);
        let has_owner = fixed.is_some() || view_keys.is_some();
        let rate_keys = self.span_metrics.load().multiplier_keys(sender.tenant.as_str());
        let (bytes, rules) = (message.len(), redactor.as_ref().map(Arc::clone));
        let sent = message.clone();
        let edit = move || -> Result<_, EditError> {
            let message = match has_owner {
                true => redaction::with_resource(&message, &fixed.unwrap_or_default(), &view_keys.unwrap_or_default())?
                    .into(),
                false => message,
            };
            let mut hits = vec![0; rules.as_ref().map_or(0, |rules| rules.labels().count())];
            let redacted = rules.map(|rules| rules.request(&message, |hit| hits[hit.rule] += 1));
            let message = redacted.transpose()?.flatten().map_or(message, Bytes::from);
            // Later steps refuse a malformed request.
            let with_rates = rates.record(&message, &rate_keys).unwrap_or_default();
            Ok((with_rates.map_or(message, Bytes::from), hits))
        };
        let work = move || edit().map_err(|error| refusal(error, &sent));
        let edited = if bytes <= INLINE_BYTES_MAX {
            work()
        } else {
            self.cpu.run(work).await?
        };
        let (message, hits) = edited?;
        permit.grow(message.len().saturating_sub(bytes))?;
        let labels = redactor.iter().flat_map(|redactor| redactor.labels());
        for (rule, count) in labels.zip(hits).filter(|(_, count)| *count > 0) {
            let labels = RedactionLabels {
                rule: rule.to_owned(),
                tenant: sender.tenant.to_string(),
            };
            self.metrics.redactions.add(&labels, count);
        }
        Ok((message, outlines))
    }
}

/// The refusal of a request that cannot be edited. For a malformed one it is that of ingest, which says where the fault is.
fn refusal(error: EditError, request: &[u8]) -> ApiError {
    let of_ingest = || scan(request, &IngestLimits::default(), |_| ShardId(0)).err();
    let of_ingest = matches!(error, EditError::Malformed(_)).then(of_ingest).flatten();
    of_ingest.map_or_else(|| ApiError::new(Kind::Rejected, error.to_string()), ApiError::from)
}

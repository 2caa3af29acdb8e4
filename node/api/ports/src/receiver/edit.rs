//! The edits of a request before it is stored: the resource attributes that its grant fixes, and redaction.

use std::sync::Arc;

use bytes::Bytes;
use model::proto::Malformed;

use super::{INLINE_BYTES_MAX, Receiver};
use access::Sender;
use backend::api_error::{ApiError, Kind};
use net::admission::Permit;
use telemetry::metrics::RedactionLabels;

impl Receiver {
    /// The OTLP request as it may be stored. `permit` covers `message`, and grows if the request does.
    ///
    /// Errors: the rules or their key cannot be read, or the request is not OTLP.
    pub(super) async fn edit(&self, sender: &Sender, message: Bytes, permit: &mut Permit) -> Result<Bytes, ApiError> {
        let (redactor, fixed) = (self.redaction.for_spans(&sender.tenant)?, sender.resource.clone());
        if redactor.is_none() && fixed.is_none() {
            return Ok(message);
        }
        let (bytes, rules) = (message.len(), redactor.as_ref().map(Arc::clone));
        let work = move || -> Result<_, Malformed> {
            let message = match fixed {
                Some(fixed) => redaction::with_resource(&message, &fixed)?.into(),
                None => message,
            };
            let mut hits = vec![0; rules.as_ref().map_or(0, |rules| rules.labels().count())];
            let redacted = rules.map(|rules| rules.request(&message, |hit| hits[hit.rule] += 1));
            Ok((redacted.transpose()?.flatten().map_or(message, Bytes::from), hits))
        };
        let edited = if bytes <= INLINE_BYTES_MAX {
            work()
        } else {
            self.cpu.run(work).await?
        };
        let (message, hits) =
            edited.map_err(|error| ApiError::new(Kind::Rejected, format!("the request is not valid OTLP: {error}")))?;
        permit.grow(message.len().saturating_sub(bytes))?;
        let labels = redactor.iter().flat_map(|redactor| redactor.labels());
        for (rule, count) in labels.zip(hits).filter(|(_, count)| *count > 0) {
            let labels = RedactionLabels {
                rule: rule.to_owned(),
                tenant: sender.tenant.to_string(),
            };
            self.metrics.redactions.get_or_create(&labels).inc_by(count);
        }
        Ok(message)
    }
}

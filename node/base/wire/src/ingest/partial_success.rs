//! The `partial_success` messages for an accepted request.
//!
//! Every limit is named with its value and its setting, and a trace by its id, so that the exporter's log shows which
//! setting to change. Tests assert on the exact wording.

use model::limit::{GroupedDigits, Limit};

use super::limits::{IngestLimits, Outcome, Rejection, RepairCounts, VALUE_DEPTH_MAX};

impl Outcome {
    /// The contents of `partial_success`: the number of rejected spans and a message. `None` when every span was stored
    /// unchanged. A message with zero rejected spans is OTLP's form of a warning.
    pub fn partial_success(&self, limits: &IngestLimits) -> Option<(u64, String)> {
        let mut parts = Vec::new();
        if let Some(first) = self.first_rejection {
            parts.push(format!(
                "rejected {} of {} spans, first: {}",
                GroupedDigits(self.rejected()),
                GroupedDigits(self.received),
                self.reason(first, limits)
            ));
        }
        let cuts = [
            (self.cut.values, "cut", "attribute value", Rejection::Value),
            (self.cut.keys, "cut", "attribute key", Rejection::Key),
            (self.cut.attributes, "dropped", "attribute", Rejection::Attributes),
            (self.cut.events, "dropped", "event", Rejection::Events),
            (self.cut.links, "dropped", "link", Rejection::Links),
        ];
        for (count, verb, noun, limit) in cuts {
            if let (1.., Some(limit)) = (count, limit_of(limit, limits)) {
                parts.push(format!("{verb} {}, {limit}", counted(count, noun)));
            }
        }
        let RepairCounts {
            texts,
            starts,
            large,
            crowded,
        } = self.repaired;
        if large > 0 {
            let limit = Limit::new("", limits.span_bytes_max as u64);
            let values = counted(large, "attribute value");
            parts.push(format!("cut {values} of spans that were too large, {limit}"));
        }
        if let Some((trace_id, limit)) = self.crowded_trace {
            let values = counted(crowded, "attribute value");
            parts.push(format!(
                "cut {values} of large traces, first: trace {trace_id}, {limit}"
            ));
        }
        if texts > 0 {
            parts.push(format!(
                "replaced invalid UTF-8 by U+FFFD in {}",
                counted(texts, "text")
            ));
        }
        if self.invalid_values > 0 {
            let values = counted(self.invalid_values, "attribute value");
            parts.push(format!(
                "emptied {values}: malformed, or nested deeper than {VALUE_DEPTH_MAX}"
            ));
        }
        if starts > 0 {
            let spans = counted(starts, "span");
            parts.push(format!(
                "set the missing start time of {spans} to the end, else the start of the trace, else now"
            ));
        }
        (!parts.is_empty()).then(|| (self.rejected(), parts.join("; ")))
    }

    /// Why spans were rejected, and by which limit.
    pub fn reason(&self, reason: Rejection, limits: &IngestLimits) -> String {
        match (reason, self.full_trace, limit_of(reason, limits)) {
            (Rejection::TraceSize, Some((trace_id, limit)), _) => format!("trace {trace_id} is too large, {limit}"),
            (Rejection::TooOld, ..) => match limits.received_unix_nanos.checked_sub(limits.oldest_unix_nanos) {
                Some(retention) if limits.oldest_unix_nanos > 0 => {
                    format!("{reason}, limit retention {}", period(retention))
                }
                _ => reason.to_string(),
            },
            (_, _, Some(limit)) => format!("{reason}, {limit}"),
            _ => reason.to_string(),
        }
    }
}

/// `1 span`, `2 spans`
fn counted(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", GroupedDigits(count))
}

/// The limit behind a rejection, where it is a number.
fn limit_of(reason: Rejection, limits: &IngestLimits) -> Option<Limit> {
    let (setting, max) = match reason {
        Rejection::SpanBytes => ("", limits.span_bytes_max),
        Rejection::Attributes => ("attributes_max", limits.attributes_max),
        Rejection::Events => ("events_max", limits.events_max),
        Rejection::Links => ("links_max", limits.links_max),
        Rejection::Key => ("attribute_key_bytes_max", limits.key_bytes_max),
        Rejection::Value => ("attribute_value_bytes_max", limits.value_bytes_max),
        Rejection::TraceId | Rejection::SpanId | Rejection::TooOld | Rejection::TraceSize => return None,
    };
    Some(Limit::new(setting, max as u64))
}

/// Formats a duration in the syntax of the settings, in the largest unit that divides it.
fn period(nanos: u64) -> String {
    let seconds = nanos / 1_000_000_000;
    let units = [("d", 86_400), ("h", 3_600), ("m", 60)];
    match units
        .into_iter()
        .find(|(_, scale)| seconds > 0 && seconds.is_multiple_of(*scale))
    {
        Some((unit, scale)) => format!("{}{unit}", seconds / scale),
        None => format!("{seconds}s"),
    }
}

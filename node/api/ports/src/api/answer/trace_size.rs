//! Warns the reader of a trace that reached its size limit. Otherwise only the sender of the refused spans knows of
//! them.
//!
//! Refused spans are not recorded, so the warning is inferred from the trace, wherever it is stored: it has
//! `trace_spans_max` spans, or so many bytes that another span as large as its largest would not fit.

use model::otlp;
use model::{Limit, TraceId, llm_messages};
use settings::Limits;

/// The warning for `trace`, an OTLP `TracesData`, if it reached a limit.
pub(crate) fn limit_warning(trace_id: TraceId, trace: &[u8], limits: &Limits) -> Option<String> {
    let (mut spans, mut largest, mut bytes) = (0, 0, trace.len());
    // Messages may be repetitions. Where they did reach the limit, their cut values say so.
    let bytes_max = limits.trace_bytes_max.bytes();
    let skips_messages = llm_messages::count_once(bytes_max) && trace.len() as u64 > bytes_max / 2;
    for span in otlp::spans(trace).map_while(Result::ok) {
        spans += 1;
        let skipped = if skips_messages {
            llm_messages::bytes_in(span)
        } else {
            0
        };
        bytes -= skipped;
        largest = largest.max(span.len() - skipped);
    }
    let limit = if spans >= u64::from(limits.trace_spans_max) {
        Limit::new("trace_spans_max", u64::from(limits.trace_spans_max))
    } else if spans > 0 && (bytes + largest) as u64 > bytes_max {
        Limit::new("trace_bytes_max", bytes_max)
    } else {
        return None;
    };
    Some(format!(
        "trace {trace_id} has reached the size limit of a live trace, {limit}: spans that came later may have been \
         refused"
    ))
}

/// The message for a trace that is too large to return in full: Tempo's wording, followed by the setting.
pub(crate) fn too_large(bytes_max: u64) -> String {
    let limit = Limit::new("trace_bytes_max", bytes_max);
    format!("trace exceeds max size (max bytes: {bytes_max}), {limit}")
}

#[cfg(test)]
mod tests {
    use model::proto::write_bytes;
    use settings::ByteSize;

    use super::*;

    /// A trace with spans of the given sizes in bytes.
    fn trace(spans: &[usize]) -> Vec<u8> {
        let (mut scope, mut resource, mut trace) = (Vec::new(), Vec::new(), Vec::new());
        for bytes in spans {
            write_bytes(&mut scope, 2, &vec![0; *bytes]);
        }
        write_bytes(&mut resource, 2, &scope);
        write_bytes(&mut trace, 1, &resource);
        trace
    }

    #[test]
    fn repeated_messages_count_once_from_the_default_limit_on() {
        let default = Limits::default().trace_bytes_max.bytes();
        assert_eq!([default - 1, default].map(llm_messages::count_once), [false, true]);
    }

    #[test]
    fn a_trace_at_a_size_limit_gets_a_warning() {
        let limits = Limits {
            trace_spans_max: 3,
            trace_bytes_max: ByteSize(1000),
            ..Limits::default()
        };
        let id = TraceId([0xab; 16]);
        let warning = |spans: &[usize]| limit_warning(id, &trace(spans), &limits);
        assert_eq!(warning(&[]), None);
        assert_eq!(warning(&[10, 10]), None);
        assert_eq!(
            warning(&[10, 10, 10]).unwrap(),
            "trace abababababababababababababababab has reached the size limit of a live trace, limit trace_spans_max 3: spans \
             that came later may have been refused"
        );
        assert_eq!(warning(&[400, 100]), None);
        assert!(warning(&[400, 400]).unwrap().contains("limit trace_bytes_max 1,000: "));
    }
}

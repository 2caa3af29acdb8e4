//! Warns the reader of a trace that reached its size limit: later spans were refused, and only their sender was told.
//!
//! Nothing is remembered about refused spans. A trace that had to refuse one holds `trace_spans_max` spans, or so many bytes
//! that another span as large as its largest does not fit, wherever they are stored by now.

use model::otlp;
use model::{Limit, TraceId};
use settings::Limits;

/// The warning for `trace`, an OTLP `TracesData`, if it reached a limit.
pub(super) fn reached(trace_id: TraceId, trace: &[u8], limits: &Limits) -> Option<String> {
    let (mut spans, mut largest) = (0, 0);
    for span in otlp::spans(trace).map_while(Result::ok) {
        spans += 1;
        largest = largest.max(span.len());
    }
    let limit = if spans >= u64::from(limits.trace_spans_max) {
        Limit::new("trace_spans_max", u64::from(limits.trace_spans_max))
    } else if spans > 0 && (trace.len() + largest) as u64 > limits.trace_bytes_max.bytes() {
        Limit::new("trace_bytes_max", limits.trace_bytes_max.bytes())
    } else {
        return None;
    };
    Some(format!(
        "trace {trace_id} has reached the size limit of a live trace, {limit}: spans that came later may have been \
         refused"
    ))
}

/// The message for a trace that is too large to be answered whole: Tempo's words, and the setting.
pub(super) fn too_large(bytes_max: u64) -> String {
    let limit = Limit::new("trace_bytes_max", bytes_max);
    format!("trace exceeds max size (max bytes: {bytes_max}), {limit}")
}

#[cfg(test)]
mod tests {
    use model::proto::write_bytes;
    use settings::ByteSize;

    use super::*;

    /// A trace of spans of so many bytes each.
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
    fn a_trace_at_a_limit_says_so() {
        let limits = Limits {
            trace_spans_max: 3,
            trace_bytes_max: ByteSize(1000),
            ..Limits::default()
        };
        let id = TraceId([0xab; 16]);
        let said = |spans: &[usize]| reached(id, &trace(spans), &limits);
        assert_eq!(said(&[]), None);
        assert_eq!(said(&[10, 10]), None);
        assert_eq!(
            said(&[10, 10, 10]).unwrap(),
            "trace abababababababababababababababab has reached the size limit of a live trace, limit trace_spans_max 3: spans \
             that came later may have been refused"
        );
        assert_eq!(said(&[400, 100]), None);
        assert!(said(&[400, 400]).unwrap().contains("limit trace_bytes_max 1,000: "));
    }
}

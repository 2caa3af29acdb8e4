//! Tests of Logfire's pending spans.

use super::*;

fn pending(span_type: &str, real_parent: &str) -> Span {
    Span {
        parent_span_id: vec![3; 8],
        end_time_unix_nano: 5,
        attributes: vec![
            pair("logfire.msg", text("job")),
            pair("logfire.span_type", text(span_type)),
            pair("logfire.pending_parent_id", text(real_parent)),
        ],
        ..span(1, 2)
    }
}

#[test]
fn a_pending_span_is_stored_as_its_running_span() {
    for (real_parent, parent_span_id) in [("0404040404040404", vec![4; 8]), ("0000000000000000", vec![])] {
        let (kept, outcome) = ingest(pending("pending_span", real_parent), &IngestLimits::default());
        let running = Span {
            span_id: vec![3; 8],
            parent_span_id,
            attributes: vec![pair("logfire.msg", text("job"))],
            ..span(1, 2)
        };
        assert_eq!(kept, Some(running));
        assert_eq!(outcome.partial_success(&IngestLimits::default()), None);
    }
}

#[test]
fn other_spans_of_zero_duration_are_stored_as_sent() {
    let without_parent = Span {
        parent_span_id: vec![],
        ..pending("pending_span", "04")
    };
    for sent in [pending("log", "04"), without_parent] {
        assert_eq!(ingest(sent.clone(), &IngestLimits::default()).0, Some(sent));
    }
}

//! Tests of `vivace_search::trace`.

use model::SpanTable;
use model::otlp::span_field;
use model::proto::write_bytes;
use vivace_search::trace::WholeTrace;

#[test]
fn spans_that_alternate_between_resources_are_sent_with_each_resource_once() {
    let mut whole = WholeTrace {
        spans: SpanTable::new(),
        ..WholeTrace::default()
    };
    let resources = (*b"ab").map(|letter| whole.spans.intern_resource(None, &[letter; 100_000]));
    let scope = whole.spans.intern_scope(None, b"");
    for number in 1..=100_u64 {
        let mut span = Vec::new();
        write_bytes(&mut span, span_field::TRACE_ID, &[1; 16]);
        write_bytes(&mut span, span_field::SPAN_ID, &number.to_be_bytes());
        whole
            .spans
            .append(resources[number as usize % 2], scope, &span)
            .unwrap();
    }

    let encoded = whole.encode();
    assert!(encoded.len() < 300_000, "{}", encoded.len());
    let mut received = WholeTrace {
        spans: SpanTable::new(),
        ..WholeTrace::default()
    };
    received.add_encoded(&encoded).unwrap();
    assert_eq!(received.spans.len(), 100);
    assert!(!received.is_truncated);
}

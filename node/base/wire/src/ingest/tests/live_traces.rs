//! Tests of the size limits of a live trace.

use super::*;

/// Spans of trace `trace` with ids from 1 on, `bytes` each.
fn spans_of(trace: u8, count: u8, bytes: usize) -> Vec<Span> {
    let of = |id: u8| {
        let mut span = Span {
            trace_id: vec![trace; 16],
            span_id: vec![id; 8],
            ..Span::default()
        };
        let empty = span.encoded_len();
        span.name = "x".repeat(bytes - empty - 2);
        assert_eq!(span.encoded_len(), bytes);
        span
    };
    (1..=count).map(of).collect()
}

/// The single sub-batch of a request, and the request's outcome before trace limits.
fn sub_batch_of(spans: Vec<Span>) -> (SubBatch, Outcome) {
    let body = body_of(spans);
    let scan = scan(&body, &IngestLimits::default(), one_shard).unwrap();
    let outcome = scan.outcome().clone();
    let mut routed = scan.into_sub_batches(&TenantId::single(), BatchHash(7));
    assert_eq!(routed.len(), 1);
    (routed.remove(0).sub_batch, outcome)
}

/// A request's stored part and outcome when trace 1 has `live` already.
fn limited(spans: Vec<Span>, limits: &TraceLimits, live: TraceSize) -> (Option<SubBatch>, Outcome) {
    let (sub_batch, mut outcome) = sub_batch_of(spans);
    let size = |trace: &TraceId| if trace.0[0] == 1 { live } else { TraceSize::default() };
    let sizes = |traces: &[TraceId]| traces.iter().map(size).collect();
    let limited = sub_batch.limit_traces(limits, &IngestLimits::default(), sizes).unwrap();
    outcome.count_excess(&limited.excess);
    let of_one = limited.sizes.iter().filter(|(trace, _)| trace.0[0] == 1);
    let kept = spans_in(limited.sub_batch.clone());
    for (_, size) in of_one {
        let kept = kept.iter().filter(|span| span.trace_id[0] == 1);
        let bytes: usize = kept.clone().map(Span::encoded_len).sum();
        let size_now = (live.spans + kept.count() as u32, live.bytes + bytes as u64);
        assert_eq!((size.spans, size.bytes), size_now);
    }
    (limited.sub_batch, outcome)
}

fn spans_in(sub_batch: Option<SubBatch>) -> Vec<Span> {
    let Some(sub_batch) = sub_batch else { return Vec::new() };
    // Decoded from its frame, as on the way into the log.
    let sub_batch = SubBatch::decode(sub_batch.frame().clone()).unwrap();
    let contents = sub_batch.contents().unwrap();
    let spans: Vec<Span> = contents
        .spans()
        .map(|span| Span::decode(span.unwrap().span).unwrap())
        .collect();
    let starts = spans.iter().map(|span| span.start_time_unix_nano);
    let header = sub_batch.header();
    assert_eq!(header.span_count as usize, spans.len());
    assert_eq!(Some(header.start_min_unix_nanos), starts.clone().min());
    assert_eq!(Some(header.start_max_unix_nanos), starts.max());
    spans
}

/// Which of these spans are kept when trace 1 has `live` already: (trace, span id), and how many are rejected.
fn kept(spans: Vec<Span>, limits: TraceLimits, live: TraceSize) -> (Vec<(u8, u8)>, u64) {
    let (sub_batch, outcome) = limited(spans, &limits, live);
    let rejected = outcome.rejected();
    assert_eq!(outcome.reasons().map(|(_, count)| count).sum::<u64>(), rejected);
    let kept = spans_in(sub_batch);
    (
        kept.iter().map(|span| (span.trace_id[0], span.span_id[0])).collect(),
        rejected,
    )
}

#[test]
fn the_live_spans_of_a_trace_are_limited() {
    let limits = TraceLimits {
        bytes_max: u64::MAX,
        spans_max: 5,
    };
    for (live, of_request, rejected) in [
        (0, 4, 0),
        (0, 5, 0),
        (0, 6, 1),
        (3, 1, 0),
        (3, 2, 0),
        (3, 3, 1),
        (5, 1, 1),
        (9, 2, 2),
        (u32::MAX, 2, 2),
    ] {
        let live = TraceSize { bytes: 0, spans: live };
        let mut spans = spans_of(1, of_request, 50);
        spans.extend(spans_of(2, 2, 50));
        let (kept, found) = kept(spans, limits, live);
        assert_eq!(found, rejected, "{live:?} and {of_request}");
        // The first spans of trace 1 are kept, and all spans of trace 2.
        let first = (1..=of_request - rejected as u8).map(|id| (1, id));
        assert_eq!(kept, first.chain([(2, 1), (2, 2)]).collect::<Vec<_>>());
    }
}

#[test]
fn the_live_bytes_of_a_trace_are_limited() {
    for (bytes_max, rejected) in [(399, 1), (400, 0), (401, 0), (349, 2), (0, 3)] {
        let limits = TraceLimits {
            bytes_max,
            spans_max: 1000,
        };
        let live = TraceSize { bytes: 250, spans: 1 };
        let (kept, found) = kept(spans_of(1, 3, 50), limits, live);
        assert_eq!((kept.len() as u64 + found, found), (3, rejected), "{bytes_max}");
    }
    // After a span that does not fit, later spans are rejected even if they would fit.
    let mut spans = spans_of(1, 2, 80);
    spans[1].name.truncate(1);
    let limits = TraceLimits {
        bytes_max: 70,
        spans_max: 1000,
    };
    assert_eq!(kept(spans, limits, TraceSize::default()), (vec![], 2));
}

#[test]
fn a_sub_batch_that_fits_the_largest_trace_skips_the_limit() {
    let (sub_batch, _) = sub_batch_of(spans_of(1, 4, 50));
    let limits = TraceLimits {
        bytes_max: 2 * (1000 + u64::from(sub_batch.header().body_bytes)),
        spans_max: 10,
    };
    let live = TraceSize { bytes: 1000, spans: 6 };
    assert!(limits.let_pass(&sub_batch, live));
    for (bytes, spans) in [(live.bytes + 1, 6), (live.bytes, 7)] {
        assert!(!limits.let_pass(&sub_batch, TraceSize { bytes, spans }));
    }
}

#[test]
fn a_batch_with_rejected_spans_gets_a_different_hash() {
    let hash = |spans_max: u64| {
        let limits = TraceLimits {
            bytes_max: u64::MAX,
            spans_max,
        };
        let (kept, _) = limited(spans_of(1, 4, 50), &limits, TraceSize::default());
        kept.map(|sub_batch| sub_batch.header().hash)
    };
    assert_eq!(
        hash(4),
        Some(BatchHash(7)),
        "a retry of a whole request is the same batch"
    );
    assert_eq!(hash(3), hash(3));
    assert_ne!(hash(3), hash(4));
    assert_ne!(hash(3), hash(2));
    assert_eq!(hash(0), None);
}

#[test]
fn the_rejection_names_the_trace_and_its_limit() {
    let message = |spans: Vec<Span>, limits: TraceLimits| {
        let (_, outcome) = limited(spans, &limits, TraceSize::default());
        outcome.partial_success(&IngestLimits::default()).unwrap().1
    };
    let spans = || [spans_of(2, 2, 50), spans_of(1, 6, 50)].concat();
    let many = TraceLimits {
        bytes_max: 1 << 20,
        spans_max: 5,
    };
    assert_eq!(
        message(spans(), many),
        "rejected 1 of 8 spans, first: trace 01010101010101010101010101010101 is too large, limit trace_spans_max 5"
    );
    let large = TraceLimits {
        bytes_max: 260,
        spans_max: 50_000,
    };
    assert_eq!(
        message(spans(), large),
        "rejected 1 of 8 spans, first: trace 01010101010101010101010101010101 is too large, limit trace_bytes_max 260"
    );
}

/// Long values (prompts, stack traces) in a trace's first spans must not cause its last spans to be rejected.
#[test]
fn long_values_are_truncated_once_a_trace_is_half_full() {
    let with_value = |id: u8, bytes: usize| Span {
        span_id: vec![id; 8],
        attributes: vec![pair("gen_ai.input.messages", text("x".repeat(bytes)))],
        ..span(1, 2)
    };
    let limits = TraceLimits {
        bytes_max: 100_000,
        spans_max: 50_000,
    };
    let spans = (1..=9).map(|id| with_value(id, 20_000)).collect();
    let (sub_batch, outcome) = limited(spans, &limits, TraceSize::default());
    assert_eq!(
        outcome.partial_success(&IngestLimits::default()),
        Some((
            0,
            "cut 7 attribute values of large traces, first: trace 01010101010101010101010101010101, limit \
             trace_bytes_max 100,000"
                .into()
        ))
    );
    let kept = spans_in(sub_batch);
    assert_eq!(kept[..2], [with_value(1, 20_000), with_value(2, 20_000)]);
    let value = |span: &Span| match &span.attributes[0].value.as_ref().unwrap().value {
        Some(Value::StringValue(text)) => text.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(kept.len(), 9);
    for span in &kept[2..] {
        let value = value(span);
        assert_eq!(value.len(), 2048);
        assert!(value.contains("x… [cut: 20,000 bytes, the trace is large, limit trace_bytes_max 100,000]"));
    }
}

#[test]
fn deferred_messages_are_cut_only_once_the_head_has_found_the_trace_half_full() {
    let limits = TraceLimits {
        bytes_max: 100_000,
        spans_max: 9,
    };
    for (key, bytes, cut) in [
        ("input.value", 49_000, 0),
        ("input.value", 50_000, 1),
        ("other", 49_000, 1),
    ] {
        let attributes = vec![pair(key, text("x".repeat(20_000)))];
        let (sub_batch, _) = sub_batch_of(vec![Span {
            attributes,
            ..span(1, 2)
        }]);
        let live = |_: &[TraceId]| vec![TraceSize { bytes, spans: 1 }];
        let limited = sub_batch.limit_traces_deferring_messages(&limits, &IngestLimits::default(), live);
        assert_eq!(limited.unwrap().excess.values, cut, "{key} {bytes}");
    }
}

//! Tests of the start time that is assigned to spans without one.

use super::*;

const RECEIVED: u64 = 1_700_000_000_000_000_000;

/// A span: trace, start, end.
type Times = (u8, u64, u64);

/// The stored times of these spans, and the outcome.
fn stored_times(spans: &[Times], received_unix_nanos: u64) -> (Vec<Times>, Outcome) {
    let spans = spans.iter().zip(1..).map(|((trace, start, end), id)| Span {
        trace_id: vec![*trace; 16],
        span_id: vec![id; 8],
        start_time_unix_nano: *start,
        end_time_unix_nano: *end,
        ..span(1, 2)
    });
    let body = body_of(spans.collect());
    let limits = IngestLimits {
        received_unix_nanos,
        ..IngestLimits::default()
    };
    let found = scan(&body, &limits, one_shard).unwrap();
    let outcome = found.outcome().clone();
    let header = |found: &[RoutedBatch]| {
        let header = found[0].sub_batch.header();
        (header.start_min_unix_nanos, header.start_max_unix_nanos)
    };
    let routed = found.into_sub_batches(&TenantId::single(), BatchHash(7));
    let contents = routed[0].sub_batch.contents().unwrap();
    let kept: Vec<_> = contents
        .spans()
        .map(|span| Span::decode(span.unwrap().span).unwrap())
        .map(|span| (span.trace_id[0], span.start_time_unix_nano, span.end_time_unix_nano))
        .collect();
    let starts = || kept.iter().map(|(_, start, _)| *start);
    assert_eq!(header(&routed), (starts().min().unwrap(), starts().max().unwrap()));
    (kept, outcome)
}

#[test]
fn spans_without_a_start_time_are_assigned_one() {
    let (now, early, late) = (RECEIVED, RECEIVED - 2_000, RECEIVED - 1_000);
    let cases: [(&[Times], &[Times], u64); 5] = [
        (&[(1, early, late)], &[(1, early, late)], 0),
        // Only an end.
        (&[(1, 0, late)], &[(1, late, late)], 1),
        // Neither: the earliest start of the trace in the request, at any position.
        (
            &[(1, 0, 0), (2, 7, 8), (1, late, now), (1, early, now)],
            &[(1, early, early), (1, late, now), (1, early, now), (2, 7, 8)],
            1,
        ),
        (&[(1, 0, 0), (1, 0, late)], &[(1, late, late), (1, late, late)], 2),
        // No other span of the trace has a time.
        (&[(1, 0, 0), (2, early, late)], &[(1, now, now), (2, early, late)], 1),
    ];
    for (sent, expected, count) in cases {
        let (kept, outcome) = stored_times(sent, now);
        assert_eq!(
            (kept.as_slice(), outcome.repaired.starts),
            (expected, count),
            "{sent:?}"
        );
    }
    let (_, outcome) = stored_times(&[(1, 0, 0)], now);
    assert_eq!(
        outcome.partial_success(&IngestLimits::default()),
        Some((
            0,
            "set the missing start time of 1 span to the end, else the start of the trace, else now".into()
        ))
    );
    // The time of receipt is unknown.
    assert_eq!(stored_times(&[(1, 0, 0)], 0).0, [(1, 0, 0)]);
}

#[test]
fn a_part_without_a_time_gets_a_start_but_no_end() {
    let untimed = |name: &str| Span {
        name: name.into(),
        start_time_unix_nano: 0,
        ..span(1, 2)
    };
    let mut with_zero_end = untimed("op").encode_to_vec();
    model::proto::write_fixed64(&mut with_zero_end, otlp::span_field::END, 0);
    for part in [untimed("").encode_to_vec(), with_zero_end] {
        let kept = Span::decode(&crate::ingest::times::with_start(&part, RECEIVED).unwrap()[..]).unwrap();
        assert_eq!((kept.start_time_unix_nano, kept.end_time_unix_nano), (RECEIVED, 0));
    }
}

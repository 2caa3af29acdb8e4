//! Tests that a scan of whole traces reads its own columns and little else.

use opentelemetry_proto::tonic::trace::v1::Span;
use query::metrics::Intervals;
use query::source::TimeRange;

use crate::fixture::{Fixture, NOW, SECOND, span};

fn minutes() -> Intervals {
    Intervals::range(NOW - SECOND, NOW + 120 * SECOND, 10 * SECOND).unwrap()
}

/// A block of traces with ten spans each, which start within two minutes. One span in 500 has failed.
async fn whole_traces(fixture: &mut Fixture, count: u64) -> Vec<Span> {
    let of = |n: u64| {
        let mut span = span(0, (n % 10) as u8, 0, n / 10 % 100, if n % 500 == 7 { 4 } else { 2 });
        span.trace_id = u128::from(n / 10 + 1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
            .to_be_bytes()
            .to_vec();
        span.start_time_unix_nano += n;
        span
    };
    let spans: Vec<_> = (0..count).map(of).collect();
    fixture.send(&spans);
    fixture.flush().await;
    spans
}

#[tokio::test(flavor = "multi_thread")]
async fn split_traces_of_other_blocks_cost_a_block_nothing() {
    let mut fixture = Fixture::new();
    whole_traces(&mut fixture, 5_000).await;
    let query = "{ kind = server } >> { status = error } | count_over_time() with (exemplars=false)";
    let alone = fixture.measure(query, minutes()).await.1.stats.bytes;
    for part in [span(7, 0, 0, 1, 2), span(7, 1, 0, 1, 4)] {
        fixture.send(&[part]);
        fixture.flush().await;
    }
    let stats = fixture.measure(query, minutes()).await.1.stats;
    assert_eq!(stats.joined, 1);
    assert!(stats.bytes < alone + 2_000, "{} after {alone}", stats.bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn exemplars_are_matching_spans_and_cost_less_than_the_span_ids() {
    let mut fixture = Fixture::new();
    let spans = whole_traces(&mut fixture, 30_000).await;
    // The third run takes the block's aggregates from the cache.
    for _ in 0..3 {
        let (found, answer) = fixture
            .measure("{ status = error } | count_over_time()", minutes())
            .await;
        assert!(answer.stats.bytes < 8 * 30_000, "{}", answer.stats.bytes);
        assert!(!found.series[0].exemplars.is_empty());
        for exemplar in &found.series[0].exemplars {
            let is_it =
                |span: &&Span| span.trace_id == exemplar.trace_id.0 && span.start_time_unix_nano == exemplar.unix_nanos;
            assert!(spans.iter().find(is_it).unwrap().status.is_some());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn durations_beyond_the_longest_trace_read_nothing() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(1, 0, 0, 0, 0), span(1, 1, 0, 2, 0), span(2, 0, 0, 60, 0)]);
    fixture.flush().await;
    for (query, traces) in [
        ("{ traceDuration > 2001ms }", 0),
        ("{ duration > 3s }", 0),
        ("{ traceDuration >= 2001ms }", 1),
    ] {
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        assert_eq!(
            (answer.traces.len(), answer.stats.bytes > 0),
            (traces, traces > 0),
            "{query}"
        );
    }
    fixture.send(&[span(1, 2, 0, 9, 0)]);
    fixture.flush().await;
    assert_eq!(
        fixture.find("{ traceDuration > 5s }").await.len(),
        1,
        "neither part is so long"
    );
}

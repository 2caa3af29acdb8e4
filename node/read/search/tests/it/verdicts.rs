//! Tests the cached verdicts of a query that selects a few spans of large traces.

use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::Budget;
use query::metrics::Intervals;

use crate::fixture::{Fixture, NOW, SECOND, span};

const TRACES: u8 = 20;
const SPANS: u8 = 200;

/// Traces of server spans with distinct names. Each root has failed, and so has one child in the first trace.
async fn flushed() -> Fixture {
    let server = |trace: u8, id: u8| {
        let has_failed = id == 0 || (trace == 1 && id == 1);
        Span {
            kind: 2,
            name: if id == 0 {
                "root".to_owned()
            } else {
                format!("step {trace} {id}")
            },
            ..span(trace, id, 0, 1, u8::from(!has_failed))
        }
    };
    let mut fixture = Fixture::new();
    for trace in 1..=TRACES {
        fixture.send(&Vec::from_iter((0..SPANS).map(|id| server(trace, id))));
    }
    fixture.flush().await;
    fixture
}

async fn count(fixture: &Fixture, filter: &str) -> u64 {
    let minute = Intervals::range(NOW, NOW + 60 * SECOND, 60 * SECOND).unwrap();
    let query = format!("{filter} | count_over_time() with (exemplars=false)");
    let (found, _) = fixture.measure(&query, minute).await;
    let samples = found.series.iter().flat_map(|series| &series.samples);
    samples.map(|(_, value)| *value as u64).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_spans_of_the_traces_take_no_room_in_the_cache() {
    let fixture = flushed().await;
    let caches = fixture.context(Budget::default()).caches;
    count(&fixture, r#"{ name = "root" && span:childCount > 0 }"#).await;
    let before = caches.decoded.kept_bytes();

    assert_eq!(
        count(&fixture, r#"{ name = "root" && span:role = "request" }"#).await,
        20
    );
    let bytes_per_span = (caches.decoded.kept_bytes() - before) / (u64::from(TRACES) * u64::from(SPANS));
    assert!(bytes_per_span < 30, "{bytes_per_span}");
}

#[tokio::test(flavor = "multi_thread")]
async fn later_queries_still_see_the_other_spans() {
    let fixture = flushed().await;
    for (filter, spans) in [
        (r#"{ name = "root" && span:role = "request" }"#, 20),
        (r#"{ name = "root" && span:errorOrigin = "trace" }"#, 19),
        (r#"{ name = "step 1 2" && span:failed = false }"#, 1),
        ("{ span:failed = false }", 3_979),
    ] {
        assert_eq!(count(&fixture, filter).await, spans, "{filter}");
    }
}

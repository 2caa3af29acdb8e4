//! Tests what a query classifies and caches if it selects a few spans of large traces.

use std::sync::Arc;

use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::Budget;
use query::metrics::Intervals;
use search::queries::metrics_query::measure;
use shard::read::cache::{Caches, Pool};

use crate::fixture::{Fixture, NOW, SECOND, metrics_plan, span, text};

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

fn minute() -> Intervals {
    Intervals::range(NOW, NOW + 60 * SECOND, 60 * SECOND).unwrap()
}

/// The bytes of decoded columns, and of the results derived from them.
fn cached_bytes(caches: &Caches) -> u64 {
    caches.pool_usage(Pool::Columns).bytes + caches.pool_usage(Pool::Derived).bytes
}

async fn count(fixture: &Fixture, filter: &str) -> u64 {
    let query = format!("{filter} | count_over_time() with (exemplars=false)");
    let (found, _) = fixture.measure(&query, minute()).await;
    let samples = found.series.iter().flat_map(|series| &series.samples);
    samples.map(|(_, value)| *value as u64).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_spans_of_the_traces_take_no_room_in_the_cache() {
    let fixture = flushed().await;
    let caches = fixture.context(Budget::default()).caches;
    count(&fixture, r#"{ name = "root" && span:childCount > 0 }"#).await;
    let before = cached_bytes(&caches);

    assert_eq!(
        count(&fixture, r#"{ name = "root" && span:role = "request" }"#).await,
        20
    );
    let bytes_per_span = (cached_bytes(&caches) - before) / (u64::from(TRACES) * u64::from(SPANS));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_few_cached_rows_do_not_bring_their_dictionary() {
    const NAME_BYTES: usize = 100;
    let name_of = |id: u8| format!("{id:0NAME_BYTES$}");
    let mut fixture = Fixture::new();
    for trace in 1..=TRACES {
        fixture.send(&Vec::from_iter((0..SPANS).map(|id| Span {
            name: name_of(id),
            ..span(trace, id, 0, 1, 1)
        })));
    }
    fixture.flush().await;
    let caches = fixture.context(Budget::default()).caches;
    let bytes_after = async |id: u8| {
        let query = format!(r#"{{ name = "{}" }} | count_over_time() by (name)"#, name_of(id));
        assert_eq!(fixture.measure(&query, minute()).await.0.series.len(), 1);
        cached_bytes(&caches) as usize
    };

    let with_dictionary = bytes_after(1).await;
    let added = bytes_after(2).await - with_dictionary;
    assert!((1..usize::from(SPANS) * NAME_BYTES / 4).contains(&added), "{added}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_live_traces_with_a_sign_of_a_failure_are_classified() {
    let mut fixture = Fixture::new();
    let server = 2;
    for trace in 1..=TRACES {
        fixture.send(&Vec::from_iter((0..SPANS).map(|id| span(trace, id, 0, 1, server))));
    }
    fixture.send(&[Span {
        attributes: vec![text("http.response.status_code", "503".to_owned())],
        ..span(0, 0, 0, 1, server)
    }]);
    let peak_of = async |filter: &str| {
        let plan = Arc::new(metrics_plan(&format!("{filter} | count_over_time()"), minute()));
        let context = fixture.context(Budget::default());
        measure(&fixture.snapshot().await, &plan, &context, None).await.unwrap();
        context.budget.held_most()
    };

    assert_eq!(count(&fixture, "{ span:failed = true }").await, 1);
    let of_signs = peak_of("{ span:failed = true }").await;
    let of_all = peak_of("{ span:failed = false }").await;
    assert!(3 * of_signs < of_all, "{of_signs} {of_all}");
}

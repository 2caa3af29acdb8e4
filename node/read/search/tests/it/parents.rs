//! Tests conditions on parents and on the presence of attributes, which a block's index can rule out.

use opentelemetry_proto::tonic::trace::v1::Span;
use query::source::TimeRange;

use crate::fixture::{Fixture, span, text};

/// Only the root has the attribute `gate`.
fn root(trace: u8) -> Span {
    Span {
        attributes: vec![text("gate", "north".to_owned())],
        ..span(trace, 0, 0, 0, 2)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_without_an_attribute_is_not_read_for_it() {
    let mut fixture = Fixture::new();
    fixture.send(&[root(1), span(1, 1, 0, 0, 1)]);
    fixture.flush().await;
    for query in [
        "{ span.absent != nil }",
        "{ .absent != nil && span:childCount = 0 }",
        "{ parent.span.absent != nil }",
        "{ parent.span.absent = true }",
        r#"{ parent.span.gate = "south" } < { parent.span:id = span:id }"#,
    ] {
        let answer = fixture.search(query, TimeRange::ALWAYS).await;
        assert_eq!((answer.traces.len(), answer.stats.bytes), (0, 0), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_counts_in_the_same_block_in_another_and_among_live_spans() {
    let mut fixture = Fixture::new();
    fixture.send(&[root(1), span(1, 1, 0, 0, 1), root(2)]);
    fixture.flush().await;
    fixture.send(&[span(2, 1, 0, 0, 1), span(3, 1, 0, 0, 1)]);
    fixture.flush().await;
    fixture.send(&[root(3)]);
    for query in [
        r#"{ parent.span.gate = "north" }"#,
        "{ parent.span.gate != nil }",
        "{ span.gate != nil && span:childCount = 1 }",
        "{ parent.span:name != name }",
        r#"{ parent.span:name = "op-2" && span.gate = nil }"#,
    ] {
        assert_eq!(fixture.find(query).await.len(), 3, "{query}");
    }
}

//! Tests that thinning changes no count when spans lie in two blocks, because they were sent again.

use lifecycle::Host as _;
use opentelemetry_proto::tonic::trace::v1::Span;

use crate::node::{DAY, HOUR, Node, span_of};

/// A hundred traces of one span, every tenth an error.
fn hundred(first: u32, start_seconds: u64) -> Vec<Span> {
    let flavour = |trace: u32| if trace.is_multiple_of(10) { 4 } else { 1 };
    Vec::from_iter((first..first + 100).map(|trace| span_of(trace, 0, start_seconds, flavour(trace))))
}

/// Two blocks of a hundred spans each. The second is so many hours newer, and also has half of the spans of the first.
async fn with_resent_spans(hours: u64) -> Node {
    let mut node = Node::new("retention: 400d, thin_after: 96h, keep: ['{ status = error }'], keep_percent: 0");
    let first = hundred(0, 0);
    node.flush(&first).await;
    node.jump_to(hours * HOUR);
    node.flush(&[&first[..50], &hundred(100, hours * 3_600)].concat()).await;
    node
}

/// Thins what is due, every hour.
async fn thin_until(node: &Node, nanos: u64) {
    while node.elapsed() < nanos {
        node.jump_to(node.elapsed() + HOUR);
        node.host.fixture.find_long_traces().await;
        assert_eq!(node.thinner.plan(&node.host).await, None);
        while node.step().await {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_in_two_blocks_counts_once_before_and_after_thinning() {
    let node = with_resent_spans(27).await;
    assert_eq!(node.counted().await, 200);
    thin_until(&node, 6 * DAY).await;
    assert_eq!(Vec::from_iter(node.stored().await.into_values()), [1; 20]);
    assert_eq!(node.counted().await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_much_newer_copy_does_not_delay_thinning() {
    let node = with_resent_spans(49).await;
    thin_until(&node, 4 * DAY + 3 * HOUR).await;
    let view = node.host.catalog().view();
    let thinned = view.blocks().filter(|record| record.extent.is_thinned);
    assert_eq!((thinned.count(), view.blocks().count()), (1, 2));
}

//! Tests that thinning changes no count when a trace lies in several blocks, because its spans came late or were sent again.

use counts::{Breakdown, MINUTE_NANOS, Plan};
use lifecycle::Host as _;
use opentelemetry_proto::tonic::trace::v1::Span;
use query::budget::Budget;
use query::counting::CountsPlan;

use crate::fixture::NOW;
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

/// The requests of the first hours.
async fn requests(node: &Node) -> u64 {
    let plan = Plan {
        start_minute: ((NOW - NOW % HOUR) / MINUTE_NANOS) as u32,
        step_minutes: 60,
        steps: 4,
        breakdowns: vec![Breakdown::Services],
        ..Plan::everything()
    };
    let fixture = &node.host.fixture;
    let query = CountsPlan { plan, filter: None };
    let context = fixture.context(Budget::default());
    let answer = search::queries::request_counts::answer(&fixture.snapshot().await, &query, &context).await;
    let (counts, stats) = answer.unwrap();
    assert_eq!(stats.missing, Vec::<String>::new());
    counts[Breakdown::Services]
        .series()
        .map(|series| series.total().spans)
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_in_several_blocks_is_one_request_before_and_after_thinning() {
    // Nested server spans are one request, but each counts without its parent. The 27 traces have their three spans in three
    // flushes, in every order.
    let mut node = Node::new("retention: 400d, thin_after: 96h, keep_percent: 0");
    for flush in 0..3 {
        let mut spans = Vec::new();
        for trace in 0..27_u32 {
            let numbers = (0..3).filter(|number| trace / 3_u32.pow(u32::from(*number)) % 3 == flush);
            spans.extend(numbers.map(|number| span_of(trace, number, 0, 2)));
        }
        node.flush(&spans).await;
    }
    assert_eq!(requests(&node).await, 27);
    thin_until(&node, 5 * DAY).await;
    assert_eq!((requests(&node).await, node.stored().await.len()), (27, 0));
}

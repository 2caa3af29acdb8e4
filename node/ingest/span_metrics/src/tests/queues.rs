//! Tests of queues in the service graph, of peers named by a URL, and of parts of spans.

use super::edges::{EDGE, REQUESTS, edge_options, sums};
use super::*;

const WAITS: &str = "traces_service_graph_request_messaging_system_seconds";

fn on_orders(span: Span, links: &[u8]) -> Span {
    Span {
        attributes: vec![("messaging.destination.name", text("orders"))],
        links: links.to_vec(),
        ..span
    }
}

fn edges_of(spans: &[Span]) -> BTreeMap<String, f64> {
    let mut fixture = Fixture::new(edge_options());
    fixture.send(spans, at(2));
    fixture.counters.collect(at(13));
    fixture.counters(REQUESTS, &EDGE, at(28))
}

#[test]
fn linked_spans_meet_at_their_queue_in_any_order_and_shard() {
    let producers = [1, 2].map(|id| on_orders(span(id, 0, "shop", "send", PRODUCER, u64::from(id) * 1000, 500), &[]));
    // No node of the test has seen span 9.
    let consumer = [on_orders(span(3, 0, "mail", "process", CONSUMER, 4000, 5), &[1, 2, 9])];
    for (first, second, later) in [(&producers[..], &consumer[..], 600), (&consumer, &producers, 8)] {
        let mut fixture = Fixture::new(edge_options());
        let mut table = SpanTable::new();
        first.iter().for_each(|span| append(&mut table, span));
        let (mut cache, rows) = (TableCache::default(), 0..table.len() as u32);
        fixture
            .counters
            .count(ShardKey(2), &table, rows, &mut cache, at(5).monotonic, at(5));
        fixture.counters.collect(at(later));
        fixture.send(second, at(later));
        fixture.counters.collect(at(later + 11));
        let expected = [
            ("orders | mail | messaging_system", 3.0),
            ("shop | orders | messaging_system", 2.0),
        ];
        assert_eq!(fixture.counters(REQUESTS, &EDGE, at(later + 30)), by_key(expected));
        assert_eq!(
            sums(&mut fixture, WAITS, at(later + 30)),
            by_key([("orders | mail", 2.5 + 1.5)])
        );
    }
}

#[test]
fn a_consumer_is_never_called_by_the_user() {
    let consumer = |parent| span(3, parent, "mail", "process", CONSUMER, 10, 5);
    let from_orders = by_key([("orders | mail | messaging_system", 1.0)]);
    assert_eq!(edges_of(&[on_orders(consumer(0), &[])]), from_orders);
    assert_eq!(edges_of(&[on_orders(consumer(8), &[1])]), from_orders);
    assert_eq!(edges_of(&[consumer(0)]), by_key([]));
    let mut pull = on_orders(span(3, 0, "mail", "poll", CLIENT, 10, 5), &[1]);
    pull.attributes.push(("messaging.operation.type", text("receive")));
    assert_eq!(edges_of(&[pull]), from_orders);
    let unnamed = Span {
        links: vec![1, 3],
        ..consumer(0)
    };
    assert_eq!(
        edges_of(&[span(1, 0, "shop", "send", PRODUCER, 0, 1), unnamed]),
        by_key([
            ("queue | mail | messaging_system", 1.0),
            ("shop | queue | messaging_system", 1.0)
        ])
    );
}

#[test]
fn a_message_with_a_link_to_its_parent_counts_once() {
    let producer = on_orders(span(1, 0, "shop", "send", PRODUCER, 0, 1), &[]);
    let consumer = on_orders(span(2, 1, "mail", "process", CONSUMER, 10, 5), &[1]);
    assert_eq!(
        edges_of(&[producer, consumer]),
        by_key([("shop | mail | messaging_system", 1.0)])
    );
}

#[test]
fn the_host_of_a_url_names_a_peer() {
    let call = |id, url| Span {
        attributes: vec![("url.full", text(url))],
        ..span(id, 0, "shop", "GET", CLIENT, 0, 1)
    };
    let calls = [
        call(1, "https://bank/a"),
        call(2, "https://me:pin@bank:8443/b"),
        call(3, "http://10.0.0.7/"),
    ];
    assert_eq!(edges_of(&calls), by_key([("shop | bank | virtual_node", 2.0)]));
}

#[test]
fn parts_of_a_span_are_neither_counted_nor_late() {
    let finished = span(1, 0, "shop", "job", SERVER, 0, 900);
    let running = Span {
        duration: -(START / MS).cast_signed(),
        ..finished.clone()
    };
    let addition = Span {
        name: String::new(),
        ..running.clone()
    };
    let mut fixture = Fixture::new(options(&[Processor::SpanMetrics, Processor::ServiceGraphs]));
    fixture.send(&[running, addition, finished], at(2));
    fixture.counters.end();
    assert_eq!(fixture.counters(CALLS, &["span_name"], at(2)), by_key([("job", 1.0)]));
    assert_eq!(
        fixture.counters(REQUESTS, &EDGE[..2], at(2)),
        by_key([("user | shop", 1.0)])
    );
    assert_eq!((fixture.counters.spans(), fixture.counters.late_spans()), (1, 0));
}

//! Tests of the service graph, on the example trace and on spans that arrive at different times.

use std::sync::Arc;

use super::*;

pub(super) const REQUESTS: &str = "traces_service_graph_request_total";
pub(super) const EDGE: [&str; 3] = ["client", "server", "connection_type"];

pub(super) fn edge_options() -> Options {
    options(&[Processor::ServiceGraphs])
}

#[test]
fn every_pair_of_services_has_an_edge() {
    let mut fixture = Fixture::new(edge_options());
    fixture.send(&example_trace(), at(2));
    fixture.counters.collect(at(13));
    let expected = by_key([
        ("shop | bank | virtual_node", 1.0),
        ("shop | mail | messaging_system", 1.0),
        ("shop | stock | -", 1.0),
        ("stock | items | database", 1.0),
        ("user | shop | virtual_node", 1.0),
    ]);
    assert_eq!(fixture.counters(REQUESTS, &EDGE, at(28)), expected);
    let failed = fixture.counters("traces_service_graph_request_failed_total", &EDGE, at(28));
    assert_eq!(failed, by_key([("stock | items | database", 1.0)]));
    assert_eq!(fixture.counters.edges(), 5);
}

/// Sums of a histogram by edge.
pub(super) fn sums(fixture: &mut Fixture, name: &str, now: Now) -> BTreeMap<String, f64> {
    let series = fixture.counters.collect(now);
    let of_name = series.iter().filter(|series| &*series.name == name);
    let sums = of_name.filter_map(|series| match &series.value {
        Value::Histogram(histogram) => Some((key(series, &EDGE[..2]), histogram.sum)),
        _ => None,
    });
    sums.collect()
}

#[test]
fn an_edge_has_client_and_server_durations() {
    let mut fixture = Fixture::new(edge_options());
    fixture.send(&example_trace(), at(2));
    fixture.counters.collect(at(13));
    let server = sums(&mut fixture, "traces_service_graph_request_server_seconds", at(28));
    let expected = [
        ("shop | bank", 0.0),
        ("shop | mail", 0.005),
        ("shop | stock", 0.03),
        ("stock | items", 0.01),
        ("user | shop", 0.1),
    ];
    assert_eq!(server, by_key(expected));
    let client = sums(&mut fixture, "traces_service_graph_request_client_seconds", at(28));
    let expected = [
        ("shop | bank", 0.02),
        ("shop | mail", 0.002),
        ("shop | stock", 0.04),
        ("stock | items", 0.01),
        ("user | shop", 0.0),
    ];
    assert_eq!(client, by_key(expected));
}

#[test]
fn messaging_latency_is_the_time_between_producer_and_consumer() {
    let mut options = edge_options();
    options
        .generator
        .service_graphs
        .enable_messaging_system_latency_histogram = true;
    let mut fixture = Fixture::new(options);
    fixture.send(&example_trace(), at(2));
    fixture.counters.end();
    let waited = sums(
        &mut fixture,
        "traces_service_graph_request_messaging_system_seconds",
        at(2),
    );
    assert_eq!(waited, by_key([("shop | mail", 1.0)]));
}

#[test]
fn virtual_node_labels_survive_option_changes() {
    let mut options = edge_options();
    options.generator.service_graphs.enable_virtual_node_label = true;
    let mut fixture = Fixture::new(options.clone());
    fixture.send(&example_trace(), at(2));
    for second in 3..14 {
        options.generator.late_max = Period::secs(3600 + second);
        fixture.counters.set_options(options.clone(), at(second));
        fixture.counters.collect(at(second));
    }
    let nodes = fixture.counters(REQUESTS, &["client", "server", "virtual_node"], at(30));
    assert_eq!(
        (nodes["user | shop | client"], nodes["shop | bank | server"]),
        (1.0, 1.0)
    );
    assert_eq!(nodes.len(), 5, "{nodes:?}");
}

#[test]
fn each_consumer_of_a_message_is_an_edge() {
    let mut fixture = Fixture::new(edge_options());
    let mut spans = vec![span(1, 9, "shop", "publish", PRODUCER, 0, 1)];
    spans.extend((2..5).map(|id| span(id, 1, "mail", "consume", CONSUMER, 0, 1)));
    fixture.send(&spans, at(1));
    fixture.counters.end();
    assert_eq!(
        fixture.counters(REQUESTS, &EDGE[..2], at(1)),
        by_key([("shop | mail", 3.0)])
    );
}

#[test]
fn spans_are_paired_within_the_wait_unless_the_leader_changes() {
    let client = span(1, 9, "shop", "GET stock", CLIENT, 0, 1);
    let server = span(2, 1, "stock", "GET", SERVER, 0, 1);
    for (seconds, loses_leadership, edges) in [(9, false, 1), (11, false, 0), (9, true, 0)] {
        for (first, second) in [(&client, &server), (&server, &client)] {
            let mut fixture = Fixture::new(edge_options());
            fixture.send(std::slice::from_ref(first), at(1));
            if loses_leadership {
                fixture.counters.on_leadership_lost(SHARD, at(1));
            }
            fixture.send(std::slice::from_ref(second), at(1 + seconds));
            fixture.counters.collect(at(60));
            assert_eq!(fixture.counters.edges(), edges, "{seconds} s apart");
        }
    }
}

/// For any kinds and either order of arrival: gateways and proxies often have a single span.
#[test]
fn every_parent_and_child_of_different_services_are_an_edge() {
    for kinds in 0..36 {
        let parent = span(1, 9, "gateway", "a", kinds / 6, 0, 3);
        let child = span(2, 1, "orders", "b", kinds % 6, 0, 2);
        for both in [[&parent, &child], [&child, &parent]] {
            let mut fixture = Fixture::new(edge_options());
            for (second, one) in [1, 5].into_iter().zip(both) {
                fixture.send(std::slice::from_ref(one), at(second));
                fixture.counters.collect(at(second));
            }
            let mut edges = fixture.counters(REQUESTS, &EDGE[..2], at(60));
            // A child that is a producer has no consumer of its own.
            assert_eq!(edges.remove("orders | queue").is_some(), child.kind == PRODUCER);
            assert_eq!(edges, by_key([("gateway | orders", 1.0)]), "kinds {kinds}");
            for (name, seconds) in [("client", 0.003), ("server", 0.002)] {
                let name = format!("traces_service_graph_request_{name}_seconds");
                assert_eq!(sums(&mut fixture, &name, at(60))["gateway | orders"], seconds);
            }
        }
        let own = [&parent, &child].map(|one| Span {
            service: "shop",
            ..one.clone()
        });
        let mut fixture = Fixture::new(edge_options());
        fixture.send(&own, at(1));
        fixture.counters.collect(at(60));
        let is_call = [CLIENT, PRODUCER].contains(&parent.kind) && [SERVER, CONSUMER].contains(&child.kind);
        let to_queue = u64::from(parent.kind == PRODUCER && !is_call) + u64::from(child.kind == PRODUCER);
        assert_eq!(
            fixture.counters.edges(),
            u64::from(is_call) + to_queue,
            "kinds {kinds} in one service"
        );
    }
}

#[test]
fn a_gateway_with_one_span_is_not_a_virtual_node() {
    let mut fixture = Fixture::new(edge_options());
    let call = Span {
        attributes: vec![("peer.service", text("gw.example"))],
        ..span(1, 9, "shop", "GET", CLIENT, 0, 3)
    };
    let spans = [
        call,
        span(2, 1, "gateway", "proxy", CLIENT, 0, 2),
        span(3, 2, "orders", "GET /orders", SERVER, 0, 1),
    ];
    fixture.send(&spans, at(1));
    fixture.counters.collect(at(12));
    let expected = by_key([("gateway | orders | -", 1.0), ("shop | gateway | -", 1.0)]);
    assert_eq!(fixture.counters(REQUESTS, &EDGE, at(27)), expected);
}

/// With `loses_leadership`, another node takes over the shard right after the spans arrive.
#[test]
fn a_database_is_named_by_its_service_if_it_sends_spans() {
    let call = |id| Span {
        attributes: vec![("db.name", text("stock")), ("db.system", text("postgresql"))],
        ..span(id, 9, "orders", "SELECT", CLIENT, 0, 3)
    };
    let query = span(2, 1, "database", "SELECT", SERVER, 0, 1);
    let by_name = "orders | stock | database";
    let by_service = "orders | database | -";
    for (spans, loses_leadership, expected) in [
        (vec![call(1)], false, by_key([(by_name, 1.0)])),
        (vec![call(1)], true, by_key([(by_name, 1.0)])),
        (vec![call(1), query.clone()], false, by_key([(by_service, 1.0)])),
        (vec![query, call(1), call(3)], true, by_key([(by_service, 1.0)])),
    ] {
        let mut fixture = Fixture::new(edge_options());
        fixture.send(&spans, at(1));
        if loses_leadership {
            fixture.counters.on_leadership_lost(SHARD, at(1));
        }
        fixture.counters.collect(at(12));
        assert_eq!(
            fixture.counters(REQUESTS, &EDGE, at(27)),
            expected,
            "{loses_leadership}"
        );
    }
}

#[test]
fn a_peer_is_named_by_current_and_former_conventions_unless_attributes_are_configured() {
    let call = |id, key, value| Span {
        attributes: vec![(key, text(value))],
        ..span(id, 9, "shop", "GET", CLIENT, 0, 3)
    };
    let spans = [
        call(1, "net.peer.name", "cart"),
        call(2, "server.address", "cart:7070"),
        call(3, "server.address", "10.0.0.7"),
    ];
    let configured = settings_of("processors: [service-graphs], service_graphs: {peer_attributes: [peer.service]}");
    for (options, expected) in [
        (edge_options(), &[("shop | cart | virtual_node", 2.0)][..]),
        (configured, &[]),
    ] {
        let mut fixture = Fixture::new(options);
        fixture.send(&spans, at(1));
        fixture.counters.collect(at(12));
        let found = fixture.counters(REQUESTS, &EDGE, at(27));
        assert_eq!(
            Vec::from_iter(found.iter().map(|(edge, count)| (&**edge, *count))),
            expected
        );
    }
}

#[test]
fn peer_attributes_are_read_from_the_span_and_not_the_resource() {
    let mut fixture = Fixture::new(settings_of(
        "processors: [service-graphs], service_graphs: {peer_attributes: [service.name]}",
    ));
    let spans = [
        span(1, 9, "shop", "GET", CLIENT, 0, 1),
        span(2, 0, "shop", "GET", SERVER, 0, 1),
    ];
    fixture.send(&spans, at(1));
    fixture.counters.collect(at(12));
    let expected = by_key([("user | shop | virtual_node", 1.0)]);
    assert_eq!(fixture.counters(REQUESTS, &EDGE, at(27)), expected);
}

#[test]
fn an_edge_has_the_larger_weight_of_its_spans() {
    let mut fixture = Fixture::new(edge_options());
    let client = Span {
        trace_state: "ot=th:8",
        ..span(1, 9, "shop", "GET stock", CLIENT, 0, 1)
    };
    let server = Span {
        trace_state: "ot=th:c",
        ..span(2, 1, "stock", "GET", SERVER, 0, 1)
    };
    fixture.send(&[client, server], at(1));
    fixture.counters.end();
    assert_eq!(
        fixture.counters(REQUESTS, &EDGE[..2], at(1)),
        by_key([("shop | stock", 4.0)])
    );
}

/// The gauge must stay correct beyond `stale_after`, although cached edges skip the label set lookup.
#[test]
fn edges_and_hosts_in_overflow_are_reported() {
    let mut options = options(&[Processor::ServiceGraphs, Processor::HostInfo]);
    options.generator.label_sets_max = 1;
    options.generator.stale_after = Period::secs(60);
    options.generator.host_info.host_identifiers = vec!["service.name".to_owned()];
    let mut fixture = Fixture::new(options);
    let roots = ["shop", "stock", "mail"].map(|service| span(1, 0, service, "a", SERVER, 0, 1));
    for seconds in (0..200).step_by(20) {
        fixture.send(&roots, at(seconds));
        let gauge = fixture.counters("traces_spanmetrics_overflow_label_sets", &["service"], at(seconds));
        assert_eq!(gauge, by_key([("-", 2.0), ("user", 2.0)]), "{seconds} s");
        assert_eq!(fixture.counters.overflowed(), 4);
    }
}

#[test]
fn edges_have_the_dimensions_of_both_endpoints() {
    for (prefix, labels, expected) in [
        (true, ["client_zone", "server_zone"], "a | b"),
        (false, ["zone", "server_zone"], "b | -"),
    ] {
        let options = settings_of(&format!(
            "processors: [service-graphs], service_graphs: {{dimensions: [zone], enable_client_server_prefix: {prefix}}}"
        ));
        let mut fixture = Fixture::new(options);
        let in_zone = |zone, span| Span {
            attributes: vec![("zone", text(zone))],
            ..span
        };
        let client = in_zone("a", span(1, 9, "shop", "GET stock", CLIENT, 0, 1));
        let server = in_zone("b", span(2, 1, "stock", "GET", SERVER, 0, 1));
        fixture.send(&[client, server], at(1));
        fixture.counters.end();
        assert_eq!(fixture.counters(REQUESTS, &labels, at(1)), by_key([(expected, 1.0)]));
    }
}

#[test]
fn pending_edges_are_dropped_when_the_dimensions_change() {
    let with = |dimension: &str| {
        settings_of(&format!(
            "processors: [service-graphs], service_graphs: {{dimensions: [{dimension}], enable_client_server_prefix: true}}"
        ))
    };
    let client = Span {
        attributes: vec![("zone", text("a"))],
        ..span(1, 9, "shop", "GET stock", CLIENT, 0, 1)
    };
    let server = span(2, 1, "stock", "GET", SERVER, 0, 1);
    for (dimension, edges) in [("zone", 1), ("region", 0)] {
        let mut fixture = Fixture::new(with("zone"));
        fixture.send(std::slice::from_ref(&client), at(1));
        fixture.counters.set_options(with(dimension), at(1));
        fixture.send(std::slice::from_ref(&server), at(1));
        fixture.counters.collect(at(1));
        assert_eq!(fixture.counters.edges(), edges, "{dimension}");
    }
}

#[test]
fn a_pending_edge_keeps_its_endpoint_while_slots_are_reused() {
    let options = settings_of(
        "processors: [service-graphs], service_graphs: {dimensions: [zone], enable_client_server_prefix: true}",
    );
    let mut fixture = Fixture::new(options);
    let in_zone = |zone: u8, span| Span {
        attributes: vec![("zone", text(&zone.to_string()))],
        ..span
    };
    for second in 0..100 {
        let mut spans = vec![in_zone(second, span(second + 1, 250, "shop", "GET", CLIENT, 0, 1))];
        if let Some(earlier) = second.checked_sub(5) {
            spans.push(in_zone(
                earlier,
                span(earlier + 101, earlier + 1, "stock", "GET", SERVER, 0, 1),
            ));
        }
        fixture.send(&spans, at(second.into()));
    }
    let edges = fixture.counters(REQUESTS, &["client_zone", "server_zone"], at(100));
    let mut expected: Vec<String> = (0..95).map(|zone| format!("{zone} | {zone}")).collect();
    expected.sort();
    assert_eq!(edges.into_keys().collect::<Vec<_>>(), expected);
}

#[test]
fn pending_edges_are_freed_when_the_service_graph_is_disabled() {
    let memory = Memory::new(usize::MAX);
    let counters = TenantCounters::new(edge_options(), Arc::clone(&memory));
    let mut fixture = Fixture { counters };
    fixture.send(&[span(1, 9, "shop", "GET stock", CLIENT, 0, 1)], at(1));
    fixture.counters.collect(at(1));
    assert_ne!(memory.bytes(), 0);
    fixture.counters.set_options(span_options(), at(1));
    assert_eq!(memory.bytes(), 0);
}

#[test]
fn an_edge_is_dropped_if_one_of_its_spans_is_filtered() {
    let policy = "exclude: {attributes: [{key: name, value: GET stock}]}";
    let options = settings_of(&format!(
        "processors: [service-graphs], service_graphs: {{filter_policies: [{{{policy}}}]}}"
    ));
    let mut fixture = Fixture::new(options);
    fixture.send(&example_trace(), at(2));
    fixture.counters.collect(at(60));
    assert_eq!(fixture.counters.edges(), 4);
}

//! Tests client and server spans that share a span id, as Zipkin's instrumentation sends them. The trees must be the
//! same wherever the spans are stored.

use opentelemetry_proto::tonic::trace::v1::Span;
use query::SearchRequest;
use query::source::TimeRange;

use crate::fixture::{Fixture, NOW};
use crate::golden_blocks::with_golden_block;

/// Trace, id, parent, start, kind, name. The golden block file has the same spans.
const SPANS: [(u8, u8, u8, u64, i32, &str); 15] = [
    // As Zipkin's instrumentation sends it.
    (1, 1, 0, 10, 2, "front"),
    (1, 2, 1, 20, 3, "call"),
    (1, 2, 1, 25, 2, "serve"),
    (1, 3, 2, 30, 3, "query"),
    // Without parents, and with a server whose clock is behind.
    (2, 2, 0, 20, 3, "call"),
    (2, 2, 0, 15, 2, "serve"),
    (2, 3, 2, 16, 3, "query"),
    // The server span lacks the client's parent id.
    (3, 1, 0, 10, 2, "front"),
    (3, 2, 1, 20, 3, "call"),
    (3, 2, 0, 25, 2, "serve"),
    (3, 3, 2, 30, 3, "query"),
    // Client and server have distinct ids.
    (4, 1, 0, 10, 2, "front"),
    (4, 2, 1, 20, 3, "call"),
    (4, 3, 2, 25, 2, "serve"),
    (4, 4, 3, 30, 3, "query"),
];

/// Queries and their matches, as `trace(root name) span names`.
const QUERIES: [(&str, &str); 11] = [
    (
        "{ kind = client } > { kind = server }",
        "1(front) serve, 2(call) serve, 3(front) serve, 4(front) serve",
    ),
    (
        "{ kind = server } > { name = \"query\" }",
        "1(front) query, 2(call) query, 3(front) query, 4(front) query",
    ),
    ("{ kind = client } > { name = \"query\" }", ""),
    (
        "{ name = \"call\" } >> { name = \"query\" }",
        "1(front) query, 2(call) query, 3(front) query, 4(front) query",
    ),
    ("{ kind = client } ~ { kind = server }", ""),
    (
        "{ nestedSetParent < 0 }",
        "1(front) front, 2(call) call, 3(front) front, 4(front) front",
    ),
    (
        "{ kind = server && nestedSetParent > 0 }",
        "1(front) serve, 2(call) serve, 3(front) serve, 4(front) serve",
    ),
    ("{ rootName = \"call\" }", "2(call) serve query call"),
    (
        "{ span:childCount = 1 && kind = client }",
        "1(front) call, 2(call) call, 3(front) call, 4(front) call",
    ),
    (
        "{ parent.span:name = \"serve\" }",
        "1(front) query, 2(call) query, 3(front) query, 4(front) query",
    ),
    // Queries see the ids as they were sent.
    (
        "{ span:parentID = \"0000000000000001\" }",
        "1(front) call serve, 3(front) call, 4(front) call",
    ),
];

fn spans() -> Vec<Span> {
    let id = |n: u8| vec![0, 0, 0, 0, 0, 0, 0, n];
    let span = |(trace, span, parent, start, kind, name): &(u8, u8, u8, u64, i32, &str)| Span {
        trace_id: vec![*trace; 16],
        span_id: id(*span),
        parent_span_id: if *parent == 0 { Vec::new() } else { id(*parent) },
        name: (*name).to_owned(),
        kind: *kind,
        start_time_unix_nano: NOW + start,
        end_time_unix_nano: NOW + start + 5,
        ..Span::default()
    };
    SPANS.iter().map(span).collect()
}

async fn check(fixture: &Fixture, place: &str) {
    for (query, expected) in QUERIES {
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 10,
            spans_per_spanset: 0,
            after: None,
        };
        let mut found = fixture.search_with(query, request, None).await.traces;
        found.sort_by_key(|trace| trace.trace_id);
        let found: Vec<String> = found
            .iter()
            .map(|trace| {
                let root = trace.root.as_ref().map_or("-", |root| &root.name);
                let names = trace.spansets[0].spans.iter().map(|span| span.name.as_str());
                format!(
                    "{}({root}) {}",
                    trace.trace_id.0[0],
                    names.collect::<Vec<_>>().join(" ")
                )
            })
            .collect();
        assert_eq!(found.join(", "), expected, "{place}: {query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trees_are_the_same_wherever_client_and_server_spans_are_stored() {
    let mut fixture = Fixture::new();
    fixture.send(&spans());
    check(&fixture, "live").await;
    fixture.flush().await;
    check(&fixture, "in a block").await;
    let is_of = |kinds: &[i32]| {
        let of_kind = spans().into_iter().filter(|span| kinds.contains(&span.kind));
        of_kind.collect::<Vec<_>>()
    };
    for (first, second) in [(3, 2), (2, 3)] {
        let mut fixture = Fixture::new();
        fixture.send(&is_of(&[first]));
        fixture.flush().await;
        fixture.send(&is_of(&[second]));
        check(&fixture, "one side in a block, the other live").await;
        fixture.flush().await;
        check(&fixture, "in two blocks").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_of_the_earlier_format_give_the_same_results() {
    let fixture = with_golden_block("shared-ids", 4).await;
    check(&fixture, "in a block of the earlier format").await;
}

//! Tests all-zero ids, which some exporters send for "none": a span with such a parent id is a root, and a link with
//! such an id has no target, wherever they are stored.

use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use prost::Message as _;
use wire::assemble::TraceAssembler;
use wire::frame::Blob;

use crate::fixture::{Fixture, span};

/// Queries, and the names of the spans that they match.
const QUERIES: [(&str, &str); 7] = [
    ("{ nestedSetParent < 0 }", "root"),
    ("{ span:parentID != nil }", "child"),
    ("{ span:parentID = \"0000000000000000\" }", ""),
    ("{ rootName = \"root\" }", "root child"),
    ("{ nestedSetParent < 0 } > { }", "child"),
    ("{ link:traceID != nil }", "child"),
    ("{ link:spanID != nil }", "child"),
];

fn link(byte: u8) -> Vec<Link> {
    vec![Link {
        trace_id: vec![byte; 16],
        span_id: vec![byte; 8],
        ..Link::default()
    }]
}

async fn check(fixture: &Fixture, place: &str) {
    for (query, expected) in QUERIES {
        let found = fixture.find(query).await;
        let spans = found.iter().flat_map(|trace| &trace.spansets[0].spans);
        let names: Vec<&str> = spans.map(|span| span.name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{place}: {query}");
    }
    let mut answer = TraceAssembler::for_answer(usize::MAX);
    for stored in fixture.trace(1).await {
        answer
            .push(Blob::default(), Blob::default(), &stored.encode_to_vec())
            .unwrap();
    }
    let answer = TracesData::decode(&answer.finish().bytes[..]).unwrap();
    let spans = &answer.resource_spans[0].scope_spans[0].spans;
    let parents: Vec<&[u8]> = spans.iter().map(|span| &span.parent_span_id[..]).collect();
    assert_eq!(parents, [&[][..], &[1; 8]], "{place}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_id_of_zeros_is_no_parent_live_and_in_blocks() {
    let root = Span {
        name: "root".to_owned(),
        parent_span_id: vec![0; 8],
        links: link(0),
        ..span(1, 0, 0, 0, 0)
    };
    let child = Span {
        name: "child".to_owned(),
        links: link(7),
        ..span(1, 1, 0, 1, 0)
    };
    let mut fixture = Fixture::new();
    fixture.send(&[root.clone(), child.clone()]);
    check(&fixture, "live").await;
    fixture.flush().await;
    check(&fixture, "in a block").await;

    let mut fixture = Fixture::new();
    fixture.send(&[root]);
    fixture.flush().await;
    fixture.send(&[child]);
    check(&fixture, "the root in a block, the child live").await;
    fixture.flush().await;
    check(&fixture, "in two blocks").await;
}

//! Tests of `query::answer`.

use model::SpanId;
use model::TraceId;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TopTraces, TraceMatch};
use query::value::Static;
use std::collections::BTreeMap;

fn find(start: u64, spans: &[(u64, u8)], label: &str) -> TraceMatch {
    let span = |(start, id): &(u64, u8)| SpanMatch {
        span_id: SpanId([*id; 8]),
        name: String::new(),
        start_unix_nanos: *start,
        duration_nanos: 1,
        attributes: Vec::new(),
    };
    TraceMatch {
        trace_id: TraceId([1; 16]),
        start_unix_nanos: start,
        duration_nanos: 10,
        root: Some(Root {
            service: start.to_string(),
            name: String::new(),
        }),
        spansets: vec![SpansetMatch {
            matched: spans.len() as u32,
            spans: spans.iter().map(span).collect(),
            attributes: vec![(label.to_owned(), Static::Int(2))],
        }],
        services: BTreeMap::from([(
            "cart".to_owned(),
            ServiceStats {
                span_count: 3,
                error_count: 1,
            },
        )]),
    }
}

#[test]
fn a_trace_of_two_tenants_has_the_spans_of_both() {
    let mut top = TopTraces::new(5);
    top.push_of_other_tenant(find(100, &[(100, 1), (105, 2)], "by(kind)"), 3);
    top.push_of_other_tenant(find(95, &[(95, 3), (101, 4)], "by(kind)"), 3);
    let found = top.into_vec();
    assert_eq!(found.len(), 1);
    let ids: Vec<u8> = found[0].spansets[0]
        .spans
        .iter()
        .map(|span| span.span_id.0[0])
        .collect();
    assert_eq!((found[0].spansets[0].matched, ids), (4, vec![3, 1, 4]));
    assert_eq!((found[0].start_unix_nanos, found[0].duration_nanos), (95, 15));
    assert_eq!(found[0].root.as_ref().unwrap().service, "95");
    assert_eq!(found[0].services["cart"].span_count, 6);
}

#[test]
fn aggregates_of_two_tenants_stay_separate() {
    let mut one = find(100, &[(100, 1)], "count()");
    one.unite(find(100, &[(100, 2)], "count()"), 0);
    assert_eq!(one.spansets.len(), 2);
}

//! Tests of query limits, cancellation, and the merging of search results.

use query::answer::{Place, ServiceStats, TopTraces, TraceMatch};
use query::budget::{Budget, Limits};
use query::limits::LEFT_OUT_MAX;
use query::source::TimeRange;
use query::{ChunkFinds, Kind, Result, SearchPlan, SearchRequest, search_chunk};

use crate::chunk::MemoryChunk;
use crate::spans::{Span, trace_id};

/// One trace of `n` spans, each the child of the one before.
fn chain(n: u8) -> Vec<Span> {
    (1..=n)
        .map(|id| Span {
            id,
            parent: id - 1,
            start: 1000 + u64::from(id),
            ..Span::default()
        })
        .collect()
}

fn request(limit: usize) -> SearchRequest {
    SearchRequest {
        window: TimeRange::ALWAYS,
        limit,
        spans_per_spanset: 3,
        after: None,
    }
}

fn search(text: &str, spans: Vec<Span>, budget: &Budget) -> Result<ChunkFinds> {
    let plan = SearchPlan::new(&query::parse(text)?, request(20))?;
    search_chunk(&plan, &MemoryChunk::preorder(spans), &|_| false, None, budget)
}

#[test]
fn a_cancelled_query_stops() {
    let budget = Budget::default();
    budget.cancel();
    let error = search("{ name = \"op\" }", chain(3), &budget).unwrap_err();
    assert_eq!(error.kind(), Kind::Cancelled);
}

#[test]
fn scanned_spans_are_bounded() {
    let of = |spans_max: u64| {
        let budget = Budget::new(Limits {
            spans_max,
            ..Limits::default()
        });
        search("{ name = \"op\" }", chain(9), &budget).map(|finds| finds.traces.len())
    };
    assert_eq!(of(10).unwrap(), 1);
    assert_eq!(of(9).unwrap(), 1);
    let error = of(8).unwrap_err();
    assert_eq!(error.kind(), Kind::TooExpensive);
    assert!(error.to_string().starts_with("query exceeds query_spans_max: 8 spans"));
}

/// The numbers of the matching traces, and of those that were left out.
fn with_join_steps(text: &str, spans: Vec<Span>, join_steps_max: u64) -> Result<(Vec<u8>, Vec<u8>)> {
    let budget = Budget::new(Limits {
        join_steps_max,
        ..Limits::default()
    });
    let finds = search(text, spans, &budget)?;
    let left_out = budget.take_left_out();
    assert!(
        budget.take_left_out().is_empty(),
        "each left-out trace is reported once"
    );
    Ok((
        finds.traces.iter().map(|found| found.trace_id.0[15]).collect(),
        left_out.iter().map(|id| id.0[15]).collect(),
    ))
}

#[test]
fn a_trace_over_the_join_step_limit_is_left_out_and_the_others_are_returned() {
    let small = chain(3).into_iter().map(|span| Span { trace: 2, ..span });
    let spans: Vec<Span> = chain(10).into_iter().chain(small).collect();
    let of = |join_steps_max| with_join_steps("{ } >> { } >> { }", spans.clone(), join_steps_max).unwrap();
    assert_eq!(of(21), (vec![1, 2], vec![]));
    assert_eq!(of(20), (vec![1, 2], vec![]));
    assert_eq!(of(19), (vec![2], vec![1]));
    assert_eq!(of(5), (vec![], vec![1, 2]));
}

#[test]
fn the_number_of_left_out_traces_is_bounded() {
    let of = |traces: u64| {
        let pair = |trace| chain(2).into_iter().map(move |span| Span { trace, ..span });
        let spans = (1..=traces as u8).flat_map(pair).collect();
        with_join_steps("{ } >> { }", spans, 1).map(|(_, left_out)| left_out.len() as u64)
    };
    assert_eq!(of(LEFT_OUT_MAX - 1).unwrap(), LEFT_OUT_MAX - 1);
    assert_eq!(of(LEFT_OUT_MAX).unwrap(), LEFT_OUT_MAX);
    let error = of(LEFT_OUT_MAX + 1).unwrap_err();
    assert_eq!(error.kind(), Kind::TooExpensive);
    assert!(
        error.to_string().starts_with("query exceeds query_join_steps_max: 1 "),
        "{error}"
    );
}

#[test]
fn answers_are_bounded() {
    let finds = search("{ }", chain(9), &Budget::default()).unwrap();
    assert_eq!(finds.traces[0].spansets[0].matched, 9);
    assert_eq!(finds.traces[0].spansets[0].spans.len(), 3);
    let budget = Budget::new(Limits {
        memory_max: 100,
        ..Limits::default()
    });
    assert_eq!(search("{ }", chain(9), &budget).unwrap_err().kind(), Kind::TooExpensive);
}

#[test]
fn requests_out_of_bounds_are_refused() {
    let query = query::parse("{ }").unwrap();
    let refused = |request| SearchPlan::new(&query, request).unwrap_err().to_string();
    assert_eq!(refused(request(0)), "limit: must be at least 1");
    let window = TimeRange {
        start_unix_nanos: 2,
        end_unix_nanos: 1,
    };
    assert_eq!(
        refused(SearchRequest { window, ..request(1) }),
        "end: must not be before start"
    );
}

#[test]
fn a_required_trace_id_is_detected() {
    let only = |text: &str| {
        SearchPlan::new(&query::parse(text).unwrap(), request(1))
            .unwrap()
            .only_trace()
    };
    let id = trace_id(7);
    assert_eq!(
        only(&format!("{{ trace:id = \"{id}\" && name = \"x\" }} | count() > 1")),
        Some(id)
    );
    assert_eq!(only(&format!("{{ trace:id = \"{id}\" || name = \"x\" }}")), None);
    assert_eq!(only(&format!("{{ trace:id = \"{id}\" }} || {{ name = \"x\" }}")), None);
}

fn found(n: u8, start_unix_nanos: u64) -> TraceMatch {
    TraceMatch {
        trace_id: trace_id(n),
        start_unix_nanos,
        duration_nanos: u64::from(n),
        root: None,
        spansets: Vec::new(),
        services: [(
            "a".to_owned(),
            ServiceStats {
                span_count: u32::from(n),
                error_count: 1,
            },
        )]
        .into(),
    }
}

#[test]
fn the_newest_traces_are_kept_in_any_push_order() {
    let of = |order: &[(u8, u64)]| {
        let mut top = TopTraces::new(2);
        for (n, start) in order {
            top.push(found(*n, *start));
        }
        assert_eq!(top.floor(), Some(Place::new(7, trace_id(2))));
        top.into_vec().iter().map(|t| t.trace_id.0[15]).collect::<Vec<_>>()
    };
    // Ties are broken by trace id.
    assert_eq!(of(&[(1, 5), (2, 7), (3, 7), (4, 9)]), [4, 2]);
    assert_eq!(of(&[(4, 9), (3, 7), (2, 7), (1, 5)]), [4, 2]);
    let mut few = TopTraces::new(2);
    assert!(few.push(found(1, 5)));
    assert_eq!(few.floor(), None);
}

#[test]
fn two_matches_of_one_trace_are_merged() {
    let mut top = TopTraces::new(2);
    top.push(found(1, 5));
    let mut other = found(1, 3);
    other.duration_nanos = 9;
    other.services.insert(
        "b".to_owned(),
        ServiceStats {
            span_count: 2,
            error_count: 0,
        },
    );
    top.push(other);
    let all = top.into_vec();
    assert_eq!(all.len(), 1);
    assert_eq!(
        (all[0].start_unix_nanos, all[0].duration_nanos, all[0].services.len()),
        (3, 9, 2)
    );
}

#[test]
fn results_are_charged_by_their_texts_while_they_are_built() {
    let long = |span: Span| Span {
        name: "n".repeat(5_000),
        attributes: vec![("text".to_owned(), model::Value::String("t".repeat(2_000)))],
        ..span
    };
    let spans = || Vec::from_iter(chain(100).into_iter().map(long));
    let found = search("{ } | select(.text)", spans(), &Budget::default()).unwrap();
    assert!(found.held_bytes > 3 * 7_000, "{}", found.held_bytes);

    let label = format!("{{ }} | by(span:id) | by(.{})", "k".repeat(10_000));
    let budget = Budget::new(Limits {
        memory_max: 200_000,
        ..Limits::default()
    });
    let refusal = search(&label, spans(), &budget).unwrap_err();
    assert!(refusal.to_string().contains("query_memory_max"), "{refusal}");
    assert!(
        budget.held_most() > 150_000,
        "the spansets before the refusal are charged"
    );
}

#[test]
fn an_empty_filter_counts_its_spans() {
    use query::metrics::{Intervals, MetricsPlan, MetricsRequest, metrics_chunk};
    let limited = || {
        Budget::new(Limits {
            spans_max: 9,
            ..Limits::default()
        })
    };
    let request = MetricsRequest {
        intervals: Intervals::instant(1, 1_000_000_000).unwrap(),
        exemplars: 0,
    };
    let plan = MetricsPlan::new(&query::parse("{ } | rate() by (name)").unwrap(), request).unwrap();
    let measured = metrics_chunk(&plan, &MemoryChunk::preorder(chain(10)), None, &limited());
    let searched = search("{ } | count() > 99", chain(10), &limited());
    for refusal in [measured.unwrap_err(), searched.unwrap_err()] {
        assert!(refusal.to_string().contains("query_spans_max"), "{refusal}");
    }
}

//! Tests the invariants of pruning for arbitrary spans.

use std::collections::BTreeMap;

use proptest::prelude::*;
use test_spans::tempo::{self, MILLI, START, failed, text, with};

use super::patterns::PATTERNS_MAX;
use super::*;

fn pruning(group_by: &str, spans_min: i64, parent_levels: i64) -> Pruning {
    Pruning::new(Some(group_by), Some(spans_min), Some(parent_levels)).unwrap()
}

/// A span that lasts `millis` and starts at `id` milliseconds.
fn lasting(id: u8, parent: u8, name: &str, millis: u64) -> Span {
    tempo::span(id, parent, name, id.into(), u64::from(id) + millis)
}

fn trace(spans: Vec<Span>) -> Trace {
    tempo::trace(&[("shop", spans)])
}

fn attribute<'a>(span: &'a Span, name: &str) -> Option<&'a Value> {
    let pair = span.attributes.iter().find(|pair| pair.key == name)?;
    pair.value.as_ref()?.value.as_ref()
}

fn count(span: &Span) -> Option<i64> {
    match attribute(span, "aggregation.span_count") {
        Some(Value::IntValue(count)) => Some(*count),
        _ => None,
    }
}

/// The tree as text: names, how many spans a summary stands for, children in brackets.
fn render(trace: &Trace) -> String {
    let mut below: BTreeMap<&[u8], Vec<&Span>> = BTreeMap::new();
    for span in spans(trace) {
        below.entry(&span.parent_span_id).or_default().push(span);
    }
    fn render_children(of: &[u8], below: &BTreeMap<&[u8], Vec<&Span>>) -> String {
        let spans = below.get(of).map(Vec::as_slice).unwrap_or_default();
        let mut rendered: Vec<String> = spans
            .iter()
            .map(|span| {
                let error = if span.status.as_ref().is_some_and(|status| status.code == 2) {
                    "!"
                } else {
                    ""
                };
                let times = count(span).map_or(String::new(), |count| format!(" x{count}"));
                match render_children(&span.span_id, below) {
                    inner if inner.is_empty() => format!("{}{error}{times}", span.name),
                    inner => format!("{}{error}{times}({inner})", span.name),
                }
            })
            .collect();
        rendered.sort();
        rendered.join(", ")
    }
    render_children(&[], &below)
}

fn pruned(pruning: &Pruning, spans: Vec<Span>) -> String {
    let mut trace = trace(spans);
    pruning.apply(&mut trace);
    render(&trace)
}

#[test]
fn a_running_span_is_never_folded() {
    let mut spans = vec![lasting(1, 0, "root", 9)];
    spans.extend((2..6).map(|id| lasting(id, 1, "step", 1)));
    spans[1].end_time_unix_nano = 0;
    assert_eq!(pruned(&pruning("", 2, 0), spans), "root(step, step x3)");
}

#[test]
fn similar_leaves_become_a_summary_with_count_and_durations() {
    let mut trace = trace(vec![
        lasting(1, 0, "root", 400),
        lasting(2, 1, "SELECT", 5),
        with(lasting(3, 1, "SELECT", 150), text("db.rows", "most")),
        lasting(4, 1, "SELECT", 15),
        lasting(5, 1, "SELECT", 25),
        lasting(6, 1, "SELECT", 75),
        lasting(7, 1, "INSERT", 9),
    ]);
    assert_eq!(Pruning::new(None, None, None).unwrap().apply(&mut trace), Pruned::Here);
    assert_eq!(render(&trace), "root(INSERT, SELECT x5)");
    let summary = spans(&trace).find(|span| count(span).is_some()).unwrap();
    assert_eq!(
        (summary.start_time_unix_nano, summary.end_time_unix_nano),
        (START + 2 * MILLI, START + 153 * MILLI),
        "the summary covers all spans of its group"
    );
    assert!(spans(&trace).filter(|span| span.span_id == summary.span_id).count() == 1 && summary.span_id.len() == 8);
    let int = |value: i64| Value::IntValue(value);
    for (name, value) in [
        ("db.rows", Value::StringValue("most".to_owned())),
        ("aggregation.is_summary", Value::BoolValue(true)),
        ("aggregation.span_count", int(5)),
        ("aggregation.duration_min_ns", int(5_000_000)),
        ("aggregation.duration_max_ns", int(150_000_000)),
        ("aggregation.duration_total_ns", int(270_000_000)),
        ("aggregation.duration_avg_ns", int(54_000_000)),
        (
            "aggregation.histogram_bucket_bounds_s",
            list([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0].map(Value::DoubleValue)),
        ),
        (
            "aggregation.histogram_bucket_counts",
            list([1, 1, 3, 3, 4, 5, 5, 5, 5, 5, 5, 5].map(int)),
        ),
    ] {
        assert_eq!(attribute(summary, name), Some(&value), "{name}");
    }
}

#[test]
fn spans_are_grouped_only_if_their_keys_are_equal() {
    let of = |change: fn(Span) -> Span| {
        let leaves = [
            lasting(2, 1, "a", 1),
            lasting(3, 1, "a", 1),
            change(lasting(4, 1, "a", 1)),
            change(lasting(5, 1, "a", 1)),
        ];
        let spans = [lasting(1, 0, "root", 9)].into_iter().chain(leaves).collect();
        pruned(&pruning("db.*, http.method", 2, 0), spans)
    };
    assert_eq!(of(|span| span), "root(a x4)");
    assert_eq!(of(failed), "root(a x2, a! x2)");
    let apart = "root(a x2, a x2)";
    assert_eq!(of(|span| Span { kind: 3, ..span }), apart);
    assert_eq!(
        of(|span| Span {
            trace_state: "ot=th:8".to_owned(),
            ..span
        }),
        apart
    );
    assert_eq!(of(|span| with(span, text("db.name", "x"))), apart);
    assert_eq!(of(|span| with(span, text("http.method", "GET"))), apart);
    assert_eq!(
        of(|span| with(span, text("http.methods", "GET"))),
        "root(a x4)",
        "a pattern matches the whole name"
    );
    assert_eq!(
        of(|span| with(span, text("peer", "x"))),
        "root(a x4)",
        "other attributes are ignored"
    );
}

#[test]
fn groups_below_min_spans_are_not_folded() {
    let of = |leaves: u8, spans_min: Option<i64>| {
        let leaves = (2..2 + leaves).map(|id| lasting(id, 1, "a", 1));
        let spans = [lasting(1, 0, "root", 9)].into_iter().chain(leaves).collect();
        pruned(&Pruning::new(None, spans_min, None).unwrap(), spans)
    };
    assert_eq!(of(4, None), "root(a, a, a, a)");
    assert_eq!(of(5, None), "root(a x5)");
    assert_eq!(of(2, Some(3)), "root(a, a)");
    assert_eq!(of(3, Some(3)), "root(a x3)");
}

/// The tree has two levels above its leaves. One parent has a leaf that is not folded, so that parent must stay.
#[test]
fn parents_whose_children_are_all_folded_are_folded_level_by_level() {
    let tree = || {
        let mut spans = vec![lasting(1, 0, "root", 90)];
        for at in 0..4 {
            spans.push(lasting(10 + at, 1, "batch", 20));
            spans.push(lasting(20 + at, 10 + at, "handler", 10));
            spans.push(lasting(30 + at, 20 + at, "SELECT", 1));
        }
        spans.push(lasting(40, 23, "odd", 1));
        spans.push(lasting(50, 1, "worker", 1));
        spans.push(lasting(51, 50, "SELECT", 1));
        spans
    };
    let of = |levels| pruned(&pruning("", 3, levels), tree());
    assert_eq!(
        of(0),
        "root(batch(handler(SELECT x4)), batch(handler(odd)), batch(handler), batch(handler), worker(SELECT))"
    );
    assert_eq!(
        of(1),
        "root(batch, batch, batch(handler x3(SELECT x4)), batch(handler(odd)), worker(SELECT))"
    );
    let all = "root(batch x3(handler x3(SELECT x4)), batch(handler(odd)), worker(SELECT))";
    assert_eq!(of(2), all);
    assert_eq!(of(-1), all, "the root stays");
}

#[test]
fn a_trace_that_holds_summaries_is_not_folded_again() {
    let leaves = || (2..9).map(|id| lasting(id, 1, "a", 1));
    let mut once = trace([lasting(1, 0, "root", 9)].into_iter().chain(leaves()).collect());
    let pruning = pruning("", 2, 1);
    assert_eq!(pruning.apply(&mut once), Pruned::Here);
    let mut twice = once.clone();
    assert_eq!(pruning.apply(&mut twice), Pruned::BySender);
    assert_eq!(once, twice);
    let mut few = trace(vec![lasting(1, 0, "root", 9), lasting(2, 1, "a", 1)]);
    assert_eq!(pruning.apply(&mut few), Pruned::Unchanged);
}

#[test]
fn errors_name_the_invalid_parameter() {
    for (group_by, spans_min, levels, words) in [
        (Some("db.["), None, None, "span_pruning_group_by"),
        (None, Some(1), None, "span_pruning_min_spans"),
        (None, Some(-5), None, "span_pruning_min_spans"),
        (None, None, Some(-2), "span_pruning_max_parent_depth"),
    ] {
        let error = Pruning::new(group_by, spans_min, levels).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
    let patterns = |count: usize| vec!["a*"; count].join(",");
    Pruning::new(Some(&patterns(PATTERNS_MAX)), None, None).unwrap();
    Pruning::new(Some(&patterns(PATTERNS_MAX + 1)), None, None).unwrap_err();
}

fn any_spans() -> impl Strategy<Value = Vec<Span>> {
    let any = (1..24u8, 0..24u8, "[ab]", 0..200u64);
    prop::collection::vec(any, 0..40).prop_map(|spans| {
        let of = |(id, parent, name, millis): (u8, u8, String, u64)| lasting(id, parent, &name, millis);
        spans.into_iter().map(of).collect()
    })
}

proptest! {
    /// With duplicate ids, cycles or orphans, every span is still kept or counted exactly once.
    #[test]
    fn every_span_is_kept_or_counted_once(spans in any_spans(), spans_min in 2..5i64, levels in -1..3i64) {
        let (mut folded, mut again) = (trace(spans.clone()), trace(spans.clone()));
        let pruning = pruning("", spans_min, levels);
        let pruned = pruning.apply(&mut folded);
        pruning.apply(&mut again);
        prop_assert_eq!(&folded, &again);
        let counted: i64 = super::spans(&folded).map(|span| count(span).unwrap_or(1)).sum();
        prop_assert_eq!(counted as usize, spans.len());
        prop_assert_eq!(pruned == Pruned::Here, super::spans(&folded).any(|span| count(span).is_some()));
        // A span's parent is now its former parent or that parent's summary.
        let ids = |trace: &Trace| super::spans(trace).map(|span| span.span_id.clone()).collect::<HashSet<_>>();
        let (before, after) = (ids(&trace(spans)), ids(&folded));
        for span in super::spans(&folded) {
            prop_assert!(!before.contains(&span.parent_span_id) || after.contains(&span.parent_span_id));
        }
    }
}

#[test]
fn groups_of_equal_span_ids_do_not_probe_each_others_ids() {
    let same = lasting(1, 0, "a", 1);
    let spans = [&same; 3];
    let group = |at| Group {
        spans: vec![at],
        longest: at,
        id: Vec::new(),
        parent: Vec::new(),
    };
    let mut taken = HashSet::new();
    new_id(&group(0), &spans, &mut taken);
    let second = new_id(&group(1), &spans, &mut taken.clone());
    let third = new_id(&group(2), &spans, &mut taken);
    assert_ne!(second, third);
}

//! Differential test of parts, links and conditions on any attribute. Random spans are sent in parts whose sum is known, cut,
//! flushed and merged at random, and queried against the naive evaluator on the whole spans.

use std::sync::Arc;

use model::Value;
use proptest::prelude::*;
use query::answer::TraceMatch;
use query::budget::Budget;
use query::links::{Bounds, ResolvedLinks, resolve};
use query::metrics::{Intervals, MetricsPlan};
use query::source::TimeRange;
use query::value::Static;
use query::{SearchPlan, SearchRequest};

use crate::against_naive::{Case, any_case, body, ingest, run_cases};
use crate::fixture::{Fixture, NOW, metrics_plan};
use crate::random::{any_query, any_term};
use crate::spans::{Link, Span};
use crate::{naive, series};

/// Soon after the random spans, because the reference averages in floating point.
const SEARCHED_AT: u64 = 1_010;
/// The prices of the naive evaluator.
const PRICES: &str = r#"with(price="* 1000000 2000000 500000 write=3000000")"#;
const HOUR: u64 = 3_600_000_000_000;

/// Removes the last item if no other equals it.
fn take_last<T: PartialEq>(items: &mut Vec<T>) -> Vec<T> {
    let is_unique = |(last, others): (&T, &[T])| !others.contains(last);
    let count = usize::from(items.split_last().is_some_and(is_unique));
    items.split_off(items.len() - count)
}

/// Rows that add up to `whole`. The bits of `form` choose a running version and an addition.
pub(crate) fn parts_of(whole: &Span, form: u8) -> Vec<Span> {
    let (mut main, mut parts) = (whole.clone(), Vec::new());
    if form & 3 != 0 {
        // The values of one key must not be spread over the parts.
        let mut later = whole.attributes.iter();
        main.attributes
            .retain(|(key, _)| later.next().is_some() && later.clone().all(|(other, _)| other != key));
    }
    if form & 1 != 0 {
        let start = whole.start + u64::from(form >> 2 & 3);
        let mut late = Span {
            trace: whole.trace,
            id: whole.id,
            start,
            duration: -(start as i64),
            name: String::new(),
            kind: 0,
            resource: whole.resource.clone(),
            attributes: take_last(&mut main.attributes),
            events: take_last(&mut main.events),
            links: take_last(&mut main.links),
            ..Span::default()
        };
        late.events
            .iter_mut()
            .for_each(|event| event.since_start -= (start - whole.start) as i64);
        if main.status == 2 {
            (late.status, late.message) = (std::mem::take(&mut main.status), std::mem::take(&mut main.message));
        }
        parts.push(late);
    }
    if form & 2 != 0 && !whole.is_running() {
        let mut running = Span {
            duration: -(whole.start as i64),
            status: 0,
            ..main.clone()
        };
        main.attributes.pop();
        let outdated = running.attributes.iter_mut().take(main.attributes.len());
        outdated.for_each(|(_, value)| *value = Value::Int(3));
        parts.push(running);
    }
    parts.push(main);
    parts
}

fn any_new_filter() -> impl Strategy<Value = String> {
    let terms = vec![
        "span:running = true",
        "span:running = false",
        "link:wait > 0ns",
        "link:wait = 0ns",
        "llm:cost > 1",
        "llm:cost != nil",
        ".* = \"ab\"",
        ".* =~ \"a.*\"",
        "span.* = 2",
        "event.* = true",
        "resource.* =~ \"b|1\"",
        "!(.* = \"0.50\")",
    ];
    let term = prop_oneof![proptest::sample::select(terms).prop_map(str::to_owned), any_term()];
    let terms = proptest::collection::vec(term, 0..3);
    (terms, any::<bool>()).prop_map(|(terms, all)| format!("{{ {} }}", terms.join(if all { " && " } else { " || " })))
}

fn any_new_query() -> impl Strategy<Value = String> {
    let op = proptest::sample::select(vec!["->>", "<<-", "&->>", "&<<-", "->>", "<<-", ">>", "&&"]);
    let chain = proptest::collection::vec((op, any_new_filter()), 0..3);
    let query = (any_new_filter(), chain);
    query.prop_map(|(first, chain)| {
        chain
            .into_iter()
            .fold(first, |lhs, (op, rhs)| format!("{lhs} {op} {rhs}"))
    })
}

/// A case that sends parts, and the whole spans.
fn any_case_in_parts() -> impl Strategy<Value = (Case, Vec<Span>)> {
    let search = prop_oneof![3 => any_new_query(), 1 => any_query()];
    let function = proptest::sample::select(vec![
        "count_over_time() by (status)",
        "rate()",
        "sum_over_time(llm:cost) by (llm:conversation)",
        "max_over_time(link:wait) by (name)",
        "sum_over_time(.x) by (event:name)",
    ]);
    let metrics = (any_new_query(), function).prop_map(|(spans, function)| format!("{spans} | {function} {PRICES}"));
    let texts = (
        proptest::collection::vec(search, 6),
        proptest::collection::vec(metrics, 4),
    );
    (any_case(), any::<[u8; 24]>(), texts).prop_flat_map(|(mut case, forms, (searches, metrics))| {
        let mut whole = std::mem::take(&mut case.spans);
        let mut seen = std::collections::BTreeSet::new();
        whole.retain(|span| seen.insert((span.trace, span.id)));
        for (span, form) in whole.iter_mut().zip(forms) {
            // The attribute stands for the trace state, which is the same in all parts of a span.
            span.attributes.retain(|(key, _)| form & 3 == 0 || key != "tracestate");
            span.duration = if form >= 224 {
                -(span.start as i64)
            } else {
                span.duration
            };
            case.spans.extend(parts_of(span, form));
        }
        for (search, text) in case.searches.iter_mut().zip(searches) {
            (search.text, search.window) = (format!("{text} {PRICES}"), TimeRange::ALWAYS);
        }
        case.metrics.extend(metrics.into_iter().map(|text| (text, 2)));
        let resent = std::mem::take(&mut case.resent).into_iter();
        case.resent_spans = Vec::from_iter(
            resent
                .filter(|_| !case.spans.is_empty())
                .map(|at| at.get(&case.spans).clone()),
        );
        let shuffled = Just(case.spans.clone()).prop_shuffle();
        shuffled.prop_map(move |spans| (Case { spans, ..case.clone() }, whole.clone()))
    })
}

async fn follow(fixture: &Fixture, text: &str, window: TimeRange, bounds: Bounds) -> ResolvedLinks {
    let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    let scan = |plan: Arc<MetricsPlan>| {
        // Other nodes receive the plan encoded.
        let plan: Arc<MetricsPlan> = query::codec::decode(&query::codec::encode(&plan)).unwrap();
        let (snapshot, context) = (&snapshot, &context);
        async move {
            Ok::<_, search::Error>(
                search::queries::metrics_query::measure(snapshot, &plan, context, None)
                    .await?
                    .partial,
            )
        }
    };
    resolve(&query::parse(text).unwrap(), window, bounds, scan)
        .await
        .unwrap()
}

/// The matches of a search, and its notes on bounds.
async fn found(
    fixture: &Fixture,
    text: &str,
    request: SearchRequest,
    bounds: Bounds,
) -> (Vec<TraceMatch>, Vec<String>) {
    let ResolvedLinks { links, notes, .. } = follow(fixture, text, request.window, bounds).await;
    let plan = SearchPlan::new(&query::parse(text).unwrap(), request)
        .unwrap()
        .with_links(links);
    let plan = query::codec::decode(&query::codec::encode(&plan)).unwrap();
    let (snapshot, mut context) = (fixture.snapshot().await, fixture.context(Budget::default()));
    context.scheduler = search::fair_scheduler::FairScheduler::new(2, Arc::new(model::ManualClock::at(SEARCHED_AT)));
    let answer = search::queries::search::search(&snapshot, &plan, &context, None)
        .await
        .unwrap();
    assert_eq!(answer.stats.missing, [""; 0]);
    (answer.traces, notes)
}

fn request(window: TimeRange, limit: usize) -> SearchRequest {
    SearchRequest {
        window,
        limit,
        spans_per_spanset: 0,
        after: None,
    }
}

async fn check(fixture: &Fixture, case: &Case, whole: &[Span]) -> Result<(), TestCaseError> {
    for search in &case.searches {
        let Ok(query) = query::parse(&search.text) else {
            continue;
        };
        let request = request(search.window, search.limit);
        let mut expected = naive::search_at(SEARCHED_AT, &query, &request, whole);
        let (mut traces, _) = found(fixture, &search.text, request, Bounds::default()).await;
        // The reference does not list the attributes that `*` has matched.
        let sets = traces
            .iter_mut()
            .chain(&mut expected)
            .flat_map(|trace| &mut trace.spansets);
        let spans = sets
            .flat_map(|set| &mut set.spans)
            .filter(|_| search.text.contains(".* ="));
        spans.for_each(|span| span.attributes.clear());
        prop_assert_eq!(traces, expected, "{}", search.text);
    }
    for (text, step) in &case.metrics {
        let Ok(query) = query::parse(text) else { continue };
        let intervals = Intervals::range(1001, 1004, *step).unwrap();
        let links = follow(fixture, text, intervals.window(), Bounds::default()).await.links;
        let plan = Arc::new(metrics_plan(text, intervals).with_links(links));
        let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
        let answer = search::queries::metrics_query::measure(&snapshot, &plan, &context, None)
            .await
            .unwrap();
        let found = answer.partial.finish(&plan, &context.budget).unwrap().series;
        series::compare(text, found, series::series(&query, &intervals, whole)).map_err(TestCaseError::fail)?;
    }
    Ok(())
}

#[test]
fn spans_in_parts_and_links_match_the_naive_evaluator_before_and_after_merges() {
    run_cases(any_case_in_parts(), async |(case, whole)| {
        let fixture = ingest(&case).await;
        check(&fixture, &case, &whole).await?;
        for trace in 1..5 {
            let rows = fixture.trace_of(crate::spans::trace_id(trace)).await.len();
            prop_assert_eq!(rows, whole.iter().filter(|span| span.trace == trace).count());
        }
        fixture.flush().await;
        while fixture.merge().await {}
        check(&fixture, &case, &whole).await
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_that_is_sent_again_after_folding_stays_one_and_keeps_its_late_error() {
    let whole = Span {
        status: 2,
        ..Span::default()
    };
    let (mut fixture, parts) = (Fixture::new(), parts_of(&whole, 1));
    fixture.send_body(&body(&parts));
    fixture.flush().await;
    fixture.send_body(&body(parts.last()));
    for step in ["live", "flushed", "merged"] {
        let failed = fixture.find("{ status = error } | count() = 1").await;
        let (unset, rows) = (
            fixture.find("{ status = unset }").await,
            fixture.trace_of(crate::spans::trace_id(1)).await,
        );
        assert_eq!((failed.len(), unset.len(), rows.len()), (1, 0, 1), "{step}");
        match step {
            "live" => fixture.flush().await,
            _ => assert_eq!(fixture.merge().await, step == "flushed"),
        }
    }
}

pub(crate) async fn count(fixture: &Fixture, filter: &str) -> f64 {
    let (text, intervals) = (
        format!("{filter} | count_over_time()"),
        Intervals::instant(0, NOW + HOUR).unwrap(),
    );
    let (found, _) = fixture.measure(&text, intervals).await;
    found
        .series
        .iter()
        .flat_map(|series| &series.samples)
        .map(|(_, count)| count)
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_were_folded_with_different_parts_are_one_span_with_all_values() {
    let part = |key: &str| Span {
        attributes: vec![(key.to_owned(), Value::Int(1))],
        duration: -(Span::default().start as i64),
        ..Span::default()
    };
    let mut fixture = Fixture::new();
    fixture.send_body(&body(&[part("early"), Span::default()]));
    fixture.flush().await;
    fixture.send_body(&body(&[Span::default(), part("late")]));
    for step in ["live", "flushed", "merged"] {
        let both = "{ span.early = 1 && span.late = 1 }";
        let found = fixture.find(both).await;
        let matched = Vec::from_iter(found.iter().map(|trace| trace.spansets[0].matched));
        let rows = fixture.trace_of(crate::spans::trace_id(1)).await.len();
        let counts = [count(&fixture, both).await, count(&fixture, "{ }").await];
        assert_eq!((matched, rows, counts), (vec![1], 1, [1.0; 2]), "{step}");
        match step {
            "live" => fixture.flush().await,
            _ => assert_eq!(fixture.merge().await, step == "flushed"),
        }
    }
    let merged = Vec::from_iter(fixture.snapshot().await.blocks().map(|block| block.spans));
    assert_eq!(merged, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_that_share_an_id_but_not_their_start_stay_two_wherever_they_lie() {
    let (first, mut fixture) = (consumer(1, 1_000, []), Fixture::new());
    fixture.send_body(&body([&first, &consumer(2, 6_000, [])]));
    fixture.flush().await;
    fixture.send_body(&body([&consumer(1, 6_000, []), &first]));
    for step in ["live", "flushed", "merged"] {
        assert_eq!(count(&fixture, "{ }").await, 3.0, "{step}");
        match step {
            "live" => fixture.flush().await,
            _ => assert_eq!(fixture.merge().await, step == "flushed"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_query_leaves_nothing_in_the_caches_that_spoils_a_later_count() {
    let resent = Vec::from_iter((2..5).map(|id| Span {
        id,
        ..consumer(1, NOW, [])
    }));
    let mut fixture = Fixture::new();
    for own in [consumer(1, NOW, []), consumer(2, NOW, [1])] {
        fixture.send_body(&body(resent.iter().chain([&own])));
        fixture.flush().await;
    }
    follow(&fixture, "{ } ->> { }", TimeRange::ALWAYS, Bounds::default()).await;
    assert_eq!(count(&fixture, "{ }").await, 5.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn grouping_by_a_wait_follows_the_links_of_each_query() {
    let mut fixture = Fixture::new();
    fixture.send_body(&body([&consumer(2, NOW, [1])]));
    fixture.flush().await;
    let text = "{ } | count_over_time() by (link:wait)";
    let has_wait = async |fixture: &Fixture| {
        let intervals = Intervals::instant(NOW - 1, NOW + 1).unwrap();
        let links = follow(fixture, text, intervals.window(), Bounds::default()).await.links;
        let plan = Arc::new(metrics_plan(text, intervals).with_links(links));
        let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::default()));
        let answer = search::queries::metrics_query::measure(&snapshot, &plan, &context, None).await;
        let series = answer.unwrap().partial.finish(&plan, &context.budget).unwrap().series;
        matches!(series[0].labels[0].1, Static::Duration(_))
    };
    assert!(!has_wait(&fixture).await);
    fixture.send_body(&body([&consumer(1, NOW - HOUR / 2, [])]));
    assert!(has_wait(&fixture).await, "the linked span has arrived");
}

fn consumer(trace: u8, start: u64, producers: impl IntoIterator<Item = u8>) -> Span {
    let link = |trace| Link {
        trace,
        span: 1,
        attributes: Vec::new(),
    };
    Span {
        trace,
        start,
        links: producers.into_iter().map(link).collect(),
        ..Span::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn far_links_are_looked_up_by_id_and_each_bound_is_reported() {
    let mut fixture = Fixture::new();
    let producers = Vec::from_iter((1..=3).map(|trace| consumer(trace, NOW - 30 * HOUR, [])));
    fixture.send_body(&body(&producers));
    fixture.flush().await;
    fixture.send_body(&body(&[consumer(8, NOW - 9, [1]), consumer(9, NOW - 5, [2, 3])]));
    let window = TimeRange {
        start_unix_nanos: NOW - HOUR,
        end_unix_nanos: NOW,
    };
    for (links_max, lookups_max, text, traces, note) in [
        (9, 9, "{ link:wait > 29h }", 2, None),
        (9, 3, "{ } <<- { }", 2, None),
        (9, 1, "{ } <<- { }", 0, None),
        (
            9,
            1,
            "{ link:wait > 29h }",
            1,
            Some("3 linked traces are not within an hour"),
        ),
        (2, 9, "{ link:wait > 29h }", 1, Some("only the newest 2 of 3 links")),
        (
            1,
            0,
            &format!("{{ trace:id = \"{}\" }} <<- {{ }}", crate::spans::trace_id(1)),
            1,
            None,
        ),
    ] {
        let (matches, notes) = found(&fixture, text, request(window, 9), Bounds { links_max, lookups_max }).await;
        assert_eq!(
            (matches.len(), notes.len()),
            (traces, usize::from(note.is_some())),
            "{text} {notes:?}"
        );
        assert!(notes.iter().all(|said| said.starts_with(note.unwrap())), "{notes:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_value_names_the_attribute_and_skips_blocks_without_the_value() {
    let mut fixture = Fixture::new();
    for (trace, key, value) in [
        (1, "order", "ORD-4711"),
        (2, "*", "ORD-1"),
        (3, "note", "see ORD-4711."),
    ] {
        let attributes = vec![(key.to_owned(), Value::String(value.to_owned()))];
        fixture.send_body(&body([&Span {
            trace,
            attributes,
            ..Span::default()
        }]));
        fixture.flush().await;
    }
    for (text, wanted) in [
        ("{ span.* = \"ORD-4711\" }", vec![("order", "ORD-4711")]),
        (&query::any_value_search("ORD-4711."), vec![("note", "see ORD-4711.")]),
        ("{ span.\"*\" =~ \"ORD.*\" }", vec![("*", "ORD-1")]),
    ] {
        let answer = fixture.search(text, TimeRange::ALWAYS).await;
        let shown = answer
            .traces
            .iter()
            .flat_map(|trace| trace.spansets[0].spans[0].attributes.clone());
        let wanted = wanted
            .into_iter()
            .map(|(key, value)| (key.to_owned(), Static::str(value)));
        assert_eq!(Vec::from_iter(shown), Vec::from_iter(wanted), "{text}");
    }
    let absent = fixture.search("{ span.* =~ \".*ORD-9.*\" }", TimeRange::ALWAYS).await;
    assert_eq!((absent.traces.len(), absent.stats.reads), (0, 0));
}

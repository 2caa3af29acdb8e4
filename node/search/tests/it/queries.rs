//! Tests running queries: progress reports, paging, pruning and statistics.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::Scope;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use parking_lot::Mutex;
use query::SearchRequest;
use query::answer::TraceMatch;
use query::budget::{Budget, Limits};
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::{Chunk, TimeRange};
use query::tags::{TagFilter, TagNames, collect_tag_names};
use search::executor::ProgressObserver;
use search::metrics_query::measure;
use search::search::SearchAnswer;

use crate::fixture::{Fixture, NOW, SECOND, span, text, trace_id};

#[derive(Default)]
struct Seen {
    asked: AtomicUsize,
    answers: Mutex<Vec<SearchAnswer>>,
}

impl ProgressObserver<SearchAnswer> for Seen {
    fn wants_progress(&self) -> bool {
        self.asked.fetch_add(1, Ordering::Relaxed);
        true
    }
    fn show(&self, so_far: SearchAnswer) {
        self.answers.lock().push(so_far);
    }
}

fn request(limit: usize) -> SearchRequest {
    SearchRequest {
        window: TimeRange::ALWAYS,
        limit,
        spans_per_spanset: 3,
        after: None,
    }
}

/// Results cached for live spans do not hold for the block that they become, which has them in another order.
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_goes_on_in_a_block_that_waits_for_its_upload() {
    let mut world = Fixture::new();
    world.send(&[span(0, 0, 0, 0, 0)]);
    world.flush().await;
    world.send(&[span(9, 0, 0, 1, 0)]);
    assert_eq!(world.find("{ } | count() = 2").await.len(), 0);
    world.send(&[span(0, 1, 0, 2, 0)]);
    world.flusher.cut().await.unwrap();
    assert_eq!(world.find("{ } | count() = 2").await.len(), 1);
}

/// Twelve traces of three spans, every third of them split between blocks or a block and the live spans.
async fn busy() -> Fixture {
    let mut world = Fixture::new();
    for trace in 0..12u8 {
        let start = u64::from(trace) * 10;
        world.send(&[span(trace, 0, 0, start, trace), span(trace, 1, 0, start + 1, trace)]);
        if trace % 3 == 0 {
            world.flush().await;
        }
        world.send(&[span(trace, 2, 0, start + 2, trace + 1)]);
        if trace % 2 == 0 {
            world.flush().await;
        }
    }
    world
}

fn ids(traces: &[TraceMatch]) -> Vec<u8> {
    traces.iter().map(|found| found.trace_id.0[0] - 1).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_results_keep_their_place() {
    let world = busy().await;
    for limit in [3, 20] {
        let seen = Arc::new(Seen::default());
        let answer = world.ask("{ }", request(limit), Some(Arc::clone(&seen) as _)).await;
        assert_eq!(answer.traces.len(), limit.min(12));
        let shown = seen.answers.lock();
        assert_eq!(shown.len(), seen.asked.load(Ordering::Relaxed));
        for so_far in shown.iter() {
            assert_eq!(so_far.traces, answer.traces[..so_far.traces.len()]);
            assert!(so_far.stats.jobs_done <= answer.stats.jobs);
        }
        let most = shown.iter().map(|so_far| so_far.traces.len()).max().unwrap();
        assert!(most > 1, "the newest are known long before the end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_one_after_the_other_are_the_whole_answer() {
    let world = busy().await;
    let whole = world.ask("{ }", request(20), None).await.traces;
    assert_eq!(ids(&whole), (0..12).rev().collect::<Vec<_>>());
    for limit in [1, 5] {
        let (mut pages, mut after) = (Vec::new(), None);
        loop {
            let page = world
                .ask(
                    "{ }",
                    SearchRequest {
                        after,
                        ..request(limit)
                    },
                    None,
                )
                .await
                .traces;
            after = page.last().map(TraceMatch::place);
            if page.is_empty() {
                break;
            }
            pages.extend(page);
        }
        assert_eq!(pages, whole);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_outside_the_window_is_read_only_for_parts_of_traces_inside() {
    let mut world = Fixture::new();
    // Far before the window: one trace that ends there, one that goes on inside it.
    world.send(&[span(0, 0, 0, 0, 4), span(1, 0, 0, 0, 4)]);
    world.flush().await;
    world.send(&[span(2, 0, 0, 1, 4)]);
    world.flush().await;
    // Inside: the second part of the one, and another.
    world.send(&[span(1, 1, 0, 500, 5), span(3, 0, 0, 501, 4)]);
    world.flush().await;
    let window = TimeRange {
        start_unix_nanos: NOW + 400 * SECOND,
        end_unix_nanos: NOW + 600 * SECOND,
    };
    let both = world.search("{ status = error } >> { kind = consumer }", window).await;
    assert_eq!(ids(&both.traces), [1]);
    assert_eq!((both.stats.blocks, both.stats.blocks_outside), (1, 1));
    assert_eq!(both.stats.row_groups, 2, "the block of trace 2 is not read");
    assert_eq!(both.stats.joined, 1);
    let all = world.search("{ }", window).await;
    assert_eq!(ids(&all.traces), [3, 1]);
    // The same while the second part is live.
    world.send(&[span(2, 1, 0, 502, 5)]);
    let all = world.search("{ }", window).await;
    assert_eq!(ids(&all.traces), [3, 2, 1]);
    assert_eq!(all.stats.blocks_outside, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_asked_for_by_id_is_looked_up_and_not_searched_for() {
    let world = busy().await;
    let query = format!("{{ trace:id = \"{}\" }}", trace_id(3));
    let answer = world.search(&query, TimeRange::ALWAYS).await;
    assert_eq!(ids(&answer.traces), [3]);
    assert_eq!(answer.traces[0].spansets[0].matched, 3);
    assert_eq!((answer.stats.jobs, answer.stats.joined), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_ends_the_query_and_is_named() {
    let world = busy().await;
    let snapshot = world.snapshot().await;
    for (limits, text, name) in [
        (
            Limits {
                bytes_max: 1,
                ..Limits::default()
            },
            "{ name != \"x\" }",
            "query_bytes_max",
        ),
        (
            Limits {
                memory_max: 1,
                ..Limits::default()
            },
            "{ name != \"x\" }",
            "query_memory_max",
        ),
        (
            Limits {
                spans_max: 1,
                ..Limits::default()
            },
            "{ name != \"x\" }",
            "query_spans_max",
        ),
    ] {
        let plan = query::parse(text).unwrap();
        let plan = Arc::new(query::SearchPlan::new(&plan, request(20)).unwrap());
        let context = world.context(Budget::new(limits));
        let error = search::search::search(&snapshot, &plan, &context, None)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}

/// One huge trace does not make a time range unanswerable.
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_that_costs_too_much_is_named_and_the_others_are_answered() {
    let mut world = busy().await;
    let huge = |id| span(20, id, 0, 200 + u64::from(id), 1);
    world.send(&(0..9).map(huge).collect::<Vec<_>>());
    for is_flushed in [false, true] {
        if is_flushed {
            world.flush().await;
        }
        let all = world.search("{ } >> { }", TimeRange::ALWAYS).await;
        assert_eq!(ids(&all.traces).first(), Some(&20));
        let limits = Limits {
            join_steps_max: 8,
            ..Limits::default()
        };
        let missing = [format!(
            "trace {} needs more than query_join_steps_max: 8 join steps",
            trace_id(20)
        )];
        let plan = query::parse("{ } >> { }").unwrap();
        let plan = Arc::new(query::SearchPlan::new(&plan, request(20)).unwrap());
        let (snapshot, context) = (world.snapshot().await, world.context(Budget::new(limits)));
        let found = search::search::search(&snapshot, &plan, &context, None).await.unwrap();
        assert_eq!(found.stats.missing, missing, "{is_flushed}");
        assert_eq!(ids(&found.traces), (0..12).rev().collect::<Vec<u8>>(), "{is_flushed}");

        let query = query::parse("{ } >> { } | count_over_time()").unwrap();
        let metrics = MetricsRequest {
            intervals: Intervals::instant(NOW, NOW + 1_000 * SECOND).unwrap(),
            exemplars: 0,
        };
        let plan = Arc::new(MetricsPlan::new(&query, metrics).unwrap());
        let found = measure(&snapshot, &plan, &context, None).await.unwrap();
        assert_eq!(found.stats.missing, missing, "{is_flushed}");
    }
}

/// The names of attributes of spans and events, and whether there are more; and how many reads that took.
async fn tag_names(world: &Fixture) -> ((Vec<String>, Vec<String>, bool), u64) {
    let wanted = TagFilter::new(TimeRange::ALWAYS, None).unwrap();
    let work = move |chunk: &dyn Chunk, names: &mut TagNames, budget: &Budget| {
        collect_tag_names(&wanted, &[Scope::Span, Scope::Event], chunk, names, budget)
    };
    let snapshot = world.snapshot().await;
    let context = world.context(Budget::default());
    let scanned = search::scan::scan(&snapshot, TimeRange::ALWAYS, &context, None, work)
        .await
        .unwrap();
    assert_eq!(scanned.stats.missing, Vec::<String>::new());
    let mut names = TagNames::default();
    scanned.parts.into_iter().for_each(|part| names.merge(part));
    let of = |scope| names.names(scope).map(str::to_owned).collect();
    ((of(Scope::Span), of(Scope::Event), names.is_cut()), scanned.stats.reads)
}

/// More names than a block's catalogue lists, than a live table has columns, and than an answer holds.
#[tokio::test(flavor = "multi_thread")]
async fn names_are_whole_or_said_to_be_cut_before_a_flush_and_after() {
    const PER_SPAN: usize = 100;
    let most = query::limits::TAG_NAMES_MAX;
    for count in [4_095, 4_096, 4_097, 8_193, most, most + 1] {
        let mut world = Fixture::new();
        let names: Vec<String> = (0..count).map(|n| format!("key-{n:05}")).collect();
        let spans: Vec<_> = names
            .chunks(PER_SPAN)
            .enumerate()
            .map(|(n, names)| {
                let mut one = span(n as u8, 0, 0, 0, 1);
                let attributes: Vec<_> = names.iter().map(|name| text(name, "x".to_owned())).collect();
                one.events = vec![Event {
                    attributes: attributes.clone(),
                    ..Default::default()
                }];
                one.attributes = attributes;
                one
            })
            .collect();
        world.send(&spans);
        let kept = names[..count.min(most)].to_vec();
        let expected = (kept.clone(), kept, count > most);
        assert!(tag_names(&world).await.0 == expected, "{count} live");
        world.flush().await;
        let (found, reads) = tag_names(&world).await;
        assert!(found == expected, "{count} flushed");
        assert_eq!(reads, 0, "{count}: the index has them");
    }
}

/// More names than an index lists, so that the spans have to be read for them, as in blocks that were written before it did.
#[tokio::test(flavor = "multi_thread")]
async fn names_that_were_read_once_are_remembered() {
    let mut world = Fixture::new();
    let attributes = |from: usize| (from..from + 100).map(|n| text(&format!("key-{n:05}"), String::new()));
    for trace in 0..240 {
        let spans = (0..3).map(|id| {
            let from = 100 * (3 * usize::from(trace) + usize::from(id));
            let mut one = span(trace, id, 0, 0, 1);
            one.attributes = attributes(from).collect();
            one
        });
        world.send(&spans.collect::<Vec<_>>());
    }
    world.flush().await;
    let (found, reads) = tag_names(&world).await;
    assert!(found.0.len() == query::limits::TAG_NAMES_MAX && found.2 && reads > 0);
    let again = tag_names(&world).await;
    assert!(again.0 == found && again.1 == 0, "{} reads", again.1);
}

/// `compare()` reads every attribute once, and holds only a few at a time, also for split traces.
#[tokio::test]
async fn comparing_many_attributes_takes_the_memory_of_few() {
    let mut held = Vec::new();
    for attributes in [6, 60] {
        let mut world = Fixture::new();
        for part in 0..2 {
            let of_trace = |trace: u8| {
                (0..20).map(move |id| {
                    let mut span = span(trace, 20 * part + id, 0, 1, id);
                    let value = |key: usize| text(&format!("key-{key}"), format!("value-{}", id % 4));
                    span.attributes.extend((0..attributes).map(value));
                    span
                })
            };
            world.send(&(0..60).flat_map(of_trace).collect::<Vec<_>>());
            world.flush().await;
        }
        let request = MetricsRequest {
            intervals: Intervals::instant(NOW, NOW + 60 * SECOND).unwrap(),
            exemplars: 0,
        };
        let query = query::parse("{ } | compare({ status = error }, 1)").unwrap();
        let plan = Arc::new(MetricsPlan::new(&query, request).unwrap());
        let context = world.context(Budget::default());
        let answer = measure(&world.snapshot().await, &plan, &context, None).await.unwrap();
        assert_eq!(answer.stats.joined, 60);
        let of_answer = context.budget.held();
        held.push(context.budget.held_most() - of_answer);
    }
    assert!(held[1] < 2 * held[0], "{held:?}");
}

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
use search::execute::executor::ProgressObserver;
use search::queries::metrics_query::measure;
use search::queries::search::SearchAnswer;

use crate::fixture::{Fixture, NOW, SECOND, span, text, trace_id};

#[derive(Default)]
struct RecordingObserver {
    polls: AtomicUsize,
    answers: Mutex<Vec<SearchAnswer>>,
}

impl ProgressObserver<SearchAnswer> for RecordingObserver {
    fn wants_progress(&self) -> bool {
        self.polls.fetch_add(1, Ordering::Relaxed);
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

/// Results cached for live spans are not valid for the block cut from them, which orders the traces differently.
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_that_continues_in_a_spooled_block_is_joined() {
    let mut fixture = Fixture::new();
    fixture.send(&[span(0, 0, 0, 0, 0)]);
    fixture.flush().await;
    fixture.send(&[span(9, 0, 0, 1, 0)]);
    assert_eq!(fixture.find("{ } | count() = 2").await.len(), 0);
    fixture.send(&[span(0, 1, 0, 2, 0)]);
    fixture.flusher.cut().await.unwrap();
    assert_eq!(fixture.find("{ } | count() = 2").await.len(), 1);
}

/// Twelve traces of three spans, every third of them split between blocks or a block and the live spans.
async fn twelve_traces() -> Fixture {
    let mut fixture = Fixture::new();
    for trace in 0..12u8 {
        let start = u64::from(trace) * 10;
        fixture.send(&[span(trace, 0, 0, start, trace), span(trace, 1, 0, start + 1, trace)]);
        if trace % 3 == 0 {
            fixture.flush().await;
        }
        fixture.send(&[span(trace, 2, 0, start + 2, trace + 1)]);
        if trace % 2 == 0 {
            fixture.flush().await;
        }
    }
    fixture
}

fn ids(traces: &[TraceMatch]) -> Vec<u8> {
    traces.iter().map(|found| found.trace_id.0[0] - 1).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_results_keep_their_rank() {
    let fixture = twelve_traces().await;
    for limit in [3, 20] {
        let observer = Arc::new(RecordingObserver::default());
        let answer = fixture
            .search_with("{ }", request(limit), Some(Arc::clone(&observer) as _))
            .await;
        assert_eq!(answer.traces.len(), limit.min(12));
        let reports = observer.answers.lock();
        assert_eq!(reports.len(), observer.polls.load(Ordering::Relaxed));
        for so_far in reports.iter() {
            assert_eq!(so_far.traces, answer.traces[..so_far.traces.len()]);
            assert!(so_far.stats.jobs_done <= answer.stats.jobs);
        }
        let most = reports.iter().map(|so_far| so_far.traces.len()).max().unwrap();
        assert!(most > 1, "the newest results are final long before the search ends");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concatenated_pages_equal_the_full_result() {
    let fixture = twelve_traces().await;
    let whole = fixture.search_with("{ }", request(20), None).await.traces;
    assert_eq!(ids(&whole), (0..12).rev().collect::<Vec<_>>());
    for limit in [1, 5] {
        let (mut pages, mut after) = (Vec::new(), None);
        loop {
            let page = fixture
                .search_with(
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
    let mut fixture = Fixture::new();
    // Long before the window: one trace that ends there, and one that continues inside the window.
    fixture.send(&[span(0, 0, 0, 0, 4), span(1, 0, 0, 0, 4)]);
    fixture.flush().await;
    fixture.send(&[span(2, 0, 0, 1, 4)]);
    fixture.flush().await;
    // Inside the window: the second part of trace 1, and another trace.
    fixture.send(&[span(1, 1, 0, 500, 5), span(3, 0, 0, 501, 4)]);
    fixture.flush().await;
    let window = TimeRange {
        start_unix_nanos: NOW + 400 * SECOND,
        end_unix_nanos: NOW + 600 * SECOND,
    };
    let both = fixture
        .search("{ status = error } >> { kind = consumer }", window)
        .await;
    assert_eq!(ids(&both.traces), [1]);
    assert_eq!((both.stats.blocks, both.stats.blocks_outside), (1, 1));
    assert_eq!(both.stats.row_groups, 2, "the block of trace 2 is not read");
    assert_eq!(both.stats.joined, 1);
    let all = fixture.search("{ }", window).await;
    assert_eq!(ids(&all.traces), [3, 1]);
    // The same case with a live second part.
    fixture.send(&[span(2, 1, 0, 502, 5)]);
    let all = fixture.search("{ }", window).await;
    assert_eq!(ids(&all.traces), [3, 2, 1]);
    assert_eq!(all.stats.blocks_outside, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_on_trace_id_uses_a_lookup_instead_of_a_scan() {
    let fixture = twelve_traces().await;
    let query = format!("{{ trace:id = \"{}\" }}", trace_id(3));
    let answer = fixture.search(&query, TimeRange::ALWAYS).await;
    assert_eq!(ids(&answer.traces), [3]);
    assert_eq!(answer.traces[0].spansets[0].matched, 3);
    assert_eq!((answer.stats.jobs, answer.stats.joined), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exceeded_limit_fails_the_query_with_its_name() {
    let fixture = twelve_traces().await;
    let snapshot = fixture.snapshot().await;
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
        let context = fixture.context(Budget::new(limits));
        let error = search::queries::search::search(&snapshot, &plan, &context, None)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}

/// One huge trace does not fail every query over its time range.
#[tokio::test(flavor = "multi_thread")]
async fn a_too_expensive_trace_is_reported_and_the_others_are_returned() {
    let mut fixture = twelve_traces().await;
    let huge = |id| span(20, id, 0, 200 + u64::from(id), 1);
    fixture.send(&(0..9).map(huge).collect::<Vec<_>>());
    for is_flushed in [false, true] {
        if is_flushed {
            fixture.flush().await;
        }
        let all = fixture.search("{ } >> { }", TimeRange::ALWAYS).await;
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
        let (snapshot, context) = (fixture.snapshot().await, fixture.context(Budget::new(limits)));
        let found = search::queries::search::search(&snapshot, &plan, &context, None)
            .await
            .unwrap();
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

/// Returns (span attribute names, event attribute names, whether the lists are truncated), and the number of reads.
async fn tag_names(fixture: &Fixture, names_max: usize) -> ((Vec<String>, Vec<String>, bool), u64) {
    let wanted = TagFilter::new(TimeRange::ALWAYS, None).unwrap();
    let work = move |chunk: &dyn Chunk, names: &mut TagNames, budget: &Budget| {
        collect_tag_names(&wanted, &[Scope::Span, Scope::Event], chunk, names, budget)
    };
    let snapshot = fixture.snapshot().await;
    let context = fixture.context(Budget::default());
    let scanned = search::execute::scan::scan(&snapshot, TimeRange::ALWAYS, &context, None, work)
        .await
        .unwrap();
    assert_eq!(scanned.stats.missing, Vec::<String>::new());
    let mut names = TagNames::new(names_max);
    scanned.parts.into_iter().for_each(|part| names.merge(part));
    let of = |scope| names.names(scope).map(str::to_owned).collect();
    (
        (of(Scope::Span), of(Scope::Event), names.is_truncated()),
        scanned.stats.reads,
    )
}

/// Uses more names than a block's catalogue lists, than a live table has columns, and than a response holds.
#[tokio::test(flavor = "multi_thread")]
async fn tag_names_are_complete_or_marked_truncated_before_and_after_a_flush() {
    const PER_SPAN: usize = 100;
    let most = 12_000;
    for count in [4_095, 4_096, 4_097, 8_193, most, most + 1] {
        let mut fixture = Fixture::new();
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
        fixture.send(&spans);
        let kept = names[..count.min(most)].to_vec();
        let expected = (kept.clone(), kept, count > most);
        assert!(tag_names(&fixture, most).await.0 == expected, "{count} live");
        fixture.flush().await;
        let (found, reads) = tag_names(&fixture, most).await;
        assert!(found == expected, "{count} flushed");
        assert_eq!(reads, 0, "{count}: the index has them");
    }
}

/// Uses more names than an index lists, so that they must be read from the spans, as in blocks whose index predates the
/// list.
#[tokio::test(flavor = "multi_thread")]
async fn tag_names_read_from_spans_are_cached() {
    let mut fixture = Fixture::new();
    let attributes = |from: usize| (from..from + 100).map(|n| text(&format!("key-{n:05}"), String::new()));
    for trace in 0..240 {
        let spans = (0..3).map(|id| {
            let from = 100 * (3 * usize::from(trace) + usize::from(id));
            let mut one = span(trace, id, 0, 0, 1);
            one.attributes = attributes(from).collect();
            one
        });
        fixture.send(&spans.collect::<Vec<_>>());
    }
    fixture.flush().await;
    let (found, reads) = tag_names(&fixture, 0).await;
    assert!(found.0.len() == query::limits::TAG_NAMES_MAX && found.2 && reads > 0);
    let again = tag_names(&fixture, 0).await;
    assert!(again.0 == found && again.1 == 0, "{} reads", again.1);
}

/// `compare()` reads every attribute once, and holds only a few at a time, also for split traces.
#[tokio::test]
async fn comparing_many_attributes_takes_the_memory_of_few() {
    let mut held = Vec::new();
    for attributes in [6, 60] {
        let mut fixture = Fixture::new();
        for part in 0..2 {
            let of_trace = |trace: u8| {
                (0..20).map(move |id| {
                    let mut span = span(trace, 20 * part + id, 0, 1, id);
                    let value = |key: usize| text(&format!("key-{key}"), format!("value-{}", id % 4));
                    span.attributes.extend((0..attributes).map(value));
                    span
                })
            };
            fixture.send(&(0..60).flat_map(of_trace).collect::<Vec<_>>());
            fixture.flush().await;
        }
        let request = MetricsRequest {
            intervals: Intervals::instant(NOW, NOW + 60 * SECOND).unwrap(),
            exemplars: 0,
        };
        let query = query::parse("{ } | compare({ status = error }, 1)").unwrap();
        let plan = Arc::new(MetricsPlan::new(&query, request).unwrap());
        let mut context = fixture.context(Budget::default());
        // With more threads, the peak depends on which jobs overlap.
        context.threads = 1;
        let answer = measure(&fixture.snapshot().await, &plan, &context, None).await.unwrap();
        assert_eq!(answer.stats.joined, 60);
        let of_answer = context.budget.held();
        held.push(context.budget.held_most() - of_answer);
    }
    assert!(held[1] < 2 * held[0], "{held:?}");
}

//! Differential test against the naive evaluator. Random spans are sent, and cut, spooled and flushed at random points.
//! Random queries run through snapshot, plan, jobs, Bloom filters and joins, and must return the same results as a walk
//! over all spans.
//!
//! The random seed is fixed, so every run executes the same queries. `RANDOM_CASES=20000 RANDOM_SEED=7` runs more and
//! different cases.

use model::Value;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span as OtlpSpan, Status};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use prost::Message;
use query::SearchRequest;
use query::answer::{Order, TraceMatch};
use query::metrics::Intervals;
use query::source::TimeRange;
use shard::cataloging::catalog_client::CatalogClient;

use crate::fixture::Fixture;
use crate::random::{any_metrics, any_query, any_spans};
use crate::spans::{Span, span_id, trace_id};
use crate::{naive, series};

/// The first of the 120 that `.ci/run deep` asks for.
const CASES: u32 = 24;

/// The step that follows a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    Nothing,
    /// The block stays in the spool, as during an outage of the object store.
    Cut,
    Flush,
}

#[derive(Debug, Clone)]
pub(crate) struct Query {
    pub(crate) text: String,
    pub(crate) limit: usize,
    pub(crate) spans_per_spanset: usize,
    pub(crate) window: TimeRange,
}

#[derive(Debug, Clone)]
pub(crate) struct Case {
    pub(crate) spans: Vec<Span>,
    /// Where the spans are split into requests, and the step after each request.
    pub(crate) requests: Vec<(Index, Step)>,
    /// Spans that are resent in another request at the end.
    pub(crate) resent: Vec<Index>,
    pub(crate) resent_spans: Vec<Span>,
    /// One bit per block, oldest first: set if the block has no list of its split traces.
    pub(crate) unlisted: u8,
    pub(crate) searches: Vec<Query>,
    /// Metrics queries, with the step in nanoseconds.
    pub(crate) metrics: Vec<(String, u64)>,
}

pub(crate) fn any_case() -> impl Strategy<Value = Case> {
    let step = prop_oneof![2 => Just(Step::Nothing), 1 => Just(Step::Cut), 2 => Just(Step::Flush)];
    let window = prop_oneof![
        2 => Just(TimeRange::ALWAYS),
        1 => (0..8u64, 0..4u64).prop_map(|(start, length)| TimeRange {
            start_unix_nanos: 998 + start,
            end_unix_nanos: 998 + start + length,
        }),
    ];
    let search =
        (any_query(), 1..5usize, 0..3usize, window).prop_map(|(text, limit, spans_per_spanset, window)| Query {
            text,
            limit,
            spans_per_spanset,
            window,
        });
    (
        any_spans(),
        proptest::collection::vec((any::<Index>(), step), 1..5),
        proptest::collection::vec(any::<Index>(), 0..3),
        prop_oneof![Just(0u8), any::<u8>()],
        proptest::collection::vec(search, 8),
        proptest::collection::vec((any_metrics(), 1..4u64), 4),
    )
        .prop_map(|(spans, requests, resent, unlisted, searches, metrics)| Case {
            spans,
            requests,
            resent,
            resent_spans: Vec::new(),
            unlisted,
            searches,
            metrics,
        })
}

fn any_value(value: &Value) -> AnyValue {
    use any_value::Value as V;
    let value = match value {
        Value::String(text) => V::StringValue(text.clone()),
        Value::Bool(v) => V::BoolValue(*v),
        Value::Int(v) => V::IntValue(*v),
        Value::Double(v) => V::DoubleValue(*v),
        Value::Array(items) => V::ArrayValue(ArrayValue {
            values: items.iter().map(any_value).collect(),
        }),
        other => panic!("the generator never produces {other:?}"),
    };
    AnyValue { value: Some(value) }
}

fn attributes(list: &[(String, Value)]) -> Vec<KeyValue> {
    let one = |(key, value): &(String, Value)| KeyValue {
        key: key.clone(),
        value: Some(any_value(value)),
        ..Default::default()
    };
    list.iter().map(one).collect()
}

fn id_bytes(n: u8) -> Vec<u8> {
    if n == 0 { Vec::new() } else { span_id(n).0.to_vec() }
}

fn otlp(span: &Span) -> OtlpSpan {
    let event = |event: &crate::spans::Event| Event {
        time_unix_nano: span.start.saturating_add_signed(event.since_start),
        name: event.name.clone(),
        attributes: attributes(&event.attributes),
        ..Default::default()
    };
    let link = |link: &crate::spans::Link| Link {
        trace_id: trace_id(link.trace).0.to_vec(),
        span_id: id_bytes(link.span),
        attributes: attributes(&link.attributes),
        ..Default::default()
    };
    OtlpSpan {
        trace_state: span.trace_state().to_owned(),
        trace_id: trace_id(span.trace).0.to_vec(),
        span_id: id_bytes(span.id),
        parent_span_id: id_bytes(span.parent),
        name: span.name.clone(),
        kind: span.kind as i32,
        start_time_unix_nano: span.start,
        end_time_unix_nano: span.start.saturating_add_signed(span.duration),
        attributes: attributes(&span.attributes),
        events: span.events.iter().map(event).collect(),
        links: span.links.iter().map(link).collect(),
        // An empty status must be equivalent to an absent one.
        status: (span.status != 0 || !span.message.is_empty() || span.id.is_multiple_of(2)).then(|| Status {
            code: span.status as i32,
            message: span.message.clone(),
        }),
        ..Default::default()
    }
}

/// One request with these spans. Adjacent spans with the same resource and scope are grouped.
pub(crate) fn body<'a>(spans: impl IntoIterator<Item = &'a Span>) -> Vec<u8> {
    let spans: Vec<&Span> = spans.into_iter().collect();
    let resource_spans = spans
        .chunk_by(|a, b| a.resource == b.resource)
        .map(|spans| ResourceSpans {
            resource: Some(Resource {
                attributes: attributes(&spans[0].resource),
                ..Default::default()
            }),
            scope_spans: spans
                .chunk_by(|a, b| a.library == b.library && a.library_attributes == b.library_attributes)
                .map(|spans| ScopeSpans {
                    scope: (!spans[0].library.0.is_empty()).then(|| InstrumentationScope {
                        name: spans[0].library.0.clone(),
                        version: spans[0].library.1.clone(),
                        attributes: attributes(&spans[0].library_attributes),
                        ..Default::default()
                    }),
                    spans: spans.iter().map(|span| otlp(span)).collect(),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        })
        .collect();
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

pub(crate) async fn ingest(case: &Case) -> Fixture {
    let mut fixture = Fixture::new();
    let mut requests: Vec<(usize, Step)> = case
        .requests
        .iter()
        .map(|(at, step)| (at.index(case.spans.len() + 1), *step))
        .collect();
    requests.sort_by_key(|(at, _)| *at);
    let mut from = 0;
    for (to, step) in requests {
        if from < to {
            let appended = fixture.send_body(&body(&case.spans[from..to]));
            assert_eq!(appended.duplicates, 0);
            from = to;
        }
        match step {
            Step::Nothing => {}
            Step::Cut => {
                fixture.flusher.cut().await.unwrap();
            }
            Step::Flush => fixture.flush().await,
        }
    }
    if from < case.spans.len() {
        fixture.send_body(&body(&case.spans[from..]));
    }
    for resent in case
        .resent
        .iter()
        .map(|at| at.get(&case.spans))
        .chain(&case.resent_spans)
    {
        fixture.send_body(&body([resent]));
    }
    let records: Vec<_> = fixture
        .catalog
        .view()
        .blocks_of(&fixture.tenant)
        .map(|r| r.id)
        .collect();
    for (position, id) in records.into_iter().enumerate() {
        if case.unlisted >> (position % 8) & 1 == 1 {
            fixture.unlist(id);
        }
    }
    fixture
}

async fn check(case: &Case) -> Result<(), TestCaseError> {
    check_stored(&ingest(case).await, case).await
}

/// Runs the case's queries on `fixture`, which must show exactly the case's spans.
pub(crate) async fn check_stored(fixture: &Fixture, case: &Case) -> Result<(), TestCaseError> {
    for search in &case.searches {
        let text = &search.text;
        let Ok(query) = query::parse(text) else {
            // by() without coalesce() before a spanset operator is rejected by design.
            continue;
        };
        let mut request = SearchRequest {
            window: search.window,
            limit: search.limit,
            spans_per_spanset: search.spans_per_spanset,
            after: None,
        };
        for page in 0..2 {
            let expected = naive::search(&query, &request, &case.spans);
            let answer = fixture.search_with(text, request, None).await;
            prop_assert_eq!(answer.stats.missing, Vec::<String>::new());
            prop_assert_eq!(&answer.traces, &expected, "page {} of {}", page, text);
            request.after = expected.last().map(TraceMatch::place);
        }
        request.after = None;
        let mut all = naive::search(
            &query,
            &SearchRequest {
                limit: usize::MAX,
                ..request
            },
            &case.spans,
        );
        all.sort_by_key(|found| (std::cmp::Reverse(found.duration_nanos), found.trace_id));
        let slowest = format!("{text} with(slowest=true)");
        for expected in all.chunks(request.limit).take(2) {
            let answer = fixture.search_with(&slowest, request, None).await;
            prop_assert_eq!(answer.traces.as_slice(), expected, "{}", slowest);
            request.after = expected.last().map(|last| Order::Slowest.place(last));
        }
    }
    for (text, step) in &case.metrics {
        let Ok(query) = query::parse(text) else {
            continue;
        };
        // From the second run on the blocks' aggregates are cached, and the window moves over them.
        for intervals in [
            Intervals::range(1001, 1004, *step).unwrap(),
            Intervals::range(998, 1010, 1000).unwrap(),
            Intervals::range(990, 2000, *step * 3).unwrap(),
            Intervals::range(970, 2000, *step * 3).unwrap(),
            Intervals::range(1004, 2000, *step * 3).unwrap(),
        ] {
            let expected = series::series(&query, &intervals, &case.spans);
            let (found, answer) = fixture.measure(text, intervals).await;
            prop_assert_eq!(answer.stats.missing, Vec::<String>::new());
            series::compare(text, found.series, expected).map_err(TestCaseError::fail)?;
        }
    }
    Ok(())
}

fn env_number(name: &str, default: u32) -> u32 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn queries_over_blocks_spool_and_live_spans_match_the_naive_evaluator() {
    run_cases(any_case(), async |case| check(&case).await);
}

pub(crate) fn run_cases<S: Strategy>(cases: S, check: impl AsyncFn(S::Value) -> Result<(), TestCaseError>) {
    let mut seed = [0; 32];
    seed[..4].copy_from_slice(&env_number("RANDOM_SEED", 1).to_le_bytes());
    let config = ProptestConfig {
        cases: env_number("RANDOM_CASES", CASES),
        failure_persistence: None,
        max_shrink_iters: env_number("RANDOM_SHRINKS", 4_000),
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &seed));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    if let Err(error) = runner.run(&cases, |case| runtime.block_on(check(case))) {
        panic!("{error}");
    }
}

//! Property test: a trace counts the same wherever its spans are stored, or the answer says that it is provisional.
//!
//! Spans are sent in any order and any number of times, some with their error in a separate part, and some hours after their
//! parents. Some have a sampling weight of their own, and some that of their root. Between the batches the head is spooled,
//! flushed, merged and rolled up. At last the blocks are thinned.

use std::cell::Cell;
use std::sync::Arc;

use counts::{Breakdown, Counts, MINUTE_NANOS, Plan, Table};
use model::weight::{JAEGER_RATE_KEY, Rates};
use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;
use query::budget::{Budget, Limits};
use query::counting::CountsPlan;
use query::metrics::{Intervals, SeriesSet};
use query::reason::{Code, Reason};
use query::view::View;
use search::context::QueryContext;
use search::distributed::live_scan::ScannedTails;
use search::distributed::remote_plan::RemotePlan;
use search::snapshot::Snapshot;
use shard::compaction::Rewrite;

use super::{START, Sent, VIEWS, any_spans, count, details, has_callees_on_both_sides, listed, naive, plan, rewrite};
use crate::fixture::{Fixture, metrics_plan, request, span, text, trace_id};
use crate::stand_ins::DAY;

const BATCHES: usize = 5;
const CASES: u32 = 40;
/// With this `query_bytes_max`, a query affords the correction of two small blocks, and not that of three.
const LOW_BYTES_MAX: u64 = 360_000;
/// The counts are checked for this many minutes. Model calls and sampled traces come later, because the naive evaluator of counts
/// lacks them.
const COUNTED_MINUTES: u32 = 300;

const QUERIES: [&str; 7] = [
    "{ } | count_over_time() by (status, name)",
    "{ nestedSetParent < 0 } | rate() by (resource.service.name)",
    "{ status != error } | quantile_over_time(duration, .5)",
    "{ status = error } | histogram_over_time(duration)",
    "{ } | max_over_time(duration) by (status)",
    "{ } | sum_over_time(llm:inputTokens) by (resource.service.name, llm:model)",
    "{ llm:model != nil } | count_over_time()",
];

/// The step that follows a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Nothing,
    Spool,
    Flush,
    /// The block's record lacks its list of split traces.
    FlushUnlisted,
    Merge,
    RollUp,
}

/// A span, with a bit for each batch that has it.
#[derive(Debug, Clone)]
struct Delivery {
    span: Sent,
    batches: u8,
    /// If it is not 0, the span's error is in a separate part, which these batches have.
    batches_of_error: u8,
}

impl Delivery {
    /// The rows in these batches.
    fn rows(&self, batches: u8) -> Vec<Sent> {
        let main = Sent {
            is_error: self.span.is_error && self.batches_of_error == 0,
            ..self.span.clone()
        };
        let error = Sent {
            is_running: true,
            ..self.span.clone()
        };
        let rows = [(self.batches, main), (self.batches_of_error, error)].into_iter();
        rows.filter(|(own, _)| own & batches != 0).map(|(_, row)| row).collect()
    }

    /// The span that the rows of these batches make.
    fn folded(&self, batches: u8) -> Option<Sent> {
        let rows = self.rows(batches);
        Some(Sent {
            is_error: rows.iter().any(|row| row.is_error),
            is_running: rows.iter().all(|row| row.is_running),
            ..rows.first()?.clone()
        })
    }
}

#[derive(Debug, Clone)]
struct Case {
    deliveries: Vec<Delivery>,
    /// Each with a bit for each batch that has it.
    later_spans: Vec<(Span, u8)>,
    steps: [Step; BATCHES],
    step_minutes: u32,
    /// Whether some spans begin three hours after their parents.
    has_long_traces: bool,
    has_leader: bool,
    view: Option<&'static str>,
}

fn any_batches() -> impl Strategy<Value = u8> {
    let once = (0..BATCHES).prop_map(|batch| 1_u8 << batch);
    prop_oneof![3 => once, 1 => 1..1_u8 << BATCHES]
}

/// Two traces in which a proxy and an SDK both record one call, and its tokens arrive late.
fn model_calls() -> Vec<Span> {
    let start = START + u64::from(COUNTED_MINUTES + 20) * MINUTE_NANOS;
    let mut spans = Vec::new();
    for trace in [20, 21] {
        let call = |id: u8, model: &str| Span {
            start_time_unix_nano: start,
            end_time_unix_nano: start + 1_000,
            attributes: vec![text("gen_ai.request.model", model.to_owned())],
            ..span(trace, id, 0, 0, 2 + id)
        };
        let tokens = text("gen_ai.usage.input_tokens", trace.to_string());
        let mut outer = call(0, "fast");
        outer.attributes.push(tokens.clone());
        let late_tokens = Span {
            end_time_unix_nano: 0,
            attributes: vec![tokens],
            ..call(1, "large")
        };
        spans.extend([outer, call(1, "large"), late_tokens]);
    }
    spans
}

/// Three traces of three spans. The roots of two state the rate of their trace, as Jaeger's clients do. The last span of each
/// begins so many minutes after the others.
fn sampled_traces(delay_minutes: u64) -> Vec<Span> {
    let start = START + u64::from(COUNTED_MINUTES + 20) * MINUTE_NANOS;
    let states = [
        ["vivace=trace:0.25", "", ""],
        ["vivace=trace:0.125", "ot=th:8", ""],
        ["ot=th:c", "vivace=span:0.5", ""],
    ];
    let mut spans = Vec::new();
    for (trace, states) in (22..).zip(states) {
        for (id, state) in (0..).zip(states) {
            let rate = Rates::weigh_trace(state.as_bytes()).then(|| text(JAEGER_RATE_KEY, "0.25".to_owned()));
            let start = start + u64::from(id == 2) * delay_minutes * MINUTE_NANOS;
            spans.push(Span {
                start_time_unix_nano: start,
                end_time_unix_nano: start + 1_000,
                trace_state: state.to_owned(),
                attributes: Vec::from_iter(rate),
                ..span(trace, id, 0, 0, [2, 5, 8][usize::from(id)])
            });
        }
    }
    spans
}

fn any_case() -> impl Strategy<Value = Case> {
    use Step::{Flush, FlushUnlisted, Merge, Nothing, RollUp, Spool};
    let step = select(vec![
        Nothing,
        Spool,
        Flush,
        Flush,
        Flush,
        FlushUnlisted,
        Merge,
        Merge,
        RollUp,
    ]);
    let arrivals = prop::collection::vec((any_batches(), prop::option::of(any_batches()), 0..4_u8), 40);
    let spans = (any_spans(), arrivals, prop::collection::vec(any_batches(), 15));
    let view = select(vec![None, None, None, Some(VIEWS[0]), Some(VIEWS[1])]);
    let reading = (
        select(vec![1_u32, 5, 60]),
        prop::bool::weighted(0.25),
        any::<bool>(),
        view,
    );
    (spans, prop::array::uniform5(step), reading).prop_map(|(spans, steps, reading)| {
        let (spans, arrivals, batches_of_later) = spans;
        let (step_minutes, has_long_traces, has_leader, view) = reading;
        let mut deliveries = Vec::new();
        for ((mut span, _), (batches, batches_of_error, delay)) in spans.into_iter().zip(arrivals) {
            if has_long_traces && delay == 0 {
                span.minute += 180;
            }
            deliveries.push(Delivery {
                batches,
                batches_of_error: batches_of_error.filter(|_| span.is_error).unwrap_or(0),
                span,
            });
        }
        Case {
            deliveries,
            later_spans: model_calls()
                .into_iter()
                .chain(sampled_traces(if has_long_traces { 180 } else { 2 }))
                .zip(batches_of_later)
                .collect(),
            steps,
            step_minutes,
            has_long_traces,
            has_leader,
            view,
        }
    })
}

/// The answers so far.
#[derive(Debug, Default)]
struct AnswerCounts {
    exact: Cell<u32>,
    provisional: Cell<u32>,
}

impl AnswerCounts {
    /// Whether the answer has to be exact. No other mark is allowed.
    fn is_unmarked(&self, missing: &[Reason]) -> bool {
        assert!(
            missing.iter().all(|reason| reason.code == Code::Provisional),
            "{missing:?}"
        );
        let counter = if missing.is_empty() {
            &self.exact
        } else {
            &self.provisional
        };
        counter.update(|answers| answers + 1);
        missing.is_empty()
    }
}

struct Run<'a> {
    case: &'a Case,
    limits: Limits,
    tally: &'a AnswerCounts,
    split: Fixture,
    /// Has all spans in one live table, and is scanned. Other tests compare such scans with the naive evaluator of TraceQL.
    whole: Fixture,
}

impl Run<'_> {
    /// The snapshot that the coordinating node has for a plan.
    async fn snapshot(&self, plan: RemotePlan) -> (Arc<Snapshot>, QueryContext) {
        let snapshot = self.split.snapshot().await;
        let context = self.split.context(Budget::new(self.limits));
        if !self.case.has_leader {
            return (snapshot, context);
        }
        let of_leader = self.split.context(Budget::new(self.limits));
        let result = search::workers::live_worker::run(Snapshot::clone(&snapshot), &plan, &of_leader).await;
        let coordinating = Snapshot {
            scanned: Arc::new(ScannedTails::new(vec![result.unwrap()], &Budget::default()).unwrap()),
            ..Snapshot::of_blocks(Arc::clone(&snapshot.view), &snapshot.tenant)
        };
        (Arc::new(coordinating), context)
    }

    async fn counts(&self, breakdowns: &[Breakdown], step_minutes: u32) -> (Counts, Vec<Reason>) {
        let plan = Plan {
            steps: COUNTED_MINUTES / step_minutes,
            breakdowns: breakdowns.into(),
            ..plan(step_minutes)
        };
        self.counts_by(plan).await
    }

    async fn counts_by(&self, plan: Plan) -> (Counts, Vec<Reason>) {
        let query = CountsPlan { plan, filter: None };
        let (snapshot, context) = Box::pin(self.snapshot(RemotePlan::Counts(query.clone()))).await;
        let answer = search::queries::request_counts::answer(&snapshot, &query, &context).await;
        let (counts, stats) = answer.unwrap();
        (counts, stats.missing)
    }

    async fn check_counts(&self, spans: &[Sent]) {
        let Case { step_minutes, view, .. } = *self.case;
        let (mut found, missing) = self.counts(&Breakdown::BASIC, step_minutes).await;
        let mut expected = naive(spans, step_minutes, view.is_some());
        if view.is_some() && has_callees_on_both_sides(spans) {
            found[Breakdown::Calls] = Table::default();
            expected[Breakdown::Calls] = Table::default();
        }
        if self.tally.is_unmarked(&missing) {
            assert_eq!(listed(&found), listed(&expected));
        }
        let (found, missing) = self.counts(&Breakdown::DETAILED, step_minutes).await;
        if view.is_none() && self.tally.is_unmarked(&missing) {
            details::check_numbers(found, spans, step_minutes);
        }
    }

    /// Compares all counts with those of the unsplit spans, which include the later ones.
    async fn check_later_counts(&self) {
        let plan = Plan {
            start_minute: plan(1).start_minute + COUNTED_MINUTES,
            steps: 60,
            ..plan(5)
        };
        let (expected, _) = count(&self.whole, plan.clone()).await;
        let (found, missing) = self.counts_by(plan).await;
        if self.tally.is_unmarked(&missing) {
            assert_eq!(listed(&found), listed(&expected));
        }
    }

    /// A scan has no budget for corrections, and is always exact.
    async fn check_scans(&self) {
        let intervals = Intervals::range(START - DAY, START + DAY, 60 * MINUTE_NANOS).unwrap();
        for query in [QUERIES[0], "{ kind = consumer } | rate()"] {
            let query = format!("{query} with (exemplars=false)");
            let (found, _) = self.split.measure(&query, intervals).await;
            let (expected, _) = self.whole.measure(&query, intervals).await;
            assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{query}");
        }
    }

    async fn check_traceql(&self, queries: &[&str]) {
        let range = Intervals::range(START - DAY, START + DAY, 60 * MINUTE_NANOS).unwrap();
        let instant = Intervals::instant(START + MINUTE_NANOS, START + DAY).unwrap();
        for (query, intervals) in queries.iter().zip([range, instant].into_iter().cycle()) {
            // A weighted count of model calls is left to a scan.
            let query = format!(
                "{query} with (exemplars=false, extrapolate={})",
                !query.contains("llm:")
            );
            let mut plan = metrics_plan(&query, intervals).into_long_range();
            if let Some(view) = &self.split.view {
                plan = plan.within(view);
            }
            let Some(widened) = search::queries::summary::widened(&[], &plan).unwrap() else {
                assert!(self.split.view.is_some(), "{query}");
                continue;
            };
            let (snapshot, context) = Box::pin(self.snapshot(RemotePlan::LiveMetrics(widened))).await;
            let answer = search::queries::summary::answer(&[snapshot], &plan, &context).await;
            let Some((plan, answer)) = answer.unwrap() else {
                assert!(self.split.view.is_some() && query.contains("llm:"), "{query}");
                continue;
            };
            if self.tally.is_unmarked(&answer.stats.missing) {
                let mut found = answer.partial.finish(&plan, &context.budget).unwrap();
                let (expected, _) = self.whole.measure(&query, plan.intervals()).await;
                if query.contains("quantile") {
                    forgive_bucket_error(&mut found, &expected);
                }
                // The debug text makes two absent values equal, which are NaN.
                assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{query}");
            }
        }
    }

    fn send(&mut self, batch: u8) {
        let rows = self.case.deliveries.iter().flat_map(|delivery| delivery.rows(batch));
        let mut body = Vec::from_iter(rows.flat_map(|row| row.body()));
        for (span, _) in self.case.later_spans.iter().filter(|(_, batches)| batches & batch != 0) {
            body.extend(request(std::slice::from_ref(span)));
        }
        if !body.is_empty() {
            self.split.send_body(&body);
            self.whole.send_body(&body);
        }
    }

    async fn take(&self, step: Step) {
        let fixture = &self.split;
        match step {
            Step::Nothing if !self.case.has_long_traces => return,
            Step::Spool if !self.case.has_long_traces => {
                fixture.flusher.cut().await.unwrap();
                return;
            }
            _ => fixture.flush().await,
        }
        let newest = fixture.snapshot().await.blocks().last().map(|record| record.id);
        match (step, newest) {
            (Step::FlushUnlisted, Some(block)) => fixture.unlist(block),
            (Step::Merge, _) => _ = fixture.merge().await,
            (Step::RollUp, Some(_)) => fixture.roll_up(1).await,
            _ => {}
        }
        // A long trace is whole only once its parts are flushed and listed.
        fixture.find_long_traces().await;
    }

    async fn check(&mut self) {
        let view = self
            .case
            .view
            .map(|spans| Arc::new(View::new(vec![(spans.to_owned(), Vec::new())]).unwrap()));
        self.split.view.clone_from(&view);
        self.whole.view = view;
        let mut spans = Vec::new();
        for (at, step) in self.case.steps.into_iter().enumerate() {
            self.send(1 << at);
            Box::pin(self.take(step)).await;
            let sent = self
                .case
                .deliveries
                .iter()
                .filter_map(|delivery| delivery.folded((2 << at) - 1));
            spans = sent.collect();
            Box::pin(self.check_counts(&spans)).await;
            Box::pin(self.check_later_counts()).await;
            Box::pin(self.check_traceql(&QUERIES)).await;
            Box::pin(self.check_scans()).await;
        }
        self.split.flush().await;
        while self.split.merge().await {
            Box::pin(self.check_counts(&spans)).await;
        }
        let keeps = Arc::new(|trace: &model::TraceId| *trace == trace_id(0));
        rewrite(&self.split, Rewrite::Thin { keeps }).await;
        if self.case.view.is_none() {
            let (found, missing) = self.counts(&[Breakdown::Services], 60).await;
            let mut expected = Counts::default();
            expected[Breakdown::Services] = std::mem::take(&mut naive(&spans, 60, false)[Breakdown::Services]);
            assert_eq!((listed(&found), missing), (listed(&expected), Vec::new()));
            Box::pin(self.check_traceql(&QUERIES[2..3])).await;
        }
    }
}

/// A quantile is cut to the least and greatest value, which cannot be subtracted. So it may be anywhere in its bucket.
fn forgive_bucket_error(found: &mut SeriesSet, expected: &SeriesSet) {
    let samples = found.series.iter_mut().flat_map(|series| &mut series.samples);
    for ((_, value), (_, exact)) in samples.zip(expected.series.iter().flat_map(|series| &series.samples)) {
        if (*value - exact).abs() <= 0.02 * exact {
            *value = *exact;
        }
    }
}

/// The share of the answers that are provisional.
fn provisional_share(limits: Limits) -> f64 {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let tally = AnswerCounts::default();
    let outcome = TestRunner::new(ProptestConfig::with_cases(CASES)).run(&any_case(), |case| {
        runtime.block_on(Box::pin(async {
            let mut run = Run {
                case: &case,
                limits,
                tally: &tally,
                split: Fixture::new(),
                whole: Fixture::new(),
            };
            run.check().await;
        }));
        Ok(())
    });
    outcome.unwrap();
    f64::from(tally.provisional.get()) / f64::from(tally.provisional.get() + tally.exact.get())
}

#[test]
fn split_traces_count_as_whole_ones() {
    // A maximum is provisional if a late error has moved its span to another series.
    let share = provisional_share(Limits::default());
    assert!(share < 0.02, "{share}");
}

#[test]
fn with_a_low_budget_an_answer_is_exact_or_provisional() {
    let share = provisional_share(Limits {
        bytes_max: LOW_BYTES_MAX,
        ..Limits::default()
    });
    assert!((0.05..0.6).contains(&share), "{share}");
}

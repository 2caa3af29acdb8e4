//! TraceQL metrics: spans measured over time, as series.
//!
//! Data flow: [`MetricsPlan`] → [`metrics_chunk`] per chunk → [`MetricsPartial::merge`] in any order, or an [`Accumulator`] →
//! [`MetricsPartial::finish`]. A partial result is exact except for quantiles (relative error at most
//! [`sketch::RELATIVE_ERROR`]) and large [`distinct`] counts, and does not depend on how spans are divided into chunks: counts are integers, sums of
//! integers and durations are exact, exemplars are chosen by hash, and if there are too many series, those with the
//! smallest labels are kept for [`MetricsPartial::keep_largest`] to choose from.
//! The exception is `compare()` of an attribute with very many values ([`attributes`]).
//!
//! Hints: `exemplars`, `sample`, `span_sample`, `trace_sample`, `extrapolate` ([`weight`]) and `running`; others are ignored here.
//!
//! A span is assigned to an interval by its start alone. Sample `i` covers the right-closed interval that ends at its
//! timestamp.

mod accumulator;
pub mod attributes;
pub mod distinct;
mod durations;
pub mod exemplars;
pub mod finish;
mod groups;
mod largest;
pub mod partial;
mod present;
pub mod scan;
mod series_cells;
pub mod sketch;
pub mod summary;
pub mod tables;
pub mod tally;
pub mod weight;

use itertools::Itertools as _;
use model::TraceId;
use model::weight::ONE;

use crate::ast::{Body, Expr, FirstStage, Function, MetricsExpr, Query, SecondStage};
use crate::engine::bound::Bindings;
use crate::engine::llm::may_have_steps;
use crate::engine::row_expr::Program;
use crate::error::{Error, Result};
use crate::field::Field;
use crate::limits;
use crate::links::Links;
use crate::links::collect::Collection;
use crate::plan::Plan;
use crate::predicate::Predicate;
use crate::source::{Chunk, ColumnRef, TimeRange};
use crate::value::Static;

pub use accumulator::{Accumulator, BlockHook, Target};
pub use finish::{AdvisedSeries, Series, SeriesExemplar, SeriesSet};
pub use partial::MetricsPartial;
use weight::Sampling;

pub use scan::{ChunkMetrics, SpanKey, SplitTraceTest, metrics_chunk, metrics_chunk_at, metrics_chunk_joining};

/// The time intervals of a metrics query, one per sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intervals {
    /// Timestamp of the first sample; it covers the `step_nanos` up to and including itself.
    pub(crate) first_unix_nanos: u64,
    pub(crate) step_nanos: u64,
    pub(crate) count: u32,
    /// Spans outside are not counted, even where an interval reaches further.
    pub(crate) bounds: TimeRange,
    /// Whether this is an instant query: one interval with both ends included.
    pub(crate) instant: bool,
}

impl Intervals {
    /// Samples every `step_nanos`, at multiples of it, from the one at or before `start` to the one at or after `end`.
    ///
    /// Errors: [`Error::Parameter`] when `end` is not after `start`, the step is 0, or there are more than
    /// [`limits::INTERVALS_MAX`] intervals.
    pub fn range(start_unix_nanos: u64, end_unix_nanos: u64, step_nanos: u64) -> Result<Intervals> {
        if end_unix_nanos <= start_unix_nanos {
            return Err(Error::parameter("end", "must be after start"));
        }
        if step_nanos == 0 {
            return Err(Error::parameter("step", "must be greater than 0"));
        }
        let first = start_unix_nanos - start_unix_nanos % step_nanos;
        let steps = (end_unix_nanos - first).div_ceil(step_nanos);
        let count = u32::try_from(steps + 1).unwrap_or(u32::MAX);
        if count as usize > limits::INTERVALS_MAX {
            let message = format!("too small: more than {} intervals", limits::INTERVALS_MAX);
            return Err(Error::parameter("step", message));
        }
        // The first interval reaches one step before `start` and is counted in full, so that the same sample of two
        // overlapping queries has the same value.
        let bounds = TimeRange::ALWAYS;
        Ok(Intervals {
            first_unix_nanos: first,
            step_nanos,
            count,
            bounds,
            instant: false,
        })
    }

    /// One sample at `end` over `[start, end]`.
    ///
    /// Errors: [`Error::Parameter`] when `end` is not after `start`.
    pub fn instant(start_unix_nanos: u64, end_unix_nanos: u64) -> Result<Intervals> {
        if end_unix_nanos <= start_unix_nanos {
            return Err(Error::parameter("end", "must be after start"));
        }
        let step_nanos = end_unix_nanos - start_unix_nanos;
        let bounds = TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        };
        Ok(Intervals {
            first_unix_nanos: end_unix_nanos,
            step_nanos,
            count: 1,
            bounds,
            instant: true,
        })
    }

    /// `count` samples, of which the first has this timestamp.
    ///
    /// Errors: [`Error::Parameter`] unless [`Intervals::range`] could have given these steps.
    pub fn steps(first_unix_nanos: u64, step_nanos: u64, count: u32) -> Result<Intervals> {
        let end_unix_nanos = step_nanos
            .checked_mul(count.into())
            .and_then(|length| first_unix_nanos.checked_add(length));
        let is_aligned = step_nanos > 0 && first_unix_nanos.is_multiple_of(step_nanos);
        if !is_aligned || end_unix_nanos.is_none() || !(1..=limits::INTERVALS_MAX).contains(&(count as usize)) {
            return Err(Error::parameter("step", "does not give valid intervals"));
        }
        Ok(Intervals {
            first_unix_nanos,
            step_nanos,
            count,
            bounds: TimeRange::ALWAYS,
            instant: false,
        })
    }

    /// Without the intervals that begin before `unix_nanos`; that of an instant query is shortened. `None` if none is left.
    fn since(self, unix_nanos: u64) -> Option<Intervals> {
        if self.instant {
            let start_unix_nanos = self.bounds.start_unix_nanos.max(unix_nanos);
            return Self::instant(start_unix_nanos, self.bounds.end_unix_nanos).ok();
        }
        let first = (0..self.count).find(|index| self.covered(*index).start_unix_nanos >= unix_nanos)?;
        Some(Intervals {
            first_unix_nanos: self.timestamp_unix_nanos(first),
            count: self.count - first,
            ..self
        })
    }

    /// The step that Tempo picks when none is given: a 240th of the range, rounded down to a multiple of a round unit.
    pub fn auto_step_nanos(start_unix_nanos: u64, end_unix_nanos: u64) -> u64 {
        const SECOND: u64 = 1_000_000_000;
        const SHORT: u64 = 50_000_000;
        let range = end_unix_nanos.saturating_sub(start_unix_nanos);
        let wanted = range / 240;
        if range < 60 * SECOND {
            return (wanted / SHORT * SHORT).max(SHORT);
        }
        let round = [3600, 300, 60, 15, 5, 1]
            .into_iter()
            .map(|s| s * SECOND)
            .find(|unit| wanted >= *unit);
        round.map_or(SECOND, |unit| wanted / unit * unit)
    }

    /// Samples per series.
    pub fn count(&self) -> u32 {
        self.count
    }

    pub fn step_nanos(&self) -> u64 {
        self.step_nanos
    }

    pub fn timestamp_unix_nanos(&self, index: u32) -> u64 {
        self.first_unix_nanos
            .saturating_add(u64::from(index).saturating_mul(self.step_nanos))
    }

    /// The inclusive time range that the intervals cover.
    pub fn window(&self) -> TimeRange {
        if self.instant {
            return self.bounds;
        }
        TimeRange {
            // The first interval is clamped to the epoch.
            start_unix_nanos: self
                .first_unix_nanos
                .checked_sub(self.step_nanos)
                .map_or(0, |before| before + 1),
            end_unix_nanos: self.timestamp_unix_nanos(self.count - 1),
        }
    }

    /// The inclusive time range of one sample.
    pub fn covered(&self, index: u32) -> TimeRange {
        let end_unix_nanos = self.timestamp_unix_nanos(index);
        let start_unix_nanos = match index {
            0 => self.window().start_unix_nanos,
            _ => end_unix_nanos.saturating_sub(self.step_nanos).saturating_add(1),
        };
        TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        }
    }

    /// Whether every interval, and the overall window, ends at a whole second and includes it.
    pub(crate) fn are_of_whole_seconds(&self) -> bool {
        const SECOND: u64 = 1_000_000_000;
        !self.instant && self.first_unix_nanos.is_multiple_of(SECOND) && self.step_nanos.is_multiple_of(SECOND)
    }

    /// The index of the sample whose interval contains this time.
    #[inline]
    pub fn index(&self, unix_nanos: u64) -> Option<u32> {
        if self.instant {
            let inside = self.bounds.start_unix_nanos <= unix_nanos && unix_nanos <= self.bounds.end_unix_nanos;
            return inside.then_some(0);
        }
        if unix_nanos <= self.first_unix_nanos {
            return (unix_nanos >= self.window().start_unix_nanos).then_some(0);
        }
        let index = (unix_nanos - self.first_unix_nanos).div_ceil(self.step_nanos);
        (index < u64::from(self.count)).then_some(index as u32)
    }
}

/// The parameters of a metrics query besides its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricsRequest {
    pub intervals: Intervals,
    /// Maximum number of exemplars per pipeline; 0 for none. The query's hint `exemplars` overrides it, up to
    /// [`limits::EXEMPLARS_MAX`]; instant queries never have any.
    pub exemplars: usize,
}

/// A planned metrics query.
#[derive(Clone, Debug)]
pub struct MetricsPlan {
    pub(crate) intervals: Intervals,
    pub(crate) exemplars: usize,
    pub(crate) sampling: Option<Sampling>,
    /// Whether counts are extrapolated to include the spans that the sender's sampler dropped.
    pub(crate) extrapolates: bool,
    /// The pipelines, in the order in which `expr` mentions them.
    pub(crate) legs: Vec<Leg>,
    pub(crate) expr: MetricsExpr,
    is_long_range: bool,
    may_estimate: bool,
    /// Whether the query has the hint `sample`, with any value.
    has_sample_hint: bool,
    /// See [`MetricsPlan::at`]; 0 if it is unknown.
    now_unix_nanos: u64,
    /// See [`MetricsPlan::drawn`].
    is_drawn: bool,
    prefers_estimate: bool,
    /// See [`MetricsPlan::with_sliding_window`]; 0 for none.
    sliding_nanos: u64,
    /// See [`MetricsPlan::since`]. It is not sent to other nodes, because they never widen the intervals.
    since_unix_nanos: u64,
    text: String,
    /// `None` if the query follows no links; empty until they are resolved.
    pub(crate) links: Option<Links>,
    pub(crate) bindings: Bindings,
    /// Set if spans are listed instead of measured.
    pub(crate) collection: Option<Collection>,
    /// Whether spans without an end are counted too, for the dependency APIs: a one-way call never ends, and may lack a name.
    pub(crate) counts_running: bool,
    reads_parts: bool,
    /// See [`MetricsPlan::of_side`].
    pub(crate) only_side: Option<attributes::Side>,
    /// See [`MetricsPlan::within`].
    view: Option<std::sync::Arc<crate::view::View>>,
}

/// One pipeline with its metrics function.
#[derive(Clone, Debug)]
pub(crate) struct Leg {
    pub(crate) spans: Plan,
    /// The query text of `spans`.
    spans_text: String,
    pub(crate) first: FirstStage,
    /// The field that is measured, as a program.
    pub(crate) measured: Option<Program>,
    /// The selecting filter of `compare`.
    pub(crate) selection: Option<Predicate>,
}

impl Leg {
    /// Whether only steps have the measured field.
    pub(crate) fn measures_steps(&self) -> bool {
        self.first.function.measured_field().is_some_and(Field::reads_step)
    }

    /// Whether only steps contribute. A split trace is then joined only if one of its pieces has a step.
    pub(crate) fn counts_only_steps(&self) -> bool {
        self.measures_steps() || self.spans.only_filter().is_some_and(|filter| filter.needs_step())
    }

    /// Whether a span's contribution can change when more of its trace is known.
    pub(crate) fn needs_whole_trace(&self) -> bool {
        self.spans.needs_whole_trace()
            || self.first.by.iter().any(Field::needs_whole_trace)
            || self.measured.as_ref().is_some_and(|program| program.fields.iter().any(Field::needs_whole_trace))
            // `compare()` shows the root's name and service.
            || matches!(self.first.function, Function::Compare { .. })
    }
}

impl MetricsPlan {
    /// Plans a checked metrics query.
    ///
    /// Errors: [`Error::Invalid`] with Tempo's message if the query is a search.
    pub fn new(query: &Query, request: MetricsRequest) -> Result<MetricsPlan> {
        let Body::Metrics(expr) = &query.body else {
            return Err(Error::invalid("not a metrics query"));
        };
        let mut legs = Vec::new();
        collect_legs(expr, &mut legs)?;
        let hint = query
            .hints
            .iter()
            .find(|hint| hint.key == "exemplars")
            .map(|hint| &hint.value);
        let exemplars = match hint {
            _ if request.intervals.instant => 0,
            Some(Static::Bool(false)) => 0,
            Some(Static::Bool(true)) => request.exemplars.max(limits::EXEMPLARS_MAX),
            Some(Static::Int(n)) => usize::try_from(*n).unwrap_or(0),
            _ => request.exemplars,
        };
        let needs_whole_trace = legs.iter().any(Leg::needs_whole_trace);
        Ok(MetricsPlan {
            sampling: Sampling::of(&query.hints, needs_whole_trace),
            extrapolates: !query
                .hints
                .iter()
                .any(|hint| hint.key == "extrapolate" && hint.value == Static::Bool(false)),
            intervals: request.intervals,
            exemplars: exemplars.min(limits::EXEMPLARS_MAX),
            legs,
            expr: expr.clone(),
            is_long_range: false,
            may_estimate: query.is_hinted("sample"),
            has_sample_hint: query.hints.iter().any(|hint| hint.key == "sample"),
            now_unix_nanos: 0,
            is_drawn: false,
            prefers_estimate: false,
            sliding_nanos: 0,
            since_unix_nanos: 0,
            text: query.to_string(),
            links: query.follows_links().then(Links::default),
            bindings: Bindings::new(query)?,
            collection: None,
            counts_running: query.is_hinted("running"),
            reads_parts: query.fields().iter().any(Field::is_added_by_parts),
            only_side: None,
            view: None,
        })
    }

    /// Whether the plan needs [`MetricsPlan::with_links`].
    pub fn follows_links(&self) -> bool {
        self.links.is_some()
    }

    /// The plan with the result of [`crate::links::resolve`].
    #[must_use]
    pub fn with_links(mut self, links: Links) -> MetricsPlan {
        self.legs.iter_mut().for_each(|leg| leg.spans.bind(&links));
        self.bindings.waits = Some(links.waits.clone());
        self.links = self.links.and(Some(links));
        self
    }

    /// Whether the plan is a step of [`crate::links::resolve`].
    pub fn collects(&self) -> bool {
        self.collection.is_some()
    }

    /// The ascending traces that are to be looked up by id, instead of scanning the window.
    pub fn only_traces(&self) -> Option<&[TraceId]> {
        self.collection.as_ref()?.looked_up.as_deref()
    }

    /// The number of span ids that travel with the plan, roughly.
    pub fn listed_spans(&self) -> usize {
        let among = self
            .collection
            .as_ref()
            .and_then(|collection| collection.among.as_ref());
        self.links.as_ref().map_or(0, Links::spans) + among.map_or(0, |among| among.traces().len())
    }

    /// Whether a part of a span in another chunk can change the result, so that its trace has to be joined.
    pub fn reads_parts(&self) -> bool {
        self.reads_parts || self.counts_running || self.collects()
    }

    /// Whether spans count with their senders' sampling weights.
    pub fn extrapolates(&self) -> bool {
        self.extrapolates
    }

    /// The query as text, from which [`crate::parse()`] gives the same query.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A text that plans share only if they aggregate every chunk alike, given the same intervals. `None` if the plan depends on
    /// spans outside the chunk.
    pub fn cache_key(&self) -> Option<String> {
        let is_local = self.links.is_none() && self.collection.is_none();
        is_local.then(|| format!("{} {:?} {}", self.exemplars, self.only_side, self.text))
    }

    pub fn intervals(&self) -> Intervals {
        self.intervals
    }

    #[must_use]
    pub fn with_intervals(&self, intervals: Intervals) -> MetricsPlan {
        MetricsPlan {
            intervals,
            ..self.clone()
        }
    }

    /// The most exemplars of each pipeline.
    pub fn exemplars(&self) -> usize {
        self.exemplars
    }

    /// See [`MetricsPlan::preferring_estimate`].
    pub fn prefers_estimate(&self) -> bool {
        self.prefers_estimate
    }

    /// The plan that counts no span before `unix_nanos`, by whole steps, also after its steps are widened to whole cells.
    /// `None` if no step is left.
    pub fn since(&self, unix_nanos: u64) -> Option<MetricsPlan> {
        Some(MetricsPlan {
            intervals: self.intervals.since(unix_nanos)?,
            since_unix_nanos: unix_nanos.max(self.since_unix_nanos),
            ..self.clone()
        })
    }

    /// The time before which no span may be counted; 0 unless [`MetricsPlan::since`] has set one.
    pub fn since_unix_nanos(&self) -> u64 {
        self.since_unix_nanos
    }

    /// Makes each sample cover the `nanos` up to it, rounded up to whole steps, as a range vector of PromQL does. The first
    /// samples cover only the steps that the query has. Only [`MetricsPartial::finish`] depends on it.
    #[must_use]
    pub fn with_sliding_window(self, nanos: u64) -> MetricsPlan {
        MetricsPlan {
            sliding_nanos: nanos,
            ..self
        }
    }

    /// Whether the query has the hint `sample=true`, which allows an estimate where a scan would cost too much.
    pub fn may_estimate(&self) -> bool {
        self.may_estimate
    }

    /// The plan for a client that prefers an estimate to a refusal, and cannot say so: Drilldown's breakdowns have no hints.
    #[must_use]
    pub fn for_dashboard(self) -> MetricsPlan {
        self.drawn().preferring_estimate()
    }

    /// [`MetricsPlan::for_dashboard`] without [`MetricsPlan::drawn`].
    #[must_use]
    pub fn preferring_estimate(self) -> MetricsPlan {
        MetricsPlan {
            prefers_estimate: true,
            ..self
        }
    }

    /// The plan that estimates the result, for a query whose scan has exceeded its budget. `None` if this plan is one already,
    /// or unless the query has the hint `sample=true`, or has no such hint and the plan is [`MetricsPlan::for_dashboard`].
    pub fn estimate(&self) -> Option<MetricsPlan> {
        let is_allowed = self.may_estimate || (self.prefers_estimate && !self.has_sample_hint);
        (is_allowed && !(self.may_estimate && self.is_long_range)).then(|| MetricsPlan {
            may_estimate: true,
            is_long_range: true,
            ..self.clone()
        })
    }

    /// Whether the query is `compare()`.
    pub fn is_comparison(&self) -> bool {
        self.legs.iter().any(|leg| leg.selection.is_some())
    }

    /// Whether the query is a `compare()` that no hint keeps from reading a sample.
    pub fn may_sample_sides(&self) -> bool {
        self.is_comparison()
            && self.links.is_none()
            && self.sampling.is_none()
            && (self.may_estimate || !self.has_sample_hint)
    }

    /// The plan of a `compare()` that counts only one side. It cannot be sent to other nodes.
    #[must_use]
    pub fn of_side(&self, side: attributes::Side) -> MetricsPlan {
        MetricsPlan {
            only_side: Some(side),
            ..self.clone()
        }
    }

    /// Whether the series are buckets of `histogram_over_time()`.
    pub fn is_histogram(&self) -> bool {
        let mut functions = self.legs.iter().map(|leg| &leg.first.function);
        functions.any(|function| matches!(function, Function::HistogramOverTime(_)))
    }

    /// How many series of each pipeline must be kept to find the `series_max` largest. Unlimited if the query selects among
    /// series, because a dropped series could be the selected one. Then only memory and samples are bounded, and a
    /// query that exceeds those limits is refused.
    pub fn kept_series_max(&self, series_max: usize) -> usize {
        if self.chooses_series() {
            usize::MAX
        } else {
            series_max.max(limits::RANKED_GROUPS_MAX)
        }
    }

    /// Whether a series' presence in the result depends on its values or on other series.
    pub(crate) fn chooses_series(&self) -> bool {
        fn chooses(expr: &MetricsExpr) -> bool {
            match expr {
                MetricsExpr::Scalar(_) => false,
                MetricsExpr::Pipeline { second, .. } => !second.is_empty(),
                MetricsExpr::Staged(inner, second) => !second.is_empty() || chooses(inner),
                MetricsExpr::Math { lhs, rhs, .. } => {
                    let is_scalar = |side: &MetricsExpr| matches!(side, MetricsExpr::Scalar(_));
                    chooses(lhs) || chooses(rhs) || !(is_scalar(lhs) || is_scalar(rhs))
                }
            }
        }
        chooses(&self.expr)
    }

    /// Whether a series found late can displace another at a timestamp that is already complete (the late series counts
    /// as zero there). If so, no sample is final before the query ends.
    pub fn ranks_series(&self) -> bool {
        fn ranks(expr: &MetricsExpr) -> bool {
            let any = |stages: &[SecondStage]| {
                let is_rank = |stage: &SecondStage| matches!(stage, SecondStage::TopK(_) | SecondStage::BottomK(_));
                stages.iter().any(is_rank)
            };
            match expr {
                MetricsExpr::Scalar(_) => false,
                MetricsExpr::Pipeline { second, .. } => any(second),
                MetricsExpr::Staged(inner, second) => any(second) || ranks(inner),
                MetricsExpr::Math { lhs, rhs, .. } => ranks(lhs) || ranks(rhs),
            }
        }
        ranks(&self.expr)
    }

    /// The factor that converts fixed-point weights into span counts.
    pub(crate) fn count_scale(&self) -> f64 {
        self.sampling.map_or(1.0, |sampling| sampling.scale) / ONE as f64
    }

    /// A human-readable description of the plan.
    pub fn explain(&self) -> String {
        use std::fmt::Write as _;
        let mut out = String::new();
        let window = self.intervals.window();
        let _ = writeln!(out, "metrics {}", self.text);
        let _ = writeln!(
            out,
            "window: {}..={} ns, {} samples {} apart, exemplars: {}",
            window.start_unix_nanos,
            window.end_unix_nanos,
            self.intervals.count(),
            crate::value::duration_text(i64::try_from(self.intervals.step_nanos()).unwrap_or(i64::MAX)),
            self.exemplars
        );
        let whole = if self.needs_whole_trace() { "yes" } else { "no" };
        let _ = writeln!(out, "needs whole traces: {whole}");
        for leg in &self.legs {
            let by = leg.first.by.iter().format(", ");
            let _ = writeln!(out, "measures {} by ({by})", leg.first.function.word());
            crate::plan::explain::explain_plan(&leg.spans, &mut out);
            if let Some(selection) = &leg.selection {
                let _ = writeln!(out, "- against [{selection}]");
                crate::plan::explain::explain_filters(std::slice::from_ref(selection), &mut out);
            }
        }
        out
    }

    /// Whether traces that are in several chunks must be joined. If not, the split set may be left empty and every
    /// chunk is evaluated independently.
    pub fn needs_whole_trace(&self) -> bool {
        self.legs.iter().any(Leg::needs_whole_trace)
    }

    /// False only if the chunk has no part of a span that can make the span match.
    pub fn may_gain_from(&self, chunk: &dyn Chunk) -> bool {
        self.legs.iter().any(|leg| leg.spans.may_gain_from(chunk))
    }

    /// The test by which a join leaves out traces that cannot contribute.
    pub fn prefilter(&self) -> crate::Prefilter {
        crate::Prefilter::of(self.legs.iter().map(|leg| &leg.spans))
    }

    /// Whether only traces with a failed span can contribute.
    pub fn needs_failure(&self) -> bool {
        self.legs.iter().all(|leg| leg.spans.needs_failure())
    }

    /// False only if nothing in the chunk can contribute. Reads no columns. `has_split` as for
    /// [`crate::SearchPlan::may_match`].
    pub fn may_match(&self, chunk: &dyn Chunk, has_split: bool) -> bool {
        let collection = self.collection.as_ref();
        if collection
            .and_then(Collection::only_spans)
            .is_some_and(|spans| !chunk.may_hold_any(spans.traces()))
        {
            return false;
        }
        if self.legs.iter().all(Leg::counts_only_steps) && (has_split || !may_have_steps(chunk)) {
            return may_have_steps(chunk);
        }
        if has_split && self.may_gain_from(chunk) {
            return true;
        }
        let lacks_selection = |leg: &Leg| {
            leg.selection
                .as_ref()
                .is_some_and(|selection| !selection.may_match(chunk))
        };
        if self.only_side == Some(attributes::Side::Selection) && !has_split && self.legs.iter().all(lacks_selection) {
            return false;
        }
        let lacks_links = || !chunk.may_contain(&ColumnRef::Links, &Static::Nil);
        // Every counted span starts inside the window, so a chunk outside has nothing to count, and a trace that has to
        // be joined is reported by a chunk inside.
        chunk.time_range().overlaps(&self.intervals.window())
            && !(collection.is_some_and(|collection| collection.lists_links) && !has_split && lacks_links())
            && self.legs.iter().any(|leg| {
                leg.spans.may_match(chunk) || (has_split && leg.needs_whole_trace() && leg.spans.part_may_match(chunk))
            })
    }
}

fn collect_legs(expr: &MetricsExpr, legs: &mut Vec<Leg>) -> Result<()> {
    match expr {
        MetricsExpr::Scalar(_) => {}
        MetricsExpr::Math { lhs, rhs, .. } => {
            collect_legs(lhs, legs)?;
            collect_legs(rhs, legs)?;
        }
        MetricsExpr::Staged(inner, _) => collect_legs(inner, legs)?,
        MetricsExpr::Pipeline { spans, first, .. } => {
            let measured = first.function.measured_field().cloned().map(Expr::Field);
            let measured = measured.as_ref().map(Program::new).transpose()?;
            let selection = match &first.function {
                Function::Compare { selection, .. } => Some(Predicate::compile(selection.as_ref())?),
                _ => None,
            };
            let read = Vec::from_iter(first.by.iter().chain(first.function.measured_field()));
            legs.push(Leg {
                spans: Plan::reading(spans, &read)?,
                spans_text: spans.to_string(),
                first: first.clone(),
                measured,
                selection,
            });
        }
    }
    Ok(())
}

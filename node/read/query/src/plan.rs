//! The query planner: compiles a checked query for the engine.
//!
//! A plan numbers the span filters of a query ([`Plan::leaves`], evaluated column by column) and the expressions that
//! are evaluated span by span ([`Plan::programs`]), and keeps the stages as a tree over those numbers. It is built once
//! and shared by all threads; a peer builds the same plan from the query's text and the request.

pub(crate) mod explain;

use std::sync::Arc;
use std::time::Duration;

use model::times::SPAN_REACH_NANOS;
use model::{Scope, TraceId};

use crate::answer::{Order, Place};
use crate::ast::{
    Aggregate, ArithOp, Body, Expr, Flavour, Pipeline, Query, ScalarExpr, ScalarFilter, SpansetExpr, SpansetOp, Stage,
};
use crate::elements::Choices;
use crate::engine::bound::Bindings;
use crate::engine::pipeline::Marks;
use crate::engine::row_expr::Program;
use crate::error::{Error, Result};
use crate::field::{Field, FieldSet, Name};
use crate::links::Links;
use crate::matcher::Matcher;
use crate::predicate::{self, Predicate, expr_fields};
use crate::source::{Chunk, TimeRange};
use crate::value::{CompareOp, Static};

/// The parameters of a search besides its query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchRequest {
    /// Only traces with a span that overlaps this window match. All spans of such a trace are evaluated.
    pub window: TimeRange,
    /// Maximum number of traces returned, in the plan's [`Order`]. At least 1.
    pub limit: usize,
    /// Maximum number of spans returned per spanset; 0 for all.
    pub spans_per_spanset: usize,
    /// The pagination cursor: the place of the previous page's last trace. `None` for the first page.
    pub after: Option<Place>,
}

/// A planned search.
#[derive(Clone, Debug)]
pub struct SearchPlan {
    pub(crate) request: SearchRequest,
    pub(crate) order: Order,
    pub(crate) plan: Plan,
    /// Fields returned with each span, in order of mention.
    pub(crate) shown: FieldSet,
    text: String,
    stops_within: Option<Duration>,
    pub(crate) bindings: Bindings,
    /// `None` if the query follows no links; empty until they are resolved.
    pub(crate) links: Option<Links>,
}

/// A pipeline, compiled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    pub(crate) leaves: Vec<Predicate>,
    /// How many of the leaves belong to the first step, which decides which traces are candidates.
    pub(crate) first_leaves: usize,
    pub(crate) programs: Vec<Program>,
    pub(crate) choices: Choices,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Spanset(SpansetStep),
    Scalar(ScalarStep),
    /// Index of the program and the label of its value.
    By(usize, Arc<str>),
    Coalesce,
}

#[derive(Clone, Debug)]
pub(crate) enum SpansetStep {
    Leaf(usize),
    Op(SpansetOp, Box<SpansetStep>, Box<SpansetStep>),
    Pipeline(Vec<Step>),
}

#[derive(Clone, Debug)]
pub(crate) struct ScalarStep {
    pub(crate) op: CompareOp,
    pub(crate) lhs: Scalar,
    pub(crate) rhs: Scalar,
}

#[derive(Clone, Debug)]
pub(crate) enum Scalar {
    Static(Static),
    /// Index of the program (none for `count`) and the label of the value.
    Aggregate(Aggregate, Option<usize>, Arc<str>),
    Arith(ArithOp, Box<Scalar>, Box<Scalar>),
    /// The input steps, the scalar computed from them, and its label.
    Pipeline(Vec<Step>, Box<Scalar>, Arc<str>),
}

impl Plan {
    pub(crate) fn new(pipeline: &Pipeline) -> Result<Plan> {
        Plan::reading(pipeline, &[])
    }

    /// The plan of a pipeline from whose spans a metrics function reads `fields`.
    pub(crate) fn reading(pipeline: &Pipeline, fields: &[&Field]) -> Result<Plan> {
        let mut plan = Plan {
            choices: Choices::new(pipeline, fields)?,
            ..Plan::default()
        };
        let mut stages = pipeline.stages.iter();
        let first = match pipeline.stages.first() {
            Some(Stage::Spanset(expr)) => {
                stages.next();
                plan.spanset(expr)?
            }
            // A pipeline that starts with anything else starts with all spans.
            _ => plan.leaf(None)?,
        };
        plan.first_leaves = plan.leaves.len();
        plan.steps.push(Step::Spanset(first));
        for stage in stages {
            let step = plan.step(stage)?;
            plan.steps.extend(step);
        }
        Ok(plan)
    }

    /// The steps of a pipeline in brackets.
    fn steps(&mut self, pipeline: &Pipeline) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        if !matches!(pipeline.stages.first(), Some(Stage::Spanset(_))) {
            // The implicit `{ }` becomes a filter, so that its traces are candidates.
            steps.push(Step::Spanset(self.leaf(None)?));
        }
        for stage in &pipeline.stages {
            steps.extend(self.step(stage)?);
        }
        Ok(steps)
    }

    /// None for stages that only select result fields.
    fn step(&mut self, stage: &Stage) -> Result<Option<Step>> {
        Ok(Some(match stage {
            Stage::Spanset(expr) => Step::Spanset(self.spanset(expr)?),
            Stage::Scalar(filter) => Step::Scalar(self.scalar_filter(filter)?),
            Stage::By(expr) => Step::By(self.program(expr)?, format!("by({expr})").into()),
            Stage::Coalesce => Step::Coalesce,
            Stage::Select(_) => return Ok(None),
        }))
    }

    fn spanset(&mut self, expr: &SpansetExpr) -> Result<SpansetStep> {
        Ok(match expr {
            SpansetExpr::Filter(filter) => self.leaf(filter.as_ref())?,
            SpansetExpr::Pipeline(pipeline) => SpansetStep::Pipeline(self.steps(pipeline)?),
            SpansetExpr::Op {
                op: SpansetOp::Link(..),
                ..
            } => {
                self.leaves.push(Predicate::Linked(expr.to_string(), None));
                SpansetStep::Leaf(self.leaves.len() - 1)
            }
            SpansetExpr::Op { op, lhs, rhs } => {
                SpansetStep::Op(*op, self.spanset(lhs)?.into(), self.spanset(rhs)?.into())
            }
        })
    }

    fn leaf(&mut self, filter: Option<&Expr>) -> Result<SpansetStep> {
        self.leaves.push(Predicate::compile(filter)?);
        Ok(SpansetStep::Leaf(self.leaves.len() - 1))
    }

    fn program(&mut self, expr: &Expr) -> Result<usize> {
        self.programs.push(Program::new(expr)?);
        Ok(self.programs.len() - 1)
    }

    fn scalar_filter(&mut self, filter: &ScalarFilter) -> Result<ScalarStep> {
        Ok(ScalarStep {
            op: filter.op,
            lhs: self.scalar(&filter.lhs)?,
            rhs: self.scalar(&filter.rhs)?,
        })
    }

    fn scalar(&mut self, scalar: &ScalarExpr) -> Result<Scalar> {
        Ok(match scalar {
            ScalarExpr::Static(value) => Scalar::Static(value.clone()),
            ScalarExpr::Aggregate(aggregate, expr) => {
                let program = expr.as_ref().map(|expr| self.program(expr)).transpose()?;
                Scalar::Aggregate(*aggregate, program, scalar.to_string().into())
            }
            ScalarExpr::Arith { op, lhs, rhs } => {
                Scalar::Arith(*op, self.scalar(lhs)?.into(), self.scalar(rhs)?.into())
            }
            ScalarExpr::Pipeline(pipeline, value) => Scalar::Pipeline(
                self.steps(pipeline)?,
                self.scalar(value)?.into(),
                scalar.to_string().into(),
            ),
        })
    }

    /// The filter, if the pipeline consists of a single filter, so that no trace has to be assembled.
    pub(crate) fn only_filter(&self) -> Option<&Predicate> {
        match self.steps.as_slice() {
            [Step::Spanset(SpansetStep::Leaf(leaf))] => self.leaves.get(*leaf),
            _ => None,
        }
    }

    /// Whether the first step has a structural operator.
    pub(crate) fn needs_relations(&self) -> bool {
        fn of(step: &SpansetStep) -> bool {
            match step {
                SpansetStep::Op(SpansetOp::Structural(..), ..) => true,
                SpansetStep::Op(_, lhs, rhs) => of(lhs) || of(rhs),
                _ => false,
            }
        }
        matches!(self.steps.first(), Some(Step::Spanset(step)) if of(step))
    }

    pub(crate) fn needs_whole_trace(&self) -> bool {
        self.only_filter().is_none_or(Predicate::needs_whole_trace)
    }

    /// False only if no complete trace of the chunk can match.
    pub(crate) fn may_match(&self, chunk: &dyn Chunk) -> bool {
        self.may_pass(|leaf| self.leaves[leaf].may_match(chunk))
    }

    /// Whether the first step may keep a span, given which filters (by index in [`Plan::leaves`]) may keep one.
    pub(crate) fn may_pass(&self, may_keep: impl Fn(usize) -> bool) -> bool {
        may_pass_first(&self.steps, &may_keep)
    }

    /// Whether only traces with a failed span can match.
    pub(crate) fn needs_failure(&self) -> bool {
        !self.may_pass(|leaf| !self.leaves[leaf].needs_failure())
    }

    /// False only if the plan returns no span of a trace's part that has these marks. Its spans may still help others to match.
    pub(crate) fn may_return(&self, marks: Marks) -> bool {
        may_return_first(&self.steps, marks)
    }

    /// The second step, if it compares `count()` with a number.
    pub(crate) fn count_filter(&self) -> Option<(CompareOp, i64)> {
        match self.steps.get(1)? {
            Step::Scalar(ScalarStep {
                op,
                lhs: Scalar::Aggregate(_, None, _),
                rhs: Scalar::Static(Static::Int(bound)),
            }) => Some((*op, *bound)),
            _ => None,
        }
    }

    /// The filters of the first step, which are evaluated over all spans.
    pub(crate) fn first_filters(&self) -> &[Predicate] {
        &self.leaves[..self.first_leaves]
    }

    /// False only if no part of a trace in the chunk can make that trace a candidate.
    pub(crate) fn part_may_match(&self, chunk: &dyn Chunk) -> bool {
        self.first_filters().iter().any(|leaf| leaf.relaxed().may_match(chunk)) || self.may_gain_from(chunk)
    }

    /// False only if the chunk has no part of a span that can make a trace of another chunk a candidate.
    pub(crate) fn may_gain_from(&self, chunk: &dyn Chunk) -> bool {
        let has_part = chunk.may_add_to_spans() && self.first_filters().iter().any(|leaf| leaf.may_gain_from(chunk));
        has_part || self.matches_of_folded_parts(chunk).next().is_some()
    }

    /// Filters for the spans of the chunk that may match together with their copy in another chunk, though neither does
    /// alone.
    pub(crate) fn matches_of_folded_parts(&self, chunk: &dyn Chunk) -> impl Iterator<Item = Predicate> {
        let leaves = self.first_filters().iter().filter(|_| chunk.has_folded_parts());
        let filters = leaves.filter_map(Predicate::matches_of_one_part);
        filters.filter(|filter| filter.may_match(chunk))
    }

    /// Gives each link operator its spans.
    pub(crate) fn bind(&mut self, links: &Links) {
        for leaf in &mut self.leaves {
            if let Predicate::Linked(operator, spans) = leaf {
                *spans = links.returned.get(operator).cloned();
            }
        }
    }

    /// The conditions on any attribute that can select a span.
    pub(crate) fn any_value_conditions(&self) -> Vec<(Option<Scope>, &Matcher)> {
        let (mut pending, mut conditions) = (Vec::from_iter(self.leaves.iter().rev()), Vec::new());
        while let Some(predicate) = pending.pop() {
            match predicate {
                Predicate::And(parts) | Predicate::Or(parts) => pending.extend(parts.iter().rev()),
                Predicate::Match(
                    Field {
                        name: Name::Any(scope), ..
                    },
                    matcher,
                ) => conditions.push((*scope, matcher)),
                _ => {}
            }
        }
        conditions
    }

    /// Every field that the plan evaluates, in order of mention.
    pub(crate) fn fields(&self) -> FieldSet {
        let mut fields = FieldSet::new();
        self.leaves.iter().for_each(|leaf| leaf.add_fields(&mut fields));
        for program in &self.programs {
            expr_fields(&program.expr, &mut fields);
        }
        fields
    }
}

/// Whether the first of these steps may keep a span, given which filters (by index in [`Plan::leaves`]) may keep one.
fn may_pass_first(steps: &[Step], may_keep: &impl Fn(usize) -> bool) -> bool {
    match steps.first() {
        Some(Step::Spanset(first)) => may_pass(first, may_keep),
        _ => true,
    }
}

fn may_pass(step: &SpansetStep, may_keep: &impl Fn(usize) -> bool) -> bool {
    match step {
        SpansetStep::Leaf(leaf) => may_keep(*leaf),
        SpansetStep::Op(SpansetOp::Or, lhs, rhs) => may_pass(lhs, may_keep) || may_pass(rhs, may_keep),
        SpansetStep::Op(SpansetOp::Structural(_, Flavour::Negated), _, rhs) => may_pass(rhs, may_keep),
        SpansetStep::Op(_, lhs, rhs) => may_pass(lhs, may_keep) && may_pass(rhs, may_keep),
        SpansetStep::Pipeline(steps) => may_pass_first(steps, may_keep),
    }
}

fn may_return_first(steps: &[Step], marks: Marks) -> bool {
    match steps.first() {
        Some(Step::Spanset(first)) => may_return(first, marks),
        _ => true,
    }
}

fn may_return(step: &SpansetStep, marks: Marks) -> bool {
    match step {
        SpansetStep::Leaf(leaf) => marks.has(*leaf),
        SpansetStep::Op(SpansetOp::Structural(_, Flavour::Plain | Flavour::Negated), _, rhs) => may_return(rhs, marks),
        SpansetStep::Op(_, lhs, rhs) => may_return(lhs, marks) || may_return(rhs, marks),
        SpansetStep::Pipeline(steps) => may_return_first(steps, marks),
    }
}

impl SearchPlan {
    /// Plans a checked query. For a metrics query, searches the spans that it would measure, as Tempo does.
    ///
    /// Errors: [`Error::Parameter`] for a limit of 0 or a window that ends before it starts; [`Error::Invalid`] for maths
    /// between metrics queries, which has no single set of spans.
    pub fn new(query: &Query, request: SearchRequest) -> Result<SearchPlan> {
        if request.limit == 0 {
            return Err(Error::parameter("limit", "must be at least 1"));
        }
        if request.window.end_unix_nanos < request.window.start_unix_nanos {
            return Err(Error::parameter("end", "must not be before start"));
        }
        let pipeline = match &query.body {
            Body::Search(pipeline) => pipeline,
            Body::Metrics(metrics) => metrics.single_pipeline().ok_or_else(|| {
                Error::invalid("arithmetic between metrics cannot be searched; query one of its operands")
            })?,
        };
        let plan = Plan::new(pipeline)?;
        let mut shown = FieldSet::new();
        mentioned(pipeline, &mut shown);
        shown.retain(|field| !matches!(&field.name, Name::Intrinsic(which, _) if !field.of_parent && which.has_own_result_field()));
        shown.retain(|field| !matches!(field.name, Name::Any(_)));
        let is_slowest = query.is_hinted(Order::SLOWEST_HINT);
        Ok(SearchPlan {
            request,
            order: if is_slowest { Order::Slowest } else { Order::Newest },
            plan,
            shown,
            text: query.to_string(),
            stops_within: None,
            bindings: Bindings::new(query)?,
            links: query.follows_links().then(Links::default),
        })
    }

    /// Whether a split trace may match, given the combined marks of all its parts.
    pub fn may_join(&self, marks: Marks) -> bool {
        // A search for running spans skips the chunks without one, so its other filters may lack their marks.
        let needs_running = self.needs_running();
        self.plan
            .may_pass(|leaf| marks.has(leaf) || (needs_running && !self.plan.leaves[leaf].needs_running()))
    }

    /// The test by which a join leaves out traces that cannot match.
    pub fn prefilter(&self) -> crate::Prefilter {
        crate::Prefilter::of([&self.plan])
    }

    /// A lower bound on the spans of a matching trace, from a `count()` in the second step.
    pub fn spans_min(&self) -> usize {
        match self.plan.count_filter() {
            Some((CompareOp::Gt, bound)) => usize::try_from(bound.saturating_add(1)).unwrap_or(0),
            Some((CompareOp::Ge | CompareOp::Eq, bound)) => usize::try_from(bound).unwrap_or(0),
            _ => 0,
        }
    }

    /// Whether only traces with a failed span can match.
    pub fn needs_failure(&self) -> bool {
        self.plan.needs_failure()
    }

    /// The sort order of the results.
    pub fn order(&self) -> Order {
        self.order
    }

    /// Makes a search for the newest traces stop before it exceeds `time_max` or its budget, instead of failing. Only the
    /// coordinating node knows this.
    #[must_use]
    pub fn stopping_within(self, time_max: Duration) -> SearchPlan {
        SearchPlan {
            stops_within: (self.order == Order::Newest).then_some(time_max),
            ..self
        }
    }

    /// See [`SearchPlan::stopping_within`].
    pub fn stops_within(&self) -> Option<Duration> {
        self.stops_within
    }

    /// The search with the time up to which running spans have lasted.
    #[must_use]
    pub fn at(mut self, now_unix_nanos: u64) -> SearchPlan {
        self.bindings.now_unix_nanos = now_unix_nanos;
        self
    }

    /// Whether the plan needs [`SearchPlan::with_links`].
    pub fn follows_links(&self) -> bool {
        self.links.is_some()
    }

    /// The search with the result of [`crate::links::resolve`].
    #[must_use]
    pub fn with_links(mut self, links: Links) -> SearchPlan {
        self.plan.bind(&links);
        self.bindings.waits = Some(links.waits.clone());
        self.links = self.links.and(Some(links));
        self
    }

    /// The number of span ids that travel with the plan.
    pub fn listed_spans(&self) -> usize {
        self.links.as_ref().map_or(0, Links::spans)
    }

    /// The time range that is searched. Spans that began up to a day before the request's may still be running in it.
    pub fn window(&self) -> TimeRange {
        let mut window = self.request.window;
        if self.plan.first_filters().iter().any(Predicate::needs_running) {
            window.start_unix_nanos = window.start_unix_nanos.saturating_sub(SPAN_REACH_NANOS);
        }
        window
    }

    /// Whether only traces with a running span can match.
    pub fn needs_running(&self) -> bool {
        !self.plan.may_pass(|leaf| !self.plan.leaves[leaf].needs_running())
    }

    /// The search for the matches with a span that began in the day before the window, and is still running at
    /// `now_unix_nanos`. Its spansets are not this search's. `None` if this search finds them all by itself.
    pub fn still_running(&self, now_unix_nanos: u64) -> Option<SearchPlan> {
        let start = self.request.window.start_unix_nanos;
        let age = now_unix_nanos
            .checked_sub(start)
            .filter(|_| start > 0 && self.window() == self.request.window)?;
        let mut query = crate::parse(&self.text).ok()?;
        let pipeline = match query.body {
            Body::Search(pipeline) => pipeline,
            Body::Metrics(metrics) => metrics.single_pipeline()?.clone(),
        };
        let oldest = age.checked_add(SPAN_REACH_NANOS)?;
        let running = format!("{{ span:running = true && duration >= {age}ns && duration <= {oldest}ns }}");
        query.body = crate::parse(&format!("{running} && ({pipeline})")).ok()?.body;
        let window = TimeRange {
            start_unix_nanos: start,
            end_unix_nanos: start,
        };
        let request = SearchRequest {
            window,
            spans_per_spanset: 1,
            ..self.request
        };
        let mut plan = SearchPlan::new(&query, request).ok()?;
        plan.order = self.order;
        Some(match &self.links {
            Some(links) => plan.with_links(links.clone()),
            None => plan,
        })
    }

    /// The search that gives a verdict on each of this many traces, which are looked up by id: without window and cursor.
    pub fn without_window(&self, traces: usize) -> SearchPlan {
        let mut plan = self.without_cursor();
        (plan.request.window, plan.request.limit) = (TimeRange::ALWAYS, traces.max(1));
        plan
    }

    /// The same search in another window.
    #[must_use]
    pub fn in_window(mut self, window: TimeRange) -> SearchPlan {
        self.request.window = window;
        self
    }

    /// The same search without its pagination cursor.
    pub fn without_cursor(&self) -> SearchPlan {
        let mut plan = self.clone();
        plan.request.after = None;
        plan
    }

    /// The query as text, from which [`crate::parse()`] gives the same query.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Every field that the search evaluates.
    pub fn fields(&self) -> Vec<Field> {
        Vec::from_iter(self.plan.fields())
    }

    /// The parameters of the search.
    pub fn request(&self) -> &SearchRequest {
        &self.request
    }

    /// Whether a trace's match can change when more of its spans are known. If not, a split trace could be evaluated
    /// chunk by chunk; [`crate::search_chunk`] still has it joined, because its start, root and counts do change.
    pub fn needs_whole_trace(&self) -> bool {
        self.plan.needs_whole_trace()
    }

    /// False only if nothing in the chunk can contribute to the result. Reads no columns, so it can prune a row group
    /// before it is fetched. `has_split`: whether the chunk holds parts of split traces.
    pub fn may_match(&self, chunk: &dyn Chunk, has_split: bool) -> bool {
        let range = chunk.time_range();
        // A trace that is complete in the chunk starts no earlier than its first span.
        let may_sort_after =
            |after: Place| self.order == Order::Slowest || range.start_unix_nanos <= after.start_unix_nanos();
        (range.overlaps(&self.window()) && self.request.after.is_none_or(may_sort_after) && self.plan.may_match(chunk))
            || (has_split && self.plan.part_may_match(chunk))
    }

    /// False only if the chunk has no part of a span that can make the span match.
    pub fn may_gain_from(&self, chunk: &dyn Chunk) -> bool {
        self.plan.may_gain_from(chunk)
    }

    /// The only trace that can match, if the query filters on `trace:id = "…"`: then a lookup by id is cheaper than a
    /// scan.
    pub fn only_trace(&self) -> Option<TraceId> {
        let [leaf] = self.plan.first_filters() else {
            return None;
        };
        predicate::only_trace(leaf)
    }

    /// The plan as human-readable text.
    pub fn explain(&self) -> String {
        explain::explain(self)
    }
}

/// Adds the fields that a pipeline mentions.
pub(crate) fn mentioned(pipeline: &Pipeline, out: &mut FieldSet) {
    for stage in &pipeline.stages {
        match stage {
            Stage::Spanset(expr) => mentioned_by_spanset(expr, out),
            Stage::Scalar(filter) => {
                mentioned_by_scalar(&filter.lhs, out);
                mentioned_by_scalar(&filter.rhs, out);
            }
            Stage::By(expr) => expr_fields(expr, out),
            Stage::Coalesce => {}
            Stage::Select(fields) => out.extend(fields.iter().cloned()),
        }
    }
}

fn mentioned_by_spanset(expr: &SpansetExpr, out: &mut FieldSet) {
    match expr {
        SpansetExpr::Filter(None) => {}
        SpansetExpr::Filter(Some(expr)) => expr_fields(expr, out),
        SpansetExpr::Pipeline(pipeline) => mentioned(pipeline, out),
        SpansetExpr::Op { lhs, rhs, .. } => {
            mentioned_by_spanset(lhs, out);
            mentioned_by_spanset(rhs, out);
        }
    }
}

fn mentioned_by_scalar(scalar: &ScalarExpr, out: &mut FieldSet) {
    match scalar {
        ScalarExpr::Static(_) | ScalarExpr::Aggregate(_, None) => {}
        ScalarExpr::Aggregate(_, Some(expr)) => expr_fields(expr, out),
        ScalarExpr::Arith { lhs, rhs, .. } => {
            mentioned_by_scalar(lhs, out);
            mentioned_by_scalar(rhs, out);
        }
        ScalarExpr::Pipeline(pipeline, value) => {
            mentioned(pipeline, out);
            mentioned_by_scalar(value, out);
        }
    }
}

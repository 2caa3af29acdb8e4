//! Runs the stages of a plan over one trace at a time.
//!
//! Spans are positions in the trace's run of rows ([`super::context::TraceRun`]); a spanset is an ascending list of
//! positions. Filters are evaluated for the whole chunk, so here each is a lookup of one bit per span.

use std::cell::{Cell as StdCell, OnceCell};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use model::TraceId;

use super::context::{Context, TraceRun};
use super::filter::filter;
use super::read::Runner;
use super::row_expr::arith;
use super::structure::relate;
use crate::ast::{Aggregate, Flavour, SpansetOp};
use crate::budget::Reservation;
use crate::error::Result;
use crate::interrupt::interruptible;
use crate::metrics::partial::GroupKey;
use crate::plan::{Plan, Scalar, ScalarStep, SpansetStep, Step};
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::value::Static;

/// A value with its label, which all spansets share because it may be as long as the query.
type Labelled = (Arc<str>, Static);

/// Some spans of one trace, with attributes of the set as a whole.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Spanset {
    /// Ascending. Never empty in the output of a stage.
    pub(crate) positions: Vec<u32>,
    /// Group values and aggregates, labelled by their text (`by(kind)`).
    pub(crate) attributes: Vec<Labelled>,
}

impl Spanset {
    pub(crate) fn held_bytes(&self) -> usize {
        let values = self.attributes.iter().map(|(_, value)| value.heap_bytes());
        size_of::<Self>() + size_of_val(&self.positions[..]) + size_of_val(&self.attributes[..]) + values.sum::<usize>()
    }
}

/// The execution of a plan on one chunk.
pub(crate) struct Run<'p, 'c> {
    pub(crate) ctx: &'p Context<'c>,
    pub(super) plan: &'p Plan,
    leaves: Vec<OnceCell<RowSet>>,
    /// Rows that match any filter of the first step. Later stages see only these.
    first_matches: OnceCell<RowSet>,
    /// See [`Run::first_rows`].
    pub(super) first_rows: OnceCell<Option<RowSet>>,
    runners: Vec<OnceCell<Runner<'p, 'c>>>,
    join_steps: StdCell<u64>,
    /// The groups of the current trace.
    held: Reservation,
}

/// A bit for each filter of the first step that matches a span of a trace, or may match one once the trace is joined.
///
/// The marks of a split trace's parts are combined; [`crate::SearchPlan::may_join`] tells whether the joined trace may
/// match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks(pub u64);

impl Marks {
    /// The number of filters with a bit of their own; the rest share the last bit.
    const BITS: usize = 64;

    /// The marks of a trace with parts of spans, which may add anything.
    pub const ALL: Marks = Marks(u64::MAX);

    pub(crate) fn of(leaf: usize) -> Marks {
        Marks(1 << leaf.min(Self::BITS - 1))
    }

    pub(crate) fn has(self, leaf: usize) -> bool {
        self.0 & Marks::of(leaf).0 != 0
    }

    /// Adds the marks of another part of the trace.
    pub fn add(&mut self, other: Marks) {
        self.0 |= other.0;
    }
}

impl<'p, 'c> Run<'p, 'c> {
    pub(crate) fn new(ctx: &'p Context<'c>, plan: &'p Plan) -> Run<'p, 'c> {
        Run {
            ctx,
            plan,
            leaves: plan.leaves.iter().map(|_| OnceCell::new()).collect(),
            first_matches: OnceCell::new(),
            first_rows: OnceCell::new(),
            runners: plan.programs.iter().map(|_| OnceCell::new()).collect(),
            join_steps: StdCell::new(0),
            held: Reservation::new(ctx.budget),
        }
    }

    /// Evaluates the first step's filters; must be called before any other method. Returns, by ordinal, the split
    /// traces that may match once joined, with the marks of their local parts.
    ///
    /// Only the traces whose ordinals are in `wanted` are evaluated; `None` means all. If `is_split` is `None`, no
    /// trace is split.
    pub(crate) fn evaluate_filters(
        &self,
        is_split: Option<&dyn Fn(&TraceId) -> bool>,
        wanted: Option<&RowSet>,
    ) -> Result<BTreeMap<u32, Marks>> {
        let ctx = self.ctx;
        let rows = match wanted {
            None => RowSet::full(ctx.rows),
            Some(wanted) => ctx.rows_of_traces(wanted)?,
        };
        let leaves = self.plan.first_filters();
        // A filter that needs the whole trace cannot be decided on a part of it.
        let is_relaxed = |leaf: &Predicate| is_split.is_some() && leaf.may_become_true();
        let mut kept = Vec::with_capacity(leaves.len());
        let mut any = RowSet::empty(ctx.rows);
        for leaf in leaves {
            let found = match is_relaxed(leaf) {
                true => filter(ctx, &leaf.relaxed(), &rows)?,
                false => filter(ctx, leaf, &rows)?,
            };
            any.add_all(&found);
            kept.push(found);
        }
        let mut parts: BTreeMap<u32, Marks> = BTreeMap::new();
        if let Some(is_split) = is_split.filter(|_| self.plan.may_gain_from(ctx.chunk)) {
            let mut adding = ctx.unfinished_rows()?;
            adding.intersect_with(&rows);
            for of_part in self.plan.matches_of_folded_parts(ctx.chunk) {
                adding.add_all(&filter(ctx, &of_part, &rows)?);
            }
            if !adding.is_empty() {
                let (ids, traces) = (ctx.traces()?.ids, ctx.traces_of_rows(&adding)?);
                let split = traces.iter().filter(|ordinal| is_split(&ids[*ordinal as usize]));
                parts.extend(split.map(|ordinal| (ordinal, Marks::ALL)));
            }
        }
        let split_rows = match is_split {
            Some(is_split) if !any.is_empty() => self.split_rows(&any, is_split)?,
            _ => None,
        };
        let mut first_matches = RowSet::empty(ctx.rows);
        for (i, (leaf, mut found)) in leaves.iter().zip(kept).enumerate() {
            if let Some(split_rows) = &split_rows {
                let mut of_parts = found.clone();
                of_parts.intersect_with(split_rows);
                let ordinals = self.ctx.traces_of_rows(&of_parts)?;
                match parts.is_empty() {
                    // A map is built several times faster from ascending keys than by inserting them.
                    true => parts = ordinals.iter().map(|ordinal| (ordinal, Marks::of(i))).collect(),
                    false => ordinals
                        .iter()
                        .for_each(|ordinal| parts.entry(ordinal).or_default().add(Marks::of(i))),
                }
                found.remove_all(split_rows);
            }
            if is_relaxed(leaf) {
                // The chunk may be read only for its split traces, while its metadata rules out the others.
                found = match leaf.may_match(ctx.chunk) {
                    true => filter(ctx, leaf, &found)?,
                    false => RowSet::empty(ctx.rows),
                };
            }
            first_matches.add_all(&found);
            let _ = self.leaves[i].set(found);
        }
        let _ = self.first_matches.set(first_matches);
        Ok(parts)
    }

    /// The rows of split traces, among the traces that have a row in `rows`; None if there are none. Testing whether a trace
    /// is split costs more than most filters cost for its rows.
    fn split_rows(&self, rows: &RowSet, is_split: &dyn Fn(&TraceId) -> bool) -> Result<Option<RowSet>> {
        let ids = self.ctx.traces()?.ids;
        let candidates = match rows.len() < ids.len() {
            true => self.ctx.traces_of_rows(rows)?,
            // With this many rows, nearly all traces have one.
            false => RowSet::full(ids.len()),
        };
        let split = RowSet::from_fn_within(&candidates, |ordinal| is_split(&ids[ordinal]));
        match split.is_empty() {
            true => Ok(None),
            false => self.ctx.rows_of_traces(&split).map(Some),
        }
    }

    /// False only if the filters' results rule out every trace that is complete in the chunk. Reads nothing.
    pub(crate) fn may_have_candidates(&self) -> bool {
        let may_keep = |leaf: usize| self.leaves[leaf].get().is_none_or(|rows| !rows.is_empty());
        self.plan.may_pass(may_keep)
    }

    /// Ordinals of traces that are complete in the chunk and may match, ascending.
    pub(crate) fn candidates(&self) -> Result<Vec<u32>> {
        if let Some(counted) = self.traces_by_count()? {
            return Ok(counted);
        }
        let whole = match (self.first_rows()?, self.plan.steps.first()) {
            (Some(rows), _) => self.ctx.traces_of_rows(rows)?,
            (None, Some(Step::Spanset(first))) => self.first_ordinals(first)?,
            (None, _) => match self.first_matches.get() {
                Some(first_matches) => self.ctx.traces_of_rows(first_matches)?,
                None => RowSet::full(self.ctx.traces()?.ids.len()),
            },
        };
        Ok(whole.iter().collect())
    }

    /// The ordinals of the traces for which the step may return spans.
    fn first_ordinals(&self, step: &SpansetStep) -> Result<RowSet> {
        Ok(match step {
            SpansetStep::Leaf(leaf) => self.ctx.traces_of_rows(self.leaf(*leaf)?)?,
            SpansetStep::Op(SpansetOp::Or, lhs, rhs) => {
                let mut both = self.first_ordinals(lhs)?;
                both.add_all(&self.first_ordinals(rhs)?);
                both
            }
            SpansetStep::Op(SpansetOp::Structural(_, Flavour::Negated), _, rhs) => self.first_ordinals(rhs)?,
            SpansetStep::Op(_, lhs, rhs) => {
                let mut both = self.first_ordinals(lhs)?;
                both.intersect_with(&self.first_ordinals(rhs)?);
                both
            }
            SpansetStep::Pipeline(steps) => match steps.first() {
                Some(Step::Spanset(first)) => self.first_ordinals(first)?,
                // A pipeline that does not start with a filter receives all spans of the stage's input.
                _ => self.ctx.traces_of_rows(&RowSet::full(self.ctx.rows))?,
            },
        })
    }

    pub(super) fn leaf(&self, leaf: usize) -> Result<&RowSet> {
        if let Some(known) = self.leaves[leaf].get() {
            return Ok(known);
        }
        let all = RowSet::full(self.ctx.rows);
        let within = if leaf < self.plan.first_leaves {
            &all
        } else {
            self.first_matches.get().unwrap_or(&all)
        };
        let found = filter(self.ctx, &self.plan.leaves[leaf], within)?;
        Ok(self.leaves[leaf].get_or_init(|| found))
    }

    fn runner(&self, program: usize) -> Result<&Runner<'p, 'c>> {
        if let Some(known) = self.runners[program].get() {
            return Ok(known);
        }
        let runner = Runner::new(self.ctx, &self.plan.programs[program], &self.plan.choices)?;
        Ok(self.runners[program].get_or_init(|| runner))
    }

    /// The matching rows of traces that are complete in the chunk; `None` if they must be computed trace by trace.
    pub(crate) fn only_rows(&self) -> Result<Option<&RowSet>> {
        match self.plan.steps.len() {
            1 => self.first_rows(),
            _ => Ok(None),
        }
    }

    /// The spansets of one complete trace. Empty if the trace does not match, or if it exceeds the limit on join steps,
    /// in which case the budget records it as left out.
    pub(crate) fn trace(&self, ordinal: u32) -> Result<Vec<Spanset>> {
        self.join_steps.set(0);
        let found = interruptible(self.ctx.budget, || self.whole_trace(ordinal));
        self.release_groups();
        if self.join_steps.get() <= self.ctx.budget.limits().join_steps_max {
            return found;
        }
        self.ctx.budget.leave_out(self.ctx.trace_id(ordinal)?)?;
        Ok(Vec::new())
    }

    /// If the first step combines spansets by `&&` or `||`: for each span of a matching trace, the size of the smallest
    /// operand that holds it. Empty otherwise.
    pub(crate) fn operand_sizes(&self, ordinal: u32) -> Result<Vec<u32>> {
        let Some(Step::Spanset(first @ SpansetStep::Op(SpansetOp::And | SpansetOp::Or, ..))) = self.plan.steps.first()
        else {
            return Ok(Vec::new());
        };
        let run = self.ctx.run(ordinal)?;
        let all = Spanset {
            positions: (0..run.len() as u32).collect(),
            attributes: Vec::new(),
        };
        let (mut sizes, mut operands) = (vec![u32::MAX; run.len()], vec![first]);
        while let Some(operand) = operands.pop() {
            if let SpansetStep::Op(SpansetOp::And | SpansetOp::Or, lhs, rhs) = operand {
                operands.extend([&**lhs, &**rhs]);
                continue;
            }
            self.join_steps.set(0);
            let sets = interruptible(self.ctx.budget, || self.spanset(operand, ordinal, run, &all));
            self.release_groups();
            // An operand that the match did not need may exceed the limit.
            if self.join_steps.get() > self.ctx.budget.limits().join_steps_max {
                continue;
            }
            let positions = coalesce(sets?).unwrap_or_default().positions;
            for at in &positions {
                sizes[*at as usize] = sizes[*at as usize].min(positions.len() as u32);
            }
        }
        Ok(sizes)
    }

    fn release_groups(&self) {
        if self.held.bytes() > 0 {
            self.held.shrink(self.held.bytes());
        }
    }

    fn whole_trace(&self, ordinal: u32) -> Result<Vec<Spanset>> {
        let run = self.ctx.run(ordinal)?;
        let all = 0..run.len() as u32;
        if let (Some(rows), Some((_, steps))) = (self.first_rows()?, self.plan.steps.split_first()) {
            let positions = all.filter(|at| rows.contains(run.row(*at))).collect();
            return self.steps(steps, ordinal, run, non_empty(positions, Vec::new()));
        }
        let all = Spanset {
            positions: all.collect(),
            attributes: Vec::new(),
        };
        self.steps(&self.plan.steps, ordinal, run, vec![all])
    }

    fn steps(&self, steps: &[Step], ordinal: u32, run: TraceRun<'_>, input: Vec<Spanset>) -> Result<Vec<Spanset>> {
        let mut sets = input;
        for step in steps {
            sets = match step {
                Step::Spanset(spanset) => {
                    let mut kept = Vec::new();
                    for set in &sets {
                        kept.extend(self.spanset(spanset, ordinal, run, set)?);
                    }
                    kept
                }
                Step::Scalar(filter) => {
                    let mut kept = Vec::new();
                    for set in sets {
                        kept.extend(self.scalar_filter(filter, ordinal, run, set)?);
                    }
                    kept
                }
                Step::By(program, label) => {
                    let mut groups = Vec::new();
                    for set in sets {
                        self.ctx.budget.check()?;
                        groups.extend(self.group(*program, label, run, set)?);
                    }
                    groups
                }
                Step::Coalesce => coalesce(sets).into_iter().collect(),
            };
            if sets.is_empty() {
                break;
            }
        }
        Ok(sets)
    }

    fn spanset(&self, step: &SpansetStep, ordinal: u32, run: TraceRun<'_>, input: &Spanset) -> Result<Vec<Spanset>> {
        match step {
            SpansetStep::Leaf(leaf) => {
                let kept = self.leaf(*leaf)?;
                let positions: Vec<u32> = input
                    .positions
                    .iter()
                    .copied()
                    .filter(|at| kept.contains(run.row(*at)))
                    .collect();
                Ok(non_empty(positions, input.attributes.clone()))
            }
            SpansetStep::Pipeline(steps) => self.steps(steps, ordinal, run, vec![input.clone()]),
            SpansetStep::Op(op, lhs, rhs) => {
                let lhs = coalesce(self.spanset(lhs, ordinal, run, input)?);
                // For most operators an empty left side gives an empty result, so the right side is not evaluated.
                if lhs.is_none() && !matches!(op, SpansetOp::Or | SpansetOp::Structural(_, Flavour::Negated)) {
                    return Ok(Vec::new());
                }
                let rhs = coalesce(self.spanset(rhs, ordinal, run, input)?);
                Ok(match (op, lhs, rhs) {
                    (SpansetOp::And, Some(lhs), Some(rhs)) => coalesce(vec![lhs, rhs]).into_iter().collect(),
                    // The planner has made link operators into filters.
                    (SpansetOp::And | SpansetOp::Link(..), ..) => Vec::new(),
                    (SpansetOp::Or, lhs, rhs) => coalesce(lhs.into_iter().chain(rhs).collect()).into_iter().collect(),
                    (SpansetOp::Structural(..), _, None) => Vec::new(),
                    (SpansetOp::Structural(relation, flavour), lhs, Some(rhs)) => {
                        self.spend_join(run.len())?;
                        let tree = self.ctx.tree(ordinal)?;
                        let lhs = lhs.unwrap_or_default();
                        let positions = relate(&tree, *relation, *flavour, &lhs.positions, &rhs.positions);
                        non_empty(positions, merge_attributes([lhs.attributes, rhs.attributes]))
                    }
                })
            }
        }
    }

    /// Counts join steps in the current trace. An error skips that trace, see [`Run::trace`].
    fn spend_join(&self, steps: usize) -> Result<()> {
        let budget = self.ctx.budget;
        budget.check()?;
        self.join_steps.set(self.join_steps.get() + steps as u64);
        if self.join_steps.get() > budget.limits().join_steps_max {
            return Err(budget.too_many_joins());
        }
        Ok(())
    }

    /// One spanset per [`Static::canonical`] value, in their order. A group shows the first of its spellings.
    fn group(&self, program: usize, label: &Arc<str>, run: TraceRun<'_>, set: Spanset) -> Result<Vec<Spanset>> {
        struct Group {
            shown: Static,
            positions: Vec<u32>,
        }
        let runner = self.runner(program)?;
        let mut groups: BTreeMap<GroupKey, Group> = BTreeMap::new();
        let group_bytes = size_of::<Spanset>() + (set.attributes.len() + 1) * size_of::<Labelled>();
        for at in set.positions {
            let value = runner.run(self.ctx, run.row(at))?.value;
            let group = match groups.entry(GroupKey(vec![value.canonical()])) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => {
                    self.held.grow(group_bytes + value.heap_bytes())?;
                    place.insert(Group {
                        shown: value.clone(),
                        positions: Vec::new(),
                    })
                }
            };
            if value.total_order(&group.shown).is_lt() {
                group.shown = value;
            }
            group.positions.push(at);
        }
        let spanset = |Group { shown, positions }| {
            let attributes = set
                .attributes
                .iter()
                .cloned()
                .chain([(Arc::clone(label), shown)])
                .collect();
            Spanset { positions, attributes }
        };
        Ok(groups.into_values().map(spanset).collect())
    }

    fn scalar_filter(
        &self,
        step: &ScalarStep,
        ordinal: u32,
        run: TraceRun<'_>,
        set: Spanset,
    ) -> Result<Option<Spanset>> {
        let mut collected = ScalarValues::default();
        let lhs = self.scalar(&step.lhs, ordinal, run, &set, &mut collected)?;
        let rhs = self.scalar(&step.rhs, ordinal, run, &set, &mut collected)?;
        if !lhs.order(&rhs).is_some_and(|ordering| step.op.accepts(ordering)) {
            return Ok(None);
        }
        let mut kept = set;
        if collected.has_pipelines {
            // The result consists of the spans that the pipelines in brackets selected.
            kept.positions = collected.positions;
            kept.positions.sort_unstable();
            kept.positions.dedup();
        }
        kept.attributes = merge_attributes([kept.attributes, collected.attributes]);
        Ok((!kept.positions.is_empty()).then_some(kept))
    }

    fn scalar(
        &self,
        scalar: &Scalar,
        ordinal: u32,
        run: TraceRun<'_>,
        set: &Spanset,
        collected: &mut ScalarValues,
    ) -> Result<Static> {
        match scalar {
            Scalar::Static(value) => Ok(value.clone()),
            Scalar::Aggregate(aggregate, program, label) => {
                let value = match program {
                    None => Static::Int(set.positions.len() as i64),
                    Some(program) => {
                        let runner = self.runner(*program)?;
                        let mut values = Vec::with_capacity(set.positions.len());
                        for at in &set.positions {
                            let cell = runner.run(self.ctx, run.row(*at))?;
                            let items = cell.items().iter().map(|item| item.spelled().into_owned());
                            values.extend(items.filter(|item| item.as_f64().is_some()));
                        }
                        fold(*aggregate, &values)
                    }
                };
                if value != Static::Nil {
                    collected.attributes.push((label.clone(), value.clone()));
                }
                Ok(value)
            }
            Scalar::Arith(op, lhs, rhs) => {
                let lhs = self.scalar(lhs, ordinal, run, set, collected)?;
                let rhs = self.scalar(rhs, ordinal, run, set, collected)?;
                Ok(arith(*op, &lhs, &rhs))
            }
            Scalar::Pipeline(steps, value, label) => {
                collected.has_pipelines = true;
                // A pipeline that finds nothing is an empty spanset, which can still be counted.
                let input = Spanset {
                    positions: set.positions.clone(),
                    attributes: Vec::new(),
                };
                let found = coalesce(self.steps(steps, ordinal, run, vec![input])?).unwrap_or_default();
                collected.positions.extend_from_slice(&found.positions);
                let mut inner = ScalarValues::default();
                let value = self.scalar(value, ordinal, run, &found, &mut inner)?;
                collected.positions.append(&mut inner.positions);
                if value != Static::Nil {
                    collected.attributes.push((label.clone(), value.clone()));
                }
                Ok(value)
            }
        }
    }
}

/// Values collected while a scalar filter is evaluated.
#[derive(Default)]
struct ScalarValues {
    attributes: Vec<Labelled>,
    has_pipelines: bool,
    positions: Vec<u32>,
}

fn non_empty(positions: Vec<u32>, attributes: Vec<Labelled>) -> Vec<Spanset> {
    if positions.is_empty() {
        Vec::new()
    } else {
        vec![Spanset { positions, attributes }]
    }
}

/// Merges the spansets into one. Labels whose values differ between the sets are dropped.
pub(crate) fn coalesce(sets: Vec<Spanset>) -> Option<Spanset> {
    if sets.len() < 2 {
        return sets.into_iter().next();
    }
    let mut one = Spanset::default();
    let mut labels: Vec<(Arc<str>, Option<Static>)> = Vec::new();
    for set in sets {
        one.positions.extend(set.positions);
        for (label, value) in set.attributes {
            match labels.iter_mut().find(|(known, _)| *known == label) {
                Some((_, known)) if known.as_ref() == Some(&value) => {}
                Some((_, known)) => *known = None,
                None => labels.push((label, Some(value))),
            }
        }
    }
    one.positions.sort_unstable();
    one.positions.dedup();
    one.attributes = labels
        .into_iter()
        .filter_map(|(label, value)| Some((label, value?)))
        .collect();
    Some(one)
}

/// The union of both label lists; for a label in both, the second value wins.
fn merge_attributes(lists: [Vec<Labelled>; 2]) -> Vec<Labelled> {
    let [mut merged, more] = lists;
    for (label, value) in more {
        match merged.iter_mut().find(|(known, _)| *known == label) {
            Some((_, known)) => *known = value,
            None => merged.push((label, value)),
        }
    }
    merged
}

/// Aggregates numbers; nil when there are none. Any float makes the result a float, else any duration makes it a
/// duration.
pub(crate) fn fold(aggregate: Aggregate, values: &[Static]) -> Static {
    if values.is_empty() {
        return Static::Nil;
    }
    let by_order = |a: &&Static, b: &&Static| {
        a.order(b)
            .filter(|ordering| ordering.is_ne())
            .unwrap_or_else(|| a.total_order(b))
    };
    match aggregate {
        Aggregate::Count => Static::Int(values.len() as i64),
        Aggregate::Min => values.iter().min_by(by_order).cloned().unwrap_or(Static::Nil),
        Aggregate::Max => values.iter().max_by(by_order).cloned().unwrap_or(Static::Nil),
        Aggregate::Sum | Aggregate::Avg => {
            let has_float = values.iter().any(|v| matches!(v, Static::Float(_)));
            let has_duration = values.iter().any(|v| matches!(v, Static::Duration(_)));
            if has_float {
                // Sorted, so that the sum does not depend on the order of the spans.
                let mut floats: Vec<f64> = values.iter().filter_map(Static::as_f64).collect();
                floats.sort_by(f64::total_cmp);
                let sum: f64 = floats.iter().sum();
                return Static::Float(if aggregate == Aggregate::Sum {
                    sum
                } else {
                    sum / floats.len() as f64
                });
            }
            let whole = |v: &Static| match v {
                Static::Int(v) | Static::Duration(v) => i128::from(*v),
                _ => 0,
            };
            let sum: i128 = values.iter().map(whole).sum();
            let clamp = |v: i128| i64::try_from(v).unwrap_or(if v < 0 { i64::MIN } else { i64::MAX });
            match (aggregate, has_duration) {
                (Aggregate::Sum, false) => Static::Int(clamp(sum)),
                (Aggregate::Sum, true) => Static::Duration(clamp(sum)),
                (_, true) => Static::Duration(clamp(sum / values.len() as i128)),
                (_, false) => Static::Float(sum as f64 / values.len() as f64),
            }
        }
    }
}

//! Necessary conditions for a trace to match a plan, which can be tested on its pieces before they are joined.
//!
//! ```text
//! { resource.team = "a" && kind = server } >> { traceDuration > 1s }
//!     ─► some row has the team, and some row is a server, and the trace may last longer than a second
//! ```
//! Invariant: a trace that matches once it is joined and folded passes. Folding takes each value of a span from one of its rows
//! ([`model::parts`]), so conditions are tested one by one, and only those on a single stored value. All others count as true.

use std::ops::Range;

use model::Scope;
use model::column::FilterOutcome;

use crate::ast::{Flavour, SpansetOp};
use crate::budget::Budget;
use crate::engine::context::Context;
use crate::engine::filter::filter;
use crate::engine::pipeline::Marks;
use crate::error::Result;
use crate::field::{Field, Intrinsic, Name};
use crate::matcher::Matcher;
use crate::plan::{Plan, SpansetStep, Step};
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::{Chunk, ExpectedReads};

/// Each condition may cost a column of every piece. Further ones count as true.
const CONDITIONS_MAX: usize = 8;

/// A test that every matching trace passes.
#[derive(Clone, Debug, Default)]
pub struct Prefilter {
    /// `None` if every trace passes.
    requirement: Option<Requirement>,
    conditions: Vec<Predicate>,
}

#[derive(Clone, Debug)]
enum Requirement {
    All(Vec<Requirement>),
    Any(Vec<Requirement>),
    /// A row meets the condition with this number.
    Row(usize),
    /// The matcher accepts the trace's duration, and not 0.
    Lasts(Matcher),
}

impl Prefilter {
    /// Passes the traces that may match any of the plans.
    pub(crate) fn of<'p>(plans: impl IntoIterator<Item = &'p Plan>) -> Self {
        let mut prefilter = Self::default();
        prefilter.requirement = prefilter.any(plans, |prefilter, plan| prefilter.of_steps(plan, &plan.steps));
        prefilter
    }

    fn of_steps(&mut self, plan: &Plan, steps: &[Step]) -> Option<Requirement> {
        match steps.first()? {
            Step::Spanset(first) => self.of_spanset(plan, first),
            Step::Scalar(_) | Step::By(..) | Step::Coalesce => None,
        }
    }

    fn of_spanset(&mut self, plan: &Plan, step: &SpansetStep) -> Option<Requirement> {
        let of_operand = |prefilter: &mut Self, operand: &SpansetStep| prefilter.of_spanset(plan, operand);
        match step {
            SpansetStep::Leaf(leaf) => self.of_predicate(&plan.leaves[*leaf]),
            SpansetStep::Op(SpansetOp::Or, lhs, rhs) => self.any([&**lhs, &**rhs], of_operand),
            SpansetStep::Op(SpansetOp::Structural(_, Flavour::Negated), _, rhs) => self.of_spanset(plan, rhs),
            SpansetStep::Op(_, lhs, rhs) => self.all([&**lhs, &**rhs], of_operand),
            SpansetStep::Pipeline(steps) => self.of_steps(plan, steps),
        }
    }

    fn of_predicate(&mut self, predicate: &Predicate) -> Option<Requirement> {
        match predicate {
            Predicate::And(parts) => self.all(parts, Self::of_predicate),
            Predicate::Or(parts) => self.any(parts, Self::of_predicate),
            Predicate::Match(field, matcher) if *field == Field::intrinsic(Intrinsic::TraceDuration) => {
                (matcher.accepts_range(0, 0) == FilterOutcome::No).then(|| Requirement::Lasts(matcher.clone()))
            }
            Predicate::Match(field, _) | Predicate::Exists(field)
                if is_of_one_row(field) && self.conditions.len() < CONDITIONS_MAX =>
            {
                self.conditions.push(predicate.clone());
                Some(Requirement::Row(self.conditions.len() - 1))
            }
            _ => None,
        }
    }

    fn all<T>(
        &mut self,
        parts: impl IntoIterator<Item = T>,
        of: impl Fn(&mut Self, T) -> Option<Requirement>,
    ) -> Option<Requirement> {
        let parts = Vec::from_iter(parts.into_iter().filter_map(|part| of(self, part)));
        (!parts.is_empty()).then_some(Requirement::All(parts))
    }

    fn any<T>(
        &mut self,
        parts: impl IntoIterator<Item = T>,
        of: impl Fn(&mut Self, T) -> Option<Requirement>,
    ) -> Option<Requirement> {
        let before = self.conditions.len();
        let parts: Option<Vec<_>> = parts.into_iter().map(|part| of(self, part)).collect();
        if parts.is_none() {
            self.conditions.truncate(before);
        }
        parts.map(Requirement::Any)
    }

    /// The conditions that the chunk's metadata does not rule out, with their numbers.
    fn possible_in<'a>(&'a self, chunk: &'a dyn Chunk) -> impl Iterator<Item = (usize, &'a Predicate)> {
        self.conditions
            .iter()
            .enumerate()
            .filter(move |(_, condition)| condition.may_match(chunk))
    }

    /// The columns that [`Prefilter::marks`] reads.
    pub fn expected(&self, chunk: &dyn Chunk) -> ExpectedReads {
        let mut expected = ExpectedReads::default();
        self.possible_in(chunk)
            .for_each(|(_, condition)| expected.filter(condition));
        expected
    }

    /// For each range of a chunk's rows: the conditions that one of them meets. The chunk need not be folded.
    ///
    /// Errors: as [`crate::search_chunk`].
    pub fn marks(&self, chunk: &dyn Chunk, pieces: &[Range<u32>], budget: &Budget) -> Result<Vec<Marks>> {
        let budget = budget.without_counting_spans();
        let ctx = Context::new(chunk, &budget);
        let mut rows = RowSet::empty(ctx.rows);
        pieces
            .iter()
            .for_each(|piece| rows.insert_range(piece.start, piece.end));
        let mut marks = vec![Marks::default(); pieces.len()];
        for (number, condition) in self.possible_in(chunk) {
            let matching = filter(&ctx, condition, &rows)?;
            for (piece, marks) in pieces.iter().zip(&mut marks) {
                if piece.clone().any(|row| matching.contains(row)) {
                    marks.add(Marks::of(number));
                }
            }
        }
        Ok(marks)
    }

    /// False only if a trace cannot match whose pieces together have these marks, and last at most `nanos_max`.
    pub fn accepts(&self, marks: Marks, nanos_max: u64) -> bool {
        let nanos_max = i64::try_from(nanos_max).unwrap_or(i64::MAX);
        self.requirement
            .as_ref()
            .is_none_or(|requirement| requirement.may_hold(marks, nanos_max))
    }

    /// Whether a tighter bound on a trace's duration can rule it out.
    pub fn tests_duration(&self) -> bool {
        self.accepts(Marks::ALL, u64::MAX) && !self.accepts(Marks::ALL, 0)
    }
}

impl Requirement {
    fn may_hold(&self, marks: Marks, nanos_max: i64) -> bool {
        match self {
            Self::All(parts) => parts.iter().all(|part| part.may_hold(marks, nanos_max)),
            Self::Any(parts) => parts.iter().any(|part| part.may_hold(marks, nanos_max)),
            Self::Row(number) => marks.has(*number),
            Self::Lasts(matcher) => matcher.accepts_range(0, nanos_max) != FilterOutcome::No,
        }
    }
}

/// Whether a span's value is the value of one of its stored rows.
fn is_of_one_row(field: &Field) -> bool {
    !field.of_parent
        && matches!(
            field.name,
            Name::Attribute(Some(Scope::Span | Scope::Resource | Scope::Instrumentation), _)
                | Name::Intrinsic(Intrinsic::Name | Intrinsic::Kind | Intrinsic::Status, _)
        )
}

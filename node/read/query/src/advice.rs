//! Advice for valid queries whose meaning in TraceQL is rarely the one that their author has in mind.

use std::cmp::Ordering;

use crate::ast::{Aggregate, Query, ScalarExpr, ScalarFilter, Stage};
use crate::value::{CompareOp, Static};

const COUNT_IS_NEVER_ZERO: &str = "count() is never 0, because a trace without matching spans does not reach it. The spans \
    that lack a descendant are found by { descendant } !<< { span }";

/// The refusal of a query with a filter on `count()` that no trace can pass. Its empty result would be taken for an answer.
pub fn for_impossible_count(query: &Query) -> Option<&'static str> {
    let pipelines = query.pipelines();
    let mut stages = pipelines.iter().flat_map(|pipeline| &pipeline.stages);
    let seeks_absence = stages.any(|stage| matches!(stage, Stage::Scalar(filter) if passes_only_zero(filter)));
    seeks_absence.then_some(COUNT_IS_NEVER_ZERO)
}

/// Advice for arithmetic that has dropped this many series.
pub(crate) fn for_unmatched_series(count: usize) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "series that only one side of the arithmetic has were left out ({count}): a missing series counts as 0 only \
             for a count or a rate, and if both sides have the same by()"
        )
    })
}

/// Whether a filter compares `count()` with a number, and no count above 0 passes it.
fn passes_only_zero(filter: &ScalarFilter) -> bool {
    let (limit, below_limit) = match (&filter.lhs, &filter.rhs) {
        (count, ScalarExpr::Static(Static::Int(limit))) if is_count(count) => (*limit, Ordering::Less),
        (ScalarExpr::Static(Static::Int(limit)), count) if is_count(count) => (*limit, Ordering::Greater),
        _ => return false,
    };
    let passes_above = filter.op.accepts(below_limit.reverse());
    match limit {
        0 => filter.op.accepts(Ordering::Equal) && !passes_above,
        1 => matches!(filter.op, CompareOp::Lt | CompareOp::Gt) && !passes_above,
        _ => false,
    }
}

fn is_count(scalar: &ScalarExpr) -> bool {
    match scalar {
        ScalarExpr::Aggregate(aggregate, _) => *aggregate == Aggregate::Count,
        ScalarExpr::Pipeline(_, value) => is_count(value),
        ScalarExpr::Static(_) | ScalarExpr::Arith { .. } => false,
    }
}

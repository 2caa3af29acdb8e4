//! Vectorized evaluation of a plan's first step: over all traces of a chunk at once, on row bitmaps.
//!
//! If rows are in depth-first order, a structural relation is arithmetic on row numbers, so `{…} >> {…}` is one pass
//! over the chunk and no tree is built. Everything else falls back to [`super::pipeline`], which gives the same
//! results.

use super::context::Context;
use super::pipeline::Run;
use crate::ast::{Flavour, Relation, SpansetOp};
use crate::error::{Error, Result};
use crate::plan::{SpansetStep, Step};
use crate::rowset::RowSet;
use crate::source::Preorder;

/// Only corrupt storage causes this error.
const OUTSIDE: Error = Error::inconsistent("a parent distance points before the first row");

/// The most rows that climb to their ancestors, and the most levels. Beyond either, reading the trees is cheaper.
const CLIMBERS_MAX: usize = 2_048;
const LEVELS_MAX: usize = 16;

impl Run<'_, '_> {
    /// Rows that the first step keeps, in traces that are complete in the chunk; None if the step must be evaluated trace by
    /// trace. Call it after the first step's filters have been evaluated.
    pub(crate) fn first_rows(&self) -> Result<Option<&RowSet>> {
        if let Some(known) = self.first_rows.get() {
            return Ok(known.as_ref());
        }
        let rows = match self.plan.steps.first() {
            Some(Step::Spanset(step)) if self.is_vectorizable(step)? => Some(self.rows(step)?),
            _ => None,
        };
        Ok(self.first_rows.get_or_init(|| rows).as_ref())
    }

    /// If the second step compares `count()` with a number: the ascending ordinals of the traces that pass it.
    pub(super) fn traces_by_count(&self) -> Result<Option<Vec<u32>>> {
        let Some((op, bound)) = self.plan.count_filter() else {
            return Ok(None);
        };
        let Some(rows) = self.first_rows()? else {
            return Ok(None);
        };
        let traces = self.ctx.traces()?;
        let mut counts = vec![0; traces.ids.len()];
        for batch in rows.batches() {
            self.ctx.budget.check()?;
            for run in batch.runs() {
                for of_trace in traces.ordinals[run.start as usize..run.end as usize].chunk_by(|a, b| a == b) {
                    counts[of_trace[0] as usize] += of_trace.len() as i64;
                }
            }
        }
        let passing = (0..)
            .zip(counts)
            .filter(|(_, count)| *count > 0 && op.accepts(count.cmp(&bound)));
        Ok(Some(passing.map(|(ordinal, _)| ordinal).collect()))
    }

    fn is_vectorizable(&self, step: &SpansetStep) -> Result<bool> {
        let joins = match joins(step) {
            None => return Ok(false),
            Some(0) => return Ok(true),
            Some(joins) => joins as u64,
        };
        // If a trace could exceed the limit on join steps, traces are evaluated one by one, so that it can be left out.
        let is_allowed = joins * self.ctx.rows as u64 <= self.ctx.budget.limits().join_steps_max;
        Ok(is_allowed && (self.ctx.chunk.parent_distances_at(&[])?.is_some() || self.ctx.preorder()?.is_some()))
    }

    fn rows(&self, step: &SpansetStep) -> Result<RowSet> {
        let ctx = self.ctx;
        let (op, lhs, rhs) = match step {
            SpansetStep::Leaf(leaf) => return Ok(self.leaf(*leaf)?.clone()),
            SpansetStep::Op(op, lhs, rhs) => (op, self.rows(lhs)?, self.rows(rhs)?),
            SpansetStep::Pipeline(_) => return Ok(RowSet::empty(ctx.rows)),
        };
        ctx.budget.check()?;
        let mut both = lhs.clone();
        both.add_all(&rhs);
        match op {
            SpansetOp::Or => Ok(both),
            SpansetOp::Link(..) => Err(Error::inconsistent("a link operator was not planned as a filter")),
            SpansetOp::And => {
                let mut traces = ctx.traces_of_rows(&lhs)?;
                traces.intersect_with(&ctx.traces_of_rows(&rhs)?);
                let ordinals = ctx.traces()?.ordinals;
                Ok(RowSet::from_values_within(ordinals, &both, |ordinal| {
                    traces.contains(ordinal)
                }))
            }
            SpansetOp::Structural(relation, flavour) => {
                let mut kept = related(ctx, *relation, &lhs, &rhs)?;
                match flavour {
                    Flavour::Plain => {}
                    Flavour::Negated => {
                        let mut others = rhs;
                        others.remove_all(&kept);
                        kept = others;
                    }
                    Flavour::Union => kept.add_all(&related(ctx, relation.inverse(), &rhs, &lhs)?),
                }
                Ok(kept)
            }
        }
    }
}

/// The number of structural relations that the step computes; `None` if it contains a pipeline.
fn joins(step: &SpansetStep) -> Option<usize> {
    match step {
        SpansetStep::Leaf(_) => Some(0),
        SpansetStep::Pipeline(_) => None,
        SpansetStep::Op(op, lhs, rhs) => {
            let own = match op {
                SpansetOp::Structural(_, Flavour::Union) => 2,
                SpansetOp::Structural(..) => 1,
                _ => 0,
            };
            Some(joins(lhs)? + joins(rhs)? + own)
        }
    }
}

/// [`related`] without the trees: the rows of the lower side climb to their ancestors, level by level. `None` if that does not pay.
fn related_by_climbing(ctx: &Context<'_>, relation: Relation, from: &RowSet, among: &RowSet) -> Result<Option<RowSet>> {
    let keeps_lower = matches!(relation, Relation::Child | Relation::Descendant);
    let (lower, mut reached) = (if keeps_lower { among } else { from }, RowSet::empty(ctx.rows));
    if relation == Relation::Sibling || lower.len() > CLIMBERS_MAX {
        return Ok(None);
    }
    // The row at which each climber stands, and the row from which it came.
    let mut climbers = Vec::from_iter(lower.iter().map(|row| (row, row)));
    for _ in 0..LEVELS_MAX {
        let (by_row, mut higher) = (climbers.chunk_by(|a, b| a.0 == b.0), Vec::new());
        let rows = Vec::from_iter(by_row.clone().map(|together| together[0].0));
        let Some(distances) = ctx.chunk.parent_distances_at(&rows)? else {
            break;
        };
        for (together, distance) in by_row.zip(distances).filter(|(_, distance)| *distance > 0) {
            let parent = together[0].0.checked_sub(distance).ok_or(OUTSIDE)?;
            // A parent in `from` is the goal, or else climbs by itself.
            match from.contains(parent) {
                false => higher.extend(together.iter().map(|(_, origin)| (parent, *origin))),
                true if keeps_lower => together.iter().for_each(|(_, origin)| reached.insert(*origin)),
                true => {}
            }
            if !keeps_lower {
                reached.insert(parent);
            }
        }
        if higher.is_empty() || matches!(relation, Relation::Child | Relation::Parent) {
            reached.intersect_with(among);
            return Ok(Some(reached));
        }
        higher.sort_unstable();
        climbers = higher;
    }
    Ok(None)
}

/// Rows of `among` that are in `relation` to some row of `from`, of the same trace.
fn related(ctx: &Context<'_>, relation: Relation, from: &RowSet, among: &RowSet) -> Result<RowSet> {
    let mut kept = RowSet::empty(ctx.rows);
    if from.is_empty() || among.is_empty() {
        return Ok(kept);
    }
    if let Some(found) = related_by_climbing(ctx, relation, from, among)? {
        return Ok(found);
    }
    let Some(Preorder {
        descendants,
        parent_distance,
    }) = ctx.preorder()?
    else {
        return Ok(kept);
    };
    let parent = |row: u32| match parent_distance[row as usize] {
        0 => Ok(None),
        distance => row.checked_sub(distance).map(Some).ok_or(OUTSIDE),
    };
    let below_end = |row: u32| row.saturating_add(1).saturating_add(descendants[row as usize]);
    match relation {
        Relation::Descendant => {
            // The furthest end of the subtrees of the rows of `from` seen so far. Subtrees never partially overlap.
            let mut end = 0;
            let mut passed = from.iter().peekable();
            for row in among.iter() {
                while let Some(above) = passed.next_if(|above| *above < row) {
                    end = end.max(below_end(above));
                }
                if row < end {
                    kept.insert(row);
                }
            }
        }
        Relation::Ancestor => {
            let mut below = from.iter().peekable();
            for row in among.iter() {
                while below.next_if(|below| *below <= row).is_some() {}
                if below.peek().is_some_and(|below| *below < below_end(row)) {
                    kept.insert(row);
                }
            }
        }
        Relation::Child => {
            for row in among.iter() {
                if parent(row)?.is_some_and(|parent| from.contains(parent)) {
                    kept.insert(row);
                }
            }
        }
        Relation::Parent => {
            for row in from.iter() {
                if let Some(parent) = parent(row)? {
                    kept.insert(parent);
                }
            }
            kept.intersect_with(among);
        }
        Relation::Sibling => {
            let (roots, traces) = (ctx.roots()?, ctx.traces()?);
            // One count per parent and one per trace, for its roots.
            let group = |row: u32| {
                Ok(match parent(row)? {
                    Some(parent) => Some(parent as usize),
                    None if roots.contains(row) => Some(ctx.rows + traces.ordinals[row as usize] as usize),
                    None => None,
                })
            };
            let mut counts = vec![0u32; ctx.rows + traces.ids.len()];
            for row in from.iter() {
                if let Some(group) = group(row)? {
                    counts[group] += 1;
                }
            }
            for row in among.iter() {
                if group(row)?.is_some_and(|group: usize| counts[group] > u32::from(from.contains(row))) {
                    kept.insert(row);
                }
            }
        }
    }
    Ok(kept)
}

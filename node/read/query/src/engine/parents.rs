//! Evaluates a field with `parent.` as a column: on the parents' rows, and then for each of their children.

use super::context::Context;
use super::tree::NONE;
use crate::error::Result;
use crate::rowset::RowSet;

/// The parents of some rows.
pub(crate) struct Parents {
    /// Each child with its parent, or with [`NONE`].
    pub(crate) pairs: Vec<(u32, u32)>,
    pub(crate) rows: RowSet,
}

impl Parents {
    pub(crate) fn of(ctx: &Context<'_>, children: &RowSet) -> Result<Self> {
        let mut parents = Self {
            pairs: Vec::with_capacity(children.len()),
            rows: RowSet::empty(ctx.rows),
        };
        for batch in children.batches() {
            ctx.budget.check()?;
            for child in batch.runs().flatten() {
                let parent = ctx.parent_row(child)?;
                parent.into_iter().for_each(|parent| parents.rows.insert(parent));
                parents.pairs.push((child, parent.unwrap_or(NONE)));
            }
        }
        Ok(parents)
    }

    /// The children of those parents that are in `matching`.
    pub(crate) fn children_of(&self, matching: &RowSet) -> RowSet {
        let mut children = RowSet::empty(self.rows.rows());
        let is_matching = |(_, parent): &&(u32, u32)| *parent != NONE && matching.contains(*parent);
        self.pairs
            .iter()
            .filter(is_matching)
            .for_each(|(child, _)| children.insert(*child));
        children
    }
}

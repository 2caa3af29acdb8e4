//! The parents of a chunk's rows, and fields with `parent.` as columns: on the parents' rows, and then for each of their children.

use std::cell::OnceCell;

use super::context::Context;
use super::tree::NONE;
use crate::error::Result;
use crate::rowset::RowSet;

/// The parents of all rows of a chunk whose trees are stored. One pass finds them, and no tree is built.
pub(super) struct StoredParents {
    /// By row: the row of its parent, or [`NONE`].
    rows: Vec<u32>,
    /// By row.
    child_counts: OnceCell<Vec<u32>>,
}

impl StoredParents {
    fn new(ordinals: &[u32], distances: &[u32]) -> Self {
        let parent = |(row, (ordinal, distance)): (u32, (&u32, &u32))| {
            let parent = row.wrapping_sub(*distance);
            let is_in_trace = parent < row && ordinals[parent as usize] == *ordinal;
            if is_in_trace { parent } else { NONE }
        };
        Self {
            rows: (0..).zip(ordinals.iter().zip(distances)).map(parent).collect(),
            child_counts: OnceCell::new(),
        }
    }

    pub(super) fn child_counts(&self) -> &[u32] {
        self.child_counts.get_or_init(|| {
            let mut counts = vec![0; self.rows.len()];
            for parent in self.rows.iter().filter(|parent| **parent != NONE) {
                counts[*parent as usize] += 1;
            }
            counts
        })
    }
}

impl Context<'_> {
    /// `None` if the trees must be built from ids.
    #[inline]
    pub(super) fn stored_parents(&self) -> Result<Option<&StoredParents>> {
        if let Some(known) = self.stored_parents.get() {
            return Ok(known.as_ref());
        }
        let traces = self.traces()?;
        let preorder = self.preorder()?.filter(|_| traces.in_preorder);
        let parents = preorder.map(|preorder| StoredParents::new(traces.ordinals, preorder.parent_distance));
        Ok(self.stored_parents.get_or_init(|| parents).as_ref())
    }

    /// The row of the span's parent; `None` for a root or an orphan.
    #[inline]
    pub(crate) fn parent_row(&self, row: u32) -> Result<Option<u32>> {
        match self.stored_parents()? {
            Some(parents) => Ok(Some(parents.rows[row as usize]).filter(|parent| *parent != NONE)),
            None => self.parent_row_in_tree(row),
        }
    }

    fn parent_row_in_tree(&self, row: u32) -> Result<Option<u32>> {
        let ordinal = self.traces()?.ordinals[row as usize];
        let run = self.run(ordinal)?;
        let parent = self.tree(ordinal)?.parent[run.position(row).unwrap_or_default() as usize];
        Ok((parent != NONE).then(|| run.row(parent)))
    }
}

/// The parents of some rows.
pub(crate) struct Parents {
    /// Each child with its parent, or with [`NONE`].
    pub(crate) pairs: Vec<(u32, u32)>,
    pub(crate) rows: RowSet,
}

impl Parents {
    pub(crate) fn of(ctx: &Context<'_>, children: &RowSet) -> Result<Self> {
        let mut pairs = Vec::with_capacity(children.len());
        let mut listed = Vec::new();
        for batch in children.batches() {
            ctx.budget.check()?;
            batch.list(&mut listed);
            if listed.is_empty() {
                continue;
            }
            match ctx.stored_parents()? {
                Some(parents) => pairs.extend(listed.iter().map(|child| (*child, parents.rows[*child as usize]))),
                None => {
                    for child in &listed {
                        pairs.push((*child, ctx.parent_row_in_tree(*child)?.unwrap_or(NONE)));
                    }
                }
            }
        }
        let mut rows = RowSet::empty(ctx.rows);
        for (_, parent) in pairs.iter().filter(|(_, parent)| *parent != NONE) {
            rows.insert(*parent);
        }
        Ok(Self { pairs, rows })
    }

    /// The children of those parents that are in `matching`.
    pub(crate) fn children_of(&self, matching: &RowSet) -> RowSet {
        let mut children = RowSet::empty(self.rows.rows());
        if matching.is_empty() {
            return children;
        }
        let is_matching = |(_, parent): &&(u32, u32)| *parent != NONE && matching.contains(*parent);
        self.pairs
            .iter()
            .filter(is_matching)
            .for_each(|(child, _)| children.insert(*child));
        children
    }
}

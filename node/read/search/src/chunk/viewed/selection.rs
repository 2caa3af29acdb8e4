//! The rows of a chunk that a view shows, and their trees.

use model::column::{Column, OwnedValues, RowValue};
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ColumnRef, Preorder};
use query::view::{Grants, View};

pub(super) struct Selection {
    /// For each row: its row in the stored chunk.
    pub(super) rows: Vec<u32>,
    /// For each row: the grants that select it; none for an outline.
    pub(super) grants: Vec<Grants>,
    /// The union of `grants`.
    pub(super) all_grants: Grants,
    /// `None` if the stored chunk has no trees; `rows` then ascend.
    pub(super) trees: Option<Trees>,
}

/// See [`Preorder`].
#[derive(Debug)]
pub struct Trees {
    pub descendants: Vec<u32>,
    pub parent_distance: Vec<u32>,
}

impl Selection {
    pub(super) fn of(view: &View, chunk: &dyn Chunk, budget: &Budget) -> query::Result<Self> {
        let grants = view.grants_by_row(chunk, budget)?;
        let mut is_shown = Vec::from_iter(grants.iter().map(|grants| *grants != 0));
        if view.has_outlines() {
            let traces = chunk.traces()?;
            let mut has_own = vec![false; traces.ids.len()];
            for (ordinal, is_own) in traces.ordinals.iter().zip(&is_shown) {
                has_own[*ordinal as usize] |= is_own;
            }
            is_shown = traces
                .ordinals
                .iter()
                .map(|ordinal| has_own[*ordinal as usize])
                .collect();
        }
        let mut rows = Vec::from_iter((0..is_shown.len() as u32).filter(|row| is_shown[*row as usize]));
        let stored = if rows.is_empty() { None } else { chunk.preorder()? };
        let trees = stored.map(|stored| prune(stored, &is_shown, &mut rows));
        let grants = Vec::from_iter(rows.iter().map(|row| grants[*row as usize]));
        Ok(Self {
            all_grants: grants.iter().fold(0, |all, grants| all | grants),
            rows,
            grants,
            trees,
        })
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.rows.len() * if self.trees.is_some() { 16 } else { 8 }
    }

    /// The stored rows of some rows, ascending.
    pub(super) fn stored_rows(&self, rows: &[u32]) -> Vec<u32> {
        let mut stored = Vec::from_iter(rows.iter().map(|row| self.rows[*row as usize]));
        stored.sort_unstable();
        stored
    }

    pub(super) fn all_stored_rows(&self) -> Vec<u32> {
        let mut stored = self.rows.clone();
        stored.sort_unstable();
        stored
    }

    /// The parent ids of ascending rows that the trees do not imply: those that the chunk stores, and those of foreign parents.
    pub(super) fn parent_ids(&self, chunk: &dyn Chunk, rows: impl Iterator<Item = u32>) -> query::Result<Vec<Column>> {
        let (Some(stored_trees), Some(trees)) = (chunk.preorder()?, &self.trees) else {
            return Err(query::Error::Inconsistent {
                what: "a chunk has lost its trees",
            });
        };
        let foreign_parent = |row: u32| {
            let stored = self.rows[row as usize];
            let parent = parent(stored_trees, stored);
            parent.filter(|_| trees.parent_distance[row as usize] == 0)
        };
        let rows = Vec::from_iter(rows);
        let mut parents = Vec::from_iter(rows.iter().copied().filter_map(foreign_parent));
        parents.sort_unstable();
        parents.dedup();
        let named = chunk.read_column(ColumnRead::at(&ColumnRef::ParentSpanId, &self.stored_rows(&rows)))?;
        let ids = chunk.read_column(ColumnRead::at(&ColumnRef::SpanId, &parents))?;
        let parent_id = |row: u32| match RowValue::at(&named, self.rows[row as usize]) {
            RowValue::Absent => Some((row, RowValue::at(&ids, foreign_parent(row)?).id())),
            named => Some((row, named.id())),
        };
        let (rows, ids): (Vec<_>, _) = rows.iter().copied().filter_map(parent_id).unzip();
        let column = Column {
            values: OwnedValues::Fixed8(ids),
            rows: Some(rows),
        };
        Ok(vec![column])
    }
}

fn parent(trees: Preorder<'_>, row: u32) -> Option<u32> {
    let distance = trees
        .parent_distance
        .get(row as usize)
        .filter(|distance| **distance > 0)?;
    row.checked_sub(*distance)
}

/// The trees of the shown `rows`, which are put into their depth-first order. A span below a foreign one becomes an orphan, and
/// its subtree moves behind the tree that enclosed it. Orphans are not sorted by their starts, which would have to be read for
/// every query.
pub fn prune(stored: Preorder<'_>, is_shown: &[bool], rows: &mut [u32]) -> Trees {
    let shown_parent = |row: u32| parent(stored, row).filter(|parent| is_shown[*parent as usize]);
    let mut tops = vec![0; is_shown.len()];
    for row in rows.iter() {
        tops[*row as usize] = shown_parent(*row).map_or(*row, |parent| tops[parent as usize]);
    }
    rows.sort_by_key(|row| tops[*row as usize]);
    let mut places = tops;
    let mut parent_distance = Vec::with_capacity(rows.len());
    for (place, row) in (0..).zip(rows.iter()) {
        places[*row as usize] = place;
        parent_distance.push(shown_parent(*row).map_or(0, |parent| place - places[parent as usize]));
    }
    let mut descendants = vec![0; rows.len()];
    for (place, distance) in parent_distance
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, distance)| **distance > 0)
    {
        descendants[place - *distance as usize] += descendants[place] + 1;
    }
    Trees {
        descendants,
        parent_distance,
    }
}

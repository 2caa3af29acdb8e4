//! The traces of a row group and their trees: the trace and the parent of each row.

use std::borrow::Cow;
use std::sync::Arc;

use block::{Field, RowGroup};
use model::column::{ColumnCow, ColumnView, RowValue, Rows, Values};
use query::source::{Chunk as _, ColumnRead, ColumnRef, Preorder};

use super::RowGroupChunk;
use crate::caches::row_groups::{Traces, TracesPart, Trees, TreesPart};

/// Extra fields read to build the trees of a block in an earlier format: see [`RowGroup::may_share_ids`].
pub(super) const SHARED_ID_HINTS: [Field; 2] = [Field::Kind, Field::ParentSpanId];

impl RowGroupChunk {
    fn load_traces(&self) -> query::Result<Traces> {
        self.fetch_fields(&[Field::TraceId, Field::TraceStart], |row_group| {
            let (ordinals, ids) = row_group.traces()?;
            let starts = row_group.trace_starts()?;
            Ok(Traces { ordinals, ids, starts })
        })
    }

    fn load_trees(&self) -> query::Result<Trees> {
        let (descendants, parent_distance) =
            self.fetch_fields(&[Field::Descendants, Field::ParentDistance], RowGroup::structure)?;
        if !self.block.index().servers_stand_below_clients() {
            let traces = &self.loaded_traces()?.ordinals;
            let may_share = |row_group: &RowGroup| row_group.may_share_ids(traces, &descendants, &parent_distance);
            if self.fetch_fields(&SHARED_ID_HINTS, may_share)? {
                let fields = [Field::Kind, Field::SpanId, Field::ParentDistance, Field::ParentSpanId];
                let parent_ids = self.fetch_fields(&fields, |row_group| match row_group.shares_ids(traces)? {
                    true => row_group.parent_ids().map(Some),
                    false => Ok(None),
                })?;
                if let Some(ids) = parent_ids {
                    return Ok(Trees::ParentIds(ids));
                }
            }
        }
        Ok(Trees::Preorder {
            descendants,
            parent_distance,
        })
    }

    /// The parent ids of all rows, if trees are built from ids.
    pub(super) fn parent_ids(&self, column: &ColumnRef) -> Option<ColumnCow<'_>> {
        match self.trees.get().map(|trees| &**trees) {
            Some(Trees::ParentIds(ids)) if *column == ColumnRef::ParentSpanId => {
                Some(ColumnCow::Borrowed(ColumnView {
                    rows: Rows::All,
                    values: Values::Fixed8(ids),
                }))
            }
            _ => None,
        }
    }

    /// The distance of each of the ascending `rows` to its parent, without the trees of other rows. `None` if trees are built
    /// from ids.
    pub(crate) fn parent_distances(&self, rows: &[u32]) -> query::Result<Option<Vec<u32>>> {
        if !self.block.index().servers_stand_below_clients() {
            let of = |trees: Preorder<'_>| rows.iter().map(|row| trees.parent_distance[*row as usize]).collect();
            return Ok(self.preorder()?.map(of));
        }
        let columns = self.read_column(ColumnRead::at(&ColumnRef::ParentDistance, rows))?;
        let distance = |row: &u32| match RowValue::at(&columns, *row) {
            RowValue::Int(distance) => u32::try_from(distance).ok(),
            _ => None,
        };
        let distances: Option<_> = rows.iter().map(distance).collect();
        distances.map(Some).ok_or(query::Error::Inconsistent {
            what: "a row without a parent distance",
        })
    }

    pub(super) fn loaded_traces(&self) -> query::Result<&Traces> {
        if let Some(traces) = self.traces.get() {
            return Ok(traces);
        }
        let loaded = self.cached_or_decoded(TracesPart, || self.load_traces().map(Arc::new))?;
        self.hold(loaded.heap_bytes())?;
        // If another thread set it first, the value is the same.
        Ok(self.traces.get_or_init(|| loaded))
    }

    /// Does not read the trace ids, which have several times the bytes.
    pub(super) fn read_trace_starts(&self) -> query::Result<Cow<'_, [u64]>> {
        Ok(match self.traces.get() {
            Some(traces) => Cow::Borrowed(&traces.starts),
            None => Cow::Owned(self.fetch_fields(&[Field::TraceStart], RowGroup::trace_starts)?),
        })
    }

    /// See [`query::source::Chunk::preorder`].
    pub(super) fn loaded_trees(&self) -> query::Result<Option<Preorder<'_>>> {
        if self.trees.get().is_none() {
            let loaded = self.cached_or_decoded(TreesPart, || self.load_trees().map(Arc::new))?;
            self.hold(loaded.heap_bytes())?;
            let _ = self.trees.set(loaded);
        }
        Ok(match self.trees.get().map(|trees| &**trees) {
            Some(Trees::Preorder {
                descendants,
                parent_distance,
            }) => Some(Preorder {
                descendants,
                parent_distance,
            }),
            Some(Trees::ParentIds(_)) | None => None,
        })
    }
}

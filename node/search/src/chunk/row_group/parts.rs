//! Finds the rows of a row group that are parts of spans ([`model::parts`]).

use model::column::{Column, Verdict};
use model::parts::Completion;
use query::source::{Chunk as _, ColumnRef, Distinct};

use super::RowGroupChunk;
use crate::chunk::folded::{Cell, unfinished_column};

impl RowGroupChunk {
    /// Whether the block's writer has folded the parts that it had.
    pub(crate) fn is_folded(&self) -> bool {
        self.block.index().has_parts().is_some()
    }

    /// Whether the index rules out any part.
    pub(super) fn lacks_parts(&self) -> bool {
        self.block.index().has_parts() == Some(false)
    }

    /// The column [`ColumnRef::Unfinished`]. No part has a positive duration, so the small column of duration buckets leaves few
    /// rows to be read.
    pub(super) fn read_unfinished(&self) -> query::Result<Vec<Column>> {
        let lowest = |buckets: Distinct<'_>| match buckets {
            Distinct::Ranges(ranges) => {
                let verdict = |(first, _): &(i64, i64)| if *first <= 0 { Verdict::Unsure } else { Verdict::No };
                ranges.iter().map(verdict).collect()
            }
            Distinct::Values(values) => vec![Verdict::Unsure; values.len()],
        };
        let all = vec![u64::MAX; self.row_count().div_ceil(64)];
        let mut rows: Vec<u32> = (0..self.row_count() as u32).collect();
        if let Some(sorted) = self.sorted(&ColumnRef::Duration, &all, &lowest)? {
            rows.retain(|row| {
                sorted
                    .unsure
                    .get(*row as usize / 64)
                    .is_some_and(|word| word >> (row % 64) & 1 != 0)
            });
        }
        let durations = self.columns_at(&ColumnRef::Duration, &rows)?;
        rows.retain(|row| Cell::at(&durations, *row).int() <= 0);
        let read = |column| self.columns_at(column, &rows);
        let (starts, kinds, names) = (
            read(&ColumnRef::Start)?,
            read(&ColumnRef::Kind)?,
            read(&ColumnRef::Name)?,
        );
        Ok(unfinished_column(rows.iter().copied().map(|row| {
            let [start, duration, kind] = [&starts, &durations, &kinds].map(|column| Cell::at(column, row).int());
            let is_nameless = || Cell::at(&names, row).bytes().is_empty();
            (
                row,
                Completion::of(start.cast_unsigned(), duration, kind as u8, is_nameless),
            )
        })))
    }
}

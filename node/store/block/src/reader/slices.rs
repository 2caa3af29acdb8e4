//! Divides row groups with long values into slices, so that a job's memory does not depend on how well its input is compressed.

use std::ops::Range;

use super::RowGroup;
use crate::error::Result;
use crate::format::ROW_BYTES_MAX;
use crate::index::BlockIndex;
use crate::schema::Field;
use model::casts::{to_u32, to_usize};

/// What a slice may have beyond [`ROW_BYTES_MAX`] for each row.
pub(crate) const SLICE_EXCESS_BYTES: u64 = 8 << 20;

impl BlockIndex {
    /// The decoded bytes of a row group beyond [`ROW_BYTES_MAX`] for each row. LLM messages are deduplicated as they are decoded,
    /// so the columns that may have them do not count.
    pub(crate) fn excess_bytes(&self, group: usize) -> u64 {
        let has_messages = |column: &usize| {
            let mut raw_fields = [Field::Overflow, Field::Events].into_iter();
            raw_fields.any(|field| field.ordinal() == *column && self.may_have_llm_messages(field))
        };
        let columns = (0..self.schema().len()).filter(|column| !has_messages(column));
        let chunks = columns.filter_map(|column| self.chunk(group, column));
        let pages = chunks.flat_map(|(_, chunk)| chunk.dictionary.into_iter().chain(chunk.pages));
        let bytes: u64 = pages.map(|page| u64::from(page.plain)).sum();
        bytes.saturating_sub(u64::from(self.fences()[group].rows) * ROW_BYTES_MAX)
    }
}

impl RowGroup {
    /// Ranges of whole traces for [`RowGroup::spans`] that cover all rows: one, unless the values are long.
    pub(crate) fn slices(&self) -> Result<Vec<Range<u32>>> {
        let count = self.index.excess_bytes(self.group).div_ceil(SLICE_EXCESS_BYTES).max(1);
        let (ordinals, _) = self.traces()?;
        let rows_min = ordinals.len().div_ceil(to_usize(count));
        let (mut slices, mut start) = (Vec::new(), 0);
        while start < ordinals.len() {
            let last = ordinals[(start + rows_min).min(ordinals.len()) - 1];
            let end = start + ordinals[start..].partition_point(|ordinal| *ordinal <= last).max(1);
            slices.push(to_u32(start)..to_u32(end));
            start = end;
        }
        Ok(slices)
    }
}

//! Reads an overflow or events with LLM messages, which may expand a thousandfold, and charges their memory before it is allocated.
//!
//! The charge is a reservation that later reads use again and that a retained column takes over. So a chunk pays for the
//! columns that it keeps, and for the largest that it was asked for once.

use block::{Field, RowGroup};
use model::ValueRef;
use model::column::Column;
use model::otlp::{self, span_field};
use model::proto::Malformed;
use query::source::Chunk as _;

use super::RowGroupChunk;
use super::messages::is_history;
use crate::chunk::gather::last_values;
use crate::chunk::nested::ValuesByType;

impl RowGroupChunk {
    /// Decodes a span attribute from the file's `columns`, at least at the ascending `rows`, or at all.
    pub(super) fn read_attribute(
        &self,
        key: &[u8],
        columns: &[usize],
        rows: Option<&[u32]>,
    ) -> query::Result<Vec<Column>> {
        let is_in_overflow = columns.contains(&Field::Overflow.ordinal());
        let may_be_large = is_in_overflow && is_history(key);
        let found = self.fetch(columns, |row_group| {
            if !may_be_large || !row_group.is_streamed(Field::Overflow) {
                return match rows {
                    Some(rows) => row_group.attribute_at(key, rows).map(Ok),
                    None => row_group.attribute(key).map(Ok),
                };
            }
            let overflow = self.stream(
                row_group,
                Field::Overflow,
                ValuesByType::with_capacity,
                |values, row, fields| {
                    if rows.is_some_and(|rows| rows.binary_search(&row).is_err()) {
                        return Ok(0);
                    }
                    let mut bytes = 0;
                    for pair in otlp::attributes(fields, span_field::ATTRIBUTES) {
                        let (other, value) = pair?;
                        if other == key {
                            bytes += value.len();
                            values.push(row, ValueRef::from_any_value(value)?);
                        }
                    }
                    Ok(bytes)
                },
            )?;
            let own = row_group.attribute_outside_overflow(key)?;
            Ok(overflow.map(|overflow| own.into_iter().chain(overflow.into_columns()).collect()))
        })??;
        Ok(if is_in_overflow {
            last_values(found, self.row_count())
        } else {
            found
        })
    }

    /// Collects from the raw fields of each row; `keep` returns the bytes that it added. The inner error is the budget's.
    ///
    /// A first pass only measures: the allocator returns the buffers of a growing column too late for a small node.
    pub(super) fn stream<T>(
        &self,
        row_group: &RowGroup,
        field: Field,
        with_capacity: fn(usize) -> T,
        keep: impl Fn(&mut T, u32, &[u8]) -> Result<usize, Malformed>,
    ) -> block::Result<query::Result<T>> {
        let (rows, mut bytes) = (0..row_group.len() as u32, 0);
        row_group.each_row(field, &rows, |row, fields| {
            keep(&mut with_capacity(0), row, fields).map(|added| bytes += added)
        })?;
        if let Err(refusal) = self.reserve(bytes) {
            return Ok(Err(refusal));
        }
        let mut kept = with_capacity(bytes);
        row_group.each_row(field, &rows, |row, fields| keep(&mut kept, row, fields).map(drop))?;
        Ok(Ok(kept))
    }

    /// Raises the reservation to `bytes`.
    pub(super) fn reserve(&self, bytes: usize) -> query::Result<()> {
        let mut reserved = self.reserved.lock();
        if bytes > *reserved {
            self.hold(bytes - *reserved)?;
            *reserved = bytes;
        }
        Ok(())
    }

    /// Charges `bytes` for the chunk's life, from the reservation as far as it goes.
    pub(super) fn hold_reserved(&self, bytes: usize) -> query::Result<()> {
        let mut reserved = self.reserved.lock();
        self.hold(bytes.saturating_sub(*reserved))?;
        *reserved = reserved.saturating_sub(bytes);
        Ok(())
    }
}

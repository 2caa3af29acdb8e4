//! Reorders the values of one column from source order into row order, one row group at a time.
//!
//! A dense column is scattered into an array indexed by position. A sparse column is sorted by position instead, so
//! that four hundred rare keys do not cost four hundred arrays. Either way a column takes at most eight bytes per span
//! while it is encoded, and no memory afterwards.

use crate::order::{Group, Layout, NONE};
use crate::page::Extent;
use crate::rows::RowsView;

/// A column with fewer values than one in this many rows is sorted instead of scattered.
const SPARSE_DIVISOR: usize = 8;

/// A 32-bit payload (a dictionary id, or the index of a value) for some positions.
#[derive(Debug)]
pub(crate) enum Reordered {
    /// By position, [`NONE`] where there is none.
    Dense(Vec<u32>),
    /// `position << 32 | payload`, ascending.
    Sorted(Vec<u64>),
}

impl Reordered {
    /// Reorders `columns`. Each is (first global row of its source, rows, payloads in row order).
    pub(crate) fn new<'a, I>(layout: &Layout, columns: impl Iterator<Item = (u32, &'a [u32], I)> + Clone) -> Self
    where
        I: Iterator<Item = u32>,
    {
        let values: usize = columns.clone().map(|(_, rows, _)| rows.len()).sum();
        if values * SPARSE_DIVISOR >= layout.rows() {
            let mut dense = vec![NONE; layout.rows()];
            let mut has_marker = false;
            for (base, rows, payloads) in columns.clone() {
                let position = &layout.position[base as usize..];
                for (row, payload) in rows.iter().zip(payloads) {
                    if let Some(slot) = dense.get_mut(position[*row as usize] as usize) {
                        *slot = payload;
                        has_marker |= payload == NONE;
                    }
                }
            }
            // A dropped count set by the sender may equal [`NONE`], which the dense form cannot represent.
            if !has_marker {
                return Self::Dense(dense);
            }
        }
        let mut sorted = Vec::with_capacity(values);
        for (base, rows, payloads) in columns {
            let position = &layout.position[base as usize..];
            for (row, payload) in rows.iter().zip(payloads) {
                let at = position[*row as usize];
                if at != NONE {
                    sorted.push(u64::from(at) << 32 | u64::from(payload));
                }
            }
        }
        sorted.sort_unstable();
        Self::Sorted(sorted)
    }

    /// Fills `rows` with the group's rows that have a payload (relative to the group), and `payloads` with their
    /// payloads.
    pub(crate) fn group<'r>(&self, group: &Group, rows: &'r mut Vec<u32>, payloads: &mut Vec<u32>) -> Extent<'r> {
        rows.clear();
        payloads.clear();
        match self {
            Self::Dense(dense) => {
                let slice = &dense[group.positions()];
                rows.resize(slice.len(), 0);
                payloads.resize(slice.len(), 0);
                // Without a branch, which would be unpredictable.
                let mut count = 0;
                for (row, payload) in (0..).zip(slice) {
                    (rows[count], payloads[count]) = (row, *payload);
                    count += usize::from(*payload != NONE);
                }
                rows.truncate(count);
                payloads.truncate(count);
            }
            Self::Sorted(sorted) => {
                let from = sorted.partition_point(|v| *v < u64::from(group.start) << 32);
                let to = sorted.partition_point(|v| *v < u64::from(group.end) << 32);
                rows.extend(sorted[from..to].iter().map(|v| (v >> 32) as u32 - group.start));
                payloads.extend(sorted[from..to].iter().map(|v| *v as u32));
            }
        }
        Extent::optional(group.rows(), rows)
    }
}

/// Reorders a dense column by position.
pub(crate) fn dense<'a, T: Copy + Default, U: Copy + 'a>(
    sources: &'a [RowsView<'a>],
    layout: &Layout,
    column: impl Fn(&'a RowsView<'a>) -> &'a [U],
    mut convert: impl FnMut(usize, U) -> T,
) -> Vec<T> {
    let mut out = vec![T::default(); layout.rows()];
    let mut positions = layout.position.as_slice();
    for (s, source) in sources.iter().enumerate() {
        let (here, rest) = positions.split_at(source.len());
        positions = rest;
        for (value, at) in column(source).iter().zip(here) {
            if let Some(slot) = out.get_mut(*at as usize) {
                *slot = convert(s, *value);
            }
        }
    }
    out
}

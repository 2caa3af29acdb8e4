//! Reads the sampling weights of a chunk's spans from their `tracestate`.

use model::column::{ColumnView, DictView, Rows, Values, slice_at};
use model::weight::RowWeights;

use crate::error::{Error, Result};
use crate::source::{Chunk, ColumnRead, ColumnRef, Reuse};

/// See [`Chunk::weights`].
pub(crate) fn read<C: Chunk + ?Sized>(chunk: &C, reuse: Reuse) -> Result<RowWeights> {
    let columns = chunk.read_column(ColumnRead::all(&ColumnRef::TraceState).with_reuse(reuse))?;
    let rows = chunk.row_count();
    let views = Vec::from_iter(columns.iter().map(|column| column.view()));
    let states = || {
        let all = views.iter().flat_map(|view| states_of(view, rows));
        all.filter(|(row, _)| (*row as usize) < rows)
    };
    RowWeights::new(rows, states, || {
        let ordinals = chunk.traces()?.ordinals;
        match ordinals.len() == rows {
            true => Ok(ordinals.to_vec()),
            false => Err(Error::inconsistent("a column's length differs from its rows")),
        }
    })
}

fn states_of<'v>(view: &'v ColumnView<'v>, rows: usize) -> impl Iterator<Item = (u32, &'v [u8])> {
    let sparse = match view.rows {
        Rows::All => None,
        Rows::Sparse(rows) => Some(rows),
    };
    let count = sparse.map_or(rows, <[u32]>::len).min(view.values.len());
    (0..count).map(move |at| (sparse.map_or(at as u32, |rows| rows[at]), text_at(&view.values, at)))
}

fn text_at<'v>(values: &Values<'v>, at: usize) -> &'v [u8] {
    match *values {
        Values::Bytes { offsets, bytes } => slice_at(offsets, bytes, at),
        Values::Dict {
            ids,
            dict: DictView::Bytes { offsets, bytes },
        } => ids.get(at).map_or(&[], |id| slice_at(offsets, bytes, *id as usize)),
        _ => &[],
    }
}

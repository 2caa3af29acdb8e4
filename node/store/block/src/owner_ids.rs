//! Maps the resources and scopes of a batch's sources to those of the section that is written.

use crate::error::{Error, Result};
use crate::order::{Layout, NONE, bases};
use crate::rows::{RowsView, TextView};

/// For each source, the section's id of each of its resources or scopes; [`NONE`] until a row with it is written.
pub(crate) type OwnerIds = Vec<Vec<u32>>;

/// Completes `known` for the rows in `layout`. `column` gives a source's ids and blobs, and `number` interns a blob.
pub(crate) fn owner_ids<'a>(
    sources: &[RowsView<'a>],
    layout: &Layout,
    mut known: OwnerIds,
    column: impl Fn(&RowsView<'a>) -> (&'a [u32], TextView<'a>),
    mut number: impl FnMut(&[u8]) -> Result<u32>,
) -> Result<OwnerIds> {
    known.resize(sources.len(), Vec::new());
    for ((source, base), map) in sources.iter().zip(bases(sources)).zip(&mut known) {
        let (ids, blobs) = column(source);
        map.resize(blobs.len(), NONE);
        let placed = ids.iter().zip(&layout.position[base as usize..]);
        for id in placed.filter(|(_, at)| **at != NONE).map(|(id, _)| *id as usize) {
            let slot = map.get_mut(id).ok_or_else(|| Error::no_such("resource", id))?;
            if *slot == NONE {
                *slot = number(blobs.get(id))?;
            }
        }
    }
    Ok(known)
}

/// The `column` of [`owner_ids`] for resources.
pub(crate) fn resources<'a>(source: &RowsView<'a>) -> (&'a [u32], TextView<'a>) {
    (source.resource, source.resources)
}

//! Hides traces from a chunk: those that are being erased, and those that another node evaluates. Every scan reads its
//! chunks through [`without`].

use hashbrown::HashSet;
use model::TraceId;
use query::budget::Budget;
use query::source::Chunk;

use super::folded::{self, Foldable, with_folded};
use super::joined::{InputChunk, JoinedChunk, Run, Source};

/// Calls `visit` with the chunk's rows that belong to no trace in `hidden`, and to one in `only` if that is given. Both
/// lists are sorted. With `folds`, the parts and copies of a span become one row.
pub(crate) fn without<T>(
    hidden: &[TraceId],
    only: Option<&[TraceId]>,
    folds: bool,
    input: InputChunk<'_>,
    budget: &Budget,
    visit: impl FnOnce(&dyn Chunk) -> query::Result<T>,
) -> query::Result<T> {
    let with_copies = match folds {
        true => input.traces_with_copies()?,
        false => HashSet::new(),
    };
    // Rows in preorder cannot be folded in place; they are joined first.
    let (is_table, is_unfolded_group) = match input {
        InputChunk::Table(_) => (true, false),
        InputChunk::Group(group) => {
            let may_be_unfolded = folds && !(group.has_no_parts_to_fold() && with_copies.is_empty());
            (
                false,
                may_be_unfolded && !folded::groups(group, &with_copies)?.is_empty(),
            )
        }
    };
    let visit = |chunk: &dyn Foldable| match (is_table && folds) || is_unfolded_group {
        true => with_folded(chunk, &with_copies, budget, visit),
        false => visit(chunk),
    };
    if hidden.is_empty() && only.is_none() && !is_unfolded_group {
        return visit(input.chunk());
    }
    let traces = input.chunk().traces()?;
    let mut ids = Vec::new();
    let number = |id: &TraceId| {
        hidden.binary_search(id).err()?;
        if let Some(only) = only {
            only.binary_search(id).ok()?;
        }
        ids.push(*id);
        Some(ids.len() as u32 - 1)
    };
    let numbers: Vec<Option<u32>> = traces.ids.iter().map(number).collect();
    if ids.len() == numbers.len() && !is_unfolded_group {
        return visit(input.chunk());
    }
    let (mut runs, mut end) = (Vec::new(), 0);
    for run in traces.ordinals.chunk_by(|a, b| a == b) {
        let rows = end..end + run.len() as u32;
        end = rows.end;
        runs.extend(numbers[run[0] as usize].map(|trace| Run { trace, rows }));
    }
    visit(&JoinedChunk::new(vec![Source { input, runs }], ids, budget))
}

//! Hides traces from a chunk: those that are being erased, and those that another node evaluates. Every scan reads its
//! chunks through [`without`].

use model::TraceId;
use query::budget::Budget;
use query::source::Chunk;
use shard::blocks::OpenBlock;

use super::joined::{InputChunk, JoinedChunk, Run, Source};

/// The part of the sorted list `hidden` that may be in a row group: empty if its index and filter exclude all of it.
pub(crate) fn in_row_group<'h>(hidden: &'h [TraceId], block: &OpenBlock, group: usize) -> &'h [TraceId] {
    let Some(fence) = block.index().fences().get(group) else {
        return hidden;
    };
    let hidden = &hidden[hidden.partition_point(|trace| *trace < fence.first_trace)..];
    let hidden = &hidden[..hidden.partition_point(|trace| *trace <= fence.last_trace)];
    // With more hidden traces than rows, reading the row group's trace ids is cheaper than probing the filter.
    let may_overlap =
        hidden.len() > fence.rows as usize || hidden.iter().any(|trace| block.filters().may_contain_trace(trace));
    if may_overlap { hidden } else { &[] }
}

/// Calls `visit` with the chunk's rows that belong to no trace in `hidden`, and to one in `only` if that is given. Both
/// lists are sorted.
pub(crate) fn without<T>(
    hidden: &[TraceId],
    only: Option<&[TraceId]>,
    input: InputChunk<'_>,
    budget: &Budget,
    visit: impl FnOnce(&dyn Chunk) -> query::Result<T>,
) -> query::Result<T> {
    if hidden.is_empty() && only.is_none() {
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
    if ids.len() == numbers.len() {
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

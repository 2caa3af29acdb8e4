//! Sets of trace ids as ascending lists, which take 16 bytes a trace.

use model::TraceId;

pub(crate) fn contains(set: &[TraceId], trace: &TraceId) -> bool {
    set.binary_search(trace).is_ok()
}

pub(crate) fn union<'a>(sets: impl IntoIterator<Item = &'a [TraceId]>) -> Vec<TraceId> {
    let mut all: Vec<TraceId> = sets.into_iter().flatten().copied().collect();
    // The stable sort merges ascending runs.
    all.sort();
    all.dedup();
    all
}

pub(crate) fn difference(set: &[TraceId], removed: &[TraceId]) -> Vec<TraceId> {
    set.iter().filter(|trace| !contains(removed, trace)).copied().collect()
}

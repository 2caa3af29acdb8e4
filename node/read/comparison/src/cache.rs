//! Caches the requests of a row group, so that a verdict extracts requests only from spans that arrived since the last
//! one.
//!
//! Invariant: a cached result is used only if extracting again would give the same sample. Each entry records its inputs, and
//! is checked against those of the scan: the window, the side of each pod, the sampling levels and the split traces.

use std::sync::Arc;

use model::TraceId;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};

use crate::between;
use crate::extract::{Extracted, extract};
use crate::pods::POD_BYTES;
use crate::scan::{Collector, Scan, sides_of};

/// Temporary memory for each row of the chunk that is being read.
const ROW_BYTES: usize = 80;

struct Entry {
    extracted: Arc<Extracted>,
    /// Clipped to the chunk's time range, so that it equals the longer window of a later verdict.
    window: TimeRange,
    /// In the order of [`Extracted::pods`].
    sides: Vec<[bool; 2]>,
}

/// The requests of a chunk's complete traces, sampled at the collector's levels or at lower ones.
pub(crate) fn cached_or_extracted(
    scan: &Scan,
    chunk: &dyn Chunk,
    is_split: &dyn Fn(&TraceId) -> bool,
    collector: &Collector,
    budget: &Budget,
) -> query::Result<Arc<Extracted>> {
    let extract = || {
        budget.hold(chunk.row_count() * ROW_BYTES)?;
        let extracted = extract(scan, chunk, is_split, collector, budget);
        budget.release(chunk.row_count() * ROW_BYTES);
        extracted
    };
    let Some((name, sides)) = scan.cache_name() else {
        return extract().map(Arc::new);
    };
    let starts = chunk.start_range();
    let window = between(
        scan.window.start_unix_nanos.max(starts.start_unix_nanos),
        scan.window.end_unix_nanos.min(starts.end_unix_nanos),
    );
    let sides = |extracted: &Extracted| Vec::from_iter(extracted.pods.iter().map(|pod| sides_of(sides, pod)));
    if let Some(entry) = chunk.recall(&name)?.and_then(|note| note.downcast::<Entry>().ok())
        && entry.window == window
        && entry.extracted.levels.includes(&collector.levels())
        && entry.sides == sides(&entry.extracted)
        && entry.extracted.split.iter().all(is_split)
        && !entry.extracted.whole.iter().any(is_split)
    {
        return Ok(Arc::clone(&entry.extracted));
    }
    let mut extracted = extract()?;
    extracted.requests.rows.shrink_to_fit();
    extracted.requests.values.shrink_to_fit();
    let traces = extracted.whole.capacity() + extracted.split.capacity();
    let bytes = extracted.requests.heap_bytes() + traces * size_of::<TraceId>() + extracted.pods.len() * POD_BYTES;
    let extracted = Arc::new(extracted);
    let entry = Entry {
        sides: sides(&extracted),
        extracted: Arc::clone(&extracted),
        window,
    };
    chunk.remember(&name, Arc::new(entry), bytes);
    Ok(extracted)
}

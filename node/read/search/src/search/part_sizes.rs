//! The sizes of split traces' parts in one chunk. A search by `count()` joins only traces whose parts have enough spans together.
//!
//! A span matches by a row that matches or adds to it, and a part with such a row is a candidate. So the candidates' rows bound the
//! matching spans.

use hashbrown::HashMap;
use model::TraceId;
use query::SplitCandidate;
use query::source::Chunk;

/// Rows by trace. The default knows no part.
#[derive(Default)]
pub(super) struct PartSizes(HashMap<TraceId, usize>);

impl PartSizes {
    pub(super) fn of(chunk: &dyn Chunk, parts: &[SplitCandidate]) -> query::Result<Self> {
        let mut sizes: HashMap<TraceId, usize> = parts.iter().map(|part| (part.trace_id, 0)).collect();
        if !sizes.is_empty() {
            let traces = chunk.traces()?;
            for run in traces.ordinals.chunk_by(|one, next| one == next) {
                if let Some(size) = sizes.get_mut(&traces.ids[run[0] as usize]) {
                    *size += run.len();
                }
            }
        }
        Ok(Self(sizes))
    }

    pub(super) fn spans_max(&self, trace: &TraceId) -> usize {
        self.0.get(trace).copied().unwrap_or(usize::MAX)
    }
}

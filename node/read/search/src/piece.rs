//! The start, marks and match count of a split trace, as a scan knows them before the trace is joined.

use model::TraceId;
use query::{Marks, SplitCandidate};

/// The facts about one piece of a split trace, or about all that were scanned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Piece {
    /// The joined trace starts no later.
    pub(crate) start_unix_nanos: u64,
    pub(crate) marks: Marks,
    /// An upper bound on the matching spans.
    pub(crate) spans_max: usize,
}

impl Piece {
    pub(crate) const UNKNOWN: Self = Self::starting(u64::MAX);

    pub(crate) fn of(candidate: &SplitCandidate) -> (TraceId, Self) {
        (
            candidate.trace_id,
            Self {
                marks: candidate.marks,
                ..Self::starting(candidate.start_unix_nanos)
            },
        )
    }

    pub(crate) const fn starting(start_unix_nanos: u64) -> Self {
        Self {
            start_unix_nanos,
            marks: Marks::ALL,
            spans_max: usize::MAX,
        }
    }
}

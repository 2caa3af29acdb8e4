//! The stages of a scan: batches of a window's blocks, with their split traces.

use std::ops::RangeInclusive;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::{BlockId, TraceId};
use parking_lot::{Mutex, RwLock};
use query::budget::Budget;

use crate::piece::Piece;
use crate::plan::job::{Job, JoinedPlaces};
use crate::plan::split_set::SplitSet;

/// One stage of a scan: its split traces, and the blocks that may hold their parts.
#[derive(Debug, Default)]
pub(crate) struct Stage {
    pub(crate) split: SplitSet,
    /// Empty if the query joins no traces.
    pub(crate) places: Arc<JoinedPlaces>,
    /// An upper bound on the span start times in later stages; `None` for the last stage.
    pub(crate) later: Option<u64>,
}

/// A split trace, and the first and last stage in which it was seen.
pub(crate) type Waiting = (TraceId, (Piece, RangeInclusive<usize>));

/// Memory charged for each of them, with the free places of a table that has just grown.
const WAITING_BYTES: usize = 3 * size_of::<Waiting>();

/// The stages that a query has started. Stages run in sequence, so all chunks being scanned belong to the last one.
#[derive(Debug, Default)]
pub(crate) struct Stages {
    current: RwLock<Arc<Stage>>,
    places: RwLock<Vec<Arc<JoinedPlaces>>>,
    waiting: Mutex<HashMap<TraceId, (Piece, RangeInclusive<usize>)>>,
}

impl Stages {
    pub(crate) fn enter(&self, stage: Stage) {
        self.places.write().push(Arc::clone(&stage.places));
        *self.current.write() = Arc::new(stage);
    }

    pub(crate) fn current(&self) -> Arc<Stage> {
        Arc::clone(&self.current.read())
    }

    /// Has these traces of the current stage joined after the last.
    pub(crate) fn join_later(
        &self,
        pieces: impl IntoIterator<Item = (TraceId, Piece)>,
        budget: &Budget,
    ) -> query::Result<()> {
        let (stage, mut waiting) = (self.places.read().len().saturating_sub(1), self.waiting.lock());
        let before = waiting.len();
        for (trace, piece) in pieces {
            let (known, stages) = waiting
                .entry(trace)
                .or_insert((Piece { spans_max: 0, ..piece }, stage..=stage));
            known.start_unix_nanos = known.start_unix_nanos.min(piece.start_unix_nanos);
            known.marks.add(piece.marks);
            known.spans_max = known.spans_max.saturating_add(piece.spans_max);
            *stages = *stages.start()..=stage;
        }
        budget.hold((waiting.len() - before) * WAITING_BYTES)
    }

    /// An upper bound on the starts of the traces that wait; `None` if none does.
    pub(crate) fn latest_waiting(&self) -> Option<u64> {
        self.waiting
            .lock()
            .values()
            .map(|(piece, _)| piece.start_unix_nanos)
            .max()
    }

    /// The traces are in no particular order.
    pub(crate) fn take_waiting(&self, budget: &Budget) -> Vec<Waiting> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        budget.release(waiting.len() * WAITING_BYTES);
        waiting.into_iter().collect()
    }

    /// The job that joins these traces, from the blocks of all stages in which they were seen.
    pub(crate) fn join_job(&self, waiting: &[Waiting]) -> Job {
        let seen = || waiting.iter().map(|(_, seen)| seen);
        let first = seen().map(|(_, stages)| *stages.start()).min().unwrap_or(0);
        let last = seen().map(|(_, stages)| *stages.end()).max().unwrap_or(0);
        let (mut places, mut known) = (JoinedPlaces::default(), HashSet::<BlockId>::new());
        for of_stage in self.places.read().iter().take(last.saturating_add(1)).skip(first) {
            places.records.extend(
                of_stage
                    .records
                    .iter()
                    .filter(|record| known.insert(record.id))
                    .cloned(),
            );
            let is_new = |block: &&Arc<_>| !places.spooled.iter().any(|other| Arc::ptr_eq(other, block));
            let spooled: Vec<_> = of_stage.spooled.iter().filter(is_new).cloned().collect();
            places.spooled.extend(spooled);
        }
        Job::Join {
            traces: waiting.iter().map(|(trace, _)| *trace).collect(),
            latest_start: seen().map(|(piece, _)| piece.start_unix_nanos).max().unwrap_or(0),
            places: Arc::new(places),
        }
    }
}

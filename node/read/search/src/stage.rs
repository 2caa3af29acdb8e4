//! The stages of a scan: batches of a window's blocks, with their split traces.

use std::sync::Arc;

use hashbrown::HashSet;
use model::{BlockId, TraceId};
use parking_lot::RwLock;

use crate::job::{Job, JoinedPlaces};
use crate::split_set::SplitSet;

/// One stage of a scan: its split traces, and the blocks that may hold their parts.
#[derive(Debug, Default)]
pub(crate) struct Stage {
    /// Counts from 0.
    pub(crate) number: usize,
    pub(crate) split: SplitSet,
    /// Empty if the query joins no traces.
    pub(crate) places: Arc<JoinedPlaces>,
    /// An upper bound on the span start times in later stages; `None` for the last stage.
    pub(crate) later: Option<u64>,
}

impl Stage {
    /// Whether a trace found by `job` may also have spans in another chunk.
    pub(crate) fn may_be_split(&self, trace: &TraceId, job: &Job) -> bool {
        match job.outside() {
            Some(parts) => parts.may_be_inside(trace),
            None => !job.is_whole() && self.split.contains(trace, job.home()),
        }
    }
}

/// The first and last stage in which parts of a trace were seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StageRange(usize, usize);

impl StageRange {
    pub(crate) fn of(stage: usize) -> Self {
        Self(stage, stage)
    }

    pub(crate) fn add(&mut self, other: Self) {
        *self = Self(self.0.min(other.0), self.1.max(other.1));
    }

    pub(crate) fn first(&self) -> usize {
        self.0
    }
}

/// The stages that a query has started. Stages run in sequence, so all chunks being scanned belong to the last one.
#[derive(Debug, Default)]
pub(crate) struct Stages {
    current: RwLock<Arc<Stage>>,
    places: RwLock<Vec<Arc<JoinedPlaces>>>,
}

impl Stages {
    pub(crate) fn enter(&self, stage: Stage) {
        self.places.write().push(Arc::clone(&stage.places));
        *self.current.write() = Arc::new(stage);
    }

    pub(crate) fn current(&self) -> Arc<Stage> {
        Arc::clone(&self.current.read())
    }

    /// The blocks that may hold parts of traces seen in these stages.
    pub(crate) fn places(&self, seen: impl Iterator<Item = StageRange>) -> Arc<JoinedPlaces> {
        let all = self.places.read();
        let mut range: Option<StageRange> = None;
        for stages in seen {
            range.get_or_insert(stages).add(stages);
        }
        let places = range.and_then(|StageRange(first, last)| all.get(first..=last));
        match places.unwrap_or_default() {
            [] => Arc::default(),
            [only] => Arc::clone(only),
            several => {
                let mut known: HashSet<BlockId> = HashSet::new();
                let records = several.iter().flat_map(|places| &places.records);
                Arc::new(JoinedPlaces {
                    records: records.filter(|record| known.insert(record.id)).cloned().collect(),
                    spooled: several.iter().flat_map(|places| &places.spooled).cloned().collect(),
                })
            }
        }
    }
}

//! Which requests a comparison reads, and the bounded sample that is kept of them.
//!
//! A stratum at level `n` keeps the traces whose hashed id begins with `n` zero bits. Its level rises while it holds too many, so
//! the final sample is the same in whatever order chunks arrive.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TraceId;
use parking_lot::Mutex;
use query::SearchPlan;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};
use twox_hash::XxHash3_64;

use crate::extract::extract;
use crate::facts::{Operation, Request, Requests};
use crate::pods::Pod;

/// Stratum of a rollout's old requests.
pub const OLD: u8 = 0;
/// Stratum of its new requests.
pub const NEW: u8 = 1;

/// The strata of a selection: for each root, traces that do not match, match in the window, and match outside it.
pub(crate) const UNMATCHED: u8 = 0;
pub(crate) const SELECTED: u8 = 1;
pub(crate) const OUTSIDE: u8 = 2;
pub(crate) const STRATA_PER_ROOT: u8 = 3;
pub(crate) const ROOTS_MAX: usize = 8;
const STRATA: usize = ROOTS_MAX * STRATA_PER_ROOT as usize;

/// Temporary memory for each row of the chunk that is being read.
const ROW_BYTES: usize = 80;

/// One pass over the traces of a window.
#[derive(Debug, Clone)]
pub struct Scan {
    pub window: TimeRange,
    pub(crate) unit: Unit,
}

#[derive(Debug, Clone)]
pub(crate) enum Unit {
    /// Requests to pods, by stratum. One that belongs to both sides is new.
    Requests(Box<[Option<Side>; 2]>),
    /// Whole traces with these roots. Without roots: all selected traces, and no facts.
    Traces {
        search: Arc<SearchPlan>,
        selected: TimeRange,
        roots: Vec<Operation>,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct Side {
    pub(crate) pods: PodSet,
    pub(crate) filter: Option<Arc<SearchPlan>>,
}

#[derive(Debug, Clone)]
pub(crate) enum PodSet {
    Listed(BTreeSet<u64>),
    /// The pods beside this one, or those of them that have this name.
    Beside(Pod, Option<String>),
}

impl PodSet {
    pub(crate) fn contains(&self, pod: &Pod) -> bool {
        match self {
            Self::Listed(ids) => ids.contains(&pod.id()),
            Self::Beside(like, name) => pod.is_beside(like) && name.as_ref().is_none_or(|name| pod.has_name(name)),
        }
    }
}

impl Scan {
    /// All requests to the pods beside `like`, as old ones.
    pub fn of_service(like: Pod, window: TimeRange) -> Self {
        let old = Side {
            pods: PodSet::Beside(like, None),
            filter: None,
        };
        Self {
            window,
            unit: Unit::Requests(Box::new([Some(old), None])),
        }
    }
}

/// The sampling level of each stratum.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Levels([u32; STRATA]);

impl Levels {
    pub(crate) fn keeps(&self, stratum: u8, trace: &TraceId) -> bool {
        let level = self.0[usize::from(stratum)];
        level == 0 || XxHash3_64::oneshot(&trace.0).leading_zeros() >= level
    }
}

/// The requests that a comparison rests on.
#[derive(Debug, Default)]
pub struct Sample {
    pub requests: Requests,
    pub(crate) levels: Levels,
    /// Attributes that were not read in every chunk, so that their counts would be wrong.
    pub(crate) skipped_keys: BTreeSet<String>,
    counts: [usize; STRATA],
    held_bytes: usize,
}

impl Sample {
    /// Whether traces were left out.
    pub fn is_partial(&self) -> bool {
        self.levels != Levels::default()
    }

    fn append(&mut self, requests: &Requests) {
        let (levels, from) = (self.levels, self.requests.rows.len());
        self.requests
            .append(requests, |request| levels.keeps(request.stratum, &request.trace));
        for Request { stratum, .. } in &self.requests.rows[from..] {
            self.counts[usize::from(*stratum)] += 1;
        }
    }
}

/// Gathers a [`Sample`] from many threads.
#[derive(Debug)]
pub struct Collector {
    requests_max: usize,
    sample: Mutex<Sample>,
}

impl Collector {
    /// Keeps at most `requests_max` requests of each stratum.
    pub fn new(requests_max: usize) -> Self {
        Self {
            requests_max,
            sample: Mutex::default(),
        }
    }

    /// Adds the requests of the chunk's whole traces. Returns the split traces that have to be joined and added as well.
    ///
    /// Errors: those of the chunk and the budget, in which the sample's memory stays counted.
    pub fn add_chunk(
        &self,
        scan: &Scan,
        chunk: &dyn Chunk,
        is_split: &dyn Fn(&TraceId) -> bool,
        budget: &Budget,
    ) -> query::Result<Vec<TraceId>> {
        let levels = self.sample.lock().levels;
        budget.hold(chunk.row_count() * ROW_BYTES)?;
        let extracted = extract(scan, chunk, is_split, &levels, budget);
        budget.release(chunk.row_count() * ROW_BYTES);
        let extracted = extracted?;

        let sample = &mut *self.sample.lock();
        sample.skipped_keys.extend(extracted.skipped_keys);
        sample.append(&extracted.requests);
        while let Some(full) = sample.counts.iter().position(|count| *count > self.requests_max) {
            sample.levels.0[full] += 1;
            sample.counts = [0; STRATA];
            let all = std::mem::take(&mut sample.requests);
            sample.append(&all);
        }
        budget.release(std::mem::take(&mut sample.held_bytes));
        budget.hold(sample.requests.heap_bytes())?;
        sample.held_bytes = sample.requests.heap_bytes();
        Ok(extracted.split)
    }

    /// Takes the sample out.
    pub fn finish(&self) -> Sample {
        std::mem::take(&mut self.sample.lock())
    }
}

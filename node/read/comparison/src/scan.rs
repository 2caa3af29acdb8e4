//! Scans of a comparison: the requests to read, and a bounded sample of them.
//!
//! A stratum at level `n` keeps the traces whose hashed id begins with `n` zero bits. Its level rises while it holds
//! too many requests, so the final sample does not depend on the order of the chunks. Chunks are read concurrently, and
//! [announce](Collector::announce) their requests so that they measure few that a later level would drop. A scan of many
//! millions of spans also skips chunks ([`Stride`]). The store chooses those that stand for their blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Scope, TraceId};
use parking_lot::Mutex;
use query::SearchPlan;
use query::budget::Budget;
use query::source::{Chunk, ColumnRef, TimeRange};
use query::value::Static;
use twox_hash::XxHash3_64;

use crate::cache::cached_or_extracted;
use crate::facts::{Operation, Request, Requests};
use crate::pods::Pod;

/// Stratum of a rollout's old requests.
pub const OLD: u8 = 0;
/// Stratum of a rollout's new requests.
pub const NEW: u8 = 1;

/// The strata of a selection: for each root, traces that do not match, match in the window, and match outside it.
pub(crate) const UNMATCHED: u8 = 0;
pub(crate) const SELECTED: u8 = 1;
pub(crate) const OUTSIDE: u8 = 2;
pub(crate) const STRATA_PER_ROOT: u8 = 3;
pub(crate) const ROOTS_MAX: usize = 8;
pub(crate) const STRATA: usize = ROOTS_MAX * STRATA_PER_ROOT as usize;

/// One chunk of this many is read. Above 1, a chunk's split traces are left out, because joining them would read the
/// skipped chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stride {
    /// For chunks whose spans all start before `from_unix_nanos`, and for the others. A rollout may need every request
    /// since minute 0, but never all of its baseline.
    pub steps: [usize; 2],
    pub from_unix_nanos: u64,
}

impl Stride {
    pub const NONE: Self = Self::every(1);
    /// A step that yields too small a sample is divided by this.
    const WIDENING: usize = 8;

    pub const fn every(step: usize) -> Self {
        Self {
            steps: [step; 2],
            from_unix_nanos: 0,
        }
    }

    /// The position in `steps` for a chunk whose last span starts at this time.
    pub fn part_of(self, latest_start: u64) -> usize {
        usize::from(latest_start >= self.from_unix_nanos)
    }

    pub fn skips_chunks(self) -> bool {
        self.steps.iter().any(|step| *step > 1)
    }

    /// Shortens the chosen steps; false if there was nothing to shorten.
    pub fn widen(&mut self, is_chosen: [bool; 2]) -> bool {
        let before = self.steps;
        for (step, _) in self.steps.iter_mut().zip(is_chosen).filter(|(_, is_chosen)| *is_chosen) {
            *step = step.div_ceil(Self::WIDENING);
        }
        self.steps != before
    }
}

/// A period in which the store has read `factor` times as many traces as the stride asked for.
#[derive(Debug, Clone, Copy)]
pub struct Density {
    pub window: TimeRange,
    pub factor: f64,
}

impl Density {
    pub fn factor_at(densities: &[Self], unix_nanos: u64) -> f64 {
        // Late spans extend a block into the time of those before it.
        let around = densities
            .iter()
            .filter(|density| crate::is_within(density.window, unix_nanos));
        around
            .min_by_key(|density| density.window.end_unix_nanos)
            .map_or(1.0, |density| density.factor)
    }
}

/// One pass over the traces of a window.
#[derive(Debug, Clone)]
pub struct Scan {
    pub window: TimeRange,
    pub stride: Stride,
    pub unit: Unit,
    /// Chunks cache the requests of one scan for each service. `None`: nothing is cached.
    pub service: Option<String>,
    /// If set, only these traces are read, with their statements, error messages and attributes. Ascending.
    pub details_of: Option<Vec<TraceId>>,
}

#[derive(Debug, Clone)]
pub enum Unit {
    /// Requests to pods, by stratum. A request that matches both sides counts as new.
    Requests(Box<[Option<Side>; 2]>),
    /// Whole traces with these roots. Without roots: all selected traces, and no facts.
    Traces {
        search: Arc<SearchPlan>,
        selected: TimeRange,
        roots: Vec<Operation>,
    },
    /// The requests to all services, in the traces that start in the window and match the search.
    Services {
        search: Option<Arc<SearchPlan>>,
        stratum: u8,
        /// Whether split traces are joined if there is no stride, which reads most chunks twice.
        joins: bool,
    },
}

#[derive(Debug, Clone)]
pub struct Side {
    pub pods: PodSet,
    pub filter: Option<Arc<SearchPlan>>,
}

#[derive(Debug, Clone)]
pub enum PodSet {
    Listed(BTreeSet<u64>),
    /// The pods of this pod's service, environment and namespace; if a name is given, only those that have it.
    SameService(Pod, Option<String>),
}

impl PodSet {
    pub fn contains(&self, pod: &Pod) -> bool {
        match self {
            Self::Listed(ids) => ids.contains(&pod.id()),
            Self::SameService(like, name) => {
                pod.is_same_service(like) && name.as_ref().is_none_or(|name| pod.has_name(name))
            }
        }
    }
}

/// Whether a pod is old, and whether it is new.
pub(crate) fn sides_of(sides: &[Option<Side>; 2], pod: &Pod) -> [bool; 2] {
    let contains = |side: &Option<Side>| side.as_ref().is_some_and(|side| side.pods.contains(pod));
    sides.each_ref().map(contains)
}

impl Scan {
    /// The name under which chunks cache the requests of this scan, and its sides. Results of filters are not cached.
    pub(crate) fn cache_name(&self) -> Option<(String, &[Option<Side>; 2])> {
        match (&self.service, &self.unit) {
            (Some(service), Unit::Requests(sides)) if sides.iter().flatten().all(|side| side.filter.is_none()) => {
                Some((format!("requests of {service}"), sides))
            }
            _ => None,
        }
    }

    /// A scan of all requests to the service of `like` in its environment and namespace, as the old side.
    pub fn of_service(like: Pod, window: TimeRange) -> Self {
        let service = Some(like.service.clone());
        let old = Side {
            pods: PodSet::SameService(like, None),
            filter: None,
        };
        Self {
            window,
            stride: Stride::NONE,
            unit: Unit::Requests(Box::new([Some(old), None])),
            service,
            details_of: None,
        }
    }

    /// Whether it takes every trace of some chunks of a large store.
    pub fn is_large_and_unfiltered(&self) -> bool {
        self.stride.skips_chunks() && matches!(self.unit, Unit::Services { search: None, .. })
    }

    pub fn is_for_details(&self) -> bool {
        self.details_of.is_some()
    }

    /// False only if the chunk's metadata shows that none of its whole traces counts.
    pub fn may_match(&self, chunk: &dyn Chunk) -> bool {
        match (&self.unit, &self.service) {
            (
                Unit::Services {
                    search: Some(search), ..
                },
                _,
            ) => search.may_match(chunk, false),
            // Any other name may stand for an absent value, or for one that is no string.
            (Unit::Requests(_), Some(service))
                if service.starts_with(char::is_alphabetic) && service.parse::<bool>().is_err() =>
            {
                chunk.may_contain(
                    &ColumnRef::Attribute(Scope::Resource, "service.name".into()),
                    &Static::str(service),
                )
            }
            _ => true,
        }
    }

    pub fn skip_split_traces(&mut self) {
        if let Unit::Services { joins, .. } = &mut self.unit {
            *joins = false;
        }
    }

    /// The same scan for the details of some ascending traces.
    pub(crate) fn for_details(&self, traces: &[TraceId]) -> Self {
        Self {
            service: None,
            details_of: Some(traces.to_vec()),
            ..self.clone()
        }
    }
}

/// The sampling level of each stratum.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Levels(pub [u32; STRATA]);

impl Levels {
    /// Whether these levels keep every trace that `other` keeps.
    pub fn includes(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(own, other)| own <= other)
    }

    #[inline]
    pub(crate) fn keeps(&self, stratum: u8, trace: &TraceId) -> bool {
        let level = self.0[usize::from(stratum)];
        level == 0 || highest_level(trace) >= level
    }
}

/// The highest level that keeps the trace.
#[inline]
fn highest_level(trace: &TraceId) -> u32 {
    XxHash3_64::oneshot(&trace.0).leading_zeros()
}

/// The sampled requests on which a comparison is based.
#[derive(Debug, Default)]
pub struct Sample {
    pub requests: Requests,
    pub levels: Levels,
    /// Attributes that were not read in every chunk, so that their counts would be wrong.
    pub(crate) skipped_keys: BTreeSet<String>,
    /// Whether a scan had a stride.
    pub skips_chunks: bool,
    pub densities: Vec<Density>,
    counts: [usize; STRATA],
    /// By stratum, then by [`highest_level`]: the requests that chunks have announced.
    announced: [BTreeMap<u32, usize>; STRATA],
    held_bytes: usize,
}

impl Sample {
    /// Records that a scan had a stride.
    pub fn mark_skipped_chunks(&mut self) {
        self.skips_chunks = true;
    }

    pub fn of(requests: Requests, levels: Levels, skipped_keys: BTreeSet<String>) -> Self {
        let mut sample = Self {
            requests,
            levels,
            skipped_keys,
            ..Self::default()
        };
        sample.count(0);
        sample
    }

    /// Whether traces were left out.
    pub fn is_partial(&self) -> bool {
        self.skips_chunks || self.levels != Levels::default()
    }

    /// The number of requests of each stratum.
    pub fn counts(&self) -> [usize; STRATA] {
        self.counts
    }

    fn append(&mut self, requests: &Requests) {
        let (levels, from) = (self.levels, self.requests.rows.len());
        self.requests
            .append(requests, |request| levels.keeps(request.stratum, &request.trace));
        self.count(from);
    }

    fn count(&mut self, from: usize) {
        for Request { stratum, .. } in &self.requests.rows[from..] {
            self.counts[usize::from(*stratum)] += 1;
        }
    }

    /// The announced requests that the stratum's level keeps.
    fn announced_count(&self, stratum: usize) -> usize {
        let kept = self.announced[stratum].range(self.levels.0[stratum]..);
        kept.map(|(_, count)| count).sum()
    }

    /// Halves the traces that a stratum keeps.
    fn raise_level(&mut self, stratum: usize) {
        self.levels.0[stratum] += 1;
        self.apply_levels();
    }

    /// Removes the requests that the levels do not keep.
    fn apply_levels(&mut self) {
        let levels = self.levels;
        self.requests
            .retain(|request| levels.keeps(request.stratum, &request.trace));
        self.counts = [0; STRATA];
        self.count(0);
    }
}

/// The state from which another node collects its part of a sample.
#[derive(Debug, Clone, Copy)]
pub struct Sampling {
    pub requests_max: usize,
    pub levels: Levels,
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

    /// A collector whose strata all begin at `level`.
    pub fn at_level(requests_max: usize, level: u32) -> Self {
        Self::for_part(Sampling {
            requests_max,
            levels: Levels([level; STRATA]),
        })
    }

    /// A collector for a part of another collector's sample.
    pub fn for_part(sampling: Sampling) -> Self {
        let collector = Self::new(sampling.requests_max);
        collector.sample.lock().levels = sampling.levels;
        collector
    }

    pub fn add_densities(&self, densities: Vec<Density>) {
        self.sample.lock().densities.extend(densities);
    }

    pub fn sampling(&self) -> Sampling {
        Sampling {
            requests_max: self.requests_max,
            levels: self.levels(),
        }
    }

    pub fn levels(&self) -> Levels {
        self.sample.lock().levels
    }

    /// Takes the number of requests that a chunk is about to add for each trace, and raises the level as adding them would.
    pub(crate) fn announce(&self, stratum: usize, traces: &[(TraceId, usize)]) {
        let sample = &mut *self.sample.lock();
        for (trace, requests) in traces {
            *sample.announced[stratum].entry(highest_level(trace)).or_default() += requests;
        }
        while sample.announced_count(stratum) > self.requests_max {
            sample.raise_level(stratum);
        }
    }

    /// Adds the sample of other traces. A part overflows a level only if the whole does, so the result is the sample
    /// that one collector would have gathered.
    ///
    /// Errors: those of the budget.
    pub fn merge(&self, part: &Sample, budget: &Budget) -> query::Result<()> {
        let sample = &mut *self.sample.lock();
        if !part.levels.includes(&sample.levels) {
            let both = sample.levels.0.iter_mut().zip(part.levels.0);
            both.for_each(|(own, other)| *own = other.max(*own));
            sample.apply_levels();
        }
        sample.skipped_keys.extend(part.skipped_keys.iter().cloned());
        self.add(sample, &part.requests, budget)
    }

    /// Adds the requests of the chunk's complete traces. Returns the split traces that have to be joined and added as
    /// well.
    ///
    /// Errors: those of the chunk and the budget. The sample's memory stays charged to the budget.
    pub fn add_chunk(
        &self,
        scan: &Scan,
        chunk: &dyn Chunk,
        is_split: &dyn Fn(&TraceId) -> bool,
        budget: &Budget,
    ) -> query::Result<Vec<TraceId>> {
        if scan
            .details_of
            .as_ref()
            .is_some_and(|traces| !chunk.may_hold_any(traces))
        {
            return Ok(Vec::new());
        }
        let extracted = cached_or_extracted(scan, chunk, is_split, self, budget)?;

        let sample = &mut *self.sample.lock();
        sample.skipped_keys.extend(extracted.skipped_keys.iter().cloned());
        self.add(sample, &extracted.requests, budget)?;
        let step = scan.stride.steps[scan.stride.part_of(chunk.start_range().end_unix_nanos)];
        let joins = step <= 1 && !matches!(scan.unit, Unit::Services { joins: false, .. });
        Ok(if joins { extracted.split.clone() } else { Vec::new() })
    }

    fn add(&self, sample: &mut Sample, requests: &Requests, budget: &Budget) -> query::Result<()> {
        sample.append(requests);
        while let Some(full) = sample.counts.iter().position(|count| *count > self.requests_max) {
            sample.raise_level(full);
        }
        budget.release(std::mem::take(&mut sample.held_bytes));
        // The tables that the comparison builds need the same amount again.
        let bytes = 2 * sample.requests.heap_bytes();
        budget.hold(bytes)?;
        sample.held_bytes = bytes;
        Ok(())
    }

    /// Returns the sample and leaves the collector empty.
    pub fn finish(&self) -> Sample {
        std::mem::take(&mut self.sample.lock())
    }
}

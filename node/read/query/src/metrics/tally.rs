//! Aggregates one chunk's rows by slot. A slot is the number of one interval of one group.
//!
//! Rows come in batches, each with its slot, and every measure is one plain loop over a batch.
//!
//! Invariant: slots with a count of zero are omitted from the result.
//!
//! Out of scope: selecting rows and assigning their group and interval (`scan`, `groups`), and choosing exemplars
//! (`exemplars`).

use std::collections::HashMap;
use std::hash::BuildHasherDefault;

use model::weight::ONE;

use super::exemplars::ExemplarCandidates;
use super::partial::{Bucket, GroupKey, LegPartial, Log2Bucket, Measured, Timeline};
use super::sketch::{NanosCodes, code};
use super::tables::{BucketCounts, Buckets, Codes, IntHasher, Log2Counts};
use super::weight::Weights;
use crate::ast::Function;
use crate::budget::Budget;
use crate::engine::context::Context;
use crate::error::Result;
use crate::value::Static;

/// Rows and their slots, as parallel arrays. `rows` may be empty if rows are only counted.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) rows: Vec<u32>,
    pub(super) slots: Vec<u32>,
}

/// The range of the durations at a slot.
#[derive(Clone, Copy)]
struct Nanos {
    min: i64,
    max: i64,
}

const NO_NANOS: Nanos = Nanos { min: i64::MAX, max: -1 };

/// Slots aggregated between two budget checks: each may take microseconds, and other queries wait meanwhile.
const SLOTS_PER_CHECK: usize = 256;

/// How slots are numbered.
enum Numbers {
    /// Every combination, ordered by interval and then group, plus one interval for uncounted rows.
    Dense { groups: u32, first: u32, count: u32 },
    /// Numbered on demand.
    Sparse {
        numbers: HashMap<u64, u32, BuildHasherDefault<IntHasher>>,
        slots: Vec<(u32, u32)>,
    },
}

/// The limits for dense numbering, where most slots may be empty. About 60 bytes each if a value is measured.
const DENSE_SLOTS_MAX: usize = 1 << 17;
const DENSE_SLOTS_PER_ROW: usize = 4;

/// Counters per slot, used round-robin. Adjacent spans usually share a slot, and consecutive increments of one
/// counter would stall on each other.
pub(super) const LANES: usize = 4;

pub(super) struct Tally {
    numbers: Numbers,
    /// By slot, the number of spans without a sampling weight.
    spans: Vec<[u32; LANES]>,
    /// By slot, the weighted span count in fixed point (see [`ONE`]). `spans` is added at the end.
    counts: Vec<u64>,
    /// By slot, the aggregates of values other than span durations.
    measured: Vec<Option<Box<Measured>>>,
    /// By slot, the range of durations, if durations are measured.
    nanos: Vec<Nanos>,
    /// By slot, the sum of durations, times [`ONE`].
    sums: Vec<i128>,
    /// For quantiles: durations of unweighted spans. All other values are in `codes`.
    bucket_counts: Option<BucketCounts>,
    codes: Codes,
    /// Durations of histograms.
    log2_counts: Log2Counts,
    /// Other values of histograms.
    powers: HashMap<(u32, Log2Bucket), u64>,
    kind: Kind,
}

/// The aggregate collected at each slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Count,
    Measure,
    Quantile,
    Histogram,
}

impl Tally {
    /// For `rows` rows in `groups` groups and the intervals `first..=last`.
    pub(super) fn new(rows: usize, groups: usize, (first, last): (u32, u32), function: &Function) -> Tally {
        let kind = match function {
            Function::Rate | Function::CountOverTime | Function::Compare { .. } => Kind::Count,
            Function::QuantileOverTime(..) => Kind::Quantile,
            Function::HistogramOverTime(_) => Kind::Histogram,
            _ => Kind::Measure,
        };
        let count = last.saturating_sub(first).saturating_add(1);
        let all = groups.saturating_mul(count as usize);
        let (numbers, slots) = match all <= DENSE_SLOTS_MAX.min(DENSE_SLOTS_PER_ROW * rows) {
            true => (
                Numbers::Dense {
                    groups: groups as u32,
                    first,
                    count,
                },
                all + groups,
            ),
            false => (
                Numbers::Sparse {
                    numbers: HashMap::default(),
                    slots: Vec::new(),
                },
                0,
            ),
        };
        let mut tally = Tally {
            numbers,
            spans: Vec::new(),
            counts: Vec::new(),
            measured: Vec::new(),
            nanos: Vec::new(),
            sums: Vec::new(),
            bucket_counts: None,
            codes: Codes::default(),
            log2_counts: Log2Counts::default(),
            powers: HashMap::new(),
            kind,
        };
        tally.widen(slots);
        tally
    }

    fn widen(&mut self, slots: usize) {
        self.spans.resize(slots, [0; LANES]);
        self.counts.resize(slots, 0);
        if self.kind != Kind::Count {
            self.measured.resize(slots, None);
            self.nanos.resize(slots, NO_NANOS);
        }
        if matches!(self.kind, Kind::Measure | Kind::Histogram) {
            self.sums.resize(slots, 0);
        }
    }

    /// The slot of a row's group and interval; `None` if they are outside the declared ranges.
    #[inline(always)]
    pub(super) fn slot(&mut self, group: u32, index: u32) -> Option<u32> {
        match &self.numbers {
            Numbers::Dense { groups, first, count } => {
                let at = index.wrapping_sub(*first);
                // No overflow: every slot number fits.
                (at < *count && group < *groups).then(|| at.wrapping_mul(*groups).wrapping_add(group))
            }
            Numbers::Sparse { .. } => Some(self.number(group, index)),
        }
    }

    #[inline(never)]
    fn number(&mut self, group: u32, index: u32) -> u32 {
        let Numbers::Sparse { numbers, slots } = &mut self.numbers else {
            return 0;
        };
        let number = *numbers
            .entry(u64::from(group) << 32 | u64::from(index))
            .or_insert(slots.len() as u32);
        if number as usize == slots.len() {
            slots.push((group, index));
            // Doubling amortizes the growth.
            if slots.len() > self.counts.len() {
                self.widen((2 * number as usize).max(1024));
            }
        }
        number
    }

    /// The first slot of an interval; its groups' slots follow. With no `index`, the slot for uncounted rows. `None`
    /// if slots are numbered on demand or the interval is outside the declared range.
    pub(super) fn first_slot(&self, index: Option<u32>) -> Option<u32> {
        let Numbers::Dense { groups, first, count } = &self.numbers else {
            return None;
        };
        let at = index.map_or(*count, |index| index.wrapping_sub(*first));
        (at < *count || index.is_none()).then(|| at * groups)
    }

    /// Whether slots are numbered before any row is seen.
    pub(super) fn is_dense(&self) -> bool {
        matches!(self.numbers, Numbers::Dense { .. })
    }

    /// Folds `spans` into `counts`, then lists the non-empty slots, sorted by group and interval.
    fn used(&mut self) -> Vec<((u32, u32), usize)> {
        for (count, spans) in self.counts.iter_mut().zip(&mut self.spans) {
            *count += std::mem::take(spans).iter().map(|span| u64::from(*span)).sum::<u64>() * ONE;
        }
        let is_used = |slot: usize| self.counts.get(slot).is_some_and(|count| *count > 0);
        match &self.numbers {
            Numbers::Dense { groups, first, count } => {
                let of_group = |group| (0..*count).map(move |at| ((group, first + at), (at * groups + group) as usize));
                let all = (0..*groups).flat_map(of_group);
                all.filter(|(_, slot)| is_used(*slot)).collect()
            }
            Numbers::Sparse { slots, .. } => {
                let all = slots.iter().copied().zip(0..);
                let mut used: Vec<((u32, u32), usize)> = all.filter(|(_, slot)| is_used(*slot)).collect();
                used.sort_unstable();
                used
            }
        }
    }

    /// Counts rows. Returns false if a slot is out of range.
    pub(super) fn count(&mut self, batch: &Batch, weights: &Weights<'_>) -> bool {
        let mut are_known = true;
        match weights {
            Weights::Unweighted => {
                for together in batch.slots.chunks(LANES) {
                    for (lane, slot) in together.iter().enumerate() {
                        match self.spans.get_mut(*slot as usize) {
                            // No overflow: a chunk has fewer rows than `u32::MAX`.
                            Some(spans) => spans[lane] = spans[lane].wrapping_add(1),
                            None => are_known = false,
                        }
                    }
                }
            }
            Weights::FromTraceState(_) => {
                for (slot, row) in batch.slots.iter().zip(&batch.rows) {
                    match self.counts.get_mut(*slot as usize) {
                        Some(count) => *count += weights.of(*row),
                        None => are_known = false,
                    }
                }
            }
        }
        are_known
    }

    /// Adds span durations, indexed by row; negative ones count as zero. `buckets` is for quantiles of unweighted
    /// spans.
    pub(super) fn measure(
        &mut self,
        batch: &Batch,
        durations: &[i64],
        weights: &Weights<'_>,
        buckets: Option<&Buckets>,
    ) {
        let rows = || batch.slots.iter().zip(&batch.rows);
        let of = |row: u32| durations[row as usize].max(0);
        let known = self.nanos.as_mut_slice();
        for (slot, row) in rows() {
            let (known, nanos) = (&mut known[*slot as usize], of(*row));
            // These branches are rarely taken, so most rows cause no write.
            if nanos < known.min {
                known.min = nanos;
            }
            if nanos > known.max {
                known.max = nanos;
            }
        }
        match (self.kind, buckets) {
            (Kind::Quantile, Some(buckets)) => {
                // With on-demand numbering the number of slots is unknown.
                let slots = match &self.numbers {
                    Numbers::Dense { .. } => self.counts.len(),
                    Numbers::Sparse { .. } => usize::MAX,
                };
                let bucket_counts = self
                    .bucket_counts
                    .get_or_insert_with(|| BucketCounts::new(buckets, slots));
                bucket_counts.add(batch, durations);
            }
            (Kind::Quantile, None) => {
                let codes = NanosCodes::get();
                for (slot, row) in rows() {
                    self.codes.add(*slot, codes.of(of(*row)), weights.of(*row));
                }
            }
            _ => {
                for (slot, row) in rows() {
                    self.sums[*slot as usize] += i128::from(of(*row)) * i128::from(weights.of(*row));
                }
            }
        }
        if self.kind != Kind::Histogram {
            return;
        }
        for (slot, row) in rows() {
            let (nanos, weight) = (of(*row), weights.of(*row));
            if !self.log2_counts.add(*slot, nanos, weight)
                && let Some(power) = Log2Bucket::of(&Static::Duration(nanos))
            {
                *self.powers.entry((*slot, power)).or_default() += weight;
            }
        }
    }

    /// Adds a value other than a span duration.
    pub(super) fn add(&mut self, slot: u32, value: &Static, number: f64, weight: u64) {
        self.counts[slot as usize] += weight;
        let Some(measured) = self.measured.get_mut(slot as usize) else {
            return;
        };
        let measured = measured.get_or_insert_with(|| Box::new(Measured::new()));
        match self.kind {
            Kind::Quantile => {
                if let Some(code) = code(number) {
                    self.codes.add(slot, code, weight);
                }
                measured.bound(number);
            }
            Kind::Measure => measured.add(value, number, weight),
            Kind::Histogram => {
                measured.add(value, number, weight);
                if let Some(power) = Log2Bucket::of(value) {
                    *self.powers.entry((slot, power)).or_default() += weight;
                }
            }
            Kind::Count => {}
        }
    }

    /// Collects the aggregates of each slot.
    fn measured(&mut self, used: &[((u32, u32), usize)], budget: &Budget) -> Result<Vec<Option<Box<Measured>>>> {
        let mut all = std::mem::take(&mut self.measured);
        if all.is_empty() {
            all.resize(self.counts.len(), None);
            return Ok(all);
        }
        let mut sketches = self
            .bucket_counts
            .take()
            .map(|bucket_counts| bucket_counts.by_slot(self.counts.len()));
        for (i, (_, slot)) in used.iter().enumerate() {
            if i % SLOTS_PER_CHECK == 0 {
                budget.check()?;
            }
            let measured = all[*slot].get_or_insert_with(|| Box::new(Measured::new()));
            let nanos = self.nanos[*slot];
            if nanos.max >= 0 {
                measured.bound(nanos.min as f64 / 1e9);
                measured.bound(nanos.max as f64 / 1e9);
                measured.sum_nanos += self.sums.get(*slot).copied().unwrap_or_default();
            }
            measured.sketch = sketches.as_mut().and_then(|sketches| sketches.of(*slot));
            measured.powers.extend(self.log2_counts.of_slot(*slot));
        }
        for (slot, code, weight) in self.codes.all() {
            if let Some(measured) = &mut all[slot as usize] {
                let sketch = measured.sketch.get_or_insert_default();
                sketch.add_code(code, weight);
            }
        }
        for ((slot, power), count) in std::mem::take(&mut self.powers) {
            if let Some(measured) = &mut all[slot as usize] {
                *measured.powers.entry(power).or_default() += count;
            }
        }
        Ok(all)
    }

    /// Adds everything to `partial`, with the groups' keys.
    pub(super) fn finish(
        mut self,
        ctx: &Context<'_>,
        keys: &[GroupKey],
        mut candidates: ExemplarCandidates,
        partial: &mut LegPartial,
    ) -> Result<()> {
        let slots = self.used();
        let mut measured = self.measured(&slots, ctx.budget)?;
        let series_max = ctx.budget.limits().series_max;
        for (i, of_group) in slots.chunk_by(|((a, _), _), ((b, _), _)| a == b).enumerate() {
            if i % SLOTS_PER_CHECK == 0 {
                ctx.budget.check()?;
            }
            let mine: Timeline = of_group
                .iter()
                .map(|(cell, slot)| {
                    let bucket = Bucket {
                        count: self.counts[*slot],
                        measured: measured[*slot].take(),
                        exemplar: candidates.take(*cell).map(Box::new),
                    };
                    (cell.1, bucket)
                })
                .collect();
            let group = of_group.first().map_or(0, |((group, _), _)| *group);
            if let Some(timeline) = partial.group(keys[group as usize].clone(), series_max) {
                *timeline = mine;
            }
        }
        partial.chosen = candidates.chosen;
        Ok(())
    }
}

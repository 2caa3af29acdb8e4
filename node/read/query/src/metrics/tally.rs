//! Aggregates the rows of one or more chunks by slot. A slot is the number of one interval of one group.
//!
//! Rows come in batches, each with its slot, and every measure is one plain loop over a batch.
//!
//! Invariant: slots with a count of zero are omitted from the result.
//!
//! Out of scope: selecting rows and assigning their group and interval (`scan`, `groups`), and choosing exemplars
//! (`exemplars`).

use std::hash::BuildHasherDefault;

use hashbrown::HashMap;
use model::weight::{ONE, RowWeights};

use super::distinct::DistinctValues;
use super::exemplars::{ExemplarCandidates, ExemplarTraces};
use super::partial::{Bucket, Exemplar, GroupKey, LegPartial, Log2Bucket, MeasuredValues, Timeline, seconds};
use super::sketch::{NanosCodes, code};
use super::tables::{Codes, DurationCodes, IntHasher, Log2Counts};
use crate::ast::Function;
use crate::budget::Budget;
use crate::error::Result;
use crate::value::Static;

/// Rows and their slots, as parallel arrays.
#[derive(Debug, Default)]
pub struct Batch {
    pub rows: Vec<u32>,
    pub slots: Vec<u32>,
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
    /// Each interval gets `width` slots when it is first used, one for each group. The first `width` are for uncounted rows.
    Dense {
        width: u32,
        /// By interval; 0 if it has no slots.
        first_slots: Vec<u32>,
    },
    /// Numbered on demand.
    Sparse {
        numbers: HashMap<u64, u32, BuildHasherDefault<IntHasher>>,
        slots: Vec<(u32, u32)>,
    },
}

/// The limits for dense numbering, where most slots may be empty. About 60 bytes each if a value is measured.
const DENSE_SLOTS_MAX: usize = 3 << 16;
const DENSE_SLOTS_PER_ROW: usize = 8;

/// The extent of a chunk's rows.
#[derive(Clone, Copy)]
pub(super) struct Shape<'a> {
    pub(super) rows: usize,
    /// The key of each of the chunk's groups.
    pub(super) keys: &'a [GroupKey],
    /// The first and the last interval.
    pub(super) range: (u32, u32),
}

impl Shape<'_> {
    /// The slots of an interval, with room for the groups of later chunks; `None` if most slots would stay empty.
    fn dense_width(&self) -> Option<usize> {
        let width = self.keys.len() + self.keys.len() / 4;
        let slots = width.saturating_mul(self.range.1.saturating_sub(self.range.0) as usize + 1);
        (slots <= DENSE_SLOTS_MAX.min(DENSE_SLOTS_PER_ROW * self.rows)).then_some(width)
    }
}

/// Counters per slot, used round-robin. Adjacent spans usually share a slot, and consecutive increments of one
/// counter would stall on each other.
const LANES: usize = 4;

pub(super) struct SeriesTally {
    /// The number of each group.
    groups: HashMap<GroupKey, u32>,
    key_bytes: usize,
    numbers: Numbers,
    rows: usize,
    /// By slot.
    exemplars: HashMap<u64, Exemplar, BuildHasherDefault<IntHasher>>,
    chosen: ExemplarTraces,
    /// By slot, the number of spans without a sampling weight.
    spans: Vec<[u32; LANES]>,
    /// By slot, the weighted span count in fixed point (see [`ONE`]). `spans` is added at the end.
    counts: Vec<u64>,
    /// By slot, the aggregates of values other than span durations.
    measured: Vec<Option<Box<MeasuredValues>>>,
    /// The number of those aggregates.
    boxes: usize,
    /// By slot, the range of durations, if durations are measured.
    nanos: Vec<Nanos>,
    /// By slot, the sum of durations, times [`ONE`].
    sums: Vec<i128>,
    /// For quantiles: durations of unweighted spans. All other values are in `codes`.
    duration_codes: DurationCodes,
    codes: Codes,
    /// Durations of histograms.
    log2_counts: Log2Counts,
    /// Other values of histograms.
    powers: HashMap<(u32, Log2Bucket), u64>,
    /// The memory of the distinct values in `measured`.
    distinct_bytes: usize,
    kind: Kind,
}

/// The aggregate collected at each slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Count,
    Measure,
    Quantile,
    Histogram,
    Distinct,
}

impl SeriesTally {
    /// A tally for a first chunk, with the numbers of that chunk's groups.
    pub(super) fn new(shape: Shape<'_>, function: &Function) -> (SeriesTally, Vec<u32>) {
        let kind = match function {
            Function::Rate | Function::CountOverTime | Function::Compare { .. } => Kind::Count,
            Function::QuantileOverTime(..) => Kind::Quantile,
            Function::HistogramOverTime(_) => Kind::Histogram,
            Function::CountDistinctOverTime(_) => Kind::Distinct,
            _ => Kind::Measure,
        };
        let width = shape.dense_width();
        let mut tally = SeriesTally {
            groups: HashMap::new(),
            key_bytes: 0,
            numbers: match width {
                Some(width) => Numbers::Dense {
                    width: width as u32,
                    first_slots: Vec::new(),
                },
                None => Numbers::Sparse {
                    numbers: HashMap::default(),
                    slots: Vec::new(),
                },
            },
            rows: shape.rows,
            exemplars: HashMap::default(),
            chosen: ExemplarTraces::default(),
            spans: Vec::new(),
            counts: Vec::new(),
            measured: Vec::new(),
            boxes: 0,
            nanos: Vec::new(),
            sums: Vec::new(),
            duration_codes: DurationCodes::default(),
            codes: Codes::default(),
            log2_counts: Log2Counts::default(),
            powers: HashMap::new(),
            distinct_bytes: 0,
            kind,
        };
        tally.widen(width.unwrap_or(0));
        let groups = tally.number_groups(shape.keys);
        (tally, groups)
    }

    /// The numbers of a further chunk's groups; `None` if it does not fit, or would be faster in a new tally.
    pub(super) fn admit(&mut self, shape: Shape<'_>) -> Option<Vec<u32>> {
        let groups = self.number_groups(shape.keys);
        self.rows += shape.rows;
        let fits = match &self.numbers {
            Numbers::Sparse { .. } => shape.dense_width().is_none(),
            Numbers::Dense { width, first_slots } => {
                let is_new = |index: &u32| first_slots.get(*index as usize).is_none_or(|first| *first == 0);
                let added = (shape.range.0..=shape.range.1).filter(is_new).count() * *width as usize;
                self.groups.len() <= *width as usize
                    && self.counts.len() - *width as usize + added
                        <= DENSE_SLOTS_MAX.min(DENSE_SLOTS_PER_ROW * self.rows)
            }
        };
        (fits && u32::try_from(self.rows).is_ok()).then_some(groups)
    }

    fn number_groups(&mut self, keys: &[GroupKey]) -> Vec<u32> {
        let number = |key: &GroupKey| {
            self.groups.get(key).copied().unwrap_or_else(|| {
                let number = self.groups.len() as u32;
                self.groups.insert(key.clone(), number);
                self.key_bytes += key.held_bytes();
                number
            })
        };
        keys.iter().map(number).collect()
    }

    /// Approximate memory use in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        let by_slot =
            self.counts.len() * if self.is_dense() { 24 } else { 56 } + self.nanos.len() * 24 + self.sums.len() * 16;
        let entries = self.groups.len() + self.exemplars.len() + self.boxes;
        let histograms = self.duration_codes.held_bytes() + self.codes.held_bytes() + self.log2_counts.held_bytes();
        by_slot + self.key_bytes + entries * 160 + histograms + self.powers.len() * 32 + self.distinct_bytes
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

    /// The slot of a group and an interval. With dense numbering, those of the interval's further groups follow it.
    #[inline(always)]
    pub(super) fn slot(&mut self, group: u32, index: u32) -> u32 {
        match &self.numbers {
            Numbers::Dense { first_slots, .. } if let Some(first @ 1..) = first_slots.get(index as usize) => {
                first + group
            }
            _ => self.number(group, index),
        }
    }

    #[inline(never)]
    fn number(&mut self, group: u32, index: u32) -> u32 {
        let known = self.counts.len();
        let (number, needed) = match &mut self.numbers {
            Numbers::Dense { width, first_slots } => {
                first_slots.resize(first_slots.len().max(index as usize + 1), 0);
                first_slots[index as usize] = known as u32;
                (known as u32 + group, known + *width as usize)
            }
            Numbers::Sparse { numbers, slots } => {
                let number = numbers
                    .entry(u64::from(group) << 32 | u64::from(index))
                    .or_insert_with(|| {
                        slots.push((group, index));
                        slots.len() as u32 - 1
                    });
                (*number, slots.len().next_multiple_of(64))
            }
        };
        if needed > known {
            self.widen(needed);
        }
        number
    }

    /// Whether all groups of an interval have adjacent slots.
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
            Numbers::Dense { width, first_slots } => {
                let intervals: Vec<_> = (0..).zip(first_slots).filter(|(_, first)| **first > 0).collect();
                let of_group = |group| {
                    intervals
                        .iter()
                        .map(move |(index, first)| ((group, *index), (**first + group) as usize))
                };
                let all = (0..*width).flat_map(of_group);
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

    pub(super) fn count(&mut self, batch: &Batch, weights: &RowWeights) {
        match weights.is_unweighted() {
            true => {
                let spans = self.spans.as_mut_slice();
                for (at, slot) in batch.slots.iter().enumerate() {
                    // No overflow: a tally admits fewer rows than `u32::MAX`.
                    let count = &mut spans[*slot as usize][at % LANES];
                    *count = count.wrapping_add(1);
                }
            }
            false => {
                for (slot, row) in batch.slots.iter().zip(&batch.rows) {
                    self.counts[*slot as usize] += weights.of(*row);
                }
            }
        }
    }

    /// Adds a chunk's exemplars. `groups` are the numbers of its groups.
    pub(super) fn offer(&mut self, candidates: ExemplarCandidates, groups: &[u32]) {
        for ((group, index), exemplar) in candidates.iter() {
            let slot = self.slot(groups[group as usize], index);
            let known = self.exemplars.entry(slot.into()).or_insert(*exemplar);
            if exemplar.is_before(known) {
                *known = *exemplar;
            }
        }
        self.chosen.merge(candidates.chosen);
    }

    pub(super) fn exemplar_hash_max(&self) -> u64 {
        self.chosen.hash_max()
    }

    /// Adds a span duration for each row of the batch; negative ones count as zero.
    pub(super) fn measure(&mut self, batch: &Batch, durations: &[i64], weights: &RowWeights) {
        let slots = || batch.slots.iter().zip(durations.iter().map(|nanos| (*nanos).max(0)));
        let weighted = || slots().zip(batch.rows.iter().map(|row| weights.of(*row)));
        let known = self.nanos.as_mut_slice();
        for (slot, nanos) in slots() {
            let known = &mut known[*slot as usize];
            // These branches are rarely taken, so most rows cause no write.
            if nanos < known.min {
                known.min = nanos;
            }
            if nanos > known.max {
                known.max = nanos;
            }
        }
        match (self.kind, weights.is_unweighted()) {
            (Kind::Quantile, true) => self.duration_codes.add(batch, durations),
            (Kind::Quantile, _) => {
                let codes = NanosCodes::get();
                for ((slot, nanos), weight) in weighted() {
                    self.codes.add(*slot, codes.of(nanos), weight);
                }
            }
            _ => {
                for ((slot, nanos), weight) in weighted() {
                    self.sums[*slot as usize] += i128::from(nanos) * i128::from(weight);
                }
            }
        }
        if self.kind != Kind::Histogram {
            return;
        }
        for ((slot, nanos), weight) in weighted() {
            if !self.log2_counts.add(*slot, nanos, weight)
                && let Some(power) = Log2Bucket::of(&Static::Duration(nanos))
            {
                *self.powers.entry((*slot, power)).or_default() += weight;
            }
        }
    }

    /// Adds a value other than a span duration. Only a distinct count takes values that are no numbers.
    pub(super) fn add(&mut self, slot: u32, value: &Static, weight: u64) {
        self.counts[slot as usize] += weight;
        let Some(measured) = self.measured.get_mut(slot as usize) else {
            return;
        };
        self.boxes += usize::from(measured.is_none());
        let measured = measured.get_or_insert_with(|| Box::new(MeasuredValues::new()));
        match (self.kind, seconds(value)) {
            (Kind::Distinct, _) => {
                self.distinct_bytes -= measured.distinct.as_deref().map_or(0, DistinctValues::held_bytes);
                let distinct = measured.distinct.get_or_insert_default();
                distinct.insert(value);
                distinct.is_of_sample |= weight != ONE;
                self.distinct_bytes += distinct.held_bytes();
            }
            (Kind::Quantile, Some(number)) => {
                if let Some(code) = code(number) {
                    self.codes.add(slot, code, weight);
                }
                measured.bound(number);
            }
            (Kind::Measure, Some(number)) => measured.add(value, number, weight),
            (Kind::Histogram, Some(number)) => {
                measured.add(value, number, weight);
                if let Some(power) = Log2Bucket::of(value) {
                    *self.powers.entry((slot, power)).or_default() += weight;
                }
            }
            (Kind::Count, _) | (_, None) => {}
        }
    }

    /// Collects the aggregates of each slot.
    fn measured(&mut self, used: &[((u32, u32), usize)], budget: &Budget) -> Result<Vec<Option<Box<MeasuredValues>>>> {
        let mut all = std::mem::take(&mut self.measured);
        if all.is_empty() {
            all.resize(self.counts.len(), None);
            return Ok(all);
        }
        let sketches = std::mem::take(&mut self.duration_codes).by_slot(self.counts.len());
        for (i, (_, slot)) in used.iter().enumerate() {
            if i % SLOTS_PER_CHECK == 0 {
                budget.check()?;
            }
            let measured = all[*slot].get_or_insert_with(|| Box::new(MeasuredValues::new()));
            let nanos = self.nanos[*slot];
            if nanos.max >= 0 {
                measured.bound(nanos.min as f64 / 1e9);
                measured.bound(nanos.max as f64 / 1e9);
                measured.sum_nanos += self.sums.get(*slot).copied().unwrap_or_default();
            }
            measured.sketch = sketches.as_ref().and_then(|sketches| sketches.of(*slot));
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

    pub(super) fn finish(mut self, budget: &Budget) -> Result<LegPartial> {
        let (slots, mut partial) = (self.used(), LegPartial::default());
        let mut measured = self.measured(&slots, budget)?;
        let mut keys: Vec<_> = self.groups.iter().map(|(key, number)| (*number, key)).collect();
        keys.sort_unstable_by_key(|(number, _)| *number);
        for (i, of_group) in slots.chunk_by(|((a, _), _), ((b, _), _)| a == b).enumerate() {
            if i % SLOTS_PER_CHECK == 0 {
                budget.check()?;
            }
            let mine: Timeline = of_group
                .iter()
                .map(|(cell, slot)| {
                    let bucket = Bucket {
                        count: self.counts[*slot],
                        measured: measured[*slot].take(),
                        exemplar: self.exemplars.remove(&(*slot as u64)).map(Box::new),
                    };
                    (cell.1, bucket)
                })
                .collect();
            let group = of_group.first().map_or(0, |((group, _), _)| *group);
            if let Some(timeline) = partial.group(keys[group as usize].1.clone(), budget.limits().series_max) {
                *timeline = mine;
            }
        }
        partial.chosen = self.chosen;
        Ok(partial)
    }
}

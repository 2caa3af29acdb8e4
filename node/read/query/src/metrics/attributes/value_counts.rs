//! The counts of one attribute's values, in a sorted list.
//!
//! Most values of a wide store are ids that occur once. So a value that occurs in one interval has no allocation beside its text, and
//! maps are built only for the few values of an answer.

use std::cmp::{Ordering, Reverse};

use super::{Counts, Side};
use crate::codec::{Codec, Malformed};
use crate::limits;
use crate::value::Static;

/// An interval, and its counts by [`Side`].
pub(super) type IntervalCounts = (u32, [u64; 2]);

/// The counts of one value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Occurrences {
    /// The first interval, and the sums over all intervals.
    total: IntervalCounts,
    /// Ascending; empty if there is only one interval.
    by_interval: Vec<IntervalCounts>,
}

pub(super) fn add_pair(mine: &mut [u64; 2], theirs: [u64; 2]) {
    *mine = [mine[0].saturating_add(theirs[0]), mine[1].saturating_add(theirs[1])];
}

impl Occurrences {
    /// Adds an interval that lies after all others.
    pub(super) fn push(&mut self, (index, counts): IntervalCounts) {
        if self.total.1 == [0; 2] {
            self.total = (index, counts);
        } else if counts != [0; 2] {
            if self.by_interval.is_empty() {
                self.by_interval.push(self.total);
            }
            self.by_interval.push((index, counts));
            add_pair(&mut self.total.1, counts);
        }
    }

    pub(super) fn intervals(&self) -> &[IntervalCounts] {
        match self.by_interval.is_empty() && self.total.1 != [0; 2] {
            true => std::slice::from_ref(&self.total),
            false => &self.by_interval,
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        if self.by_interval.is_empty() && other.by_interval.is_empty() && self.total.0 == other.total.0 {
            return add_pair(&mut self.total.1, other.total.1);
        }
        *self = Self::from([self.intervals(), other.intervals()].concat());
    }

    pub(super) fn of_side(&self, side: Side) -> Counts {
        let counts = self
            .intervals()
            .iter()
            .map(|(index, counts)| (*index, counts[side as usize]));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    pub(super) fn of_sides([baseline, selection]: &[Counts; 2]) -> Self {
        let baseline = baseline.iter().map(|(index, count)| (*index, [*count, 0]));
        let selection = selection.iter().map(|(index, count)| (*index, [0, *count]));
        Self::from(Vec::from_iter(baseline.chain(selection)))
    }

    /// `edit` must keep the order of intervals.
    pub(super) fn edited(&self, edit: impl Fn(IntervalCounts) -> IntervalCounts) -> Self {
        let mut edited = Self::default();
        self.intervals().iter().for_each(|counts| edited.push(edit(*counts)));
        edited
    }
}

/// Adds up intervals that are in any order.
impl From<Vec<IntervalCounts>> for Occurrences {
    fn from(mut by_interval: Vec<IntervalCounts>) -> Self {
        by_interval.retain(|(_, counts)| *counts != [0; 2]);
        // A stable sort merges two sorted runs in one pass.
        by_interval.sort_by_key(|(index, _)| *index);
        by_interval.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                add_pair(&mut kept.1, next.1);
            }
            is_same
        });
        let mut total = by_interval.first().copied().unwrap_or_default();
        by_interval
            .iter()
            .skip(1)
            .for_each(|(_, counts)| add_pair(&mut total.1, *counts));
        if by_interval.len() == 1 {
            by_interval.clear();
        }
        by_interval.shrink_to_fit();
        Self { total, by_interval }
    }
}

pub(super) type Entry = (Static, Occurrences);

/// Distinct values with their counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ValueCounts {
    /// Ascending by [`Static::total_order`].
    entries: Vec<Entry>,
    /// The sum of [`entry_bytes`].
    bytes: usize,
}

fn entry_bytes((value, occurrences): &Entry) -> usize {
    let text = value.heap_bytes();
    size_of::<Entry>() + text + size_of_val(&*occurrences.by_interval)
}

#[inline]
fn order(one: &Static, other: &Static) -> Ordering {
    match (one, other) {
        (Static::Str(one), Static::Str(other)) => one.cmp(other),
        (Static::Int(one), Static::Int(other)) => one.cmp(other),
        _ => one.total_order(other),
    }
}

/// Which values to keep, given each one's count by side; `None` if all fit. Of equally frequent values the first stay.
pub(super) fn most_frequent(sums: &[[u64; 2]]) -> Option<Vec<bool>> {
    const OF_SIDE: usize = limits::COMPARE_VALUES_MAX / 2;
    sums.iter()
        .filter(|sums| **sums != [0; 2])
        .nth(limits::COMPARE_VALUES_MAX)?;
    let mut is_kept = vec![false; sums.len()];
    for side in 0..2 {
        let present = sums.iter().enumerate().filter(|(_, sums)| sums[side] > 0);
        let mut ranked = Vec::from_iter(present.map(|(at, sums)| (Reverse(sums[side]), at)));
        if ranked.len() > OF_SIDE {
            ranked.select_nth_unstable(OF_SIDE);
        }
        ranked.iter().take(OF_SIDE).for_each(|(_, at)| is_kept[*at] = true);
    }
    Some(is_kept)
}

impl ValueCounts {
    /// Adds up entries that are in any order.
    pub fn new(mut entries: Vec<Entry>) -> Self {
        entries.retain(|(_, occurrences)| occurrences.total.1 != [0; 2]);
        entries.sort_unstable_by(|one, other| order(&one.0, &other.0));
        entries.dedup_by(|next, kept| {
            let is_same = order(&next.0, &kept.0).is_eq();
            if is_same {
                kept.1.add(&next.1);
            }
            is_same
        });
        Self {
            bytes: entries.iter().map(entry_bytes).sum(),
            entries,
        }
    }

    pub(super) fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// Each value's counts by [`Side`], over all intervals.
    pub(crate) fn sums(&self) -> impl Iterator<Item = [u64; 2]> {
        self.entries.iter().map(|(_, occurrences)| occurrences.total.1)
    }

    pub fn merge(&mut self, other: Self) {
        let (mut new, mut at) = (Vec::new(), 0);
        let stride = self.entries.len().div_ceil(other.entries.len().max(1)).max(1);
        for entry in other.entries {
            // Each comparison of texts may miss the cache, so a few values skip through a long list.
            let is_before = |known: &Entry| order(&known.0, &entry.0).is_lt();
            while self.entries.get(at + stride - 1).is_some_and(is_before) {
                at += stride;
            }
            at += self.entries[at..self.entries.len().min(at + stride - 1)].partition_point(is_before);
            if let Some(known) = self
                .entries
                .get_mut(at)
                .filter(|known| order(&known.0, &entry.0).is_eq())
            {
                self.bytes -= entry_bytes(known);
                known.1.add(&entry.1);
                self.bytes += entry_bytes(known);
            } else {
                self.bytes += entry_bytes(&entry);
                new.push((at + new.len(), entry));
            }
        }
        if new.is_empty() {
            return;
        }
        let mut merged = Vec::with_capacity(self.entries.len() + new.len());
        let mut known = std::mem::take(&mut self.entries).into_iter();
        for (place, entry) in new {
            let before = place - merged.len();
            merged.extend(known.by_ref().take(before));
            merged.push(entry);
        }
        merged.extend(known);
        self.entries = merged;
    }

    /// Returns whether there were too many values.
    pub(super) fn drop_rare(&mut self) -> bool {
        let sums = (self.entries.len() > limits::COMPARE_VALUES_MAX).then(|| Vec::from_iter(self.sums()));
        let Some(is_kept) = sums.and_then(|sums| most_frequent(&sums)) else {
            return false;
        };
        let mut is_kept = is_kept.into_iter();
        self.entries.retain(|_| is_kept.next() == Some(true));
        self.entries.shrink_to_fit();
        self.bytes = self.entries.iter().map(entry_bytes).sum();
        true
    }

    /// See [`Occurrences::edited`]. Drops the values that are left without a count.
    pub(super) fn edit(&mut self, edit: impl Fn(IntervalCounts) -> IntervalCounts) {
        self.entries.retain_mut(|(_, occurrences)| {
            *occurrences = occurrences.edited(&edit);
            occurrences.total.1 != [0; 2]
        });
        self.bytes = self.entries.iter().map(entry_bytes).sum();
    }

    /// By [`Side`], the `top` most frequent values; equally frequent ones ascend. Values that are equal by [`Static::canonical`]
    /// count for the first of them.
    pub(crate) fn top(&self, top: usize) -> [Vec<(&Static, Counts)>; 2] {
        let mut spelled = Vec::from_iter(self.entries.iter().map(|entry| (entry.0.canonical(), entry)));
        spelled.sort_by(|one, other| order(&one.0, &other.0));
        let groups = Vec::from_iter(spelled.chunk_by(|one, next| order(&one.0, &next.0).is_eq()));
        [Side::Baseline, Side::Selection].map(|side| {
            let sum = |at: usize| {
                groups[at]
                    .iter()
                    .map(|(_, entry)| entry.1.total.1[side as usize])
                    .fold(0, u64::saturating_add)
            };
            let mut ranked = Vec::from_iter((0..groups.len()).map(|at| (Reverse(sum(at)), at)));
            ranked.retain(|(Reverse(sum), _)| *sum > 0);
            ranked.sort_unstable();
            Vec::from_iter(ranked.into_iter().take(top).map(|(_, at)| {
                let (first, mut all): (&Entry, _) = (groups[at][0].1, Occurrences::default());
                groups[at].iter().for_each(|(_, entry)| all.add(&entry.1));
                (&first.0, all.of_side(side))
            }))
        })
    }
}

impl Codec for Occurrences {
    fn write(&self, out: &mut Vec<u8>) {
        self.intervals().to_vec().write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Vec::<IntervalCounts>::read(from).map(Self::from)
    }
}

impl Codec for ValueCounts {
    fn write(&self, out: &mut Vec<u8>) {
        self.entries.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Codec::read(from).map(Self::new)
    }
}

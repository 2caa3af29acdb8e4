//! Sampling weights in a summary.
//!
//! The spans of a frequent weight are groups of their own. The others are counted twice: as [`Weight::Mixed`], and with their
//! weights as [`Weight::Sums`]. So a summary is exact for any number of weights, and its size is bounded.

use std::collections::BTreeSet;

use model::cells::{Histogram, SummaryCell};
use model::weight::ONE;

use super::totals::Totals;
use super::{Details, Group, Summary};

/// The sampling weight of a group's spans, in fixed point ([`model::weight`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Weight {
    /// The summary has not recorded it.
    Unknown,
    Each(u64),
    /// They have various weights.
    Mixed,
    /// The spans of the equal [`Weight::Mixed`] group once more: each count of its cells is a sum of weights.
    Sums,
}

impl Weight {
    pub(super) fn each(self) -> Option<u64> {
        match self {
            Self::Each(weight) => Some(weight),
            Self::Unknown | Self::Mixed | Self::Sums => None,
        }
    }

    /// The weight of each count of the group in a weighted sum; `None` if another group stands for it there.
    pub fn of_counts(self) -> Option<u64> {
        match self {
            Self::Unknown => Some(ONE),
            Self::Each(weight) => Some(weight),
            Self::Mixed => None,
            Self::Sums => Some(1),
        }
    }
}

impl Group {
    /// Whether the group repeats spans that another one counts.
    pub fn has_sums(&self) -> bool {
        self.details.is_some_and(|details| details.weight == Weight::Sums)
    }

    pub(super) fn with_weight(&self, weight: Weight) -> Self {
        Self {
            details: self.details.map(|details| Details { weight, ..details }),
            ..self.clone()
        }
    }
}

impl Summary {
    /// Stops telling these weights apart.
    pub(super) fn mix_weights(&mut self, weights: &BTreeSet<u64>) {
        if weights.is_empty() {
            return;
        }
        let mixed = |group: &Group| group.details?.weight.each().filter(|weight| weights.contains(weight));
        let weight_of = |cell: &SummaryCell<'_>| mixed(&self.groups[cell.group as usize]);
        let mut sums = self.of_groups(|group| mixed(group).is_some());
        let numbers = self.numbers_of(|group| mixed(group).is_some());
        (sums.cells, sums.totals) = Default::default();
        let mut histogram = Histogram::default();
        for (cell, weight) in self.cells.iter().filter_map(|cell| Some((cell, weight_of(&cell)?))) {
            histogram.merge_times(cell.durations, weight);
            let (group, spans) = (numbers[cell.group as usize], cell.spans.saturating_mul(weight));
            sums.cells.push_histogram(group, cell.interval, spans, &mut histogram);
        }
        for (cell, weight) in self.totals.iter().filter_map(|cell| Some((cell, weight_of(&cell)?))) {
            let mut totals = Totals::default();
            totals.merge(cell.durations);
            sums.totals.push(SummaryCell {
                group: numbers[cell.group as usize],
                spans: cell.spans.saturating_mul(weight),
                durations: &totals.times(weight).packed(),
                ..cell
            });
        }
        for group in &mut sums.groups {
            *group = group.with_weight(Weight::Sums);
        }
        for group in self.groups.iter_mut().filter(|group| mixed(group).is_some()) {
            *group = group.with_weight(Weight::Mixed);
        }
        *self = Self::sum(&[self, &sums], self.grain);
    }

    /// The part of the summary that has these groups.
    pub(super) fn of_groups(&self, is_kept: impl Fn(&Group) -> bool) -> Self {
        let mut part = Self {
            groups: self.groups.iter().filter(|group| is_kept(group)).cloned().collect(),
            grain: self.grain,
            ..Self::default()
        };
        let numbers = self.numbers_of(&is_kept);
        for (kept, all) in [(&mut part.cells, &self.cells), (&mut part.totals, &self.totals)] {
            for cell in all.iter().filter(|cell| is_kept(&self.groups[cell.group as usize])) {
                let group = numbers[cell.group as usize];
                kept.push(SummaryCell { group, ..cell });
            }
        }
        part
    }

    /// For each group, how many of those before it are kept.
    fn numbers_of(&self, is_kept: impl Fn(&Group) -> bool) -> Vec<u32> {
        let number = |kept: &mut u32, group| Some(std::mem::replace(kept, *kept + u32::from(is_kept(group))));
        self.groups.iter().scan(0, number).collect()
    }
}

//! Subtracts partial aggregates, so that a query can replace the aggregates of a trace's pieces by those of the whole trace.

use std::collections::BTreeMap;

use super::{Bucket, LegPartial, MeasuredValues, MetricsPartial};
use crate::ast::Function;
use crate::metrics::MetricsPlan;
use crate::metrics::sketch::Sketch;

impl MetricsPartial {
    /// Leaves only the numbers.
    pub fn forget_exemplars(&mut self) {
        for leg in &mut self.legs {
            leg.chosen = Default::default();
            for bucket in leg.groups.values_mut().flat_map(|timeline| timeline.values_mut()) {
                bucket.exemplar = None;
            }
        }
    }

    /// Subtracts `removed`, in whose place `added` has been merged.
    ///
    /// Returns the start of the earliest interval that may be wrong afterwards, in unix nanoseconds. Such an interval had less
    /// than had to be subtracted, or it has lost the span with the minimum or maximum that the plan asks for.
    #[must_use]
    pub fn subtract(&mut self, removed: &Self, added: &Self, plan: &MetricsPlan) -> Option<u64> {
        let mut inexact = Vec::new();
        let nothing = LegPartial::default();
        for (at, (removed, leg)) in removed.legs.iter().zip(&plan.legs).enumerate() {
            let Some(sum) = self.legs.get_mut(at) else { break };
            let added = added.legs.get(at).unwrap_or(&nothing);
            inexact.extend(sum.subtract(removed, added, &leg.first.function));
        }
        let intervals = plan.intervals();
        let earliest = inexact.into_iter().filter(|index| *index < intervals.count()).min()?;
        Some(intervals.covered(earliest).start_unix_nanos)
    }
}

impl LegPartial {
    /// Returns the intervals that may be wrong afterwards.
    fn subtract(&mut self, removed: &Self, added: &Self, function: &Function) -> Vec<u32> {
        let mut inexact = Vec::new();
        for (key, of_removed) in &removed.groups {
            let Some(timeline) = self.groups.get_mut(key) else {
                let is_truncated = self.cut.as_ref().is_some_and(|cut| key >= cut);
                inexact.extend(of_removed.iter().map(|(index, _)| index).filter(|_| !is_truncated));
                continue;
            };
            for (index, removed) in of_removed.iter() {
                let added = added.groups.get(key).and_then(|timeline| timeline.get(index));
                let found = timeline.0.binary_search_by_key(&index, |(index, _)| *index);
                if !found.is_ok_and(|at| timeline.0[at].1.subtract(removed, added, function)) {
                    inexact.push(index);
                }
            }
            timeline.0.retain(|(_, bucket)| bucket.count > 0);
            if timeline.0.is_empty() {
                self.groups.remove(key);
            }
        }
        inexact
    }
}

impl Bucket {
    /// Returns whether the result is exact.
    fn subtract(&mut self, removed: &Bucket, added: Option<&Bucket>, function: &Function) -> bool {
        let has_enough = self.count >= removed.count;
        self.count = self.count.saturating_sub(removed.count);
        let (Some(own), Some(removed)) = (&mut self.measured, &removed.measured) else {
            return has_enough;
        };
        own.subtract(removed);
        let added = added.and_then(|bucket| bucket.measured.as_deref());
        let keeps_extreme = match function {
            Function::MinOverTime(_) => removed.min > own.min || added.is_some_and(|added| added.min <= own.min),
            Function::MaxOverTime(_) => removed.max < own.max || added.is_some_and(|added| added.max >= own.max),
            _ => true,
        };
        has_enough && (keeps_extreme || self.count == 0)
    }
}

impl MeasuredValues {
    /// The minimum and the maximum stay.
    fn subtract(&mut self, other: &MeasuredValues) {
        self.sum_ints = self.sum_ints.saturating_sub(other.sum_ints);
        self.sum_nanos = self.sum_nanos.saturating_sub(other.sum_nanos);
        self.sum_floats -= other.sum_floats;
        if let (Some(own), Some(other)) = (&mut self.sketch, &other.sketch) {
            *own = difference(own, other);
        }
        self.powers.retain(|power, count| {
            *count = count.saturating_sub(other.powers.get(power).copied().unwrap_or(0));
            *count > 0
        });
    }
}

fn difference(sketch: &Sketch, removed: &Sketch) -> Sketch {
    let removed = BTreeMap::from_iter(removed.codes());
    let mut rest = Sketch::default();
    for (code, count) in sketch.codes() {
        let left = count.saturating_sub(removed.get(&code).copied().unwrap_or(0));
        if left > 0 {
            rest.add_code(code, left);
        }
    }
    rest
}

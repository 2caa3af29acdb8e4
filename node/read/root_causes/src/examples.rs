//! Chooses the two example traces of a cause, so that they differ in the fault and in little else.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;
use model::TraceId;

use crate::answer::hits;
use comparison::answer::Sides;
use comparison::facts::{Measure, Request, Requests};
use comparison::findings::Effect;

/// The traces of each side that are looked at.
const CANDIDATES_MAX: usize = 200;
/// An affected trace with a further error is chosen only if such traces are this many times as common as the others.
const ERROR_HANDICAP: usize = 4;

/// What a trace did: its operations, each with its calls and errors.
#[derive(Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Course {
    /// Pairs of an operation and a fact.
    errors: BTreeSet<(u32, u32)>,
    /// The same for calls, and each operation without a fact.
    steps: BTreeSet<(u32, Option<u32>)>,
}

impl Course {
    fn of(all: &Requests, trace: &[Request]) -> Self {
        let mut course = Self::default();
        for row in trace {
            course.steps.insert((row.operation, None));
            for &(fact, _) in all.values_of(row) {
                match all.facts[fact].measure() {
                    Measure::Failed | Measure::Error => _ = course.errors.insert((row.operation, fact)),
                    Measure::Calls | Measure::Route => _ = course.steps.insert((row.operation, Some(fact))),
                    _ => {}
                }
            }
        }
        course
    }

    fn distance(&self, other: &Self) -> usize {
        self.steps.symmetric_difference(&other.steps).count() + self.errors.symmetric_difference(&other.errors).count()
    }
}

/// The course that differs least from those of all traces. The commonest course would be a poor choice: requests that end early, such
/// as checkouts with a declined card, are all alike, while hardly two complete ones are.
fn most_typical<T>(mut groups: Vec<(Course, Vec<T>)>) -> Option<(Course, Vec<T>)> {
    let fewest = groups.iter().map(|(course, _)| course.errors.len()).min()?;
    let count = |is_plainest: bool| -> usize {
        let chosen = groups.iter();
        let chosen = chosen.filter(|(course, _)| (course.errors.len() == fewest) == is_plainest);
        chosen.map(|(_, traces)| traces.len()).sum()
    };
    if count(true) * ERROR_HANDICAP >= count(false) {
        groups.retain(|(course, _)| course.errors.len() == fewest);
    }
    let total_distance = |at: &usize| -> usize {
        let others = groups.iter();
        others
            .map(|(other, traces)| traces.len() * other.distance(&groups[*at].0))
            .sum()
    };
    let at = (0..groups.len()).min_by_key(total_distance)?;
    Some(groups.swap_remove(at))
}

/// An affected trace with the most typical course, and the earlier trace of its endpoint that is most like it and has the fewest
/// errors. `typical` stands in for a side without one.
pub(crate) fn examples(all: &Requests, effect: &Effect<'_>, typical: Sides<String>) -> Sides<String> {
    let traces: HashMap<TraceId, &[Request]> = all.traces().map(|trace| (trace[0].trace, trace)).collect();
    let by_course = |ids: BTreeSet<TraceId>| {
        let mut groups = BTreeMap::<Course, Vec<&Request>>::new();
        for trace in ids.iter().take(CANDIDATES_MAX).map(|id| traces[id]) {
            groups.entry(Course::of(all, trace)).or_default().push(&trace[0]);
        }
        groups
    };
    let median = |mut roots: Vec<&Request>| {
        roots.sort_by_cached_key(|root| (all.value_of(root, Measure::Duration).map(f32::to_bits), root.trace));
        roots[roots.len() / 2].trace
    };
    let groups = by_course(hits(effect).map(|row| row.trace).collect());
    let Some((course, roots)) = most_typical(groups.into_iter().collect()) else {
        return typical;
    };
    let (table, endpoint) = (effect.difference.table, roots[0].operation);
    let earlier = table.old_rows().map(|at| table.requests[at].trace);
    let groups = by_course(earlier.filter(|id| traces[id][0].operation == endpoint).collect());
    let closest = groups.into_iter().min_by_key(|(other, roots)| {
        let distance = other.steps.symmetric_difference(&course.steps).count();
        (other.errors.len(), distance, std::cmp::Reverse(roots.len()))
    });
    Sides {
        old: closest.map_or(typical.old, |(_, roots)| median(roots).to_string()),
        new: median(roots).to_string(),
    }
}

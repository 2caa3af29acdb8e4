//! Chooses the two example traces of a cause, so that they differ in the fault and in little else.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;
use model::TraceId;

use crate::fallout::hits;
use comparison::answer::Sides;
use comparison::facts::{Measure, Request, Requests};
use comparison::findings::Effect;

/// The traces of each side that are looked at.
const CANDIDATES_MAX: usize = 200;
/// An affected trace with an error is chosen only if its course is this many times as common as any without one.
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
}

/// An affected trace with the commonest course, and the earlier trace of its endpoint that is most like it and has the fewest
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
    let fewest = groups.keys().map(|course| course.errors.len()).min();
    // Where hardly two traces are alike, the error decides.
    let commonest = groups.into_iter().max_by_key(|(course, roots)| {
        let is_plainest = Some(course.errors.len()) == fewest;
        (roots.len() * if is_plainest { ERROR_HANDICAP } else { 1 }, is_plainest)
    });
    let Some((course, roots)) = commonest else {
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

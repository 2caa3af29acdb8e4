//! Judges each environment of a sample on its own, and makes one answer of theirs. Pure.
//!
//! A trace belongs to the environment of its root, so it stays whole if it reaches a shared service, or one that names no
//! environment. Operations of different environments are never compared, even behind one gateway.
//!
//! Invariant: the answer for a sample of one environment is that environment's, and does not name it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use counts::definitions::ENVIRONMENT;

use crate::absence::Absence;
use crate::answer::{Cause, Changes};
use crate::comparing::without_cause;
use crate::constants::{CAUSES_MAX, LEVEL, TRACES_MIN};
use crate::observed::ObservedSample;
use comparison::answer::{Outcome, Sides, rounded};
use comparison::conditions::{all_of, resource_condition};
use comparison::facts::{Request, Requests};

/// The environments with the fewest traces share the last part, which bounds the work.
const PARTS_MAX: usize = 16;

/// The findings of a uniform sample.
pub(crate) struct Survey {
    pub(crate) changes: Changes,
    /// Drops in traffic, which are not among the causes yet.
    pub(crate) absences: Vec<Absence>,
    /// Whether its causes name their environment.
    pub(crate) has_environments: bool,
}

/// The traces of each environment, the one with the most first. There is at least one part.
pub(crate) fn split(all: Requests) -> Vec<Requests> {
    let environment = |trace: &[Request]| &*all.operation_of(&trace[0]).environment;
    let mut traces = BTreeMap::<&str, Vec<&[Request]>>::new();
    for trace in all.traces() {
        traces.entry(environment(trace)).or_default().push(trace);
    }
    if traces.len() <= 1 {
        return vec![all];
    }
    let mut groups = Vec::from_iter(traces.into_values());
    groups.sort_by_key(|traces| Reverse(traces.len()));
    let rest = groups.split_off(groups.len().min(PARTS_MAX) - 1).concat();
    groups.push(rest);
    let part = |traces: Vec<&[Request]>| {
        let ids = hashbrown::HashSet::<_>::from_iter(traces.iter().map(|trace| trace[0].trace));
        let mut part = Requests::default();
        part.append(&all, |row| ids.contains(&row.trace));
        part
    };
    groups.into_iter().map(part).collect()
}

/// The significance level of each part, so that more environments give no more false findings.
pub(crate) fn level(parts: &[ObservedSample]) -> f64 {
    let tested = parts.iter().filter(|part| part.requests.traces().count() >= TRACES_MIN);
    LEVEL / tested.count().max(1) as f64
}

/// The environments of the chosen requests.
pub(crate) fn names(all: &Requests, is_chosen: impl Fn(&Request) -> bool) -> BTreeSet<&str> {
    let chosen = all.rows.iter().filter(|row| is_chosen(row));
    chosen.map(|row| &*all.operation_of(row).environment).collect()
}

/// Empty if the service is in several.
fn environment_of<'a>(all: &'a Requests, service: &str) -> &'a str {
    let names = names(all, |row| all.operation_of(row).service == service);
    names.first().filter(|_| names.len() == 1).copied().unwrap_or_default()
}

impl Survey {
    /// One survey from those of the `parts`. `has_window` is whether they have compared the same times.
    pub(crate) fn of_parts(parts: &[ObservedSample], mut surveys: Vec<Self>, has_window: bool) -> Self {
        if let [only] = parts
            && names(&only.requests, |_| true).len() <= 1
        {
            let mut survey = surveys.remove(0);
            survey
                .changes
                .causes
                .iter_mut()
                .for_each(|cause| cause.environment.clear());
            return survey;
        }
        let traces = |part: &ObservedSample| {
            part.requests
                .traces()
                .map(|trace| part.weight_of(&trace[0]))
                .sum::<f64>()
        };
        let all_traces: f64 = parts.iter().map(traces).sum();
        for (survey, part) in surveys.iter_mut().zip(parts) {
            survey.locate(&part.requests, traces(part) / all_traces);
        }
        // The first survey gives the answer its time and its verdict.
        surveys.sort_by_key(|one| {
            let first = one.changes.causes.first().map(|cause| rank(cause, has_window));
            Reverse((first, one.changes.traces.new))
        });
        let mut whole = surveys.remove(0);
        whole.has_environments = true;
        if surveys.is_empty() {
            return whole;
        }
        surveys.into_iter().for_each(|other| whole.add(other));
        whole.absences.sort_by(|a, b| b.cause.impact.total_cmp(&a.cause.impact));
        let changes = &mut whole.changes;
        changes.causes.sort_by_key(|cause| Reverse(rank(cause, has_window)));
        changes.causes.truncate(CAUSES_MAX);
        changes.compared = rounded(changes.compared);
        if has_window && changes.causes.is_empty() {
            let (verdict, message) = without_cause(changes.traces, changes.compared);
            changes.result = Outcome { verdict, message };
        }
        whole
    }

    /// Makes the findings of a part stand beside those of others. It has this `share` of all traces.
    fn locate(&mut self, part: &Requests, share: f64) {
        for Absence { cause, .. } in &mut self.absences {
            environment_of(part, &cause.service).clone_into(&mut cause.environment);
            cause.name_environment();
        }
        let absent = self.absences.iter_mut().map(|absence| &mut absence.cause);
        for cause in self.changes.causes.iter_mut().chain(absent) {
            cause.impact *= share;
            if !cause.environment.is_empty() {
                let condition = resource_condition(&ENVIRONMENT, &cause.environment);
                cause.filter = all_of([Some(std::mem::take(&mut cause.filter)), Some(condition)]);
            }
        }
        for note in &mut self.changes.notes {
            note.message += &suffix(environment_of(part, &note.service));
        }
    }

    /// A service that several environments share shows in each of them, and is listed once.
    fn add(&mut self, other: Self) {
        let is_same = |one: &Cause, other: &Cause| one.service == other.service && one.environment == other.environment;
        let (own, more) = (&mut self.changes, other.changes);
        for cause in more.causes {
            match own.causes.iter_mut().find(|known| is_same(known, &cause)) {
                Some(known) => known.impact += cause.impact,
                None => own.causes.push(cause),
            }
        }
        for absence in other.absences {
            if !self.absences.iter().any(|known| is_same(&known.cause, &absence.cause)) {
                self.absences.push(absence);
            }
        }
        for note in more.notes {
            if !own.notes.iter().any(|known| known.message == note.message) {
                own.notes.push(note);
            }
        }
        let compared = own.compared * own.traces.new as f64 + more.compared * more.traces.new as f64;
        own.traces = Sides {
            old: own.traces.old + more.traces.old,
            new: own.traces.new + more.traces.new,
        };
        own.compared = compared / own.traces.new.max(1) as f64;
        own.left_out += more.left_out;
    }
}

/// Higher for a cause that matters more. Without a window, one that lasts comes before one that is over.
fn rank(cause: &Cause, has_window: bool) -> (bool, u64) {
    (has_window || cause.until.is_none(), cause.impact.to_bits())
}

fn suffix(environment: &str) -> String {
    match environment {
        "" => String::new(),
        _ => format!("; in {environment}"),
    }
}

impl Cause {
    /// Completes the message, for a tenant with several environments.
    pub(crate) fn name_environment(&mut self) {
        if !self.environment.is_empty() {
            self.message = self
                .message
                .replace("no other spans arrive", "no other spans of its environment arrive");
        }
        self.message += &suffix(&self.environment);
    }

    /// A cause from a sample of one environment does not name it.
    pub(crate) fn may_be_in(&self, environment: &str) -> bool {
        self.environment.is_empty() || self.environment == environment
    }

    pub(crate) fn may_share_environment(&self, other: &Self) -> bool {
        other.environment.is_empty() || self.may_be_in(&other.environment)
    }
}

//! Makes the causes of an answer, each with its time, place, way to the users and effects.

use crate::answer::{Cause, Note, NoteKind, Symptom, hits};
use crate::fallout::silent_pods;
use crate::observed::ObservedSample;
use crate::question::Windows;
use std::collections::BTreeMap;

use hashbrown::HashSet;

use crate::causes::{Suspect, is_saving};
use crate::examples::examples;
use crate::onset::Timeline;
use crate::wording::Wording;
use comparison::answer::rounded;
use comparison::conditions::{all_of, operation_is, service_is};
use comparison::details::Clue;
use comparison::differences::Rules;
use comparison::facts::{Measure, Request, Requests};
use comparison::findings::{Effect, number, short};
use comparison::{SECOND, between, is_within};

pub(crate) const EFFECTS_MAX: usize = 8;

pub(crate) fn causes(
    observed: &ObservedSample,
    suspects: &[Suspect<'_>],
    effects: &[Effect<'_>],
    windows: Windows,
    rules: &Rules<'_>,
) -> Vec<Cause> {
    let felt = suspects.iter().filter(|suspect| suspect.is_felt);
    let mut causes: Vec<Cause> = felt.map(|one| cause(observed, one, windows, rules)).collect();
    // A caller skips calls when an earlier one goes wrong, so its vanished calls are an effect of a cause below it.
    let mut at = 0;
    while let Some(Cause { service, impact, .. }) = causes.get(at) {
        let is_below = |other: &Cause| other.service != *service && other.path.contains(service);
        match causes.iter().position(is_below).filter(|_| *impact == 0.0) {
            Some(below) => {
                let effect = causes.remove(at).into();
                causes[below - usize::from(below > at)].effects.push(effect);
            }
            None => at += 1,
        }
    }
    let mut felt: Vec<_> = effects.iter().collect();
    felt.retain(|effect| matches!(effect.measure, Measure::Duration | Measure::Failed));
    felt.sort_by_cached_key(|effect| std::cmp::Reverse(effect.hit_weight().to_bits()));
    for cause in &mut causes {
        // Quick retries add no time, so they are no evidence. But they add load.
        let traces = HashSet::<_>::from_iter(cause.hits.iter().map(|(trace, _)| trace));
        let follows = |effect: &&Effect<'_>| {
            let shared = hits(effect).filter(|row| traces.contains(&row.trace));
            effect.is_retry && 2.0 * Request::total_weight(shared) > effect.hit_weight()
        };
        let retries = Vec::from_iter(effects.iter().filter(follows).map(|effect| symptom(effect, rules)));
        cause.effects.retain(|known| !retries.contains(known));
        cause.effects.splice(..0, retries);
        // The users' view comes first: the commonest operation of each service on the way.
        let of_service = |service: &String| {
            let is_of = |effect: &&Effect<'_>| effect.difference.table.operation.service == *service;
            Some(symptom(felt.remove(felt.iter().position(is_of)?), rules))
        };
        let callers = cause.path.iter().filter(|service| **service != cause.service);
        cause
            .effects
            .splice(..0, callers.filter_map(of_service).collect::<Vec<_>>());
        cause.effects.truncate(EFFECTS_MAX);
        let is_own = |effect: &&Effect<'_>| {
            cause.path.contains(&effect.difference.table.operation.service)
                && effect.difference.table.operation.name == cause.operation
        };
        if let Some(model) = other_models(effects).find(is_own) {
            cause.message += &format!("; the model is now {}", model.fact.detail());
        }
    }
    causes
}

/// Models are the only attributes among the facts of a service's requests.
fn other_models<'e, 'a>(effects: &'e [Effect<'a>]) -> impl Iterator<Item = &'e Effect<'a>> {
    effects.iter().filter(|effect| effect.measure == Measure::Attribute)
}

/// A note for each service that saves calls, is a little slower or asks another model, as long as that lasts.
pub(crate) fn notes(
    observed: &ObservedSample,
    suspects: &[Suspect<'_>],
    effects: &[Effect<'_>],
    windows: Windows,
    rules: &Rules<'_>,
) -> Vec<Note> {
    let savings = effects
        .iter()
        .filter(|effect| is_saving(observed, effect))
        .map(|effect| (NoteKind::Calls, effect));
    let slower = suspects
        .iter()
        .filter(|suspect| !suspect.is_felt)
        .map(|suspect| suspect.evidence[0].effect)
        .map(|effect| {
            (
                if effect.measure.is_time() {
                    NoteKind::Time
                } else {
                    NoteKind::Calls
                },
                effect,
            )
        });
    let models = other_models(effects).map(|effect| (NoteKind::Model, effect));
    let mut notes = Vec::new();
    for (kind, effect) in savings.chain(slower).chain(models) {
        let course = Timeline::of(&observed.requests, effect, [windows.old, windows.new]).course(windows.new);
        let (Symptom { service, message }, since) = (symptom(effect, rules), course.since / SECOND);
        notes.extend(course.until.is_none().then_some(Note {
            kind,
            service,
            message,
            since,
        }));
    }
    notes.dedup_by(|one, other| (one.kind, &one.service) == (other.kind, &other.service));
    notes
}

fn cause(observed: &ObservedSample, suspect: &Suspect<'_>, windows: Windows, rules: &Rules<'_>) -> Cause {
    let (requests, lead) = (&observed.requests, &suspect.evidence[0]);
    let (effect, window) = (lead.effect, windows.new);
    let timeline = Timeline::of(requests, effect, [windows.old, window]);
    let course = timeline.course(window);
    let until = course.until.filter(|until| *until < window.end_unix_nanos);
    let during = between(course.since, until.unwrap_or(window.end_unix_nanos));
    let place_in = |service| timeline.confinement(requests, during, service);
    // If only some of a caller's pods have trouble with a callee, and all of the callee's pods, the fault is the caller's.
    // The reverse holds too.
    let is_confined = |service| place_in(service).best.is_some();
    let service = match (effect.measure, lead.other) {
        (Measure::Transit, Some(caller)) if !lead.is_queueing && is_confined(caller) && !is_confined(lead.service) => {
            caller
        }
        (Measure::Transit, Some(caller)) if is_confined(lead.service) && !is_confined(caller) => lead.service,
        (Measure::Error, _) if is_confined(lead.service) => lead.service,
        _ => suspect.service,
    };
    let mut place = place_in(service);
    let Wording {
        title,
        summary,
        mut message,
        values,
    } = Wording::of(requests, lead, service);
    // Slow links to several services have a machine or a zone in common, but no pod.
    let others = suspect
        .evidence
        .iter()
        .filter(|one| one.service != service && service == lead.service);
    let others = others.take(EFFECTS_MAX).filter(|_| place.best.is_some()).map(|one| {
        Timeline::of(requests, one.effect, [windows.old, window])
            .confinement(requests, during, one.service)
            .places
    });
    let others = Vec::from_iter(others.filter(|places| !places.is_empty()));
    let is_shared = |key: &&str| {
        place.places.contains_key(*key) && others.iter().all(|other| other.get(*key) == place.places.get(*key))
    };
    if let Some(key) = ["node", "zone"]
        .into_iter()
        .find(is_shared)
        .filter(|_| !others.is_empty())
    {
        place
            .places
            .retain(|known, value| others.iter().all(|other| other.get(known) == Some(value)));
        place.best = Some(key);
    }
    let is_callee = effect.measure == Measure::Error && service != lead.service;
    let silent = if is_callee {
        silent_pods(observed, effect, course.since)
    } else {
        Vec::new()
    };
    if let [first, more @ ..] = &silent[..] {
        // The pods that the affected traces show are those of the retries.
        place.places = BTreeMap::from_iter(more.is_empty().then(|| ("pod".to_owned(), (*first).to_owned())));
        message += &match more.len() {
            0 => format!("; its pod {first} has sent no span since"),
            count => format!("; its pod {first} and {count} more have sent no span since"),
        };
    } else if let Some(key) = place.best {
        let preposition = if matches!(key, "pod" | "node") { "on" } else { "in" };
        message += &format!(", {preposition} {key} {}", place.places[key]);
    } else if !effect.measure.is_binary() && effect.difference.new.share() < 0.9 {
        message += &format!(", in {} % of requests", number(effect.difference.new.share() * 100.0));
    }
    let finding = effect.finding(None, rules, "");
    let [old, new] = values.map_or([finding.old, finding.new], |values| values.map(rounded));
    let fallout = suspect.evidence.iter().flat_map(|one| one.fallout.iter().copied());
    let others = suspect.evidence[1..].iter().map(|one| one.effect).chain(fallout);
    let asks_service = |row: &Request| {
        let operation = requests.operation_of(row);
        let has_tried = || {
            requests
                .facts_of(row, Measure::Failure)
                .any(|(fact, _)| fact.peer() == service)
                || requests
                    .facts_of(row, Measure::RoundTrip)
                    .any(|(fact, _)| fact.peer() == service)
        };
        operation.service == service || operation == effect.difference.table.operation || has_tried()
    };
    let load = |side| {
        let within = requests
            .rows
            .iter()
            .filter(move |row| is_within(side, row.start_unix_nanos));
        within.filter(|row| asks_service(row)).map(|row| row.trace)
    };
    let database = lead.other.filter(|peer| observed.peers.is_database(peer));
    let explained = Vec::from_iter(others.clone().chain([effect]));
    let release = observed.releases.behind(requests, service, effect, course.since);
    let error = Some(effect.fact.detail()).filter(|error| effect.measure == Measure::Error && !error.is_empty());
    Cause {
        witnesses: suspect
            .evidence
            .iter()
            .map(|one| one.service)
            .chain(database)
            .map(str::to_owned)
            .collect(),
        hits: explained
            .iter()
            .flat_map(|effect| hits(effect))
            .map(|row| (row.trace, row.operation))
            .collect(),
        has_lag: explained.iter().any(|effect| effect.measure == Measure::Lag),
        has_errors: explained.iter().any(|effect| effect.measure == Measure::Error),
        is_uncounted: matches!(effect.measure, Measure::Steps | Measure::Tokens),
        database: database.map(str::to_owned),
        service: service.to_owned(),
        environment: effect.difference.table.operation.environment.clone(),
        kind: finding.kind,
        message,
        title,
        summary,
        error_message: error.map(str::to_owned),
        operation: finding.operation,
        old,
        new,
        since: course.since / SECOND,
        until: until.map(|until| until.div_ceil(SECOND)),
        confined_to: place.places,
        path: path(requests, effect, service),
        confidence: finding.confidence,
        filter: slow_requests(effect).unwrap_or(finding.filter),
        requests: finding.requests,
        traces: examples(requests, effect, finding.traces),
        effects: others.take(EFFECTS_MAX).map(|effect| symptom(effect, rules)).collect(),
        release,
        clue: Some(Clue::of(effect).with_load([windows.old, during].map(load))),
        error: error.unwrap_or_default().to_owned(),
        impact: suspect.impact,
        course,
        ..Cause::default()
    }
}

/// A condition for the requests that added calls or time have made longer. The names of their spans would not do, because other
/// endpoints and healthy requests have those too.
fn slow_requests(effect: &Effect<'_>) -> Option<String> {
    if !matches!(effect.measure, Measure::Calls | Measure::Time | Measure::Own) {
        return None;
    }
    let table = effect.difference.table;
    let shortest = effect.hits.iter().map(|at| table.durations[*at]).reduce(f32::min)?;
    let [usual, _] = effect.durations;
    // The margin covers the rounding of a duration.
    let millis = (f64::from(shortest) * 0.999).floor();
    Some(all_of([
        service_is(&table.operation.service),
        operation_is(&table.operation.name),
        (millis > usual).then(|| format!("duration >= {millis}ms")),
    ]))
}

fn symptom(effect: &Effect<'_>, rules: &Rules<'_>) -> Symptom {
    let operation = effect.difference.table.operation;
    let mut words = effect.words(None, rules, "");
    if let Some(factor) = added_load(effect) {
        words += &format!("; that is {} times as many calls in all", number(factor));
    }
    Symptom {
        service: operation.service.clone(),
        message: format!("{} {}: {words}", operation.service, short(&operation.name)),
    }
}

/// The factor by which retries have raised the mean number of calls.
fn added_load(effect: &Effect<'_>) -> Option<f64> {
    let difference = effect.is_retry.then_some(&effect.difference)?;
    let calls = difference.table.sum(|other| std::ptr::eq(other, difference.column));
    let [old, new] =
        [&difference.old_rows, &difference.new_rows].map(|rows| difference.table.mean(&calls, rows.clone()));
    (old > 0.0 && new >= 1.1 * old).then(|| new / old)
}

/// The services from the root of an affected trace to `service`, which is the effect's, its caller or its peer.
fn path(requests: &Requests, effect: &Effect<'_>, service: &str) -> Vec<String> {
    let table = effect.difference.table;
    let trace = table.requests[effect.hits[effect.hits.len() / 2]].trace;
    let of_trace = requests.rows.iter().filter(|request| request.trace == trace);
    let operations: Vec<_> = of_trace
        .map(|request| &requests.operations[request.operation])
        .collect();
    let mut path = vec![service.to_owned()];
    if table.operation.service != service && table.operation.caller != service {
        path.push(table.operation.service.clone());
    }
    // Callers precede their callees, so the walk ends.
    let position = operations.iter().position(|known| *known == table.operation);
    let mut caller = &table.operation.caller;
    for operation in operations[..position.unwrap_or(0)].iter().rev() {
        if operation.service == *caller {
            if !path.contains(caller) {
                path.push(caller.clone());
            }
            caller = &operation.caller;
        }
    }
    path.reverse();
    path
}

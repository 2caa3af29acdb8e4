//! Words the causes, each with its time, place, way to the users and effects.

use super::Windows;
use super::answer::{Cause, Symptom};
use super::causes::{Evidence, Suspect};
use super::onset::Timeline;
use crate::answer::rounded;
use crate::differences::Rules;
use crate::facts::{Measure, Requests};
use crate::findings::{Effect, number, short};
use crate::{SECOND, between};

const EFFECTS_MAX: usize = 8;

pub(super) fn causes(
    requests: &Requests,
    suspects: &[Suspect<'_>],
    effects: &[Effect<'_>],
    windows: Windows,
    rules: &Rules<'_>,
) -> Vec<Cause> {
    let mut causes: Vec<Cause> = suspects
        .iter()
        .map(|one| cause(requests, one, windows, rules))
        .collect();
    // A caller skips calls when an earlier one goes wrong, so its vanished calls are an effect of a cause below it.
    let mut at = 0;
    while let Some(Cause { service, impact, .. }) = causes.get(at) {
        let is_below = |other: &Cause| other.service != *service && other.path.contains(service);
        match causes.iter().position(is_below).filter(|_| *impact == 0.0) {
            Some(below) => {
                let Cause { service, message, .. } = causes.remove(at);
                causes[below - usize::from(below > at)]
                    .effects
                    .push(Symptom { service, message });
            }
            None => at += 1,
        }
    }
    let (total, count) = (
        causes.iter().map(|cause| cause.impact).sum::<f64>(),
        causes.len() as f64,
    );
    let mut felt: Vec<_> = effects.iter().collect();
    felt.retain(|effect| matches!(effect.measure, Measure::Duration | Measure::Failed));
    felt.sort_by_key(|effect| std::cmp::Reverse(effect.hits.len()));
    for cause in &mut causes {
        cause.share = rounded(if total > 0.0 { cause.impact / total } else { 1.0 / count });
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
    }
    causes
}

fn cause(requests: &Requests, suspect: &Suspect<'_>, windows: Windows, rules: &Rules<'_>) -> Cause {
    let lead = suspect.evidence[0];
    let (effect, window) = (lead.effect, windows.new);
    let timeline = Timeline::of(requests, effect, [windows.old, window]);
    let course = timeline.course(window);
    let until = course.until.filter(|until| *until < window.end_unix_nanos);
    let during = between(course.since, until.unwrap_or(window.end_unix_nanos));
    let place_in = |service| timeline.confinement(requests, during, service);
    // If only some of a caller's pods have trouble with a callee, and all of the callee's pods, the fault is the caller's.
    let is_confined = |service| place_in(service).best.is_some();
    let service = match (effect.measure, lead.other) {
        (Measure::Transit, Some(caller)) if is_confined(caller) && !is_confined(lead.service) => caller,
        (Measure::Error, _) if is_confined(lead.service) => lead.service,
        _ => suspect.service,
    };
    let (place, (mut message, values)) = (place_in(service), message(&lead, service));
    if let Some(key) = place.best {
        let preposition = if matches!(key, "pod" | "node") { "on" } else { "in" };
        message += &format!(", {preposition} {key} {}", place.places[key]);
    } else if !effect.measure.is_binary() && effect.difference.new.share() < 0.9 {
        message += &format!(", in {} % of requests", number(effect.difference.new.share() * 100.0));
    }
    let finding = effect.finding(None, rules, "");
    let [old, new] = values.map_or([finding.old, finding.new], |values| values.map(rounded));
    Cause {
        service: service.to_owned(),
        kind: finding.kind,
        message,
        operation: finding.operation,
        old,
        new,
        since: course.since / SECOND,
        until: until.map(|until| until.div_ceil(SECOND)),
        confined_to: place.places,
        path: path(requests, effect, service),
        share: 0.0,
        confidence: finding.confidence,
        filter: finding.filter,
        requests: finding.requests,
        traces: finding.traces,
        effects: Vec::from_iter(
            suspect.evidence[1..]
                .iter()
                .take(EFFECTS_MAX)
                .map(|one| symptom(one.effect, rules)),
        ),
        impact: suspect.impact,
        course,
    }
}

/// The message, and its numbers if they are not those of the effect.
fn message(lead: &Evidence<'_>, service: &str) -> (String, Option<[f64; 2]>) {
    let (effect, own) = (lead.effect, lead.service);
    let (fact, operation) = (effect.fact, short(&effect.difference.table.operation.name));
    let (span, [old, new]) = (short(&fact.name), [effect.old, effect.new].map(number));
    let percents = [effect.old, effect.new].map(|share| number(share * 100.0));
    let shares = format!("{} % of requests instead of {} %", percents[1], percents[0]);
    let reason = match fact.detail.is_empty() {
        true => String::new(),
        false => format!(": {}", fact.detail),
    };
    let message = match effect.measure {
        Measure::Transit if own == service => {
            let [caller, _] = effect.link("");
            format!("calls from {caller} to {service} spend {new} ms on the way instead of {old}")
        }
        Measure::Transit => format!("calls from {service} to {own} spend {new} ms on the way instead of {old}"),
        Measure::Time if own != service => format!("{service} takes {new} ms instead of {old} for {span} of {own}"),
        Measure::Time | Measure::Own => {
            let [before, after] = effect.durations.map(number);
            let mut message = format!("{service} takes {after} ms instead of {before} for {operation}");
            if effect.measure == Measure::Time && span != operation {
                message += &format!(" ({new} ms in {span})");
            }
            return (message, Some(effect.durations));
        }
        Measure::Error => match lead.other.filter(|peer| *peer != own) {
            Some(peer) => format!("calls from {own} to {peer} fail in {shares}{reason}"),
            None => format!("{service} fails in {shares} for {operation}{reason}"),
        },
        Measure::Calls => {
            let [before, after] = effect.durations.map(number);
            let (span, calls) = (effect.span(), if effect.new == 1.0 { "call" } else { "calls" });
            format!(
                "{service} makes {new} {calls} of {span} instead of {old} for {operation}, and takes {after} ms instead of {before}"
            )
        }
        _ => format!(
            "{service} no longer calls {} for {operation}: missing in {shares}",
            effect.span()
        ),
    };
    (message, None)
}

fn symptom(effect: &Effect<'_>, rules: &Rules<'_>) -> Symptom {
    let operation = effect.difference.table.operation;
    Symptom {
        service: operation.service.clone(),
        message: format!(
            "{} {}: {}",
            operation.service,
            short(&operation.name),
            effect.words(None, rules, "")
        ),
    }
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

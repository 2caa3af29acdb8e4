//! Tests of the incidents behind alerts, polled as by Prometheus. `ROUNDS=12` makes the healthy traffic last a day.

use std::collections::BTreeSet;

use comparison::changes::{Cause, Changes, Watch};
use model::SpanTable;
use traffic::incidents::named;
use traffic::rollout::{BASELINE_NANOS, Rollout};

use crate::fixture::{NOW, SECOND, Tables, each_second, table};
use crate::ground_truth::rounds;

/// The open incidents after each poll. `spans` are those that have arrived by a second.
fn polled<'a>(
    seconds: impl Iterator<Item = u64>,
    spans: impl Fn(u64) -> Vec<&'a SpanTable>,
) -> Vec<(u64, Vec<String>)> {
    let mut watch = Watch::default();
    let poll = |at: u64| {
        let (now, tables) = (NOW + at * SECOND, &spans(at));
        let answer = Tables {
            tables,
            is_large: false,
        }
        .changes(&watch.question(now));
        watch.update(&answer, now);
        (
            at,
            Vec::from_iter(
                watch
                    .open_incidents()
                    .iter()
                    .map(|incident| format!("{incident:?}").replace("misses: 1", "misses: 0")),
            ),
        )
    };
    seconds.map(poll).collect()
}

fn minutes(count: u64, lines: impl Fn(u64) -> String) -> Vec<SpanTable> {
    (0..count)
        .map(|minute| each_second(minute * 60..(minute + 1) * 60, &lines))
        .collect()
}

#[test]
fn an_incident_of_two_hours_is_open_once_and_ends() {
    let incident = 1_200..8_400;
    let spans = minutes(190, |at| {
        format!(
            "1 0 web server Buy 0 {}",
            at % 7 + if incident.contains(&at) { 500 + at / 10 } else { 10 }
        )
    });
    let polls = polled((600..11_400).step_by(30), |_| spans.iter().collect());
    let open = Vec::from_iter(polls.iter().filter(|(_, open)| !open.is_empty()));
    let [first, last] = [open[0].0, open[open.len() - 1].0];
    assert!(
        first <= incident.start + 90 && (incident.end..incident.end + 90).contains(&last),
        "{first} {last}"
    );
    assert_eq!(open.len() as u64, (last - first) / 30 + 1);
    assert_eq!(
        BTreeSet::from_iter(open.iter().map(|(_, open)| open)).len(),
        1,
        "the labels stay"
    );
}

#[test]
fn a_silence_is_open_until_requests_return() {
    let mut spans = minutes(130, |_| "1 0 web server Buy 0 5".to_owned());
    spans.drain(20..120);
    let polls = polled((600..7_800).step_by(30), |_| spans.iter().collect());
    let open = Vec::from_iter(polls.iter().filter(|(_, open)| open.len() == 1).map(|(at, _)| *at));
    assert!(
        open[0] <= 1_200 + 120 && (7_200..7_320).contains(&open[open.len() - 1]),
        "{open:?}"
    );
    assert_eq!(open.len() as u64, (open[open.len() - 1] - open[0]) / 30 + 1);
}

#[test]
fn a_brief_fault_and_spans_that_are_always_late_open_nothing() {
    let brief = minutes(30, |at| {
        format!(
            "1 0 web server Buy 0 {}",
            if (1_200..1_230).contains(&at) { 900 } else { 10 }
        )
    });
    let late = Vec::from_iter(
        (0..180).map(|part| each_second(part * 10..(part + 1) * 10, |_| "1 0 web server Buy 0 5".to_owned())),
    );
    let seconds = || (600..1_800).step_by(30);
    let mut polls = polled(seconds(), |_| brief.iter().collect());
    polls.extend(polled(seconds(), |at| {
        late[..(at as usize - 120) / 10].iter().collect()
    }));
    assert!(polls.iter().all(|(_, open)| open.is_empty()), "{polls:?}");
}

#[test]
fn incidents_and_their_messages_are_bounded() {
    let (mut watch, mut answer) = (Watch::default(), Changes::default());
    for number in 0..30 {
        let mut cause = Cause::default();
        (cause.service, cause.message) = (number.to_string(), "é".repeat(400));
        (cause.since, cause.confidence, cause.requests.new) = (NOW / SECOND, 1.0, [99, 99]);
        answer.causes.push(cause);
    }
    (0..2).for_each(|_| watch.update(&answer, NOW + 90 * SECOND));
    let lengths = watch
        .open_incidents()
        .into_iter()
        .map(|incident| incident.message.len());
    assert_eq!(Vec::from_iter(lengths), [500; 10]);
}

/// Every 20 minutes all pods are new ones, and half way through one service restarts or is released.
#[test]
fn healthy_traffic_with_a_daily_curve_restarts_and_releases_opens_nothing() {
    let length = 2 * BASELINE_NANOS;
    let part = |part: u64| {
        let mut scenario = named(["catalog=restart", "catalog=release", "storefront=none"][part as usize % 3]).unwrap();
        scenario.requests_per_second = 1.2 - (part as f64 / 72.0 * std::f64::consts::TAU).cos();
        let mut rollout = Rollout::new(scenario, part, None);
        let visits = rollout.visits(0..length);
        let templates = rollout.record(&visits, NOW + part * length);
        table(templates.batches(0, templates.base_in_the_past(0, 0).unwrap()))
    };
    let spans = Vec::from_iter((0..6 * rounds()).map(part));
    let polls = polled((600..spans.len() as u64 * length / SECOND).step_by(30), |at| {
        let newest = (at * SECOND / length) as usize;
        spans[newest.saturating_sub(5)..=newest].iter().collect()
    });
    let open = Vec::from_iter(polls.iter().filter(|(_, open)| !open.is_empty()));
    assert!(open.is_empty(), "{open:?}");
}

//! Tests of the findings behind incident records: pending changes, impact, and detection after other faults and on unfinished time.

use std::ops::Range;

use comparison::changes::{Harm, Incident, Watch};
use comparison::rollout::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;

use crate::fixture::{NOW, SECOND, Tables, each_second, question, table, trace_at};

const ONSET: u64 = 1_800;
const START: u64 = NOW / SECOND;

/// The watch after each run. A run sees only the traces that have ended by its time.
fn runs(seconds: Range<u64>, lines: impl Fn(u64) -> String) -> Vec<Watch> {
    let end_of = |at: u64| {
        let millis = |line: &str| line.split_whitespace().nth(6)?.parse::<u64>().ok();
        at + lines(at).lines().filter_map(millis).max().unwrap_or(0) / 1_000
    };
    let ended_in = |ends: Range<u64>| {
        let starts = (0..ends.end).filter(|at| ends.contains(&end_of(*at)));
        table(starts.flat_map(|at| Vec::from_iter(trace_at(u128::from(at) + 1, at, &lines(at)))))
    };
    let mut arrived: Vec<SpanTable> = Vec::new();
    let mut watches: Vec<Watch> = Vec::new();
    let mut previous = 0;
    for at in seconds.step_by(30) {
        arrived.push(ended_in(previous..at));
        previous = at;
        let store = Tables {
            tables: &Vec::from_iter(&arrived),
            is_large: false,
        };
        let watch = watches.last().cloned().unwrap_or_default();
        let run = watch.advance(&store, &store, NOW + at * SECOND).now_or_never();
        watches.push(run.unwrap().unwrap().watch);
    }
    watches
}

/// Each incident that was open, as it was last seen.
fn incidents(watches: &[Watch]) -> Vec<Incident> {
    let mut all: Vec<Incident> = Vec::new();
    for incident in watches.iter().flat_map(Watch::incidents) {
        all.retain(|known| known.cause.since != incident.cause.since);
        all.push(incident.clone());
    }
    all.sort_by_key(|incident| incident.cause.since);
    all
}

fn buy(fails: bool) -> String {
    format!("1 0 web server Buy 0 10 {}", if fails { "broken" } else { "" })
}

#[test]
fn a_young_outage_is_pending_and_no_all_clear() {
    // After 90 seconds the counts call it serious, and its traces still brief.
    let lines = |at| buy(at >= ONSET + 26);
    let watches = runs(ONSET..ONSET + 200, lines);
    let states = watches
        .iter()
        .map(|watch| [watch.pending().len(), watch.open_incidents().len()]);
    let mut states = Vec::from_iter(states);
    states.dedup();
    assert_eq!(states, [[0, 0], [1, 0], [0, 1]]);

    let store = Tables {
        tables: &[&each_second(0..ONSET + 60, lines)],
        is_large: false,
    };
    let asked = question(None, ONSET + 60);
    let answer = asked.answer(&store, &Thresholds::default(), &watches[2]).now_or_never();
    let answer = serde_json::to_value(answer.unwrap().unwrap()).unwrap();
    assert_eq!(answer["result"]["verdict"], "inconclusive", "{answer}");
    assert_eq!(answer["pending"][0]["service"], "web");
}

#[test]
fn the_impact_has_the_affected_requests_and_no_healthy_time() {
    for outage in [ONSET + 25..ONSET + 290, ONSET + 58..ONSET + 250, ONSET..ONSET + 300] {
        let watches = runs(ONSET..ONSET + 900, |at| buy(outage.contains(&at)));
        let [incident] = &incidents(&watches)[..] else {
            panic!("{outage:?}")
        };
        assert_eq!(incident.measured.time, START + outage.start..START + outage.end);
        let [web] = &incident.measured.services[..] else {
            panic!("{incident:?}")
        };
        let seconds = outage.end - outage.start;
        assert_eq!([web.count.requests, web.count.affected], [seconds; 2]);
        assert_eq!((web.harm, web.is_estimate), (Harm::Failure, false));
    }
}

#[test]
fn an_incident_has_the_rollout_and_the_rollback() {
    let watches = runs(ONSET..ONSET + 900, |at| match (ONSET..ONSET + 300).contains(&at) {
        true => buy(true).replace("web", "web/2"),
        false => buy(false).replace("web", "web/1"),
    });
    let rollouts = incidents(&watches).remove(0).rollouts;
    let releases = Vec::from_iter(rollouts.iter().map(|one| (&*one.release, one.time - START)));
    assert_eq!(releases, [("2", ONSET), ("1", ONSET + 300)]);
}

#[test]
fn a_small_fault_is_found_after_a_total_outage_of_the_same_service() {
    let later = ONSET + 1_200;
    let watches = runs(ONSET..later + 360, |at| match at {
        ..ONSET => buy(false),
        _ if at < ONSET + 600 => buy(true),
        _ => buy(at >= later && at % 5 == 0).replace("broken", "timeout"),
    });
    let found = incidents(&watches);
    let messages = Vec::from_iter(found.iter().map(|incident| &*incident.cause.message));
    assert_eq!(
        messages,
        [
            "web fails in 100 % of requests instead of 0 % for Buy: broken",
            "web fails in 20 % of requests instead of 0 % for Buy: timeout"
        ]
    );
}

#[test]
fn one_short_pause_does_not_hide_a_dead_consumer() {
    let watches = runs(ONSET..ONSET + 390, |at| {
        let is_stopped = (1_200..1_320).contains(&at) || at >= ONSET;
        buy(false) + if is_stopped { "" } else { "\n2 0 mail consumer run 0 10" }
    });
    let services = Vec::from_iter(incidents(&watches).into_iter().map(|incident| incident.cause.service));
    assert_eq!(services, ["mail"]);
}

#[test]
fn jobs_of_five_minutes_are_no_drop_in_traffic() {
    let watches = runs(ONSET..ONSET + 600, |at| match at % 2 {
        0 => buy(false),
        _ => "1 0 jobs consumer export 0 300000".to_owned(),
    });
    assert!(watches.iter().all(|watch| watch.pending().is_empty()));
    assert_eq!(incidents(&watches), []);
}

#[test]
fn quick_failures_among_long_jobs_are_no_rise_in_errors() {
    let watches = runs(ONSET..ONSET + 600, |at| match at % 10 {
        0 => "1 0 jobs consumer export 0 10 invalid".to_owned(),
        _ => "1 0 jobs consumer export 0 300000".to_owned(),
    });
    assert!(watches.iter().all(|watch| watch.pending().is_empty()));
    assert_eq!(incidents(&watches), []);
}

#[test]
fn a_silence_of_busy_and_quiet_services_is_one_incident_without_a_root_cause() {
    let watches = runs(ONSET..ONSET + 1_500, |at| {
        let services = [("web", 1), ("mail", 10), ("admin", 20)].into_iter().zip(1..);
        let sending = services.filter(|((_, every), _)| at < ONSET && at % every == 0);
        Vec::from_iter(sending.map(|((name, _), id)| format!("{id} 0 {name} server Get 0 10"))).join("\n")
    });
    let [incident] = &incidents(&watches)[..] else {
        panic!("{:?}", incidents(&watches))
    };
    assert!(incident.cause.is_unattributed, "{incident:?}");
}

//! Tests of the findings behind incident records: pending changes, impact, and detection after other faults and on unfinished time.

use std::ops::Range;

use comparison::differences::Thresholds;
use futures::FutureExt as _;
use model::SpanTable;
use root_causes::{Cause, Harm, Incident, RequestCount, Watch};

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

/// A number below `end` that is spread evenly over the seconds.
fn spread(at: u64, end: u64) -> u64 {
    (at * 40_503 % 65_536) * end / 65_536
}

fn only_incident(watches: &[Watch]) -> Incident {
    let mut all = incidents(watches);
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

fn impact_of(incident: &Incident) -> RequestCount {
    incident.measured.counted().map(|service| service.count).sum()
}

#[test]
fn a_lock_after_a_harmless_drift_is_an_incident_from_its_first_request_to_its_last() {
    let lock = ONSET + 630..ONSET + 930;
    for (drift, drifted, locked_percent) in [
        (ONSET, 25, 66),
        (ONSET, 44, 66),
        (ONSET, 25, 20),
        (ONSET, 44, 20),
        (ONSET + 480, 44, 66),
    ] {
        let is_locked = |at: u64| lock.contains(&at) && (at - lock.start) * 37 % 100 < locked_percent;
        let lines = |at: u64| {
            let usual = if at < drift { 6 } else { drifted };
            let millis = usual * (30 + spread(at, 150)) / 100 + if is_locked(at) { 900 } else { 0 };
            format!("1 0 web server Buy 0 {millis}")
        };
        // Detection sees the drift alone first, or both at once.
        for first_run in [ONSET, lock.end - 30] {
            let watches = runs(first_run..lock.end + 600, lines);
            let case = format!("{drifted} ms since {drift}, {locked_percent} %, from {first_run}");
            let found = incidents(&watches);
            let Some(incident) = found.last() else { panic!("{case}") };
            let locked = lock.clone().filter(|at| is_locked(*at)).count() as u64;
            assert_eq!(incident.measured.time.start, START + lock.start, "{case}: {found:?}");
            let Cause {
                since, new, requests, ..
            } = &incident.cause;
            let [affected, all] = requests.new;
            assert!(
                since.abs_diff(START + lock.start) <= 60 && *new > 900.0,
                "{case}: {found:?}"
            );
            assert!(
                100 * affected as u64 / all as u64 > locked_percent - 6,
                "{case}: {found:?}"
            );
            assert_eq!(
                (impact_of(incident).affected, incident.is_open),
                (locked, false),
                "{case}"
            );
        }
    }
}

#[test]
fn a_severe_first_stage_stays_the_onset() {
    let watches = runs(ONSET + 400..ONSET + 430, |at| {
        let millis = [(ONSET + 180, 3_000), (ONSET, 300), (0, 6)];
        let (_, millis) = millis.into_iter().find(|(since, _)| at >= *since).unwrap();
        format!("1 0 web server Buy 0 {millis}")
    });
    assert_eq!(only_incident(&watches).measured.time.start, START + ONSET);
}

#[test]
fn a_latency_incident_has_its_latency_in_the_chart() {
    let watches = runs(ONSET..ONSET + 300, |at| {
        format!("1 0 web server Buy 0 {}", if at < ONSET { 10 } else { 900 })
    });
    let means = only_incident(&watches).chart.coarsened(20).mean_millis();
    let [Some(first), .., Some(last)] = means[..] else {
        panic!("{means:?}")
    };
    assert!(
        (first / 10.0 - 1.0).abs() < 0.03 && (last / 900.0 - 1.0).abs() < 0.03,
        "{means:?}"
    );
}

/// Each service calls the next, and the last one calls `cart`, which refuses calls from `ONSET` on.
fn through(at: u64, route: &str, services: &[&str]) -> String {
    let failed = if at >= ONSET { "!" } else { "" };
    let mut lines = String::new();
    for (depth, service) in services.iter().enumerate() {
        let (id, callee) = (2 * depth + 1, services.get(depth + 1).unwrap_or(&"cart"));
        let (name, end) = (if depth == 0 { route } else { "Get" }, 20 - 2 * depth);
        let error = if at >= ONSET && *callee == "cart" {
            "refused"
        } else {
            failed
        };
        lines += &format!("{id} {} {service} server {name} 0 {end} {failed}\n", id - 1);
        lines += &format!(
            "{} {id} {service} client Get 0 {end} server.address={callee} {error}\n",
            id + 1
        );
    }
    if at < ONSET {
        lines += &format!("99 {} cart server Get 1 9", 2 * services.len());
    }
    lines
}

#[test]
fn a_request_counts_once_if_a_dead_service_is_called_at_two_levels() {
    for direct_route in ["Cart", "Buy"] {
        let watches = runs(ONSET..ONSET + 301, |at| match at % 2 {
            0 => through(at, direct_route, &["web"]),
            _ => through(at, "Buy", &["web", "order"]),
        });
        let incident = only_incident(&watches);
        assert_eq!(impact_of(&incident).affected, 300, "{incident:?}");
        assert_eq!(incident.chart.affected.iter().sum::<u64>(), 300);
        assert!((incident.present_impact().per_second - 1.0).abs() < 0.05);
        let services = incident.measured.services.iter();
        let own = Vec::from_iter(services.map(|one| (&*one.service, one.count.affected)));
        assert_eq!(own, [("order", 150), ("web", 300)]);
    }
}

/// Of ten traces, the first `shared` go through `web` and `order`, and the next `direct` only through `order`. The rest are of `web`.
fn overlapping(at: u64, shared: u64, direct: u64) -> String {
    match at % 10 {
        tenth if tenth < shared => through(at, "Buy", &["web", "order"]),
        tenth if tenth < shared + direct => through(at, "Get", &["order"]),
        _ => through(at, "Buy", &["web"]),
    }
}

fn assert_about(incident: &Incident, affected: u64) {
    assert!(
        impact_of(incident).affected.abs_diff(affected) <= affected / 50,
        "{:?}",
        incident.measured
    );
    assert!(incident.measured.counted().any(|service| service.is_estimate));
    assert!((incident.present_impact().per_second - 1.0).abs() < 0.05);
}

#[test]
fn a_request_counts_once_if_callers_of_a_dead_service_share_some_traces() {
    for (shared, direct) in [(2, 3), (3, 2)] {
        let incident = only_incident(&runs(ONSET..ONSET + 301, |at| overlapping(at, shared, direct)));
        assert_about(&incident, 300);
        let order = &incident.measured.services[0];
        assert_eq!(
            (&*order.service, order.count.affected, order.is_estimate),
            ("order", 150, false)
        );
    }
}

#[test]
fn a_request_counts_once_if_an_operation_that_shares_some_traces_fails_later() {
    // `List` fails five minutes after the other operations. Half of its requests come from `web`.
    let watches = runs(ONSET..ONSET + 601, |at| {
        let list = if at < ONSET + 300 { 0 } else { at };
        match at % 10 {
            0..2 => through(list, "Buy", &["web", "order"]).replace("order server Get", "order server List"),
            2..4 => through(list, "List", &["order"]),
            4..6 => through(at, "Get", &["order"]),
            _ => through(at, "Buy", &["web"]),
        }
    });
    assert_about(&only_incident(&watches), 300 * 6 / 10 + 300);
}

#[test]
fn a_pending_change_is_named_after_the_callee() {
    let called = |at: u64, millis: u64, error: &str| {
        let (millis, error) = if at < ONSET { (9, "") } else { (millis, error) };
        let is_alive = error != "refused";
        format!(
            "1 0 api server Buy 0 {millis} {error}\n2 1 api client Get 0 {millis} server.address=pay {error}\n{}",
            if is_alive {
                format!("3 2 pay server Get 0 {millis} {error}")
            } else {
                String::new()
            }
        )
    };
    for (millis, error, title) in [
        (9, "broken", "Errors in pay"),
        (9, "refused", "Failed calls to pay"),
        (900, "", "High latency in pay"),
    ] {
        let watches = runs(ONSET + 30..ONSET + 31, |at| called(at, millis, error));
        let titles = Vec::from_iter(watches[0].pending().iter().map(|change| &*change.cause.title));
        assert_eq!(titles, [title]);
    }
    let watches = runs(ONSET + 30..ONSET + 31, |at| {
        format!("{}\n2 1 web client Get 0 9 server.address=pay", buy(at >= ONSET))
    });
    assert_eq!(watches[0].pending()[0].cause.title, "Errors in web");
}

#[test]
fn the_incident_of_a_rare_endpoint_ends_once() {
    let lines = |at: u64| match at % 28 {
        0 => buy((ONSET..ONSET + 420).contains(&at)).replace("Buy", "Invoice"),
        _ => buy(false),
    };
    let watches = runs(ONSET..ONSET + 810, lines);
    // Without a run between the recovery and the end.
    let spans = each_second(0..ONSET + 780, lines);
    let store = Tables {
        tables: &[&spans],
        is_large: false,
    };
    let run = watches[14]
        .clone()
        .advance(&store, &store, NOW + (ONSET + 780) * SECOND);
    let after_pause = run.now_or_never().unwrap().unwrap().watch;
    let open = [&watches[14], &watches[26], &after_pause].map(|watch| watch.open_incidents().len());
    assert_eq!(open, [1, 0, 0]);
}

#[test]
fn a_withdrawn_canary_is_among_the_rollouts_with_its_second() {
    let watches = runs(ONSET..ONSET + 200, |at| match (615..930).contains(&at) && at % 2 == 1 {
        true => buy(false).replace("web", "web/2"),
        false => buy(at >= ONSET).replace("web", "web/1"),
    });
    let rollouts = only_incident(&watches).rollouts;
    let found = Vec::from_iter(
        rollouts
            .iter()
            .map(|one| (&*one.release, &*one.withdrawn, one.time - START)),
    );
    assert_eq!(found, [("2", "", 615), ("1", "2", 929)]);
}

#[test]
fn quick_retries_are_an_effect_with_their_load() {
    let watches = runs(ONSET..ONSET + 300, |at| {
        let attempt = |id: u64, times: &str, error: &str| {
            format!(
                "\n{id} 1 web client GET {times} {error}\n{} {id} pay server Get {times} {error}",
                id + 1
            )
        };
        let failed = if at < ONSET {
            String::new()
        } else {
            attempt(2, "0 1", "busy")
        };
        format!("1 0 web server Buy 0 40{failed}{}", attempt(4, "2 38", ""))
    });
    let effects = only_incident(&watches).cause.effects;
    assert_eq!(
        Vec::from_iter(
            effects
                .iter()
                .map(|effect| &*effect.message)
                .filter(|text| text.contains("retries"))
        ),
        ["web Buy: retries GET to pay, 2 calls instead of 1; that is 2 times as many calls in all"]
    );
}

#[test]
fn a_message_from_counts_quotes_the_counted_shares() {
    let spans = each_second(0..ONSET + 600, |at| match at % 20 {
        0 => buy(at >= ONSET + 30),
        _ => String::new(),
    });
    let tables = [&[&spans][..], &[]];
    let [store, no_traces] = tables.map(|tables| Tables {
        tables,
        is_large: false,
    });
    let run = Watch::default().advance(&store, &no_traces, NOW + (ONSET + 600) * SECOND);
    let incident = only_incident(&[run.now_or_never().unwrap().unwrap().watch]);
    assert_eq!(
        incident.cause.message,
        "web fails in 100 % of requests instead of 0 % for Buy"
    );
}

#[test]
fn the_impact_is_whole_for_names_with_ids() {
    let lines = |at: u64| buy(at >= ONSET + 20).replace("Buy", &format!("/users/{at}"));
    let incident = only_incident(&runs(ONSET + 240..ONSET + 241, lines));
    assert_eq!(impact_of(&incident).affected, 220);
}

#[test]
fn the_filter_of_a_service_without_a_name_finds_no_other() {
    let lines = |at: u64| match at % 2 {
        0 => buy(at >= ONSET).replace("web", "/1"),
        _ => buy(at % 4 == 1),
    };
    let incident = only_incident(&runs(ONSET + 240..ONSET + 241, lines));
    let filter = &incident.measured.services[0].filter;
    assert_eq!(
        crate::filters::count(&each_second(ONSET..ONSET + 240, lines), filter),
        120
    );
}

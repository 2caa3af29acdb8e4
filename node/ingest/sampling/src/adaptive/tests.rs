//! Tests of the controller against models of SDKs that fetch their strategy once a minute.

use twox_hash::XxHash3_128;

use super::*;

const START: u64 = 1_800_000_000 * SECOND;
const TARGET: f64 = 2.0;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Sdk {
    /// Go's.
    Stating,
    /// Java's.
    SilentByIds,
    SilentAtRandom,
    /// Fetches strategies, but names its spans only after it has sampled them.
    Ignoring,
}

/// The traces of one second.
#[derive(Clone, Copy)]
struct Second {
    sent: f64,
    weighted: f64,
    is_estimated: bool,
}

/// Runs half an hour. `traffic` gives the requests of each second.
fn run(sdk: Sdk, traffic: impl Fn(u64) -> u64) -> Vec<Second> {
    let mut service = Service::default();
    let mut fetched = 1.0;
    let mut seconds = Vec::<Second>::new();
    let mut ids = Vec::new();
    for second in 0..1_800 {
        let now = START + second * SECOND;
        let mut operation = service.operations.remove("GET").unwrap_or_default();
        if second % 60 == 37 && sdk != Sdk::Ignoring {
            fetched = operation.rate;
        }
        let mut sent = 0.0;
        let mut weighted = 0.0;
        for request in 0..traffic(second) {
            let id = XxHash3_128::oneshot(&(second << 32 | request).to_le_bytes());
            let chosen = if sdk == Sdk::SilentAtRandom { id >> 64 } else { id };
            if (chosen as i64).unsigned_abs() as f64 >= fetched * i64::MAX as f64 {
                continue;
            }
            let trace = TraceId(id.to_be_bytes());
            let assumed = operation.assumed.at(now);
            sent += 1.0;
            weighted += match sdk {
                Sdk::Stating => 1.0 / fetched,
                _ if ratio_position(&trace) < assumed => 1.0 / assumed,
                _ => 1.0,
            };
            ids.extend((sdk != Sdk::Stating).then_some(trace));
        }
        let is_estimated = service.estimated.is_some_and(|(_, until)| until > now);
        seconds.push(Second {
            sent,
            weighted,
            is_estimated,
        });
        if second % 10 == 0 && second >= 20 {
            let interval = |start: u64| {
                let during = &seconds[start as usize..start as usize + 10];
                let stored = during.iter().map(|one| one.sent).sum();
                Interval {
                    start_unix_nanos: START + start * SECOND,
                    stored,
                    arrived: stored,
                    weighted: during.iter().map(|one| one.weighted).sum(),
                }
            };
            let intervals = Vec::from_iter((second.saturating_sub(130)..second - 10).step_by(10).map(interval));
            operation.adjust(Goal::TracesPerSecond(TARGET), &intervals, true, now);
            if operation.needs_ids(&intervals) {
                operation.assume(&Vec::from_iter(ids.iter().rev().take(64).copied()), now);
            }
        }
        service.operations.insert("GET".to_owned(), operation);
        service.finish(now);
    }
    seconds
}

fn mean(seconds: &[Second], of: fn(&Second) -> f64) -> f64 {
    seconds.iter().map(of).sum::<f64>() / seconds.len() as f64
}

#[test]
fn every_sdk_that_follows_its_strategy_converges_and_follows_the_traffic() {
    for sdk in [Sdk::Stating, Sdk::SilentByIds, Sdk::SilentAtRandom] {
        for (first, later) in [(200, 200), (50, 500), (400, 40), (5, 20)] {
            let seconds = run(sdk, |second| if second < 900 { first } else { later });
            for (settled, traffic) in [(&seconds[300..900], first), (&seconds[1_400..], later)] {
                let case = format!("{sdk:?}, {first} then {later}");
                let sent = mean(settled, |one| one.sent) / TARGET;
                assert!((0.7..1.4).contains(&sent), "{case}: {sent}");
                let counted = mean(settled, |one| one.weighted) / traffic as f64;
                assert!(
                    sdk == Sdk::SilentAtRandom || (0.85..1.15).contains(&counted),
                    "{case}: {counted}"
                );
                assert!(
                    settled.iter().all(|one| one.is_estimated == (sdk != Sdk::Stating)),
                    "{case}"
                );
            }
        }
    }
}

#[test]
fn the_counts_of_a_sender_that_ignores_its_strategy_stay_exact_through_an_outage() {
    let seconds = run(
        Sdk::Ignoring,
        |second| if (600..900).contains(&second) { 2 } else { 200 },
    );
    assert!(seconds.iter().all(|one| one.weighted == one.sent));
    assert!(
        !seconds[..600]
            .iter()
            .chain(&seconds[1_500..])
            .any(|one| one.is_estimated)
    );
}

#[test]
fn a_rare_operation_is_sent_in_full() {
    for sdk in [Sdk::Stating, Sdk::SilentByIds] {
        let seconds = run(sdk, |second| second % 3);
        assert_eq!(mean(&seconds, |one| one.sent), 1.0);
        assert!(!seconds.iter().any(|one| one.is_estimated));
    }
}

#[test]
fn a_service_is_served_only_its_own_strategies() {
    let list = "[{service: a, traces_per_second: 1}, {service: a, operation: pay, percent: 100}, {service: b, operation: ping, percent: 0}]";
    let settings = settings::parse(&format!("limits: {{defaults: {{sampling_strategies: {list}}}}}")).unwrap();
    let busy = Operation {
        rate: 0.02,
        ..Operation::default()
    };
    let state = Service {
        operations: ["list", "pay"].map(|name| (name.to_owned(), busy.clone())).into(),
        estimated: None,
    };
    let served = |service| {
        let served = ServedProbabilities::of(&settings.limits.defaults.sampling_strategies, service, Some(&state));
        served.map(|served| format!("{:?} {:?}", served.operations, served.others))
    };
    assert_eq!(served("a").unwrap(), r#"{"list": 0.02, "pay": 1.0} Some(1.0)"#);
    assert_eq!(served("b").unwrap(), r#"{"ping": 0.0} None"#);
    assert_eq!(served("c"), None);
}

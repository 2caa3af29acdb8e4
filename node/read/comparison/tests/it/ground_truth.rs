//! Accuracy of verdicts: injected regressions are identified, and harmless rollouts do not fail. `ROUNDS=100` and
//! `--nocapture` print the table in the manual.
//!
//! Recording every trace of every round would take hours. So traces of each entry point and fault are recorded once, as
//! OTLP, and reduced to facts as on a node. A round generates the visits of `vivace load --rollout`, picks one of those
//! traces at random for each, and scales its times by the slowness of the visit.

use std::collections::HashMap;
use std::ops::Range;

use comparison::answer::{Answer, ComparisonVerdict, Finding, Kind};
use comparison::differences::Thresholds;
use comparison::facts::{Request, Requests};
use comparison::pods::Pod;
use comparison::scan::{NEW, OLD, Scan};
use query::source::TimeRange;
use rollouts::verdict::{Checkpoint, MINUTES, judge};
use traffic::rollout::{BASELINE_NANOS, Entry, Rollout, Visit};
use traffic::scenarios::{Fault, HARMLESS, PLANTED, Scenario};

use crate::fixture::{NOW, SECOND, collect, pod, table};

/// For each of [`PLANTED`]: the kind and a message fragment of the finding that identifies it.
const CAUSES: [(Kind, &str); 20] = [
    (Kind::Calls, "calls of SELECT prices instead of 1"),
    (Kind::Calls, "GetProduct: 1 call of SELECT products"),
    (Kind::Calls, "PlaceOrder: 37 calls of SELECT prices"),
    (Kind::Calls, "PlaceOrder: retries Charge"),
    (Kind::Calls, "PlaceOrder: 2 calls of send orders"),
    (Kind::Calls, "PlaceOrder: 1 call of POST /v1/fraud"),
    (Kind::Time, "INSERT orders"),
    (Kind::Time, "POST /v1/quotes"),
    (Kind::Time, "SELECT orders"),
    (Kind::Errors, "process orders: fails"),
    (Kind::Errors, "GET /cart: fails"),
    (Kind::Errors, "GET /account/orders: fails"),
    (Kind::Errors, "POST /checkout: fails"),
    (Kind::Errors, "upstream timed out after #"),
    (Kind::Time, "GET /v1/products"),
    (Kind::Time, "render"),
    (Kind::Time, "in its own code"),
    (Kind::Calls, "4 calls one after the other instead of 2"),
    (Kind::Time, "render"),
    (Kind::Time, ""),
];

pub(crate) fn rounds() -> u64 {
    std::env::var("ROUNDS").map_or(1, |rounds| rounds.parse().unwrap())
}

type Population = (&'static str, Entry, Option<Fault>);

#[derive(Default)]
struct Pool {
    requests: Requests,
    /// By trace: its part of `requests`.
    traces: HashMap<Population, Vec<Range<usize>>>,
}

impl Pool {
    fn draw(&mut self, rollout: &Rollout, service: &'static str, visit: &Visit) -> Range<usize> {
        let traces = self
            .traces
            .entry((service, visit.entry, visit.fault))
            .or_insert_with(|| {
                // Every fault uses the same seeds, so that two populations differ only in the fault.
                let seeds = 0..(100 * rounds()).min(2_000);
                let visits: Vec<_> = seeds
                    .map(|seed| Visit {
                        at_nanos: 0,
                        pod: 0,
                        slowness: 1.0,
                        seed,
                        ..*visit
                    })
                    .collect();
                let like = Pod {
                    environment: "production".to_owned(),
                    namespace: "shop".to_owned(),
                    ..pod(service)
                };
                let spans = table(rollout.record(&visits, NOW).batches(0, NOW));
                let found = collect(&Scan::of_service(like, TimeRange::ALWAYS), [&spans], usize::MAX).requests;
                let mut end = self.requests.rows.len();
                self.requests.append(&found, |_| true);
                let traces = found
                    .rows
                    .chunk_by(|one, next| one.trace == next.trace)
                    .map(|requests| {
                        end += requests.len();
                        end - requests.len()..end
                    });
                traces.collect()
            });
        traces[visit.seed as usize % traces.len()].clone()
    }

    /// Simulates one rollout and returns its verdict at `minutes_max`, or the first verdict for which `is_last` holds.
    fn simulate(
        &mut self,
        scenario: Scenario,
        seed: u64,
        minutes_max: u64,
        is_last: impl Fn(&Answer) -> bool,
    ) -> Answer {
        let mut rollout = Rollout::new(scenario, seed, None);
        let (mut round, mut answer) = (Requests::default(), Answer::default());
        // A single round, as in an ordinary test run, has only two minutes of baseline, because generating it takes
        // most of the time.
        let mut from = if rounds() == 1 {
            BASELINE_NANOS - 120 * SECOND
        } else {
            0
        };
        for minutes in MINUTES.into_iter().take_while(|minutes| *minutes <= minutes_max) {
            let to = BASELINE_NANOS + minutes * 60 * SECOND;
            for visit in rollout.visits(std::mem::replace(&mut from, to)..to) {
                for at in self.draw(&rollout, scenario.service(), &visit) {
                    let (request, begin) = (&self.requests.rows[at], round.values.len());
                    for &(fact, value) in self.requests.values_of(request) {
                        let is_time = self.requests.facts[fact].measure().is_time();
                        round
                            .values
                            .push((fact, if is_time { value * visit.slowness as f32 } else { value }));
                    }
                    round.rows.push(Request {
                        start_unix_nanos: visit.at_nanos,
                        pod: visit.pod as u64,
                        stratum: if visit.is_new() { NEW } else { OLD },
                        values: begin..round.values.len(),
                        ..*request
                    });
                }
            }
            (round.facts, round.operations) = (self.requests.facts.clone(), self.requests.operations.clone());
            let checkpoint = Checkpoint {
                start_unix_nanos: BASELINE_NANOS,
                minutes,
            };
            answer = judge(Answer::default(), &round, checkpoint, &Thresholds::default());
            if is_last(&answer) {
                break;
            }
        }
        answer
    }
}

/// How many of the 20 regressions are identified by minute 3 and by `minutes_max`, averaged over all rounds.
fn mean_identified(pool: &mut Pool, requests_per_second: f64, minutes_max: u64) -> [f64; 2] {
    let mut totals = [0.0; 2];
    for (mut scenario, (kind, words)) in PLANTED.into_iter().zip(CAUSES) {
        scenario.requests_per_second = requests_per_second;
        let is_cause = |finding: &&Finding| {
            finding.kind == kind && finding.message.contains(words) && finding.fails == (scenario.change != "new-call")
        };
        let cause = |answer: &Answer| {
            answer
                .findings
                .iter()
                .find(is_cause)
                .map(|finding| (answer.minutes, finding.message.clone()))
        };
        let answers =
            (0..rounds()).map(|seed| pool.simulate(scenario, seed, minutes_max, |answer| cause(answer).is_some()));
        let causes: Vec<_> = answers.filter_map(|answer| cause(&answer)).collect();
        let counts = [causes.iter().filter(|(minutes, _)| *minutes <= 3).count(), causes.len()];
        println!(
            "{:32} {counts:3?} {}",
            scenario.to_string(),
            causes.first().map_or("", |(_, message)| message)
        );
        totals = [0, 1].map(|at| totals[at] + counts[at] as f64 / rounds() as f64);
    }
    println!(
        "{requests_per_second} requests/s, {} rounds: {totals:.2?} of 20 named by minutes 3 and {minutes_max}\n",
        rounds()
    );
    totals
}

#[test]
fn planted_regressions_are_named() {
    let pool = &mut Pool::default();
    let ([early, late], [quiet, _]) = (mean_identified(pool, 50.0, 10), mean_identified(pool, 5.0, 3));
    assert!(early >= 17.5 && late >= 18.5 && quiet >= 11.0, "{early} {late} {quiet}");
}

#[test]
fn harmless_rollouts_do_not_fail() {
    let (mut pool, mut failed) = (Pool::default(), 0);
    // `SCENARIOS=outage,sampled` runs only some.
    let chosen = std::env::var("SCENARIOS").ok();
    let is_chosen = |one: &Scenario| {
        chosen
            .as_ref()
            .is_none_or(|all| all.split(',').any(|name| name == one.change))
    };
    let scenarios = Vec::from_iter(HARMLESS.into_iter().filter(is_chosen));
    for &scenario in &scenarios {
        let fails = |answer: &Answer| answer.result.verdict == ComparisonVerdict::Fail;
        let result = |seed: u64| {
            let answer = pool.simulate(scenario, seed, 5, fails);
            if fails(&answer) {
                println!("seed {seed}, minute {}: {:?}", answer.minutes, answer.findings[0]);
            }
            answer.result
        };
        let results = Vec::from_iter((0..rounds()).map(result));
        let count = |verdict| results.iter().filter(|result| result.verdict == verdict).count();
        let worst = [ComparisonVerdict::Fail, ComparisonVerdict::Inconclusive]
            .map(|verdict| results.iter().find(|result| result.verdict == verdict));
        let worst = worst.into_iter().flatten().next().map_or("", |result| &result.message);
        println!(
            "{:32} {:3} fail {:3} pass {worst}",
            scenario.to_string(),
            count(ComparisonVerdict::Fail),
            count(ComparisonVerdict::Pass)
        );
        failed += count(ComparisonVerdict::Fail) as u64;
        let has_traffic = scenario.requests_per_second >= 50.0;
        assert!(
            !has_traffic || count(ComparisonVerdict::Pass) * 2 > results.len(),
            "{scenario} does not pass"
        );
    }
    let simulated = rounds() * scenarios.len() as u64;
    println!("{failed} of {simulated} harmless rollouts fail");
    assert!(failed * 100 <= simulated);
}

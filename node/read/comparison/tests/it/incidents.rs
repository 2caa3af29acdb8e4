//! Accuracy of "what changed?": the planted incidents of `vivace load --incident` are named first, and harmless changes
//! have no cause. `ROUNDS=20` and `--nocapture` print the table in the manual.

use comparison::answer::ComparisonVerdict;
use root_causes::Changes;
use traffic::incidents::{HARMLESS, PLANTED};
use traffic::rollout::{BASELINE_NANOS, Rollout};
use traffic::scenarios::Scenario;

use crate::fixture::{NOW, SECOND, changes, question, table};
use crate::ground_truth::rounds;

const ONSET: u64 = BASELINE_NANOS / SECOND;

/// The answers for the incident's first two minutes: with their start, and without.
fn answers(scenario: Scenario, seed: u64) -> [Changes; 2] {
    let mut rollout = Rollout::new(scenario, seed, None);
    // A baseline of 1,500 traces; generating them takes most of the time.
    let from = ONSET.saturating_sub((1_500.0 / scenario.requests_per_second) as u64);
    let visits = rollout.visits(from * SECOND..(ONSET + 120) * SECOND);
    let templates = rollout.record(&visits, NOW);
    let spans = table(templates.batches(0, templates.base_in_the_past(0, 0).unwrap()));
    [Some(ONSET), None].map(|start| changes(&question(start, ONSET + 120), &spans))
}

#[test]
#[ignore = "slow"]
fn planted_incidents_are_named_first() {
    let (mut named, mut wrong) = ([0; 2], 0);
    for scenario in PLANTED {
        for seed in 0..rounds() {
            for (answer, named) in answers(scenario, seed).iter().zip(&mut named) {
                let first = answer.causes.first();
                let is_right = first.is_some_and(|cause| {
                    cause.service == scenario.culprit.unwrap_or(scenario.service())
                        && cause.message.contains(scenario.detail)
                });
                let since = first.map(|cause| cause.since as i64 - (NOW / SECOND + ONSET) as i64);
                if seed == 0 || !is_right {
                    let (name, causes) = (scenario.to_string(), answer.causes.len());
                    println!("{name:28} {is_right:5} {causes} {since:?} {}", answer.result.message);
                }
                *named += u64::from(is_right);
                wrong += u64::from(first.is_some() && !is_right);
                if is_right && scenario.change.ends_with("-pod") {
                    assert!(answer.causes[0].confined_to.contains_key("pod"), "{answer:?}");
                }
            }
        }
    }
    let all = rounds() * PLANTED.len() as u64;
    println!("{named:?} of {all} named first, with a start and without; {wrong} wrong");
    assert!(named.iter().all(|named| named * 20 >= all * 19) && wrong * 100 <= all);
}

#[test]
#[ignore = "slow"]
fn harmless_changes_have_no_cause() {
    let mut alarms = 0;
    for scenario in HARMLESS {
        for answer in (0..rounds()).flat_map(|seed| answers(scenario, seed)) {
            let is_noted =
                scenario.detail.is_empty() || answer.notes.iter().any(|note| note.message.contains(scenario.detail));
            // Too few requests may be left to compare when a service sends no spans.
            let is_quiet =
                answer.result.verdict == ComparisonVerdict::Same || answer.result.message.contains("sends no spans");
            if !is_quiet || !answer.causes.is_empty() || !is_noted {
                println!("{:36} {:?} {:?}", scenario.to_string(), answer.result, answer.notes);
                alarms += 1;
            }
        }
    }
    let all = 2 * rounds() * HARMLESS.len() as u64;
    println!("{alarms} of {all} harmless changes have another verdict than same");
    assert!(alarms * 50 <= all);
}

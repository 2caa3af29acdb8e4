//! Makes one answer of the verdicts on a service's environments. Pure.
//!
//! Invariant: the answer is a pass only if one environment passes, and each other one passes or has too little to judge.

use std::cmp::Reverse;

use comparison::answer::{Answer, ComparisonVerdict, EnvironmentVerdict};

/// `answers` has at least one, and the newest rollout first.
pub(crate) fn decisive(mut answers: Vec<Answer>) -> Answer {
    let rank = |answer: &Answer| match answer.result.verdict {
        ComparisonVerdict::Fail => 0,
        ComparisonVerdict::Pass => 2,
        _ if !answer.is_negligible => 1,
        _ if answer.minutes > 0 => 3,
        _ if !answer.old.is_empty() => 4,
        _ if !answer.new.is_empty() => 5,
        _ => 6,
    };
    answers.sort_by_key(|answer| (rank(answer), Reverse(answer.requests.new)));
    let mut verdicts = Vec::from_iter(answers.iter().map(|answer| EnvironmentVerdict {
        environment: answer.environment.clone(),
        namespace: answer.namespace.clone(),
        old: answer.old.clone(),
        new: answer.new.clone(),
        result: answer.result.clone(),
    }));
    let place = |answer: &Answer| place(&answer.environment, &answer.namespace);
    let unjudged = answers[1..]
        .iter()
        .filter(|other| other.is_negligible && !other.old.is_empty());
    let unjudged = Vec::from_iter(unjudged.map(place));
    let mut answer = answers.swap_remove(0);
    if verdicts.len() > 1 || !answer.environment.is_empty() {
        answer.result.message += &format!("; in {}", place(&answer));
    }
    if answer.result.verdict == ComparisonVerdict::Pass && !unjudged.is_empty() {
        answer.result.message += &format!("; too little traffic for a verdict in {}", unjudged.join(", "));
    }
    answer.others = verdicts.split_off(1);
    answer
}

fn place(environment: &str, namespace: &str) -> String {
    comparison::answer::place(environment, namespace).unwrap_or_else(|| "the pods without an environment".to_owned())
}

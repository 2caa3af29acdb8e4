//! The verdict on a rollout.
//!
//! Verdicts are made only at fixed [`MINUTES`], with significance levels that add up to 1 %. Polling more often
//! therefore does not make more harmless rollouts fail.

use comparison::MINUTE;
use comparison::answer::{Answer, ComparisonVerdict, Finding, Kind, Outcome, Sides, rounded};
use comparison::differences::{OLD_MIN, Rules, Subject, TAIL, TIMED_MIN, Thresholds, differences};
use comparison::facts::{Request, Requests};
use comparison::findings::{findings, short};
use comparison::scan::NEW;
use comparison::shapes;
use comparison::table::{OPERATIONS_MAX, Period, Table, compared_share, request_counts, tables};

use crate::failures::{Check, Excess};

/// The checkpoints, in minutes after the first request to the new pods.
pub const MINUTES: [u64; 8] = [1, 2, 3, 5, 10, 20, 40, 60];
/// A pass needs `PASS_MINUTES` minutes, and `PASS_REQUESTS` new requests in each of the operations that make up
/// `PASS_SHARE` of the old traffic.
pub(crate) const PASS_MINUTES: u64 = 3;
const PASS_REQUESTS: usize = 50;
const PASS_SHARE: f64 = 0.9;

pub(crate) const OLD_PODS_MAY_TOO: &str = "the old pods may do the same now; wait for more of their requests";
pub(crate) const MAY_BE_CHANCE: &str = "that may still be chance; wait for more requests";
pub(crate) const NO_OLD_PODS: &str =
    "no old pod runs beside the new ones to show that the release is the reason; roll back, or name it in ignore";

/// A verdict on a part of the chunks needs this many requests a side, so that it still sees errors in 1 % of them.
const SAMPLED_MIN: usize = 3_000;

/// Whether a verdict from scans with a stride needs more requests from before minute 0, and from the time since.
pub fn needs_more(answer: &Answer, requests_max: usize) -> [bool; 2] {
    let (Sides { old, new }, enough) = (answer.requests, SAMPLED_MIN.min(requests_max / 4));
    let has_failed = answer.result.verdict == ComparisonVerdict::Fail;
    [old < enough, new < enough || answer.compared < PASS_SHARE].map(|is_few| is_few && !has_failed)
}

/// A moment at which a verdict is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// Minute 0.
    pub start_unix_nanos: u64,
    /// One of [`MINUTES`].
    pub minutes: u64,
}

impl Checkpoint {
    pub(crate) fn end(self) -> u64 {
        self.start_unix_nanos + self.minutes * MINUTE
    }

    /// Counted from 1.
    fn number(self) -> usize {
        MINUTES.partition_point(|minutes| *minutes <= self.minutes)
    }

    /// The significance level.
    pub(crate) fn level(self) -> f64 {
        0.01 / (self.number() * (self.number() + 1)) as f64
    }

    /// `last_old` is the start of the last old request. Its minute shows the state in which the new pods took over, as that of an
    /// outage before a hotfix, so it counts as concurrent.
    fn period(self, request: &Request, last_old: u64) -> Option<Period> {
        let is_new = request.stratum == NEW;
        let Some(age) = request.start_unix_nanos.checked_sub(self.start_unix_nanos) else {
            let is_last = request.start_unix_nanos + MINUTE > last_old;
            return (!is_new).then_some(if is_last { Period::OldEarly } else { Period::Before });
        };
        match (is_new, age / (self.minutes * MINUTE / 2)) {
            (false, 0) => Some(Period::OldEarly),
            (false, 1) => Some(Period::OldLate),
            (true, 0) => Some(Period::NewEarly),
            (true, 1) => Some(Period::NewLate),
            _ => None,
        }
    }
}

/// Completes `heading` with the verdict. Requests after the checkpoint are ignored.
pub fn judge(heading: Answer, requests: &Requests, checkpoint: Checkpoint, thresholds: &Thresholds) -> Answer {
    let old = requests.rows.iter().filter(|request| request.stratum != NEW);
    let last_old = old.map(|request| request.start_unix_nanos).max().unwrap_or(0);
    let period = |request: &Request| checkpoint.period(request, last_old);
    let (mut tables, left_out) = tables(requests, OPERATIONS_MAX, period);
    tables.sort_by(|a, b| b.share.total_cmp(&a.share));
    let vanished = shapes::examine(&mut tables, OLD_MIN);
    let rules = Rules {
        thresholds,
        level: checkpoint.level(),
        subject: Subject::Rollout,
        together: tables
            .iter()
            .any(|table| !table.rows(Period::OldLate, Period::OldLate).is_empty()),
        // Times are not compared in the first minute, which is a cold start.
        timed_min: if checkpoint.number() > 1 { TIMED_MIN } else { usize::MAX },
    };
    let (confirmed, unconfirmed) = differences(tables.iter().chain(&vanished), &rules)
        .into_iter()
        .partition(|one| one.is_confirmed);
    let [mut findings, unconfirmed_findings] =
        [confirmed, unconfirmed].map(|some| findings(some, &rules, &heading.service));
    // Without old pods beside them, the new ones may be slow because everything is. That neither fails nor passes.
    let mut slower = None;
    for finding in &mut findings {
        if !rules.together && finding.kind == Kind::Time && std::mem::take(&mut finding.fails) {
            slower.get_or_insert_with(|| finding.message.clone());
        }
    }
    let mut doubted = None;
    if !findings.iter().any(|finding| finding.fails) {
        let check = Check {
            requests,
            findings: &findings,
            rules: &rules,
            service: &heading.service,
        };
        let is_timed = rules.timed_min == TIMED_MIN && slower.is_none();
        let tail = is_timed.then(|| check.slow_tail(&tables, checkpoint)).flatten();
        for Excess { finding, doubt } in [tail, check.run(period)].into_iter().flatten() {
            doubted = doubt
                .map(|doubt| format!("{}, but {doubt}", finding.message))
                .or(doubted);
            findings.insert(0, finding);
        }
    }
    findings.sort_by_key(|finding| !finding.fails);
    let compared = compared_share(&tables, is_compared);
    let counts = request_counts(&tables);

    let mut is_waiting = false;
    let (verdict, message) = if let Some(finding) = findings.iter().find(|finding| finding.fails) {
        (ComparisonVerdict::Fail, finding.message.clone())
    } else if let Some(message) = doubted {
        (ComparisonVerdict::Inconclusive, message)
    } else if let Some(message) = slower {
        (ComparisonVerdict::Inconclusive, format!("{message}, but {NO_OLD_PODS}"))
    } else if let Some(Finding { message, .. }) = unconfirmed_findings.iter().find(|finding| finding.fails) {
        (
            ComparisonVerdict::Inconclusive,
            format!("{message}, but {OLD_PODS_MAY_TOO}"),
        )
    } else if compared < PASS_SHARE {
        is_waiting = true;
        (ComparisonVerdict::Inconclusive, too_little_traffic(&tables, compared))
    } else if checkpoint.minutes < PASS_MINUTES {
        is_waiting = true;
        let message = format!("no regression so far; a rollout passes after {PASS_MINUTES} minutes at the earliest");
        (ComparisonVerdict::Inconclusive, message)
    } else {
        let Sides { old, new } = counts;
        let mut message = format!("no regression in {new} requests, against {old} old ones");
        if let Some(percent) = unseen_percent(&tables) {
            message += &format!("; with so few, a fault in up to {percent} % of the requests may not show yet");
        }
        if let Some(finding) = findings.first() {
            message += &format!("; but note {}", finding.message);
        }
        (ComparisonVerdict::Pass, message)
    };
    Answer {
        result: Outcome { verdict, message },
        is_negligible: heading.is_negligible && is_waiting,
        minutes: checkpoint.minutes,
        compared: rounded(compared),
        together: rules.together,
        requests: counts,
        left_out,
        findings,
        operations: tables
            .iter()
            .map(|table| table.summary(&heading.service, is_compared(table)))
            .collect(),
        ..heading
    }
}

/// Why a pass is out of date, if the new pods have begun to fail after its checkpoint. Only a checkpoint can fail a rollout, because
/// this test is repeated with every question.
pub(crate) fn later_failures(
    passed: &Answer,
    requests: &Requests,
    checkpoint: Checkpoint,
    thresholds: &Thresholds,
) -> Option<String> {
    let period = |request: &Request| match (request.stratum == NEW, request.start_unix_nanos >= checkpoint.end()) {
        (true, is_later) => is_later.then_some(Period::NewLate),
        (false, true) => Some(Period::OldLate),
        (false, false) => Some(Period::Before),
    };
    let check = Check {
        requests,
        findings: &passed.findings,
        rules: &Rules {
            thresholds,
            level: checkpoint.level(),
            subject: Subject::Rollout,
            together: passed.together,
            timed_min: TIMED_MIN,
        },
        service: &passed.service,
    };
    let Excess { finding, doubt } = check.run(period)?;
    (finding.fails || doubt.is_some()).then(|| {
        let minutes = checkpoint.minutes;
        format!(
            "no regression until minute {minutes}, but since then: {}",
            finding.message
        )
    })
}

/// The percentage of slow requests that the newer half of the rollout would lack in one case of twenty (the rule of three). `None`
/// if that is less than the tail which is tested.
fn unseen_percent(tables: &[Table<'_>]) -> Option<f64> {
    let late = tables
        .iter()
        .map(|table| table.rows(Period::NewLate, Period::NewLate).len());
    let share = 3.0 / late.sum::<usize>().max(1) as f64;
    (share > 1.0 - TAIL).then(|| (100.0 * share).ceil())
}

fn is_compared(table: &Table<'_>) -> bool {
    let late = table.rows(Period::NewLate, Period::NewLate);
    table.old_rows().len() >= OLD_MIN && table.new_rows().len() >= PASS_REQUESTS && late.len() >= TIMED_MIN
}

fn too_little_traffic(tables: &[Table<'_>], compared: f64) -> String {
    let shares = format!(
        "operations with enough requests are {:.0} % of the old traffic, and {:.0} % are needed",
        (compared * 100.0).floor(),
        PASS_SHARE * 100.0
    );
    let listed: f64 = tables.iter().map(|table| table.share).sum();
    if listed == 0.0 {
        return "the old side has no requests (root, server or consumer spans) in this time; check old and ago"
            .to_owned();
    }
    match tables
        .iter()
        .find(|table| !is_compared(table))
        .filter(|_| listed >= PASS_SHARE)
    {
        None => format!("{shares}: there are more than {OPERATIONS_MAX} operations; keep ids out of span names"),
        Some(table) => format!(
            "too little traffic: {shares} ({} has {} new and {} old requests); wait, or send more traffic to the new pods",
            short(&table.operation.name),
            table.new_rows().len(),
            table.old_rows().len()
        ),
    }
}

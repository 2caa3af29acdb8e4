//! Checks a rollout's all-clear against its slowest requests. Pure.
//!
//! The tests of single facts see a thin tail only in the newer half of one operation, and share their level with many other tests.
//! With little traffic, that leaves too few slow requests. This is one test, of all operations and all time after the cold start.

use comparison::MINUTE;
use comparison::all_clear::chance;
use comparison::answer::{Finding, Kind, Sides, rounded};
use comparison::conditions::{all_of, service_is};
use comparison::differences::{CONCURRENT_LEVEL, MORE_TAIL_TIME, TAIL};
use comparison::facts::{Measure, Request};
use comparison::findings::number;
use comparison::statistics::{Count, weighted_quantile};
use comparison::table::{Period, Table};

use crate::failures::{Check, Excess, Row, failures, is_lasting, is_on_one_pod};
use crate::verdict::{Checkpoint, MAY_BE_CHANCE, NO_OLD_PODS, OLD_PODS_MAY_TOO};

/// The times of this first part of a rollout are not compared.
const COLD_START: u64 = MINUTE;
/// The share of the requests that a tail has to reach.
const TAIL_SHARE: f64 = 1.0 - TAIL;
/// An operation needs this many old requests to show its usual tail.
const OLD_MIN: usize = 100;
/// A tail at this level withholds the pass until the next checkpoint. It delays that share of healthy rollouts at most.
const SUSPECT_LEVEL: f64 = 0.025;

impl<'a> Check<'a> {
    /// `None` unless the new pods have more slow requests than the old ones, and may still have a whole tail of them.
    pub(crate) fn slow_tail(&self, tables: &[Table<'a>], checkpoint: Checkpoint) -> Option<Excess> {
        let (mut rows, mut least) = (Vec::new(), f32::MAX);
        for table in tables {
            let Some(limit) = self.limit(table) else { continue };
            let before = rows.len();
            rows.extend(self.rows(table, limit, checkpoint));
            if rows[before..].iter().any(|row| row.is_hit && row.is_new()) {
                least = least.min(limit);
            }
        }
        rows.sort_by_key(|row| row.request.trace);
        let slow = failures(&rows);
        let baseline = slow.baseline();
        let late = Vec::from_iter(rows.iter().copied().filter(|row| matches!(row.period, Period::NewLate)));
        let (late, p) = (failures(&late).new, chance(baseline, slow.new));
        let has_doubled = slow.new.share() >= 2.0 * baseline.share();
        if slow.new.hits < 2 || p > SUSPECT_LEVEL || !has_doubled || likely_share_max(late) < TAIL_SHARE {
            return None;
        }

        let (new, old): (Vec<_>, Vec<_>) = rows.iter().copied().partition(Row::is_new);
        let [old_percent, new_percent] = [baseline, slow.new].map(|count| number(100.0 * count.share()));
        let message = format!(
            "{new_percent} % of the requests take over {} ms instead of {old_percent} %",
            number(least.into())
        );
        // A warm-up may outlast the first minute, so the newer half has to show the tail by itself too.
        let is_certain = p <= self.rules.level
            && chance(baseline, late) <= CONCURRENT_LEVEL
            && slow.new.share().min(late.share()) >= TAIL_SHARE
            && is_lasting(&new, baseline);
        let doubts = [
            (!is_certain, MAY_BE_CHANCE),
            (!self.rules.together, NO_OLD_PODS),
            (chance(slow.concurrent, slow.new) > CONCURRENT_LEVEL, OLD_PODS_MAY_TOO),
            (
                is_on_one_pod(&new, TAIL_SHARE / 2.0),
                "only one of the new pods is slow; check that pod and its machine",
            ),
        ];
        let is_ignored = self.rules.thresholds.ignores(&[&message]);
        let doubt = doubts.into_iter().find(|(applies, _)| *applies && !is_ignored);
        let example = |rows: &[Row<'_>], is_hit: bool| {
            let first = rows.iter().find(|row| row.is_hit == is_hit);
            first.map(|row| row.request.trace.to_string()).unwrap_or_default()
        };
        let finding = Finding {
            kind: Kind::Time,
            fails: doubt.is_none() && !is_ignored,
            message,
            operation: String::new(),
            caller: String::new(),
            service: self.service.to_owned(),
            what: String::new(),
            detail: String::new(),
            old: rounded(self.typical_millis(&old, false)),
            new: rounded(self.typical_millis(&new, true)),
            times: None,
            confidence: rounded((1.0 - p * 0.01 / self.rules.level).clamp(0.0, 0.9999)),
            filter: all_of([
                service_is(self.service),
                Some(format!("duration >= {}ms", least.floor())),
            ]),
            requests: Sides {
                old: self.stored(&old),
                new: self.stored(&new),
            },
            traces: Sides {
                old: example(&old, false),
                new: example(&new, true),
            },
            effects: Vec::new(),
            clue: None,
        };
        Some(Excess {
            finding,
            doubt: doubt.map(|(_, reason)| reason),
        })
    }

    /// The milliseconds from which a request is slow. `None` if the operation is too rare or is ignored, or if a finding already
    /// names its time or its calls.
    fn limit(&self, table: &Table<'_>) -> Option<f32> {
        let (old, name, thresholds) = (table.old_rows(), &table.operation.name, self.rules.thresholds);
        let is_named = |finding: &Finding| finding.kind != Kind::Errors && finding.operation == *name;
        if old.len() < OLD_MIN || thresholds.ignores(&[name]) || self.findings.iter().any(is_named) {
            return None;
        }
        let weighted = old.map(|at| (table.durations[at], table.requests[at].sampling_weight));
        let usual = weighted_quantile(weighted, TAIL);
        Some((usual * thresholds.times).max(usual + MORE_TAIL_TIME))
    }

    /// The requests that have not failed, because a timeout is judged as a failure.
    fn rows(&self, table: &Table<'a>, limit: f32, checkpoint: Checkpoint) -> Vec<Row<'a>> {
        let is_cold = |request: &Request| request.start_unix_nanos < checkpoint.start_unix_nanos + COLD_START;
        let periods = [
            Period::Before,
            Period::OldEarly,
            Period::OldLate,
            Period::NewEarly,
            Period::NewLate,
        ];
        let of_period = |period: Period| {
            table.rows(period, period).map(move |at| Row {
                request: table.requests[at],
                period,
                is_hit: table.durations[at] >= limit,
            })
        };
        let all = periods.into_iter().flat_map(of_period);
        all.filter(|row| !(row.is_new() && is_cold(row.request)))
            .filter(|row| self.requests.value_of(row.request, Measure::Failed).is_none())
            .collect()
    }

    /// The median duration of the slow requests, or of the others.
    fn typical_millis(&self, rows: &[Row<'a>], is_hit: bool) -> f64 {
        let chosen = rows.iter().filter(|row| row.is_hit == is_hit).map(|row| row.request);
        self.requests.quantile_of(chosen, Measure::Duration, 0.5).into()
    }
}

/// The share of hits plus two standard errors.
fn likely_share_max(count: Count) -> f64 {
    count.share() * (1.0 + 2.0 / (count.hits.max(1) as f64).sqrt())
}

//! The times in which detection has run for each tenant. In them the records are complete, so no screen has to analyse them. Pure.
//!
//! All times are unix seconds.

use std::collections::BTreeMap;
use std::ops::Range;

use model::TenantId;
use serde::{Deserialize, Serialize};

/// A run finds the changes that last, so a shorter pause between two runs is no gap.
const BRIDGED: u64 = 300;
/// A result is current for this long, or for two turns of all tenants.
const CURRENT: u64 = 120;
/// A tenant with more periods loses the oldest.
const PERIODS_MAX: usize = 50;
/// The failure of a run is forgotten if no other is tried for this long.
const PROBLEM_KEPT: u64 = 600;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Coverage {
    /// The time in which detection has run without a file of coverage, for whichever tenants had traffic.
    pub(crate) of_all_tenants: Range<u64>,
    tenants: BTreeMap<String, Runs>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Runs {
    /// Ascending, each from a run to a later one.
    periods: Vec<Range<u64>>,
    last_attempt: u64,
    last_success: Option<u64>,
    current_until: u64,
    problem: Option<String>,
    /// The records of earlier times are lost.
    lost_before: u64,
}

/// A run of detection, or an attempt at one.
pub(crate) struct Attempt {
    pub(crate) time: u64,
    /// The seconds in which every tenant has its turn.
    pub(crate) rotation: u64,
    pub(crate) is_success: bool,
    /// Whether it could have found a change.
    pub(crate) has_baseline: bool,
    pub(crate) problem: Option<String>,
}

/// The state of detection for one tenant, as `/api/incidents` returns it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Detection {
    pub last_run: Option<u64>,
    /// Why it cannot run, or does not see everything.
    pub problem: Option<String>,
    /// Ascending. Every incident of these times has a record.
    pub covered: Vec<Period>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub start: u64,
    /// `None` while detection runs.
    pub end: Option<u64>,
}

impl Detection {
    pub(crate) fn forget_before(&mut self, time: u64) {
        self.covered.retain(|period| period.end.is_none_or(|end| end > time));
        for period in &mut self.covered {
            period.start = period.start.max(time);
        }
    }
}

impl Coverage {
    /// For a bucket that has no file of coverage.
    pub(crate) fn without_file(recorded_since: Option<u64>, now: u64) -> Self {
        Self {
            of_all_tenants: recorded_since.map_or(0..0, |since| since..now),
            ..Self::default()
        }
    }

    pub(crate) fn note(&mut self, tenant: &TenantId, attempt: Attempt) {
        let Attempt { time, rotation, .. } = attempt;
        let runs = self.tenants.entry(tenant.to_string()).or_default();
        runs.last_attempt = time;
        runs.problem = attempt.problem;
        if attempt.is_success {
            runs.last_success = Some(time);
            runs.current_until = 0;
        }
        if !attempt.has_baseline {
            return;
        }
        runs.current_until = time + CURRENT.max(2 * rotation);
        // A clock that was set back has left periods in the future.
        runs.periods.retain(|period| period.start <= time);
        match runs.periods.last_mut() {
            Some(last) if time <= last.end + BRIDGED.max(2 * rotation) => last.end = time,
            _ => runs.periods.push(time..time),
        }
        let excess = runs.periods.len().saturating_sub(PERIODS_MAX);
        runs.periods.drain(..excess);
    }

    pub(crate) fn note_loss(&mut self, tenant: &TenantId, time: u64) {
        let runs = self.tenants.entry(tenant.to_string()).or_default();
        runs.lost_before = runs.lost_before.max(time);
    }

    /// Drops the times whose spans are gone, and the tenants that have no other.
    pub(crate) fn prune(&mut self, now: u64, expired_before: impl Fn(&TenantId) -> u64) {
        self.tenants.retain(|name, runs| {
            let expired_before = TenantId::new(name).map_or(u64::MAX, |tenant| expired_before(&tenant));
            let is_watched = now < runs.last_attempt + PROBLEM_KEPT;
            runs.problem.take_if(|_| !is_watched);
            runs.periods.retain(|period| period.end >= expired_before);
            is_watched || !runs.periods.is_empty() || runs.lost_before > expired_before
        });
    }

    /// The first tenant for which detection has a problem, and the problem.
    pub(crate) fn problem(&self) -> Option<String> {
        let of_tenant = |(tenant, runs): (&String, &Runs)| Some(format!("tenant {tenant}: {}", runs.problem.as_ref()?));
        self.tenants.iter().find_map(of_tenant)
    }

    pub(crate) fn of(&self, tenant: &TenantId, now: u64) -> Detection {
        let unknown = Runs::default();
        let runs = self.tenants.get(tenant.as_str()).unwrap_or(&unknown);
        let former = Some(&self.of_all_tenants).filter(|period| !period.is_empty());
        let mut covered: Vec<Period> = Vec::new();
        for period in former.into_iter().chain(&runs.periods) {
            match covered.last_mut() {
                Some(last) if last.end.is_some_and(|end| period.start <= end + BRIDGED) => last.end = Some(period.end),
                _ => covered.push(Period {
                    start: period.start,
                    end: Some(period.end),
                }),
            }
        }
        if let Some(last) = covered
            .last_mut()
            .filter(|_| now < runs.current_until || now <= self.of_all_tenants.end)
        {
            last.end = None;
        }
        let mut detection = Detection {
            last_run: runs.last_success,
            problem: runs.problem.clone(),
            covered,
        };
        detection.forget_before(runs.lost_before);
        detection
    }
}

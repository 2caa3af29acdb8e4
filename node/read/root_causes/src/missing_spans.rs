//! Finds the services that have stopped sending spans, and tells them from jobs and from services that scale to zero.
//!
//! A service's silence is judged once. It is unexpected if its callers still call it, or if the service has not paused in the last
//! week. All times are unix seconds.

use std::cmp::Reverse;

use counts::{Breakdown, HOUR_MINUTES, Plan, ScanPolicy, Table};
use serde::{Deserialize, Serialize};

use crate::anomaly::{Anomaly, Harm};
use crate::constants::{BASELINE, MISSING_MIN, SEARCHED};
use crate::drops::{has_moved, was_steady};
use crate::history::{History, MinuteTotals, Scope, plan};
use crate::pending::read_calls;
use crate::seasonality::EarlierDays;
use comparison::SECOND;
use comparison::store::Store;

/// Spans that are missing for less than this time may be late, or lost in a restart.
const SILENT: u64 = 300;
/// A service that has sent nothing for a day has been removed.
const REMOVED_AFTER: u64 = 24 * 3_600;
/// A weekly pause is found in this many hours.
const HOURS: u64 = 8 * 24;
/// This many calls show that a service is still in use.
const CALLS_MIN: f64 = 10.0;
/// A dead Collector silences hundreds of services. Only the busiest are reported.
const UNEXPECTED_MAX: usize = 20;
const SERVICES_MAX: usize = 500;

/// A service whose spans have stopped.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SilentService {
    pub environment: String,
    pub namespace: String,
    pub service: String,
    /// The end of its last minute with a request.
    pub since: u64,
    /// Its requests per second before that.
    pub rate: f64,
    /// Whether other services still call it.
    pub is_called: bool,
    /// False for a job, and for a service that scales to zero.
    pub is_unexpected: bool,
}

impl SilentService {
    fn scope(&self) -> Scope {
        Scope {
            environment: self.environment.clone(),
            namespace: self.namespace.clone(),
            service: self.service.clone(),
            operation: None,
        }
    }

    /// Whether it is taken for removed.
    pub fn is_outdated(&self, now: u64) -> bool {
        now >= self.since
            + if self.is_unexpected {
                REMOVED_AFTER
            } else {
                SEARCHED / SECOND
            }
    }

    fn absence(&self, now: u64) -> Anomaly {
        Anomaly {
            usual: self.rate,
            seen: now,
            ..Anomaly::new(&self.scope(), Harm::Absence, self.since)
        }
    }
}

/// Brings the list up to the end of `history`. If a read of `store` fails, the new silences wait for the next run.
pub(crate) async fn update<S: Store>(silent: &mut Vec<SilentService>, store: &S, history: &History) {
    if history.lacks_latest_spans() {
        return;
    }
    let now = history.end;
    let mut stopped = Vec::new();
    for (scope, last_minute) in history.last_minutes_of_services() {
        let since = history.time_of(last_minute + 1);
        if since + SILENT > history.arrived_until(&scope) {
            silent.retain(|known| known.scope() != scope);
        } else if now < since + SEARCHED / SECOND && silent.iter().all(|known| known.scope() != scope) {
            stopped.extend(silence_of(history, scope, last_minute));
        }
    }
    silent.retain(|known| !known.is_outdated(now));
    stopped.sort_by_key(|one| Reverse(one.rate.to_bits()));
    stopped.truncate(SERVICES_MAX.saturating_sub(silent.len()));
    if !stopped.is_empty() && judge(&mut stopped, store, history).await.is_ok() {
        silent.append(&mut stopped);
        let unexpected = silent.iter_mut().filter(|one| one.is_unexpected);
        unexpected
            .skip(UNEXPECTED_MAX)
            .for_each(|one| one.is_unexpected = false);
    }
}

/// `None` while so few requests are missing that it may be chance.
fn silence_of(history: &History, scope: Scope, last_minute: usize) -> Option<SilentService> {
    let since = history.time_of(last_minute + 1);
    let minutes = history.minute_of(since.saturating_sub(BASELINE / SECOND))..last_minute + 1;
    let usual = MinuteTotals::sum(&history.service_line(&scope)[minutes.clone()]);
    let seconds = 60.0 * history.active(minutes).max(1) as f64;
    let weight = history.heaviest_since(since - 60, usual.requests / usual.spans);
    (usual.requests / weight / seconds * (history.end - since) as f64 >= MISSING_MIN).then(|| SilentService {
        environment: scope.environment,
        namespace: scope.namespace,
        service: scope.service,
        since,
        rate: usual.requests / seconds,
        ..SilentService::default()
    })
}

async fn judge<S: Store>(stopped: &mut [SilentService], store: &S, history: &History) -> Result<(), S::Error> {
    let now = history.end;
    let calls = read_calls(store, history).await?;
    for one in stopped.iter_mut() {
        let scope = one.scope();
        let to_service = |key: &counts::Key| key.other.as_ref().is_some_and(|callee| scope.is_of(callee));
        // Its last spans may be a minute later than those of its callers.
        let since = history.minute_of(one.since + 60);
        one.is_called = MinuteTotals::sum(&history.line(&calls, to_service, None)[since..]).spans >= CALLS_MIN;
        let line = &history.service_line(&scope)[..history.minute_of(one.since)];
        let all = MinuteTotals::sum(line);
        let ran_steadily = || was_steady(history, &scope, line, 60.0 * one.rate, all.requests / all.spans);
        one.is_unexpected = (one.is_called || ran_steadily()) && !has_moved(history, &one.absence(now));
    }
    let may_be_usual = |one: &SilentService| one.is_unexpected && !one.is_called;
    let Some(since) = stopped
        .iter()
        .filter(|one| may_be_usual(one))
        .map(|one| one.since)
        .min()
    else {
        return Ok(());
    };
    let first_hour = (since / 3_600).saturating_sub(HOURS);
    let by_hour = Plan {
        breakdowns: vec![Breakdown::Services],
        needs_same_rules: false,
        scanning: ScanPolicy::Least,
        ..plan(
            60 * first_hour,
            HOUR_MINUTES.into(),
            (since / 3_600 - first_hour) as usize,
        )
    };
    let hours = store.counts(by_hour).await?;
    let days = EarlierDays::read(store, since..now, &[], false).await;
    for one in stopped.iter_mut().filter(|one| may_be_usual(one)) {
        let is_alone = history.active(history.minute_of(one.since + 60)..history.minutes()) > 0;
        one.is_unexpected =
            !has_paused(&hours, &one.scope(), is_alone) && !days.is_seasonal(&one.absence(now), history);
    }
    Ok(())
}

/// Whether the service has had an hour without requests since its first. If it `is_alone` in its silence, only hours count in
/// which others had some, because the store itself may have gaps.
fn has_paused(hours: &Table, scope: &Scope, is_alone: bool) -> bool {
    let mut has_requests = [[false; 2]; HOURS as usize];
    for series in hours.series() {
        let is_own = scope.is_of(&series.key.service);
        series
            .points()
            .for_each(|(hour, _)| has_requests[hour as usize][usize::from(is_own)] = true);
    }
    let is_coarse = hours.resolution_minutes() > HOUR_MINUTES;
    let last = has_requests.iter().rposition(|[_, own]| *own).unwrap_or(0);
    let mut since_first = has_requests[..last].iter().skip_while(|[_, own]| !own);
    since_first.any(|[others, own]| !own && (*others || !(is_alone || is_coarse)))
}

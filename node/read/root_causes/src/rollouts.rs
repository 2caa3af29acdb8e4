//! The releases of a service around an incident, from the counts of its pods. All times are unix seconds.

use std::collections::BTreeMap;
use std::ops::Range;

use counts::{Breakdown, Plan};
use serde::{Deserialize, Serialize};

use crate::history::{Scope, plan};
use crate::impact::by_second;
use comparison::store::Store;

/// A release has begun if at its later share it would have served this many requests while it served none. The same holds for its end.
const MISSED_MIN: f64 = 10.0;
/// A release without requests in only this many latest minutes may have late spans.
const LATE_MINUTES: usize = 2;
const ROLLOUTS_MAX: usize = 10;

/// A release takes over requests from another: a rollout or a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    /// Of its first request, or of the last one of `withdrawn`. The start of that minute if it has too many spans to scan.
    pub time: u64,
    pub service: String,
    pub namespace: String,
    pub release: String,
    /// The release that has ended, if `release` had run beside it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub withdrawn: String,
}

/// The requests of each release by step.
pub type Releases = BTreeMap<String, Vec<u64>>;

/// A [`Rollout`] in a table of minutes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Takeover<'a> {
    pub minute: usize,
    pub release: &'a str,
    pub withdrawn: &'a str,
}

/// Adds the rollouts of a time that `known` lacks, and keeps the latest.
pub(crate) async fn add_rollouts<S: Store>(
    store: &S,
    scope: &Scope,
    time: Range<u64>,
    known: &mut Vec<Rollout>,
) -> Result<(), S::Error> {
    let first_minute = time.start / 60;
    let minutes = time.end.div_ceil(60).saturating_sub(first_minute).max(1) as usize;
    let releases = read(store, scope, plan(first_minute, 1, minutes), minutes).await?;
    for found in takeovers(&releases).into_iter().rev().take(ROLLOUTS_MAX) {
        let start = 60 * (first_minute + found.minute as u64);
        let is_same = |one: &Rollout| {
            one.time / 60 == start / 60 && one.release == found.release && one.withdrawn == found.withdrawn
        };
        if known.iter().any(is_same) {
            continue;
        }
        let second = second_of(store, scope, start, &found).await.unwrap_or(0);
        known.push(Rollout {
            time: start + second as u64,
            service: scope.service.clone(),
            namespace: scope.namespace.clone(),
            release: found.release.to_owned(),
            withdrawn: found.withdrawn.to_owned(),
        });
    }
    known.sort();
    known.drain(..known.len().saturating_sub(ROLLOUTS_MAX));
    Ok(())
}

async fn read<S: Store>(store: &S, scope: &Scope, steps: Plan, length: usize) -> Result<Releases, S::Error> {
    let of_pods = Plan {
        breakdowns: vec![Breakdown::Pods],
        service: Some(scope.service.clone()),
        ..steps
    };
    let pods = store.counts(of_pods).await?;
    let is_own = |key: &counts::Key| {
        key.service.namespace() == scope.namespace && key.service.environment() == scope.environment
    };
    let mut releases = Releases::new();
    for series in pods.series_where(is_own) {
        let own = releases.entry(series.key.detail.to_string());
        let own = own.or_insert_with(|| vec![0; length]);
        series.points().for_each(|(at, tally)| own[at as usize] += tally.spans);
    }
    Ok(releases)
}

/// `None` if the minute at `start` cannot be scanned.
async fn second_of<S: Store>(store: &S, scope: &Scope, start: u64, found: &Takeover<'_>) -> Option<usize> {
    let seconds = by_second(store, &(start..start + 60))?;
    let releases = read(store, scope, seconds, 60).await.ok()?;
    match found.withdrawn {
        "" => releases.get(found.release)?.iter().position(|count| *count > 0),
        withdrawn => releases.get(withdrawn)?.iter().rposition(|count| *count > 0),
    }
}

/// The earliest first. The end of a release counts only if no later release tells of it.
pub fn takeovers(releases: &Releases) -> Vec<Takeover<'_>> {
    let minutes = releases.values().next().map_or(0, Vec::len);
    let all = Vec::from_iter((0..minutes).map(|at| releases.values().map(|own| own[at]).sum::<u64>()));
    let named = releases.iter().map(|(name, own)| (name.as_str(), own));
    let named = Vec::from_iter(named.filter(|(name, _)| !name.is_empty()));
    let reversed = |counts: &[u64]| Vec::from_iter(counts.iter().rev().copied());
    let mut found = Vec::new();
    for &(release, own) in &named {
        found.extend(beginnings(own, &all).map(|minute| Takeover {
            minute,
            release,
            withdrawn: "",
        }));
        for idle in beginnings(&reversed(own), &reversed(&all)).filter(|idle| *idle > LATE_MINUTES) {
            let minute = minutes - 1 - idle;
            let next = (minute + 1..minutes).find(|at| all[*at] > 0).unwrap_or(minute);
            let began = |own: &[u64]| beginnings(own, &all).filter(|at| *at <= next).last();
            let successor = named.iter().max_by_key(|(_, other)| other[next]);
            let is_older = |other: &[u64]| other[next] > 0 && began(other).is_none_or(|at| Some(at) < began(own));
            if let Some((older, _)) = successor.filter(|(name, other)| *name != release && is_older(other)) {
                found.push(Takeover {
                    minute,
                    release: older,
                    withdrawn: release,
                });
            }
        }
    }
    found.sort();
    found
}

/// The minutes in which a release began to serve, from its requests and those of all releases.
pub fn beginnings(own: &[u64], all: &[u64]) -> impl Iterator<Item = usize> {
    let sum = |counts: &[u64]| counts.iter().sum::<u64>() as f64;
    let end = own.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
    (0..end).filter(|at| own[*at] > 0).filter(move |&at| {
        let idle_from = own[..at]
            .iter()
            .rposition(|count| *count > 0)
            .map_or(0, |last| last + 1);
        sum(&all[idle_from..at]) * sum(&own[at..end]) / sum(&all[at..end]) >= MISSED_MIN
    })
}

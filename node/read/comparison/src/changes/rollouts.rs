//! The releases of a service around an incident, from the counts of its pods. All times are unix seconds.

use std::collections::BTreeMap;
use std::ops::Range;

use counts::{Breakdown, Plan};
use serde::{Deserialize, Serialize};

use super::history::{Scope, plan};
use crate::store::Store;

/// A release has begun if at its later share it would have served this many requests while it served none.
const MISSED_MIN: f64 = 10.0;

/// The minute in which a release took over requests from another: a rollout or a rollback.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    pub time: u64,
    pub service: String,
    pub namespace: String,
    pub release: String,
}

pub(super) async fn rollouts<S: Store>(store: &S, scope: &Scope, time: Range<u64>) -> Result<Vec<Rollout>, S::Error> {
    let first_minute = time.start / 60;
    let minutes = time.end.div_ceil(60).saturating_sub(first_minute).max(1) as usize;
    let of_pods = Plan {
        breakdowns: vec![Breakdown::Pods],
        service: Some(scope.service.clone()),
        ..plan(first_minute, 1, minutes)
    };
    let pods = store.counts(of_pods).await?;
    let mut all = vec![0; minutes];
    let mut releases = BTreeMap::<&str, Vec<u64>>::new();
    let is_own = |key: &counts::Key| {
        key.service.namespace() == scope.namespace && key.service.environment() == scope.environment
    };
    for series in pods.series_where(is_own) {
        let own = releases.entry(&series.key.detail).or_insert_with(|| vec![0; minutes]);
        for (minute, tally) in series.points() {
            own[minute as usize] += tally.spans;
            all[minute as usize] += tally.spans;
        }
    }
    releases.remove("");
    let mut found = Vec::new();
    for (release, own) in releases {
        found.extend(beginnings(&own, &all).map(|minute| Rollout {
            time: 60 * (first_minute + minute as u64),
            service: scope.service.clone(),
            namespace: scope.namespace.clone(),
            release: release.to_owned(),
        }));
    }
    Ok(found)
}

/// The minutes in which a release began to serve, from its requests and those of all releases.
fn beginnings(own: &[u64], all: &[u64]) -> impl Iterator<Item = usize> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_and_a_rollback_begin_and_a_rare_canary_does_not() {
        let begun = |own: [u64; 6]| Vec::from_iter(beginnings(&own, &[60; 6]));
        assert_eq!(begun([0, 0, 30, 60, 10, 0]), [2]);
        assert_eq!(begun([60, 60, 30, 0, 50, 60]), [4]);
        assert_eq!(begun([1, 0, 0, 1, 0, 1]), [0; 0]);
    }
}

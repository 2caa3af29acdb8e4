//! The check before every all-clear: "pass", "nothing changed" and "resolved".
//!
//! Findings come from rules that suppress false alarms, and any of those rules may also hide an outage. This check knows none of
//! them. It compares only the failures among all requests with those of a baseline.
//!
//! Invariant: no all-clear is given while [`AllClear::is_refuted`] holds for failures that no finding covers. The crates `rollouts`
//! and `root_causes` choose the baseline, and tell what their findings cover.

use counts::{Breakdown, Plan, SpanTally};
use model::weight::ONE;
use query::source::TimeRange;

use crate::MINUTE;
use crate::statistics::{Count, fisher_thinned};
use crate::store::Store;

/// Where failures are already common, one more per cent of them is no news. So their odds also have to grow by this factor.
const ODDS_MIN: f64 = 1.5;

/// The claim that requests fail no more often than in a baseline.
#[derive(Debug, Clone, Copy)]
pub struct AllClear {
    /// The additional share of failed requests that matters.
    pub errors: f64,
    /// The significance level.
    pub level: f64,
}

impl AllClear {
    /// Whether `present` has substantially and significantly more failures than `baseline`. The hits of both are their failures.
    pub fn is_refuted(self, baseline: Count, present: Count) -> bool {
        let (old, new) = (baseline.share(), present.share());
        let is_substantial = new - old >= self.errors && new * (1.0 - old) >= ODDS_MIN * old * (1.0 - new);
        is_substantial && chance(baseline, present) <= self.level
    }
}

/// The probability of so many more failures by chance. Failures that were added to a count as one weight are one piece of
/// evidence, so a caller adds those of a trace together.
pub fn chance(baseline: Count, present: Count) -> f64 {
    fisher_thinned(baseline, present)
}

/// The requests to one pod in one minute.
#[derive(Debug)]
pub struct PodMinute {
    pub environment: String,
    /// Empty if the counts had no room for the pod's name.
    pub pod: String,
    /// The version, or else the image tag.
    pub release: String,
    pub start_unix_nanos: u64,
    pub failures: Count,
}

/// The stored counts of a service in the minutes that the window touches.
///
/// Errors: those of the store.
pub async fn pod_minutes<S: Store>(store: &S, service: &str, window: TimeRange) -> Result<Vec<PodMinute>, S::Error> {
    let [first, last] = [window.start_unix_nanos, window.end_unix_nanos].map(|time| time / MINUTE);
    let plan = Plan {
        start_minute: first as u32,
        steps: last.saturating_sub(first) as u32 + 1,
        breakdowns: vec![Breakdown::Pods],
        service: Some(service.to_owned()),
        ..Plan::everything()
    };
    let table = store.counts(plan).await?;
    let listing = store.compute(move || {
        let minutes = table.series().flat_map(|series| {
            let key = series.key;
            series.points().map(move |(step, tally)| PodMinute {
                environment: key.service.environment().to_owned(),
                pod: key.name.to_string(),
                release: key.detail.to_string(),
                start_unix_nanos: (first + u64::from(step)) * MINUTE,
                failures: failures_of(&tally),
            })
        });
        Vec::from_iter(minutes)
    });
    listing.await
}

fn failures_of(tally: &SpanTally) -> Count {
    let succeeded = (
        tally.spans.saturating_sub(tally.failed),
        tally.weight.saturating_sub(tally.failed_weight),
    );
    let mut count = Count::default();
    for (has_failed, (spans, weight)) in [(true, (tally.failed, tally.failed_weight)), (false, succeeded)] {
        let each = weight as f32 / ONE as f32 / spans.max(1) as f32;
        count.add_all(has_failed, Count::equally_weighted(0, spans as usize, each));
    }
    count
}

//! The autoscaler's past recommendations, in the status. Each entry holds until the next one begins.

use crds::cluster::status::Recommendation;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Maximum number of recommendations kept in the status.
const RECOMMENDATIONS_MAX: usize = 64;

/// Records the current recommendation: `low` for scale-ups, `high` for scale-downs.
pub(in crate::plan) fn record(
    history: &mut Vec<Recommendation>,
    low: u64,
    high: u64,
    now: Timestamp,
    window: SignedDuration,
) {
    let [low, high] = [low, high].map(|nodes| i32::try_from(nodes).unwrap_or(i32::MAX));
    if history.last().is_none_or(|last| (last.low, last.high) != (low, high)) {
        let at = Some(Time(now));
        history.push(Recommendation { at, low, high });
    }
    // Keep the entry that is in effect at the start of the window.
    let is_old = |entry: &Recommendation| entry.at.as_ref().is_none_or(|at| now.duration_since(at.0) > window);
    while history.len() > 1 && is_old(&history[1]) {
        history.remove(0);
    }
    // Merge the two oldest entries into one that covers both.
    while history.len() > RECOMMENDATIONS_MAX {
        let second = history.remove(1);
        history[0].low = history[0].low.min(second.low);
        history[0].high = history[0].high.max(second.high);
    }
}

/// The lowest and the highest recommendation in effect at any time in the window; `None` if the history is shorter.
pub(in crate::plan) fn range(history: &[Recommendation], now: Timestamp, window: SignedDuration) -> Option<(u64, u64)> {
    let is_before = |entry: &Recommendation| entry.at.as_ref().is_some_and(|at| now.duration_since(at.0) >= window);
    let within = &history[history.iter().rposition(is_before)?..];
    let low = within.iter().map(|entry| entry.low).min()?;
    let high = within.iter().map(|entry| entry.high).max()?;
    Some((u64::try_from(low).ok()?, u64::try_from(high).ok()?))
}

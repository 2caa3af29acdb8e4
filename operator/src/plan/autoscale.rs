//! Autoscaling in mode Operator: the number of nodes for the current load. Pure.
//!
//! The recommendation is stored in the status, never in the spec. **Always holds:** nothing is decided while an
//! operation runs, while fewer than 80 % of the nodes report fresh signals, or within a cooldown. A scale-up needs a
//! higher recommendation throughout its stabilization window (rejected spans count at once). A scale-down goes one
//! step, and needs a lower recommendation throughout a longer window and a projected load clearly below the target.
//! Equal recommendations are merged, so that a quiet cluster's status does not change.

use crds::Period;
use crds::cluster::autoscaling::{AutoscalingMode, Targets};
use crds::cluster::status::{AutoscalingStatus, OperationKind, Recommendation, SignalStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::cluster::Cluster;
use crate::observe::state::Observed;

/// Load signals older than this are ignored.
const FRESH_SECONDS: u64 = 45;
/// Tolerance around the target, in percent.
const DEAD_BAND: u64 = 10;
/// Highest projected load of the remaining nodes after a scale-down, in percent of the target.
const PROJECTED_MAX: u64 = 80;
/// Maximum number of recommendations kept in the status.
const RECOMMENDATIONS_MAX: usize = 64;

/// One signal: name, load per node, target.
type Signal = (&'static str, u64, u64);

/// The current recommendation; `None` unless the operator does the autoscaling.
pub fn decide(cluster: &Cluster, observed: &Observed) -> Option<AutoscalingStatus> {
    let scaling = &cluster.spec.autoscaling;
    if scaling.mode != AutoscalingMode::Operator {
        return None;
    }
    let count = |number: i32| u64::try_from(number).unwrap_or(1).max(1);
    let min_nodes = count(scaling.min_replicas).max(u64::from(cluster.floor()));
    let max_nodes = count(scaling.max_replicas).max(min_nodes);
    let now = observed.now;
    let mut state = observed.saved.autoscaling.clone().unwrap_or_default();
    let known = u64::try_from(state.desired_replicas).unwrap_or_default();
    let nodes = if known == 0 { u64::from(cluster.replicas) } else { known }.clamp(min_nodes, max_nodes);
    state.desired_replicas = replicas(nodes);
    let pods = u64::from(observed.saved.pods());
    if observed.saved.operation.kind != OperationKind::None || pods != nodes {
        state.reason = Some("nodes are being added, removed or restarted".to_owned());
        return Some(state);
    }
    let (signals, refused, fresh) = signals(cluster, observed);
    if fresh * 5 < nodes * 4 {
        state.reason = Some(format!("{fresh} of {nodes} nodes report fresh load signals"));
        return Some(state);
    }
    let recommended = signals
        .iter()
        .map(|(_, load, target)| recommended(nodes, *load, *target))
        .max()
        .unwrap_or(nodes);
    let recommended = if refused {
        recommended.max(nodes + 1)
    } else {
        recommended
    }
    .clamp(min_nodes, max_nodes);
    record(
        &mut state.recommendations,
        recommended,
        now,
        longest(&scaling.scale_up.stabilization, &scaling.scale_down.stabilization),
    );
    let before = std::mem::take(&mut state.signals);
    state.signals = signals
        .iter()
        .map(|(name, load, target)| SignalStatus {
            name: (*name).to_owned(),
            current: number(damped_load(
                *load,
                *target,
                before.iter().find(|signal| signal.name == *name),
            )),
            target: number(*target),
        })
        .collect();

    let since = |time: &Option<Time>| time.as_ref().map(|time| now.duration_since(time.0));
    let has_cooled = |cooldown: &Period, last: Option<SignedDuration>| last.is_none_or(|last| last >= length(cooldown));
    let up = &scaling.scale_up;
    // Recommendations from before the first observation are unknown.
    let covers = |window: SignedDuration, history: &[Recommendation]| {
        let first = history.first().and_then(|first| first.at.as_ref());
        first.is_some_and(|at| now.duration_since(at.0) >= window)
    };
    let sustained = if covers(length(&up.stabilization), &state.recommendations) {
        within(&state.recommendations, now, length(&up.stabilization))
            .min()
            .unwrap_or(nodes)
    } else {
        nodes
    };
    let wants_up = if refused { recommended } else { sustained };
    if wants_up > nodes && has_cooled(&up.cooldown, since(&state.last_scale_up_time)) {
        let next = wants_up.min(nodes + count(up.max_step)).min(max_nodes);
        state.desired_replicas = replicas(next);
        state.last_scale_time = Some(Time(now));
        state.last_scale_up_time = Some(Time(now));
        state.reason = Some(if refused {
            "nodes refuse spans".to_owned()
        } else {
            format!("the load needs {wants_up} nodes")
        });
        return Some(state);
    }
    let down = &scaling.scale_down;
    let window = length(&down.stabilization);
    let is_covered = covers(window, &state.recommendations);
    let highest = within(&state.recommendations, now, window).max().unwrap_or(nodes);
    let next = nodes.saturating_sub(count(down.max_step)).max(highest).max(min_nodes);
    let fits = signals
        .iter()
        .all(|(_, load, target)| load * nodes * 100 <= target * PROJECTED_MAX * next);
    let has_settled = since(&state.last_scale_up_time).is_none_or(|last| last >= window);
    if down.enabled
        && is_covered
        && next < nodes
        && fits
        && has_settled
        && has_cooled(&down.cooldown, since(&state.last_scale_time))
    {
        state.desired_replicas = replicas(next);
        state.last_scale_time = Some(Time(now));
        state.reason = Some(format!(
            "the load needed at most {highest} nodes for {}",
            down.stabilization.0
        ));
        return Some(state);
    }
    state.reason = Some("the load is on target".to_owned());
    Some(state)
}

/// A load in tenths of its target. Hysteresis: the reported value stays until the load is half a tenth outside it, so
/// noise causes no status update.
fn damped_load(load: u64, target: u64, before: Option<&SignalStatus>) -> u64 {
    let target = target.max(1);
    let known = before
        .filter(|signal| signal.target == number(target))
        .and_then(|signal| u64::try_from(signal.current).ok());
    // All values are multiplied by 20, to compare twentieths of the target as integers.
    let is_near = |known: &u64| load * 20 + target >= known * 20 && load * 20 < known * 20 + 3 * target;
    match known.filter(is_near) {
        Some(known) => known,
        None => load * 10 / target * target / 10,
    }
}

fn replicas(nodes: u64) -> i32 {
    i32::try_from(nodes).unwrap_or(i32::MAX)
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn length(period: &Period) -> SignedDuration {
    SignedDuration::try_from(period.duration().unwrap_or_default()).unwrap_or(SignedDuration::MAX)
}

fn longest(a: &Period, b: &Period) -> SignedDuration {
    length(a).max(length(b))
}

/// The node count that brings one signal to its target.
fn recommended(nodes: u64, load: u64, target: u64) -> u64 {
    let target = target.max(1);
    let is_near = load * 100 <= target * (100 + DEAD_BAND) && load * 100 >= target * (100 - DEAD_BAND);
    if is_near {
        nodes
    } else {
        (nodes * load).div_ceil(target).max(1)
    }
}

/// The mean load per node for each signal, whether any node rejects spans, and the number of nodes with fresh signals.
fn signals(cluster: &Cluster, observed: &Observed) -> (Vec<Signal>, bool, u64) {
    let fresh: Vec<_> = observed
        .nodes
        .values()
        .filter_map(|node| node.signals)
        .filter(|signals| signals.age_seconds <= FRESH_SECONDS)
        .collect();
    let nodes = u64::try_from(fresh.len()).unwrap_or(u64::MAX);
    let mean = |of: fn(&crate::admin::Signals) -> u64| fresh.iter().map(of).sum::<u64>() / nodes.max(1);
    let targets = cluster.spec.autoscaling.targets.clone().unwrap_or_else(Targets::usual);
    let per_cent = |target: Option<i32>| target.and_then(|target| u64::try_from(target).ok());
    let mut signals = Vec::new();
    if let Some(target) = targets
        .ingest_bytes_per_second
        .as_ref()
        .and_then(|size| size.bytes().ok())
    {
        signals.push(("ingest", mean(|node| node.ingest_bytes_per_second), target));
    }
    if let Some(target) = per_cent(targets.cpu_utilization) {
        signals.push((
            "cpu",
            mean(|node| node.cpu_millis) * 100 / cluster.cpu_millis.max(1),
            target,
        ));
    }
    if let Some(target) = per_cent(targets.memory_utilization) {
        signals.push((
            "memory",
            mean(|node| node.memory_bytes) * 100 / cluster.memory_bytes.max(1),
            target,
        ));
    }
    if let Some(target) = per_cent(targets.disk_utilization) {
        signals.push(("disk", mean(|node| node.wal_percent), target));
    }
    if let Some(target) = per_cent(targets.query_queue_depth) {
        signals.push(("queries", mean(|node| node.query_queue), target));
    }
    let refused = fresh.iter().any(|node| node.rejected_spans_per_second > 0);
    (signals, refused, nodes)
}

/// Records the current recommendation; each entry holds until the next one begins.
fn record(history: &mut Vec<Recommendation>, recommended: u64, now: Timestamp, window: SignedDuration) {
    let recommended = replicas(recommended);
    if history.last().is_none_or(|last| last.high != recommended) {
        history.push(Recommendation {
            at: Some(Time(now)),
            low: recommended,
            high: recommended,
        });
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

/// The recommendations in effect at any time in the window.
fn within(history: &[Recommendation], now: Timestamp, window: SignedDuration) -> impl DoubleEndedIterator<Item = u64> {
    let begin = history
        .iter()
        .rposition(|entry| entry.at.as_ref().is_some_and(|at| now.duration_since(at.0) >= window))
        .unwrap_or(0);
    history[begin..]
        .iter()
        .flat_map(|entry| [entry.low, entry.high])
        .map(|value| u64::try_from(value).unwrap_or(1))
}

#[cfg(test)]
mod tests;

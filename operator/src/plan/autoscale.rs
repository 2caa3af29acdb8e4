//! Autoscaling in mode Operator: the number of nodes for the current load. Pure.
//!
//! The recommendation is stored in the status, never in the spec. **Always holds:**
//! - The autoscaler begins with the pods that exist.
//! - A scale-up needs a higher recommendation throughout its stabilization window (rejected spans count at once), fresh
//!   signals of half the running nodes, and new nodes that can start: the bucket is usable, and no earlier pod still waits.
//! - A node that is down carries no load, so it is wanted on top of those that the survivors' load needs.
//! - A scale-down goes one step. It needs a lower recommendation throughout a longer window, in which no node's signals
//!   were missing. Fewer nodes are recommended only if their projected load meets every target.
//! - Pods that never joined hold no data. After the scale-up's cooldown they are taken back as soon as the load no
//!   longer needs them.
//! - While scanners run, the load of queries adds no node.
//! - Equal recommendations are merged, so that a quiet cluster's status does not change.

pub(super) mod history;
mod load;

use crds::Period;
use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::status::{AutoscalingStatus, OperationKind};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::load::Load;
use super::{ClusterView, DesiredPod};

/// A new pod may be unschedulable for this long while its volume is made.
const START_GRACE: SignedDuration = SignedDuration::from_secs(30);

/// The autoscaler's decision.
#[derive(Debug, Clone, PartialEq)]
pub struct ScalingDecision {
    pub status: AutoscalingStatus,
    /// The reason of the condition `ScalingLimited`, if the nodes cannot follow the load. The message is in `status`.
    pub limit: Option<&'static str>,
}

/// The current recommendation; `None` unless the operator does the autoscaling and knows the cluster's pods.
pub(super) fn decide(view: &ClusterView<'_>) -> Option<ScalingDecision> {
    if view.cluster.spec.autoscaling.mode != AutoscalingMode::Operator || view.slots().is_empty() {
        return None;
    }
    let mut autoscaler = Autoscaler::new(view);
    let limit = autoscaler.run();
    let mut status = autoscaler.status;
    status.desired_replicas = i32::try_from(autoscaler.desired).unwrap_or(i32::MAX);
    Some(ScalingDecision { status, limit })
}

/// The state of one decision.
struct Autoscaler<'a> {
    view: &'a ClusterView<'a>,
    status: AutoscalingStatus,
    desired: u64,
    min: u64,
    max: u64,
    pods: u64,
    /// The pods whose node has not joined, unless their zone is down.
    waiting: Vec<&'a DesiredPod>,
    /// The number of the other pods.
    serving: u64,
    /// The number of those whose node neither the leader nor the operator reaches.
    down: u64,
}

impl<'a> Autoscaler<'a> {
    fn new(view: &'a ClusterView<'a>) -> Self {
        let (cluster, scaling) = (view.cluster, &view.cluster.spec.autoscaling);
        let min = count(scaling.min_replicas).max(u64::from(cluster.floor()));
        let max = if cluster.is_single {
            min
        } else {
            count(scaling.max_replicas).max(min)
        };
        let status = view.observed.saved.autoscaling.clone().unwrap_or_default();
        let pods = view.slots().len() as u64;
        let known = u64::try_from(status.desired_replicas).ok().filter(|known| *known > 0);
        let is_waiting = |slot: &&DesiredPod| view.is_waiting(&slot.pod) && !view.is_group_down(&slot.group);
        let (waiting, others): (Vec<&DesiredPod>, Vec<&DesiredPod>) = view.slots().iter().partition(is_waiting);
        let is_down = |slot: &&DesiredPod| {
            view.node(&slot.pod).is_none() && view.member_in(&slot.pod).is_none_or(|member| !member.reachable)
        };
        Self {
            view,
            status,
            desired: known.unwrap_or(pods).clamp(min, max),
            min,
            max,
            pods,
            serving: others.len() as u64,
            down: others.into_iter().filter(is_down).count() as u64,
            waiting,
        }
    }

    /// Updates the desired count and its reason, and returns the limit that holds it.
    fn run(&mut self) -> Option<&'static str> {
        let (view, operation) = (self.view, self.view.observed.saved.operation.kind);
        if ![OperationKind::None, OperationKind::ScaleUp, OperationKind::ScaleDown].contains(&operation) {
            self.status.reason = Some("nodes are being started, restarted or replaced".to_owned());
            return None;
        }
        // Time in which the load is unknown, or says nothing about the nodes needed, supports no change.
        let unchanged = self.desired.min(self.serving).max(self.min);
        let running = self.serving - self.down;
        let load = Load::measure(view, running);
        let shortfall = (load.reporting < self.serving)
            .then(|| format!("{} of {} nodes report fresh load signals", load.reporting, self.serving));
        if load.reporting * 2 < running || view.ring().is_none() {
            self.record(unchanged, unchanged);
            self.status.reason = shortfall.or_else(|| Some("no leader with a quorum answered".to_owned()));
            return Some("SignalsMissing");
        }
        self.status.signals = load.status(&self.status.signals);
        let mut pods = view.observed.nodes.keys();
        if pods.any(|pod| view.storage_problem(pod).is_some()) {
            self.record(unchanged, unchanged);
            let why = "the bucket is unusable, so new nodes could not start and old ones not drain: see StorageReady";
            self.status.reason = self.take_back().or_else(|| Some(why.to_owned()));
            return Some("StorageUnusable");
        }
        let needed = load.needed_nodes() + self.down;
        let recommended = needed.clamp(self.min, self.max);
        self.record(
            recommended,
            if shortfall.is_some() {
                recommended.max(unchanged)
            } else {
                recommended
            },
        );
        let mut decided = self.scale_up(&load, recommended);
        if decided.is_none() && shortfall.is_none() {
            decided = self.take_back().or_else(|| self.scale_down());
        }
        if decided.is_some() {
            self.status.reason = decided;
            return None;
        }
        let limit = self.limit(needed).or(shortfall.map(|why| ("SignalsMissing", why)));
        let is_moving = self.desired != self.serving || operation != OperationKind::None;
        match &limit {
            Some((_, why)) => self.status.reason = Some(why.clone()),
            // The reason of the last decision stays until that is carried out.
            None if is_moving && self.status.last_scale_time.is_some() => {}
            None => self.status.reason = Some(self.why_unchanged(needed)),
        }
        limit.map(|(reason, _)| reason)
    }

    fn record(&mut self, low: u64, high: u64) {
        let scaling = &self.view.cluster.spec.autoscaling;
        let kept = length(&scaling.scale_up.stabilization).max(length(&scaling.scale_down.stabilization));
        history::record(
            &mut self.status.recommendations,
            low,
            high,
            self.view.observed.now,
            kept,
        );
    }

    /// The lowest and the highest recommendation in a window; `None` if the history is shorter.
    fn range(&self, window: &Period) -> Option<(u64, u64)> {
        history::range(&self.status.recommendations, self.view.observed.now, length(window))
    }

    fn has_passed(&self, wait: SignedDuration, since: Option<&Time>) -> bool {
        since.is_none_or(|since| self.view.observed.now.duration_since(since.0) >= wait)
    }

    fn change_to(&mut self, nodes: u64) {
        let now = Some(Time(self.view.observed.now));
        if nodes > self.desired {
            self.status.last_scale_up_time.clone_from(&now);
        }
        (self.desired, self.status.last_scale_time) = (nodes, now);
    }

    /// Like the next two steps, returns the reason if it changed the desired count.
    fn scale_up(&mut self, load: &Load, recommended: u64) -> Option<String> {
        let up = &self.view.cluster.spec.autoscaling.scale_up;
        let wanted = if load.is_shed {
            recommended
        } else {
            self.range(&up.stabilization)?.0
        };
        let has_cooled = self.has_passed(length(&up.cooldown), self.status.last_scale_up_time.as_ref());
        if wanted <= self.desired || self.serving < self.desired || !has_cooled {
            return None;
        }
        self.change_to(wanted.min(self.desired + count(up.max_step)).min(self.max));
        Some(match (load.is_shed, self.down) {
            (true, _) => "nodes refuse spans".to_owned(),
            (false, 0) => format!("the load needs {wanted} nodes"),
            (false, down) => format!(
                "the load needs {} nodes besides the {down} down",
                wanted.saturating_sub(down)
            ),
        })
    }

    /// Gives up pods that have not joined. A StatefulSet can only lose its last pods.
    fn take_back(&mut self) -> Option<String> {
        let up = &self.view.cluster.spec.autoscaling.scale_up;
        // A load at the threshold would otherwise take back every pod while it starts, and then add it again.
        if !self.has_passed(length(&up.cooldown), self.status.last_scale_up_time.as_ref()) {
            return None;
        }
        let (_, highest) = self.range(&up.stabilization)?;
        let is_last = |slot: &&&DesiredPod| {
            let mut others = self.view.slots().iter().filter(|other| other.group == slot.group);
            others.all(|other| other.ordinal <= slot.ordinal || self.waiting.contains(&other))
        };
        let removable = self.waiting.iter().filter(is_last).count() as u64;
        let next = (self.pods - removable).max(highest).max(self.min);
        if next >= self.desired {
            return None;
        }
        let cause = self.start_failure().map(|cause| format!("; {cause}"));
        let why = format!(
            "{} pods that did not start are removed{}",
            self.desired - next,
            cause.unwrap_or_default()
        );
        self.change_to(next);
        Some(why)
    }

    fn scale_down(&mut self) -> Option<String> {
        let down = &self.view.cluster.spec.autoscaling.scale_down;
        let (_, highest) = self.range(&down.stabilization)?;
        let next = self
            .desired
            .saturating_sub(count(down.max_step))
            .max(highest)
            .max(self.min);
        let has_waited = self.has_passed(length(&down.stabilization), self.status.last_scale_up_time.as_ref())
            && self.has_passed(length(&down.cooldown), self.status.last_scale_time.as_ref());
        let is_removing = self.pods > self.desired;
        if !down.enabled || is_removing || next >= self.desired || !has_waited {
            return None;
        }
        self.change_to(next);
        Some(format!(
            "the load needed at most {highest} nodes for {}",
            down.stabilization.0
        ))
    }

    /// The first pod that has not joined and has a known cause, with that cause.
    fn start_failure(&self) -> Option<String> {
        let cause = |slot: &&DesiredPod| Some(format!("{}: {}", slot.pod, self.view.not_running_reason(slot)?));
        self.waiting.iter().find_map(cause)
    }

    /// The limit that keeps the nodes from following the load: a condition's reason and its message.
    fn limit(&self, needed: u64) -> Option<(&'static str, String)> {
        let (cluster, ring) = (self.view.cluster, self.view.ring()?);
        let is_late = self.has_passed(START_GRACE, self.status.last_scale_time.as_ref());
        if let Some(cause) = self.start_failure().filter(|_| is_late && self.serving < self.desired) {
            let why = format!(
                "{} of {} nodes run, and no more are added; {cause}",
                self.serving, self.desired
            );
            return Some(("PodsNotStarted", why));
        }
        if needed > self.max && self.desired == self.max {
            let is_capped = cluster.is_single && cluster.spec.autoscaling.max_replicas > 1;
            return Some(match is_capped {
                true => (
                    "TlsDisabled",
                    format!("the load needs {needed} nodes, which need TLS: set spec.tls.mode"),
                ),
                false => (
                    "MaxReplicas",
                    format!(
                        "the load needs {needed} nodes, and maxReplicas is {}: raise it",
                        self.max
                    ),
                ),
            });
        }
        let (shards, nodes) = (u64::from(ring.shards.total), self.serving);
        (!cluster.settings.shards.follow_nodes && shards < nodes).then(|| {
            (
                "TooFewShards",
                format!(
                    "{shards} shards leave some of {nodes} nodes idle: remove shards.follow_nodes from spec.config"
                ),
            )
        })
    }

    fn why_unchanged(&self, needed: u64) -> String {
        let why = if needed > self.desired {
            "above target: waiting for scaleUp's stabilization and cooldown"
        } else if needed == self.desired {
            "on target"
        } else if self.desired == self.min {
            "below target, and the minimum of nodes is reached"
        } else if self.view.cluster.spec.autoscaling.scale_down.enabled {
            "below target: waiting for scaleDown's stabilization and cooldown"
        } else {
            "below target, and scaleDown is disabled"
        };
        format!("the load is {why}")
    }
}

fn count(number: i32) -> u64 {
    u64::try_from(number).unwrap_or(1).max(1)
}

fn length(period: &Period) -> SignedDuration {
    SignedDuration::try_from(period.duration().unwrap_or_default()).unwrap_or(SignedDuration::MAX)
}

#[cfg(test)]
mod tests;

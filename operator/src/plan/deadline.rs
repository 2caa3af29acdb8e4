//! The progress deadline: turns any wait that has lasted for `spec.upgrade.progressDeadline` into a stall.
//!
//! Progress is another operation, target, step or pod count, or a new spec. A message does not count, or a crash loop would.
//! A wait that has a time of its own is exempt until that has passed.

use std::time::Duration;

use crds::cluster::status::OperationKind;

use super::{ClusterView, Decision, DesiredPod, Stall, founder, replace, upgrade};
use crate::admin::MemberState;
use crate::cluster::Cluster;
use crate::names;
use crate::observe::state::SavedState;

/// The reason of a stall by the deadline.
pub const EXCEEDED: &str = "ProgressDeadlineExceeded";

pub fn of(cluster: &Cluster) -> Duration {
    cluster
        .spec
        .upgrade
        .progress_deadline
        .duration()
        .unwrap_or(Duration::MAX)
}

pub(super) fn enforce(view: &ClusterView<'_>, mut decision: Decision) -> Decision {
    let (cluster, observed) = (view.cluster, view.observed);
    let is_operating = decision.saved.operation.kind != OperationKind::None || view.unsettled().is_some();
    if cluster.is_paused() || !(decision.is_due || (is_operating && !cluster.spec.hibernated)) {
        decision.saved.progressed_at = None;
        return decision;
    }
    let has_progressed = observed.is_spec_new || position(&decision.saved) != position(&observed.saved);
    let since = observed
        .saved
        .progressed_at
        .filter(|_| !has_progressed)
        .unwrap_or(observed.now);
    decision.saved.progressed_at = Some(since);
    if decision.stalled.is_none() && observed.since(since) > of(cluster) && !has_own_time(view, &decision.saved) {
        let trouble = decision
            .saved
            .operation
            .trouble
            .iter()
            .map(|error| format!(": {error}"));
        let message = format!(
            "no progress for {} (spec.upgrade.progressDeadline): {}{}. {}",
            cluster.spec.upgrade.progress_deadline.0,
            decision.message,
            String::from_iter(trouble),
            remedy(view, &decision.saved)
        );
        decision.stalled = Some(Stall {
            reason: EXCEEDED,
            message,
        });
    }
    decision
}

fn position(saved: &SavedState) -> impl PartialEq {
    let operation = &saved.operation;
    (operation.kind, &operation.target, &operation.step, &saved.groups)
}

fn has_own_time(view: &ClusterView<'_>, saved: &SavedState) -> bool {
    let is_starting = |pod: &str| {
        view.pod(pod)
            .is_some_and(|pod| pod.ip.is_some() && pod.failure_message.is_none())
    };
    let is_awaited = |slot: &DesiredPod| replace::time_left(view, &slot.pod).is_some_and(|left| !left.is_zero());
    match saved.operation.kind {
        // The startup probe limits a restore.
        OperationKind::Bootstrap => {
            let spec = &view.cluster.spec;
            let restores_backup = spec.backup.as_ref().is_some_and(|backup| backup.restore.is_some());
            (spec.storage.restore_from.is_some() || restores_backup) && is_starting(&founder(view.cluster))
        }
        OperationKind::ScaleDown
            if view
                .members()
                .any(|member| member.state == MemberState::Leaving && member.shards > 0) =>
        {
            true
        }
        _ if saved.operation.step.as_deref() == Some(upgrade::SOAK) => true,
        _ => view.ring().is_some() && !view.cluster.is_single && view.slots().iter().any(is_awaited),
    }
}

/// The cause that the step's own message lacks, and what to do about it.
fn remedy(view: &ClusterView<'_>, saved: &SavedState) -> String {
    let (name, namespace) = (&view.cluster.name, &view.cluster.namespace);
    let is_down = |slot: &&DesiredPod| {
        view.pod(&slot.pod)
            .is_none_or(|pod| !pod.is_ready || pod.is_terminating)
    };
    let Some(slot) = view.slots().iter().find(is_down) else {
        return match (&saved.operation.trouble, view.ring_unknown_reason()) {
            (Some(_), _) => "Correct what the error names; the operator keeps trying".to_owned(),
            (None, Some(reason)) => format!("Cause: {reason}"),
            (None, None) => format!(
                "Revert the last change, or find the cause in the nodes' logs: kubectl tracing logs {name} -n {namespace}"
            ),
        };
    };
    let pod = &slot.pod;
    let give_up = format!("kubectl annotate trc {name} {}={pod}", names::FORCE_REMOVE);
    let machine = view.pod(pod).and_then(|pod| pod.machine.as_ref());
    match (view.not_running_reason(slot), machine) {
        _ if view.is_volume_lost(pod) && !view.is_stranded(pod) => {
            format!("{pod} has lost its volume. Bring its machine back, or give the volume up: {give_up}")
        }
        (Some(cause), _) => {
            format!("{pod}: {cause}. Correct that, or revert the last change: a broken pod is replaced at once")
        }
        (None, Some(machine)) => format!(
            "See kubectl describe pod {pod}. If its machine is gone for good, kubectl delete node {machine}; to give up only its \
             volume, {give_up}"
        ),
        (None, None) => format!("See kubectl describe pod {pod}, and correct what its events name"),
    }
}

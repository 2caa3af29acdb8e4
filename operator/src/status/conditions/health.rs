//! The overall health of a cluster: the conditions `Ready`, `Available`, `Stalled`, `Reconciling`, `Bootstrapped` and
//! `StorageReady`, and the phase. Pure.

use crds::ConditionType;
use crds::cluster::status::OperationKind;

use super::storage::{NOT_CHECKED, fenced, storage_condition};
use super::{Conditions, UNSEEN, certificates, objects, writes};
use crate::apply::AppliedState;
use crate::observe::state::ObservedClaim;
use crate::ownership;
use crate::plan::{ClusterView, Decision, Stall, resize};

/// The facts from which these conditions follow, computed once so that they cannot contradict each other.
pub(super) struct Health<'a> {
    view: &'a ClusterView<'a>,
    decision: &'a Decision,
    ready_pods: usize,
    /// No operation runs or is due. Updates that the spec holds back do not count.
    is_settled: bool,
    is_available: bool,
    /// Reason and message of a refusal that stops all writes, although the nodes run.
    outage: Option<(String, String)>,
    /// Why availability is unknown: a leader that the operator cannot reach may still serve clients.
    unseen: Option<String>,
    stall: Option<Stall>,
    /// Status, reason and message of `StorageReady`.
    storage: (bool, &'static str, String),
    /// Status, reason and message of `CertificatesReady`.
    certificates: Option<(bool, &'static str, String)>,
    /// The first pod that does not run, and the cause.
    pod_failure: Option<(&'a String, String)>,
}

impl<'a> Health<'a> {
    pub(super) fn new(view: &'a ClusterView<'a>, decision: &'a Decision, applied: &AppliedState<'_>) -> Self {
        let slots = || view.slots().iter();
        let ready_pods = slots().filter(|slot| view.is_pod_ready(&slot.pod)).count();
        let has_all_shards = view.cluster.is_single || view.ring().is_some_and(|ring| ring.shards.unavailable == 0);
        let is_running = has_all_shards && ready_pods > 0;
        let fenced = fenced(view);
        let by_fence = fenced
            .as_ref()
            .map(|stall| (stall.reason.to_owned(), "another cluster owns the prefix".to_owned()));
        let outage = by_fence.or_else(|| writes::outage(view)).filter(|_| is_running);
        let is_available = is_running && outage.is_none();
        let is_current = view.is_settled() || (decision.held.is_some() && view.unsettled().is_none());
        let failed = slots().find_map(|slot| Some((&slot.pod, view.not_running_reason(slot)?)));
        // A name conflict takes precedence: clients that use the name reach a foreign object.
        let name_conflict = (!applied.taken().is_empty()).then(|| Stall {
            reason: "NameTaken",
            message: ownership::advice(applied.taken()),
        });
        let is_small =
            |claim: &ObservedClaim| claim.retired.is_none() && claim.requested_bytes < view.cluster.volume_bytes;
        let refusal = applied
            .growth_refusal()
            .filter(|_| view.observed.claims.values().any(is_small));
        let resize_refused = refusal.map(|refusal| Stall {
            reason: "VolumeResizeFailed",
            message: format!("{refusal}; {}", resize::REMEDY),
        });
        Self {
            view,
            decision,
            ready_pods,
            is_settled: is_current && decision.saved.operation.kind == OperationKind::None && !decision.is_due,
            is_available,
            outage,
            unseen: view.ring_unknown_reason().filter(|_| !is_available),
            stall: name_conflict
                .or(fenced)
                .or(resize_refused)
                .or_else(|| decision.stalled.clone())
                .or_else(|| objects::refused_template(view.cluster)),
            storage: storage_condition(view.observed, failed.as_ref().map(|(_, cause)| cause.as_str())),
            certificates: certificates::evaluate(view.cluster, view.observed, applied),
            pod_failure: failed,
        }
    }

    /// A stalled cluster is not ready even if it serves.
    fn is_ready(&self) -> bool {
        self.stall.is_none() && self.is_settled && self.is_available && self.storage.0
    }

    /// The current step, and the error of its last action.
    fn progress(&self) -> String {
        match &self.decision.saved.operation.trouble {
            Some(error) => format!("{}: {error}", self.decision.message),
            None => self.decision.message.clone(),
        }
    }

    fn waiting_for(&self) -> String {
        match &self.pod_failure {
            Some((pod, cause)) => format!("{pod}: {cause}"),
            None => self.progress(),
        }
    }

    /// The cause for which a cluster that is not stalled is not ready, and the remedy.
    fn cause_and_remedy(&self) -> String {
        let cluster = self.view.cluster;
        let operation = &self.decision.saved.operation;
        let namespace = &cluster.namespace;
        let down = self.view.slots().iter().find(|slot| !self.view.is_pod_ready(&slot.pod));
        let remedy = match (&self.pod_failure, down) {
            (Some(_), _) => "If this lasts, correct that cause, or revert the last change".to_owned(),
            _ if operation.trouble.is_some() => "Correct what the error names; the operator keeps trying".to_owned(),
            _ if operation.kind != OperationKind::None => "Wait: the operator is working on this".to_owned(),
            (None, Some(slot)) => format!("If this lasts, see kubectl describe pod {} -n {namespace}", slot.pod),
            (None, None) => format!(
                "If this lasts, see kubectl tracing logs {} -n {namespace}",
                cluster.name
            ),
        };
        format!("{}. {remedy}", self.waiting_for().trim_end_matches('.'))
    }

    pub(super) fn set_ready(&self, conditions: &mut Conditions<'_>) {
        let (has_storage, storage_reason, storage_message) = &self.storage;
        if let Some(stall) = &self.stall {
            conditions.set(ConditionType::Ready, false, stall.reason, &stall.message);
        } else if self.is_ready() {
            let held = self.decision.held.as_ref();
            let held = held.map_or_else(String::new, |held| format!("; {held}"));
            let message = format!("{} of {} nodes serve{held}", self.ready_pods, self.view.slots().len());
            conditions.set(ConditionType::Ready, true, "Running", message);
        } else if let Some(message) = &self.unseen {
            conditions.set_unknown(ConditionType::Ready, UNSEEN, message);
        } else if !has_storage && (self.is_settled || *storage_reason != NOT_CHECKED) {
            conditions.set(ConditionType::Ready, false, storage_reason, storage_message);
        } else if let Some((reason, message)) = &self.outage {
            conditions.set(ConditionType::Ready, false, reason, message);
        } else if let Some((false, reason, message)) = self.certificates.as_ref().filter(|_| !self.is_available) {
            conditions.set(ConditionType::Ready, false, reason, message);
        } else if !self.decision.saved.bootstrapped {
            conditions.set(ConditionType::Ready, false, "Bootstrapping", self.cause_and_remedy());
        } else if self.is_available && self.view.cluster.is_paused() && self.pod_failure.is_none() {
            let name = &self.view.cluster.name;
            let message =
                format!("changes of the resource wait for the end of the pause: kubectl tracing resume {name}");
            conditions.set(ConditionType::Ready, false, "Paused", message);
        } else if self.is_available {
            conditions.set(ConditionType::Ready, false, "Progressing", self.cause_and_remedy());
        } else {
            conditions.set(ConditionType::Ready, false, "Unavailable", self.cause_and_remedy());
        }
    }

    pub(super) fn set_available(&self, conditions: &mut Conditions<'_>) {
        if self.is_available {
            conditions.set(
                ConditionType::Available,
                true,
                "Serving",
                "the cluster accepts spans and answers queries",
            );
        } else if let Some(message) = &self.unseen {
            conditions.set_unknown(ConditionType::Available, UNSEEN, message);
        } else if let Some((reason, message)) = &self.outage {
            conditions.set(
                ConditionType::Available,
                false,
                reason,
                format!("only queries are answered; {message}"),
            );
        } else {
            conditions.set(ConditionType::Available, false, "NotServing", self.waiting_for());
        }
    }

    /// Never sets both: kstatus reads the first of the two, and would wait for a step that needs manual intervention.
    pub(super) fn set_stalled_or_reconciling(&self, conditions: &mut Conditions<'_>) {
        let kind = self.decision.saved.operation.kind;
        // Unreachable nodes alone are no sign of work in progress.
        let is_unseen = self.unseen.is_some() && kind == OperationKind::None;
        if let Some(stall) = &self.stall {
            conditions.set(ConditionType::Stalled, true, stall.reason, &stall.message);
        } else if !self.is_settled && !self.view.cluster.is_paused() && !is_unseen {
            let reason = match kind {
                OperationKind::None => "Progressing".to_owned(),
                kind => format!("{kind:?}"),
            };
            conditions.set(ConditionType::Reconciling, true, &reason, self.progress());
        }
    }

    pub(super) fn set_bootstrapped(&self, conditions: &mut Conditions<'_>) {
        let saved = &self.decision.saved;
        if saved.bootstrapped {
            let id = saved.cluster_id.as_deref().unwrap_or_default();
            conditions.set(ConditionType::Bootstrapped, true, "RingMade", format!("cluster {id}"));
        } else {
            conditions.set(
                ConditionType::Bootstrapped,
                false,
                "WaitingForNodes",
                self.waiting_for(),
            );
        }
    }

    pub(super) fn set_storage_ready(&self, conditions: &mut Conditions<'_>) {
        let (is_usable, reason, message) = &self.storage;
        if self.view.observed.nodes.is_empty() && self.unseen.is_some() && *reason == NOT_CHECKED {
            let message = "only nodes can check the bucket, and none answers the operator";
            conditions.set_unknown(ConditionType::StorageReady, UNSEEN, message);
        } else {
            conditions.set(ConditionType::StorageReady, *is_usable, reason, message);
        }
    }

    pub(super) fn phase(&self) -> &'static str {
        match self.decision.saved.operation.kind {
            _ if self.view.cluster.is_paused() => "Paused",
            _ if self.stall.is_some() => "Stalled",
            OperationKind::Bootstrap => "Bootstrapping",
            OperationKind::ScaleUp => "ScalingUp",
            OperationKind::ScaleDown => "ScalingDown",
            OperationKind::Upgrade => "Upgrading",
            OperationKind::Restart => "Restarting",
            OperationKind::Move => "Moving",
            OperationKind::Replace => "Replacing",
            OperationKind::Resize => "Resizing",
            OperationKind::RotateCA => "RotatingCA",
            OperationKind::None if self.is_ready() => "Running",
            OperationKind::None if self.outage.is_some() => "Degraded",
            OperationKind::None if self.is_settled && self.is_available => "Degraded",
            OperationKind::None if self.is_available => "Progressing",
            OperationKind::None if self.unseen.is_some() => "Unknown",
            OperationKind::None => "Pending",
        }
    }
}

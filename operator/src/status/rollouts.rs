//! Verdicts on rollouts as `status.rollouts`, the condition `RolloutsPass` and the event `RolloutDiffers`.
//!
//! A failed rollout is a problem of the application, not of the store, so it has no effect on `Ready`.

use crds::ConditionType;
use crds::cluster::rollouts::{RolloutStatus, RolloutVerdict};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder};

use crate::api::publish_event;
use crate::observe::rollouts::{Subscriber, sort_and_bound};
use crate::status::Conditions;

/// Sets the condition of the resource with this uid if it names `workloads`, and returns its rollouts.
pub fn report(
    conditions: &mut Conditions<'_>,
    subscribers: &[Subscriber],
    uid: &str,
    workloads: &[String],
) -> Vec<RolloutStatus> {
    let Some(subscriber) = subscribers.iter().find(|subscriber| subscriber.uid == uid) else {
        if !workloads.is_empty() {
            let message =
                "name the workloads in each TracingTenant if auth.mode is Header, and otherwise in the TracingCluster";
            conditions.set_unknown(ConditionType::RolloutsPass, "WrongResource", message);
        }
        return Vec::new();
    };
    let worst = subscriber.rollouts.first().map(|rollout| {
        let message = rollout.message.as_deref().unwrap_or_default();
        (
            rollout.verdict,
            format!("{}/{}: {message}", rollout.namespace, rollout.workload),
        )
    });
    match (worst, &subscriber.problem) {
        (Some((RolloutVerdict::Fail, message)), _) => {
            conditions.set(ConditionType::RolloutsPass, false, "RolloutDiffers", message)
        }
        (_, Some(problem)) => {
            let message = format!("{problem}. Set the chart's value rbac.rollouts to true");
            conditions.set_unknown(ConditionType::RolloutsPass, "ReplicaSetsUnreadable", message);
        }
        (Some((RolloutVerdict::Inconclusive, message)), _) => {
            conditions.set_unknown(ConditionType::RolloutsPass, "Inconclusive", message)
        }
        (Some(_), _) => conditions.set(
            ConditionType::RolloutsPass,
            true,
            "Passed",
            "every rollout of the last hour has passed",
        ),
        (None, _) => conditions.set(
            ConditionType::RolloutsPass,
            true,
            "NoRollouts",
            "no workload was rolled out in the last hour",
        ),
    }
    subscriber.rollouts.clone()
}

/// The tenants' rollouts for the cluster's status, from which the metric is derived. Messages appear only in the
/// tenants' own statuses.
pub(super) fn of_tenants(subscribers: &[Subscriber]) -> Vec<RolloutStatus> {
    let tenants = subscribers.iter().filter(|subscriber| subscriber.tenant.is_some());
    let rollouts = tenants.flat_map(|tenant| tenant.rollouts.iter().cloned());
    let mut rollouts = rollouts
        .map(|rollout| RolloutStatus {
            message: None,
            checked_at: None,
            ..rollout
        })
        .collect();
    sort_and_bound(&mut rollouts);
    rollouts
}

/// Writes an event about the workload of each rollout that has failed since the status `before`.
pub async fn publish_failures(recorder: &Recorder, before: &[RolloutStatus], after: &[RolloutStatus]) {
    for rollout in after {
        let has_failed =
            |other: &RolloutStatus| other.verdict == RolloutVerdict::Fail && other.is_same_rollout(rollout);
        if !has_failed(rollout) || rollout.message.is_none() || before.iter().any(has_failed) {
            continue;
        }
        let reference = |kind: &str, name: String, uid| ObjectReference {
            api_version: Some(
                if kind == "Rollout" {
                    "argoproj.io/v1alpha1"
                } else {
                    "apps/v1"
                }
                .to_owned(),
            ),
            kind: Some(kind.to_owned()),
            namespace: Some(rollout.namespace.clone()),
            name: Some(name),
            uid,
            ..ObjectReference::default()
        };
        let event = Event {
            type_: EventType::Warning,
            reason: "RolloutDiffers".to_owned(),
            note: rollout.message.clone(),
            action: "Compare".to_owned(),
            // Without it, the events of two rollouts would be merged into the first.
            secondary: Some(reference(
                "ReplicaSet",
                format!("{}-{}", rollout.workload, rollout.hash),
                None,
            )),
        };
        let workload = reference(&rollout.kind, rollout.workload.clone(), Some(rollout.uid.clone()));
        publish_event(recorder, &event, &workload).await;
    }
}

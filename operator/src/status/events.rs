//! Kubernetes Events: one per transition, never one per reconciliation. Pure.

use std::collections::BTreeMap;

use crds::cluster::redaction::RedactRule;
use crds::cluster::status::{Operation, OperationKind};
use crds::{ConditionType, TracingClusterSpec, TracingClusterStatus, TracingTenantStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::status::by_type;
use crate::status::conditions::UNSEEN;
use crate::status::conditions::access::OPEN_TO_OUTSIDE;

/// An event to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEvent {
    pub is_warning: bool,
    /// The event's `reason` field, in CamelCase.
    pub reason: String,
    /// The event's `action` field: the operation in progress.
    pub action: String,
    pub message: String,
    /// The related pod. Without it, events that differ only in their message are merged into the first.
    pub pod: Option<String>,
}

pub(super) fn event(is_warning: bool, reason: &str, action: &str, message: &str) -> NewEvent {
    NewEvent {
        is_warning,
        reason: reason.to_owned(),
        action: action.to_owned(),
        message: message.chars().take(1_000).collect(),
        pod: None,
    }
}

fn about(pod: &str, reason: &str, action: &str, message: &str) -> NewEvent {
    NewEvent {
        pod: Some(pod.to_owned()),
        ..event(false, reason, action, &format!("{pod} {message}"))
    }
}

/// The event for the start of an operation.
fn begun(operation: &Operation, status: &TracingClusterStatus) -> Option<NewEvent> {
    let action = format!("{:?}", operation.kind);
    let all = |reason: &str, message: &str| Some(event(false, reason, &action, message));
    let one = |reason: &str, message: &str| {
        let pod = operation.target.as_deref().unwrap_or("a node");
        Some(about(pod, reason, &action, message))
    };
    match (operation.kind, &status.target_version) {
        (OperationKind::None, _) => None,
        (OperationKind::Bootstrap, _) => all("Bootstrapping", "the nodes form their ring"),
        (OperationKind::ScaleUp, _) => all("ScalingUp", "nodes are added"),
        (OperationKind::ScaleDown, _) => one("ScalingDown", "is drained and removed"),
        (OperationKind::Upgrade, Some(version)) => one("UpgradeStarted", &format!("restarts with version {version}")),
        (OperationKind::Upgrade, None) => one("UpgradeStarted", "restarts with another version"),
        (OperationKind::Restart, _) => one("RestartStarted", "restarts with changed settings or resources"),
        (OperationKind::Move, _) => one("MoveStarted", "moves to another machine, zone or storage class"),
        (OperationKind::Replace, _) => one("ReplaceStarted", "gets a new volume"),
        (OperationKind::Resize, _) => all("ResizeStarted", "volumes grow"),
        (OperationKind::RotateCA, _) => all("CARotationStarted", "the certificate authority is renewed"),
    }
}

/// The event for the end of an operation. It may have done nothing because the spec was reverted, so join and leave
/// events come from the ring instead.
fn ended(operation: &Operation) -> Option<NewEvent> {
    let action = format!("{:?}", operation.kind);
    let all = |reason: &str, message: &str| Some(event(false, reason, &action, message));
    match operation.kind {
        OperationKind::Bootstrap => all("Bootstrapped", "the ring is formed"),
        OperationKind::Upgrade | OperationKind::Restart => {
            let pod = operation.target.as_deref()?;
            Some(about(pod, "RestartEnded", &action, "is done with its restart"))
        }
        OperationKind::Resize => all("ResizeEnded", "volume expansion was requested"),
        OperationKind::RotateCA => all("CertificateRenewed", "nodes trust the new certificate authority alone"),
        _ => None,
    }
}

/// Events for members that joined the ring or left it permanently.
fn members(before: &TracingClusterStatus, after: &TracingClusterStatus) -> Vec<NewEvent> {
    let ids = |status: &TracingClusterStatus| -> BTreeMap<String, String> {
        let members = status.members.iter();
        members
            .filter_map(|member| Some((member.raft_id.clone()?, member.pod.clone())))
            .collect()
    };
    let (known, are) = (ids(before), ids(after));
    let mut were = known.clone();
    // A removed node is no longer a member when its removal is recorded; the operation still knows its pod.
    if let Some(operation) = &before.operation
        && let (Some(id), Some(pod)) = (&operation.target_id, &operation.target)
    {
        were.entry(id.clone()).or_insert_with(|| pod.clone());
    }
    let joined = are.iter().filter(|(id, _)| !known.contains_key(*id));
    let joined = joined.map(|(_, pod)| about(pod, "NodeJoined", "Observe", "joined the ring"));
    let left = after.retired.iter().filter(|id| !before.retired.contains(id));
    let left = left.map(|id| {
        let pod = were.get(id).cloned().unwrap_or_else(|| "a former node".to_owned());
        about(
            &pod,
            "NodeRemoved",
            "Observe",
            "left the ring permanently; its shards are on other nodes",
        )
    });
    joined.chain(left).collect()
}

/// The warning that this cluster was rebuilt on a prefix. Only a rebuild gives the owner's id an epoch, after a hyphen.
fn takeover(before: &TracingClusterStatus, after: &TracingClusterStatus) -> Option<NewEvent> {
    let owner = after.owner_id.as_ref().filter(|owner| owner.contains('-'))?;
    let message =
        format!("this cluster was rebuilt from its bucket, and owns the prefix as {owner}; the former owner is fenced");
    (before.owner_id != after.owner_id).then(|| event(true, "PrefixTakenOver", "Observe", &message))
}

/// The warning that blocks were copied back from the backup.
fn repair(before: &TracingClusterStatus, after: &TracingClusterStatus) -> Option<NewEvent> {
    let last_repair = |status: &TracingClusterStatus| status.backup.as_ref()?.last_repair.clone();
    let message = "blocks were lost or damaged in the bucket, and were copied back from the backup: find out what changes the \
                   bucket, such as a lifecycle rule";
    let is_new = last_repair(after).is_some() && last_repair(after) != last_repair(before);
    is_new.then(|| event(true, "BlocksRepaired", "Observe", message))
}

fn applied_rules(status: &TracingClusterStatus) -> Vec<RedactRule> {
    let spec = status
        .applied_spec
        .as_deref()
        .map(serde_json::from_str::<TracingClusterSpec>);
    spec.and_then(Result::ok)
        .map(|spec| spec.limits.redact)
        .unwrap_or_default()
}

/// The warning that rules of redaction have ended. It does not quote them, because a pattern may spell a secret.
pub fn redaction_removed(before: &[RedactRule], after: &[RedactRule]) -> Option<NewEvent> {
    let removed = before.iter().filter(|rule| !after.contains(rule)).count();
    let message = format!(
        "{removed} of {} rules in spec.limits.redact were removed or changed; values that only they matched are now stored",
        before.len()
    );
    (removed > 0).then(|| event(true, "RedactionRemoved", "Apply", &message))
}

/// The events for the transitions between two statuses.
pub fn between(before: &TracingClusterStatus, after: &TracingClusterStatus) -> Vec<NewEvent> {
    let mut reported = Vec::new();
    let operation = |status: &TracingClusterStatus| status.operation.clone().unwrap_or_default();
    let (was, is) = (operation(before), operation(after));
    if (was.kind, &was.target, &was.started_at) != (is.kind, &is.target, &is.started_at) {
        reported.extend(ended(&was));
        reported.extend(begun(&is, after));
    }
    if let (Some(old), Some(new)) = (&before.version, &after.version)
        && old != new
        && after.target_version.is_none()
    {
        let message = format!("every node runs version {new}; it was {old}");
        reported.push(event(false, "VersionChanged", "Observe", &message));
    }
    if let (Some(old), Some(new)) = (&before.autoscaling, &after.autoscaling)
        && old.desired_replicas != new.desired_replicas
    {
        let (from, to, why) = (old.desired_replicas, new.desired_replicas, new.reason.as_deref());
        let message = format!("from {from} to {to} nodes: {}", why.unwrap_or_default());
        // Events of the same action would be merged into the first.
        reported.push(event(false, "Autoscaled", &format!("Scale{from}To{to}"), &message));
    }
    if let (Some(old), Some(new)) = (&before.scanners, &after.scanners)
        && old.desired_replicas != new.desired_replicas
    {
        let (from, to, why) = (old.desired_replicas, new.desired_replicas, new.reason.as_deref());
        let message = format!("from {from} to {to} scanners: {}", why.unwrap_or_default());
        reported.push(event(false, "ScannersScaled", &format!("Scale{from}To{to}"), &message));
    }
    reported.extend(members(before, after));
    reported.extend(takeover(before, after));
    reported.extend(repair(before, after));
    if before.applied_spec != after.applied_spec {
        reported.extend(redaction_removed(&applied_rules(before), &applied_rules(after)));
    }
    let conditions = by_type(&after.conditions).into_values();
    reported.extend(conditions.filter_map(|condition| of_condition(&before.conditions, condition)));
    reported
}

/// The event for a condition whose status or reason has changed.
fn of_condition(before: &[Condition], condition: &Condition) -> Option<NewEvent> {
    use ConditionType::*;
    let kind = ConditionType::of(condition)?;
    let former = kind.find(before);
    if former.is_some_and(|former| former.status == condition.status && former.reason == condition.reason) {
        return None;
    }
    let is_true = condition.status == "True";
    let is_false = condition.status == "False";
    let reason = condition.reason.as_str();
    // A ring that forms, wakes up or recovers has no quorum to lose.
    let had_quorum = former.is_some_and(|former| {
        !["Bootstrapping", "Hibernating", "Hibernated", "NoLeader"].contains(&former.reason.as_str())
    });
    let (is_warning, reason, action) = match kind {
        Stalled if is_true => (true, reason, "Plan"),
        ObjectsRefused if is_true => (true, reason, "Apply"),
        Hibernated | Paused if is_true => (false, kind.as_str(), "Plan"),
        StorageReady if is_false && reason != "WaitingForNodes" => (true, reason, "Probe"),
        QuorumHealthy if had_quorum && reason == "NoLeader" => (true, "QuorumLost", "Observe"),
        QuorumHealthy if had_quorum && reason == "VoterDown" => (true, "QuorumAtRisk", "Observe"),
        AccessProtected if reason == OPEN_TO_OUTSIDE => (true, reason, "Observe"),
        SpecOutdated | SpecIneffective => (true, kind.as_str(), "Plan"),
        RetentionShortened => (true, kind.as_str(), "Observe"),
        GrafanaReady if is_false => (true, "GrafanaNotReady", "Apply"),
        WritesAccepted | RetentionMet | CopiesApart | ClaimsIntact if is_false => (true, reason, "Observe"),
        ScannersReady if ["NoScanner", "NoCertificate", "PodsNotStarted"].contains(&reason) => {
            (true, reason, "Observe")
        }
        RemoteClustersReachable if reason == "Unreachable" => (true, "RemoteClusterUnreachable", "Observe"),
        ScalingLimited if reason != "SignalsMissing" => (true, reason, "Plan"),
        Restored => (!is_true && reason != "Copying", reason, "Restore"),
        Ready if is_true => (false, "Ready", "Observe"),
        _ => return None,
    };
    Some(event(is_warning, reason, action, &condition.message))
}

/// One event when a tenant is rejected, unless it is only waiting for the nodes.
pub fn of_tenant(before: Option<&TracingTenantStatus>, after: &TracingTenantStatus) -> Option<NewEvent> {
    let refusal = |status: &TracingTenantStatus| {
        let accepted = ConditionType::Accepted.find(&status.conditions);
        let refused = accepted.filter(|accepted| accepted.status == "False" && accepted.reason != UNSEEN)?;
        Some((refused.reason.clone(), refused.message.clone()))
    };
    let (reason, message) = refusal(after)?;
    let former = before.and_then(refusal).map(|(reason, _)| reason);
    (former.as_ref() != Some(&reason)).then(|| event(true, &format!("Tenant{reason}"), "Accept", &message))
}

#[cfg(test)]
mod tests {
    //! Tests of the events between two statuses.

    use crds::cluster::status::MemberStatus;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;
    use crate::status::Conditions;

    fn status(kind: OperationKind, stalled: Option<&str>) -> TracingClusterStatus {
        let conditions = stalled.map(|reason| Condition {
            type_: "Stalled".to_owned(),
            status: "True".to_owned(),
            reason: reason.to_owned(),
            message: "why".to_owned(),
            observed_generation: None,
            last_transition_time: Time(jiff::Timestamp::UNIX_EPOCH),
        });
        TracingClusterStatus {
            operation: Some(Operation {
                kind,
                target: Some("main-a-0".to_owned()),
                ..Operation::default()
            }),
            conditions: conditions.into_iter().collect(),
            ..TracingClusterStatus::default()
        }
    }

    #[test]
    fn each_transition_is_one_event() {
        let reasons = |before: &TracingClusterStatus, after: &TracingClusterStatus| {
            between(before, after)
                .into_iter()
                .map(|event| event.reason)
                .collect::<Vec<_>>()
        };
        let (idle, busy) = (status(OperationKind::None, None), status(OperationKind::Restart, None));
        let stuck = status(OperationKind::Restart, Some("UpgradeBlocked"));
        assert_eq!(reasons(&idle, &busy), ["RestartStarted"]);
        let upgrading = TracingClusterStatus {
            target_version: Some("0.5.0".to_owned()),
            ..status(OperationKind::Upgrade, None)
        };
        assert_eq!(reasons(&idle, &upgrading), ["UpgradeStarted"]);
        assert_eq!(reasons(&busy, &busy), [] as [&str; 0]);
        assert_eq!(reasons(&busy, &stuck), ["UpgradeBlocked"]);
        assert_eq!(reasons(&stuck, &stuck), [] as [&str; 0]);
        assert_eq!(reasons(&busy, &idle), ["RestartEnded"]);
    }

    #[test]
    fn a_rejected_tenant_gets_one_event() {
        let status = |reason: &str| {
            let mut conditions = Conditions::new(&[], None, jiff::Timestamp::UNIX_EPOCH);
            conditions.set(ConditionType::Accepted, reason == "Accepted", reason, "why");
            TracingTenantStatus {
                conditions: conditions.finish(),
                ..TracingTenantStatus::default()
            }
        };
        let reason = |before: Option<&str>, after: &str| {
            let before = before.map(status);
            of_tenant(before.as_ref(), &status(after)).map(|event| event.reason)
        };
        assert_eq!(reason(None, "Accepted"), None);
        assert_eq!(reason(Some("Accepted"), "Conflict").as_deref(), Some("TenantConflict"));
        assert_eq!(reason(None, "Conflict").as_deref(), Some("TenantConflict"));
        assert_eq!(reason(Some("Conflict"), "Conflict"), None);
        assert_eq!(reason(None, "NodesUnseen"), None);
    }

    #[test]
    fn join_and_removal_events_follow_the_ring() {
        let status = |kind: OperationKind, ids: &[&str], retired: &[&str]| {
            let member = |id: &&str| MemberStatus {
                pod: format!("main-node-{id}"),
                raft_id: Some((*id).to_owned()),
                ..MemberStatus::default()
            };
            TracingClusterStatus {
                members: ids.iter().map(member).collect(),
                retired: retired.iter().map(|id| (*id).to_owned()).collect(),
                ..status(kind, None)
            }
        };
        let before = status(OperationKind::ScaleDown, &["1", "2", "3"], &[]);
        // The spec was reverted, so no node left.
        assert_eq!(
            between(&before, &status(OperationKind::None, &["1", "2", "3"], &[])),
            []
        );
        let reported = between(&before, &status(OperationKind::None, &["1", "2", "4"], &["3"]));
        let reported: Vec<_> = reported
            .iter()
            .map(|event| (event.reason.as_str(), event.message.split(' ').next().unwrap()))
            .collect();
        assert_eq!(
            reported,
            [("NodeJoined", "main-node-4"), ("NodeRemoved", "main-node-3")]
        );
    }

    #[test]
    fn each_member_event_refers_to_its_pod() {
        let mut before = status(OperationKind::ScaleDown, None);
        if let Some(operation) = &mut before.operation {
            operation.target_id = Some("7".to_owned());
        }
        let member = |pod: &str, id: &str| MemberStatus {
            pod: pod.to_owned(),
            raft_id: Some(id.to_owned()),
            ..MemberStatus::default()
        };
        let after = TracingClusterStatus {
            members: vec![member("main-a-1", "8"), member("main-a-2", "9")],
            // The node had already left the members in the previous status.
            retired: vec!["7".to_owned()],
            ..before.clone()
        };
        let reported = between(&before, &after);
        let about: Vec<_> = reported
            .iter()
            .map(|event| (event.reason.as_str(), event.pod.as_deref()))
            .collect();
        assert_eq!(
            about,
            [
                ("NodeJoined", Some("main-a-1")),
                ("NodeJoined", Some("main-a-2")),
                ("NodeRemoved", Some("main-a-0")),
            ]
        );
    }
}

//! Status messages: one sentence for each action and each operation.

use crds::cluster::status::{Operation, OperationKind};

use super::PlannedAction;
use crate::admin::{Command, DrainMode, RaftId};
use crate::observe::state::ObservedCluster;
use crate::plan::certificates::CertificateStep;

/// The message for an action in progress.
pub(super) fn describe_action(action: &PlannedAction, observed: &ObservedCluster) -> String {
    // A command may go to the leader, and be about another node.
    let pod_of = |id: &RaftId| {
        let member = observed.members().find(|member| member.raft_id == *id);
        member.map_or("a node", |member| &member.pod)
    };
    match action {
        PlannedAction::SendCommand { pod, command } => match command {
            Command::Remove { member, lost: true } => format!("the lost volume of {} is given up", pod_of(member)),
            Command::Remove { member, .. } => format!("{} is removed from the ring", pod_of(member)),
            Command::Drain {
                mode: DrainMode::Restart,
                ..
            } => format!("{pod} transfers its leaderships before it restarts"),
            Command::Drain { member, .. } => format!("{} is drained", pod_of(member)),
            Command::Undrain { member } => format!("{} returns to full service", pod_of(member)),
            Command::Finalize { format } => format!("format level {format} is enabled"),
            Command::SetZones { zones } => format!("the ring records the zones of {} nodes", zones.len()),
            _ => format!("{pod} is sent an admin command"),
        },
        PlannedAction::Evict { pod, .. } => format!("{pod} restarts"),
        PlannedAction::DeletePod { pod, .. } | PlannedAction::ForceDeletePod { pod, .. } => {
            format!("{pod} is created again")
        }
        PlannedAction::DeleteClaim { claim, .. } => format!("volume claim {claim} is deleted"),
        PlannedAction::RecreateClaim { claim, .. } => {
            format!("volume claim {claim} never got a volume and is created again")
        }
        PlannedAction::RetireClaim { claim, .. } => format!("volume claim {claim} is marked as retired"),
        PlannedAction::ClearForceRemove { pod } => {
            format!("force-remove has nothing left to do for {pod}, and is removed")
        }
        PlannedAction::ShrinkSet { set, pods, .. } => format!("StatefulSet {set} shrinks to {pods} pods"),
        PlannedAction::Hibernate { .. } => "the nodes are stopped, and keep their volumes".to_owned(),
        PlannedAction::OrphanSet { set, .. } => {
            format!("StatefulSet {set} is deleted without its pods, and recreated if it is needed")
        }
        PlannedAction::Certificates(step) => match step {
            CertificateStep::NewCa => "a new certificate authority is created",
            CertificateStep::NewLeaf => "the nodes get a certificate of the new authority",
            CertificateStep::RemovePrevious => "the old certificate authority is removed from the trust bundle",
        }
        .to_owned(),
    }
}

/// The message for a running operation.
pub(super) fn describe_operation(operation: &Operation) -> String {
    let pod = operation.target.as_deref().unwrap_or("a node");
    match operation.kind {
        OperationKind::None => "the nodes are checked".to_owned(),
        OperationKind::Bootstrap => "the nodes form their ring".to_owned(),
        OperationKind::ScaleUp => "nodes are added".to_owned(),
        OperationKind::ScaleDown => format!("{pod} leaves the cluster"),
        OperationKind::Upgrade => format!("{pod} restarts with another version"),
        OperationKind::Restart => format!("{pod} restarts with changed settings or resources"),
        OperationKind::Move => format!("{pod} moves to another machine, zone or storage class"),
        OperationKind::Replace => format!("{pod} gets a new volume"),
        OperationKind::Resize => "volumes grow".to_owned(),
        OperationKind::RotateCA => "the certificate authority is renewed".to_owned(),
    }
}

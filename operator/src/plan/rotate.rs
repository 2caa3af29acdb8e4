//! CA certificate rotation without loss of trust: first all nodes trust both CAs, then all nodes present a certificate
//! of the new CA, then the old CA is removed. Nodes reload certificates without a restart.

use crds::cluster::status::OperationKind;

use super::{ClusterView, NextStep, OperationReadiness, PlannedAction};
use crate::admin::MemberState;
use crate::observe::certificates::CertificateState;
use crate::observe::state::SavedState;
use crate::plan::certificates::CertificateStep;

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    let state = &view.observed.certificates;
    if !view.cluster.has_certificates() || !(state.is_ca_due || state.has_previous) {
        return OperationReadiness::No;
    }
    OperationReadiness::begin(OperationKind::RotateCA, "the certificate authority is renewed")
}

/// The pods of the responding nodes whose reported hash differs from `wanted`.
fn behind<'a>(
    view: &'a ClusterView<'_>,
    reported: impl Fn(&crate::admin::NodeStatus) -> Option<&String>,
    wanted: &str,
) -> Vec<&'a str> {
    let nodes = view.observed.nodes.iter();
    nodes
        .filter(|(_, node)| reported(node).is_none_or(|reported| reported != wanted))
        .map(|(pod, _)| pod.as_str())
        .collect()
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    let CertificateState {
        is_ca_due,
        has_previous,
        is_leaf_of_current,
        bundle_hash,
        leaf_hash,
        ..
    } = &view.observed.certificates;
    if !view.cluster.has_certificates() {
        return NextStep::done(saved);
    }
    if *is_ca_due && !has_previous {
        return NextStep::Do("NewCA", PlannedAction::Certificates(CertificateStep::NewCa));
    }
    if !has_previous {
        return NextStep::done(saved);
    }
    let Some(ring) = view.ring() else {
        return NextStep::wait_for_leader();
    };
    // An unresponsive member blocks the rotation, because it would come back trusting only the old CA. A recreated or
    // never-started pod begins with the current Secret.
    let is_unresponsive = |pod: &str| view.pod(pod).is_some() && view.node(pod).is_none();
    let mut members = ring.members.iter().filter(|member| member.state != MemberState::Lost);
    if let Some(member) = members.find(|member| is_unresponsive(&member.pod)) {
        return NextStep::Wait("WaitingForNodes", format!("{} does not answer", member.pod));
    }
    if !is_leaf_of_current {
        let behind = behind(view, |node| node.trust.as_ref(), bundle_hash);
        if !behind.is_empty() {
            return NextStep::Wait("Trust", format!("{behind:?} do not trust the new CA yet"));
        }
        return NextStep::Do("NewLeaf", PlannedAction::Certificates(CertificateStep::NewLeaf));
    }
    let behind = behind(view, |node| node.certificate.as_ref(), leaf_hash);
    if !behind.is_empty() {
        return NextStep::Wait("Show", format!("{behind:?} do not present the new certificate yet"));
    }
    NextStep::Do(
        "ForgetOld",
        PlannedAction::Certificates(CertificateStep::RemovePrevious),
    )
}

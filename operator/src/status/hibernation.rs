//! The status of a hibernated cluster: no faults, and unknown for everything that only nodes report. Pure.

use crds::ConditionType;

use super::Conditions;
use super::conditions::{paused_condition, uses_tenants};
use crate::cluster::Cluster;
use crate::observe::state::ObservedCluster;
use crate::plan::Decision;

/// Whether a cluster is hibernated or hibernating.
pub(super) fn is_due(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    cluster.spec.hibernated && (!cluster.is_paused() || observed.pods.is_empty())
}

/// Sets the conditions that depend on nodes, and returns the phase.
pub(super) fn set_conditions(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    decision: &Decision,
) -> &'static str {
    let is_hibernated = observed.pods.is_empty() && observed.scanners.pods.is_empty() && decision.action.is_none();
    let phase = if is_hibernated { "Hibernated" } else { "Hibernating" };
    let message = decision.message.as_str();
    conditions.set(ConditionType::Ready, false, phase, message);
    conditions.set(ConditionType::Available, false, phase, message);
    conditions.set(ConditionType::Hibernated, is_hibernated, phase, message);
    if cluster.is_paused() {
        paused_condition(conditions, cluster);
    } else if !is_hibernated {
        conditions.set(ConditionType::Reconciling, true, phase, message);
    }
    let saved = &decision.saved;
    if saved.bootstrapped {
        let id = saved.cluster_id.as_deref().unwrap_or_default();
        conditions.set(ConditionType::Bootstrapped, true, "RingMade", format!("cluster {id}"));
    } else {
        conditions.set(ConditionType::Bootstrapped, false, phase, message);
    }
    let of_nodes = [
        (ConditionType::QuorumHealthy, !cluster.is_single),
        (ConditionType::ReplicationHealthy, !cluster.is_single),
        (ConditionType::StorageReady, true),
        (ConditionType::TenantsSynced, uses_tenants(cluster)),
    ];
    for (kind, _) in of_nodes.into_iter().filter(|(_, is_in_use)| *is_in_use) {
        conditions.set_unknown(kind, phase, "only nodes report this, and none is running");
    }
    phase
}

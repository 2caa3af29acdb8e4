//! The status of a hibernated cluster: no faults, and unknown for everything that only nodes report. Pure.

use super::Conditions;
use crate::cluster::Cluster;
use crate::observe::state::Observed;
use crate::plan::Decision;

/// Whether a cluster is hibernated or hibernating.
pub(super) fn is_due(cluster: &Cluster, observed: &Observed) -> bool {
    cluster.spec.hibernated && (!cluster.is_paused() || observed.pods.is_empty())
}

/// Sets the conditions that depend on nodes, and returns the phase.
pub(super) fn set_conditions(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &Observed,
    decision: &Decision,
) -> &'static str {
    let is_hibernated = observed.pods.is_empty() && observed.scanners.pods.is_empty() && decision.action.is_none();
    let phase = if is_hibernated { "Hibernated" } else { "Hibernating" };
    let message = decision.message.as_str();
    conditions.set("Ready", false, phase, message);
    conditions.set("Available", false, phase, message);
    conditions.set("Hibernated", is_hibernated, phase, message);
    if cluster.is_paused() {
        conditions.set("Paused", true, "Asked", message);
    } else if !is_hibernated {
        conditions.set("Reconciling", true, phase, message);
    }
    let saved = &decision.saved;
    if saved.bootstrapped {
        let id = saved.cluster_id.as_deref().unwrap_or_default();
        conditions.set("Bootstrapped", true, "RingMade", format!("cluster {id}"));
    } else {
        conditions.set("Bootstrapped", false, phase, message);
    }
    for kind in ["QuorumHealthy", "ReplicationHealthy", "StorageReady", "TenantsSynced"] {
        conditions.set_unknown(kind, phase, "only nodes report this, and none is running");
    }
    phase
}

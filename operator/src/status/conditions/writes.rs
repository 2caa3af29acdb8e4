//! The condition `WritesAccepted` of a cluster and of a tenant, from the lasting refusals that nodes report. Pure.
//!
//! The condition is present only while it is false: a node that does not answer reports no refusal, so silence proves nothing.

use crds::ConditionType;

use super::Conditions;
use crate::admin::{Refusal, RefusalReason};
use crate::observe::state::ObservedCluster;
use crate::plan::ClusterView;

/// The gravest refusal of any node: a condition's reason and message.
fn by_nodes(observed: &ObservedCluster) -> Option<(String, String)> {
    let refusals = observed
        .nodes
        .iter()
        .filter_map(|(pod, node)| Some((pod, node.refusal.as_ref()?)));
    let (pod, Refusal { reason, message }) = refusals.min_by_key(|(_, refusal)| refusal.reason)?;
    Some((format!("{reason:?}"), format!("{pod}: {message}")))
}

/// The reason and message of a refusal that stops the cluster's writes altogether. With several copies, a minority of
/// full nodes does not: their shards are led elsewhere.
pub(super) fn outage(view: &ClusterView<'_>) -> Option<(String, String)> {
    let nodes = &view.observed.nodes;
    let reasons = || nodes.values().filter_map(|node| Some(node.refusal.as_ref()?.reason));
    let closed = reasons().filter(|reason| *reason != RefusalReason::SomeRefused).count();
    let has_full_shard = view.cluster.replication_factor == 1 && reasons().any(RefusalReason::is_full);
    by_nodes(view.observed).filter(|_| has_full_shard || closed * 2 > nodes.len())
}

/// Sets the condition for one tenant or, with `None`, for the whole cluster.
pub(in crate::status) fn condition(conditions: &mut Conditions<'_>, observed: &ObservedCluster, tenant: Option<&str>) {
    let of_tenant = observed.nodes.values().find_map(|node| match tenant {
        Some(tenant) => node.refused_tenants.get_key_value(tenant),
        None => node.refused_tenants.first_key_value(),
    });
    let of_tenant = of_tenant.map(|(tenant, why)| {
        (
            "TenantRefused".to_owned(),
            format!("requests of tenant {tenant} are refused: {why}"),
        )
    });
    // A node's message may name another tenant.
    let of_nodes = by_nodes(observed).filter(|_| tenant.is_none());
    if let Some((reason, message)) = of_nodes.or(of_tenant) {
        conditions.set(ConditionType::WritesAccepted, false, &reason, message);
    }
}

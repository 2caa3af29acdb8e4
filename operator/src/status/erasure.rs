//! The condition `Erased` of a cluster and of a tenant. Pure.
//!
//! The condition is absent without `erase` queries. It is true only if every node has the current limits and reports
//! nothing pending, and one node has checked the bucket. Earlier observations are not used.

use crds::ConditionType;

use super::conditions::UNSEEN;
use super::{Conditions, synced};
use crate::cluster::Cluster;
use crate::observe::state::ObservedCluster;

/// Sets the condition for one tenant or, with `None`, for the whole cluster.
pub(super) fn condition(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    tenant: Option<&str>,
) {
    let limits = &cluster.settings.limits;
    let erases = |tenant: &str| !limits.erase_rules(tenant).is_empty();
    let any_erases = || !limits.defaults.erase.is_empty() || limits.tenants.keys().any(|tenant| erases(tenant));
    if !tenant.map_or_else(any_erases, erases) {
        return;
    }
    match pending(cluster, observed, tenant) {
        Some((reason, message)) => conditions.set(ConditionType::Erased, false, reason, message),
        None => conditions.set(
            ConditionType::Erased,
            true,
            "Erased",
            "no object and no log holds a trace that erase finds",
        ),
    }
}

fn pending(cluster: &Cluster, observed: &ObservedCluster, tenant: Option<&str>) -> Option<(&'static str, String)> {
    let (have, of) = synced(cluster, observed);
    let of = of.max(observed.nodes.len());
    let reports = observed.nodes.iter();
    let mut reports: Vec<_> = reports
        .filter_map(|(pod, node)| Some((pod, node.erasure.as_ref()?)))
        .collect();
    let have = have.min(reports.len());
    if have < of {
        return Some((
            UNSEEN,
            format!("{have} of {of} nodes answer and have the queries of erase"),
        ));
    }
    // The leader's report comes first, because it covers the bucket.
    reports.sort_by_key(|(_, report)| !report.checks_bucket);
    if !reports.first().is_some_and(|(_, report)| report.checks_bucket) {
        return Some(("NoLeader", "no leader has checked the bucket".to_owned()));
    }
    reports.iter().find_map(|(pod, report)| {
        let (tenant, why) = match tenant {
            Some(tenant) => report.pending.get_key_value(tenant),
            None => report.pending.first_key_value(),
        }?;
        Some(("Erasing", format!("{pod}: tenant {tenant}: {why}")))
    })
}

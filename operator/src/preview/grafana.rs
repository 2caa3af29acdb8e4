//! Finds the data sources that Grafana loses, and those that bypass the views of a tenant.

use std::collections::BTreeSet;

use crds::cluster::observability::When;
use settings::listen::SINGLE_TENANT;

use super::Effect::{AccessEnds, ProtectionEnds, Unjudged};
use super::{Finding, Version};
use crate::cluster::Cluster;

pub(super) fn compare(before: Version<'_>, after: Version<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let kept = BTreeSet::from_iter(after.objects.datasources.iter().map(|source| &source.uid));
    for source in &before.objects.datasources {
        if !kept.contains(&source.uid) {
            let sentence = format!(
                "Grafana loses the data source {}, with the uid {}",
                source.name, source.uid
            );
            findings.push(AccessEnds.of(sentence));
        }
    }
    for tenant in bypassed_views(after.cluster).difference(&bypassed_views(before.cluster)) {
        if has_views(before.cluster, tenant) {
            let sentence = format!("Grafana gets a data source for all spans of tenant {tenant}, which has views");
            findings.push(ProtectionEnds.of(sentence));
        }
    }
    let (old, new) = (&before.cluster.spec.grafana, &after.cluster.spec.grafana);
    if old.api.is_empty() && !new.api.is_empty() && new.sidecar.enabled == When::Auto {
        findings
            .push(Unjudged.of("a Grafana that gets its data sources from a sidecar may lose them (spec.grafana.api)"));
    }
    findings
}

fn has_views(cluster: &Cluster, tenant: &str) -> bool {
    let mut own = cluster.tenants.active().filter(|verdict| verdict.tenant_id == tenant);
    !cluster.shows_all_spans(tenant, own.any(|verdict| verdict.has_views), None)
}

/// The tenants that have views, and whose spec asks for a data source with all spans all the same.
fn bypassed_views(cluster: &Cluster) -> BTreeSet<&str> {
    let asking = cluster.tenants.active();
    let asking = asking.filter(|verdict| verdict.grafana.enabled == Some(true));
    let own = (cluster.spec.grafana.datasource.enabled == Some(true)).then_some(SINGLE_TENANT);
    let tenants = asking.map(|verdict| verdict.tenant_id.as_str()).chain(own);
    tenants.filter(|tenant| has_views(cluster, tenant)).collect()
}

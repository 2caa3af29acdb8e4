//! Finds the TracingTenants that an edit deletes, changes, or leaves without their cluster's acceptance.

use std::collections::HashMap;

use crds::TracingTenant;
use crds::tenant::TenantDeletionPolicy;
use kube::ResourceExt as _;
use serde_json::json;

use super::Effect::{AccessEnds, DataDeleted};
use super::{Finding, Resources, Version, fields};
use crate::cluster::tenants::{TenantValidation, namespaced_name};
use crate::cluster::{Cluster, Problem};

fn resources_by_name(resources: &Resources) -> HashMap<String, &TracingTenant> {
    let tenants = resources.tenants.iter().map(|candidate| &candidate.tenant);
    let name = |tenant: &TracingTenant| format!("{}/{}", tenant.namespace().unwrap_or_default(), tenant.name_any());
    tenants.map(|tenant| (name(tenant), tenant)).collect()
}

fn verdicts_by_name(cluster: &Cluster) -> HashMap<String, &TenantValidation> {
    let verdicts = cluster.tenants.verdicts.iter();
    verdicts.map(|verdict| (namespaced_name(verdict), verdict)).collect()
}

/// The faults of the tenants that are new or have another spec.
pub(super) fn problems(current: &Resources, edited: &Resources, after: &Cluster) -> Vec<Problem> {
    let (stored, edited) = (resources_by_name(current), resources_by_name(edited));
    let mut problems = Vec::new();
    for verdict in &after.tenants.verdicts {
        let name = namespaced_name(verdict);
        let tenant = edited[&name];
        if stored.get(&name).is_some_and(|stored| stored.spec == tenant.spec) {
            continue;
        }
        let rejection = verdict.outcome.as_ref().err().map(|(_, message)| message.clone());
        let problem = rejection.or_else(|| after.tenants.invalid_rule(verdict, tenant));
        problems.extend(problem.map(|message| Problem::new(format!("TracingTenant {name}"), message)));
    }
    problems
}

/// The findings about the tenants that are accepted before the edit. Other tenants have nothing to lose.
pub(super) fn compare(before: Version<'_>, after: Version<'_>) -> Vec<Finding> {
    let (stored, edited) = (resources_by_name(before.resources), resources_by_name(after.resources));
    let verdicts = verdicts_by_name(after.cluster);
    let mut findings = Vec::new();
    for accepted in before.cluster.tenants.active() {
        let name = namespaced_name(accepted);
        let old = stored[&name];
        let subject = format!("TracingTenant {name}");
        let Some(new) = edited.get(&name) else {
            findings.push(AccessEnds.of(format!("{subject} is deleted")));
            if old.spec.deletion_policy == TenantDeletionPolicy::Delete {
                findings.push(DataDeleted.of(format!("all spans of tenant {}", accepted.tenant_id)));
            }
            continue;
        };
        if let Some(Err((_, reason))) = verdicts.get(&name).map(|verdict| &verdict.outcome) {
            findings.push(AccessEnds.of(format!("{subject} is no longer accepted: {reason}")));
        }
        let of_spec = fields::compare("tenant", &json!(old.spec), &json!(new.spec));
        let of_annotations = fields::of_annotations(old.annotations(), new.annotations());
        let own = of_spec.into_iter().chain(of_annotations);
        findings.extend(own.map(|finding| finding.about(&subject)));
    }
    findings
}

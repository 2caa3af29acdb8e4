//! The TracingTenant finalizer: a tenant with `deletionPolicy: Delete` stays until its spans are deleted.
//!
//! The nodes are told to delete such a tenant ([`crate::cluster::tenants`]); the finalizer holds the resource for over an hour,
//! and until the tenant has no spans left. **Always holds:** no finalizer stays on a tenant whose spans are not
//! being deleted: one with another policy, one that was rejected, one whose cluster is gone.

use std::time::Duration;

use crds::TracingTenant;
use crds::tenant::TenantDeletionPolicy;
use jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, Error, ResourceExt as _};
use serde_json::json;

use crate::cluster::adoption::StoredTenants;
use crate::cluster::tenants::{SHORTEST, TenantValidation};
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::refusal::tolerate;

/// Margin after the shortest retention: several of the retention runs that remove expired blocks from the catalog.
const RETENTION_MARGIN: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FinalizerStep {
    Add,
    Remove,
    Keep,
}

/// Whether to add, remove or keep the finalizer. `verdict` and `observed` are `None` without a cluster.
pub fn decide(
    tenant: &TracingTenant,
    verdict: Option<&TenantValidation>,
    observed: Option<&ObservedCluster>,
    now: Timestamp,
) -> FinalizerStep {
    let has_finalizer = tenant
        .finalizers()
        .iter()
        .any(|finalizer| finalizer == names::FINALIZER);
    let deletes_spans = tenant.spec.deletion_policy == TenantDeletionPolicy::Delete;
    let is_accepted = verdict.is_some_and(|verdict| verdict.outcome.is_ok());
    let Some(deleted) = tenant.metadata.deletion_timestamp.as_ref() else {
        return match (has_finalizer, deletes_spans && is_accepted) {
            (false, true) => FinalizerStep::Add,
            (true, false) => FinalizerStep::Remove,
            _ => FinalizerStep::Keep,
        };
    };
    if !has_finalizer {
        return FinalizerStep::Keep;
    }
    let (true, Some(verdict), Some(observed)) = (deletes_spans && is_accepted, verdict, observed) else {
        return FinalizerStep::Remove;
    };
    let waited = Duration::try_from(now.duration_since(deleted.0)).unwrap_or_default();
    let is_stored = match observed.stored_tenants() {
        StoredTenants::Known(tenants) => tenants.contains_key(&verdict.tenant_id),
        // The nodes will report their tenants once they answer.
        _ => observed.saved.bootstrapped,
    };
    if waited >= SHORTEST.0 + RETENTION_MARGIN && !is_stored {
        FinalizerStep::Remove
    } else {
        FinalizerStep::Keep
    }
}

/// Patches the finalizers; returns whether it wrote.
pub async fn apply(client: &Client, tenant: &TracingTenant, step: FinalizerStep) -> Result<bool, Error> {
    let mut finalizers = tenant.finalizers().to_vec();
    match step {
        FinalizerStep::Keep => return Ok(false),
        FinalizerStep::Add => finalizers.push(names::FINALIZER.to_owned()),
        FinalizerStep::Remove => finalizers.retain(|finalizer| finalizer != names::FINALIZER),
    }
    let api = Api::<TracingTenant>::namespaced(client.clone(), &tenant.namespace().unwrap_or_default());
    let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": tenant.resource_version()}});
    let params = PatchParams::default();
    let patched = api.patch(&tenant.name_any(), &params, &Patch::Merge(&patch)).await;
    // If the tenant was deleted or changed, the next run reads it again.
    Ok(tolerate(&[404, 409], patched)?.is_some())
}

#[cfg(test)]
mod tests {
    //! Tests the finalizer step for a given tenant and time.

    use super::*;
    use crate::admin::{NodeStatus, RingView, Signals, TenantUse, standalone_like};
    use crate::cluster::tenants::Rejection;

    fn tenant(policy: &str, finalizers: &str, deleted: Option<&str>) -> TracingTenant {
        let deleted = deleted.map_or_else(String::new, |at| format!(", deletionTimestamp: '{at}'"));
        let text = format!(
            "{{apiVersion: x, kind: y, metadata: {{name: t, namespace: a, finalizers: [{finalizers}]{deleted}}}, spec: \
             {{clusterRef: {{name: main}}, deletionPolicy: {policy}}}}}"
        );
        crate::test_yaml::parse(&text)
    }

    fn verdict(is_ok: bool) -> TenantValidation {
        TenantValidation {
            grants: Vec::new(),
            has_views: false,
            privacy_problem: None,
            tolerated: Vec::new(),
            ineffective: Vec::new(),
            namespace: "a".to_owned(),
            name: "t".to_owned(),
            uid: "u".to_owned(),
            tenant_id: "t".to_owned(),
            display_name: None,
            grafana: Default::default(),
            outcome: if is_ok {
                Ok(Default::default())
            } else {
                Err((Rejection::Conflict, String::new()))
            },
            note: None,
            is_leaving: false,
        }
    }

    #[test]
    fn only_an_accepted_tenant_with_policy_delete_gets_the_finalizer() {
        let now = "2026-11-22T00:00:00Z".parse().unwrap();
        let ours = names::FINALIZER;
        for (policy, finalizers, is_ok, wanted) in [
            ("Delete", "", true, FinalizerStep::Add),
            ("Delete", "", false, FinalizerStep::Keep),
            ("Retain", "", true, FinalizerStep::Keep),
            ("Retain", ours, true, FinalizerStep::Remove),
            ("Delete", ours, true, FinalizerStep::Keep),
        ] {
            let tenant = tenant(policy, finalizers, None);
            assert_eq!(
                decide(&tenant, Some(&verdict(is_ok)), None, now),
                wanted,
                "{policy} {finalizers} {is_ok}"
            );
        }
    }

    #[test]
    fn the_finalizer_is_removed_once_the_spans_have_expired() {
        let observed = ObservedCluster::default();
        let deleted = Some("2026-11-22T00:00:00Z");
        let held = tenant("Delete", names::FINALIZER, deleted);
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let at_time =
            |tenant: &TracingTenant, now: &str| decide(tenant, Some(&verdict(true)), Some(&observed), at(now));
        assert_eq!(at_time(&held, "2026-11-22T01:14:59Z"), FinalizerStep::Keep);
        assert_eq!(at_time(&held, "2026-11-22T01:15:00Z"), FinalizerStep::Remove);
        // The finalizer stays longer while the tenant still has spans, or while no node responds.
        let mut unseen = observed.clone();
        unseen.saved.bootstrapped = true;
        let mut seen = unseen.clone();
        let view = RingView {
            has_quorum: true,
            tenants: Some([("t".to_owned(), TenantUse::default())].into()),
            ..RingView::default()
        };
        let node = NodeStatus {
            view: Some(view),
            ..standalone_like(Signals::default())
        };
        seen.nodes.insert("main-node-0".to_owned(), node);
        let mut refusing = seen.clone();
        refusing.nodes.values_mut().for_each(|node| node.view = None);
        for (observed, wanted) in [
            (&unseen, FinalizerStep::Keep),
            (&seen, FinalizerStep::Keep),
            (&refusing, FinalizerStep::Keep),
        ] {
            let step = decide(&held, Some(&verdict(true)), Some(observed), at("2026-11-23T00:00:00Z"));
            assert_eq!(step, wanted);
        }
        // A clock that was set back does not release the finalizer early.
        assert_eq!(at_time(&held, "2026-11-21T00:00:00Z"), FinalizerStep::Keep);
        // A deleted cluster, and a changed deletion policy.
        assert_eq!(
            decide(&held, None, None, at("2026-11-22T00:00:01Z")),
            FinalizerStep::Remove
        );
        let kept = tenant("Retain", names::FINALIZER, deleted);
        assert_eq!(at_time(&kept, "2026-11-22T00:00:01Z"), FinalizerStep::Remove);
    }
}

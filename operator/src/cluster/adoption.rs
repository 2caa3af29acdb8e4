//! Tenant adoption: guards existing spans against TracingTenants of other namespaces. Pure.
//!
//! With access control, a TracingTenant receives its tenant's tokens. So the right to create one in a namespace must
//! give no access to existing spans until the cluster's `auth.tenancy.adopt` names it. A TracingTenant that was
//! accepted once stays accepted: otherwise it would lose its limits, and spans with its retention.
//!
//! A new Kubernetes has no record of that. So under `storage.recovery: Automatic` the nodes store each tenant's *holder*, the
//! namespace and name of its TracingTenant, and that resource adopts the spans again.

use std::collections::BTreeMap;

use crds::cluster::access::AccessMode;
use crds::cluster::storage::Recovery;
use crds::tenant::TracingTenantStatus;
use crds::{ConditionType, TracingClusterSpec, TracingTenant};
use kube::ResourceExt as _;

use crate::cluster::tenants::Rejection;

/// Which tenants have spans, as far as that is known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StoredTenants {
    /// No node has been polled yet, so the previous verdict holds.
    #[default]
    NotPolled,
    /// No node with a complete list has answered.
    Unknown,
    /// Exactly these tenants have spans; each is listed with its stored holder.
    Known(BTreeMap<String, Option<String>>),
}

/// Whether the condition `Accepted` is true.
pub(crate) fn is_accepted(tenant: &TracingTenant) -> bool {
    let mut conditions = tenant.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == ConditionType::Accepted.as_str() && condition.status == "True")
}

/// Whether the spec alone gives existing spans to the TracingTenant of this namespace and name. `namespace` is the cluster's.
pub(crate) fn may_adopt((own, name): (&str, &str), namespace: &str, spec: &TracingClusterSpec) -> bool {
    let mut adopted = spec
        .auth
        .tenancy
        .adopt
        .iter()
        .filter_map(|adopted| adopted.split_once('/'));
    spec.auth.access_mode() == AccessMode::Open
        || own == namespace
        || adopted.any(|adopted| adopted == (own, name) || adopted == (own, "*"))
}

/// Rejects a TracingTenant that would gain access to existing spans. `namespace` is the cluster's, `id` the tenant's;
/// `is_passed_on` means that another TracingTenant holds that id now.
pub(super) fn check(
    tenant: &TracingTenant,
    namespace: &str,
    (id, is_passed_on): (&str, bool),
    spec: &TracingClusterSpec,
    stored: &StoredTenants,
) -> Result<(), (Rejection, String)> {
    let own = tenant.namespace().unwrap_or_default();
    let namespaced_name = format!("{own}/{}", tenant.name_any());
    let status = tenant.status.as_ref();
    if may_adopt((&own, &tenant.name_any()), namespace, spec)
        || is_accepted(tenant)
        || (!is_passed_on && status.is_some_and(|status| status.accepted_at.is_some()))
    {
        return Ok(());
    }
    let advice =
        format!("to give them to this TracingTenant, add {namespaced_name} to spec.auth.tenancy.adopt of the cluster");
    let unseen = || {
        let message =
            format!("the nodes have not reported yet whether tenant {id} has spans already: wait, or {advice}");
        (Rejection::NodesUnseen, message)
    };
    let is_holder = |holder: &Option<String>| {
        spec.storage.recovery == Recovery::Automatic && !is_passed_on && holder.as_ref() == Some(&namespaced_name)
    };
    match stored {
        StoredTenants::Known(tenants) if !tenants.get(id).is_none_or(is_holder) => {
            Err((Rejection::Claimed, format!("tenant {id} has spans already: {advice}")))
        }
        StoredTenants::Known(_) => Ok(()),
        StoredTenants::Unknown => Err(status.and_then(last_refusal).unwrap_or_else(unseen)),
        StoredTenants::NotPolled => status.and_then(last_refusal).map_or(Ok(()), Err),
    }
}

/// The rejection that this module recorded in the status earlier.
fn last_refusal(status: &TracingTenantStatus) -> Option<(Rejection, String)> {
    let mut conditions = status.conditions.iter();
    let accepted = conditions.find(|condition| condition.type_ == ConditionType::Accepted.as_str())?;
    let mut ours = [Rejection::Claimed, Rejection::NodesUnseen].into_iter();
    let rejection = ours.find(|rejection| format!("{rejection:?}") == accepted.reason)?;
    Some((rejection, accepted.message.clone()))
}

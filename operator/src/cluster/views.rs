//! Finds the tenants that have views, whose readers must not get a data source for all spans. Pure.
//!
//! **Always holds:** a view counts while it is written or running, valid or not, so a mistake in it shows nobody more.

use std::collections::BTreeSet;

use crds::cluster::access::AccessGrant;
use crds::{TracingClusterSpec, TracingTenant};
use kube::ResourceExt as _;
use serde_json::Value;
use settings::access::ANY_TENANT;
use settings::listen::SINGLE_TENANT;

use super::Cluster;

/// The tenants of which the grants in these specs have views.
pub(crate) fn of_specs<'a>(specs: impl IntoIterator<Item = &'a TracingClusterSpec>) -> BTreeSet<String> {
    let tenants_of = |grant: &AccessGrant| match &grant.tenants_from {
        Some(_) => vec![ANY_TENANT.to_owned()],
        None if grant.tenants.is_empty() => vec![SINGLE_TENANT.to_owned()],
        None => grant.tenants.clone(),
    };
    let grants = specs.into_iter().flat_map(|spec| spec.auth.grants());
    let views = grants.filter(|grant| grant.restriction.has_view());
    views.flat_map(tenants_of).collect()
}

/// `spec.grafana.enabled` of a tenant, if a client has written it. The schema of version 0.5 stored `true` in any section `grafana`
/// that lacked the field.
pub(super) fn written_choice(tenant: &TracingTenant) -> Option<bool> {
    let applied = tenant.annotations().get(crds::protective::LAST_APPLIED);
    let applied = applied.and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_not_applied = applied.is_some_and(|manifest| manifest["spec"]["grafana"]["enabled"].is_null());
    // A client-side apply owns the defaults too.
    let is_author = |fields: &Value| {
        let annotation = format!("f:{}", crds::protective::LAST_APPLIED);
        let has_applied = !fields["f:metadata"]["f:annotations"][annotation].is_null();
        !(fields["f:spec"]["f:grafana"]["f:enabled"].is_null() || (has_applied && is_not_applied))
    };
    let managers = tenant.managed_fields();
    let mut owned = managers.iter().filter_map(|manager| manager.fields_v1.as_ref());
    let is_written = managers.is_empty() || owned.any(|fields| is_author(&fields.0));
    tenant
        .spec
        .grafana
        .enabled
        .filter(|is_enabled| !is_enabled || is_written)
}

impl Cluster {
    /// Whether a tenant gets a data source for all its spans; `written` is the choice in a spec.
    pub(crate) fn shows_all_spans(&self, tenant: &str, has_own_views: bool, written: Option<bool>) -> bool {
        let has_views = has_own_views || [tenant, ANY_TENANT].iter().any(|id| self.viewed_tenants.contains(*id));
        written.unwrap_or(!(has_views && self.spec.auth.access_mode().protects_reads()))
    }
}

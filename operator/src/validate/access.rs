//! The sender selector, and the change between one tenant and several, which must cut off no client.

use crds::cluster::security::AuthMode;
use crds::{TracingCluster, TracingClusterSpec};
use kube::ResourceExt as _;
use kube::core::Selector;
use settings::listen::SINGLE_TENANT;

use crate::cluster::adoption::is_accepted;
use crate::cluster::tenants::tenant_id;
use crate::cluster::{Lookups, Problem};
use crate::names::{READ_TOKEN, WRITE_TOKEN};

/// `running` is the last valid spec.
pub(super) fn check(
    spec: &TracingClusterSpec,
    running: Option<&TracingClusterSpec>,
    lookups: &Lookups,
    problems: &mut Vec<Problem>,
) {
    if let Some(Err(error)) = spec.auth.sender_selector().cloned().map(Selector::try_from) {
        problems.push(Problem::new(
            "spec.auth.access.senderNamespaceSelector",
            error.to_string(),
        ));
    }
    if spec.auth.mode == AuthMode::Header || running.is_none_or(|running| running.auth.mode != AuthMode::Header) {
        return;
    }
    let tenants = lookups.candidates.iter().map(|candidate| &candidate.tenant);
    let mut served = tenants.filter(|tenant| is_accepted(tenant) && tenant.metadata.deletion_timestamp.is_none());
    if let Some(tenant) = served.find(|tenant| tenant_id(tenant) != SINGLE_TENANT) {
        let message = format!(
            "None would cut off the clients of TracingTenant {}/{}: set Header, or first delete the TracingTenants",
            tenant.namespace().unwrap_or_default(),
            tenant.name_any()
        );
        problems.push(Problem::new("spec.auth.mode", message));
    }
}

pub(super) fn serves_tenants(resource: &TracingCluster) -> bool {
    let running = resource
        .status
        .as_ref()
        .and_then(|status| status.access.as_ref()?.auth_mode);
    resource.spec.auth.mode == AuthMode::Header && running != Some(AuthMode::None)
}

pub(super) fn client_tokens(spec: &TracingClusterSpec, lookups: &Lookups) -> Vec<&'static str> {
    let is_wanted = |name: &&str| {
        let is_delivered = *name == WRITE_TOKEN && spec.auth.sender_selector().is_some();
        spec.auth.mode == AuthMode::None || is_delivered || lookups.kept_tokens.contains(name)
    };
    [WRITE_TOKEN, READ_TOKEN].into_iter().filter(is_wanted).collect()
}

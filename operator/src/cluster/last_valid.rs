//! The last valid spec, under which reconciliation goes on while the written one cannot be applied. Pure.
//!
//! **Always holds:** a grant or an issuer that the written spec no longer has is revoked, and an invalid grant grants nothing.
//! The nodes never return to a storage location that they may have left.

use crds::protective::slips;
use crds::{ConditionType, TracingCluster, TracingClusterSpec};
use serde_json::json;

use super::locator::Locator;
use super::{Problem, awaits_copy, location, privacy, ratchet};

/// Why the written spec is not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    pub(crate) phase: &'static str,
    /// The condition that is true instead of `Ready`.
    pub(crate) condition: ConditionType,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Kind and name of the objects that a Job has from the written spec. They are neither written nor pruned.
    pub(crate) spared: Vec<(&'static str, String)>,
}

impl Hold {
    pub(crate) fn new(
        phase: &'static str,
        condition: ConditionType,
        reason: &'static str,
        message: impl Into<String>,
    ) -> Self {
        Self {
            phase,
            condition,
            reason,
            message: message.into(),
            spared: Vec::new(),
        }
    }

    pub(crate) fn invalid(problems: &[Problem]) -> Self {
        let text: Vec<String> = problems.iter().map(Problem::to_string).collect();
        let reason = problems.first().map_or("ConfigInvalid", Problem::reason);
        Self::new("Invalid", ConditionType::Stalled, reason, text.join("; "))
    }
}

/// A spec for `status.appliedSpec`, without the sections that have their defaults.
pub(crate) fn record(spec: &TracingClusterSpec) -> String {
    let defaults = json!(serde_json::from_value::<TracingClusterSpec>(json!({"storage": spec.storage})).ok());
    let mut recorded = json!(spec);
    if let Some(sections) = recorded.as_object_mut() {
        sections.retain(|name, section| name == "storage" || *section != defaults[name]);
    }
    recorded.to_string()
}

/// The spec that `status.appliedSpec` records.
pub(crate) fn recorded(resource: &TracingCluster) -> Option<TracingClusterSpec> {
    serde_json::from_str(resource.status.as_ref()?.applied_spec.as_ref()?).ok()
}

/// The resource with its last valid spec, less the access that the written spec takes away. With `takes_changes`, changed
/// grants and the namespace selectors are the written ones, which may make the result invalid; otherwise such grants are left out.
pub(crate) fn resource(written: &TracingCluster, takes_changes: bool) -> Option<Box<TracingCluster>> {
    let mut spec = recorded(written)?;
    let here = Locator::of(written);
    if location(Locator { spec: &spec, ..here }) != location(here) && !awaits_copy(written) {
        return None;
    }
    let (auth, slips) = (&written.spec.auth, slips(written));
    spec.paused = written.spec.paused;
    if takes_changes && !privacy::has_slip(&slips, "spec.auth.tenancy") {
        spec.auth
            .tenancy
            .namespace_selector
            .clone_from(&auth.tenancy.namespace_selector);
    }
    let refused = ratchet::of_cluster(&written.spec, Some(&spec)).refused;
    if let Some(access) = &mut spec.auth.access {
        // A misspelt section revokes nothing.
        let is_lost = auth.access.is_none() && privacy::has_slip(&slips, "spec.auth");
        let new = if is_lost {
            access.clone()
        } else {
            auth.access.clone().unwrap_or_default()
        };
        if takes_changes && !privacy::has_slip(&slips, "spec.auth.access.senderNamespaceSelector") {
            access
                .sender_namespace_selector
                .clone_from(&new.sender_namespace_selector);
        }
        let problems = privacy::cluster_problems(&written.spec).chain(refused);
        let problems = Vec::from_iter(problems.chain(slips.into_iter().map(Problem::from)));
        let kept = new.grants.iter().enumerate().filter(|(at, grant)| {
            let place = format!("spec.auth.access.grants[{at}]");
            let former = access.grants.iter().find(|former| former.name == grant.name);
            former.is_some_and(|former| takes_changes || former == *grant)
                && !problems.iter().any(|problem| problem.field.starts_with(&place))
        });
        access.grants = kept.map(|(_, grant)| grant.clone()).collect();
        access
            .issuers
            .retain(|issuer| new.issuers.iter().any(|new| new.issuer == issuer.issuer));
    }
    Some(Box::new(TracingCluster {
        spec,
        ..written.clone()
    }))
}

//! `retention.archive` and `limits.savedQueries` of both resources, as the nodes' limits. Pure.

use std::fmt::Display;

use crds::cluster::saved::{Archive, SavedQuery};
use settings::saved::{ARCHIVE_AGE_DEFAULT, DeclaredQuery};
use settings::{AccessSettings, ByteSize, LimitSettings, Limits, LimitsPatch, Role};

use super::Problem;
use super::tenants::read;

/// Errors: a period is invalid.
pub(super) fn declared(written: &[SavedQuery]) -> Result<Vec<DeclaredQuery>, String> {
    let convert = |query: &SavedQuery| {
        Ok(DeclaredQuery {
            name: query.name.clone(),
            id: query.id.clone(),
            query: query.query.clone(),
            since: query.since.as_ref().map_or(Ok(DeclaredQuery::default().since), read)?,
            views: query.views.clone(),
        })
    };
    written.iter().map(convert).collect()
}

/// The limits that a section `archive` names.
pub(super) fn archive(written: Option<&Archive>) -> Result<LimitsPatch, Problem> {
    let written = written.cloned().unwrap_or_default();
    let problem = |field: &str, message: String| Problem::new(format!("spec.retention.archive.{field}"), message);
    let age = written.max_age.as_ref().map(read).transpose();
    let bytes = written.max_bytes.map(|size| size.bytes().map(ByteSize)).transpose();
    Ok(LimitsPatch {
        archive_enabled: written.enabled.map(Some),
        archive_age_max: age.map_err(|message| problem("maxAge", message))?.map(Some),
        archive_traces_max: written.max_traces.map(|traces| u32::try_from(traces).unwrap_or(1)),
        archive_bytes_max: bytes.map_err(|error| problem("maxBytes", error.to_string()))?,
        ..LimitsPatch::default()
    })
}

/// Adds those of a TracingTenant's own values that allow no more than the cluster's, and describes the others.
pub(super) fn add_lowered(own: &LimitsPatch, cluster: &Limits, patch: &mut LimitsPatch) -> Vec<String> {
    fn within<T: Ord + Display>(field: &str, own: Option<T>, most: T, notes: &mut Vec<String>) -> Option<T> {
        if own.as_ref()? > &most {
            notes.push(format!("archive.{field} is cut to {most}, the TracingCluster's value"));
            return None;
        }
        own
    }
    let mut notes = Vec::new();
    let is_enabled = cluster.archive_enabled.unwrap_or(false);
    let age_max = cluster.archive_age_max.unwrap_or(ARCHIVE_AGE_DEFAULT);
    patch.archive_enabled = within("enabled", own.archive_enabled.flatten(), is_enabled, &mut notes).map(Some);
    patch.archive_age_max = within("maxAge", own.archive_age_max.flatten(), age_max, &mut notes).map(Some);
    patch.archive_traces_max = within(
        "maxTraces",
        own.archive_traces_max,
        cluster.archive_traces_max,
        &mut notes,
    );
    patch.archive_bytes_max = within("maxBytes", own.archive_bytes_max, cluster.archive_bytes_max, &mut notes);
    notes
}

/// Leaves out the limits that nodes of 0.6 would refuse.
pub(crate) fn without_saved_work(limits: &mut LimitSettings) {
    let unset = Limits::default();
    limits.defaults.archive_enabled = None;
    limits.defaults.archive_age_max = None;
    limits.defaults.archive_traces_max = unset.archive_traces_max;
    limits.defaults.archive_bytes_max = unset.archive_bytes_max;
    limits.defaults.saved_queries.clear();
    for patch in limits.tenants.values_mut() {
        patch.archive_enabled = None;
        patch.archive_age_max = None;
        patch.archive_traces_max = None;
        patch.archive_bytes_max = None;
        patch.saved_queries = None;
    }
}

/// Leaves out the role that nodes of 0.6 would refuse, and the grants that have no other.
pub(crate) fn without_role_save(access: &mut AccessSettings) {
    access.grants.retain_mut(|grant| {
        grant.roles.retain(|role| *role != Role::Save);
        !grant.roles.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_can_lower_the_limits_of_its_archive_but_not_allow_or_raise_them() {
        let limits = |json: serde_json::Value| archive(Some(&serde_json::from_value(json).unwrap())).unwrap();
        let own = limits(serde_json::json!({"enabled": true, "maxAge": "400d", "maxTraces": 5, "maxBytes": "1G"}));
        let mut patch = LimitsPatch::default();
        let notes = add_lowered(&own, &Limits::default(), &mut patch);
        assert_eq!(patch, limits(serde_json::json!({"maxTraces": 5})));
        assert_eq!(notes.len(), 3, "{notes:?}");
    }
}

//! Conditions on the retention of a cluster and of a tenant. `RetentionMet` is present only while spans outlive their retention,
//! `SpecIneffective` only while a field does nothing. Pure.

use admin_protocol::RetentionView;

use super::Conditions;
use crate::cluster::tenants::Tenants;
use crate::observe::state::Observed;

const RETENTION_MET: &str = "RetentionMet";

/// Names a `thinAfter` that thins nothing, of one tenant or, with `None`, of the cluster.
pub(in crate::status) fn ineffective_condition(
    conditions: &mut Conditions<'_>,
    tenants: &Tenants,
    tenant: Option<&str>,
) {
    let patch = tenant
        .and_then(|tenant| tenants.patches.get(tenant))
        .cloned()
        .unwrap_or_default();
    if tenants.defaults.patched(&patch).has_lone_thin_after() {
        let message =
            "spec.retention.thinAfter thins nothing without keep or keepPercent; keepPercent: 0 leaves only summaries";
        conditions.set("SpecIneffective", true, "LoneThinAfter", message);
    }
}

/// Sets `RetentionMet` for one tenant or, with `None`, for the whole cluster.
pub(in crate::status) fn condition(conditions: &mut Conditions<'_>, observed: &Observed, tenant: Option<&str>) {
    let Some(report) = observed.nodes.values().find_map(|node| node.retention.as_ref()) else {
        // Only the ring's leader reports.
        return conditions.keep(RETENTION_MET);
    };
    let oldest = match tenant {
        Some(tenant) => report.overdue.get_key_value(tenant),
        None => report.overdue.iter().min_by_key(|(_, end)| **end),
    };
    let Some((id, end)) = oldest else {
        return of_objects(conditions, report, tenant);
    };
    let (reason, why) = match (&report.cause, tenant) {
        (None, _) => (
            "Behind",
            "the next runs of retention delete them, or the leader's /status says why not",
        ),
        (Some(cause), None) => ("DeletionDelayed", cause.as_str()),
        // The cause may name another tenant.
        (Some(_), Some(_)) => (
            "DeletionDelayed",
            "a safeguard delays their deletion, by default for a day; the cluster's condition has the cause",
        ),
    };
    let message = format!("spans of tenant {id} from {end} are past their retention, and still stored: {why}");
    conditions.set(RETENTION_MET, false, reason, message);
}

/// The catalog does not record whose spans an unneeded object has, so overdue objects concern every tenant.
fn of_objects(conditions: &mut Conditions<'_>, report: &RetentionView, tenant: Option<&str>) {
    let Some(since) = report.objects_overdue_since else {
        return;
    };
    let why = match tenant {
        Some(_) => "the cluster's condition has the cause",
        None => report
            .objects_cause
            .as_deref()
            .unwrap_or("the leader's /status and its log say why"),
    };
    let message = format!(
        "objects that may hold expired or erased spans are no longer served, but should have left the bucket at {since}: {why}"
    );
    conditions.set(RETENTION_MET, false, "ObjectsOverdue", message);
}

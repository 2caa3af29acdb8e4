//! Conditions on the retention of a cluster and of a tenant. `RetentionMet` is present only while spans outlive their retention,
//! `RetentionShortened` only during a grace period. Pure.

use admin_protocol::{RetentionView, ShortenedRetention};
use crds::ConditionType;

use super::Conditions;
use crate::observe::state::ObservedCluster;

/// Sets both conditions for one tenant or, with `None`, for the whole cluster.
pub(in crate::status) fn condition(conditions: &mut Conditions<'_>, observed: &ObservedCluster, tenant: Option<&str>) {
    // Only the ring's leader reports.
    let Some(report) = observed.nodes.values().find_map(|node| node.retention.as_ref()) else {
        conditions.keep(ConditionType::RetentionShortened);
        return conditions.keep(ConditionType::RetentionMet);
    };
    shortened_condition(conditions, report, tenant);
    met_condition(conditions, report, tenant);
}

fn shortened_condition(conditions: &mut Conditions<'_>, report: &RetentionView, tenant: Option<&str>) {
    let (first, others) = match tenant {
        Some(tenant) => (report.shortened_for(tenant), 0),
        None => (
            report.shortened.iter().min_by_key(|one| one.until),
            report.shortened.len().saturating_sub(1),
        ),
    };
    let Some(ShortenedRetention {
        tenant: of,
        former,
        current,
        until,
    }) = first
    else {
        return;
    };
    let subject = of.as_ref().map_or("the cluster's retention".to_owned(), |id| {
        format!("the retention of tenant {id}")
    });
    let others = match others {
        0 => String::new(),
        others => format!(". {others} more have a grace period too; see the TracingTenants"),
    };
    let message = format!(
        "{subject} was shortened from {former} to {current}. Older spans are kept until {until}: to undo this, set \
         spec.retention.default: {former} before then{others}"
    );
    conditions.set(ConditionType::RetentionShortened, true, "GracePeriod", message);
}

fn met_condition(conditions: &mut Conditions<'_>, report: &RetentionView, tenant: Option<&str>) {
    let oldest = match tenant {
        Some(tenant) => report.overdue.get_key_value(tenant),
        None => report.overdue.iter().min_by_key(|(_, end)| **end),
    };
    let Some((id, end)) = oldest else {
        return of_objects(conditions, report, tenant);
    };
    let (reason, why) = match (&report.cause, tenant) {
        (None, _) if report.shortened_for(id).is_some() => (
            "DeletionDelayed",
            "a shortened retention has a grace period, by default of a day",
        ),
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
    conditions.set(ConditionType::RetentionMet, false, reason, message);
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
    conditions.set(ConditionType::RetentionMet, false, "ObjectsOverdue", message);
}

//! Finds the stored data that an edit makes due for deletion. No sentence quotes a query, which may spell a secret.

use std::collections::BTreeSet;

use settings::{ByteSize, Limits};

use crate::cluster::Cluster;

/// One sentence for each stricter rule.
pub(super) fn due(before: &Cluster, after: &Cluster) -> Vec<String> {
    let (old, new) = (&before.settings.limits, &after.settings.limits);
    let mut due = of_limits(&old.defaults, &new.defaults);
    let of_defaults = due.clone();
    let tenants: BTreeSet<&String> = old.tenants.keys().chain(new.tenants.keys()).collect();
    for tenant in tenants {
        let own = of_limits(&old.of(tenant), &new.of(tenant)).into_iter();
        due.extend(
            own.filter(|one| !of_defaults.contains(one))
                .map(|one| format!("tenant {tenant}: {one}")),
        );
    }
    let budget = lowered(old.retention_bytes_max, new.retention_bytes_max);
    due.extend(budget.map(|budget| format!("the oldest spans beyond {budget} in all")));
    if let (Some(old), Some(new)) = (&before.settings.backup, &after.settings.backup)
        && new.retention < old.retention
    {
        due.push(format!(
            "snapshots that were superseded more than {} ago",
            new.retention
        ));
    }
    due
}

fn of_limits(old: &Limits, new: &Limits) -> Vec<String> {
    let mut due = Vec::new();
    if new.retention < old.retention {
        due.push(format!(
            "spans older than {}, which are kept for {} now",
            new.retention, old.retention
        ));
    }
    if let Some(age) = new.thins_after().filter(|age| *age < old.retention) {
        let keeps_less =
            new.sample_percent() < old.sample_percent() || old.keep.iter().any(|rule| !new.keep.contains(rule));
        if keeps_less || old.thins_after().is_none_or(|former| age < former) {
            due.push(format!(
                "traces older than {age} that keep and keepPercent do not select"
            ));
        }
    }
    match new.erase.iter().filter(|query| !old.erase.contains(query)).count() {
        0 => {}
        count => due.push(format!("traces that match {count} new queries of erase")),
    }
    let budget = lowered(old.retention_bytes_max, new.retention_bytes_max);
    due.extend(budget.map(|budget| format!("a tenant's oldest spans beyond {budget}")));
    due
}

/// The new size budget, if it is the first or a lower one.
fn lowered(old: Option<ByteSize>, new: Option<ByteSize>) -> Option<ByteSize> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

//! Pending changes: anomalies that are significant, and too young to open an incident. No traces are read for them.

use super::anomaly::{Anomaly, Harm};
use super::answer::Cause;
use super::diagnosis::TOGETHER;
use super::history::History;

/// One change for the anomalies of an environment that began together, named after the most certain of them.
pub(super) fn pending_changes(history: &History, mut anomalies: Vec<Anomaly>) -> Vec<Cause> {
    // Requests also stay away because of other harm, so absences come last.
    anomalies.sort_by_key(|one| (one.harm == Harm::Absence, std::cmp::Reverse(one.evidence.to_bits())));
    let mut changes = Vec::new();
    while let Some(lead) = anomalies.first().cloned() {
        let is_along = |one: &mut Anomaly| {
            one.scope.environment == lead.scope.environment && one.since.abs_diff(lead.since) <= TOGETHER
        };
        let mut change = Cause {
            environment: lead.scope.environment.clone(),
            namespace: lead.scope.namespace.clone(),
            anomalies: anomalies.extract_if(.., is_along).collect(),
            ..lead.symptom()
        };
        // The shares of so young an anomaly include the healthy part of its first minute.
        change.message.clone_from(&change.summary);
        if lead.is_total_silence(history) {
            change.mark_as_silence();
        }
        changes.push(change);
    }
    changes
}

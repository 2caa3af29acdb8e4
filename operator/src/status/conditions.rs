//! Status conditions with their reasons and remedies. Pure.
//!
//! Owns [`Conditions`], which enforces the Kubernetes conventions for conditions. Every condition describes observed
//! state, never desired state. Each message can be read alone, and a feature that is not in use has no condition.

use access::access_condition;
use certificates::certificates_condition;
use client_tls::client_tls_condition;
use crds::ConditionType;
use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::security::AuthMode;
use health::Health;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use objects::{grafana_condition, pod_template_condition, prometheus_condition, refused_condition};
use raft::raft_conditions;

use super::{erasure, hibernation, remote_clusters, span_metrics, synced};
use crate::apply::AppliedState;
use crate::cluster::secrets::Reference;
use crate::cluster::{Cluster, Problem};
use crate::objects::delivery::Delivery;
use crate::observe::secrets::MissingSecret;
use crate::observe::state::ObservedCluster;
use crate::plan::{ClusterView, Decision, deleted_claims, hibernation_stall};

pub(super) mod access;
mod certificates;
mod client_tls;
mod health;
mod objects;
mod placement;
mod raft;
mod recovery;
pub(super) mod retention;
mod scanners;
mod storage;
mod volumes;
pub(super) mod writes;

/// Longest message of a condition.
const MESSAGE_MAX: usize = 1_000;
/// The condition reason if the nodes that could report the state have not responded.
pub(super) const UNSEEN: &str = "NodesUnseen";

/// Builds the conditions of one object.
#[derive(Debug)]
pub struct Conditions<'a> {
    before: &'a [Condition],
    generation: Option<i64>,
    now: Timestamp,
    list: Vec<Condition>,
}

impl<'a> Conditions<'a> {
    pub fn new(before: &'a [Condition], generation: Option<i64>, now: Timestamp) -> Self {
        Self {
            before,
            generation,
            now,
            list: Vec::new(),
        }
    }

    /// Sets a condition. Its transition time is kept if its status is unchanged.
    pub fn set(&mut self, kind: ConditionType, is_true: bool, reason: &str, message: impl Into<String>) {
        self.put(kind, if is_true { "True" } else { "False" }, reason, message.into());
    }

    pub fn set_unknown(&mut self, kind: ConditionType, reason: &str, message: impl Into<String>) {
        self.put(kind, "Unknown", reason, message.into());
    }

    pub(super) fn set_delivery(&mut self, kind: ConditionType, delivery: &Delivery) {
        match delivery {
            Delivery::Confirmed(message) => self.set(kind, true, "Synced", message),
            Delivery::Pending(message) => self.set_unknown(kind, "Unconfirmed", message),
            Delivery::Failed(message) => self.set(kind, false, "NotSynced", message),
        }
    }

    fn put(&mut self, kind: ConditionType, status: &str, reason: &str, message: String) {
        let same = kind.find(self.before).filter(|old| old.status == status);
        self.list.push(Condition {
            type_: kind.to_string(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: shortened(message),
            observed_generation: self.generation,
            last_transition_time: same.map_or(Time(self.now), |old| old.last_transition_time.clone()),
        });
    }

    /// Carries a previous condition over, if there is one.
    pub fn keep(&mut self, kind: ConditionType) {
        self.list.extend(kind.find(self.before).cloned());
    }

    /// Carries over the conditions of `from` that were not set in this run, except `left_out`.
    pub(super) fn keep_others(&mut self, from: &[Condition], left_out: &[ConditionType]) {
        for old in from {
            let is_kept = |kind: ConditionType| kind.find(&self.list).is_none() && !left_out.contains(&kind);
            if ConditionType::of(old).is_some_and(is_kept) {
                self.list.push(old.clone());
            }
        }
    }

    pub fn finish(self) -> Vec<Condition> {
        self.list
    }
}

/// Cuts the middle out of a message that is too long, because the remedy is at its end.
fn shortened(message: String) -> String {
    const TAIL: usize = MESSAGE_MAX / 4;
    let length = message.chars().count();
    if length <= MESSAGE_MAX {
        return message;
    }
    let head = message.chars().take(MESSAGE_MAX - TAIL - 1);
    head.chain(['…']).chain(message.chars().skip(length - TAIL)).collect()
}

/// Sets every condition of a cluster, in the order of the status, and returns the phase.
pub(super) fn conditions_of(
    conditions: &mut Conditions<'_>,
    view: &ClusterView<'_>,
    decision: &Decision,
    applied: &AppliedState<'_>,
) -> &'static str {
    let (cluster, observed) = (view.cluster, view.observed);
    if hibernation::is_due(cluster, observed) && hibernation_stall(view).is_none() {
        let phase = hibernation::set_conditions(conditions, cluster, observed, decision);
        certificates_condition(conditions, cluster, observed, applied);
        grafana_condition(conditions, applied);
        prometheus_condition(conditions, applied);
        refused_condition(conditions, applied);
        access_condition(conditions, cluster, applied.access());
        client_tls_condition(conditions, cluster, observed);
        return phase;
    }
    let health = Health::new(view, decision, applied);
    health.set_ready(conditions);
    health.set_available(conditions);
    writes::condition(conditions, observed, None);
    health.set_stalled_or_reconciling(conditions);
    paused_condition(conditions, cluster);
    health.set_bootstrapped(conditions);
    raft_conditions(conditions, view, decision);
    placement::conditions(conditions, view);
    health.set_storage_ready(conditions);
    claims_condition(conditions, view);
    volumes::condition(conditions, cluster, observed, applied);
    certificates_condition(conditions, cluster, observed, applied);
    grafana_condition(conditions, applied);
    prometheus_condition(conditions, applied);
    refused_condition(conditions, applied);
    tenants_condition(conditions, cluster, observed);
    secrets_condition(conditions, observed);
    redaction_key_condition(conditions, cluster, observed);
    retention::condition(conditions, observed, None);
    ineffective_condition(conditions, &cluster.ineffective);
    erasure::condition(conditions, cluster, observed, None);
    access_condition(conditions, cluster, applied.access());
    client_tls_condition(conditions, cluster, observed);
    recovery::condition(conditions, cluster, applied.access());
    span_metrics::condition(conditions, cluster, observed);
    remote_clusters::condition(conditions, cluster, observed);
    autoscaling_condition(conditions, view);
    scanners::condition(conditions, view);
    config_condition(conditions, cluster);
    pod_template_condition(conditions, cluster, applied);
    health.phase()
}

/// Names the fields of a cluster or tenant that do nothing.
pub(super) fn ineffective_condition(conditions: &mut Conditions<'_>, fields: &[Problem]) {
    if !fields.is_empty() {
        let message = Vec::from_iter(fields.iter().map(Problem::to_string)).join("; ");
        conditions.set(ConditionType::SpecIneffective, true, "NoEffect", message);
    }
}

fn claims_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    if let Some(pod) = deleted_claims::first(view) {
        conditions.set(
            ConditionType::ClaimsIntact,
            false,
            deleted_claims::REASON,
            deleted_claims::message(view, pod),
        );
    }
}

pub(super) fn paused_condition(conditions: &mut Conditions<'_>, cluster: &Cluster) {
    if cluster.is_paused() {
        let message =
            "nothing is changed until spec.paused is false and the annotation tracing.vivace.dev/paused is gone";
        conditions.set(ConditionType::Paused, true, "Asked", message);
    }
}

fn autoscaling_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let mode = view.cluster.spec.autoscaling.mode;
    if mode != AutoscalingMode::Disabled {
        let message = format!("{} nodes are wanted", view.replicas);
        conditions.set(ConditionType::AutoscalingActive, true, &format!("{mode:?}"), message);
    }
    if let Some(scaling) = &view.scaling
        && let Some(limit) = scaling.limit
    {
        conditions.set(
            ConditionType::ScalingLimited,
            true,
            limit,
            scaling.status.reason.clone().unwrap_or_default(),
        );
    }
}

fn secrets_condition(conditions: &mut Conditions<'_>, observed: &ObservedCluster) {
    let missing = &observed.external_state.missing_secrets;
    let Some(first) = missing.first() else { return };
    let reason = if first.exists {
        "SecretKeyMissing"
    } else {
        "SecretNotFound"
    };
    let remedies = missing.iter().map(|MissingSecret { reference, exists }| {
        let Reference { field, name, keys } = reference;
        match keys.join(" and ") {
            keys if *exists => format!("add {keys} to Secret {name} of spec.{field}"),
            keys if keys.is_empty() => format!("create Secret {name} of spec.{field}"),
            keys => format!("create Secret {name} of spec.{field}, with {keys}"),
        }
    });
    conditions.set(
        ConditionType::SecretsReady,
        false,
        reason,
        Vec::from_iter(remedies).join("; "),
    );
}

fn redaction_key_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &ObservedCluster) {
    if let Some(name) = &cluster.spec.limits.redact_key_secret_name
        && observed.lookups.is_redact_key_missing
    {
        let message = format!("no value can be hashed: create Secret {name} with the key `key`");
        conditions.set(ConditionType::RedactionKeyReady, false, "SecretNotFound", message);
    }
}

fn config_condition(conditions: &mut Conditions<'_>, cluster: &Cluster) {
    if cluster.is_overridden {
        let message = "spec.config is merged over the operator's settings, and status.effective has the result; remove it when \
                       the field you need exists";
        conditions.set(ConditionType::ConfigOverridden, true, "Overlay", message);
    }
}

pub(super) fn uses_tenants(cluster: &Cluster) -> bool {
    cluster.spec.auth.mode == AuthMode::Header || !cluster.tenants.verdicts.is_empty()
}

fn tenants_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &ObservedCluster) {
    let (have, of) = synced(cluster, observed);
    let rejected = cluster
        .tenants
        .verdicts
        .iter()
        .find_map(|verdict| Some((verdict, verdict.outcome.as_ref().err()?)));
    let with_limits = observed.nodes.values().filter(|node| node.limits.is_some()).count();
    match rejected {
        // Without tenants, the condition only reports running nodes that lack a change of the limits.
        _ if !uses_tenants(cluster) && have == with_limits => {}
        _ if of == 0 || have < of => {
            conditions.set(
                ConditionType::TenantsSynced,
                false,
                "Pushing",
                format!("{have} of {of} nodes have the current limits"),
            );
        }
        Some((verdict, (_, cause))) => {
            let message = format!(
                "TracingTenant {}/{} was refused: {cause}",
                verdict.namespace, verdict.name
            );
            conditions.set(ConditionType::TenantsSynced, false, "TenantRejected", message);
        }
        None => conditions.set(
            ConditionType::TenantsSynced,
            true,
            "Synced",
            format!("{of} nodes have every tenant's limits"),
        ),
    }
}

#[cfg(test)]
mod tests;

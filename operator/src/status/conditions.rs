//! Status conditions with their reasons and remedies. Pure.
//!
//! Owns [`Conditions`], which enforces the Kubernetes conventions for conditions. Every condition describes observed
//! state, never desired state.

use access::access_condition;
use certificates::certificates_condition;
use client_tls::client_tls_condition;
use crds::cluster::autoscaling::AutoscalingMode;
use health::Health;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use objects::{grafana_condition, pod_template_condition, prometheus_condition, refused_condition};
use raft::raft_conditions;

use super::{erasure, hibernation, span_metrics, synced};
use crate::apply::Applied;
use crate::cluster::secrets::Reference;
use crate::cluster::{Cluster, Problem};
use crate::objects::delivery::Delivery;
use crate::observe::secrets::MissingSecret;
use crate::observe::state::Observed;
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

pub(super) const SPEC_INEFFECTIVE: &str = "SpecIneffective";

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
    pub fn set(&mut self, kind: &str, is_true: bool, reason: &str, message: impl Into<String>) {
        self.put(kind, if is_true { "True" } else { "False" }, reason, message.into());
    }

    pub fn set_unknown(&mut self, kind: &str, reason: &str, message: impl Into<String>) {
        self.put(kind, "Unknown", reason, message.into());
    }

    pub(super) fn set_delivery(&mut self, kind: &str, delivery: &Delivery) {
        match delivery {
            Delivery::Confirmed(message) => self.set(kind, true, "Synced", message),
            Delivery::Pending(message) => self.set_unknown(kind, "Unconfirmed", message),
            Delivery::Failed(message) => self.set(kind, false, "NotSynced", message),
        }
    }

    fn put(&mut self, kind: &str, status: &str, reason: &str, message: String) {
        let same = self.before.iter().find(|old| old.type_ == kind && old.status == status);
        self.list.push(Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.chars().take(MESSAGE_MAX).collect(),
            observed_generation: self.generation,
            last_transition_time: same.map_or(Time(self.now), |old| old.last_transition_time.clone()),
        });
    }

    /// Carries a previous condition over, if there is one.
    pub fn keep(&mut self, kind: &str) {
        let former = self.before.iter().find(|old| old.type_ == kind);
        let former = former.map(|former| Self::in_full(self.before, former));
        self.list.extend(former);
    }

    /// Carries over the conditions of `from` that were not set in this run, except `left_out`.
    pub(super) fn keep_others(&mut self, from: &[Condition], left_out: &[&str]) {
        let is_set = |old: &Condition| self.list.iter().any(|new| new.type_ == old.type_);
        let others = from
            .iter()
            .filter(|old| !is_set(old) && !left_out.contains(&old.type_.as_str()));
        let others: Vec<Condition> = others.map(|old| Self::in_full(from, old)).collect();
        self.list.extend(others);
    }

    /// A previous condition with its message resolved, because the condition that it refers to may be gone now.
    fn in_full(all: &[Condition], former: &Condition) -> Condition {
        Condition {
            message: text_of(all, former).to_owned(),
            ..former.clone()
        }
    }

    /// Deduplicates messages: the most specific condition keeps the text, and the others refer to it.
    pub fn finish(mut self) -> Vec<Condition> {
        let original = self.list.clone();
        for condition in &mut self.list {
            let same = original
                .iter()
                .filter(|other| other.message == condition.message && !other.message.is_empty());
            // The first one of the highest rank.
            let holder = same.rev().max_by_key(|other| rank(&other.type_));
            if let Some(holder) = holder.filter(|holder| holder.type_ != condition.type_) {
                condition.message = format!("{SEE}{}", holder.type_);
            }
        }
        self.list
    }
}

/// Prefix of a message that refers to another condition.
const SEE: &str = "see condition ";

/// The precedence of a condition for keeping a shared message. Tools that wait for readiness show the message of
/// Stalled or Reconciling.
fn rank(kind: &str) -> u8 {
    match kind {
        "Available" | "Bootstrapped" => 0,
        "Ready" => 1,
        "Reconciling" => 2,
        "Stalled" => 4,
        _ => 3,
    }
}

/// A condition's message, following a reference to another condition.
pub(super) fn text_of<'a>(conditions: &'a [Condition], condition: &'a Condition) -> &'a str {
    let holder = condition.message.strip_prefix(SEE);
    let holder = holder.and_then(|holder| conditions.iter().find(|other| other.type_ == holder));
    &holder.unwrap_or(condition).message
}

/// Sets every condition of a cluster, in the order of the status, and returns the phase.
pub(super) fn conditions_of(
    conditions: &mut Conditions<'_>,
    view: &ClusterView<'_>,
    decision: &Decision,
    applied: &Applied<'_>,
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
    raft_conditions(conditions, view);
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
        conditions.set(SPEC_INEFFECTIVE, true, "NoEffect", message);
    }
}

fn claims_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    if let Some(pod) = deleted_claims::first(view) {
        conditions.set(
            "ClaimsIntact",
            false,
            deleted_claims::REASON,
            deleted_claims::message(view, pod),
        );
    }
}

fn paused_condition(conditions: &mut Conditions<'_>, cluster: &Cluster) {
    if cluster.is_paused() {
        let message =
            "nothing is changed until spec.paused is false and the annotation tracing.vivace.dev/paused is gone";
        conditions.set("Paused", true, "Asked", message);
    }
}

fn autoscaling_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let mode = view.cluster.spec.autoscaling.mode;
    if mode != AutoscalingMode::Disabled {
        let message = format!("{} nodes are wanted", view.replicas);
        conditions.set("AutoscalingActive", true, &format!("{mode:?}"), message);
    }
    if let Some(scaling) = &view.scaling
        && let Some(limit) = scaling.limit
    {
        conditions.set(
            "ScalingLimited",
            true,
            limit,
            scaling.status.reason.clone().unwrap_or_default(),
        );
    }
}

fn secrets_condition(conditions: &mut Conditions<'_>, observed: &Observed) {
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
    conditions.set("SecretsReady", false, reason, Vec::from_iter(remedies).join("; "));
}

fn redaction_key_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &Observed) {
    if let Some(name) = &cluster.spec.limits.redact_key_secret_name
        && observed.lookups.is_redact_key_missing
    {
        let message = format!("no value can be hashed: create Secret {name} with the key `key`");
        conditions.set("RedactionKeyReady", false, "SecretNotFound", message);
    }
}

fn config_condition(conditions: &mut Conditions<'_>, cluster: &Cluster) {
    if cluster.is_overridden {
        let message = "spec.config is merged over the operator's settings, and status.effective has the result; remove it when \
                       the field you need exists";
        conditions.set("ConfigOverridden", true, "Overlay", message);
    }
}

fn tenants_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &Observed) {
    let (have, of) = synced(cluster, observed);
    let rejected = cluster.tenants.verdicts.iter().find(|verdict| verdict.outcome.is_err());
    match rejected {
        _ if of == 0 || have < of => {
            conditions.set(
                "TenantsSynced",
                false,
                "Pushing",
                format!("{have} of {of} nodes have the current limits"),
            );
        }
        Some(verdict) => {
            let message = format!("{}/{} was refused: see its conditions", verdict.namespace, verdict.name);
            conditions.set("TenantsSynced", false, "TenantRejected", message);
        }
        None => conditions.set(
            "TenantsSynced",
            true,
            "Synced",
            format!("{of} nodes have every tenant's limits"),
        ),
    }
}

#[cfg(test)]
mod tests;

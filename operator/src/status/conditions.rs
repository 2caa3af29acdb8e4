//! Status conditions with their reasons and remedies. Pure.
//!
//! Owns [`Conditions`], which keeps the rules of conditions, and the meaning of each of ours: always observed state,
//! never desired state.

use access::access_condition;
use client_tls::client_tls_condition;
use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::security::TlsMode;
use crds::cluster::status::OperationKind;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use storage::{NOT_LOOKED, storage_condition};

use super::{datasources, erasure, hibernation, span_metrics, synced};
use crate::admin::{Member, MemberState, RingView};
use crate::apply::Applied;
use crate::cluster::Cluster;
use crate::objects::{DiscoveredKinds, Objects, tls_secret};
use crate::observe::state::Observed;
use crate::ownership;
use crate::plan::{ClusterView, Decision, Stall};

pub(super) mod access;
mod client_tls;
mod storage;

/// Longest message of a condition.
const MESSAGE_MAX: usize = 1_000;
/// The reason if no node that could know has answered.
pub(super) const UNSEEN: &str = "NodesUnseen";

/// Conditions of one object, on their way to its status.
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

    /// Says one; its time is the old one where its status has not changed.
    pub fn set(&mut self, kind: &str, is_true: bool, reason: &str, message: impl Into<String>) {
        self.put(kind, if is_true { "True" } else { "False" }, reason, message.into());
    }

    /// Says that nothing is known.
    pub fn set_unknown(&mut self, kind: &str, reason: &str, message: impl Into<String>) {
        self.put(kind, "Unknown", reason, message.into());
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

    /// Leaves one as it was, where there was one.
    pub fn keep(&mut self, kind: &str) {
        let former = self.before.iter().find(|old| old.type_ == kind);
        let former = former.map(|former| self.in_full(former));
        self.list.extend(former);
    }

    /// Carries over the conditions that were not set in this run, except `left_out`.
    pub(super) fn keep_others(&mut self, left_out: &[&str]) {
        let is_said = |old: &Condition| self.list.iter().any(|said| said.type_ == old.type_);
        let others = self
            .before
            .iter()
            .filter(|old| !is_said(old) && !left_out.contains(&old.type_.as_str()));
        let others: Vec<Condition> = others.map(|old| self.in_full(old)).collect();
        self.list.extend(others);
    }

    /// A former condition with its text, also where that stood in another one, which may be gone now.
    fn in_full(&self, former: &Condition) -> Condition {
        Condition {
            message: text_of(self.before, former).to_owned(),
            ..former.clone()
        }
    }

    /// Each text stands once: in the condition that it is most about, to which the others lead.
    pub fn finish(mut self) -> Vec<Condition> {
        let said = self.list.clone();
        for condition in &mut self.list {
            let same = said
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

/// How the message of a condition begins whose text stands in another one.
const SEE: &str = "see condition ";

/// How specific a condition is to its message. Tools that wait show the text of Stalled or Reconciling.
fn rank(kind: &str) -> u8 {
    match kind {
        "Available" | "Bootstrapped" => 0,
        "Ready" => 1,
        "Reconciling" => 2,
        "Stalled" => 4,
        _ => 3,
    }
}

/// The text of a condition, wherever it stands.
pub(super) fn text_of<'a>(conditions: &'a [Condition], condition: &'a Condition) -> &'a str {
    let holder = condition.message.strip_prefix(SEE);
    let holder = holder.and_then(|holder| conditions.iter().find(|other| other.type_ == holder));
    &holder.unwrap_or(condition).message
}

/// Says every condition and gives the phase.
pub(super) fn conditions_of(
    conditions: &mut Conditions<'_>,
    view: &ClusterView<'_>,
    decision: &Decision,
    applied: &Applied<'_>,
) -> &'static str {
    let (cluster, observed) = (view.cluster, view.observed);
    let memory = &decision.memory;
    let kind = memory.operation.kind;
    // Updates that are deliberately held back do not count as pending.
    let is_settled = (view.is_settled() || (decision.held.is_some() && view.unsettled().is_none()))
        && kind == OperationKind::None
        && !decision.is_due;
    let ready = view
        .slots()
        .iter()
        .filter(|slot| view.pod(&slot.pod).is_some_and(|pod| pod.is_ready))
        .count();
    let silent = view
        .slots()
        .iter()
        .find_map(|slot| Some((slot.pod.as_str(), view.not_running_reason(slot)?)));
    let is_paused = cluster.is_paused();
    // Why the last act came to nothing stands with the step.
    let message = match &memory.operation.trouble {
        Some(trouble) => format!("{}: {trouble}", decision.message),
        None => decision.message.clone(),
    };
    let certificates = certificates(cluster, observed, applied);
    if hibernation::is_due(cluster, observed) {
        let phase = hibernation::set_conditions(conditions, cluster, observed, decision);
        if let Some((are_ready, why, said)) = certificates {
            conditions.set("CertificatesReady", are_ready, why, said);
        }
        grafana_condition(conditions, applied);
        refused_condition(conditions, applied);
        access_condition(conditions, cluster, applied.access());
        client_tls_condition(conditions, cluster, observed);
        return phase;
    }

    let last_words = silent.as_ref().map(|(_, words)| words.as_str());
    let (has_storage, why, said) = storage_condition(observed, last_words);
    let is_available = if cluster.is_single {
        ready > 0
    } else {
        view.ring().is_some_and(|ring| ring.shards.unavailable == 0) && ready > 0
    };
    // A leader that does not answer the operator may well serve everybody else.
    let blind = view.ring_unknown_reason().filter(|_| !is_available);
    // Clients that use these names reach a foreign object.
    let taken = (!applied.taken().is_empty()).then(|| Stall {
        reason: "NameTaken",
        message: ownership::advice(applied.taken()),
    });
    let stalled = taken.clone().or_else(|| decision.stalled.clone());
    let waits = match &silent {
        Some((pod, words)) => format!("{pod}: {words}"),
        None => message.clone(),
    };
    let mut is_ready = false;
    if let Some(stall) = &stalled {
        // A stalled cluster is not in its desired state, even if it serves.
        conditions.set("Ready", false, stall.reason, stall.message.clone());
    } else if is_settled && is_available && has_storage {
        let held = decision
            .held
            .as_ref()
            .map_or_else(String::new, |held| format!("; {held}"));
        let message = format!("{ready} of {} nodes serve{held}", view.slots().len());
        conditions.set("Ready", true, "Running", message);
        is_ready = true;
    } else if let Some(why) = &blind {
        conditions.set_unknown("Ready", UNSEEN, why.clone());
    } else if !has_storage && (is_settled || why != NOT_LOOKED) {
        conditions.set("Ready", false, why, said.clone());
    } else if let Some((false, why, said)) = certificates.as_ref().filter(|_| !is_available) {
        conditions.set("Ready", false, why, said.clone());
    } else if !memory.bootstrapped {
        conditions.set("Ready", false, "Bootstrapping", waits.clone());
    } else if is_available && is_paused && silent.is_none() {
        conditions.set(
            "Ready",
            false,
            "Paused",
            "changes of the resource wait for the end of the pause",
        );
    } else if is_available {
        conditions.set("Ready", false, "Progressing", waits.clone());
    } else {
        conditions.set("Ready", false, "Unavailable", waits.clone());
    }
    if is_available {
        conditions.set("Available", true, "Serving", "spans are taken and queries answered");
    } else if let Some(why) = &blind {
        conditions.set_unknown("Available", UNSEEN, why.clone());
    } else {
        conditions.set("Available", false, "NotServing", waits.clone());
    }
    // Where nothing can be seen, nothing is known to be on its way.
    let is_unseen = blind.is_some() && kind == OperationKind::None;
    // Never both: kstatus goes by the first of Stalled and Reconciling, and would wait for a step that needs manual
    // intervention.
    if let Some(stall) = &stalled {
        conditions.set("Stalled", true, stall.reason, stall.message.clone());
    } else if !is_settled && !is_paused && !is_unseen {
        let reason = match kind {
            OperationKind::None => "Progressing".to_owned(),
            kind => format!("{kind:?}"),
        };
        conditions.set("Reconciling", true, &reason, message);
    }
    if is_paused {
        let message =
            "nothing is changed until spec.paused is false and the annotation tracing.vivace.dev/paused is gone";
        conditions.set("Paused", true, "Asked", message);
    }
    if memory.bootstrapped {
        let id = memory.cluster_id.as_deref().unwrap_or_default();
        conditions.set("Bootstrapped", true, "RingMade", format!("cluster {id}"));
    } else {
        conditions.set("Bootstrapped", false, "WaitingForNodes", waits);
    }
    quorum(conditions, cluster, view);
    if observed.nodes.is_empty() && blind.is_some() && why == NOT_LOOKED {
        conditions.set_unknown(
            "StorageReady",
            UNSEEN,
            "the nodes look at the bucket, and none answers the operator",
        );
    } else {
        conditions.set("StorageReady", has_storage, why, said);
    }
    if let Some((are_ready, why, said)) = certificates {
        conditions.set("CertificatesReady", are_ready, why, said);
    }
    grafana_condition(conditions, applied);
    refused_condition(conditions, applied);
    tenants_condition(conditions, cluster, observed);
    erasure::condition(conditions, cluster, observed, None);
    access_condition(conditions, cluster, applied.access());
    client_tls_condition(conditions, cluster, observed);
    span_metrics::condition(conditions, cluster, observed);
    if cluster.spec.autoscaling.mode != AutoscalingMode::Disabled {
        let reason = format!("{:?}", cluster.spec.autoscaling.mode);
        conditions.set(
            "AutoscalingActive",
            true,
            &reason,
            format!("{} nodes are wanted", view.replicas),
        );
    }
    if cluster.is_overridden {
        let message = "spec.config is merged over the operator's settings; take it back when the field you need exists";
        conditions.set("ConfigOverridden", true, "Overlay", message);
    }
    match applied.objects() {
        None => conditions.keep("PodTemplateIgnored"),
        Some(objects) if objects.ignored.0.is_empty() => {}
        Some(objects) => {
            let message = format!(
                "of spec.podTemplate {} is the operator's and was left out",
                objects.ignored.0.join(", ")
            );
            conditions.set("PodTemplateIgnored", true, "OwnedFields", message);
        }
    }
    match (is_paused, &stalled, kind) {
        (true, ..) => "Paused",
        (_, Some(_), _) => "Stalled",
        (.., OperationKind::Bootstrap) => "Bootstrapping",
        (.., OperationKind::ScaleUp) => "ScalingUp",
        (.., OperationKind::ScaleDown) => "ScalingDown",
        (.., OperationKind::Upgrade) => "Upgrading",
        (.., OperationKind::Restart) => "Restarting",
        (.., OperationKind::Replace) => "Replacing",
        (.., OperationKind::Resize) => "Resizing",
        (.., OperationKind::RotateCA) => "RotatingCA",
        (.., OperationKind::None) if is_ready => "Running",
        (.., OperationKind::None) if is_settled && is_available => "Degraded",
        (.., OperationKind::None) if is_available => "Progressing",
        (.., OperationKind::None) if blind.is_some() => "Unknown",
        (.., OperationKind::None) => "Pending",
    }
}

fn quorum(conditions: &mut Conditions<'_>, cluster: &Cluster, view: &ClusterView<'_>) {
    if cluster.is_single {
        let message = "one node is a whole cluster: there is nobody to agree with";
        conditions.set("QuorumHealthy", true, "SingleNode", message);
        conditions.set("ReplicationHealthy", true, "SingleNode", "one copy is wanted");
        return;
    }
    if let Some(why) = view.ring_unknown_reason() {
        let message = format!("{why}; status.raft and status.ring are as they were seen last");
        conditions.set_unknown("QuorumHealthy", UNSEEN, message);
        conditions.set_unknown("ReplicationHealthy", UNSEEN, why);
        return;
    }
    let Some(ring) = view.ring() else {
        if !view.observed.memory.bootstrapped {
            // There was no majority that could be lost.
            conditions.set("QuorumHealthy", false, "Bootstrapping", "the nodes have not met yet");
            conditions.set_unknown("ReplicationHealthy", "Bootstrapping", "there are no shards yet");
            return;
        }
        conditions.set("QuorumHealthy", false, "NoLeader", "no leader hears a majority");
        conditions.set_unknown("ReplicationHealthy", "NoLeader", "only a leader knows");
        return;
    };
    match view.voters().find(|voter| !voter.is_caught_up()) {
        Some(voter) => conditions.set(
            "QuorumHealthy",
            false,
            "VoterDown",
            format!("{} is away or behind", voter.pod),
        ),
        None => {
            let message = format!(
                "{} of {} voters are there and caught up",
                view.voters().count(),
                cluster.voters
            );
            conditions.set("QuorumHealthy", true, "AllVotersCaughtUp", message);
        }
    }
    replication(conditions, cluster, ring);
}

/// Whether every shard has as many copies as are wanted.
fn replication(conditions: &mut Conditions<'_>, cluster: &Cluster, ring: &RingView) {
    let shards = &ring.shards;
    let wanted = cluster.replication_factor;
    let holds = |member: &&Member| member.state == MemberState::Active && member.reachable && member.shards > 0;
    let holders = ring.members.iter().filter(holds).count();
    if shards.under_replicated + shards.unavailable > 0 {
        let message = format!(
            "of {} shards {} have fewer than {wanted} copies, and {} no majority of them",
            shards.total, shards.under_replicated, shards.unavailable
        );
        conditions.set("ReplicationHealthy", false, "CopiesMissing", message);
    } else if holders < wanted as usize {
        // A ring that has just been made, or has lost nodes for good, has no more copies than nodes.
        let message = format!("{holders} nodes hold shards, and {wanted} copies are wanted");
        conditions.set("ReplicationHealthy", false, "CopiesMissing", message);
    } else {
        let message = format!("{} shards have {wanted} copies each", shards.total);
        conditions.set("ReplicationHealthy", true, "AllCopies", message);
    }
}

/// Whether nodes have certificates, why not, and the remedy; nothing where they need none.
fn certificates(cluster: &Cluster, observed: &Observed, applied: &Applied<'_>) -> Option<(bool, &'static str, String)> {
    if !cluster.has_certificates() {
        return None;
    }
    let is_by_issuer = cluster.spec.tls.mode == TlsMode::CertManager;
    let has_no_maker = is_by_issuer && !observed.external_state.served.has(DiscoveredKinds::CERTIFICATE);
    Some(match (cluster.spec.tls.mode, applied.certificates().leaf_not_after) {
        (TlsMode::SelfSigned, Some(end)) if end > observed.now => {
            (true, "Valid", format!("until {end}, renewed before"))
        }
        (TlsMode::SelfSigned, _) => {
            let message = "the nodes' certificate is missing or has ended; look at the operator's log";
            (false, "Missing", message.to_owned())
        }
        (_, _) if has_no_maker => {
            let message = "there is no cert-manager that would make the nodes' certificate: install it, or write spec.tls.mode: SelfSigned";
            (false, "KindNotServed", message.to_owned())
        }
        (_, _) if !applied.has_certificate() => {
            let message = format!(
                "there is no Secret {} with tls.crt, tls.key and ca.crt in {}, and nodes do not start without: make it, or look at why \
                 the issuer does not",
                tls_secret(cluster),
                cluster.namespace
            );
            (false, "SecretNotFound", message)
        }
        _ => (
            true,
            "External",
            "somebody else keeps the nodes' certificate".to_owned(),
        ),
    })
}

/// Whether a kind, or a message about one, is Grafana's.
fn is_of_grafana(said: &str) -> bool {
    said.starts_with("grafana.")
}

/// Whether Grafana has its data sources; nothing where no Grafana was found or named.
fn grafana_condition(conditions: &mut Conditions<'_>, applied: &Applied<'_>) {
    let Some(objects) = applied.objects() else {
        return conditions.keep("GrafanaReady");
    };
    let refused = applied
        .failed()
        .iter()
        .map(String::as_str)
        .find(|said| is_of_grafana(said));
    let has_grafana = !datasources(objects, applied.grafana()).is_empty();
    let unsynced = applied.grafana().iter().find_map(|source| source.message.as_deref());
    if let Some(kind) = objects.missing.iter().find(|kind| is_of_grafana(kind)) {
        conditions.set("GrafanaReady", false, "KindNotServed", not_served(kind));
    } else if let Some(message) = refused.or(unsynced) {
        conditions.set("GrafanaReady", false, "NotSynced", message);
    } else if datasources_are_public(objects) {
        let message = "Grafana's sidecar reads ConfigMaps, which are no place for a token, so queries are refused: write \
                       spec.grafana.sidecar.kind: Secret";
        conditions.set("GrafanaReady", false, "NoToken", message);
    } else if has_grafana {
        let count = objects.datasources.len();
        let message = format!("Grafana is given {count} data sources");
        conditions.set("GrafanaReady", true, "Synced", message);
    }
}

/// Whether data sources lack the token that they need, because they are written to objects that are not secret.
fn datasources_are_public(objects: &Objects) -> bool {
    let needs_token = objects.datasources.iter().any(|source| source.token.is_some());
    let names = objects.config_maps.iter().filter_map(|map| map.metadata.name.as_ref());
    needs_token && names.into_iter().any(|name| name.ends_with("-datasources"))
}

fn not_served(kind: &str) -> String {
    format!("{kind} was asked for and is not served here: install it, or write Auto or take it back")
}

/// Reports requested optional objects that were not applied: routes, an Ingress, scrape objects.
fn refused_condition(conditions: &mut Conditions<'_>, applied: &Applied<'_>) {
    let Some(objects) = applied.objects() else {
        return conditions.keep("ObjectsRefused");
    };
    let missing = objects.missing.iter().find(|kind| !is_of_grafana(kind));
    if let Some(said) = applied.failed().iter().find(|said| !is_of_grafana(said)) {
        conditions.set(
            "ObjectsRefused",
            true,
            "Refused",
            format!("{said}; correct what it names"),
        );
    } else if let Some(kind) = missing.filter(|kind| **kind != DiscoveredKinds::CERTIFICATE) {
        conditions.set("ObjectsRefused", true, "KindNotServed", not_served(kind));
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
                format!("{have} of {of} nodes have the limits as they are written"),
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

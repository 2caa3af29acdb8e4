//! The status of a TracingTenant: whether it is accepted, its effective limits, how many nodes have them. Pure.

use crds::cluster::access::AccessMode;
use crds::cluster::security::AuthMode;
use crds::tenant::TracingTenantStatus;
use crds::{ConditionType, TracingClusterStatus, TracingTenant};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::admin::limits_hash;
use crate::apply::{AppliedState, datasources};
use crate::cluster::tenants::{self, Rejection, TenantValidation};
use crate::cluster::{Cluster, privacy};
use crate::ledger::{READ, WRITE};
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::plan::access::AccessState;
use crate::status::conditions::{access, retention, writes};
use crate::status::{Conditions, erasure, rollouts, span_metrics, synced, usage};

/// Whether nodes accept the tenant's tokens and its other identities; `None` without access control.
fn tokens(verdict: &TenantValidation, cluster: &Cluster, access: &AccessState) -> Option<(bool, &'static str, String)> {
    if cluster.awaits_tenancy() {
        let message = format!(
            "the nodes of TracingCluster {} have one tenant until their restart",
            cluster.name
        );
        return Some((false, "AwaitsRestart", message));
    }
    if cluster.spec.auth.access_mode() == AccessMode::Open {
        return None;
    }
    let by_jwt = access
        .jwt
        .tenants
        .get(&tenants::namespaced_name(verdict))
        .map(|problem| {
            let text = format!("spec.access names an identity that cannot authenticate: {problem}");
            (false, problem.reason(), text)
        });
    if cluster.spec.auth.mode != AuthMode::Header {
        return by_jwt;
    }
    let names = [WRITE, READ].map(|name| names::tenant_token(&verdict.name, name));
    let mut wait = false;
    let teams = verdict.grants.iter().filter(|grant| grant.jwt.is_none());
    for name in names
        .iter()
        .cloned()
        .chain(teams.map(|grant| names::tenant_token(&verdict.name, &grant.name)))
    {
        let namespaced_name = format!("{}/{name}", verdict.namespace);
        if let Some(problem) = access.problems.get(&namespaced_name) {
            return Some((false, problem.reason(), format!("Secret {name} {problem}")));
        }
        wait |= !access.issued.contains(&namespaced_name);
    }
    if by_jwt.is_some() {
        return by_jwt;
    }
    let [write, read] = names;
    Some(if wait {
        let text = format!("Secrets {write} and {read} are created once every node accepts their tokens");
        (false, "Issuing", text)
    } else {
        let sdk = names::tenant_token(&verdict.name, &names::sdk_settings(WRITE));
        // Senders that use the token's own Secret work without this one.
        let for_sdks = match access.problems.get(&format!("{}/{sdk}", verdict.namespace)) {
            Some(problem) => format!("SDKs have no settings, because Secret {sdk} {problem}"),
            None => format!("{sdk} has the settings of an SDK"),
        };
        (
            true,
            "Issued",
            format!("Secret {write} is for sending, {read} for queries; {for_sdks}"),
        )
    })
}

/// Reports whether the receivers that a tenant has chosen get its incidents. The message names no receiver of other tenants.
fn report_receivers(conditions: &mut Conditions<'_>, cluster: &Cluster, tenant_id: &str, chosen: &[String]) {
    if chosen.is_empty() {
        return;
    }
    let receivers = cluster.spec.incidents.iter().flat_map(|incidents| &incidents.receivers);
    let allowed = Vec::from_iter(
        receivers
            .filter(|one| one.tenants.is_empty() || one.tenants.iter().any(|id| id == tenant_id))
            .map(|one| one.name.as_str()),
    );
    if let Some(refused) = chosen.iter().find(|name| !allowed.contains(&name.as_str())) {
        let alternatives = if allowed.is_empty() {
            "none".to_owned()
        } else {
            allowed.join(", ")
        };
        let message = format!("the TracingCluster has no receiver {refused} for this tenant; it allows {alternatives}");
        conditions.set(ConditionType::ReceiversAccepted, false, "ReceiverNotAllowed", message);
    } else {
        conditions.set(
            ConditionType::ReceiversAccepted,
            true,
            "Accepted",
            format!("its incidents go to {}", chosen.join(", ")),
        );
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterAbsence {
    NotFound,
    Deleted,
}

/// The status of an orphaned tenant; everything that its cluster reported is cleared.
pub fn without_cluster(tenant: &TracingTenant, absence: ClusterAbsence, now: Timestamp) -> TracingTenantStatus {
    let before = tenant.status.clone().unwrap_or_default();
    let generation = tenant.metadata.generation;
    let reference = &tenant.spec.cluster_ref;
    let own = tenant.namespace().unwrap_or_default();
    let cluster = format!("{}/{}", reference.namespace.as_ref().unwrap_or(&own), reference.name);
    let message = match absence {
        ClusterAbsence::NotFound => {
            format!("there is no TracingCluster {cluster}: create it, or delete this TracingTenant")
        }
        ClusterAbsence::Deleted => format!("TracingCluster {cluster} is being deleted"),
    };
    let mut conditions = Conditions::new(&before.conditions, generation, now);
    conditions.set(ConditionType::Ready, false, "ClusterNotFound", message);
    TracingTenantStatus {
        observed_generation: generation,
        accepted_at: before.accepted_at.clone(),
        redact: before.redact.clone(),
        conditions: conditions.finish(),
        ..TracingTenantStatus::default()
    }
}

/// The reasons of `Ready` while the tenant's settings are in effect.
const SYNCED: &str = "Synced";
const UNAVAILABLE: &str = "ClusterUnavailable";
const HIBERNATED: &str = "ClusterHibernated";

/// The reason and message of `Ready` while the cluster accepts no spans. The nodes' own messages may name another tenant.
fn unavailability(cluster: &Cluster, observed: &ObservedCluster) -> (&'static str, String) {
    let refusal = observed
        .nodes
        .values()
        .filter_map(|node| Some(node.refusal.as_ref()?.reason))
        .min();
    let (reason, cause, remedy) = match refusal {
        _ if cluster.spec.hibernated => (HIBERNATED, "it is hibernated", "wake it"),
        Some(refusal) if refusal.is_full() => (UNAVAILABLE, "its nodes are full", "check its bucket, or enlarge it"),
        Some(_) => (
            UNAVAILABLE,
            "its nodes refuse them",
            "correct the error that senders get",
        ),
        None => (
            UNAVAILABLE,
            "too few of its nodes serve",
            "bring them back, unless they are restarting",
        ),
    };
    let message = format!(
        "TracingCluster {}/{} accepts no spans, because {cause}: ask its owner to {remedy}",
        cluster.namespace, cluster.name
    );
    (reason, message)
}

/// The state of the cluster that all its tenants share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterState {
    /// The nodes that have the current limits of all tenants.
    synced_nodes: usize,
    /// Whether the nodes of all ready pods are among them. A node that is down reads the limits when it starts.
    are_ready_nodes_synced: bool,
    /// Whether the cluster is known to refuse spans.
    is_unavailable: bool,
}

impl ClusterState {
    pub fn new(cluster: &Cluster, observed: &ObservedCluster, status: &TracingClusterStatus) -> Self {
        let wanted = limits_hash(&cluster.settings.limits);
        let is_synced = |pod: &String| observed.nodes.get(pod).and_then(|node| node.limits.as_ref()) == Some(&wanted);
        let (synced_nodes, _) = synced(cluster, observed);
        let mut ready = observed
            .pods
            .iter()
            .filter(|(_, pod)| pod.is_ready && !pod.is_terminating);
        let available = ConditionType::Available.find(&status.conditions);
        let is_unavailable = available.is_some_and(|available| available.status == "False");
        Self {
            synced_nodes,
            are_ready_nodes_synced: synced_nodes > 0 && !is_unavailable && ready.all(|(pod, _)| is_synced(pod)),
            is_unavailable,
        }
    }
}

/// The status of one tenant after a reconciliation.
pub fn of_tenant(
    tenant: &TracingTenant,
    verdict: &TenantValidation,
    cluster: &Cluster,
    observed: &ObservedCluster,
    applied: &AppliedState<'_>,
    state: ClusterState,
) -> TracingTenantStatus {
    let before = tenant.status.clone().unwrap_or_default();
    let generation = tenant.metadata.generation;
    let mut conditions = Conditions::new(&before.conditions, generation, observed.now);
    let of = observed.saved.pods() as usize;
    // The limits of all tenants are pushed together, but a node with older limits has this tenant's too, if they are the same.
    let was_synced = ConditionType::Synced.is_true_in(&before.conditions);
    let is_unchanged =
        before.observed_generation == generation && before.effective.as_ref() == verdict.outcome.as_ref().ok();
    let have = if was_synced && is_unchanged {
        observed.nodes.values().filter(|node| node.limits.is_some()).count()
    } else {
        state.synced_nodes
    };
    let is_synced = of > 0 && have == of;
    let was_in_effect = ConditionType::Ready
        .find(&before.conditions)
        .is_some_and(|ready| [SYNCED, UNAVAILABLE, HIBERNATED].contains(&ready.reason.as_str()));
    let is_in_effect = is_synced || state.are_ready_nodes_synced || (was_in_effect && is_unchanged);
    let datasource_uid = match applied.objects() {
        Some(objects) => {
            let mut datasources = objects.datasources.iter();
            let source = datasources
                .find(|source| source.grant.is_none() && source.tenant.as_deref() == Some(&verdict.tenant_id));
            source.map(|source| source.uid.clone())
        }
        None => before.datasource_uid.clone(),
    };
    let mut metrics = None;
    let mut rollouts = Vec::new();
    match &verdict.outcome {
        Ok(_) => {
            let (reason, message) = match &verdict.note {
                Some(note) => ("CutToMaximum", note.clone()),
                None => ("Accepted", format!("tenant {} of {}", verdict.tenant_id, cluster.name)),
            };
            conditions.set(ConditionType::Accepted, true, reason, message);
            let text = format!("{have} of {of} nodes have its limits");
            conditions.set(
                ConditionType::Synced,
                is_synced,
                if is_synced { "Synced" } else { "Pushing" },
                &text,
            );
            if applied.objects().is_some() {
                let ways = applied
                    .grafana()
                    .iter()
                    .filter(|way| Some(&way.status.uid) == datasource_uid.as_ref());
                if let Some(delivery) = datasources::verdict(ways) {
                    conditions.set_delivery(ConditionType::DatasourceReady, delivery);
                }
            } else {
                conditions.keep(ConditionType::DatasourceReady);
            }
            access::tenant_condition(&mut conditions, cluster, applied.access());
            access::outdated_condition(&mut conditions, &verdict.tolerated);
            writes::condition(&mut conditions, observed, Some(&verdict.tenant_id));
            retention::condition(&mut conditions, observed, Some(&verdict.tenant_id));
            super::conditions::ineffective_condition(&mut conditions, &verdict.ineffective);
            span_metrics::tenant_condition(&mut conditions, cluster, observed, &verdict.tenant_id);
            metrics = span_metrics::tenant_status(observed, &verdict.tenant_id, before.span_metrics.as_ref());
            let chosen = &tenant.spec.incidents.receivers;
            report_receivers(&mut conditions, cluster, &verdict.tenant_id, chosen);
            let workloads = &tenant.spec.rollouts.workloads;
            rollouts = rollouts::report(&mut conditions, &observed.rollouts, &verdict.uid, workloads);
            let tokens = tokens(verdict, cluster, applied.access());
            if let Some((are_ready, reason, text)) = &tokens {
                conditions.set(ConditionType::TokensReady, *are_ready, reason, text.clone());
            }
            let invalid_rule = cluster.tenants.invalid_rule(verdict, tenant);
            match &invalid_rule {
                Some(problem) => conditions.set(ConditionType::Stalled, true, "InvalidRule", problem),
                None => erasure::condition(&mut conditions, cluster, observed, Some(&verdict.tenant_id)),
            }
            match invalid_rule.map(|problem| (false, "InvalidRule", problem)).or(tokens) {
                _ if !is_in_effect => conditions.set(
                    ConditionType::Ready,
                    false,
                    "Pushing",
                    format!("{text}: wait until the nodes run and have read them"),
                ),
                // Ready includes the tokens, because automation that waits for it mounts the Secrets next.
                Some((false, reason, text)) => conditions.set(ConditionType::Ready, false, reason, text),
                _ if state.is_unavailable => {
                    let (reason, message) = unavailability(cluster, observed);
                    conditions.set(ConditionType::Ready, false, reason, message);
                }
                _ => conditions.set(
                    ConditionType::Ready,
                    true,
                    SYNCED,
                    "the nodes that serve have the tenant's settings",
                ),
            }
        }
        Err((rejection, message)) => {
            let reason = format!("{rejection:?}");
            conditions.set(ConditionType::Accepted, false, &reason, message.clone());
            conditions.set(ConditionType::Ready, false, &reason, message.clone());
            if *rejection != Rejection::NodesUnseen {
                // The rejection needs manual intervention.
                conditions.set(ConditionType::Stalled, true, &reason, message.clone());
            }
        }
    }
    // A rejected resource may name another team's tenant.
    let id = verdict.outcome.is_ok().then_some(verdict.tenant_id.as_str());
    let usage = id.and_then(|id| usage::update(&mut conditions, (cluster, observed), Some(id), before.usage.as_ref()));
    TracingTenantStatus {
        observed_generation: generation,
        tenant_id: Some(verdict.tenant_id.clone()),
        accepted_at: before
            .accepted_at
            .clone()
            .or_else(|| verdict.outcome.is_ok().then_some(Time(observed.now))),
        conditions: conditions.finish(),
        redact: Some(privacy::valid_rules(tenant)).filter(|rules| !rules.is_empty()),
        effective: verdict.outcome.clone().ok(),
        applied_on: verdict.outcome.is_ok().then(|| format!("{have}/{of}")),
        usage,
        span_metrics: metrics,
        rollouts,
        datasource_uid,
    }
}

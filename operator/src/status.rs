//! The fifth step of reconciliation: the cluster's status. Conditions, phase and numbers are pure; [`status_writer`]
//! writes them.
//!
//! Owns [`after_apply`], which derives the status from the plan and the result of [`crate::apply::apply`], and
//! [`refused_by_api`]. **Always holds:** a condition's time changes only when its status does; Reconciling, Stalled and Paused
//! are present only while true, as kstatus expects; messages end with the remedy; load-dependent numbers are rounded,
//! so that a quiet cluster's status does not change; unobservable values keep their last value and are marked as stale.
//! Not here: the saved state ([`crate::observe::state::SavedState`]), which is written into the same status.

pub mod events;
mod remote_clusters;
pub mod rollouts;
pub mod status_writer;
pub mod tenant_status;
pub(crate) mod unreadable;

mod access;
mod backup;
mod conditions;
mod erasure;
mod hibernation;
mod links;
mod numbers;
mod readings;
mod span_metrics;
mod usage;

use std::collections::BTreeMap;

use crds::cluster::status::TracingClusterStatus;
use crds::{ConditionType, TracingCluster};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Serialize;

use crate::apply::AppliedState;
use crate::cluster::last_valid::{self, Hold};
use crate::observe::rollouts::sort_and_bound;
use crate::plan::{ClusterView, Plan};
use crate::version;
pub use conditions::Conditions;
use conditions::conditions_of;
pub use numbers::synced;
use numbers::{certificates, datasources, effective, endpoints, members, number, ring, selector, storage, tenants};

/// The conditions to drop while a spec is not applied. Running nodes are unaffected, so their conditions stay. A previous
/// `Erased` may refer to other queries than the spec's.
const OUTDATED_BY_HOLD: [ConditionType; 4] = [
    ConditionType::Reconciling,
    ConditionType::Stalled,
    ConditionType::Paused,
    ConditionType::Erased,
];

/// The status after the API server refused a request or a Secret was unusable; `cause` is the error message.
pub fn refused_by_api(resource: &TracingCluster, cause: &str, now: Timestamp) -> TracingClusterStatus {
    let text = format!(
        "{cause}. The pods are not changed until that is corrected, in this resource or in the named object; the operator retries every minute"
    );
    held_status(
        resource,
        &Hold::new("Stalled", ConditionType::Stalled, "ObjectRefused", text),
        now,
    )
}

/// The previous status with `Ready` false, for a spec that is not applied.
pub(crate) fn held_status(resource: &TracingCluster, hold: &Hold, now: Timestamp) -> TracingClusterStatus {
    with_hold(resource, resource.status.clone().unwrap_or_default(), hold, now)
}

fn with_hold(
    resource: &TracingCluster,
    mut status: TracingClusterStatus,
    hold: &Hold,
    now: Timestamp,
) -> TracingClusterStatus {
    let generation = resource.metadata.generation;
    let before = resource.status.as_ref().map_or(&[][..], |before| &before.conditions);
    let mut conditions = Conditions::new(before, generation, now);
    conditions.set(ConditionType::Ready, false, hold.reason, &hold.message);
    conditions.set(hold.condition, true, hold.reason, &hold.message);
    conditions.keep_others(&status.conditions, &OUTDATED_BY_HOLD);
    status.conditions = conditions.finish();
    status.phase = Some(hold.phase.to_owned());
    status.observed_generation = generation;
    status
}

/// The status after a plan was applied.
pub fn after_apply(resource: &TracingCluster, plan: &Plan<'_>, applied: &AppliedState<'_>) -> TracingClusterStatus {
    let Plan {
        cluster,
        observed,
        decision,
        ..
    } = plan;
    let before = resource.status.clone().unwrap_or_default();
    // Pods are compared with the desired template even while the cluster is paused.
    let view = ClusterView::new(cluster, observed, &plan.objects.pod_hashes);
    let ready = view.slots().iter().filter(|slot| {
        view.pod(&slot.pod)
            .is_some_and(|pod| pod.is_ready && !pod.is_terminating)
    });
    let ready = number(ready.count());
    let mut status = TracingClusterStatus {
        raft: before.raft.clone(),
        ring: before.ring.clone(),
        format_version: before.format_version,
        owner_id: owner_id(&view).or(before.owner_id.clone()),
        observed_generation: Some(cluster.generation),
        replicas: number(observed.pods.len()),
        ready_replicas: ready,
        selector: Some(selector(cluster)),
        operator_version: Some(cluster.operator_version.clone()),
        effective: Some(effective(&view)),
        endpoints: Some(endpoints(cluster, observed.client_ca().as_ref())),
        access: Some(access::update(plan, &view, applied)),
        members: members(&view, decision, &before.members),
        certificates: certificates(&view, applied),
        datasources: match applied.objects() {
            Some(_) => datasources(applied),
            None => before.datasources.clone(),
        },
        tenants: Some(tenants(cluster, observed)),
        span_metrics: span_metrics::status(cluster, observed),
        remote_clusters: remote_clusters::status(cluster, observed),
        ..TracingClusterStatus::default()
    };
    decision.saved.write(&mut status);
    status.version.clone_from(&observed.lookups.oldest_version);
    let is_behind = observed
        .versions()
        .any(|text| !version::is_same(text, &cluster.version));
    status.target_version = is_behind.then(|| cluster.version.clone());
    ring(&view, &mut status, observed.now);
    status.storage = storage(&view, before.storage.as_ref());
    let mut conditions = Conditions::new(&before.conditions, Some(cluster.generation), observed.now);
    let phase = conditions_of(&mut conditions, &view, decision, applied);
    status.links = links::update(&mut conditions, cluster, observed, applied.objects(), &before.links);
    status.usage = usage::update(&mut conditions, (cluster, observed), None, before.usage.as_ref());
    status.backup = backup::update(&mut conditions, cluster, observed, before.backup.as_ref());
    let workloads = &cluster.spec.rollouts.workloads;
    status.rollouts = rollouts::report(&mut conditions, &observed.rollouts, &cluster.uid, workloads);
    status.rollouts.extend(rollouts::of_tenants(&observed.rollouts));
    sort_and_bound(&mut status.rollouts);
    status.conditions = conditions.finish();
    status.phase = Some(phase.to_owned());
    status.applied_spec.clone_from(&before.applied_spec);
    match &cluster.hold {
        Some(hold) => status = with_hold(resource, status, hold, observed.now),
        None if !plan.is_idle => status.applied_spec = Some(last_valid::record(&cluster.spec)),
        None => {}
    }
    readings::update(&mut status, &before, &view);
    status
}

/// The id under which the leader's cluster owns its prefix.
fn owner_id(view: &ClusterView<'_>) -> Option<String> {
    view.node(view.leader()?)?.owner_id.clone()
}

/// Whether a status differs from the stored one when serialized, which drops fractions of a second.
pub fn has_changed<S: Serialize>(before: Option<&S>, after: &S) -> bool {
    let written = |status: &S| serde_json::to_value(status).ok();
    before.and_then(written) != written(after)
}

pub fn by_type(conditions: &[Condition]) -> BTreeMap<&str, &Condition> {
    conditions
        .iter()
        .map(|condition| (condition.type_.as_str(), condition))
        .collect()
}

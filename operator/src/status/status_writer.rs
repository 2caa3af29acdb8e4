//! Writes the status of the cluster, with its events, and of its tenants.
//!
//! **Always holds:** an unchanged status is not written; a cluster's status is written conditional on the resource
//! version that was read, because it also holds the saved state.

use std::sync::atomic::Ordering;

use crds::cluster::status::{Operation, OperationKind};
use crds::{TracingCluster, TracingTenant, TracingTenantStatus};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Api, Patch};
use kube::runtime::events::{Event, EventType};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use crate::api::{add_nulls, patch_params, post_params, publish_event};
use crate::apply::{AppliedState, tenant_finalizer};
use crate::context::Context;
use crate::plan::Plan;
use crate::refusal::tolerate;
use crate::status::events::{self, NewEvent};
use crate::status::rollouts::publish_failures;
use crate::status::tenant_status::{self, ClusterState};
use crate::status::{has_changed, refused_by_api};

/// Concurrent updates of tenants.
const TENANT_WRITES_MAX: usize = 8;

/// Writes a changed status, conditional on the version that was read; returns false on a conflict.
pub(crate) async fn write_status(
    context: &Context,
    api: &Api<TracingCluster>,
    resource: &TracingCluster,
    status: crds::TracingClusterStatus,
) -> Result<bool, kube::Error> {
    if !has_changed(resource.status.as_ref(), &status) {
        return Ok(true);
    }
    let before = resource.status.clone().unwrap_or_default();
    let mut written = resource.clone();
    written.metadata.managed_fields = None;
    let new_events = events::between(&before, &status);
    let rollouts = status.rollouts.clone();
    written.status = Some(status);
    let replaced = api.replace_status(&resource.name_any(), &post_params(), &written).await;
    if tolerate(&[409], replaced)?.is_none() {
        return Ok(false);
    }
    context.counters.writes.fetch_add(1, Ordering::Relaxed);
    publish_failures(&context.recorder, &before.rollouts, &rollouts).await;
    for event in new_events {
        publish(context, event, &resource.object_ref(&())).await;
    }
    Ok(true)
}

/// Publishes an event, best effort.
pub(super) async fn publish(context: &Context, event: NewEvent, about: &ObjectReference) {
    let pod = event.pod.map(|name| ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        name: Some(name),
        namespace: about.namespace.clone(),
        ..ObjectReference::default()
    });
    let event = Event {
        type_: if event.is_warning {
            EventType::Warning
        } else {
            EventType::Normal
        },
        reason: event.reason,
        note: Some(event.message),
        action: event.action,
        secondary: pod,
    };
    publish_event(&context.recorder, &event, about).await;
}

/// Records an API server's refusal in the status.
pub(crate) async fn write_refusal(
    context: &Context,
    resource: &TracingCluster,
    cause: &str,
) -> Result<(), kube::Error> {
    let namespace = resource.namespace().unwrap_or_default();
    let api = Api::<TracingCluster>::namespaced(context.client.clone(), &namespace);
    // Read the resource again: the run's copy may have an outdated status.
    let Some(resource) = api.get_opt(&resource.name_any()).await? else {
        return Ok(());
    };
    let status = refused_by_api(&resource, cause, jiff::Timestamp::now());
    write_status(context, &api, &resource, status).await.map(drop)
}

/// Records the error of the last action in the operation, or clears it, unless another operation has begun.
pub(crate) async fn record_outcome(
    api: &Api<TracingCluster>,
    name: &str,
    operation: &Operation,
    trouble: Option<String>,
) -> Result<(), kube::Error> {
    if operation.kind == OperationKind::None || operation.trouble == trouble {
        return Ok(());
    }
    let Some(mut resource) = api.get_opt(name).await? else {
        return Ok(());
    };
    let lock = resource.status.as_mut().and_then(|status| status.operation.as_mut());
    let is_same = |lock: &&mut Operation| (lock.kind, lock.attempts) == (operation.kind, operation.attempts);
    let Some(lock) = lock.filter(is_same) else {
        return Ok(());
    };
    lock.trouble = trouble;
    tolerate(&[404, 409], api.replace_status(name, &post_params(), &resource).await).map(drop)
}

/// Updates the finalizers and statuses of the cluster's tenants.
pub(crate) async fn write_tenant_statuses(
    context: &Context,
    plan: &Plan<'_>,
    applied: &AppliedState<'_>,
    state: ClusterState,
) -> Result<(), kube::Error> {
    // Includes tenants without a verdict, which are being deleted with their spans retained.
    let tenants = plan
        .observed
        .lookups
        .candidates
        .iter()
        .map(|candidate| &candidate.tenant);
    let updates = Vec::from_iter(tenants.map(|tenant| update_tenant(context, plan, applied, tenant, state).boxed()));
    futures::stream::iter(updates)
        .buffer_unordered(TENANT_WRITES_MAX)
        .try_collect()
        .await
}

async fn update_tenant(
    context: &Context,
    plan: &Plan<'_>,
    applied: &AppliedState<'_>,
    tenant: &TracingTenant,
    state: ClusterState,
) -> Result<(), kube::Error> {
    let Plan { cluster, observed, .. } = *plan;
    let verdict = cluster.tenants.verdicts.iter().find(|verdict| verdict.is_about(tenant));
    // The nodes' settings may still have the shortest retention, which would outlive the resource.
    let must_stay = plan.is_idle && tenant.metadata.deletion_timestamp.is_some();
    if !must_stay {
        let step = tenant_finalizer::decide(tenant, verdict, Some(observed), observed.now);
        if tenant_finalizer::apply(&context.client, tenant, step).await? {
            context.counters.writes.fetch_add(1, Ordering::Relaxed);
        }
    }
    let Some(verdict) = verdict else { return Ok(()) };
    let status = tenant_status::of_tenant(tenant, verdict, cluster, observed, applied, state);
    write_tenant_status(context, tenant, &status).await
}

/// Writes a tenant's status if it has changed.
pub(crate) async fn write_tenant_status(
    context: &Context,
    tenant: &TracingTenant,
    status: &TracingTenantStatus,
) -> Result<(), kube::Error> {
    if !has_changed(tenant.status.as_ref(), status) {
        return Ok(());
    }
    let namespace = tenant.namespace().unwrap_or_default();
    let api = Api::<TracingTenant>::namespaced(context.client.clone(), &namespace);
    let mut patch = json!({"status": status});
    add_nulls(&mut patch, &json!({"status": tenant.status}));
    let patched = api
        .patch_status(&tenant.name_any(), &patch_params(), &Patch::Merge(&patch))
        .await;
    tolerate(&[404], patched)?;
    context.counters.writes.fetch_add(1, Ordering::Relaxed);
    let before = tenant.status.as_ref().map_or(&[][..], |status| &status.rollouts);
    publish_failures(&context.recorder, before, &status.rollouts).await;
    let former_rules = tenant.status.as_ref().and_then(|status| status.redact.as_deref());
    let removal = events::redaction_removed(
        former_rules.unwrap_or_default(),
        status.redact.as_deref().unwrap_or_default(),
    );
    for event in events::of_tenant(tenant.status.as_ref(), status)
        .into_iter()
        .chain(removal)
    {
        publish(context, event, &tenant.object_ref(&())).await;
    }
    Ok(())
}

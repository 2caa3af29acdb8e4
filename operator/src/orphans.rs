//! Orphaned TracingTenants, whose TracingCluster was deleted or never created.
//!
//! Tenants are normally reconciled with their cluster. A separate controller ([`reconcile`]) removes the finalizers of
//! orphans and reports the missing cluster. **Always holds:** an orphan keeps no finalizer of the operator, whatever
//! its policy, because no node could delete its spans. A tenant whose cluster exists is not touched here, unless it is
//! unreadable: its cluster then takes it for lost, and the cause is reported from here.

use std::sync::Arc;
use std::time::Duration;

use crds::TracingTenant;
use crds::tenant::TenantDeletionPolicy;
use jiff::Timestamp;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType};
use kube::{Error, Resource as _, ResourceExt as _};

use crate::api::publish_event;
use crate::apply::tenant_finalizer::{self, FinalizerStep};
use crate::context::Context;
use crate::observe::lookup::tenants_of;
use crate::parsed::ParsedResource;
use crate::status::status_writer::write_tenant_status;
use crate::status::tenant_status::{self, ClusterAbsence};
use crate::status::unreadable;

/// Requeue interval for a terminating tenant, since no watch reports its cluster's deletion. The check usually hits the
/// cache.
const REQUEUE_TERMINATING: Duration = Duration::from_secs(15);
/// Requeue interval for all other tenants.
const REQUEUE_IDLE: Duration = Duration::from_secs(300);

/// Reconciles one tenant.
pub async fn reconcile(parsed: Arc<ParsedResource<TracingTenant>>, context: Arc<Context>) -> Result<Action, Error> {
    let tenant = &parsed.resource;
    if let Some(error) = &parsed.error {
        unreadable::report_tenant(&context, tenant, error).await?;
        return Ok(Action::requeue(REQUEUE_IDLE));
    }
    let own = tenant.namespace().unwrap_or_default();
    let reference = &tenant.spec.cluster_ref;
    let namespace = reference.namespace.as_ref().unwrap_or(&own);
    let again = match tenant.metadata.deletion_timestamp {
        Some(_) => REQUEUE_TERMINATING,
        None => REQUEUE_IDLE,
    };
    if context.has_cluster(&reference.name, namespace) {
        return Ok(Action::requeue(again));
    }
    // The cluster may be newer than the cache, or have labels that another operator watches.
    let clusters = Api::<crds::TracingCluster>::namespaced(context.client.clone(), namespace);
    match clusters.get_metadata_opt(&reference.name).await {
        Ok(None) => {}
        // Another operator watches that namespace.
        Err(Error::Api(status)) if status.code == 403 => return Ok(Action::requeue(REQUEUE_IDLE)),
        found => return found.map(|_| Action::requeue(again)),
    }
    let tenants = Api::<TracingTenant>::namespaced(context.client.clone(), &own);
    if let Some(tenant) = tenants.get_opt(&tenant.name_any()).await? {
        release(&context, &tenant, ClusterAbsence::NotFound).await?;
    }
    Ok(Action::requeue(again))
}

/// Releases every tenant of a cluster that is gone or being deleted.
pub(crate) async fn release_all(
    context: &Context,
    cluster: &str,
    namespace: &str,
    absence: ClusterAbsence,
) -> Result<(), Error> {
    for tenant in &tenants_of(&context.client, cluster, namespace).await? {
        release(context, tenant, absence).await?;
    }
    Ok(())
}

async fn release(context: &Context, tenant: &TracingTenant, absence: ClusterAbsence) -> Result<(), Error> {
    let now = Timestamp::now();
    let step = tenant_finalizer::decide(tenant, None, None, now);
    let is_deleted = tenant.metadata.deletion_timestamp.is_some();
    let deletes_spans = tenant.spec.deletion_policy == TenantDeletionPolicy::Delete;
    if is_deleted && deletes_spans && step == FinalizerStep::Remove {
        warn_spans_not_deleted(context, tenant).await;
    }
    // Before the status write, because this patch is conditional on the resource version that was read.
    tenant_finalizer::apply(&context.client, tenant, step).await?;
    if is_deleted {
        return Ok(());
    }
    write_tenant_status(context, tenant, &tenant_status::without_cluster(tenant, absence, now)).await
}

/// Emits a warning that the requested deletion of spans will not happen.
async fn warn_spans_not_deleted(context: &Context, tenant: &TracingTenant) {
    let cluster = &tenant.spec.cluster_ref.name;
    let event = Event {
        type_: EventType::Warning,
        reason: "SpansNotDeleted".to_owned(),
        note: Some(format!(
            "TracingCluster {cluster} was deleted before the spans of this tenant: they remain in its bucket"
        )),
        action: "Delete".to_owned(),
        secondary: None,
    };
    publish_event(&context.recorder, &event, &tenant.object_ref(&())).await;
}

pub(crate) fn on_error(tenant: Arc<ParsedResource<TracingTenant>>, error: &Error, _: Arc<Context>) -> Action {
    tracing::warn!(tenant = tenant.name_any(), namespace = tenant.namespace(), %error, "reconciliation of an orphaned tenant failed");
    Action::requeue(REQUEUE_TERMINATING)
}

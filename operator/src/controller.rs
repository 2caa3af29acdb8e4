//! The reconcile loop: observe, validate, plan, apply, status. The status is the only state kept between runs.
//!
//! Owns [`reconcile`]; `reconcile_cluster` calls the five steps, each of which has its own module:
//!
//! | step | reads | writes |
//! |---|---|---|
//! | [`observe()`] | the API server, the nodes | |
//! | [`validate`] | | |
//! | `name_conflicts` for a new cluster, and [`observe::complete`] | objects that the validated cluster names | |
//! | [`plan`] | | |
//! | [`apply`] | the live objects | Secrets, objects, Grafana |
//! | [`status::after_apply`], `write_status` | | the status |
//!
//! Last comes the planned action, if any ([`action`]). **Always holds:** a decision is saved, conditional on the version that
//! was read, before its action runs; non-disruptive objects are applied before that; a paused cluster gets no writes but
//! its status and the renewal of expiring certificates, and one with [old nodes](observe::old_nodes) only hibernation besides.
//! While the spec is invalid or waits for a Job, the steps run under the
//! last valid one ([`last_valid`]), so that revocation and repair go on.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crds::TracingCluster;
use crds::cluster::autoscaling::AutoscalingMode;
use crds::protective::slips;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use kube::api::{Api, Patch};
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use self_tracing::Span;
use serde_json::json;

use crate::admin::http::HttpAdmin;
use crate::api::patch_params;
use crate::apply::action::{self, Outcome};
use crate::apply::ca::CaError;
use crate::apply::{AppliedState, ApplyError, apply};
use crate::cluster::last_valid::{self, Hold};
use crate::cluster::sizes::NodeCounts;
use crate::cluster::{Cluster, Problem, awaits_copy};
use crate::context::Context;
use crate::deletion;
use crate::name_conflicts;
use crate::observe::state::ObservedCluster;
use crate::observe::{self, ObserveError, observe};
use crate::orphans;
use crate::ownership::{self, NameConflict};
use crate::parsed::ParsedResource;
use crate::plan::{Plan, PlannedAction, plan};
use crate::refusal;
use crate::scan_demand::DemandProbe;
use crate::status::status_writer::{record_outcome, write_refusal, write_status, write_tenant_statuses};
use crate::status::tenant_status::{ClusterAbsence, ClusterState};
use crate::status::{self, held_status, synced};
use crate::storage_move;
use crate::token::Token;
use crate::validate::validate;

/// Why a reconciliation failed. It is retried after a delay.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Observe(#[from] ObserveError),
    /// Validation problems. Reported in the status; not counted as a failure.
    #[error("the resource is invalid")]
    Invalid(Vec<Problem>),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Action(#[from] action::ActionError),
    /// Writing a tenant's status failed; the cluster's own status is already written.
    #[error(transparent)]
    Tenant(kube::Error),
    #[error("the reconciliation took longer than {RUN_TIMEOUT:?}")]
    TimedOut,
}

impl ReconcileError {
    /// The message of an error that needs manual intervention: a permanent refusal by the API server, or a bad Secret.
    fn refused(&self) -> Option<String> {
        match self {
            Self::Api(error)
            | Self::Observe(ObserveError::Api(error))
            | Self::Apply(ApplyError::Api(error) | ApplyError::Certificates(CaError::Api(error))) => {
                refusal::is_permanent(error).then(|| format!("the API server says: {}", refusal::message(error)))
            }
            Self::Observe(error) => Some(error.to_string()),
            Self::Apply(error) => Some(error.to_string()),
            _ => None,
        }
    }
}

/// Requeue delay after a write conflict, to pick up the newer version.
const REQUEUE_CONFLICT: Duration = Duration::from_millis(200);
/// How often nodes are polled until they have loaded pushed settings.
const REQUEUE_SETTINGS: Duration = Duration::from_secs(5);
/// Poll interval of the load in autoscaling mode Operator; the same as the HorizontalPodAutoscaler's. Nodes hold the peak of
/// their scan work for twice as long.
const REQUEUE_LOAD: Duration = Duration::from_secs(15);
/// Requeue delay for an invalid resource. Its own changes trigger a run; this covers the objects that it refers to.
const REQUEUE_INVALID: Duration = Duration::from_secs(60);

/// Timeout of one reconciliation, since a hanging one blocks all others of its cluster. It is long because a cancelled
/// run starts over: with many clusters on a busy API server, a short timeout would let none finish.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// Reconciles one cluster. A run that times out is dropped at any point, which is as safe as killing the operator
/// there.
pub async fn reconcile(resource: Arc<TracingCluster>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    let run = Box::pin(reconcile_resource(resource.clone(), context.clone()));
    let span = Span::root("reconcile")
        .with_name("k8s.namespace.name", resource.namespace().unwrap_or_default())
        .with_name("vivace.cluster", resource.name_any());
    let ended = tokio::time::timeout(RUN_TIMEOUT, span.run(run)).await;
    let error = match span.record(ended.unwrap_or(Err(ReconcileError::TimedOut))) {
        Err(error) => error,
        done => return done,
    };
    // Report the refusal in the status: users read that, not the operator's log.
    let Some(message) = error.refused() else {
        return Err(error);
    };
    context.counters.failures.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(
        cluster = resource.name_any(),
        namespace = resource.namespace(),
        message,
        "refused"
    );
    Box::pin(write_refusal(&context, &resource, &message)).await?;
    Ok(Action::requeue(REQUEUE_INVALID))
}

/// Reconciles one resource: its deletion, its finalizer, or the five steps.
async fn reconcile_resource(resource: Arc<TracingCluster>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    context.counters.runs.fetch_add(1, Ordering::Relaxed);
    let client = &context.client;
    let (name, namespace) = (resource.name_any(), resource.namespace().unwrap_or_default());
    let api = Api::<TracingCluster>::namespaced(client.clone(), &namespace);
    // The cache may lag behind our own recent writes.
    let stored = Api::<ParsedResource<TracingCluster>>::namespaced(client.clone(), &namespace);
    let Some(ParsedResource { resource, error }) = stored.get_opt(&name).await? else {
        context.demand_probes.set(ObjectRef::from_obj(&*resource), None);
        orphans::release_all(&context, &name, &namespace, ClusterAbsence::NotFound).await?;
        return Ok(Action::await_change());
    };
    if let Some(error) = error {
        status::unreadable::report_cluster(&context, &resource, &error).await?;
        return Ok(Action::requeue(REQUEUE_INVALID));
    }
    if resource.metadata.deletion_timestamp.is_some() {
        context.demand_probes.set(ObjectRef::from_obj(&resource), None);
        orphans::release_all(&context, &name, &namespace, ClusterAbsence::Deleted).await?;
        return Ok(deletion::step(client, &resource, &context.environment, &context.recorder).await?);
    }
    if deletion::ensure_finalizer(&api, &resource).await? || seed_replicas(&api, &resource).await? {
        context.counters.writes.fetch_add(1, Ordering::Relaxed);
        return Ok(Action::requeue(REQUEUE_CONFLICT));
    }
    match Box::pin(reconcile_cluster(&context, &api, &resource)).await {
        Err(ReconcileError::Invalid(problems)) => {
            Box::pin(reconcile_held(&context, &api, &resource, &Hold::invalid(&problems))).await
        }
        other => other,
    }
}

/// The five steps, then the planned action.
async fn reconcile_cluster(
    context: &Context,
    api: &Api<TracingCluster>,
    resource: &TracingCluster,
) -> Result<Action, ReconcileError> {
    let name_conflict = |taken: &[NameConflict]| ReconcileError::Invalid(vec![ownership::problem(taken)]);
    // The groups are saved in the status before the first object is created.
    let is_new = resource.status.as_ref().is_none_or(|status| status.groups.is_empty());

    let slips = slips(resource);
    if !slips.is_empty() {
        return Err(ReconcileError::Invalid(slips.into_iter().map(Problem::from).collect()));
    }
    let mut observed = match step("observe", observe(context, resource, Timestamp::now())).await {
        Err(ObserveError::Taken(secret)) if is_new => return Err(name_conflict(&[secret])),
        observed => observed?,
    };
    let cluster = validate(resource, &observed.lookups, &context.environment).map_err(ReconcileError::Invalid)?;
    if is_new {
        let served = context.served.read().await.clone();
        let taken = name_conflicts::find(&context.client, resource, &cluster, &served, &context.environment).await?;
        if !taken.is_empty() {
            return Err(name_conflict(&taken));
        }
    }
    if awaits_copy(resource) && observed.lookups.old_nodes.is_none() {
        let (hold, is_copied) = Box::pin(storage_move::step(&context.client, &cluster, &observed)).await?;
        if is_copied {
            let mut status = held_status(resource, &hold, observed.now);
            status.storage.get_or_insert_default().copied_at = Some(Time(observed.now));
            write_status(context, api, resource, status).await?;
        } else {
            Box::pin(reconcile_held(context, api, resource, &hold)).await?;
        }
        return Ok(Action::requeue(REQUEUE_SETTINGS));
    }
    Box::pin(converge(context, api, resource, &cluster, &mut observed)).await
}

/// The five steps under the last valid spec. Without one, only the status is written.
async fn reconcile_held(
    context: &Context,
    api: &Api<TracingCluster>,
    written: &TracingCluster,
    hold: &Hold,
) -> Result<Action, ReconcileError> {
    for takes_changes in [true, false] {
        let Some(resource) = last_valid::resource(written, takes_changes) else {
            break;
        };
        let mut observed = step("observe", observe(context, &resource, Timestamp::now())).await?;
        // A cluster that runs on its prefix is not displaced by another one's spec.
        observed
            .lookups
            .conflicting_cluster
            .take_if(|_| observed.saved.bootstrapped);
        let Ok(mut cluster) = validate(&resource, &observed.lookups, &context.environment) else {
            continue;
        };
        cluster.hold = Some(hold.clone());
        match Box::pin(converge(context, api, &resource, &cluster, &mut observed)).await {
            Err(ReconcileError::Invalid(_)) => {}
            ended => return ended,
        }
    }
    write_status(context, api, written, held_status(written, hold, Timestamp::now())).await?;
    Ok(Action::requeue(REQUEUE_INVALID))
}

/// The steps after validation.
async fn converge(
    context: &Context,
    api: &Api<TracingCluster>,
    resource: &TracingCluster,
    cluster: &Cluster,
    observed: &mut ObservedCluster,
) -> Result<Action, ReconcileError> {
    step(
        "observe references",
        observe::complete(context, resource, cluster, observed),
    )
    .await?;
    let plan = plan(cluster, observed, &mut Token::random).map_err(ReconcileError::Invalid)?;
    let applied = step("apply", apply(context, &plan)).await?;
    context
        .demand_probes
        .set(ObjectRef::from_obj(resource), demand_probe(context, &plan));
    let status = status::after_apply(resource, &plan, &applied);
    let for_tenants = ClusterState::new(cluster, observed, &status);
    if !step("status", write_status(context, api, resource, status)).await? {
        return Ok(Action::requeue(REQUEUE_CONFLICT));
    }
    let tenants = write_tenant_statuses(context, &plan, &applied, for_tenants).await;
    if let Some(action) = &plan.decision.action {
        step("action", perform(context, api, &plan, action)).await?;
    }
    tenants.map_err(ReconcileError::Tenant)?;
    Ok(Action::requeue(requeue_after(&plan, &applied)))
}

/// The count of scanners in the plan; `None` unless the operator scales a running pool.
fn planned_scanners(plan: &Plan<'_>) -> Option<u32> {
    let deployment = plan.objects.scanners.as_ref()?.deployment.spec.as_ref()?;
    deployment.replicas.map(i32::unsigned_abs)
}

/// The probe with which the nodes are polled until the next reconciliation; `None` unless the operator may add scanners.
fn demand_probe(context: &Context, plan: &Plan<'_>) -> Option<DemandProbe> {
    let (pool, observed) = (plan.cluster.scanners.as_ref()?, plan.observed);
    let replicas = planned_scanners(plan).filter(|replicas| *replicas < pool.replicas_max())?;
    let address = |(name, pod): (&String, _)| observe::nodes::client_address(plan.cluster.locator(), name, pod);
    // A node that the reconciliation cannot read must not trigger one after another.
    let answering = observed
        .pods
        .iter()
        .filter(|(name, _)| observed.nodes.contains_key(*name));
    Some(DemandProbe {
        admin: HttpAdmin::new(context.nodes.clone(), observed.certificate_secrets.trust()),
        nodes: answering.filter_map(address).collect(),
        cores: pool.cores_of(replicas),
    })
}

/// Runs a step in a span of its own. Its future is large, and therefore boxed.
fn step<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    Span::child(name).run(Box::pin(work))
}

/// Performs the action and records its outcome in the operation's lock.
async fn perform(
    context: &Context,
    api: &Api<TracingCluster>,
    plan: &Plan<'_>,
    action: &PlannedAction,
) -> Result<(), ReconcileError> {
    let Cluster { name, namespace, .. } = plan.cluster;
    tracing::info!(cluster = name, namespace, ?action, "performing the planned action");
    context.counters.writes.fetch_add(1, Ordering::Relaxed);
    let outcome = action::perform(context, plan, action).await;
    let trouble = match &outcome {
        Ok(Outcome::Done | Outcome::Late) => None,
        Ok(Outcome::EvictionRefused(message)) => Some(message.clone()),
        Err(error) => Some(error.message()),
    };
    record_outcome(api, name, &plan.decision.saved.operation, trouble).await?;
    outcome?;
    Ok(())
}

/// The delay until the next reconciliation without a watch event.
fn requeue_after(plan: &Plan<'_>, applied: &AppliedState<'_>) -> Duration {
    let mut delay = plan.decision.requeue_after;
    if !applied.taken().is_empty() || !applied.failed().is_empty() {
        delay = delay.min(REQUEUE_INVALID);
    }
    // Nodes do not announce new limits or tokens, so they are polled. Tokens published in this run must reach the
    // objects too.
    let (have, of) = synced(plan.cluster, plan.observed);
    let access = applied.access();
    let is_new = |secret_id: &String| !plan.access.tokens.contains_key(secret_id);
    let is_pushed = have >= of && access.have >= access.of && access.waiting == 0;
    let is_behind = !is_pushed || access.is_delivering_tokens || access.issued.iter().any(is_new);
    if is_behind && !plan.cluster.spec.hibernated && plan.observed.has_nodes_to_poll() {
        delay = delay.min(REQUEUE_SETTINGS);
    }
    if plan.cluster.spec.autoscaling.mode == AutoscalingMode::Operator || planned_scanners(plan).is_some() {
        delay = delay.min(REQUEUE_LOAD);
    }
    delay.max(REQUEUE_CONFLICT)
}

/// In mode External an autoscaler sets the node count through /scale, which cannot be read while `replicas` is unset.
/// So the current count is written once: our only write to a spec. Returns whether it wrote.
async fn seed_replicas(api: &Api<TracingCluster>, resource: &TracingCluster) -> Result<bool, kube::Error> {
    let scaling = &resource.spec.autoscaling;
    if scaling.mode != AutoscalingMode::External || resource.spec.replicas.is_some() {
        return Ok(false);
    }
    let patch = json!({
        "metadata": {"resourceVersion": resource.resource_version()},
        "spec": {"replicas": NodeCounts::of(resource).replicas},
    });
    let params = patch_params();
    let patched = api.patch(&resource.name_any(), &params, &Patch::Merge(&patch)).await;
    refusal::tolerate(&[409], patched).map(|_| true)
}

pub(crate) fn on_error(resource: Arc<TracingCluster>, error: &ReconcileError, context: Arc<Context>) -> Action {
    let failures = context.counters.failures.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(cluster = resource.name_any(), namespace = resource.namespace(), %error, "reconciliation failed");
    // Jitter, so that clusters that failed together do not retry together.
    Action::requeue(Duration::from_secs(5 + failures % 5))
}

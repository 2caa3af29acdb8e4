//! The finalizer of a TracingCluster. Deletes in order: pods, volumes, the bucket's prefix, then the resource.
//!
//! **Always holds:** with Retain only objects that can be recreated are deleted. Volumes are deleted after their pods,
//! and Secrets that clients have copies of together with the volumes ([`kept_secrets`]). The prefix is purged only
//! after the last pod has ended, and only if its owner in the bucket has the id that this cluster's nodes
//! reported. A change of `spec.deletionPolicy` meanwhile is honoured. A terminating namespace admits no Job
//! and is not blocked: the data left in the bucket is reported.

mod grafana;

use std::time::Duration;

use crds::cluster::DeletionPolicy;
use crds::cluster::storage::StorageType;
use crds::{ConditionType, TracingCluster};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, ObjectReference, PersistentVolumeClaim, Pod, Secret, ServiceAccount,
};
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::runtime::controller::Action;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Client, Error, ResourceExt as _};
use serde_json::json;

use crate::api::publish_event;
use crate::apply::kept_secrets;
use crate::cluster::locator::Locator;
use crate::cluster::{Environment, Lookups, awaits_copy};
use crate::names;
use crate::objects::kinds::resource_type;
use crate::objects::purge;
use crate::observe::monitoring::written_anywhere;
use crate::ownership::{self, NameConflict, Owner};
use crate::refusal::{self, tolerate};
use crate::status::Conditions;
use crate::validate::validate;
use crate::version::is_supported;

/// Poll interval while pods or the purge Job are ending.
const REQUEUE_BUSY: Duration = Duration::from_secs(2);
/// Poll interval while manual intervention is needed.
const REQUEUE_STALLED: Duration = Duration::from_secs(30);
/// A purge Job that is older and has no running pod needs manual intervention.
const PURGE_START_MAX: SignedDuration = SignedDuration::from_mins(5);

const NAMESPACE_ENDS: &str = "the namespace is being deleted too and admits no Job that would delete them. Delete that prefix with \
    the store's own tools";
const NO_PROOF: &str = "no node has reported that this cluster owns that prefix. If no other cluster uses it, delete it with the \
    store's own tools";

/// Adds the finalizer if it is missing; returns whether it wrote.
pub async fn ensure_finalizer(api: &Api<TracingCluster>, resource: &TracingCluster) -> Result<bool, Error> {
    if has_finalizer(resource) {
        return Ok(false);
    }
    let mut finalizers = resource.finalizers().to_vec();
    finalizers.push(names::FINALIZER.to_owned());
    set_finalizers(api, resource, finalizers).await?;
    Ok(true)
}

fn has_finalizer(resource: &TracingCluster) -> bool {
    resource.finalizers().iter().any(|name| name == names::FINALIZER)
}

async fn set_finalizers(
    api: &Api<TracingCluster>,
    resource: &TracingCluster,
    finalizers: Vec<String>,
) -> Result<(), Error> {
    // Conditional on the resource version, because other controllers edit the finalizers too.
    let patch = json!({"metadata": {"finalizers": finalizers, "resourceVersion": resource.resource_version()}});
    api.patch(&resource.name_any(), &PatchParams::default(), &Patch::Merge(&patch))
        .await
        .map(drop)
}

/// The reason why the finalizer cannot be removed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Blocker {
    Nothing,
    /// Deletion is in progress and needs no intervention.
    InProgress(String),
    /// Deletion needs manual intervention.
    Stuck(String),
    /// Cleanup is no longer possible; the described data stays behind.
    Abandoned(String),
}

/// Advances the deletion, and removes the finalizer when it is complete.
pub async fn step(
    client: &Client,
    resource: &TracingCluster,
    environment: &Environment,
    recorder: &Recorder,
) -> Result<Action, Error> {
    let api = Api::<TracingCluster>::namespaced(client.clone(), &resource.namespace().unwrap_or_default());
    if !has_finalizer(resource) {
        return Ok(Action::await_change());
    }
    match Box::pin(clean_up(client, resource, environment)).await? {
        Blocker::InProgress(message) => {
            report_progress(&api, resource, "Deleting", &message, false).await?;
            return Ok(Action::requeue(REQUEUE_BUSY));
        }
        Blocker::Stuck(message) => {
            report_progress(&api, resource, "PurgeFailed", &message, true).await?;
            return Ok(Action::requeue(REQUEUE_STALLED));
        }
        Blocker::Abandoned(message) => {
            if report_progress(&api, resource, "BucketNotEmptied", &message, false).await? {
                let (cluster, namespace) = (resource.name_any(), resource.namespace());
                tracing::warn!(cluster, namespace, "{message}");
                warn_on_namespace(recorder, resource, &message).await;
                return Ok(Action::requeue(Duration::from_secs(1)));
            }
        }
        Blocker::Nothing => {}
    }
    delete_purge_objects(client, resource).await?;
    Box::pin(grafana::delete_by_api(client, Locator::of(resource))).await;
    let rest = resource
        .finalizers()
        .iter()
        .filter(|finalizer| *finalizer != names::FINALIZER);
    match set_finalizers(&api, resource, rest.cloned().collect()).await {
        Err(Error::Api(status)) if status.code == 404 => {}
        Err(Error::Api(status)) if status.code == 409 => return Ok(Action::requeue(Duration::from_secs(1))),
        other => other?,
    }
    Ok(Action::await_change())
}

/// Publishes the warning as an event on the Namespace object, where it outlives the namespace's own events.
async fn warn_on_namespace(recorder: &Recorder, resource: &TracingCluster, message: &str) {
    let event = Event {
        type_: EventType::Warning,
        reason: "BucketNotEmptied".to_owned(),
        note: Some(message.to_owned()),
        action: "Delete".to_owned(),
        secondary: None,
    };
    let namespace = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Namespace".to_owned()),
        name: resource.namespace(),
        ..ObjectReference::default()
    };
    publish_event(recorder, &event, &namespace).await;
}

/// Reports the pending step in the conditions; returns whether they changed.
async fn report_progress(
    api: &Api<TracingCluster>,
    resource: &TracingCluster,
    reason: &str,
    message: &str,
    is_stuck: bool,
) -> Result<bool, Error> {
    let before = resource.status.clone().unwrap_or_default();
    let mut conditions = Conditions::new(&before.conditions, resource.metadata.generation, Timestamp::now());
    conditions.set(ConditionType::Ready, false, reason, message);
    let progress = if is_stuck {
        ConditionType::Stalled
    } else {
        ConditionType::Reconciling
    };
    conditions.set(progress, true, reason, message);
    let mut status = before.clone();
    status.conditions = conditions.finish();
    status.phase = Some("Deleting".to_owned());
    status.observed_generation = resource.metadata.generation;
    if status == before {
        return Ok(false);
    }
    let mut written = resource.clone();
    written.metadata.managed_fields = None;
    written.status = Some(status);
    let replaced = api
        .replace_status(&resource.name_any(), &PostParams::default(), &written)
        .await;
    tolerate(&[404, 409], replaced).map(|_| true)
}

async fn clean_up(client: &Client, resource: &TracingCluster, environment: &Environment) -> Result<Blocker, Error> {
    let namespace = resource.namespace().unwrap_or_default();
    let policy = resource.spec.deletion_policy;
    let cluster = Locator {
        watched_namespaces: &environment.watched_namespaces,
        ..Locator::of(resource)
    };
    let owner = Owner::from(cluster);
    grafana::delete_resources(client, cluster).await?;
    if Box::pin(grafana::retire_files(client, cluster)).await? == grafana::Progress::Waiting {
        return Ok(Blocker::InProgress("Grafana deletes the data sources".to_owned()));
    }
    // A resource that was refused from the start has not adopted the volumes that carry its name.
    let status = resource.status.clone().unwrap_or_default();
    if policy == DeletionPolicy::Retain || status.groups.is_empty() {
        kept_secrets::keep_all(client, &owner).await?;
        return Ok(Blocker::Nothing);
    }
    delete_scanners(client, &owner).await?;
    let nodes = ListParams::default().labels(&names::nodes_selector(&resource.name_any()));
    let sets = Api::<StatefulSet>::namespaced(client.clone(), &namespace);
    let pods = Api::<Pod>::namespaced(client.clone(), &namespace);
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace);
    let mut found = sets.list_metadata(&nodes).await?;
    found.items.retain(|set| owner.owns(&set.metadata));
    for set in found.iter().filter(|set| set.metadata.deletion_timestamp.is_none()) {
        tolerate(&[404], sets.delete(&set.name_any(), &DeleteParams::foreground()).await)?;
    }
    let running = pods.list_metadata(&nodes).await?.items.len();
    if !found.items.is_empty() || running > 0 {
        return Ok(Blocker::InProgress(format!("{running} pods are terminating")));
    }
    let claimed = claims.list_metadata(&nodes).await?.items;
    for claim in claimed.iter().filter(|claim| owner.owns(&claim.metadata)) {
        tolerate(&[404], claims.delete(&claim.name_any(), &DeleteParams::default()).await)?;
    }
    kept_secrets::delete(client, &owner).await?;
    delete_senders_copies(client, cluster).await?;
    if policy != DeletionPolicy::DeleteAll || resource.spec.storage.r#type == StorageType::Filesystem {
        return Ok(Blocker::Nothing);
    }
    let Some(owner_id) = status.owner_id.filter(|_| !awaits_copy(resource)) else {
        return Ok(left_behind(resource, NO_PROOF));
    };
    let emptied = Box::pin(purge_bucket(client, resource, &owner_id, environment)).await?;
    if matches!(emptied, Blocker::InProgress(_) | Blocker::Stuck(_)) && is_terminating(client, &namespace).await {
        return Ok(left_behind(resource, NAMESPACE_ENDS));
    }
    Ok(emptied)
}

/// The garbage collector would delete the scanners only after the purge, which may take hours. They never write to the bucket,
/// so nothing waits for their pods.
async fn delete_scanners(client: &Client, owner: &Owner) -> Result<(), Error> {
    let (api, name) = (
        Api::<Deployment>::namespaced(client.clone(), &owner.namespace),
        names::scanners(&owner.name),
    );
    let found = tolerate(&[403, 404], api.get_metadata(&name).await)?;
    if found.is_some_and(|found| owner.owns(&found.metadata)) {
        tolerate(&[404], api.delete(&name, &DeleteParams::background()).await)?;
    }
    Ok(())
}

/// Deletes the copies of the write token and the CA. Like the originals they stay while the volumes do, so pods can still start.
async fn delete_senders_copies(client: &Client, cluster: Locator<'_>) -> Result<(), Error> {
    let copied = [
        names::cluster_token(cluster.name, names::WRITE_TOKEN),
        names::cluster_token(cluster.name, &names::sdk_settings(names::WRITE_TOKEN)),
        names::cluster_ca(cluster.name),
    ];
    let owner = Owner::from(cluster);
    for (kind, object) in written_anywhere(client, cluster).await? {
        if copied.contains(&object.name_any()) && owner.owns(&object.metadata) {
            let namespace = object.namespace().unwrap_or_default();
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(kind));
            tolerate(&[404], api.delete(&object.name_any(), &DeleteParams::default()).await)?;
        }
    }
    Ok(())
}

/// Deletes the purge Job and what was created for it. After a change of the policy the Job must not start later.
async fn delete_purge_objects(client: &Client, resource: &TracingCluster) -> Result<(), Error> {
    let (namespace, owner) = (
        resource.namespace().unwrap_or_default(),
        Owner::from(Locator::of(resource)),
    );
    let labels = format!(
        "{},{}={}",
        names::list_selector(&resource.name_any()),
        names::COMPONENT,
        names::PURGE
    );
    let (jobs, name) = (
        Api::<Job>::namespaced(client.clone(), &namespace),
        names::purge(&resource.name_any()),
    );
    if jobs
        .get_metadata_opt(&name)
        .await?
        .is_some_and(|job| owner.owns(&job.metadata))
    {
        tolerate(&[404], jobs.delete(&name, &DeleteParams::background()).await)?;
    }
    for kind in ["v1/ConfigMap", "v1/ServiceAccount"] {
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(kind));
        let found = api.list_metadata(&ListParams::default().labels(&labels)).await?;
        for object in found.items.iter().filter(|object| owner.owns(&object.metadata)) {
            tolerate(
                &[404],
                api.delete(&object.name_any(), &DeleteParams::background()).await,
            )?;
        }
    }
    Ok(())
}

/// An object without which the Job's pod cannot start, and that does not exist.
async fn missing_input(client: &Client, namespace: &str, job: &Job) -> Result<Option<String>, Error> {
    let pod = job
        .spec
        .as_ref()
        .and_then(|job| job.template.spec.clone())
        .unwrap_or_default();
    if let Some(name) = &pod.service_account_name
        && Api::<ServiceAccount>::namespaced(client.clone(), namespace)
            .get_metadata_opt(name)
            .await?
            .is_none()
    {
        return Ok(Some(format!("ServiceAccount {name}")));
    }
    for volume in pod.volumes.into_iter().flatten() {
        let secret = volume.secret.filter(|secret| secret.optional != Some(true));
        if let Some(name) = secret.and_then(|secret| secret.secret_name)
            && Api::<Secret>::namespaced(client.clone(), namespace)
                .get_metadata_opt(&name)
                .await?
                .is_none()
        {
            return Ok(Some(format!("Secret {name}")));
        }
        if let Some(map) = volume.config_map.filter(|map| map.optional != Some(true))
            && Api::<ConfigMap>::namespaced(client.clone(), namespace)
                .get_metadata_opt(&map.name)
                .await?
                .is_none()
        {
            return Ok(Some(format!("ConfigMap {}", map.name)));
        }
    }
    Ok(None)
}

/// Whether a namespace is terminating; false if it cannot be read.
async fn is_terminating(client: &Client, namespace: &str) -> bool {
    let found = Api::<Namespace>::all(client.clone()).get_metadata_opt(namespace).await;
    matches!(found, Ok(Some(found)) if found.metadata.deletion_timestamp.is_some())
}

/// Ends the deletion with a message that names the data left in the bucket, and the cause.
fn left_behind(resource: &TracingCluster, cause: &str) -> Blocker {
    let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
    let storage = &resource.spec.storage;
    let bucket = (storage.s3.as_ref().map(|s3| &s3.bucket))
        .or(storage.gcs.as_ref().map(|gcs| &gcs.bucket))
        .or(storage.azure.as_ref().map(|azure| &azure.container));
    let prefix = storage.prefix.clone().unwrap_or_else(|| format!("{namespace}/{name}"));
    Blocker::Abandoned(format!(
        "TracingCluster {namespace}/{name} is deleted, and the objects in bucket {} under {prefix}/ are left: {cause}",
        bucket.map_or("", String::as_str)
    ))
}

/// The resource from which the Job is built. In place of a version that is too old, the Job runs the operator's.
fn for_purge(resource: &TracingCluster) -> TracingCluster {
    let mut resource = resource.clone();
    let (spec, running) = (
        &mut resource.spec,
        resource.status.iter().flat_map(|status| &status.version),
    );
    if !running.chain(&spec.version).all(|version| is_supported(version)) {
        (spec.version, spec.image.tag, spec.image.digest) = (None, None, None);
    }
    resource
}

/// Purges the prefix with a Job, because only the nodes' pods have access to the bucket.
async fn purge_bucket(
    client: &Client,
    resource: &TracingCluster,
    owner_id: &str,
    environment: &Environment,
) -> Result<Blocker, Error> {
    let alternative = format!(
        "to leave the bucket as it is: kubectl patch trc {} --type merge -p '{{\"spec\":{{\"deletionPolicy\":\"DeletePVCs\"}}}}'",
        resource.name_any()
    );
    let cluster = match validate(&for_purge(resource), &Lookups::default(), environment) {
        Ok(cluster) => cluster,
        Err(problems) => {
            let first = problems.first().map(ToString::to_string).unwrap_or_default();
            let message = format!("the bucket cannot be emptied: {first}; correct it, or {alternative}");
            return Ok(Blocker::Stuck(message));
        }
    };
    let jobs = Api::<Job>::namespaced(client.clone(), &cluster.namespace);
    let maps = Api::<ConfigMap>::namespaced(client.clone(), &cluster.namespace);
    let wanted = purge::build(&cluster, owner_id);
    let name = wanted.name_any();
    // Deletion with --cascade=foreground removes the settings and the ServiceAccount first.
    let settings = purge::settings(&cluster);
    let refused = |error: &Error| {
        if refusal::is_namespace_terminating(error) {
            return left_behind(resource, NAMESPACE_ENDS);
        }
        let cause = refusal::message(error);
        Blocker::Stuck(format!(
            "{} in the bucket cannot be emptied: {cause}; {alternative}",
            cluster.prefix
        ))
    };
    let owner = Owner::from(Locator::of(resource));
    let found = (maps.get_opt(&settings.name_any()).await?, jobs.get_opt(&name).await?);
    let others = [
        found.0.as_ref().map(|map| ("ConfigMap", &map.metadata)),
        found.1.as_ref().map(|job| ("Job", &job.metadata)),
    ];
    let mut others = others.into_iter().flatten().filter(|(_, object)| !owner.owns(object));
    if let Some((kind, object)) = others.next() {
        let taken = NameConflict::new(kind, object.name.as_deref().unwrap_or_default(), object);
        return Ok(Blocker::Stuck(format!(
            "{}; {alternative}",
            ownership::advice(&[taken])
        )));
    }
    if let Some(job) = &found.1 {
        let arguments = |job: &Job| {
            job.spec
                .as_ref()?
                .template
                .spec
                .as_ref()?
                .containers
                .first()?
                .args
                .clone()
        };
        if !arguments(job).is_some_and(|arguments| arguments.iter().any(|argument| argument == owner_id)) {
            tolerate(&[404], jobs.delete(&name, &DeleteParams::background()).await)?;
            return Ok(Blocker::InProgress(format!(
                "Job {name} is replaced by one that checks the owner"
            )));
        }
        if purge::is_refused(job) {
            return Ok(left_behind(resource, "that prefix does not belong to this cluster"));
        }
    }
    if found.0.is_none() {
        match maps.create(&PostParams::default(), &settings).await {
            Err(error) if refusal::is_permanent(&error) => return Ok(refused(&error)),
            created => drop(tolerate(&[409], created)?),
        }
    }
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), &cluster.namespace);
    if let Some(account) = purge::service_account(&cluster)
        && accounts.get_metadata_opt(&account.name_any()).await?.is_none()
    {
        match accounts.create(&PostParams::default(), &account).await {
            Err(error) if refusal::is_permanent(&error) => return Ok(refused(&error)),
            created => drop(tolerate(&[409], created)?),
        }
    }
    let status = found.1.as_ref().and_then(|job| job.status.as_ref());
    // A pod that has started keeps its mounts, and one that has succeeded needs none.
    let has_started = status.is_some_and(|status| status.ready > Some(0) || status.succeeded > Some(0));
    if !has_started && let Some(missing) = missing_input(client, &cluster.namespace, &wanted).await? {
        return Ok(Blocker::Stuck(format!(
            "{} in the bucket cannot be emptied without {missing}: create that again, or {alternative}",
            cluster.prefix
        )));
    }
    let running = Blocker::InProgress(format!("Job {name} empties {} in the bucket", cluster.prefix));
    let Some(job) = &found.1 else {
        match jobs.create(&PostParams::default(), &wanted).await {
            Err(error) if refusal::is_permanent(&error) => return Ok(refused(&error)),
            created => drop(tolerate(&[409], created)?),
        }
        return Ok(running);
    };
    let conditions = || job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ended = |kind: &str| conditions().any(|condition| condition.type_ == kind && condition.status == "True");
    if ended("Failed") {
        let message = format!(
            "Job {name} could not empty {} in the bucket: look at its pods' logs and delete it, then it is tried again; {alternative}",
            cluster.prefix
        );
        return Ok(Blocker::Stuck(message));
    }
    let age = job
        .creation_timestamp()
        .map(|created| Timestamp::now().duration_since(created.0));
    if !has_started && age > Some(PURGE_START_MAX) {
        let message =
            format!("Job {name} has no running pod: the events of the Job and its pods say why; {alternative}");
        return Ok(Blocker::Stuck(message));
    }
    if !ended("Complete") {
        return Ok(running);
    }
    Ok(Blocker::Nothing)
}

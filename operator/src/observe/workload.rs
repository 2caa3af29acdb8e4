//! StatefulSets, pods and volume claims of a cluster, as plain data.
//!
//! Owns [`read`] and the translation of each kind. **Always holds:** a failed list call fails the run and is never
//! treated as absence.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::metadata::CommonMetadata;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster::locator::Locator;
use crate::cluster::sizes;
use crate::names;
use crate::objects::{ClaimTemplate, client_tls, missing_entries};
use crate::observe::machines;
use crate::observe::state::{MissingVolumeReason, ObservedClaim, ObservedPod, ObservedSet};
use crate::ownership::Owner;
use crate::quantity::units;

/// A cluster's StatefulSets, pods and claims, by name.
pub(super) struct Workload {
    pub(super) sets: BTreeMap<String, ObservedSet>,
    pub(super) pods: BTreeMap<String, ObservedPod>,
    pub(super) claims: BTreeMap<String, ObservedClaim>,
    /// Whether the storage class allows volume expansion; `None` if unknown or not needed.
    pub(super) expandable: Option<bool>,
}

pub(super) async fn read(client: &Client, cluster: Locator<'_>, now: Timestamp) -> Result<Workload, kube::Error> {
    let namespace = cluster.namespace;
    let selector = ListParams::default().labels(&names::list_selector(cluster.name));
    let sets = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let without_jobs = ListParams::default().labels(&names::nodes_selector(cluster.name));
    let (mut found_sets, found_pods, mut found_claims) =
        tokio::try_join!(sets.list(&selector), pods.list(&without_jobs), claims.list(&selector))?;
    let owner = Owner::from(cluster);
    found_sets.items.retain(|set| owner.owns(&set.metadata));
    found_claims.items.retain(|claim| owner.owns(&claim.metadata));
    let volume_bytes = sizes::volume(cluster.spec).bytes().unwrap_or_default();
    let may_grow = cluster.spec.persistence.max_size.is_some();
    let is_small = |claim: &&PersistentVolumeClaim| {
        has_volume(claim) && (may_grow || requested(claim).is_some_and(|bytes| bytes < volume_bytes))
    };
    let expandable = match found_claims.items.iter().find(is_small) {
        Some(claim) => expandable(client, claim).await,
        None => None,
    };
    let mut causes = pending(client, namespace, &found_claims.items, now).await;
    let mut claims = BTreeMap::new();
    for claim in &found_claims.items {
        let mut observed = observed_claim(claim, &cluster.spec.common_metadata);
        observed.pending = causes.remove(&claim.name_any());
        claims.insert(claim.name_any(), observed);
    }
    let mut pods = BTreeMap::new();
    for pod in &found_pods.items {
        let (mut observed, claim) = (observed_pod(pod), names::claim(&pod.name_any()));
        let claim = found_claims.items.iter().find(|found| found.name_any() == claim);
        if let Some(volume) = claim.and_then(volume_name).filter(|_| observed.machine.is_none()) {
            observed.is_volume_lost = machines::has_none_for(client, volume).await?;
        }
        pods.insert(pod.name_any(), observed);
    }
    let mut sets = BTreeMap::new();
    for set in &found_sets.items {
        let mut observed = observed_set(set);
        let name = set.name_any();
        let is_missing = |ordinal: u32| !pods.contains_key(&format!("{name}-{ordinal}"));
        if (0..observed.replicas).any(is_missing) {
            // Quota, pod security and missing-account failures appear only in events.
            let mut refusals = latest_event_messages(client, namespace, "StatefulSet", "FailedCreate", now).await;
            observed.refusal = refusals.remove(&name);
        }
        sets.insert(name, observed);
    }
    Ok(Workload {
        sets,
        pods,
        claims,
        expandable,
    })
}

/// Whether a claim's storage class allows expansion; `None` if it cannot be read. The claim names its class even if the
/// spec does not.
async fn expandable(client: &Client, claim: &PersistentVolumeClaim) -> Option<bool> {
    let name = class_name(claim)?;
    let class = Api::<StorageClass>::all(client.clone()).get_opt(name).await.ok()??;
    Some(class.allow_volume_expansion.unwrap_or(false))
}

fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let volume = claim.spec.as_ref()?.volume_name.as_deref();
    volume.filter(|name| !name.is_empty())
}

fn has_volume(claim: &PersistentVolumeClaim) -> bool {
    volume_name(claim).is_some()
}

fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let class = claim.spec.as_ref()?.storage_class_name.as_deref();
    class.filter(|class| !class.is_empty())
}

/// Why claims have no volume, by name: their class does not exist, or their latest event. A claim that only waits for
/// its pod is absent. The number of requests does not depend on the number of claims.
async fn pending(
    client: &Client,
    namespace: &str,
    claims: &[PersistentVolumeClaim],
    now: Timestamp,
) -> BTreeMap<String, MissingVolumeReason> {
    let mut unexplained: Vec<_> = claims.iter().filter(|claim| !has_volume(claim)).collect();
    let mut causes = BTreeMap::new();
    let classes: BTreeSet<&str> = unexplained.iter().copied().filter_map(class_name).collect();
    for class in classes {
        if let Ok(None) = Api::<StorageClass>::all(client.clone()).get_opt(class).await {
            let of_class = unexplained.extract_if(.., |claim| class_name(claim) == Some(class));
            causes.extend(of_class.map(|claim| (claim.name_any(), MissingVolumeReason::NoClass(class.to_owned()))));
        }
    }
    for reason in ["ProvisioningFailed", "FailedBinding"] {
        if unexplained.is_empty() {
            break;
        }
        let mut messages = latest_event_messages(client, namespace, "PersistentVolumeClaim", reason, now).await;
        unexplained.retain(|claim| {
            let Some((name, message)) = messages.remove_entry(&claim.name_any()) else {
                return true;
            };
            causes.insert(name, MissingVolumeReason::Provisioner(message));
            false
        });
    }
    causes
}

fn observed_set(set: &StatefulSet) -> ObservedSet {
    let spec = set.spec.as_ref();
    let template = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
    ObservedSet {
        uid: set.uid().unwrap_or_default(),
        created_at: set.creation_timestamp().map(|at| at.0),
        replicas: spec
            .and_then(|spec| spec.replicas)
            .and_then(|replicas| u32::try_from(replicas).ok())
            .unwrap_or(1),
        template_bytes: template.and_then(requested),
        claim_template: template.map(|template| ClaimTemplate {
            class: class_name(template).map(str::to_owned),
            labels: template.labels().clone(),
            annotations: template.annotations().clone(),
        }),
        version: spec.and_then(|spec| {
            spec.template
                .metadata
                .as_ref()?
                .labels
                .as_ref()?
                .get(names::VERSION)
                .cloned()
        }),
        image: spec.and_then(|spec| {
            let mut containers = spec.template.spec.as_ref()?.containers.iter();
            containers.find(|one| one.name == names::CONTAINER)?.image.clone()
        }),
        is_terminating: set.metadata.deletion_timestamp.is_some(),
        refusal: None,
    }
}

/// Slightly more than Kubernetes' longest backoff for creating a pod; older events are obsolete.
const EVENT_AGE_MAX: SignedDuration = SignedDuration::from_mins(20);

/// The message of the latest event with this reason, by the name of its object. Empty if events cannot be read.
async fn latest_event_messages(
    client: &Client,
    namespace: &str,
    kind: &str,
    reason: &str,
    now: Timestamp,
) -> BTreeMap<String, String> {
    let events = Api::<Event>::namespaced(client.clone(), namespace);
    let about = format!("involvedObject.kind={kind},reason={reason}");
    let found = events.list(&ListParams::default().fields(&about)).await;
    let mut recent: Vec<(Timestamp, String, String)> = found
        .into_iter()
        .flat_map(|list| list.items)
        .filter_map(|event| Some((event.last_timestamp?.0, event.involved_object.name?, event.message?)))
        .filter(|(at, ..)| now.duration_since(*at) < EVENT_AGE_MAX)
        .collect();
    // Later events replace earlier ones in the map.
    recent.sort();
    let mut messages = BTreeMap::new();
    for (_, name, message) in recent {
        messages.insert(name, truncated(&message));
    }
    messages
}

fn requested(claim: &PersistentVolumeClaim) -> Option<u64> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    units(resources.requests.as_ref()?.get("storage")?)
}

/// The values of `allocatedResourceStatuses` with which an expansion ends in failure; the last two are their former names.
const RESIZE_FAILURES: [&str; 4] = [
    "ControllerResizeInfeasible",
    "NodeResizeInfeasible",
    "ControllerResizeFailed",
    "NodeResizeFailed",
];

fn observed_claim(claim: &PersistentVolumeClaim, common: &CommonMetadata) -> ObservedClaim {
    let status = claim.status.as_ref();
    let capacity = status.and_then(|status| units(status.capacity.as_ref()?.get("storage")?));
    let condition = |name: &str| {
        let mut conditions = status?.conditions.iter().flatten();
        conditions.find(|condition| condition.type_ == name && condition.status == "True")
    };
    let annotation = |key: &str| claim.annotations().get(key).cloned();
    let error = condition("ControllerResizeError").or(condition("NodeResizeError"));
    let error = error.map(|error| {
        format!(
            "{}: {}",
            error.type_,
            truncated(error.message.as_deref().unwrap_or_default())
        )
    });
    let state = status.and_then(|status| status.allocated_resource_statuses.as_ref()?.get("storage"));
    let state = state.filter(|state| RESIZE_FAILURES.contains(&state.as_str()));
    let resizing_since = condition("Resizing").and_then(|resizing| Some(resizing.last_transition_time.as_ref()?.0));
    let mut missing_annotations = names::missing_unpruned(claim.metadata.annotations.as_ref());
    missing_annotations.extend(missing_entries(
        &common.annotations,
        claim.metadata.annotations.as_ref(),
    ));
    ObservedClaim {
        created_at: claim.creation_timestamp().map(|at| at.0),
        uid: claim.uid().unwrap_or_default(),
        version: claim.resource_version().unwrap_or_default(),
        has_volume: has_volume(claim),
        volume: volume_name(claim).map(str::to_owned),
        class: class_name(claim).map(str::to_owned),
        pending: None,
        requested_bytes: requested(claim).unwrap_or_default(),
        capacity_bytes: capacity,
        is_lost: status.and_then(|status| status.phase.as_deref()) == Some("Lost"),
        is_resize_pending: condition("FileSystemResizePending").is_some(),
        resize_error: error.or(state.cloned()),
        // No driver may have taken up the request.
        resizing_since: resizing_since.or_else(|| annotation(names::GROWN_AT)?.parse().ok()),
        missing_labels: missing_entries(&common.labels, claim.metadata.labels.as_ref()),
        missing_annotations,
        is_terminating: claim.metadata.deletion_timestamp.is_some(),
        blocks_at: annotation(names::BLOCKS_AT),
        used_as: annotation(names::USED_AS),
        retired: annotation(names::RETIRED),
        retired_at: annotation(names::RETIRED_AT).and_then(|at| at.parse().ok()),
    }
}

pub(crate) fn observed_pod(pod: &Pod) -> ObservedPod {
    let annotation = |key: &str| pod.annotations().get(key).cloned();
    let status = pod.status.as_ref();
    let condition = |name: &str| {
        let conditions = status.and_then(|status| status.conditions.as_ref())?;
        conditions.iter().find(|condition| condition.type_ == name)
    };
    let ready = condition("Ready").filter(|condition| condition.status == "True");
    let unscheduled = condition("PodScheduled")
        .filter(|condition| condition.status == "False")
        .and_then(|condition| condition.message.as_deref())
        .unwrap_or_default();
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_ref());
    ObservedPod {
        uid: pod.uid().unwrap_or_default(),
        has_client_tls: volumes.is_some_and(|volumes| volumes.iter().any(|volume| volume.name == client_tls::VOLUME)),
        has_redact_key: volumes
            .into_iter()
            .flatten()
            .any(|volume| volume.name == names::REDACT_KEY_VOLUME),
        hash: annotation(names::POD_HASH),
        version: pod.labels().get(names::VERSION).cloned(),
        credentials: annotation(names::CREDENTIALS),
        restarted_at: annotation(names::RESTARTED_AT),
        is_ready: ready.is_some(),
        ready_since: ready.and_then(|condition| Some(condition.last_transition_time.as_ref()?.0)),
        is_terminating: pod.metadata.deletion_timestamp.is_some(),
        down_since: condition("Ready")
            .and_then(|condition| condition.last_transition_time.clone())
            .or(pod.creation_timestamp())
            .map(|at| at.0)
            .filter(|_| ready.is_none()),
        machine: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        tolerations: pod
            .spec
            .iter()
            .flat_map(|spec| spec.tolerations.clone())
            .flatten()
            .collect(),
        has_volume_scope: annotation(names::VOLUME_SCOPE).is_some(),
        has_disruption_choice: annotation(names::DO_NOT_DISRUPT).is_some(),
        is_volume_lost: false,
        is_retire_wanted: annotation(names::RETIRE).as_deref() == Some("true"),
        ip: status
            .and_then(|status| status.pod_ip.clone())
            .filter(|ip| !ip.is_empty()),
        failure_message: termination_message(pod).or_else(|| (!unscheduled.is_empty()).then(|| truncated(unscheduled))),
    }
}

/// Why our container does not run: its waiting reason or its termination message.
fn termination_message(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let is_scanner = pod
        .labels()
        .get(names::COMPONENT)
        .is_some_and(|component| component == names::SCANNER);
    let name = if is_scanner { names::SCANNER } else { names::CONTAINER };
    let ours = statuses.iter().find(|status| status.name == name)?;
    let ended = |state: &Option<k8s_openapi::api::core::v1::ContainerState>| {
        let terminated = state.as_ref()?.terminated.as_ref()?;
        let message = terminated.message.as_deref().unwrap_or_default().trim();
        let last = message
            .lines()
            .rfind(|line| !line.trim().is_empty())
            .unwrap_or_default();
        (terminated.exit_code != 0).then(|| truncated(last))
    };
    let waiting = ours.state.as_ref().and_then(|state| {
        let waiting = state.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().unwrap_or_default();
        let is_failure = !["ContainerCreating", "PodInitializing", "CrashLoopBackOff"].contains(&reason);
        is_failure.then(|| truncated(&format!("{reason}: {}", waiting.message.as_deref().unwrap_or_default())))
    });
    waiting
        .or_else(|| ended(&ours.state))
        .or_else(|| (!ours.ready).then(|| ended(&ours.last_state)).flatten())
}

/// Bounds a foreign message for the status.
pub(super) fn truncated(text: &str) -> String {
    text.chars().take(400).collect()
}

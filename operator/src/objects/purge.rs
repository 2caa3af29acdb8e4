//! The Job that purges the bucket's prefix for `deletionPolicy: DeleteAll`. It runs `vivace purge` with the nodes'
//! image, settings and credentials.
//!
//! The Job has no owner reference: it would be garbage-collected with the resource, which it must outlive for a while.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{Affinity, EmptyDirVolumeSource, PodSpec, PodTemplateSpec, ServiceAccount, Volume};
use kube::core::ObjectMeta;

use super::{ObjectInputs, account, client_tls, config_map, metadata, pod};
use crate::cluster::Cluster;
use crate::names;

/// Retries before the deletion is reported as stalled. Each resumes where the last one stopped.
const TRIES: i32 = 6;
const DEADLINE_SECONDS: i64 = 24 * 3_600;

/// Builds the Job. It mounts the nodes' ConfigMap and runs as their account, which must exist ([`settings()`],
/// [`service_account`]).
pub fn build(cluster: &Cluster) -> Job {
    let group = cluster
        .groups
        .first()
        .expect("a cluster has at least one group of pods");
    let (template, ..) = pod::template(cluster, group, &ObjectInputs::default());
    let spec = template.spec.unwrap_or_default();
    let containers = spec
        .containers
        .into_iter()
        .filter(|container| container.name == names::CONTAINER);
    let containers = containers
        .map(|mut container| {
            container.args = Some(vec!["purge".to_owned(), pod::config_argument()]);
            container.ports = None;
            container.startup_probe = None;
            container.liveness_probe = None;
            container.readiness_probe = None;
            container.lifecycle = None;
            container.resources = None;
            if let Some(mounts) = &mut container.volume_mounts {
                mounts.retain(|mount| !is_certificate(&mount.name));
            }
            container
        })
        .collect();
    let mut volumes = spec.volumes.unwrap_or_default();
    volumes.retain(|volume| !is_certificate(&volume.name));
    volumes.push(Volume {
        name: "data".to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    });
    // The nodes' labels and annotations may be what gives a pod its cloud identity.
    let mut pod = template.metadata.unwrap_or_default();
    let labels = pod.labels.get_or_insert_default();
    labels.insert(names::COMPONENT.to_owned(), names::PURGE.to_owned());
    // A mesh's sidecar never ends, and neither would the Job.
    labels.insert("sidecar.istio.io/inject".to_owned(), "false".to_owned());
    let annotations = pod.annotations.get_or_insert_default();
    annotations.retain(|key, _| !key.starts_with(crds::GROUP));
    annotations.insert("linkerd.io/inject".to_owned(), "disabled".to_owned());
    Job {
        metadata: for_purge(metadata(cluster, names::purge(&cluster.name))),
        spec: Some(JobSpec {
            backoff_limit: Some(TRIES),
            active_deadline_seconds: Some(DEADLINE_SECONDS),
            template: PodTemplateSpec {
                metadata: Some(pod),
                spec: Some(PodSpec {
                    restart_policy: Some("OnFailure".to_owned()),
                    termination_grace_period_seconds: None,
                    containers,
                    volumes: Some(volumes),
                    // Only the choice of machines stays, without the zone: there is no volume to follow.
                    affinity: overlaid_node_affinity(cluster),
                    topology_spread_constraints: None,
                    ..spec
                }),
            },
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

fn overlaid_node_affinity(cluster: &Cluster) -> Option<Affinity> {
    let written = cluster.spec.pod_template.spec.get("affinity")?.get("nodeAffinity")?;
    Some(Affinity {
        node_affinity: serde_json::from_value(written.clone()).ok(),
        ..Affinity::default()
    })
}

/// Marks an object as existing for the purge alone, and removes its owner.
fn for_purge(mut metadata: ObjectMeta) -> ObjectMeta {
    metadata.owner_references = None;
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(names::COMPONENT.to_owned(), names::PURGE.to_owned());
    metadata.annotations.get_or_insert_default().extend(names::unpruned());
    metadata
}

/// Whether a volume holds certificates. The Job omits these: its pod accepts no connections, and their Secrets and
/// ConfigMaps may be deleted before it starts.
fn is_certificate(volume: &str) -> bool {
    [pod::PEER_TLS, pod::ISSUER_CA, client_tls::VOLUME, client_tls::CLIENT_CA].contains(&volume)
}

/// The nodes' ConfigMap without an owner, to recreate it if the garbage collector has deleted it.
pub fn settings(cluster: &Cluster) -> k8s_openapi::api::core::v1::ConfigMap {
    let mut map = config_map::build(cluster, &ObjectInputs::default());
    map.metadata = for_purge(map.metadata);
    map
}

/// The nodes' ServiceAccount without an owner, for the same case; `None` if it is not the operator's.
pub fn service_account(cluster: &Cluster) -> Option<ServiceAccount> {
    let mut account = account::build(cluster)?;
    account.metadata = for_purge(account.metadata);
    Some(account)
}

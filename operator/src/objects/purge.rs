//! The Job that purges the bucket's prefix for `deletionPolicy: DeleteAll`. It runs `vivace purge` with the nodes'
//! image, settings and credentials.
//!
//! The Job has no owner reference: it would be garbage-collected with the resource, which it must outlive for a while.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, PodSpec, PodTemplateSpec, Volume};
use kube::core::ObjectMeta;

use super::{ObjectInputs, client_tls, config_map, metadata, pod};
use crate::cluster::Cluster;
use crate::names;

/// Retries before the deletion is reported as stalled. Each resumes where the last one stopped.
const TRIES: i32 = 6;
const DEADLINE_SECONDS: i64 = 24 * 3_600;

/// Builds the Job. It mounts the nodes' ConfigMap, which must exist ([`settings()`]).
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
    let mut labels = names::labels(&cluster.name);
    labels.insert(names::COMPONENT.to_owned(), names::PURGE.to_owned());
    let mut own = metadata(cluster, names::purge(&cluster.name));
    own.owner_references = None;
    own.labels = Some(labels.clone());
    Job {
        metadata: own,
        spec: Some(JobSpec {
            backoff_limit: Some(TRIES),
            active_deadline_seconds: Some(DEADLINE_SECONDS),
            template: PodTemplateSpec {
                metadata: Some(ObjectMeta {
                    labels: Some(labels),
                    ..ObjectMeta::default()
                }),
                spec: Some(PodSpec {
                    restart_policy: Some("OnFailure".to_owned()),
                    termination_grace_period_seconds: None,
                    containers,
                    volumes: Some(volumes),
                    affinity: None,
                    ..spec
                }),
            },
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

/// Whether a volume holds certificates. The Job omits these: its pod accepts no connections, and their Secrets and
/// ConfigMaps may be deleted before it starts.
fn is_certificate(volume: &str) -> bool {
    [pod::PEER_TLS, pod::ISSUER_CA, client_tls::VOLUME, client_tls::CLIENT_CA].contains(&volume)
}

/// The nodes' ConfigMap without an owner, to recreate it if the garbage collector has deleted it.
pub fn settings(cluster: &Cluster) -> k8s_openapi::api::core::v1::ConfigMap {
    let mut map = config_map::build(cluster, &ObjectInputs::default());
    map.metadata.owner_references = None;
    map
}

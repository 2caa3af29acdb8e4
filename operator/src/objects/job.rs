//! The pod of a Job that runs a command of `vivace` with the nodes' image, settings and credentials.

use k8s_openapi::api::core::v1::{Affinity, EmptyDirVolumeSource, PodSpec, PodTemplateSpec, Volume};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{ObjectInputs, client_tls, pod, pod_parts};
use crate::cluster::Cluster;
use crate::names;

/// The pod has an empty volume in place of a node's.
pub(super) fn template(cluster: &Cluster, component: &str, command: &[&str]) -> PodTemplateSpec {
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
            container.args = Some(
                command
                    .iter()
                    .map(ToString::to_string)
                    .chain([pod::config_argument()])
                    .collect(),
            );
            container.ports = None;
            container.startup_probe = None;
            container.liveness_probe = None;
            container.readiness_probe = None;
            container.lifecycle = None;
            // A quota refuses a pod without requests and limits. The requests are small, so that it fits beside a node.
            let requests = container
                .resources
                .get_or_insert_default()
                .requests
                .get_or_insert_default();
            requests.insert("cpu".to_owned(), Quantity(format!("{}m", cluster.cpu_millis.min(100))));
            requests.insert("memory".to_owned(), Quantity("256Mi".to_owned()));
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
    labels.insert(names::COMPONENT.to_owned(), component.to_owned());
    // A mesh's sidecar never ends, and neither would the Job.
    labels.insert("sidecar.istio.io/inject".to_owned(), "false".to_owned());
    let annotations = pod.annotations.get_or_insert_default();
    annotations.retain(|key, _| !key.starts_with(crds::GROUP));
    annotations.insert("linkerd.io/inject".to_owned(), "disabled".to_owned());
    PodTemplateSpec {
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
    }
}

fn overlaid_node_affinity(cluster: &Cluster) -> Option<Affinity> {
    let written = cluster.spec.pod_template.spec.get("affinity")?.get("nodeAffinity")?;
    Some(Affinity {
        node_affinity: serde_json::from_value(written.clone()).ok(),
        ..Affinity::default()
    })
}

/// Whether a volume holds certificates. The Job omits these: its pod accepts no connections, and their Secrets and
/// ConfigMaps may be deleted before it starts.
fn is_certificate(volume: &str) -> bool {
    [
        pod_parts::PEER_TLS,
        pod::ISSUER_CA,
        client_tls::VOLUME,
        client_tls::CLIENT_CA,
    ]
    .contains(&volume)
}

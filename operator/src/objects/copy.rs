//! The Job that copies a running node's blocks from its volume into a bucket, and the ConfigMap with the Job's settings.
//!
//! The ConfigMap owns the Job, and is replaced whenever an input of the Job changes. So a corrected spec starts a new Job, and
//! pruning the ConfigMap removes it.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaimVolumeSource, PodAffinity, PodAffinityTerm, PodTemplateSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use kube::ResourceExt as _;
use settings::NodeSettings;

use super::grafana::IMMUTABLE;
use super::{add_common_metadata, config_map, config_map_of, job, metadata};
use crate::cluster::Cluster;
use crate::names;

pub(crate) fn name(cluster: &Cluster) -> String {
    format!("{}-{}", cluster.name, names::COPY)
}

/// `has_pod`: the node has a pod, whose machine has the volume.
pub fn settings(cluster: &Cluster, has_pod: bool) -> ConfigMap {
    let mut storage = cluster.settings.storage.clone();
    // The Job has no cache, and must not start again when the volume grows.
    storage.read_cache = None;
    let file = config_map::file(&NodeSettings {
        storage,
        ..NodeSettings::default()
    });
    let inputs = (
        &file,
        template(cluster, has_pod).spec,
        &cluster.spec.storage,
        &cluster.credentials_hash,
    );
    let hash = names::hash(serde_json::to_string(&inputs).expect("a pod is plain data"));
    let mut map = config_map_of(metadata(cluster, name(cluster)), [(config_map::FILE, file)]);
    map.annotations_mut().insert(IMMUTABLE.to_owned(), hash);
    map
}

/// The Job of the ConfigMap with this uid. It never gives up, so that a bucket that is created later is found.
pub fn build(cluster: &Cluster, has_pod: bool, settings_uid: &str) -> Job {
    let mut metadata = metadata(
        cluster,
        format!("{}-{}", name(cluster), &names::hash(settings_uid)[..8]),
    );
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "ConfigMap".to_owned(),
        name: name(cluster),
        uid: settings_uid.to_owned(),
        ..OwnerReference::default()
    }]);
    add_common_metadata(&mut metadata, cluster);
    Job {
        metadata,
        spec: Some(JobSpec {
            backoff_limit: Some(i32::MAX),
            template: template(cluster, has_pod),
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

/// The pod of the only node. Its group may have left the spec since the move began.
fn node(cluster: &Cluster) -> String {
    match cluster.groups.iter().find(|group| group.is_removed) {
        Some(group) => names::pod(&cluster.name, &group.name, 0),
        None => names::founder(&cluster.name, &cluster.spec.topology.zones),
    }
}

fn template(cluster: &Cluster, has_pod: bool) -> PodTemplateSpec {
    // No second pod can mount such a volume, so the node copies everything when it restarts.
    let is_exclusive = cluster.spec.persistence.access_modes == ["ReadWriteOncePod"];
    let command = &["copy-blocks", "--dry-run"][..1 + usize::from(is_exclusive)];
    let mut template = job::template(cluster, names::COPY, command);
    let spec = template.spec.get_or_insert_default();
    for volume in spec.volumes.iter_mut().flatten() {
        match (volume.name.as_str(), &mut volume.config_map) {
            ("config", Some(map)) => map.name = name(cluster),
            ("data", _) if !is_exclusive => {
                volume.empty_dir = None;
                volume.persistent_volume_claim = Some(PersistentVolumeClaimVolumeSource {
                    claim_name: names::claim(&node(cluster)),
                    read_only: None,
                });
            }
            _ => {}
        }
    }
    let mounts = spec
        .containers
        .iter_mut()
        .flat_map(|container| container.volume_mounts.iter_mut().flatten());
    mounts.for_each(|mount| mount.read_only = Some(true));
    if has_pod && !is_exclusive {
        let beside_the_node = PodAffinityTerm {
            label_selector: Some(LabelSelector {
                match_labels: Some(names::selector(&cluster.name)),
                match_expressions: None,
            }),
            topology_key: "kubernetes.io/hostname".to_owned(),
            ..PodAffinityTerm::default()
        };
        spec.affinity.get_or_insert_default().pod_affinity = Some(PodAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![beside_the_node]),
            preferred_during_scheduling_ignored_during_execution: None,
        });
    }
    template
}

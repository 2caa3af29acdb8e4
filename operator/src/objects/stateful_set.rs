//! One StatefulSet per group. Its update strategy is OnDelete, because the operator decides which pod restarts when.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::ObjectMeta;

use super::overlay::IgnoredPaths;
use super::{ObjectInputs, metadata, missing_entries, pod};
use crate::cluster::{Cluster, Group};
use crate::names;

/// The parts of a claim template that the spec decides, other than its size.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClaimTemplate {
    pub class: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

impl ClaimTemplate {
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            class: cluster.spec.persistence.storage_class_name.clone(),
            labels: cluster.spec.common_metadata.labels.clone(),
            annotations: cluster.spec.common_metadata.annotations.clone(),
        }
    }

    /// Further labels and annotations do not count, because an admission webhook may add them to every new StatefulSet.
    pub(crate) fn is_current(&self, cluster: &Cluster) -> bool {
        let wanted = Self::of(cluster);
        self.class == wanted.class
            && missing_entries(&wanted.labels, Some(&self.labels)).is_empty()
            && missing_entries(&wanted.annotations, Some(&self.annotations)).is_empty()
    }
}

/// The StatefulSet of a group, the hash of its pod template, and the ignored parts of the overlay.
pub(super) fn build(
    cluster: &Cluster,
    group: &Group,
    pods: u32,
    given: &ObjectInputs,
) -> (StatefulSet, String, IgnoredPaths) {
    let name = names::set(&cluster.name, &group.name);
    let (template, hash, ignored) = pod::template(cluster, group, given);
    let mut selector = names::selector(&cluster.name);
    selector.insert(names::ZONE.to_owned(), group.name.clone());
    let mut labels = names::labels(&cluster.name);
    labels.insert(names::COMPONENT.to_owned(), names::STORAGE.to_owned());
    labels.insert(names::ZONE.to_owned(), group.name.clone());
    let mut metadata = metadata(cluster, &name);
    metadata.labels = Some(labels.clone());
    let keep = "Retain".to_owned();
    let set = StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            service_name: Some(names::peers(&cluster.name)),
            replicas: Some(i32::try_from(pods).unwrap_or(i32::MAX)),
            // With `OrderedReady`, a broken first pod would block the creation of the pods that it needs to recover.
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: Some(keep.clone()),
                when_scaled: Some(keep),
            }),
            selector: LabelSelector {
                match_labels: Some(selector),
                match_expressions: None,
            },
            template,
            volume_claim_templates: Some(vec![claim(cluster, given, &name, labels)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    };
    (set, hash, ignored)
}

fn claim(
    cluster: &Cluster,
    given: &ObjectInputs,
    set: &str,
    labels: BTreeMap<String, String>,
) -> PersistentVolumeClaim {
    let persistence = &cluster.spec.persistence;
    // The API server refuses any change of a claim template: the existing one stays until the set is recreated.
    let existing = given.claim_templates.get(set).cloned();
    let mut template = existing.unwrap_or_else(|| ClaimTemplate::of(cluster));
    template.labels.extend(labels);
    let size = given.templates.get(set).unwrap_or(&cluster.volume).clone();
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some("data".to_owned()),
            labels: Some(template.labels),
            annotations: Some(template.annotations).filter(|annotations| !annotations.is_empty()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(persistence.access_modes.clone()),
            storage_class_name: template.class,
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_owned(), size)].into()),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}

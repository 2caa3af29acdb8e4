//! Decides whether a storage class gives a pod a volume where that pod can run.
//!
//! **Always holds:** a doubt counts against the class, because the pod's present volume is deleted before the next one is made.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, TopologySelectorTerm};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use super::placement::{admitted, selecting, would_take, zone_of};
use super::scheduler;
use super::state::ObservedCluster;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::pod_spec;
use crate::quantity::units;
use crate::refusal::tolerate;

/// The provisioner of a class whose volumes an administrator creates.
const STATIC: &str = "kubernetes.io/no-provisioner";

/// The class of `spec.persistence.storageClassName`.
pub(super) enum NewClass {
    /// Every claim has it, or the spec names none.
    Applied,
    Missing,
    Found(Box<StorageClass>),
}

impl NewClass {
    pub(super) async fn read(
        client: &Client,
        cluster: &Cluster,
        observed: &ObservedCluster,
    ) -> Result<Self, kube::Error> {
        let wanted = &cluster.spec.persistence.storage_class_name;
        let mut used = observed.claims.values().filter(|claim| claim.retired.is_none());
        let Some(name) = wanted.as_ref().filter(|_| used.any(|claim| claim.class != *wanted)) else {
            return Ok(Self::Applied);
        };
        // A class that cannot be read is not known to exist.
        let class = tolerate(&[403], Api::<StorageClass>::all(client.clone()).get_opt(name).await)?;
        Ok(class
            .flatten()
            .map_or(Self::Missing, |class| Self::Found(Box::new(class))))
    }

    /// Why a volume might not bind, by pod. `machines` has the machine of each pod, and `zones` counts those of all machines.
    pub(super) async fn unbindable(
        &self,
        client: &Client,
        cluster: &Cluster,
        observed: &ObservedCluster,
        machines: &BTreeMap<String, Node>,
        zones: usize,
    ) -> Result<BTreeMap<String, String>, kube::Error> {
        let mut causes = BTreeMap::new();
        let Self::Found(class) = self else { return Ok(causes) };
        let spares = spare_volumes(client, class, cluster.volume_bytes).await?;
        let serves = |machine: &Node| match class.provisioner.as_str() {
            STATIC => spares.iter().any(|volume| can_mount(machine, volume)),
            _ => is_allowed(class, machine),
        };
        let zone_key = &cluster.spec.topology.zone_key;
        for group in &cluster.groups {
            let desired = pod_spec(cluster, group);
            let others = Api::<Node>::all(client.clone()).list(&selecting(&desired)).await;
            let others = tolerate(&[403], others)?.map(|list| list.items).unwrap_or_default();
            for (pod, machine) in machines {
                if names::ordinal(&cluster.name, &group.name, pod).is_none() {
                    continue;
                }
                let (next, zone) = (admitted(&desired, &observed.pods[pod]), zone_of(machine, zone_key));
                let own = scheduler::refusal(machine, &next).is_none().then_some(machine);
                // A pod that could stay must not leave its zone, or the copies would gather in the zones of the class.
                let free = others.iter().filter(|other| {
                    would_take(other, &next, cluster, observed) && (own.is_none() || zone_of(other, zone_key) == zone)
                });
                let takers = Vec::from_iter(own.into_iter().chain(free));
                let cause = if zones > 1 && !waits_for_pod(class) && !is_confined_to(class, zone_key, zone) {
                    "it binds volumes without regard to their pods' zones. Use a class with volumeBindingMode \
                     WaitForFirstConsumer"
                        .to_owned()
                } else if takers.is_empty() || takers.into_iter().any(serves) {
                    continue;
                } else if class.provisioner == STATIC {
                    let (size, machine) = (&cluster.volume.0, machine.name_any());
                    format!("it has no free PersistentVolume of {size} for {pod} on {machine}. Create one")
                } else {
                    let machine = machine.name_any();
                    format!("its allowedTopologies leave out {machine}, where {pod} runs. Use another class")
                };
                causes.insert(pod.clone(), cause);
            }
        }
        Ok(causes)
    }
}

/// Whether the class creates a volume for a pod that is scheduled on this machine.
pub(super) fn provisions(class: &StorageClass, machine: &Node) -> bool {
    class.provisioner != STATIC && waits_for_pod(class) && is_allowed(class, machine)
}

fn waits_for_pod(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

fn topologies(class: &StorageClass) -> &[TopologySelectorTerm] {
    class.allowed_topologies.as_deref().unwrap_or_default()
}

fn is_allowed(class: &StorageClass, machine: &Node) -> bool {
    let matches = |term: &TopologySelectorTerm| {
        let mut wanted = term.match_label_expressions.iter().flatten();
        wanted.all(|wanted| {
            machine
                .labels()
                .get(&wanted.key)
                .is_some_and(|value| wanted.values.contains(value))
        })
    };
    topologies(class).is_empty() || topologies(class).iter().any(matches)
}

/// Whether every volume of the class lies in this zone.
fn is_confined_to(class: &StorageClass, zone_key: &str, zone: Option<&String>) -> bool {
    let is_of_zone = |term: &TopologySelectorTerm| {
        let mut wanted = term.match_label_expressions.iter().flatten();
        wanted.any(|wanted| wanted.key == zone_key && wanted.values.iter().eq(zone))
    };
    !topologies(class).is_empty() && topologies(class).iter().all(is_of_zone)
}

/// The unclaimed volumes of a static class that are large enough.
async fn spare_volumes(
    client: &Client,
    class: &StorageClass,
    bytes: u64,
) -> Result<Vec<PersistentVolume>, kube::Error> {
    if class.provisioner != STATIC {
        return Ok(Vec::new());
    }
    let all = Api::<PersistentVolume>::all(client.clone())
        .list(&ListParams::default())
        .await;
    let mut volumes = tolerate(&[403], all)?.map(|list| list.items).unwrap_or_default();
    volumes.retain(|volume| {
        volume.spec.as_ref().is_some_and(|spec| {
            let capacity = spec.capacity.as_ref().and_then(|all| units(all.get("storage")?));
            spec.storage_class_name == class.metadata.name && spec.claim_ref.is_none() && capacity >= Some(bytes)
        })
    });
    Ok(volumes)
}

fn can_mount(machine: &Node, volume: &PersistentVolume) -> bool {
    let affinity = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    scheduler::is_selected(machine, affinity)
}

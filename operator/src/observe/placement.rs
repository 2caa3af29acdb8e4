//! Reads the machines and volumes of a cluster's pods: their zones, and whether a pod could return after a restart.
//!
//! One request lists the machines. A volume is read once in the life of its pod, and again only while the pod's machine would
//! not take it back. **Always holds:** whatever cannot be read has no zone, and is no obstacle.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::placement::HostAntiAffinity;
use k8s_openapi::api::core::v1::{Node, PodSpec};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use super::machines::Reach;
use super::scheduler;
use super::state::{ObservedCluster, ObservedPod};
use super::storage_class::NewClass;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::pod_spec;
use crate::refusal::tolerate;

/// The most machines that one request lists.
pub(super) const MACHINES_MAX: u32 = 500;

/// Where the pods run, and where they could.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// The zone of each pod's machine, if that has one.
    pub zones: BTreeMap<String, String>,
    /// The number of zones that have a machine, counted up to two.
    pub machine_zones: usize,
    /// The pods that could not be scheduled again with their volumes.
    pub obstacles: BTreeMap<String, Obstacle>,
    /// Whether its volume is local, for each pod that lacks [`names::VOLUME_SCOPE`].
    pub local_volumes: BTreeMap<String, bool>,
    /// Claims have another class than the spec's, and that one does not exist.
    pub lacks_storage_class: bool,
    /// Why a volume of the spec's class might not bind where it is needed, for pods whose claim has another class.
    pub unbindable: BTreeMap<String, String>,
    /// While the spec hibernates: the machines with a local volume that Karpenter deletes once they are empty.
    pub disposable_machines: BTreeSet<String>,
}

/// Why a pod could not be scheduled again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// A sentence about the pod's machine.
    pub cause: String,
    /// Another machine would take the pod with a new volume.
    pub has_other_machine: bool,
}

pub(super) async fn read(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
) -> Result<Placement, kube::Error> {
    let machines = tolerate(&[403], machines_of_pods(client, observed).await)?.unwrap_or_default();
    let zone_key = &cluster.spec.topology.zone_key;
    let zones = machines
        .iter()
        .filter_map(|(pod, machine)| Some((pod.clone(), zone_of(machine, zone_key)?.clone())));
    let zones: BTreeMap<String, String> = zones.collect();
    // A key that no label can have makes the request invalid.
    let machine_zones = tolerate(&[400, 403], count_zones(client, zone_key, &zones).await)?;
    let machine_zones = machine_zones.unwrap_or_default();
    let class = NewClass::read(client, cluster, observed).await?;
    Ok(Placement {
        machine_zones,
        zones,
        obstacles: obstacles(client, cluster, observed, &machines).await?,
        local_volumes: local_volumes(client, observed).await?,
        lacks_storage_class: matches!(class, NewClass::Missing),
        unbindable: class
            .unbindable(client, cluster, observed, &machines, machine_zones)
            .await?,
        disposable_machines: disposable_machines(client, cluster, observed, &machines).await?,
    })
}

pub(super) fn zone_of<'a>(machine: &'a Node, zone_key: &str) -> Option<&'a String> {
    machine.labels().get(zone_key).filter(|zone| !zone.is_empty())
}

/// The machine of each pod that has one.
async fn machines_of_pods(client: &Client, observed: &ObservedCluster) -> Result<BTreeMap<String, Node>, kube::Error> {
    let api = Api::<Node>::all(client.clone());
    let wanted: BTreeSet<&str> = observed
        .pods
        .values()
        .filter_map(|pod| pod.machine.as_deref())
        .collect();
    // The operator may only list machines, and a field selector takes one name. Most have theirs as a label too.
    let labels = Vec::from_iter(wanted.iter().copied().filter(|name| names::label(name) == *name));
    let mut found = Vec::new();
    if !labels.is_empty() {
        let selector = format!("{} in ({})", names::HOSTNAME, labels.join(","));
        found.extend(api.list(&ListParams::default().labels(&selector).match_any()).await?);
    }
    for name in wanted {
        if found.iter().all(|machine| machine.name_any() != name) {
            let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
            found.extend(api.list(&by_name.match_any()).await?);
        }
    }
    let machines = observed.pods.iter().filter_map(|(name, pod)| {
        let machine = found.iter().find(|machine| machine.metadata.name == pod.machine)?;
        Some((name.clone(), machine.clone()))
    });
    Ok(machines.collect())
}

/// Counts up to two zones, beginning with those of the pods.
async fn count_zones(client: &Client, key: &str, of_pods: &BTreeMap<String, String>) -> Result<usize, kube::Error> {
    let mut zones: BTreeSet<String> = of_pods.values().cloned().collect();
    while zones.len() < 2 {
        let others = String::from_iter(zones.iter().map(|zone| format!(",{key}!={zone}")));
        let params = ListParams::default().labels(&format!("{key}{others}")).limit(1);
        let machines = Api::<Node>::all(client.clone()).list(&params).await?;
        let zone = machines.iter().find_map(|machine| zone_of(machine, key));
        if !zone.is_some_and(|zone| zones.insert(zone.clone())) {
            break;
        }
    }
    Ok(zones.len().min(2))
}

async fn reach_of(client: &Client, observed: &ObservedCluster, pod: &str) -> Result<Option<Reach>, kube::Error> {
    match observed
        .claims
        .get(&names::claim(pod))
        .and_then(|claim| claim.volume.as_ref())
    {
        Some(volume) => Reach::read(client, volume).await,
        None => Ok(None),
    }
}

async fn obstacles(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
    machines: &BTreeMap<String, Node>,
) -> Result<BTreeMap<String, Obstacle>, kube::Error> {
    let mut obstacles = BTreeMap::new();
    let mut listed = None;
    for group in &cluster.groups {
        let desired = pod_spec(cluster, group);
        for (pod, machine) in machines {
            if names::ordinal(&cluster.name, &group.name, pod).is_none() {
                continue;
            }
            let next = admitted(&desired, &observed.pods[pod]);
            let Some(refusal) = scheduler::refusal(machine, &next) else {
                continue;
            };
            let Some(reach) = reach_of(client, observed, pod).await? else {
                continue;
            };
            // An autoscaler may add a machine for a new selector or size. A cordoned machine is about to lose its pod anyway.
            if !reach.is_local() && !scheduler::is_cordoned(machine) {
                continue;
            }
            if listed.is_none() {
                listed = Some(Api::<Node>::all(client.clone()).list(&selecting(&next)).await?.items);
            }
            let others = listed.as_deref().unwrap_or_default();
            let takers = Vec::from_iter(
                others
                    .iter()
                    .filter(|other| would_take(other, &next, cluster, observed)),
            );
            let may_be_more = others.len() >= MACHINES_MAX as usize && !reach.is_local();
            if !may_be_more && !takers.iter().any(|other| reach.includes(other)) {
                let obstacle = Obstacle {
                    cause: format!("its machine {} {refusal}", machine.name_any()),
                    has_other_machine: !takers.is_empty(),
                };
                obstacles.insert(pod.clone(), obstacle);
            }
        }
    }
    Ok(obstacles)
}

/// The successor of a pod. Admission may add tolerations that no template shows.
pub(super) fn admitted(desired: &PodSpec, pod: &ObservedPod) -> PodSpec {
    let mut next = desired.clone();
    next.tolerations
        .get_or_insert_default()
        .extend(pod.tolerations.iter().cloned());
    next
}

/// Lists the machines of a pod's node selector, or all if no label could match it.
pub(super) fn selecting(pod: &PodSpec) -> ListParams {
    let is_plain = |text: &str| text.split('/').all(|part| names::label(part) == part);
    let labels = pod.node_selector.iter().flatten();
    let labels = labels.filter(|(key, value)| is_plain(key) && names::label(value) == **value);
    let labels = Vec::from_iter(labels.map(|(key, value)| format!("{key}={value}")));
    ListParams::default().labels(&labels.join(",")).limit(MACHINES_MAX)
}

pub(super) fn would_take(machine: &Node, pod: &PodSpec, cluster: &Cluster, observed: &ObservedCluster) -> bool {
    let may_share = cluster.spec.topology.host_anti_affinity != HostAntiAffinity::Required;
    let is_free = observed.pods.values().all(|pod| pod.machine != machine.metadata.name);
    (may_share || is_free) && scheduler::refusal(machine, pod).is_none()
}

async fn local_volumes(client: &Client, observed: &ObservedCluster) -> Result<BTreeMap<String, bool>, kube::Error> {
    let mut local = BTreeMap::new();
    for (name, pod) in &observed.pods {
        let is_due = pod.machine.is_some() && !pod.is_terminating && !pod.has_volume_scope;
        if is_due && let Some(reach) = reach_of(client, observed, name).await? {
            local.insert(name.clone(), reach.is_local());
        }
    }
    Ok(local)
}

async fn disposable_machines(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
    machines: &BTreeMap<String, Node>,
) -> Result<BTreeSet<String>, kube::Error> {
    let mut disposable = BTreeSet::new();
    for (pod, machine) in machines.iter().filter(|_| cluster.spec.hibernated) {
        let is_protected = machine
            .annotations()
            .get(names::DO_NOT_DISRUPT)
            .is_some_and(|value| value == "true");
        if machine.labels().contains_key(names::NODE_POOL)
            && !is_protected
            && reach_of(client, observed, pod)
                .await?
                .is_some_and(|reach| reach.is_local())
        {
            disposable.insert(machine.name_any());
        }
    }
    Ok(disposable)
}

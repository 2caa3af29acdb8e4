//! Finds a free machine for a node that should move: its volume is on a drained machine, it shares a machine, or its zone holds
//! a majority. The result estimates the scheduler's choice, which prefers free machines and the emptiest zone.
//!
//! Nothing is read while no node should move. Whatever cannot be read is no room.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use crds::cluster::placement::HostAntiAffinity;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use super::machines::Reach;
use super::placement::{MACHINES_MAX, selecting, zone_of};
use super::scheduler;
use super::state::ObservedCluster;
use super::storage_class::provisions;
use super::zones::{self, Layout};
use crate::cluster::Cluster;
use crate::names;
use crate::refusal::tolerate;

/// A new machine's daemons, such as its storage driver, get this time to start.
const READY_MIN: Duration = Duration::from_secs(30);
/// The machines whose pods are listed.
const CANDIDATES_MAX: usize = 8;
/// With fewer zones, one of them holds a majority wherever the nodes run.
const ZONES_MIN: usize = 3;

/// A machine without a node of the cluster, on which a pod fits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Room {
    pub pod: String,
    pub machine: String,
    /// The machine can mount the pod's volume. Otherwise its storage class can provision another there.
    pub keeps_volume: bool,
    /// False if the move would bring a zone closer to a majority, and no other machine has room.
    pub keeps_spread: bool,
}

/// Why a node should move, from the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The pod has a volume, and no machine.
    Pending,
    SharedMachine,
    ZoneMajority,
}

/// A machine to which the pod could move.
struct Candidate<'a> {
    machine: &'a Node,
    keeps_volume: bool,
    /// [`Layout::excess`] after the move.
    excess: usize,
}

pub(super) async fn find(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
) -> Result<Option<Room>, kube::Error> {
    let Some((pod, cause)) = misplaced(cluster, observed) else {
        return Ok(None);
    };
    Ok(tolerate(&[403, 404], for_pod(client, cluster, observed, pod, cause).await)?.flatten())
}

fn misplaced<'a>(cluster: &Cluster, observed: &'a ObservedCluster) -> Option<(&'a str, Cause)> {
    let has_volume = |pod: &str| {
        let claim = observed.claims.get(&names::claim(pod));
        claim.is_some_and(|claim| claim.has_volume)
    };
    let mut pods = observed.pods.iter();
    if let Some((name, _)) = pods.find(|(name, pod)| pod.machine.is_none() && has_volume(name)) {
        return Some((name, Cause::Pending));
    }
    if cluster.spec.topology.host_anti_affinity != HostAntiAffinity::Disabled
        && let Some((_, pods)) = observed.shared_machine(cluster)
    {
        return Some((pods.last()?, Cause::SharedMachine));
    }
    let has_other_zone = observed.external_state.placement.machine_zones > 1;
    let layout = Layout::of(cluster, observed).filter(|layout| layout.excess() > 0 && has_other_zone)?;
    let (_, pods) = layout.fullest();
    Some((pods.last()?, Cause::ZoneMajority))
}

async fn for_pod(
    client: &Client,
    cluster: &Cluster,
    observed: &ObservedCluster,
    name: &str,
    cause: Cause,
) -> Result<Option<Room>, kube::Error> {
    let pods = Api::<Pod>::namespaced(client.clone(), &cluster.namespace);
    let pod = pods.get(name).await?.spec.unwrap_or_default();
    let mut free = Api::<Node>::all(client.clone()).list(&selecting(&pod)).await?.items;
    free.retain(|machine| is_free(machine, observed) && scheduler::welcomes(machine, &pod));
    let Some(claim) = observed.claims.get(&names::claim(name)).filter(|_| !free.is_empty()) else {
        return Ok(None);
    };
    let Some(volume) = &claim.volume else { return Ok(None) };
    let Some(reach) = Reach::read(client, volume).await? else {
        return Ok(None);
    };
    let zone_key = &cluster.spec.topology.zone_key;
    let mut hosts = Vec::new();
    if cause == Cause::Pending {
        hosts = reach.machines(client, MACHINES_MAX).await?;
        if hosts.is_empty() || !hosts.iter().all(scheduler::is_cordoned) {
            return Ok(None);
        }
    }
    let mut zones = zones::of_pods(observed);
    zones.extend(
        hosts
            .iter()
            .find_map(|host| Some((name, zone_of(host, zone_key)?.as_str()))),
    );
    let excess_now = Layout::new(cluster, observed, &zones).map(|layout| layout.excess());
    let excess_on = |machine: &Node| {
        let mut moved = zones.clone();
        moved.remove(name);
        moved.extend(zone_of(machine, zone_key).map(|zone| (name, zone.as_str())));
        Layout::new(cluster, observed, &moved).map_or(usize::MAX, |layout| layout.excess())
    };
    let class = match cluster
        .spec
        .persistence
        .storage_class_name
        .as_ref()
        .or(claim.class.as_ref())
    {
        Some(class) => Api::<StorageClass>::all(client.clone()).get_opt(class).await?,
        None => None,
    };
    let mut candidates = Vec::from_iter(free.iter().map(|machine| Candidate {
        machine,
        keeps_volume: reach.includes(machine),
        excess: excess_on(machine),
    }));
    candidates.retain(|one| one.keeps_volume || class.as_ref().is_some_and(|class| provisions(class, one.machine)));
    if cause == Cause::ZoneMajority {
        let free_zones = candidates.iter().filter_map(|one| zone_of(one.machine, zone_key));
        let all: BTreeSet<&str> = free_zones.map(String::as_str).chain(zones.values().copied()).collect();
        let can_be_spread = all.len() >= ZONES_MIN;
        candidates.retain(|one| can_be_spread && Some(one.excess) < excess_now);
    }
    // The newest machines are the most likely to have room.
    candidates.sort_by_key(|one| (one.excess, !one.keeps_volume, Reverse(one.machine.creation_timestamp())));
    for candidate in candidates.iter().take(CANDIDATES_MAX) {
        if has_capacity(client, candidate.machine, &pod).await? {
            return Ok(Some(Room {
                pod: name.to_owned(),
                machine: candidate.machine.name_any(),
                keeps_volume: candidate.keeps_volume,
                keeps_spread: excess_now.is_none_or(|now| candidate.excess <= now),
            }));
        }
    }
    Ok(None)
}

async fn has_capacity(client: &Client, machine: &Node, pod: &PodSpec) -> Result<bool, kube::Error> {
    let running = format!(
        "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
        machine.name_any()
    );
    let others = Api::<Pod>::all(client.clone())
        .list(&ListParams::default().fields(&running).match_any())
        .await?;
    let pods = Vec::from_iter(others.iter().flat_map(|other| &other.spec).chain([pod]));
    Ok(scheduler::shortage(machine, &pods).is_none())
}

/// Whether a machine is ready and runs no node of the cluster.
fn is_free(machine: &Node, observed: &ObservedCluster) -> bool {
    let mut conditions = machine
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready" && condition.status == "True");
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    since.is_some_and(|since| observed.since(since.0) >= READY_MIN)
        && observed.pods.values().all(|pod| pod.machine != machine.metadata.name)
}

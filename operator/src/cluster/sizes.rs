//! The defaults of each size preset, and the node counts, resources and volume size that follow from them and the spec.

use std::collections::BTreeMap;

use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::placement::{ClusterSize, Resources};
use crds::cluster::security::TlsMode;
use crds::cluster::storage::StorageType;
use crds::{Size, TracingCluster, TracingClusterSpec};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;

use crate::names;
use crate::quantity::millis;

/// The defaults of one size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) replicas: u32,
    pub(crate) replication_factor: u32,
    pub(crate) voters: u32,
    pub(crate) cpu: &'static str,
    pub(crate) memory: &'static str,
    pub(crate) memory_limit: &'static str,
    pub(crate) volume: &'static str,
}

#[rustfmt::skip]
pub(crate) fn of(size: ClusterSize) -> Sizes {
    match size {
        ClusterSize::Demo   => Sizes { replicas: 1,  replication_factor: 1, voters: 1, cpu: "250m", memory: "512Mi", memory_limit: "1Gi", volume: "10Gi" },
        ClusterSize::Small  => Sizes { replicas: 3,  replication_factor: 3, voters: 3, cpu: "1",    memory: "2Gi",   memory_limit: "2Gi", volume: "20Gi" },
        ClusterSize::Medium => Sizes { replicas: 6,  replication_factor: 3, voters: 3, cpu: "2",    memory: "4Gi",   memory_limit: "4Gi", volume: "50Gi" },
        ClusterSize::Large  => Sizes { replicas: 12, replication_factor: 3, voters: 5, cpu: "4",    memory: "8Gi",   memory_limit: "8Gi", volume: "100Gi" },
    }
}

/// The shard count of a cluster that has a fixed one: about two per CPU of the preset's replicas.
pub(crate) fn fixed_shards(size: ClusterSize) -> u32 {
    match size {
        ClusterSize::Demo => 2,
        ClusterSize::Small => 8,
        ClusterSize::Medium => 32,
        ClusterSize::Large => 128,
    }
}

/// The spec's resources, defaulting to the preset's CPU and memory. A memory request without a limit also becomes the
/// limit: a node derives its budgets from the limit, and Kubernetes rejects a limit below the request.
pub(crate) fn resources(written: &Resources, sizes: &Sizes) -> ResourceRequirements {
    let quantity = |text: &str| Quantity(text.to_owned());
    let mut requests: BTreeMap<String, Quantity> = written.requests.clone();
    let mut limits: BTreeMap<String, Quantity> = written.limits.clone();
    let requested = requests.get("memory").cloned();
    limits
        .entry("memory".to_owned())
        .or_insert_with(|| requested.unwrap_or_else(|| quantity(sizes.memory_limit)));
    for (name, usual) in [("cpu", quantity(sizes.cpu)), ("memory", quantity(sizes.memory))] {
        // A limit below the size's request also lowers the request.
        let lower_limit = limits
            .get(name)
            .filter(|limit| millis(limit).is_some_and(|limit| Some(limit) < millis(&usual)));
        requests
            .entry(name.to_owned())
            .or_insert(lower_limit.cloned().unwrap_or(usual));
    }
    ResourceRequirements {
        requests: Some(requests),
        limits: Some(limits),
        claims: None,
    }
}

/// The spec's volume size, defaulting to the preset's.
pub(crate) fn volume(spec: &TracingClusterSpec) -> Size {
    let written = spec.persistence.size.clone();
    written.unwrap_or_else(|| Size::new(of(spec.size).volume))
}

/// The desired numbers of nodes, copies and voters, before they are checked against each other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeCounts {
    pub(crate) replicas: u32,
    pub(crate) replication_factor: u32,
    pub(crate) voters: u32,
    /// A standalone node. A cluster that still has more pods stays clustered.
    pub(crate) is_single: bool,
}

impl NodeCounts {
    pub(crate) fn of(resource: &TracingCluster) -> Self {
        let (spec, status) = (&resource.spec, resource.status.as_ref());
        let sizes = of(spec.size);
        let recommended = status
            .and_then(|status| u32::try_from(status.autoscaling.as_ref()?.desired_replicas).ok())
            .filter(|desired| *desired > 0);
        let pods = pods(resource);
        let replicas = replicas(spec, recommended.unwrap_or(pods), sizes.replicas);
        let count = |number: i32| u32::try_from(number).unwrap_or(1);
        let replication_factor = spec.replication_factor.map_or(sizes.replication_factor, count);
        // An even number of voters tolerates no more failures than one voter less.
        let odd_replicas = replicas - u32::from(replicas.is_multiple_of(2));
        // A demo cluster that keeps three copies has three voters too.
        let usual_voters = sizes.voters.max(replication_factor.min(3));
        let voters = spec.raft.voters.map_or(usual_voters.min(odd_replicas), count);
        // A standalone node could grow only by a restart, at the moment when it is overloaded.
        let scaling = &spec.autoscaling;
        let may_grow =
            scaling.mode == AutoscalingMode::Operator && scaling.max_replicas > 1 && spec.tls.mode != TlsMode::Disabled;
        // Only a member of a ring can hand its shards to a successor. Scanners dial the peer port, which a standalone node lacks.
        let has_company = pods > 1 || may_grow || spec.scanners.is_some() || is_leaving_a_group(resource);
        Self {
            replicas,
            replication_factor,
            voters,
            is_single: replicas == 1 && replication_factor == 1 && voters == 1 && !has_company,
        }
    }
}

/// The pods that the status records; 0 for a new cluster.
fn pods(resource: &TracingCluster) -> u32 {
    let groups = resource.status.iter().flat_map(|status| &status.groups);
    groups.filter_map(|group| u32::try_from(group.pods).ok()).sum()
}

/// Whether a group that has left the spec still has pods. Blocks on a volume cannot follow to another group.
fn is_leaving_a_group(resource: &TracingCluster) -> bool {
    let kept = names::groups(&resource.name_any(), &resource.spec.topology.zones);
    let mut saved = resource.status.iter().flat_map(|status| &status.groups);
    resource.spec.storage.r#type != StorageType::Filesystem
        && saved.any(|group| group.pods > 0 && !kept.contains(&group.name))
}

/// The desired node count, at least 1. An autoscaler starts from `current`: its last recommendation, or the pods.
fn replicas(spec: &TracingClusterSpec, current: u32, by_size: u32) -> u32 {
    let at_least = |number: i32| u32::try_from(number).unwrap_or(1).max(1);
    let scaling = &spec.autoscaling;
    let (least, most) = (at_least(scaling.min_replicas), at_least(scaling.max_replicas));
    let current = current.clamp(least, most.max(least));
    match scaling.mode {
        AutoscalingMode::Disabled => spec.replicas.map_or(by_size, at_least),
        AutoscalingMode::External => spec.replicas.map_or(current, at_least),
        AutoscalingMode::Operator => current,
    }
}

//! The scheduling of node pods: zone, CPU architecture, and spreading over zones and machines.

use crds::cluster::placement::{HostAntiAffinity, PodTemplate};
use k8s_openapi::api::core::v1::{
    Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, PodAntiAffinity,
    PodSpec, PodTemplateSpec, TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::cluster::{Cluster, Group};
use crate::names;

const ARCHITECTURE: &str = "kubernetes.io/arch";
/// GKE Autopilot refuses pod anti-affinity below this CPU request.
const ANTI_AFFINITY_CPU_MILLIS_MIN: u64 = 500;

/// Keeps a pod on machines that can run the image. The architecture is left to an overlay that names one.
pub(super) fn require_platform(spec: &mut PodSpec, cluster: &Cluster, overlay: &PodTemplate) {
    let is_overlaid = overlay
        .spec
        .get("affinity")
        .is_some_and(|own| own.to_string().contains(ARCHITECTURE));
    // A selector and not an affinity, whose terms would be alternatives to those of the overlay.
    let mut selector = vec![("kubernetes.io/os", "linux")];
    selector.extend(
        cluster
            .architecture
            .as_deref()
            .filter(|_| !is_overlaid)
            .map(|name| (ARCHITECTURE, name)),
    );
    let own = spec.node_selector.get_or_insert_default();
    for (key, value) in selector {
        own.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
}

/// Keeps nodes on machines that can run the image, and spreads small ones without anti-affinity. Either is left to the
/// overlay if that has its own.
pub(super) fn place(mut template: PodTemplateSpec, cluster: &Cluster) -> PodTemplateSpec {
    let (spec, overlay) = (template.spec.get_or_insert_default(), &cluster.spec.pod_template.spec);
    require_platform(spec, cluster, &cluster.spec.pod_template);
    let is_preferred = cluster.spec.topology.host_anti_affinity == HostAntiAffinity::Preferred;
    if is_preferred && cluster.cpu_millis < ANTI_AFFINITY_CPU_MILLIS_MIN {
        let node_affinity = spec.affinity.take().and_then(|affinity| affinity.node_affinity);
        spec.affinity = node_affinity.map(|zone| Affinity {
            node_affinity: Some(zone),
            ..Affinity::default()
        });
        spec.topology_spread_constraints = (!overlay.contains_key("topologySpreadConstraints"))
            .then(|| vec![preferred_spread(cluster, names::HOSTNAME)]);
    }
    template
}

/// Has the scheduler prefer the zone with the fewest nodes, unless the overlay has a constraint for zones.
///
/// A hard constraint would keep a pod from its volume wherever the volumes are spread unevenly. Call this only if machines
/// have zones: the scheduler ignores all preferred constraints for a machine that lacks the label of one.
pub(super) fn spread_over_zones(template: &mut PodTemplateSpec, cluster: &Cluster) {
    let key = &cluster.spec.topology.zone_key;
    let spec = template.spec.get_or_insert_default();
    let constraints = spec.topology_spread_constraints.get_or_insert_default();
    if constraints.iter().all(|constraint| constraint.topology_key != *key) {
        constraints.push(preferred_spread(cluster, key));
    }
}

fn preferred_spread(cluster: &Cluster, key: &str) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        topology_key: key.to_owned(),
        max_skew: 1,
        when_unsatisfiable: "ScheduleAnyway".to_owned(),
        label_selector: Some(own_pods(cluster)),
        ..TopologySpreadConstraint::default()
    }
}

fn own_pods(cluster: &Cluster) -> LabelSelector {
    LabelSelector {
        match_labels: Some(names::selector(&cluster.name)),
        match_expressions: None,
    }
}

pub(super) fn affinity(cluster: &Cluster, group: &Group) -> Affinity {
    let topology = &cluster.spec.topology;
    let node_affinity = group.zone.as_ref().map(|zone| NodeAffinity {
        required_during_scheduling_ignored_during_execution: Some(NodeSelector {
            node_selector_terms: vec![NodeSelectorTerm {
                match_expressions: Some(vec![NodeSelectorRequirement {
                    key: topology.zone_key.clone(),
                    operator: "In".to_owned(),
                    values: Some(vec![zone.clone()]),
                }]),
                match_fields: None,
            }],
        }),
        preferred_during_scheduling_ignored_during_execution: None,
    });
    let apart = PodAffinityTerm {
        topology_key: names::HOSTNAME.to_owned(),
        label_selector: Some(own_pods(cluster)),
        ..PodAffinityTerm::default()
    };
    let pod_anti_affinity = match topology.host_anti_affinity {
        HostAntiAffinity::Required => Some(PodAntiAffinity {
            required_during_scheduling_ignored_during_execution: Some(vec![apart]),
            preferred_during_scheduling_ignored_during_execution: None,
        }),
        HostAntiAffinity::Preferred => Some(PodAntiAffinity {
            preferred_during_scheduling_ignored_during_execution: Some(vec![WeightedPodAffinityTerm {
                pod_affinity_term: apart,
                weight: 100,
            }]),
            required_during_scheduling_ignored_during_execution: None,
        }),
        HostAntiAffinity::Disabled => None,
    };
    Affinity {
        node_affinity,
        pod_affinity: None,
        pod_anti_affinity,
    }
}

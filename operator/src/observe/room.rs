//! Finds a free machine for a node that shares one, or whose volume is on a drained one: an estimate of the scheduler's
//! choice, by selectors, taints and requests.
//!
//! Nothing is read while every pod has a machine of its own. Whatever cannot be read is no room.

use std::time::Duration;

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Taint,
};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster::Cluster;
use crate::names;
use crate::observe::state::Observed;
use crate::quantity::millis;
use crate::refusal::tolerate;

/// A new machine's daemons, such as its storage driver, get this time to start.
const READY_MIN: Duration = Duration::from_secs(30);
/// The machines that are listed, and those whose pods are.
const MACHINES_MAX: u32 = 500;
const CANDIDATES_MAX: usize = 8;

/// A machine without a node of the cluster, on which a pod fits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Room {
    pub pod: String,
    pub machine: String,
    /// The machine can mount the pod's volume. Otherwise its storage class can provision another there.
    pub keeps_volume: bool,
}

pub(super) async fn find(client: &Client, cluster: &Cluster, observed: &Observed) -> Result<Option<Room>, kube::Error> {
    let has_volume = |pod: &str| {
        observed
            .claims
            .get(&names::claim(pod))
            .is_some_and(|claim| claim.has_volume)
    };
    let pending = observed
        .pods
        .iter()
        .find(|(name, pod)| pod.machine.is_none() && has_volume(name));
    let sharing = || observed.shared_machine(cluster).and_then(|(_, mut pods)| pods.pop());
    let Some(pod) = pending.map(|(name, _)| name.as_str()).or_else(sharing) else {
        return Ok(None);
    };
    Ok(tolerate(&[403, 404], for_pod(client, &cluster.namespace, pod, observed).await)?.flatten())
}

async fn for_pod(
    client: &Client,
    namespace: &str,
    name: &str,
    observed: &Observed,
) -> Result<Option<Room>, kube::Error> {
    let pod = Api::<Pod>::namespaced(client.clone(), namespace)
        .get(name)
        .await?
        .spec
        .unwrap_or_default();
    let labels = Vec::from_iter(
        pod.node_selector
            .iter()
            .flatten()
            .map(|(key, value)| format!("{key}={value}")),
    );
    let selected = ListParams::default().labels(&labels.join(",")).limit(MACHINES_MAX);
    let all = Api::<Node>::all(client.clone()).list(&selected).await?.items;
    let mut machines = Vec::from_iter(
        all.iter()
            .filter(|machine| is_free(machine, observed) && admits(machine, &pod)),
    );
    if machines.is_empty() {
        return Ok(None);
    }
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let claim = claims.get(&names::claim(name)).await?.spec.unwrap_or_default();
    let Some(volume) = claim.volume_name.filter(|volume| !volume.is_empty()) else {
        return Ok(None);
    };
    let volume = Api::<PersistentVolume>::all(client.clone()).get(&volume).await?;
    let affinity = volume.spec.and_then(|volume| volume.node_affinity?.required);
    if observed.pods[name].machine.is_none() && !is_drained(&all, affinity.as_ref()) {
        return Ok(None);
    }
    let class = match claim.storage_class_name.filter(|class| !class.is_empty()) {
        Some(class) => Api::<StorageClass>::all(client.clone()).get_opt(&class).await?,
        None => None,
    };
    let keeps_volume = |machine: &Node| is_selected(machine, affinity.as_ref());
    machines.retain(|machine| keeps_volume(machine) || class.as_ref().is_some_and(|class| provisions(class, machine)));
    // The newest machines are the most likely to have room.
    machines.sort_by_key(|machine| (keeps_volume(machine), machine.creation_timestamp()));
    for machine in machines.iter().rev().take(CANDIDATES_MAX) {
        let running = format!(
            "spec.nodeName={},status.phase!=Succeeded,status.phase!=Failed",
            machine.name_any()
        );
        let others = Api::<Pod>::all(client.clone())
            .list(&ListParams::default().fields(&running).match_any())
            .await?;
        let pods = Vec::from_iter(others.iter().flat_map(|other| &other.spec).chain([&pod]));
        if has_capacity(machine, &pods) {
            return Ok(Some(Room {
                pod: name.to_owned(),
                machine: machine.name_any(),
                keeps_volume: keeps_volume(machine),
            }));
        }
    }
    Ok(None)
}

/// Whether every machine that can mount a volume with this affinity is cordoned.
fn is_drained(machines: &[Node], affinity: Option<&NodeSelector>) -> bool {
    let mut hosts = machines
        .iter()
        .filter(|machine| is_selected(machine, affinity))
        .peekable();
    let is_cordoned = |machine: &Node| machine.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    hosts.peek().is_some() && hosts.all(is_cordoned)
}

/// Whether a machine is ready and runs no node of the cluster.
fn is_free(machine: &Node, observed: &Observed) -> bool {
    let mut conditions = machine
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready" && condition.status == "True");
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    since.is_some_and(|since| observed.since(since.0) >= READY_MIN)
        && observed.pods.values().all(|pod| pod.machine != machine.metadata.name)
}

fn admits(machine: &Node, pod: &PodSpec) -> bool {
    let is_tolerated = |taint: &Taint| {
        let covers = |own: &Option<String>, its: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == its);
        pod.tolerations.iter().flatten().any(|own| {
            let has_value = own.operator.as_deref() == Some("Exists") || own.value == taint.value;
            covers(&own.key, &taint.key) && covers(&own.effect, &taint.effect) && has_value
        })
    };
    let spec = machine.spec.clone().unwrap_or_default();
    let affinity = pod
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    spec.unschedulable != Some(true) && spec.taints.iter().flatten().all(is_tolerated) && is_selected(machine, required)
}

fn is_selected(machine: &Node, selector: Option<&NodeSelector>) -> bool {
    let holds = |wanted: &NodeSelectorRequirement, value: Option<&String>| {
        let is_listed = wanted.values.iter().flatten().any(|listed| Some(listed) == value);
        match wanted.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    };
    selector.is_none_or(|selector| {
        selector.node_selector_terms.iter().any(|term| {
            let (mut labels, mut fields) = (
                term.match_expressions.iter().flatten(),
                term.match_fields.iter().flatten(),
            );
            labels.all(|wanted| holds(wanted, machine.labels().get(&wanted.key)))
                && fields.all(|wanted| holds(wanted, machine.metadata.name.as_ref()))
        })
    })
}

/// Whether the class creates a volume for a pod that is scheduled on this machine.
fn provisions(class: &StorageClass, machine: &Node) -> bool {
    let topologies = class.allowed_topologies.as_deref().unwrap_or_default();
    let is_allowed = topologies.iter().any(|term| {
        let mut wanted = term.match_label_expressions.iter().flatten();
        wanted.all(|wanted| {
            machine
                .labels()
                .get(&wanted.key)
                .is_some_and(|value| wanted.values.contains(value))
        })
    });
    class.provisioner != "kubernetes.io/no-provisioner"
        && class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
        && (topologies.is_empty() || is_allowed)
}

fn has_capacity(machine: &Node, pods: &[&PodSpec]) -> bool {
    let allocatable = |name: &str| millis(machine.status.as_ref()?.allocatable.as_ref()?.get(name)?);
    let requested = |name: &str| {
        let sidecars = pods.iter().flat_map(|pod| pod.init_containers.iter().flatten());
        let sidecars = sidecars.filter(|container| container.restart_policy.is_some());
        let containers = pods.iter().flat_map(|pod| &pod.containers).chain(sidecars);
        let requests =
            containers.filter_map(|container| millis(container.resources.as_ref()?.requests.as_ref()?.get(name)?));
        requests.fold(0, u64::saturating_add)
    };
    let needed = [
        ("cpu", requested("cpu")),
        ("memory", requested("memory")),
        ("pods", pods.len() as u64 * 1_000),
    ];
    needed
        .into_iter()
        .all(|(name, needed)| allocatable(name) >= Some(needed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_fits_by_taints_affinity_and_requests() {
        let pod = "{containers: [{name: node, resources: {requests: {cpu: 500m, memory: 1Gi}}}], tolerations: [{key: ours, \
                   operator: Exists}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
                   {nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: In, values: [a]}]}]}}}}";
        let pod: PodSpec = crate::test_yaml::parse(pod);
        for (pool, spec, memory, fits) in [
            ("a", "", "2Gi", true),
            ("a", "", "2047Mi", false),
            ("b", "", "2Gi", false),
            ("a", "unschedulable: true", "2Gi", false),
            ("a", "taints: [{key: ours, effect: NoSchedule}]", "2Gi", true),
            ("a", "taints: [{key: gpu, effect: NoSchedule}]", "2Gi", false),
        ] {
            let text = format!(
                "{{metadata: {{labels: {{pool: {pool}}}}}, spec: {{{spec}}}, status: {{allocatable: {{cpu: '1', pods: '2', \
                 memory: {memory}}}}}}}"
            );
            let machine: Node = crate::test_yaml::parse(&text);
            assert_eq!(
                admits(&machine, &pod) && has_capacity(&machine, &[&pod, &pod]),
                fits,
                "{text}"
            );
        }
    }
}

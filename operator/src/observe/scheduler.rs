//! An estimate of the scheduler's filters: selectors, taints and requests. Pure.
//!
//! Not here: pod affinity, host ports and preemption.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, PodSpec, Taint};
use kube::ResourceExt as _;

use crate::quantity::millis;

/// The taint by which a pod may tolerate a cordon.
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Why the machine would not take this pod even if it ran no other, as the end of a sentence about the machine.
pub(super) fn refusal(machine: &Node, pod: &PodSpec) -> Option<String> {
    let cordon = Taint {
        key: UNSCHEDULABLE.to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    if is_cordoned(machine) && !tolerates(pod, &cordon) {
        return Some("is cordoned".to_owned());
    }
    let is_preference = |taint: &Taint| taint.effect == "PreferNoSchedule";
    if let Some(taint) = taints(machine).find(|taint| !is_preference(taint) && !tolerates(pod, taint)) {
        return Some(format!("has the taint {}", taint.key));
    }
    let mut labels = pod.node_selector.iter().flatten();
    if let Some((key, value)) = labels.find(|(key, value)| machine.labels().get(*key) != Some(value)) {
        return Some(format!("lacks the label {key}={value}"));
    }
    let affinity = pod.affinity.as_ref().and_then(|all| all.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    if !is_selected(machine, required) {
        return Some("does not match the pod's node affinity".to_owned());
    }
    shortage(machine, &[pod]).map(|resource| format!("has too little {resource} for the pod's requests"))
}

/// Whether the machine would take the pod, and has no taint for which the scheduler would rather choose another.
pub(super) fn welcomes(machine: &Node, pod: &PodSpec) -> bool {
    !is_cordoned(machine) && taints(machine).all(|taint| tolerates(pod, taint)) && refusal(machine, pod).is_none()
}

pub(super) fn is_cordoned(machine: &Node) -> bool {
    machine.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
}

fn taints(machine: &Node) -> impl Iterator<Item = &Taint> {
    machine.spec.iter().flat_map(|spec| &spec.taints).flatten()
}

fn tolerates(pod: &PodSpec, taint: &Taint) -> bool {
    let covers = |own: &Option<String>, its: &str| own.as_deref().is_none_or(|own| own.is_empty() || own == its);
    pod.tolerations.iter().flatten().any(|own| {
        let is_equal = own.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default();
        let has_value = own.operator.as_deref() == Some("Exists") || is_equal;
        covers(&own.key, &taint.key) && covers(&own.effect, &taint.effect) && has_value
    })
}

pub(super) fn is_selected(machine: &Node, selector: Option<&NodeSelector>) -> bool {
    selector.is_none_or(|selector| {
        selector.node_selector_terms.iter().any(|term| {
            let mut labels = term.match_expressions.iter().flatten();
            let mut fields = term.match_fields.iter().flatten();
            labels.all(|wanted| holds(wanted, machine.labels().get(&wanted.key)))
                && fields.all(|wanted| holds(wanted, machine.metadata.name.as_ref()))
        })
    })
}

fn holds(wanted: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = wanted.values.as_deref().unwrap_or_default();
    let is_listed = value.is_some_and(|value| values.contains(value));
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match wanted.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}

/// The first resource of which these pods together request more than the machine reports to have.
pub(super) fn shortage(machine: &Node, pods: &[&PodSpec]) -> Option<&'static str> {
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
    let is_short = |(name, needed): &(&str, u64)| allocatable(name).is_some_and(|there| there < *needed);
    needed.into_iter().find(is_short).map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_fits_by_taints_affinity_and_requests() {
        let pod = "{containers: [{name: node, resources: {requests: {cpu: 500m, memory: 1Gi}}}], tolerations: [{key: ours, \
                   operator: Exists}], nodeSelector: {os: linux}, affinity: {nodeAffinity: \
                   {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: pool, \
                   operator: In, values: [a]}, {key: series, operator: Gt, values: ['4']}]}]}}}}";
        let pod: PodSpec = crate::test_yaml::parse(pod);
        let fitting = "os: linux, pool: a, series: '5'";
        let no_match = Some("does not match the pod's node affinity");
        for (labels, spec, memory, expected, is_welcome) in [
            (fitting, "", "1Gi", None, true),
            (
                fitting,
                "",
                "1023Mi",
                Some("has too little memory for the pod's requests"),
                false,
            ),
            ("os: linux, pool: b, series: '5'", "", "2Gi", no_match, false),
            ("os: linux, pool: a, series: '4'", "", "2Gi", no_match, false),
            (
                "pool: a, series: '5'",
                "",
                "2Gi",
                Some("lacks the label os=linux"),
                false,
            ),
            (fitting, "unschedulable: true", "2Gi", Some("is cordoned"), false),
            (fitting, "taints: [{key: ours, effect: NoSchedule}]", "2Gi", None, true),
            (
                fitting,
                "taints: [{key: gpu, effect: NoSchedule}]",
                "2Gi",
                Some("has the taint gpu"),
                false,
            ),
            (
                fitting,
                "taints: [{key: gpu, effect: PreferNoSchedule}]",
                "2Gi",
                None,
                false,
            ),
        ] {
            let text = format!(
                "{{metadata: {{labels: {{{labels}}}}}, spec: {{{spec}}}, status: {{allocatable: {{cpu: '1', pods: '2', \
                 memory: {memory}}}}}}}"
            );
            let machine: Node = crate::test_yaml::parse(&text);
            assert_eq!(refusal(&machine, &pod).as_deref(), expected, "{text}");
            assert_eq!(welcomes(&machine, &pod), is_welcome, "{text}");
            assert_eq!(shortage(&machine, &[&pod, &pod]).is_none(), memory == "2Gi", "{text}");
        }
    }
}

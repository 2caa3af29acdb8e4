//! Gives monitors and rules the labels by which a Prometheus selects them, and judges whether one does. Pure.
//!
//! **Always holds:** no label is overwritten; labels are added for one Prometheus only; a monitor with read tokens, which
//! Prometheus copies, is written only if that Prometheus is trusted, or selects the labels that the spec gives the monitor.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::core::{DynamicObject, Selector, SelectorExt as _};
use serde_json::{Value, json};

use super::delivery::Delivery;
use super::kinds::{kind_of, type_meta};
use super::trust::{self, Trust};
use super::{DiscoveredKinds, OptionalObjects, labelled};
use crate::cluster::Cluster;
use crate::names;

type Labels = BTreeMap<String, String>;

/// Each kind with the start of its selectors' names in a Prometheus, and its section of `spec.observability`.
const KINDS: [(&str, &str, &str); 3] = [
    (DiscoveredKinds::SERVICE_MONITOR, "serviceMonitor", "serviceMonitor"),
    (DiscoveredKinds::POD_MONITOR, "podMonitor", "podMonitor"),
    (DiscoveredKinds::PROMETHEUS_RULE, "rule", "prometheusRule"),
];

/// The resources of the Prometheus operator that this operator may see.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Prometheuses {
    pub servers: Vec<DynamicObject>,
    /// The labels of the namespaces of the cluster and the operator, and with `queryFrom` those of the servers.
    pub namespaces: BTreeMap<String, Labels>,
    /// The chart's ServiceMonitor and PrometheusRule.
    pub of_operator: Vec<DynamicObject>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Selection {
    /// `None` if the cluster has neither monitors nor rules.
    pub delivery: Option<Delivery>,
    /// Kind and name of the chart's objects that lack labels, with these labels.
    pub operator_labels: Vec<(String, String, Labels)>,
}

fn selector(value: &Value) -> Option<LabelSelector> {
    serde_json::from_value(value.clone()).ok()
}

fn selects(selector: &LabelSelector, labels: &Labels) -> bool {
    Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels))
}

/// The labels that a selector requires and `present` lacks.
fn required(selector: &LabelSelector, present: &Labels) -> Labels {
    let mut labels = selector.match_labels.clone().unwrap_or_default();
    for term in selector.match_expressions.iter().flatten() {
        let (values, own) = (term.values.as_deref().unwrap_or_default(), present.get(&term.key));
        let value = match term.operator.as_str() {
            "In" => own.filter(|own| values.contains(own)).or(values.first()).cloned(),
            "Exists" => Some(own.cloned().unwrap_or_else(|| "true".to_owned())),
            _ => None,
        };
        if let Some(value) = value {
            labels.entry(term.key.clone()).or_insert(value);
        }
    }
    labels.retain(|key, value| present.get(key) != Some(value));
    labels
}

fn fields(object: &DynamicObject) -> Option<(&'static str, &'static str)> {
    let found = KINDS.into_iter().find(|(kind, ..)| *kind == kind_of(object));
    found.map(|(_, theirs, ours)| (theirs, ours))
}

/// Whether a monitor scrapes tenants' data.
fn has_read_tokens(cluster: &Cluster, object: &DynamicObject) -> bool {
    [names::changes, names::span_metrics]
        .iter()
        .any(|name| name(&cluster.name) == object.name_any())
}

impl Prometheuses {
    fn has_namespace(&self, selector: Option<&LabelSelector>, own: &str, namespace: &str) -> bool {
        let labels = self.namespaces.get(namespace).cloned().unwrap_or_default();
        selector.map_or(own == namespace, |selector| selects(selector, &labels))
    }

    /// The labels to add for `server` to select `object`, or what the user has to do.
    fn labels_for(&self, server: &DynamicObject, object: &DynamicObject) -> Result<Labels, String> {
        let (theirs, ours) = fields(object).unwrap_or_default();
        let (spec, at, namespace) = (
            &server.data["spec"],
            server.namespace().unwrap_or_default(),
            object.namespace().unwrap_or_default(),
        );
        let namespaces = selector(&spec[format!("{theirs}NamespaceSelector")]);
        if !self.has_namespace(namespaces.as_ref(), &at, &namespace) {
            return Err(match namespaces {
                Some(wanted) => format!(
                    "label namespace {namespace} to match its {theirs}NamespaceSelector, {}",
                    json!(wanted)
                ),
                None => format!("set {theirs}NamespaceSelector: {{}} in that Prometheus"),
            });
        }
        let wanted = selector(&spec[format!("{theirs}Selector")]);
        let wanted = wanted.ok_or_else(|| format!("set {theirs}Selector: {{}} in that Prometheus"))?;
        let missing = required(&wanted, object.labels());
        let all = Labels::from_iter(missing.clone().into_iter().chain(object.labels().clone()));
        let line = format!("set spec.observability.{ours}.labels: {}", json!(missing));
        match (selects(&wanted, &all), missing.is_empty()) {
            (false, true) => Err(format!(
                "change its {theirs}Selector, which excludes the object's labels"
            )),
            (false, false) => Err(line),
            (true, _) => Ok(missing),
        }
    }

    /// The server that the spec's labels point to; or else a trusted one, the one that can take the most objects, and the oldest.
    fn choose(&self, cluster: &Cluster, trust: &Trust, objects: &[DynamicObject]) -> Option<&DynamicObject> {
        let own = names::labels(&cluster.name);
        self.servers.iter().max_by_key(|server| {
            let (mut named, mut taken) = (0, 0);
            for object in objects.iter().filter(|object| fields(object).is_some()) {
                if let Ok(missing) = self.labels_for(server, object) {
                    named += usize::from(missing.is_empty() && *object.labels() != own);
                    taken += 1;
                }
            }
            let is_trusted = trust.includes(cluster, &server.namespace().unwrap_or_default());
            (named, is_trusted, taken, Reverse(server.creation_timestamp()))
        })
    }

    /// Labels the monitors and rules among `optional`.
    pub(super) fn select(&self, cluster: &Cluster, trust: &Trust, optional: &mut OptionalObjects<'_>) -> Selection {
        let mut selection = Selection::default();
        if optional.objects.iter().all(|object| fields(object).is_none()) {
            return selection;
        }
        let Some(server) = self.choose(cluster, trust, &optional.objects) else {
            let message = "the operator sees no Prometheus resource: if yours selects by labels, as kube-prometheus-stack's does, \
                           set labels: {release: NAME} in serviceMonitor, podMonitor and prometheusRule of spec.observability";
            selection.delivery = Some(Delivery::Pending(message.to_owned()));
            return selection;
        };
        if optional
            .objects
            .iter()
            .any(|object| kind_of(object) == DiscoveredKinds::PROMETHEUS_RULE)
        {
            selection.operator_labels = self.scrape_operator(cluster, server, optional);
        }
        let at = server.namespace().unwrap_or_default();
        let (name, mut problem) = (format!("Prometheus {at}/{}", server.name_any()), None);
        let own_labels = names::labels(&cluster.name);
        optional.objects.retain_mut(|object| {
            if fields(object).is_none() {
                return true;
            }
            let labels = self.labels_for(server, object);
            let is_named = *object.labels() != own_labels && labels.as_ref().is_ok_and(Labels::is_empty);
            let is_withheld = has_read_tokens(cluster, object) && !is_named && !trust.includes(cluster, &at);
            let remedy = match labels {
                Err(remedy) => remedy,
                Ok(mut missing) if is_withheld => {
                    // Any written label names a Prometheus that selects all monitors.
                    if missing.is_empty() {
                        missing.insert("prometheus".to_owned(), server.name_any());
                    }
                    format!(
                        "to let it copy read tokens into namespace {at}, set spec.observability.podMonitor.labels: {}{}",
                        json!(missing),
                        trust::in_chart(cluster, &at)
                    )
                }
                Ok(missing) => {
                    object.labels_mut().extend(missing);
                    return true;
                }
            };
            let kind = type_meta(&kind_of(object)).kind;
            problem.get_or_insert(format!("{name} does not select {kind} {}: {remedy}", object.name_any()));
            !is_withheld
        });
        let mut conditions = server.data["status"]["conditions"].as_array().into_iter().flatten();
        let is_available =
            conditions.any(|it| it["type"] == "Available" && (it["status"] == "True" || it["status"] == "Degraded"));
        selection.delivery = Some(match problem {
            Some(problem) => Delivery::Failed(problem),
            None if self.is_shut_out(cluster, &at) => Delivery::Failed(format!(
                "{name} may not reach the nodes: add {{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {at}}}}}}} \
                 to spec.exposure.networkPolicy.queryFrom"
            )),
            None if is_available => {
                Delivery::Confirmed(format!("{name} is available and selects every monitor and rule"))
            }
            None => Delivery::Pending(format!("{name} selects every monitor and rule, and is not available")),
        });
        selection
    }

    /// Whether the NetworkPolicy admits no pod of a namespace to the port of the metrics.
    fn is_shut_out(&self, cluster: &Cluster, namespace: &str) -> bool {
        let policy = &cluster.spec.exposure.network_policy;
        let is_admitted = policy.query_from.iter().any(|peer| {
            peer.ip_block.is_some()
                || self.has_namespace(peer.namespace_selector.as_ref(), &cluster.namespace, namespace)
        });
        policy.enabled && !policy.query_from.is_empty() && policy.extra_ingress.is_empty() && !is_admitted
    }

    /// Alerts on conditions need the operator's metrics. Returns the labels that the chart's objects lack; if its monitor is
    /// absent, as in manifests that were rendered beforehand, or cannot be selected, adds a PodMonitor instead.
    fn scrape_operator(
        &self,
        cluster: &Cluster,
        server: &DynamicObject,
        optional: &mut OptionalObjects<'_>,
    ) -> Vec<(String, String, Labels)> {
        let labels = |object: &DynamicObject| {
            Some((
                kind_of(object),
                object.name_any(),
                self.labels_for(server, object).ok()?,
            ))
        };
        let mut selectable = Vec::from_iter(self.of_operator.iter().filter_map(labels));
        if selectable
            .iter()
            .any(|(kind, ..)| kind == DiscoveredKinds::SERVICE_MONITOR)
        {
            selectable.retain(|(.., missing)| !missing.is_empty());
            return selectable;
        }
        if optional.served.has(DiscoveredKinds::POD_MONITOR) {
            let own = format!("{};{}", cluster.namespace, cluster.name);
            let spec = json!({
                "namespaceSelector": {"matchNames": [cluster.operator_namespace]},
                "selector": {"matchLabels": {names::NAME: names::OPERATOR}},
                "podMetricsEndpoints": [{
                    "port": "http",
                    "metricRelabelings": [{"action": "keep", "sourceLabels": ["cluster_namespace", "cluster_name"], "regex": own}],
                }],
            });
            let metadata = labelled(
                cluster,
                format!("{}-conditions", cluster.name),
                &cluster.spec.observability.pod_monitor.labels,
            );
            optional.add(DiscoveredKinds::POD_MONITOR, metadata, spec);
        }
        Vec::new()
    }
}

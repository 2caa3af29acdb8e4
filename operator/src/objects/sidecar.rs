//! Chooses the namespace of the objects for the sidecar of Grafana's chart, and judges whether a sidecar reads them. Pure.
//!
//! **Always holds:** only a trusted namespace gets tokens; among several Grafanas none is guessed, and an untrusted one displaces
//! no trusted one; objects stay where they are while Grafana's pod is being replaced.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::grafana::SidecarKind;
use crds::cluster::observability::When;

use super::delivery::Delivery;
use super::grafana::inventory::LabelledObject;
use super::trust::{self, Trust};
use crate::cluster::Cluster;

pub(super) const DASHBOARD_LABEL: &str = "grafana_dashboard";
/// The last part of the names of the two objects.
pub(crate) const DATASOURCES: &str = "datasources";
pub(super) const DASHBOARDS: &str = "dashboards";

/// The signs of Grafana's sidecars that the operator may see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sidecars {
    pub containers: Vec<Sidecar>,
    /// Namespaces with a foreign ConfigMap that has the label of data sources.
    pub labelled: BTreeSet<String>,
    /// Kind, name and namespace of the cluster's objects for a sidecar.
    pub written: BTreeSet<(&'static str, String, String)>,
}

/// A container of k8s-sidecar in a pod of Grafana.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sidecar {
    pub namespace: String,
    pub pod: String,
    pub container: String,
    /// The variables that configure it.
    pub variables: BTreeMap<String, String>,
    pub is_ready: bool,
}

impl Sidecar {
    /// A sidecar that reads both kinds of object in its own namespace, as that of Grafana's chart does.
    pub(super) fn assumed(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            variables: [("RESOURCE".to_owned(), "both".to_owned())].into(),
            ..Self::default()
        }
    }

    /// Whether the sidecar makes Grafana read a changed file. Since version 15, Grafana's chart does that with a script.
    pub(crate) fn reloads(&self) -> bool {
        let has_url = self.variable("REQ_URL").or(self.variable("RELOAD_URL")).is_some();
        self.variable("METHOD") != Some("LIST") && has_url
    }

    pub(crate) fn is_for_datasources(&self, label: &str) -> bool {
        self.container.ends_with("sc-datasources") || self.variable("LABEL") == Some(label)
    }

    pub(super) fn collects(&self, object: &LabelledObject) -> bool {
        let kind = if object.is_secret { "secret" } else { "configmap" };
        let has_value = self
            .variable("LABEL_VALUE")
            .is_none_or(|value| value == object.label_value);
        self.watches(&object.namespace)
            && has_value
            && [kind, "both"].contains(&self.variable("RESOURCE").unwrap_or("configmap"))
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    fn watched(&self) -> impl Iterator<Item = &str> {
        self.variable("NAMESPACE").unwrap_or(&self.namespace).split(',')
    }

    pub(crate) fn watches(&self, namespace: &str) -> bool {
        self.watched().any(|watched| watched == "ALL" || watched == namespace)
    }

    /// A namespace that the sidecar watches: `preferred`, or else its own.
    fn inbox<'a>(&'a self, preferred: &'a str) -> &'a str {
        let mut namespaces = [preferred, &self.namespace].into_iter().chain(self.watched());
        namespaces
            .find(|namespace| self.watches(namespace))
            .unwrap_or(preferred)
    }

    /// The fields of `spec.grafana.sidecar` that must change for this sidecar to read data sources that are in `namespace`.
    fn missing_fields(&self, cluster: &Cluster, namespace: Option<&str>) -> Vec<String> {
        let (spec, mut fields) = (&cluster.spec.grafana.sidecar, Vec::new());
        if !namespace.is_some_and(|namespace| self.watches(namespace)) {
            fields.push(format!("namespace: {}", self.inbox(&self.namespace)));
        }
        for (variable, field, own) in [
            ("LABEL", "label", &spec.label),
            ("LABEL_VALUE", "labelValue", &spec.label_value),
        ] {
            let other = self.variable(variable).filter(|wanted| wanted != own);
            fields.extend(other.map(|wanted| format!("{field}: {wanted:?}")));
        }
        match (self.variable("RESOURCE").unwrap_or("configmap"), spec.kind) {
            ("configmap", SidecarKind::Secret) => fields.push("kind: ConfigMap".to_owned()),
            ("secret", SidecarKind::ConfigMap) => fields.push("kind: Secret".to_owned()),
            _ => {}
        }
        fields
    }
}

pub(super) fn name(cluster: &Cluster, content: &str) -> String {
    format!("{}-{}-{content}", cluster.namespace, cluster.name)
}

pub(crate) fn is_for_sidecar(name: &str) -> bool {
    name.ends_with(DATASOURCES) || name.ends_with(DASHBOARDS)
}

/// The namespace that the spec names, or else the cluster's.
pub(crate) fn home(cluster: &Cluster) -> &str {
    cluster
        .spec
        .grafana
        .sidecar
        .namespace
        .as_deref()
        .unwrap_or(&cluster.namespace)
}

/// Whether the spec asks for the sidecar, instead of leaving it to discovery.
pub(crate) fn is_requested(cluster: &Cluster) -> bool {
    let spec = &cluster.spec.grafana.sidecar;
    spec.enabled == When::Always || (spec.enabled == When::Auto && spec.namespace.is_some())
}

impl Sidecars {
    pub(super) fn of_datasources<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = &'a Sidecar> {
        let label = &cluster.spec.grafana.sidecar.label;
        self.containers
            .iter()
            .filter(|sidecar| sidecar.is_for_datasources(label))
    }

    /// The sidecars that read the data sources of a namespace.
    pub(super) fn reading<'a>(&'a self, cluster: &'a Cluster, namespace: &str) -> Vec<&'a Sidecar> {
        self.of_datasources(cluster)
            .filter(|sidecar| sidecar.watches(namespace))
            .collect()
    }

    /// The one eligible namespace in which an object reaches Grafana: by its sidecars, by the object's present place, or by labels.
    fn discover<'a>(
        &'a self,
        cluster: &'a Cluster,
        content: &str,
        sidecars: impl Iterator<Item = &'a Sidecar>,
        is_eligible: &dyn Fn(&str) -> bool,
    ) -> Option<&'a str> {
        let (home, name) = (home(cluster), name(cluster, content));
        let written = self.written.iter().find(|(_, written, _)| *written == name);
        let written = written.map(|(.., namespace)| namespace.as_str());
        let sidecars = sidecars.filter(|sidecar| is_eligible(&sidecar.namespace));
        let mut found = BTreeSet::from_iter(sidecars.map(|sidecar| sidecar.inbox(home)));
        if found.is_empty() {
            found.extend(self.labelled.iter().map(String::as_str).chain(written));
        }
        found.retain(|namespace| is_eligible(namespace));
        let mut known = written.into_iter().chain([home]);
        known
            .find(|known| found.contains(known))
            .or(found.first().copied().filter(|_| found.len() == 1))
    }

    /// The namespace of the data sources; `None` if they are not written. It is untrusted only while reading is open.
    pub(super) fn for_datasources<'a>(&'a self, cluster: &'a Cluster, trust: &Trust) -> Option<&'a str> {
        let (grafana, home) = (&cluster.spec.grafana, home(cluster));
        let sidecars = || self.of_datasources(cluster);
        if grafana.sidecar.enabled == When::Never {
            return None;
        }
        if grafana.sidecar.namespace.is_some() || self.labelled.contains(home) {
            return Some(home);
        }
        let trusted = self.discover(cluster, DATASOURCES, sidecars(), &|namespace| {
            trust.includes(cluster, namespace)
        });
        let found = trusted.or_else(|| self.discover(cluster, DATASOURCES, sidecars(), &|_| trust.is_reading_open));
        // A provisioned data source would lock the same one against Grafana's API.
        let found = found.filter(|_| grafana.api.is_empty());
        found.or(is_requested(cluster).then_some(home))
    }

    /// The namespace of the dashboard, if a sidecar is known.
    pub(super) fn for_dashboards<'a>(&'a self, cluster: &'a Cluster) -> Option<&'a str> {
        let spec = &cluster.spec.grafana.sidecar;
        let found = || self.discover(cluster, DASHBOARDS, self.of_dashboards(), &|_| true);
        spec.namespace
            .as_deref()
            .or_else(found)
            .filter(|_| spec.enabled != When::Never)
    }

    pub(super) fn of_dashboards(&self) -> impl Iterator<Item = &Sidecar> {
        self.containers
            .iter()
            .filter(|sidecar| sidecar.variable("LABEL") == Some(DASHBOARD_LABEL))
    }

    /// Whether a sidecar reads the data sources; `None` if none is wanted or known.
    pub(super) fn delivery(&self, cluster: &Cluster, trust: &Trust) -> Option<Delivery> {
        let (grafana, namespace) = (&cluster.spec.grafana, self.for_datasources(cluster, trust));
        if namespace.is_none() && (grafana.sidecar.enabled == When::Never || !grafana.api.is_empty()) {
            return None;
        }
        let failed = |at: &str, fields: &[String]| {
            let fields = fields.join(" and spec.grafana.sidecar.");
            let in_chart = if trust.includes(cluster, at) {
                String::new()
            } else {
                trust::in_chart(cluster, at)
            };
            Delivery::Failed(format!(
                "the Grafana in namespace {at} has no data source: to give it this cluster's data sources, with any read tokens, set \
                 spec.grafana.sidecar.{fields}{in_chart}"
            ))
        };
        let deliveries = self.of_datasources(cluster).map(|sidecar| {
            let (at, fields) = (&sidecar.namespace, sidecar.missing_fields(cluster, namespace));
            if !fields.is_empty() {
                failed(at, &fields)
            } else if !sidecar.is_ready {
                Delivery::Pending(format!("the pod of Grafana in namespace {at} is not ready"))
            } else if !sidecar.reloads() {
                Delivery::Pending(format!(
                    "the Grafana in namespace {at} reads data sources only when it starts"
                ))
            } else {
                Delivery::Confirmed(format!(
                    "the running sidecar of the Grafana in namespace {at} watches the data sources"
                ))
            }
        });
        deliveries.max().or_else(|| match namespace {
            Some(namespace) => Some(Delivery::Pending(format!(
                "the data sources are in namespace {namespace}, and the operator sees no pod of Grafana with a sidecar: if it \
                 runs elsewhere, set spec.grafana.sidecar.namespace"
            ))),
            None => self.labelled.first().map(|at| failed(at, &[format!("namespace: {at}")])),
        })
    }
}

//! Chooses the ways on which the data sources reach Grafana, and what each of them finds there. Pure.
//!
//! **Always holds:** a Grafana that both the sidecar and grafana-operator are seen to serve gets new data sources on one way only,
//! because a provisioned one is read-only for the other. That is grafana-operator if the spec asks for it, and else the sidecar.

use std::collections::BTreeMap;

use crds::cluster::observability::When;

use super::conflicts::{self, History, Placement};
use super::inventory::{Coverage, ForeignDatasource, Instance, Inventory};
use super::{Datasource, datasources, operator};
use crate::cluster::Cluster;
use crate::objects::sidecar::Sidecar;
use crate::objects::{DiscoveredKinds, ObjectInputs};

/// A way of provisioning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Operator,
    Sidecar,
    /// The index in `spec.grafana.api`.
    Api(usize),
}

impl Way {
    /// Its name in the status.
    pub fn name(self, cluster: &Cluster) -> &str {
        match self {
            Self::Operator => "operator",
            Self::Sidecar => "sidecar",
            Self::Api(index) => &cluster.spec.grafana.api[index].url,
        }
    }
}

/// The data sources on one way into Grafana.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    pub way: Way,
    pub inventory: Inventory,
    /// The namespace of a Grafana that may have no tokens. The data sources then lack them.
    pub untrusted_namespace: Option<String>,
    pub placements: Vec<Placement>,
}

impl Target {
    pub fn written(&self) -> impl Iterator<Item = &Datasource> {
        let written = self.placements.iter().filter(|placement| placement.is_written);
        written.map(|placement| &placement.source)
    }
}

pub(crate) fn all(cluster: &Cluster, given: &ObjectInputs) -> Vec<Target> {
    let grafanas = &given.grafanas;
    let is_served = given.served.has(DiscoveredKinds::GRAFANA_DATASOURCE);
    let mut uses_operator = is_served && cluster.spec.grafana.operator.enabled != When::Never;
    let route = operator::Route::of(cluster, given);
    let scope = route.scope(cluster);
    let instances = Vec::from_iter(grafanas.instances.iter().filter(|instance| scope.includes(instance)));

    let mut uses_sidecar = given.sidecars.delivery(cluster, &given.trust).is_some();
    let namespace = given.sidecars.for_datasources(cluster, &given.trust);
    let readers = namespace.map_or_else(Vec::new, |namespace| given.sidecars.reading(cluster, namespace));
    if uses_operator && !readers.is_empty() && !instances.is_empty() {
        let has_instance = |sidecar: &&Sidecar| instances.iter().any(|instance| instance.runs_with(sidecar));
        let has_sidecar = |instance: &&Instance| readers.iter().any(|sidecar| instance.runs_with(sidecar));
        if operator::is_requested(cluster) {
            uses_sidecar = !readers.iter().all(has_instance);
        } else {
            // grafana-operator could not finalize a resource whose data source is read-only.
            uses_operator = grafanas.had_resources || !instances.iter().all(has_sidecar);
        }
    }

    let mut inventories = Vec::new();
    if uses_operator {
        inventories.push((Way::Operator, of_instances(cluster, given, &instances)));
    }
    if uses_sidecar {
        inventories.push((Way::Sidecar, of_sidecars(given, namespace, &readers)));
    }
    for index in 0..cluster.spec.grafana.api.len() {
        let listed = grafanas.apis.get(index).cloned();
        let inventory = listed.unwrap_or_else(|| Inventory::unseen("Grafana was not asked"));
        inventories.push((Way::Api(index), inventory));
    }
    let targets = inventories.into_iter().map(|(way, inventory)| {
        let untrusted = match way {
            Way::Operator => route.untrusted_namespace,
            Way::Sidecar => namespace.filter(|namespace| !given.trust.includes(cluster, namespace)),
            Way::Api(_) => None,
        };
        let no_tokens = BTreeMap::new();
        let tokens = untrusted.map_or(&given.tokens, |_| &no_tokens);
        let wanted = datasources::wanted(cluster, given, &inventory, tokens);
        Target {
            way,
            untrusted_namespace: untrusted.map(str::to_owned),
            placements: conflicts::resolve(cluster, way, &inventory, wanted),
            inventory,
        }
    });
    targets.collect()
}

fn of_instances(cluster: &Cluster, given: &ObjectInputs, instances: &[&Instance]) -> Inventory {
    if instances.is_empty() {
        return Inventory::unseen("the operator sees no Grafana resource that imports the data sources");
    }
    let all_sidecars = given.sidecars.of_datasources(cluster);
    let sidecars = all_sidecars.filter(|sidecar| instances.iter().any(|instance| instance.runs_with(sidecar)));
    Inventory {
        coverage: Coverage::Declared,
        others: declared(given, &Vec::from_iter(sidecars), instances),
        history: History {
            entries: given.grafanas.own_resources.clone(),
            removals: Vec::new(),
        },
    }
}

fn of_sidecars(given: &ObjectInputs, namespace: Option<&str>, readers: &[&Sidecar]) -> Inventory {
    let Some(namespace) = namespace else {
        return Inventory::unseen("no Grafana gets the data sources: see condition GrafanaReady");
    };
    let grafanas = &given.grafanas;
    let has_sidecar = |instance: &&Instance| readers.iter().any(|sidecar| instance.runs_with(sidecar));
    let instances = Vec::from_iter(grafanas.instances.iter().filter(has_sidecar));
    // Without a pod, the sidecar is taken to read our namespace.
    let assumed = Sidecar::assumed(namespace);
    let assumed = [&assumed];
    let mut history = History::default();
    for file in &grafanas.written {
        history.entries.extend(file.history.entries.iter().cloned());
        history.removals.extend(file.history.removals.iter().cloned());
    }
    Inventory {
        coverage: Coverage::Declared,
        others: declared(given, if readers.is_empty() { &assumed } else { readers }, &instances),
        history,
    }
}

/// The data sources that these sidecars collect, that their pods mount, and that these instances import.
fn declared(given: &ObjectInputs, sidecars: &[&Sidecar], instances: &[&Instance]) -> Vec<ForeignDatasource> {
    let grafanas = &given.grafanas;
    let labelled = grafanas.labelled.iter();
    let collected = labelled.filter(|object| sidecars.iter().any(|sidecar| sidecar.collects(object)));
    let mounted = grafanas.mounted.iter().filter(|files| {
        let mut pods = sidecars.iter();
        pods.any(|sidecar| sidecar.namespace == files.namespace && sidecar.pod == files.pod)
    });
    let resources = grafanas.resources.iter();
    let imported = resources.filter(|resource| instances.iter().any(|instance| resource.scope.includes(instance)));
    collected
        .flat_map(|object| &object.sources)
        .chain(mounted.flat_map(|files| &files.sources))
        .chain(imported.map(|resource| &resource.source))
        .cloned()
        .collect()
}

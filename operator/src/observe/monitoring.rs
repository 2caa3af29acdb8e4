//! Discovers the consumers of the cluster's monitoring objects: Prometheus resources, and Grafanas with their sidecars.
//!
//! A list that is forbidden for all namespaces falls back to the cluster's and the one that its spec names. What the operator
//! may not see is absent, which leaves a condition Unknown.

use std::collections::BTreeSet;

use crds::cluster::observability::When;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{Api, DynamicObject, ListParams, ObjectMeta};
use kube::{Client, ResourceExt as _};

use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::objects::grafana::operator::{is_requested, shares_token_by_default};
use crate::objects::kinds::{resource_type, type_meta};
use crate::objects::prometheus::Prometheuses;
use crate::objects::sidecar::{Sidecar, Sidecars, is_for_sidecar};
use crate::refusal::tolerate;

/// The variables of k8s-sidecar that decide what it reads. Others may hold Grafana's password.
const VARIABLES: [&str; 6] = ["LABEL", "LABEL_VALUE", "METHOD", "NAMESPACE", "REQ_URL", "RESOURCE"];

async fn list(
    client: &Client,
    cluster: Locator<'_>,
    kind: &str,
    labels: &str,
) -> Result<Vec<DynamicObject>, kube::Error> {
    // The API server's cache answers, so that a list of all namespaces does not scan etcd.
    let (resource, params) = (resource_type(kind), ListParams::default().labels(labels).match_any());
    let everywhere = Api::<DynamicObject>::all_with(client.clone(), &resource)
        .list(&params)
        .await;
    let mut found = Vec::new();
    if let Some(list) = tolerate(&[403, 404], everywhere)? {
        found = list.items;
    } else {
        let named = cluster.spec.grafana.sidecar.namespace.as_deref();
        for namespace in BTreeSet::from([cluster.namespace, named.unwrap_or(cluster.namespace)]) {
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
            found.extend(tolerate(&[403, 404], api.list(&params).await)?.into_iter().flatten());
        }
    }
    found.iter_mut().for_each(|object| object.types = Some(type_meta(kind)));
    found.sort_by_key(|object| (object.namespace(), object.name_any()));
    Ok(found)
}

/// The cluster's objects for Grafana's sidecar in any namespace, each with its kind.
pub(crate) async fn written_anywhere(
    client: &Client,
    cluster: Locator<'_>,
) -> Result<Vec<(&'static str, DynamicObject)>, kube::Error> {
    let ours = format!(
        "{},{}={}",
        names::list_selector(cluster.name),
        names::NAMESPACE,
        cluster.namespace
    );
    let mut found = Vec::new();
    for kind in ["v1/ConfigMap", "v1/Secret"] {
        let objects = list(client, cluster, kind, &ours).await?.into_iter();
        found.extend(
            objects
                .filter(|object| is_for_sidecar(&object.name_any()))
                .map(|object| (kind, object)),
        );
    }
    Ok(found)
}

pub(super) async fn sidecars(client: &Client, cluster: &Cluster) -> Result<Sidecars, kube::Error> {
    let (spec, mut found) = (&cluster.spec.grafana.sidecar, Sidecars::default());
    for (kind, object) in written_anywhere(client, cluster.locator()).await? {
        found
            .written
            .insert((kind, object.name_any(), object.namespace().unwrap_or_default()));
    }
    if spec.enabled == When::Never {
        return Ok(found);
    }
    let foreign = format!("{},{}!={}", spec.label, names::MANAGED_BY, names::MANAGER);
    // The spec's label may be no valid selector.
    let maps = tolerate(&[400], list(client, cluster.locator(), "v1/ConfigMap", &foreign).await)?;
    found.labelled = maps.iter().flatten().filter_map(|map| map.namespace()).collect();
    let pods = list(client, cluster.locator(), "v1/Pod", &format!("{}=grafana", names::NAME)).await?;
    let pods = pods.into_iter().filter_map(|pod| pod.try_parse::<Pod>().ok());
    found.containers = pods.flat_map(|pod| sidecars_of(&pod)).collect();
    Ok(found)
}

fn sidecars_of(pod: &Pod) -> Vec<Sidecar> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let containers = pod
        .spec
        .iter()
        .flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let sidecars = containers.map(|container| {
        let variables = container
            .env
            .iter()
            .flatten()
            .filter(|variable| VARIABLES.contains(&variable.name.as_str()));
        Sidecar {
            namespace: pod.namespace().unwrap_or_default(),
            container: container.name.clone(),
            variables: variables
                .filter_map(|variable| Some((variable.name.clone(), variable.value.clone()?)))
                .collect(),
            is_ready,
        }
    });
    sidecars
        .filter(|sidecar| sidecar.variables.contains_key("LABEL"))
        .collect()
}

/// The instances of grafana-operator.
pub(super) async fn grafanas(
    client: &Client,
    cluster: &Cluster,
    served: &DiscoveredKinds,
) -> Result<Vec<ObjectMeta>, kube::Error> {
    if !served.has(DiscoveredKinds::GRAFANA_DATASOURCE) {
        return Ok(Vec::new());
    }
    let found = list(client, cluster.locator(), "grafana.integreatly.org/v1beta1/Grafana", "").await?;
    Ok(found.into_iter().map(|grafana| grafana.metadata).collect())
}

pub(super) async fn shares_tokens_by_default(
    client: &Client,
    cluster: &Cluster,
    served: &DiscoveredKinds,
) -> Result<bool, kube::Error> {
    let kind = DiscoveredKinds::GRAFANA_DATASOURCE;
    if !served.has(kind) || is_requested(cluster) {
        return Ok(false);
    }
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &cluster.namespace, &resource_type(kind));
    let ours = ListParams::default().labels(&names::list_selector(&cluster.name));
    let found = tolerate(&[403, 404], api.list(&ours).await)?;
    Ok(found
        .iter()
        .flatten()
        .any(|live| live.metadata.deletion_timestamp.is_none() && shares_token_by_default(live)))
}

pub(super) async fn prometheuses(
    client: &Client,
    cluster: &Cluster,
    served: &DiscoveredKinds,
) -> Result<Prometheuses, kube::Error> {
    let mut found = Prometheuses::default();
    if served.0.iter().any(|kind| kind.starts_with("monitoring.coreos.com/")) {
        found.servers = list(client, cluster.locator(), "monitoring.coreos.com/v1/Prometheus", "").await?;
    }
    if found.servers.is_empty() {
        return Ok(found);
    }
    let mut namespaces = BTreeSet::from([cluster.namespace.clone(), cluster.operator_namespace.clone()]);
    if !cluster.spec.exposure.network_policy.query_from.is_empty() {
        namespaces.extend(found.servers.iter().filter_map(|server| server.namespace()));
    }
    for name in namespaces {
        let namespace = tolerate(&[403, 404], Api::<Namespace>::all(client.clone()).get(&name).await)?;
        found
            .namespaces
            .extend(namespace.map(|namespace| (name, namespace.labels().clone())));
    }
    for kind in [DiscoveredKinds::SERVICE_MONITOR, DiscoveredKinds::PROMETHEUS_RULE] {
        let of_charts = list(
            client,
            cluster.locator(),
            kind,
            &format!("{}={}", names::NAME, names::OPERATOR),
        )
        .await?;
        let is_ours = |object: &DynamicObject| object.metadata.namespace.as_ref() == Some(&cluster.operator_namespace);
        found.of_operator.extend(of_charts.into_iter().filter(is_ours));
    }
    Ok(found)
}

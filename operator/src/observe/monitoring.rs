//! Discovers the Prometheus resources that may take the cluster's monitors, and lists other tools' objects for `grafana` too.
//!
//! A list that is forbidden for all namespaces falls back to the watched ones, the cluster's and the one that its spec names.
//! An object that the operator may not list counts as absent, which leaves a condition Unknown.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DynamicObject, ListParams, ObjectMeta};
use kube::{Client, ResourceExt as _};

use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::objects::kinds::{resource_type, type_meta};
use crate::objects::prometheus::Prometheuses;
use crate::refusal::tolerate;

pub(super) async fn list(
    client: &Client,
    cluster: Locator<'_>,
    kind: &str,
    labels: &str,
) -> Result<Vec<DynamicObject>, kube::Error> {
    let params = list_params(labels);
    let request = |api: Api<DynamicObject>| {
        let params = params.clone();
        async move { Ok(api.list(&params).await?.items) }
    };
    let mut found = where_allowed(client, cluster, kind, request).await?;
    found.iter_mut().for_each(|object| object.types = Some(type_meta(kind)));
    found.sort_by_key(|object| (object.namespace(), object.name_any()));
    Ok(found)
}

pub(super) async fn list_metadata(
    client: &Client,
    cluster: Locator<'_>,
    kind: &str,
    labels: &str,
) -> Result<Vec<ObjectMeta>, kube::Error> {
    let params = list_params(labels);
    let request = |api: Api<DynamicObject>| {
        let params = params.clone();
        async move {
            Ok(api
                .list_metadata(&params)
                .await?
                .into_iter()
                .map(|object| object.metadata)
                .collect())
        }
    };
    where_allowed(client, cluster, kind, request).await
}

/// The cluster's ConfigMaps and Secrets that may be in any namespace, each with its kind.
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
        let objects = list(client, cluster, kind, &ours).await?;
        found.extend(objects.into_iter().map(|object| (kind, object)));
    }
    Ok(found)
}

/// The API server's cache answers, so that a list of all namespaces does not scan etcd.
fn list_params(labels: &str) -> ListParams {
    ListParams::default().labels(labels).match_any()
}

async fn where_allowed<T, F: Future<Output = Result<Vec<T>, kube::Error>>>(
    client: &Client,
    cluster: Locator<'_>,
    kind: &str,
    request: impl Fn(Api<DynamicObject>) -> F,
) -> Result<Vec<T>, kube::Error> {
    let resource = resource_type(kind);
    if let Some(everywhere) = tolerate(&[403, 404], request(Api::all_with(client.clone(), &resource)).await)? {
        return Ok(everywhere);
    }
    let mut found = Vec::new();
    let named = cluster.spec.grafana.sidecar.namespace.as_deref();
    let watched = cluster.watched_namespaces.iter().map(String::as_str);
    for namespace in BTreeSet::from_iter(watched.chain(named).chain([cluster.namespace])) {
        let api = Api::namespaced_with(client.clone(), namespace, &resource);
        found.extend(tolerate(&[403, 404], request(api).await)?.into_iter().flatten());
    }
    Ok(found)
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

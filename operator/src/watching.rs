//! The watches that trigger reconciliation: changes of clusters and of everything they depend on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crds::{TracingCluster, TracingTenant};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use kube::api::{Api, PartialObjectMeta};
use kube::runtime::controller::{Config, Controller};
use kube::runtime::reflector::{self, ObjectRef};
use kube::runtime::{Predicate as _, WatchStreamExt as _, predicates, watcher};
use kube::{Client, ResourceExt as _};

use crate::context::Context;
use crate::controller::{on_error, reconcile};
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::observe::lookup::depends_on;
use crate::orphans;
use crate::parsed::ParsedResource;
use crate::refusal::tolerate;

/// Discovers which optional third-party kinds the API server serves.
pub async fn served(client: &Client) -> Result<DiscoveredKinds, kube::Error> {
    let groups = client.list_api_groups().await?.groups;
    let mut served = DiscoveredKinds::default();
    let kinds = DiscoveredKinds::ALL.iter();
    let versions: BTreeSet<&str> = kinds.filter_map(|kind| Some(kind.rsplit_once('/')?.0)).collect();
    for api_version in versions {
        let group = api_version.split('/').next().unwrap_or_default();
        if !groups.iter().any(|served| served.name == group) {
            continue;
        }
        let list = tolerate(&[404], client.list_api_group_resources(api_version).await)?;
        for resource in list.iter().flat_map(|list| &list.resources) {
            let kind = format!("{api_version}/{}", resource.kind);
            let known = DiscoveredKinds::ALL.into_iter().find(|known| *known == kind);
            served.0.extend(known);
        }
    }
    Ok(served)
}

/// Runs the controllers for one namespace, or for all namespaces, until `stop`.
pub async fn run(
    context: Arc<Context>,
    namespace: Option<&str>,
    labels: Option<&str>,
    stop: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let client = context.client.clone();
    // Watches end before the server's own timeout, and before load balancers cut idle connections.
    let config = || watcher::Config::default().timeout(200);
    let ours = || config().labels(names::MANAGED_BY_US);
    let clusters: Api<ParsedResource<TracingCluster>> = scoped(&client, namespace);
    let selected = labels.map_or_else(config, |labels| config().labels(labels));
    let (reader, writer) = reflector::store();
    context.add_store(reader.clone());
    // Status updates do not trigger a run.
    let changed = watcher(clusters, selected)
        .map_ok(with_stand_in)
        .default_backoff()
        .reflect(writer)
        .applied_objects()
        .predicate_filter(
            predicates::generation
                .combine(predicates::annotations)
                .combine(predicates::finalizers),
            Default::default(),
        );
    let of_pod = |pod: Pod| {
        let name = pod.labels().get(names::CLUSTER)?;
        Some(ObjectRef::<TracingCluster>::new(name).within(&pod.namespace()?))
    };
    let of_tenant = |tenant: ParsedResource<TracingTenant>| {
        let reference = &tenant.resource.spec.cluster_ref;
        let namespace = reference.namespace.clone().or_else(|| tenant.namespace())?;
        Some(ObjectRef::<TracingCluster>::new(&reference.name).within(&namespace))
    };
    let tenants = watcher(scoped::<ParsedResource<TracingTenant>>(&client, namespace), config())
        .default_backoff()
        .touched_objects()
        .predicate_filter(
            predicates::generation.combine(predicates::annotations),
            Default::default(),
        );
    // Metadata only, so the contents of unrelated Secrets never enter memory.
    let secrets = watcher(scoped::<PartialObjectMeta<Secret>>(&client, namespace), config())
        .default_backoff()
        .touched_objects();
    let known = reader.clone();
    let of_secret = move |secret: PartialObjectMeta<Secret>| {
        let name = secret.name_any();
        let clusters = known.state();
        let theirs = clusters
            .iter()
            .filter(|cluster| cluster.namespace() == secret.namespace() && depends_on(cluster, &name));
        theirs
            .map(|cluster| ObjectRef::from_obj(&**cluster))
            .collect::<Vec<_>>()
    };
    let stop = stop.shared();
    let tenants_loop = run_tenants(context.clone(), namespace, reader.clone(), stop.clone());
    let scan_demand = context.demand_probes.clone().triggers(reader.clone());
    let clusters_loop = Controller::for_stream(changed, reader)
        .with_config(Config::default().concurrency(8).debounce(Duration::from_millis(500)))
        .owns(scoped::<StatefulSet>(&client, namespace), ours())
        .owns(scoped::<Service>(&client, namespace), ours())
        .owns(scoped::<ConfigMap>(&client, namespace), ours())
        .watches(scoped::<Pod>(&client, namespace), ours(), of_pod)
        .watches_stream(tenants, of_tenant)
        .watches_stream(secrets, of_secret)
        .reconcile_on(scan_demand)
        .graceful_shutdown_on(stop)
        .run(reconcile, on_error, context)
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "controller error");
            }
        });
    futures::join!(clusters_loop, tenants_loop);
}

/// Runs the controller for orphaned tenants. It starts once the cluster cache is filled, or each tenant would cost a
/// request.
async fn run_tenants(
    context: Arc<Context>,
    namespace: Option<&str>,
    clusters: reflector::Store<TracingCluster>,
    stop: impl Future<Output = ()> + Clone + Send + Sync + 'static,
) {
    tokio::select! {
        _ = clusters.wait_until_ready() => {}
        () = stop.clone() => return,
    }
    let (reader, writer) = reflector::store();
    let tenants = scoped::<ParsedResource<TracingTenant>>(&context.client, namespace);
    let changed = watcher(tenants, watcher::Config::default().timeout(200))
        .default_backoff()
        .reflect(writer)
        .applied_objects()
        .predicate_filter(predicates::generation, Default::default());
    Controller::for_stream(changed, reader)
        .with_config(Config::default().concurrency(4).debounce(Duration::from_millis(500)))
        .graceful_shutdown_on(stop)
        .run(orphans::reconcile, orphans::on_error, context)
        .for_each(|_| std::future::ready(()))
        .await;
}

/// The cache may hold stand-ins, because a reconciliation reads its resource again.
fn with_stand_in<K>(event: watcher::Event<ParsedResource<K>>) -> watcher::Event<K> {
    use watcher::Event::{Apply, Delete, Init, InitApply, InitDone};
    match event {
        Apply(parsed) => Apply(parsed.resource),
        Delete(parsed) => Delete(parsed.resource),
        Init => Init,
        InitApply(parsed) => InitApply(parsed.resource),
        InitDone => InitDone,
    }
}

fn scoped<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

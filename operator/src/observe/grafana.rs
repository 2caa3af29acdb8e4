//! Discovers Grafanas with their sidecars, and reads their data sources from ConfigMaps, GrafanaDatasources and their API.
//!
//! **Always holds:** the contents of no Secret are read but this cluster's own. Of other TracingClusters' only the metadata is
//! listed. What the operator may not see is absent, and a Grafana that does not answer fails no reconciliation.

use std::collections::BTreeMap;

use crds::TracingClusterStatus;
use crds::cluster::grafana::GrafanaApi;
use crds::cluster::observability::When;
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, DynamicObject};
use kube::core::ObjectMeta;
use kube::{Client, ResourceExt as _};
use serde_json::Value;

use super::monitoring::{list, list_metadata};
use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::grafana_client::{OWNER, Problem, Session};
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::objects::grafana::conflicts::{Entry, History};
use crate::objects::grafana::inventory::{
    Coverage, ForeignDatasource, ForeignResource, Grafanas, Instance, Inventory, LOKI, LabelledObject, MountedFiles,
    PROMETHEUS, Scope, host_of, is_uid,
};
use crate::objects::grafana::provisioning::{Contents, WrittenFile};
use crate::objects::sidecar::{DATASOURCES, Sidecar, Sidecars, is_for_sidecar};
use crate::ownership::Owner;
use crate::refusal::tolerate;

/// The variables of k8s-sidecar that decide what it reads. Others may hold Grafana's password.
const VARIABLES: [&str; 7] = [
    "LABEL",
    "LABEL_VALUE",
    "METHOD",
    "NAMESPACE",
    "RELOAD_URL",
    "REQ_URL",
    "RESOURCE",
];
const CONFIG_MAP: &str = "v1/ConfigMap";
const SECRET: &str = "v1/Secret";
const PROVISIONING_FOLDER: &str = "/provisioning/datasources";

/// `written` has the cluster's objects in any namespace, and `status` is that of the last reconciliation.
pub(super) async fn read(
    client: &Client,
    cluster: &Cluster,
    served: &DiscoveredKinds,
    written: &[(&'static str, DynamicObject)],
    status: Option<&TracingClusterStatus>,
    now: Timestamp,
) -> Result<(Sidecars, Grafanas), kube::Error> {
    let mut sidecars = Sidecars::default();
    let mut grafanas = Grafanas {
        observed_at: now,
        had_resources: status.is_some_and(|status| status.datasources.iter().any(|source| source.target == "operator")),
        ..Grafanas::default()
    };
    let owner = Owner::from(cluster.locator());
    for (kind, object) in written.iter().filter(|(_, object)| is_for_sidecar(&object.name_any())) {
        sidecars
            .written
            .insert((kind, object.name_any(), object.namespace().unwrap_or_default()));
        grafanas
            .written
            .extend(written_file(kind, object).filter(|_| owner.owns(&object.metadata)));
    }
    if served.has(DiscoveredKinds::GRAFANA_DATASOURCE) {
        read_resources(client, cluster, &mut grafanas).await?;
        let own = own_resources(client, cluster.locator()).await?;
        grafanas.resource_namespaces = own.into_iter().filter_map(|resource| resource.namespace).collect();
    }
    let may_use_sidecar = cluster.spec.grafana.sidecar.enabled != When::Never;
    // A Grafana of grafana-operator may also have files, and one that had ours has to delete them.
    let has_external_instance = grafanas
        .instances
        .iter()
        .any(|instance| instance.external_host.is_some());
    if may_use_sidecar || has_external_instance || !grafanas.written.is_empty() {
        read_files(client, cluster, &mut sidecars, &mut grafanas).await?;
    }
    let apis = cluster.spec.grafana.api.iter();
    grafanas.apis = join_all(apis.map(|api| inventory_of(client, cluster, api, status))).await;
    Ok((sidecars, grafanas))
}

/// The cluster's GrafanaDatasources in any namespace.
pub(crate) async fn own_resources(client: &Client, cluster: Locator<'_>) -> Result<Vec<ObjectMeta>, kube::Error> {
    let selector = names::list_selector(cluster.name);
    let mut found = list_metadata(client, cluster, DiscoveredKinds::GRAFANA_DATASOURCE, &selector).await?;
    let owner = Owner::from(cluster);
    found.retain(|resource| owner.owns(resource));
    Ok(found)
}

/// The provisioning file in one of the cluster's own objects.
pub(crate) fn written_file(kind: &str, object: &DynamicObject) -> Option<WrittenFile> {
    let name = Some(object.name_any()).filter(|name| name.ends_with(DATASOURCES))?;
    let (key, value) = object.data["data"].as_object()?.iter().next()?;
    let text = match kind {
        SECRET => String::from_utf8(serde_json::from_value::<ByteString>(value.clone()).ok()?.0).ok()?,
        _ => value.as_str()?.to_owned(),
    };
    let contents = Contents::read(&text)?;
    Some(WrittenFile {
        is_secret: kind == SECRET,
        namespace: object.namespace().unwrap_or_default(),
        name,
        labels: object.labels().clone(),
        key: key.clone(),
        is_pruned: contents.prune,
        history: contents.into_history(),
    })
}

pub(crate) async fn pods(client: &Client, cluster: Locator<'_>) -> Result<Vec<Pod>, kube::Error> {
    let pods = list(client, cluster, "v1/Pod", &format!("{}=grafana", names::NAME)).await?;
    Ok(pods.into_iter().filter_map(|pod| pod.try_parse::<Pod>().ok()).collect())
}

async fn read_files(
    client: &Client,
    cluster: &Cluster,
    sidecars: &mut Sidecars,
    grafanas: &mut Grafanas,
) -> Result<(), kube::Error> {
    let label = &cluster.spec.grafana.sidecar.label;
    let labelled = |metadata: &ObjectMeta, kind: &str, sources| LabelledObject {
        namespace: metadata.namespace.clone().unwrap_or_default(),
        label_value: metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get(label))
            .cloned()
            .unwrap_or_default(),
        is_secret: kind == SECRET,
        sources,
    };
    let foreign = format!("{label},{}!={}", names::MANAGED_BY, names::MANAGER);
    // The spec's label may be no valid selector.
    let maps = tolerate(&[400], list(client, cluster.locator(), CONFIG_MAP, &foreign).await)?;
    for map in maps.iter().flatten() {
        let files = map.data["data"].as_object().into_iter().flatten();
        let files = files
            .filter(|(name, _)| is_yaml(name))
            .filter_map(|(_, file)| file.as_str());
        grafanas.labelled.push(labelled(
            &map.metadata,
            CONFIG_MAP,
            files.flat_map(ForeignDatasource::in_file).collect(),
        ));
        sidecars.labelled.extend(map.namespace());
    }
    let wanted = &cluster.spec.grafana.datasource;
    if maps.is_some() && (wanted.name.is_some() || wanted.uid.is_some() || wanted.is_default) {
        let of_clusters = format!("{label},{}", names::MANAGED_BY_US);
        for kind in [CONFIG_MAP, SECRET] {
            for metadata in list_metadata(client, cluster.locator(), kind, &of_clusters).await? {
                grafanas
                    .labelled
                    .push(labelled(&metadata, kind, claims(cluster, &metadata)));
            }
        }
    }
    let mut mounted_maps = BTreeMap::new();
    for pod in pods(client, cluster.locator()).await? {
        let containers = sidecars_of(&pod);
        if containers.iter().any(|sidecar| sidecar.is_for_datasources(label)) {
            grafanas.mounted.push(mounted(client, &pod, &mut mounted_maps).await?);
        }
        sidecars.containers.extend(containers);
    }
    Ok(())
}

fn is_yaml(name: &str) -> bool {
    name.ends_with(".yaml") || name.ends_with(".yml")
}

/// Namespace and name of the TracingCluster that has written an object.
fn owner_of(metadata: &ObjectMeta) -> Option<String> {
    let labels = metadata.labels.as_ref()?;
    labels
        .get(names::MANAGED_BY)
        .filter(|manager| *manager == names::MANAGER)?;
    let namespace = labels.get(names::NAMESPACE).or(metadata.namespace.as_ref())?;
    Some(format!("{namespace}/{}", labels.get(names::CLUSTER)?))
}

/// The data sources that another TracingCluster names in the annotation of its object.
fn claims(cluster: &Cluster, metadata: &ObjectMeta) -> Vec<ForeignDatasource> {
    let owner = owner_of(metadata).filter(|owner| *owner != format!("{}/{}", cluster.namespace, cluster.name));
    let annotation = owner
        .as_ref()
        .and(metadata.annotations.as_ref())
        .and_then(|all| all.get(names::CLAIMS));
    let entries: Vec<Value> = annotation
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let sources = entries.iter().map(|entry| ForeignDatasource {
        owner: owner.clone(),
        ..ForeignDatasource::of(entry)
    });
    sources.collect()
}

/// The files of ConfigMaps, by namespace and name. The replicas of a Grafana mount the same ones.
type MountedMaps = BTreeMap<(String, String), BTreeMap<String, String>>;

/// The files that the chart's value `datasources` gives a pod.
async fn mounted(client: &Client, pod: &Pod, known: &mut MountedMaps) -> Result<MountedFiles, kube::Error> {
    let namespace = pod.namespace().unwrap_or_default();
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let mounts = Vec::from_iter(mounts.filter(|mount| mount.mount_path.contains(PROVISIONING_FOLDER)));
    let mut sources = Vec::new();
    for mount in mounts {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let volume = volumes.find(|volume| volume.name == mount.name);
        let Some(map) = volume.and_then(|volume| volume.config_map.as_ref()) else {
            continue;
        };
        let key = (namespace.clone(), map.name.clone());
        if !known.contains_key(&key) {
            let found = Api::<ConfigMap>::namespaced(client.clone(), &namespace)
                .get(&map.name)
                .await;
            let files = tolerate(&[403, 404], found)?.and_then(|found| found.data);
            known.insert(key.clone(), files.unwrap_or_default());
        }
        let is_mounted = |name: &String| mount.sub_path.as_ref().map_or(is_yaml(name), |path| path == name);
        let files = known[&key].iter().filter(|(name, _)| is_mounted(name));
        sources.extend(files.flat_map(|(_, file)| ForeignDatasource::in_file(file)));
    }
    Ok(MountedFiles {
        namespace,
        pod: pod.name_any(),
        sources,
    })
}

pub(crate) fn sidecars_of(pod: &Pod) -> Vec<Sidecar> {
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
            pod: pod.name_any(),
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

/// The resources of grafana-operator. The data sources of tenants are left out: there may be thousands, and none is a link's target.
async fn read_resources(client: &Client, cluster: &Cluster, grafanas: &mut Grafanas) -> Result<(), kube::Error> {
    for grafana in list(client, cluster.locator(), "grafana.integreatly.org/v1beta1/Grafana", "").await? {
        grafanas.instances.push(Instance {
            external_host: grafana.data["spec"]["external"]["url"].as_str().and_then(host_of),
            metadata: grafana.metadata,
        });
    }
    let own_name = format!("{}/{}", cluster.namespace, cluster.name);
    let without_tenant = format!("!{}", names::TENANT);
    for resource in list(
        client,
        cluster.locator(),
        DiscoveredKinds::GRAFANA_DATASOURCE,
        &without_tenant,
    )
    .await?
    {
        let spec = &resource.data["spec"];
        let mut source = ForeignDatasource::of(&spec["datasource"]);
        let chosen = spec["uid"].as_str().filter(|uid| is_uid(uid)).map(str::to_owned);
        source.uid = chosen.or(source.uid).or(resource.uid());
        source.owner = owner_of(&resource.metadata);
        if source.owner.as_ref() == Some(&own_name) {
            grafanas.own_resources.push(entry_of(source));
        } else if resource.metadata.deletion_timestamp.is_none() {
            let scope = Scope::of(&resource.namespace().unwrap_or_default(), spec);
            grafanas.resources.push(ForeignResource { scope, source });
        }
    }
    Ok(())
}

fn entry_of(source: ForeignDatasource) -> Entry {
    Entry {
        name: source.name,
        uid: source.uid.unwrap_or_default(),
        is_default: source.is_default,
    }
}

async fn inventory_of(
    client: &Client,
    cluster: &Cluster,
    api: &GrafanaApi,
    status: Option<&TracingClusterStatus>,
) -> Inventory {
    list_by_api(client, cluster, api).await.unwrap_or_else(|problem| {
        // The web UI keeps its links while Grafana is down.
        let links = status
            .iter()
            .flat_map(|status| &status.links)
            .filter(|link| link.target == api.url);
        let known = links.filter_map(|link| {
            let (_, kind) = [("logs", LOKI), ("metrics", PROMETHEUS)]
                .into_iter()
                .find(|(name, _)| *name == link.name)?;
            Some(ForeignDatasource {
                name: link.datasource_name.clone()?,
                uid: link.datasource_uid.clone(),
                kind: kind.to_owned(),
                ..ForeignDatasource::default()
            })
        });
        Inventory {
            others: known.collect(),
            ..Inventory::unseen(problem.to_string())
        }
    })
}

async fn list_by_api(client: &Client, cluster: &Cluster, api: &GrafanaApi) -> Result<Inventory, Problem> {
    let session = Session::open(client, cluster.locator(), api).await?;
    let chosen_uid = cluster.spec.grafana.datasource.uid.as_ref();
    let mut inventory = Inventory {
        coverage: Coverage::Complete,
        others: Vec::new(),
        history: History::default(),
    };
    for fields in session.list().await? {
        let mut source = ForeignDatasource::of(&fields);
        source.owner = fields["jsonData"][OWNER].as_str().map(str::to_owned);
        // One without any cluster's mark is adopted, so that it can move here from another way of provisioning.
        let has_our_uid = source
            .uid
            .as_ref()
            .is_some_and(|uid| uid.starts_with("trc-") || Some(uid) == chosen_uid);
        let is_adoptable = source.owner.is_none() && has_our_uid && source.kind == "tempo";
        if is_adoptable || source.owner.as_ref() == Some(&session.owner) {
            inventory.history.entries.push(entry_of(source));
        } else {
            // Grafana moves the default to the newest, so it conflicts only with one that is set again.
            source.is_default &= fields["readOnly"] == true || source.owner.is_some();
            inventory.others.push(source);
        }
    }
    Ok(inventory)
}

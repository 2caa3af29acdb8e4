//! Applies the desired objects, corrects drift, and prunes obsolete objects.
//!
//! Server-side apply under one field manager. **Always holds:** an object is written only if its desired state has
//! changed (by its hash, which the object carries) or if our fields have drifted; a settled cluster is not written to.
//! Only an object of the cluster ([`Owner::owns`]) is written or pruned; a name conflict is reported and left alone.
//! Not here: deleting pods, claims and StatefulSets (`action`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions};
use kube::core::Status;
use kube::{Client, ResourceExt as _};
use serde_json::Value;

use crate::api::patch_params;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::grafana::IMMUTABLE;
use crate::objects::kinds::{DEPLOYMENT, INGRESS, all, is_optional, kind_of, resource_type, type_meta};
use crate::objects::{DiscoveredKinds, Objects, add_common_metadata};
use crate::observe::state::ExternalState;
use crate::ownership::{CLAIM, NameConflict, Owner, advice};
use crate::quantity;
use crate::refusal::{causes, is_permanent, message, tolerate};

/// Built-in kinds that are pruned when they are no longer desired.
const PRUNED_KINDS: [&str; 7] = [
    "v1/ServiceAccount",
    "v1/ConfigMap",
    "v1/Secret",
    "v1/Service",
    "policy/v1/PodDisruptionBudget",
    "networking.k8s.io/v1/NetworkPolicy",
    INGRESS,
];
/// A kind is listed namespace by namespace if it is wanted in no more than this many.
const LISTED_NAMESPACES_MAX: usize = 3;
/// StatefulSets are applied but never pruned.
const SET: &str = "apps/v1/StatefulSet";

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Objects that were written or deleted, as kind and name.
    pub(super) written: Vec<String>,
    /// Non-fatal failures, as kind, name and reason.
    pub(super) failed: Vec<String>,
    /// Foreign objects under names that the nodes or their clients need.
    pub(super) taken: Vec<NameConflict>,
    /// The live GrafanaDatasources that needed no write, by name.
    pub(super) datasources: BTreeMap<String, DynamicObject>,
}

/// Applies the desired objects and prunes the rest.
pub(super) async fn apply(
    client: &Client,
    cluster: &Cluster,
    objects: &Objects,
    external: &ExternalState,
) -> Result<Outcome, kube::Error> {
    let mut wanted = all(objects).map_err(kube::Error::SerdeError)?;
    for object in &mut wanted {
        add_common_metadata(&mut object.metadata, cluster);
    }
    let owner = Owner::from(cluster.locator());
    let mut applied = Outcome::default();
    let mut places: BTreeSet<(String, String)> = BTreeSet::new();
    for &kind in PRUNED_KINDS.iter().chain(&[SET]).chain(&external.served.0) {
        places.insert((kind.to_owned(), cluster.namespace.clone()));
    }
    // A token must not stay in a namespace that the spec no longer names.
    for (kind, namespace) in &external.places {
        places.insert(((*kind).to_owned(), namespace.clone()));
    }
    for object in &wanted {
        let namespace = object.namespace().unwrap_or_else(|| cluster.namespace.clone());
        places.insert((kind_of(object), namespace));
    }
    let selector = ListParams::default().labels(&names::list_selector(&cluster.name));
    let mut live: BTreeMap<(String, String, String), DynamicObject> = BTreeMap::new();
    let mut unlisted = BTreeSet::new();
    let mut widespread = list_widespread(client, &places, &selector).await?;
    for (kind, namespace) in &places {
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource_type(kind));
        let listed = match widespread.get_mut(kind.as_str()) {
            Some(by_namespace) => Ok(by_namespace.remove(namespace).unwrap_or_default()),
            None => api.list(&selector).await.map(|list| list.items),
        };
        match listed {
            Ok(objects) => {
                for mut object in objects {
                    // List items carry no apiVersion or kind.
                    object.types = Some(type_meta(kind));
                    live.insert((kind.clone(), namespace.clone(), object.name_any()), object);
                }
            }
            // Third-party kinds may vanish or be forbidden. A kind that cannot be listed is not written, or it would be
            // rewritten on every run.
            Err(error) if is_optional(kind, namespace, cluster) => {
                unlisted.insert((kind.clone(), namespace.clone()));
                applied.failed.push(format!("{kind}: {}", message(&error)));
            }
            Err(error) => return Err(error),
        }
    }
    let is_spared = |kind: &str, name: &str| {
        let mut spared = cluster.hold.iter().flat_map(|hold| &hold.spared);
        let mut issued = objects.scanners.iter().flat_map(|pool| &pool.issued_secret);
        spared.any(|spared| spared.0 == kind && spared.1 == name)
            || (kind == "v1/Secret" && issued.any(|issued| issued == name))
    };
    // One refused object must not keep a revocation or a repair from the others. Only the pods wait for it.
    let mut refusal = None;
    for object in wanted {
        let kind = kind_of(&object);
        if is_spared(&kind, &object.name_any()) || (kind == SET && refusal.is_some()) {
            continue;
        }
        let namespace = object.namespace().unwrap_or_else(|| cluster.namespace.clone());
        if unlisted.contains(&(kind.clone(), namespace.clone())) {
            continue;
        }
        let key = (kind.clone(), namespace.clone(), object.name_any());
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(&kind));
        let applying = async {
            let found = match live.remove(&key) {
                Some(found) => Some(found),
                // An object without our labels may still exist under this name.
                None => api.get_opt(&key.2).await?,
            };
            if let Some(found) = found.as_ref().filter(|found| !owner.owns(&found.metadata)) {
                return Ok(WriteResult::Taken(NameConflict::new(&kind, &key.2, &found.metadata)));
            }
            if kind == SET
                && let Some(taken) = claim_taken(client, &owner, cluster, &object, found.as_ref()).await?
            {
                return Ok(WriteResult::Taken(taken));
            }
            let is_written = apply_one(&api, object, found.as_ref()).await?;
            Ok(if is_written {
                WriteResult::Written
            } else {
                WriteResult::Unchanged(found.map(Box::new))
            })
        };
        match applying.await {
            Ok(WriteResult::Unchanged(Some(found))) if kind == DiscoveredKinds::GRAFANA_DATASOURCE => {
                applied.datasources.insert(key.2, *found);
            }
            Ok(WriteResult::Unchanged(_)) => {}
            Ok(WriteResult::Written) => applied.written.push(format!("{kind} {}", key.2)),
            Ok(WriteResult::Taken(taken)) if is_optional(&kind, &namespace, cluster) => {
                applied.failed.push(format!("{kind} {}: {}", key.2, advice(&[taken])));
            }
            Ok(WriteResult::Taken(taken)) => applied.taken.push(taken),
            Err(error) if is_optional(&kind, &namespace, cluster) => {
                applied.failed.push(format!("{kind} {}: {}", key.2, message(&error)));
            }
            Err(error) if is_permanent(&error) => refusal = refusal.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    if let Some(error) = refusal {
        return Err(error);
    }
    for ((kind, namespace, name), object) in live {
        let was_applied = object.annotations().contains_key(names::APPLIED);
        if kind == SET || !was_applied || is_spared(&kind, &name) || !owner.owns(&object.metadata) {
            continue;
        }
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(&kind));
        match delete(&api, &object).await {
            Ok(()) => applied.written.push(format!("{kind} {name} (deleted)")),
            Err(error) => applied.failed.push(format!("{kind} {name}: {}", message(&error))),
        }
    }
    // A merge patch leaves the chart's objects to Helm, Argo CD or Flux, which ignore labels that they did not write.
    for (kind, name, labels) in &objects.prometheus.operator_labels {
        let api =
            Api::<DynamicObject>::namespaced_with(client.clone(), &cluster.operator_namespace, &resource_type(kind));
        let patch = Patch::Merge(serde_json::json!({"metadata": {"labels": labels}}));
        match api.patch(name, &patch_params(), &patch).await {
            Ok(_) => applied.written.push(format!("{kind} {name}")),
            Err(error) => applied.failed.push(format!("{kind} {name}: {}", message(&error))),
        }
    }
    Ok(applied)
}

type ByNamespace = BTreeMap<String, Vec<DynamicObject>>;

/// Lists each kind that is wanted in many namespaces, such as those of the tenants, with one request. A kind is absent if RBAC
/// forbids that.
async fn list_widespread<'a>(
    client: &Client,
    places: &'a BTreeSet<(String, String)>,
    selector: &ListParams,
) -> Result<BTreeMap<&'a str, ByNamespace>, kube::Error> {
    let kinds = Vec::from_iter(places.iter().map(|(kind, _)| kind.as_str()));
    let kinds = Vec::from_iter(
        kinds
            .chunk_by(PartialEq::eq)
            .filter(|same| same.len() > LISTED_NAMESPACES_MAX)
            .map(|same| same[0]),
    );
    let mut found = BTreeMap::<_, ByNamespace>::new();
    for kind in kinds {
        let api = Api::<DynamicObject>::all_with(client.clone(), &resource_type(kind));
        let Some(list) = tolerate(&[403, 404], api.list(selector).await)? else {
            continue;
        };
        let by_namespace = found.entry(kind).or_default();
        for object in list {
            by_namespace
                .entry(object.namespace().unwrap_or_default())
                .or_default()
                .push(object);
        }
    }
    Ok(found)
}

/// Applies one object by itself, and returns its uid. The next [`apply`] prunes it unless it is desired.
pub(crate) async fn apply_single(
    client: &Client,
    cluster: &Cluster,
    object: &impl serde::Serialize,
) -> Result<Result<String, NameConflict>, kube::Error> {
    let object = serde_json::to_value(object).and_then(serde_json::from_value::<DynamicObject>);
    let mut object = object.map_err(kube::Error::SerdeError)?;
    add_common_metadata(&mut object.metadata, cluster);
    let (kind, name) = (kind_of(&object), object.name_any());
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &cluster.namespace, &resource_type(&kind));
    let found = api.get_opt(&name).await?;
    if let Some(found) = found
        .as_ref()
        .filter(|found| !Owner::from(cluster.locator()).owns(&found.metadata))
    {
        return Ok(Err(NameConflict::new(&kind, &name, &found.metadata)));
    }
    apply_one(&api, object, found.as_ref()).await?;
    Ok(Ok(api.get(&name).await?.uid().unwrap_or_default()))
}

enum WriteResult {
    Unchanged(Option<Box<DynamicObject>>),
    Written,
    /// Not written: a foreign object has the name.
    Taken(NameConflict),
}

/// A foreign volume claim that the StatefulSet would adopt for a future pod.
async fn claim_taken(
    client: &Client,
    owner: &Owner,
    cluster: &Cluster,
    wanted: &DynamicObject,
    found: Option<&DynamicObject>,
) -> Result<Option<NameConflict>, kube::Error> {
    let replicas = |set: &DynamicObject| set.data["spec"]["replicas"].as_u64().unwrap_or_default();
    let api = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &cluster.namespace);
    for ordinal in found.map_or(0, replicas)..replicas(wanted) {
        let name = names::claim(&format!("{}-{ordinal}", wanted.name_any()));
        if let Some(claim) = api.get_metadata_opt(&name).await?
            && !owner.owns(&claim.metadata)
        {
            return Ok(Some(NameConflict::new(CLAIM, &name, &claim.metadata)));
        }
    }
    Ok(None)
}

async fn delete(api: &Api<DynamicObject>, object: &DynamicObject) -> Result<(), kube::Error> {
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: object.uid(),
        resource_version: None,
    });
    tolerate(&[404], api.delete(&object.name_any(), &params).await).map(drop)
}

/// Applies an object unless the live one matches it; returns whether it wrote.
async fn apply_one(
    api: &Api<DynamicObject>,
    mut object: DynamicObject,
    live: Option<&DynamicObject>,
) -> Result<bool, kube::Error> {
    let text = serde_json::to_string(&object).map_err(kube::Error::SerdeError)?;
    let hash = names::hash(text);
    object.annotations_mut().insert(names::APPLIED.to_owned(), hash);
    if let Some(live) = live {
        let (wanted, found) = (
            serde_json::to_value(&object).map_err(kube::Error::SerdeError)?,
            serde_json::to_value(live).map_err(kube::Error::SerdeError)?,
        );
        if is_subset(&wanted, &found) {
            return Ok(false);
        }
        // The uid makes the write fail if the object was replaced since it was read.
        object.metadata.uid.clone_from(&live.metadata.uid);
        if kind_of(&object) == SET {
            // The set may have been scaled since it was read.
            object
                .metadata
                .resource_version
                .clone_from(&live.metadata.resource_version);
        }
        if kind_of(&object) == DEPLOYMENT && object.data["spec"]["replicas"].is_null() {
            // An autoscaler owns the count. If we wrote it last, an apply without it would reset it to 1.
            object.data["spec"]["replicas"] = live.data["spec"]["replicas"].clone();
        }
        let fixed = |object: &DynamicObject| object.annotations().get(IMMUTABLE).cloned();
        if fixed(&object) != fixed(live) && fixed(&object).is_some() {
            delete(api, live).await?;
            // grafana-operator's finalizer keeps the name in use, so a later run creates the successor.
            if !live.finalizers().is_empty() {
                return Ok(true);
            }
            object.metadata.uid = None;
        }
    }
    let name = object.name_any();
    let mut as_ours = PatchParams::apply(names::MANAGER);
    // Where nothing was found, a conflict means that an object of that name was created meanwhile.
    as_ours.force = live.is_some();
    let object = &object;
    match api.patch(&name, &as_ours, &Patch::Apply(object)).await {
        Ok(_) => Ok(true),
        // Server-side apply merges ports by number, so a manually changed port stays beside ours under the same name,
        // which is invalid. Replace the whole list then.
        Err(kube::Error::Api(status)) if live.is_some() && is_port_conflict(&status) => {
            let patch = serde_json::json!({"spec": object.data["spec"]});
            api.patch(&name, &patch_params(), &Patch::Merge(&patch)).await?;
            api.patch(&name, &as_ours, &Patch::Apply(object)).await?;
            Ok(true)
        }
        Err(error) => Err(error),
    }
}

fn is_port_conflict(refusal: &Status) -> bool {
    refusal.code == 422 && causes(refusal).any(|cause| cause.field.starts_with("spec.ports"))
}

/// Whether `wanted` is a subset of `found`. Maps and keyed lists may have further entries, in any order.
fn is_subset(wanted: &Value, found: &Value) -> bool {
    match (wanted, found) {
        (Value::Object(wanted), Value::Object(found)) => wanted.iter().all(|(key, value)| {
            // The API server omits empty fields.
            found
                .get(key)
                .map_or_else(|| is_empty(value), |found| is_subset(value, found))
        }),
        (Value::Array(wanted), Value::Array(found)) => {
            let key = ["name", "mountPath", "containerPort", "uid"]
                .into_iter()
                .find(|key| wanted.iter().all(|entry| entry.get(key).is_some()));
            match key.filter(|_| !wanted.is_empty()) {
                Some(key) => wanted.iter().all(|entry| {
                    let counterpart = found.iter().find(|found| found.get(key) == entry.get(key));
                    counterpart.is_some_and(|counterpart| is_subset(entry, counterpart))
                }),
                None => {
                    wanted.len() == found.len()
                        && wanted.iter().zip(found).all(|(wanted, found)| is_subset(wanted, found))
                }
            }
        }
        (Value::String(wanted), Value::String(found)) => wanted == found || is_same_amount(wanted, found),
        (Value::Number(wanted), Value::Number(found)) => wanted == found || wanted.as_f64() == found.as_f64(),
        (wanted, found) => wanted == found || (is_empty(wanted) && is_empty(found)),
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(map) => map.values().all(is_empty),
        Value::Array(list) => list.is_empty(),
        _ => false,
    }
}

/// The API server normalizes quantities: "0.5" becomes "500m".
fn is_same_amount(a: &str, b: &str) -> bool {
    let is_number = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    is_number(a) && is_number(b) && quantity::is_same(&Quantity(a.to_owned()), &Quantity(b.to_owned()))
}

#[cfg(test)]
mod tests {
    //! Tests whether a desired and a live object call for a write.

    use serde_json::json;

    use super::is_subset;

    #[test]
    fn fields_added_by_the_api_server_are_no_drift() {
        for (wanted, found, same) in [
            (json!({"a": 1}), json!({"a": 1, "b": 2}), true),
            (json!({"a": 1}), json!({"a": 2}), false),
            (json!({"a": {}}), json!({}), true),
            (
                json!({"a": [{"name": "x", "v": 1}]}),
                json!({"a": [{"name": "y"}, {"name": "x", "v": 1, "w": 2}]}),
                true,
            ),
            (
                json!({"a": [{"name": "x", "v": 1}]}),
                json!({"a": [{"name": "x", "v": 3}]}),
                false,
            ),
            (json!({"a": ["x"]}), json!({"a": ["x", "y"]}), false),
            (json!({"cpu": "0.5"}), json!({"cpu": "500m"}), true),
            (json!({"cpu": "0.5"}), json!({"cpu": "600m"}), false),
            (json!({"image": "a:1"}), json!({"image": "a:2"}), false),
        ] {
            assert_eq!(is_subset(&wanted, &found), same, "{wanted} in {found}");
        }
    }
}

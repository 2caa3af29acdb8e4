//! Reads the TracingClusters, TracingTenants and Namespaces from Kubernetes, with `get` and `list` alone.
//!
//! **Always holds:** a failed read is never taken for absence. Where a kind cannot be listed in all namespaces, the objects that
//! the files name are read, and the kind is reported as unlisted.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use crds::{TracingCluster, TracingTenant};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, TypeMeta};
use kube::{Client, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::revision::{Id, Kind, Revision};
use crate::refusal::{self, tolerate};

pub(super) type Objects = BTreeMap<Id, DynamicObject>;

#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) objects: Objects,
    pub(super) unlisted: BTreeSet<Kind>,
}

pub(super) fn parse<K: DeserializeOwned>(object: &DynamicObject) -> anyhow::Result<K> {
    Ok(serde_path_to_error::deserialize(json!(object))?)
}

fn resource(kind: Kind) -> ApiResource {
    match kind {
        Kind::Cluster => ApiResource::erase::<TracingCluster>(&()),
        Kind::Tenant => ApiResource::erase::<TracingTenant>(&()),
        _ => ApiResource::erase::<Namespace>(&()),
    }
}

/// The API of a resource or of Namespaces. An empty `namespace` stands for all.
pub(super) fn api(client: &Client, kind: Kind, namespace: &str) -> Api<DynamicObject> {
    match namespace {
        "" => Api::all_with(client.clone(), &resource(kind)),
        _ => Api::namespaced_with(client.clone(), namespace, &resource(kind)),
    }
}

pub(super) async fn read(client: &Client, revisions: &[&Revision]) -> anyhow::Result<Stored> {
    let mut stored = Stored::default();
    let reading = Box::pin(stored.fill(client, revisions)).await;
    reading.map_err(|error| anyhow!("cannot read from Kubernetes: {}", refusal::message(&error)))?;
    Ok(stored)
}

impl Stored {
    async fn fill(&mut self, client: &Client, revisions: &[&Revision]) -> Result<(), kube::Error> {
        let manifests = || revisions.iter().flat_map(|revision| &revision.manifests);
        let written = |kind: Kind| manifests().map(|(id, _)| id).filter(move |id| id.kind == kind);
        let mut clusters = BTreeSet::from_iter(manifests().filter_map(|(id, manifest)| id.cluster(&manifest.object)));

        if !self.list_everywhere(client, Kind::Tenant).await? {
            let of_tenants = written(Kind::Tenant).map(|id| &id.namespace);
            for namespace in BTreeSet::from_iter(of_tenants.chain(written(Kind::Namespace).map(|id| &id.name))) {
                self.list(client, Kind::Tenant, namespace).await?;
            }
            for namespace in BTreeSet::from_iter(clusters.iter().map(|id| &id.namespace)) {
                tolerate(&[403], self.list(client, Kind::Tenant, namespace).await)?;
            }
        }
        let is_in_written = |id: &Id| written(Kind::Namespace).any(|namespace| namespace.name == id.namespace);
        if !self.list_everywhere(client, Kind::Cluster).await? {
            let tenants = self.objects.iter().filter(|(id, _)| is_in_written(id));
            clusters.extend(tenants.filter_map(|(id, tenant)| id.cluster(tenant)));
            for id in clusters.clone() {
                self.get(client, id).await?;
            }
            for namespace in written(Kind::Namespace) {
                self.list(client, Kind::Cluster, &namespace.name).await?;
            }
        }
        if !self.list_everywhere(client, Kind::Namespace).await? {
            let tenants = manifests().map(|(id, manifest)| (id, &manifest.object));
            let tenants = tenants.chain(&self.objects).filter(|(id, tenant)| {
                let cluster = id.cluster(tenant);
                cluster.is_some_and(|cluster| cluster.namespace != id.namespace && clusters.contains(&cluster))
            });
            let of_tenants = tenants.map(|(id, _)| Id::of_namespace(&id.namespace));
            for id in BTreeSet::from_iter(of_tenants.chain(written(Kind::Namespace).cloned())) {
                self.get(client, id).await?;
            }
        }
        Ok(())
    }

    /// Returns false if RBAC forbids the list.
    async fn list_everywhere(&mut self, client: &Client, kind: Kind) -> Result<bool, kube::Error> {
        let is_listed = tolerate(&[403], self.list(client, kind, "").await)?.is_some();
        self.unlisted.extend((!is_listed).then_some(kind));
        Ok(is_listed)
    }

    /// The API server answers 404 while a kind is not installed, as before the first sync.
    async fn list(&mut self, client: &Client, kind: Kind, namespace: &str) -> Result<(), kube::Error> {
        let found = api(client, kind, namespace).list(&ListParams::default()).await;
        for object in tolerate(&[404], found)?.into_iter().flatten() {
            self.insert(kind, object);
        }
        Ok(())
    }

    async fn get(&mut self, client: &Client, id: Id) -> Result<(), kube::Error> {
        if let Some(object) = api(client, id.kind, &id.namespace).get_opt(&id.name).await? {
            self.insert(id.kind, object);
        }
        Ok(())
    }

    fn insert(&mut self, kind: Kind, mut object: DynamicObject) {
        // The items of a list may lack their type.
        let ApiResource { api_version, .. } = resource(kind);
        object.types = Some(TypeMeta {
            api_version,
            kind: kind.name().to_owned(),
        });
        let id = Id {
            kind,
            namespace: object
                .namespace()
                .filter(|_| kind != Kind::Namespace)
                .unwrap_or_default(),
            name: object.name_any(),
        };
        self.objects.insert(id, object);
    }
}

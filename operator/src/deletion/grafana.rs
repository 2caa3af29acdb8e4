//! Takes the data sources of a deleted cluster out of Grafana. grafana-operator does that when their resources are deleted.
//!
//! **Always holds:** no Grafana blocks a deletion, and no read token stays in another namespace.

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use kube::api::{Api, DeleteParams, DynamicObject, Patch};
use kube::{Client, Error, ResourceExt as _};
use serde_json::json;

use crate::api::patch_params;
use crate::cluster::locator::Locator;
use crate::grafana_client::{Problem, Session};
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::objects::grafana::operator::HEADERS_SUFFIX;
use crate::objects::kinds::resource_type;
use crate::objects::sidecar::{Sidecar, is_for_sidecar};
use crate::observe::grafana::{own_resources, pods, sidecars_of, written_file};
use crate::observe::monitoring::written_anywhere;
use crate::ownership::Owner;
use crate::refusal::{is_permanent, tolerate};

/// The time for all requests to one Grafana; enough for the data sources of a thousand tenants.
const API_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// A running sidecar gets a few seconds to pass the deletions on.
    Waiting,
    Done,
}

/// Replaces the provisioning files by their deletions, and deletes the objects once Grafana has read them. While its sidecar does not
/// run, they stay for its next start. Owner references would do neither, and cannot cross namespaces.
pub(super) async fn retire_files(client: &Client, cluster: Locator<'_>) -> Result<Progress, Error> {
    let owner = Owner::from(cluster);
    let mut objects = written_anywhere(client, cluster).await?;
    objects.retain(|(_, object)| {
        let name = object.name_any();
        owner.owns(&object.metadata) && (is_for_sidecar(&name) || name.ends_with(HEADERS_SUFFIX))
    });
    if objects.is_empty() {
        return Ok(Progress::Done);
    }
    let mut sidecars = Vec::from_iter(pods(client, cluster).await?.iter().flat_map(sidecars_of));
    sidecars.retain(|sidecar| {
        sidecar.is_for_datasources(&cluster.spec.grafana.sidecar.label) && sidecar.is_ready && sidecar.reloads()
    });
    let owner_name = format!("{}/{}", cluster.namespace, cluster.name);
    let mut progress = Progress::Done;
    for (kind, object) in objects {
        let namespace = object.namespace().unwrap_or_default();
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(kind));
        let is_watched = sidecars.iter().any(|sidecar: &Sidecar| sidecar.watches(&namespace));
        if let Some(file) = written_file(kind, &object)
            && let Some(text) = file.retired(&owner_name, is_watched, Timestamp::now())
        {
            let contents = if file.is_secret {
                json!(ByteString(text.into_bytes()))
            } else {
                json!(text)
            };
            let patch = json!({"metadata": {"ownerReferences": null, "annotations": {names::CLAIMS: null}}, "data": {&file.key: contents}});
            match api.patch(&file.name, &patch_params(), &Patch::Merge(&patch)).await {
                Ok(_) => {
                    progress = if is_watched { Progress::Waiting } else { progress };
                    continue;
                }
                Err(error) if is_permanent(&error) => {}
                failed => drop(tolerate(&[404], failed)?),
            }
        }
        tolerate(&[404], api.delete(&object.name_any(), &DeleteParams::default()).await)?;
    }
    Ok(progress)
}

/// Deletes the GrafanaDatasources that have no owner reference, because they are in another namespace.
pub(super) async fn delete_resources(client: &Client, cluster: Locator<'_>) -> Result<(), Error> {
    let kind = resource_type(DiscoveredKinds::GRAFANA_DATASOURCE);
    for resource in own_resources(client, cluster).await? {
        if let (Some(namespace), Some(name), None) = (resource.namespace, resource.name, resource.owner_references) {
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &kind);
            tolerate(&[404], api.delete(&name, &DeleteParams::default()).await)?;
        }
    }
    Ok(())
}

/// One attempt for each Grafana of `spec.grafana.api`.
pub(super) async fn delete_by_api(client: &Client, cluster: Locator<'_>) {
    let attempts = cluster.spec.grafana.api.iter().map(|api| async move {
        let deleting = async { Session::open(client, cluster, api).await?.prune(|_| false).await };
        let timed_out = || Err(Problem::Unreachable(format!("{} answers too slowly", api.url)));
        if let Err(problem) = tokio::time::timeout(API_TIME_MAX, deleting).await.unwrap_or_else(|_| timed_out()) {
            tracing::warn!(cluster = cluster.name, namespace = cluster.namespace, %problem, "the data sources stay in Grafana");
        }
    });
    join_all(attempts).await;
}

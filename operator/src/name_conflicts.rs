//! Detects object names that are already taken, before any object of the cluster is created.
//!
//! [`crate::ownership`] decides which cluster owns an object.

use std::collections::BTreeSet;

use crds::TracingCluster;
use crds::cluster::DeletionPolicy;
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::security::TlsMode;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::api::{Api, DynamicObject, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster::{Cluster, Environment, Lookups};
use crate::names;
use crate::objects::kinds::{all, is_optional, kind_of, resource_type};
use crate::objects::scanners::{Release, ScannerInputs};
use crate::objects::{DiscoveredKinds, ObjectInputs, build};
use crate::observe::prefix_conflict::rank;
use crate::ownership::{CLAIM, NameConflict, Owner};
use crate::parsed::ParsedResource;
use crate::refusal;
use crate::validate::validate;

/// Concurrent requests to the API server.
const LOOKUPS_MAX: usize = 8;

/// An object by kind, namespace and name.
type ObjectKey = (String, String, String);

/// The objects that a new cluster creates.
fn initial_objects(cluster: &Cluster, served: &DiscoveredKinds) -> Result<BTreeSet<ObjectKey>, kube::Error> {
    let given = ObjectInputs {
        pods: cluster.spread(cluster.replicas),
        served: served.clone(),
        scanners: cluster.scanners.as_ref().map(|_| ScannerInputs {
            replicas: None,
            release: Release::of(cluster),
        }),
        ..ObjectInputs::default()
    };
    let key = |kind: &str, name: String| (kind.to_owned(), cluster.namespace.clone(), name);
    let objects = all(&build(cluster, &given)).map_err(kube::Error::SerdeError)?;
    let mut initial_objects: BTreeSet<ObjectKey> = objects
        .iter()
        .map(|object| {
            let namespace = object.namespace().unwrap_or_else(|| cluster.namespace.clone());
            (kind_of(object), namespace, object.name_any())
        })
        .collect();
    if cluster.has_certificates() {
        match cluster.spec.tls.mode {
            TlsMode::SelfSigned => initial_objects.extend([
                key("v1/Secret", names::ca(&cluster.name)),
                key("v1/Secret", names::peer_tls(&cluster.name)),
            ]),
            // cert-manager would overwrite any Secret of that name.
            TlsMode::CertManager => initial_objects.extend([key("v1/Secret", names::peer_tls(&cluster.name))]),
            _ => {}
        }
    }
    if cluster.scanners.is_some() && cluster.spec.tls.mode != TlsMode::Secret {
        initial_objects.insert(key("v1/Secret", names::scanner_tls(&cluster.name)));
    }
    match cluster.spec.client_tls.mode {
        ClientTlsMode::SelfSigned if cluster.spec.client_tls.ca_secret_ref.is_none() => initial_objects.extend([
            key("v1/Secret", names::client_ca(&cluster.name)),
            key("v1/Secret", names::client_tls(&cluster.name)),
        ]),
        ClientTlsMode::SelfSigned | ClientTlsMode::CertManager | ClientTlsMode::OpenShift => {
            initial_objects.insert(key("v1/Secret", names::client_tls(&cluster.name)));
        }
        ClientTlsMode::Disabled | ClientTlsMode::Secret => {}
    }
    // A StatefulSet adopts any claim with the expected name.
    for (group, pods) in cluster.groups.iter().zip(&given.pods) {
        let pods = (0..*pods).map(|ordinal| names::pod(&cluster.name, &group.name, ordinal));
        initial_objects.extend(pods.map(|pod| key(CLAIM, names::claim(&pod))));
    }
    if cluster.spec.deletion_policy == DeletionPolicy::DeleteAll {
        initial_objects.insert(key("batch/v1/Job", names::purge(&cluster.name)));
    }
    Ok(initial_objects)
}

/// Finds the names that a new cluster needs and that are taken, by existing objects or by an older TracingCluster in
/// the same namespace.
pub(crate) async fn find(
    client: &Client,
    resource: &TracingCluster,
    cluster: &Cluster,
    served: &DiscoveredKinds,
    environment: &Environment,
) -> Result<Vec<NameConflict>, kube::Error> {
    let wanted = initial_objects(cluster, served)?;
    let mut taken = by_clusters(client, resource, &wanted, served, environment).await?;
    if !taken.is_empty() {
        return Ok(taken);
    }
    let owner = Owner::from(cluster.locator());
    // The futures own their data, or they would not be `Send`.
    let requests = wanted.into_iter().map(|(kind, namespace, name)| {
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource_type(&kind));
        let is_optional = is_optional(&kind, &namespace, cluster);
        async move {
            match api.get_metadata_opt(&name).await {
                Ok(found) => Ok(found.map(|found| (kind, found.metadata))),
                // An unreadable kind cannot be written either; the write reports the error.
                Err(error) if is_optional && refusal::is_permanent(&error) => Ok(None),
                Err(error) => Err(error),
            }
        }
    });
    let found: Vec<_> = futures::stream::iter(requests)
        .buffered(LOOKUPS_MAX)
        .try_collect()
        .await?;
    let others = found.into_iter().flatten().filter(|(_, object)| !owner.owns(object));
    taken.extend(
        others.map(|(kind, object)| NameConflict::new(&kind, object.name.as_deref().unwrap_or_default(), &object)),
    );
    Ok(taken)
}

/// Names that an older cluster needs too. Two clusters created together must not each get half of them.
async fn by_clusters(
    client: &Client,
    resource: &TracingCluster,
    wanted: &BTreeSet<ObjectKey>,
    served: &DiscoveredKinds,
    environment: &Environment,
) -> Result<Vec<NameConflict>, kube::Error> {
    let namespace = resource.namespace().unwrap_or_default();
    let clusters = Api::<ParsedResource<TracingCluster>>::namespaced(client.clone(), &namespace)
        .list(&ListParams::default())
        .await?;
    let mut taken = BTreeSet::new();
    let readable = clusters.into_iter().filter_map(ParsedResource::readable);
    let older = readable.filter(|other| rank(other) < rank(resource));
    for other in older {
        // An invalid cluster creates no objects.
        let Ok(cluster) = validate(&other, &Lookups::default(), environment) else {
            continue;
        };
        for (kind, _, name) in initial_objects(&cluster, served)?.intersection(wanted) {
            let holder = format!("TracingCluster {}", cluster.name);
            taken.insert(NameConflict::held(kind, name, Some(holder)));
        }
    }
    Ok(taken.into_iter().collect())
}

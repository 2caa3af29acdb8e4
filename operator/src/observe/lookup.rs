//! Reads the objects that a cluster depends on: tenants, Secrets, other clusters.
//!
//! **Always holds:** a list that is forbidden for all namespaces falls back to the resource's own; any other failure
//! ends the run, because a failed read does not prove absence. Secret contents leave this module only as hashes, or as
//! copies for the Secret with the remote-write credentials.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::storage::{ConfigMapKey, CredentialsMode};
use crds::{TracingCluster, TracingClusterSpec, TracingClusterStatus, TracingTenant};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{Api, ListParams};
use kube::core::Selector;
use kube::{Client, ResourceExt as _};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use settings::{AccessMode, AccessSettings, LimitSettings};

use crate::api::{config_map_value, list_visible, secret_value};
use crate::cluster::scanners::{ScannerKeys, own_credentials};
use crate::cluster::secrets::{StoreKeys, references};
use crate::cluster::span_metrics::{self, SecretFiles, Source};
use crate::cluster::tenants::{self, Candidate};
use crate::cluster::{Cluster, Lookups};
use crate::names;
use crate::objects::{DiscoveredKinds, SETTINGS_FILE};
use crate::observe::state::ExternalState;
use crate::observe::{grafana, monitoring, prefix_conflict, store_pods};
use crate::refusal::tolerate;

/// Reads the referenced objects that validation needs.
pub(super) async fn read(client: &Client, resource: &TracingCluster) -> Result<Lookups, kube::Error> {
    let namespace = resource.namespace().unwrap_or_default();
    let tenants = tenants_of(client, &resource.name_any(), &namespace).await?;
    let candidates = with_namespace_labels(client, &namespace, tenants).await?;
    let clusters = list_visible(client, &namespace, &ListParams::default()).await?;
    let former = former_settings(client, resource).await?;
    let mut lookups = Lookups {
        candidates,
        conflicting_cluster: prefix_conflict::conflicting_cluster(resource, &clusters),
        former_access: former.as_ref().map(|former| former.access.clone()),
        former_limits: former.map(|former| former.limits).unwrap_or_default(),
        ..Lookups::default()
    };
    let storage = &resource.spec.storage;
    if let Some(credentials) = &storage.credentials
        && credentials.mode == CredentialsMode::Static
        && let Some(reference) = &credentials.secret_ref
    {
        let secret = Api::<Secret>::namespaced(client.clone(), &namespace)
            .get_opt(&reference.name)
            .await?;
        let needed = StoreKeys::of_storage(&resource.spec).needed(storage.r#type);
        match secret {
            None => {
                let message = format!(
                    "there is no Secret {} in {namespace}: create it, with {}",
                    reference.name,
                    needed.join(" and ")
                );
                lookups.credentials_problem = Some(("SecretNotFound", message));
            }
            Some(secret) => {
                let data = secret.data.unwrap_or_default();
                lookups.credentials_hash = Some(hash(&data));
                let keys: BTreeSet<String> = data.into_keys().collect();
                if let Some(key) = needed.iter().find(|key| !keys.contains(**key)) {
                    lookups.credentials_problem = Some((
                        "SecretKeyMissing",
                        format!("Secret {} has no {key}: add it", reference.name),
                    ));
                }
                lookups.credential_keys = Some(keys);
            }
        }
    }
    let backup = resource.spec.backup.as_ref();
    if let Some(keys) = backup.and_then(|backup| backup.storage.credentials.as_ref()) {
        let key = StoreKeys::new(keys.secret_keys.as_ref()).session_token;
        let token = secret_value(client, &namespace, &keys.secret_ref.name, key).await?;
        lookups.has_backup_session_token = token.is_some();
    }
    lookups.scanner_keys = scanner_keys(client, &namespace, &resource.spec).await?;
    if let Some(name) = &resource.spec.limits.redact_key_secret_name {
        lookups.is_redact_key_missing = secret_value(client, &namespace, name, "key").await?.is_none();
    }
    let wanted = span_metrics::sources(&resource.name_any(), &namespace, &resource.spec, &lookups.candidates);
    (lookups.span_metrics_files, lookups.span_metrics_missing) = copies(client, wanted).await?;
    lookups.missing_authorities = missing_authorities(client, &namespace, &resource.spec).await?;
    Ok(lookups)
}

async fn scanner_keys(client: &Client, namespace: &str, spec: &TracingClusterSpec) -> Result<ScannerKeys, kube::Error> {
    let Some((credentials, reference)) = own_credentials(spec).and_then(|own| Some((own, own.secret_ref.as_ref()?)))
    else {
        return Ok(ScannerKeys::default());
    };
    let secret = Api::<Secret>::namespaced(client.clone(), namespace)
        .get_opt(&reference.name)
        .await?;
    let data = secret.and_then(|secret| secret.data);
    let session_token = StoreKeys::new(credentials.secret_keys.as_ref()).session_token;
    Ok(ScannerKeys {
        hash: data.as_ref().map(hash),
        has_session_token: data.is_some_and(|data| data.contains_key(session_token)),
    })
}

/// The tenants of a cluster in `namespace`, each with the labels of its own.
pub(crate) async fn with_namespace_labels(
    client: &Client,
    namespace: &str,
    tenants: Vec<TracingTenant>,
) -> Result<Vec<Candidate>, kube::Error> {
    let others = tenants.iter().filter_map(|tenant| tenant.namespace());
    let labels = namespace_labels(client, others.filter(|other| other != namespace).collect()).await?;
    let candidates = tenants.into_iter().map(|tenant| Candidate {
        namespace_labels: labels
            .get(&tenant.namespace().unwrap_or_default())
            .cloned()
            .unwrap_or_default(),
        tenant,
    });
    Ok(candidates.collect())
}

/// The labels of namespaces, by name. Several are read with one list, unless the operator's role allows only `get`.
async fn namespace_labels(
    client: &Client,
    names: BTreeSet<String>,
) -> Result<BTreeMap<String, BTreeMap<String, String>>, kube::Error> {
    let api = Api::<Namespace>::all(client.clone());
    let mut found = Vec::new();
    if names.len() > 1
        && let Some(all) = tolerate(&[403], api.list_metadata(&ListParams::default()).await)?
    {
        found.extend(
            all.into_iter()
                .filter(|namespace| names.contains(&namespace.name_any()))
                .map(|namespace| namespace.metadata),
        );
    } else {
        for name in &names {
            found.extend(api.get_opt(name).await?.map(|namespace| namespace.metadata));
        }
    }
    let labels = found
        .into_iter()
        .map(|metadata| (metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default()));
    Ok(labels.collect())
}

/// The other namespaces that the selector for senders matches.
async fn sender_namespaces(client: &Client, cluster: &Cluster) -> Result<Vec<String>, kube::Error> {
    let Some(Ok(selector)) = cluster.spec.auth.sender_selector().cloned().map(Selector::try_from) else {
        return Ok(Vec::new());
    };
    let selected = ListParams::default().labels_from(&selector);
    let found = Api::<Namespace>::all(client.clone()).list_metadata(&selected).await?;
    let active = found
        .into_iter()
        .filter(|found| found.metadata.deletion_timestamp.is_none());
    Ok(active
        .map(|found| found.name_any())
        .filter(|name| *name != cluster.namespace)
        .collect())
}

/// The sections of the nodes' settings from which the next ones follow.
#[derive(serde::Deserialize)]
struct FormerSettings {
    #[serde(default)]
    limits: Box<LimitSettings>,
    #[serde(default = "open_access")]
    access: AccessSettings,
}

fn open_access() -> AccessSettings {
    AccessSettings {
        mode: AccessMode::Open,
        ..AccessSettings::default()
    }
}

/// The limits in the nodes' current settings.
pub(super) async fn former_limits(
    client: &Client,
    resource: &TracingCluster,
) -> Result<Box<LimitSettings>, kube::Error> {
    let former = former_settings(client, resource).await?;
    Ok(former.map(|former| former.limits).unwrap_or_default())
}

/// `None` if the nodes' ConfigMap is missing or damaged.
async fn former_settings(client: &Client, resource: &TracingCluster) -> Result<Option<FormerSettings>, kube::Error> {
    let (namespace, name) = (
        resource.namespace().unwrap_or_default(),
        names::config(&resource.name_any()),
    );
    let text = config_map_value(client, &namespace, &name, SETTINGS_FILE).await?;
    Ok(text.and_then(|text| serde_saphyr::from_str(&text).ok()))
}

/// The referenced CA ConfigMaps (for clients and issuers) that are missing or hold no certificate.
async fn missing_authorities(
    client: &Client,
    namespace: &str,
    spec: &TracingClusterSpec,
) -> Result<Vec<ConfigMapKey>, kube::Error> {
    let issuers = spec.auth.access.iter().flat_map(|access| &access.issuers);
    let issuers = issuers.filter_map(|issuer| issuer.ca_config_map_ref.as_ref());
    let wanted: Vec<ConfigMapKey> = spec.client_tls.client_ca_ref.iter().chain(issuers).cloned().collect();
    let mut missing = Vec::new();
    for reference in wanted {
        let pem = config_map_value(client, namespace, &reference.name, &reference.key).await?;
        if !pem.is_some_and(|pem| has_authorities(&pem)) {
            missing.push(reference);
        }
    }
    Ok(missing)
}

/// Whether nodes would accept this PEM file as trust roots.
fn has_authorities(pem: &str) -> bool {
    let mut roots = RootCertStore::empty();
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    certificates.all(|found| found.is_ok_and(|found| roots.add(found).is_ok())) && !roots.is_empty()
}

/// The contents of Secrets and ConfigMaps, and the missing ones, both by file. A forbidden object counts as missing,
/// since it may be a tenant's.
async fn copies(
    client: &Client,
    wanted: BTreeMap<String, Source>,
) -> Result<(SecretFiles, BTreeMap<String, String>), kube::Error> {
    let (mut files, mut missing) = (BTreeMap::new(), BTreeMap::new());
    for (file, source) in wanted {
        let found = match &source {
            Source::Secret { namespace, name, key } => secret_value(client, namespace, name, key).await,
            Source::ConfigMap { namespace, name, key } => {
                let text = config_map_value(client, namespace, name, key).await;
                text.map(|text| Some(ByteString(text?.into_bytes())))
            }
        };
        match tolerate(&[403], found)?.flatten() {
            Some(content) => drop(files.insert(file, content)),
            None => drop(missing.insert(file, format!("there is no {source}"))),
        }
    }
    Ok((SecretFiles(files), missing))
}

/// The TracingTenants that refer to a cluster, in the namespaces that the caller may read.
pub async fn tenants_of(client: &Client, cluster: &str, namespace: &str) -> Result<Vec<TracingTenant>, kube::Error> {
    let params = ListParams::default().fields(&format!("spec.clusterRef.name={cluster}"));
    let mut found: Vec<TracingTenant> = list_visible(client, namespace, &params).await?;
    found.retain(|tenant| tenants::names(tenant, cluster, namespace));
    Ok(found)
}

fn hash(data: &BTreeMap<String, ByteString>) -> String {
    // Length prefixes keep different Secrets from producing the same bytes.
    let parts = data.iter().flat_map(|(key, value)| {
        let lengths = [key.len(), value.0.len()].map(|length| u64::try_from(length).unwrap_or(u64::MAX).to_be_bytes());
        [lengths.concat(), key.clone().into_bytes(), value.0.clone()]
    });
    names::hash(parts.flatten().collect::<Vec<u8>>())
}

/// Whether a cluster depends on this Secret.
pub(crate) fn depends_on(cluster: &TracingCluster, secret: &str) -> bool {
    let name = cluster.name_any();
    let own = [
        names::ca(&name),
        names::peer_tls(&name),
        names::scanner_tls(&name),
        names::client_ca(&name),
        names::client_tls(&name),
        names::access(&name),
    ];
    own.iter().any(|own| own == secret)
        || secret.starts_with(&names::cluster_token(&name, ""))
        || references(&cluster.spec).iter().any(|named| named.name == secret)
}

/// Reads the external state that a cluster's objects depend on.
pub(super) async fn external_state(
    client: &Client,
    cluster: &Cluster,
    served: DiscoveredKinds,
    status: Option<&TracingClusterStatus>,
    now: Timestamp,
) -> Result<ExternalState, kube::Error> {
    let written = monitoring::written_anywhere(client, cluster.locator()).await?;
    let (sidecars, grafanas) = Box::pin(grafana::read(client, cluster, &served, &written, status, now)).await?;
    let unowned = written
        .iter()
        .filter(|(_, object)| object.owner_references().is_empty());
    let places = unowned.map(|(kind, object)| (*kind, object.namespace().unwrap_or_default()));
    let of_resources = grafanas.resource_namespaces.iter();
    let of_resources = of_resources.map(|namespace| (DiscoveredKinds::GRAFANA_DATASOURCE, namespace.clone()));
    Ok(ExternalState {
        places: places.chain(of_resources).collect(),
        sidecars,
        grafanas,
        sender_namespaces: sender_namespaces(client, cluster).await?,
        prometheuses: monitoring::prometheuses(client, cluster, &served).await?,
        served,
        store: store_pods::store(client, cluster).await?,
        receivers: store_pods::receivers(client, cluster).await?,
        ..ExternalState::default()
    })
}

#[cfg(test)]
mod tests {
    //! Tests of a cluster's dependencies on Secrets, and of the Secrets' hashes.

    use super::*;

    #[test]
    fn a_cluster_depends_on_the_secrets_it_names_and_on_its_own() {
        let text = "{apiVersion: x, kind: y, metadata: {name: main, namespace: a}, spec: {storage: {type: S3, s3: {bucket: b}, \
                    credentials: {secretRef: {name: keys}}}, grafana: {api: [{url: 'http://g', tokenSecretRef: {name: token}}]}}}";
        let cluster: TracingCluster = crate::test_yaml::parse(text);
        for (secret, wanted) in [
            ("keys", true),
            ("token", true),
            ("main-ca", true),
            ("main-peer-tls", true),
            ("main-client-tls", true),
            ("trc-main-write", true),
            ("other-ca", false),
            ("key", false),
        ] {
            assert_eq!(depends_on(&cluster, secret), wanted, "{secret}");
        }
    }

    #[test]
    fn secrets_that_differ_have_different_hashes() {
        let data = |pairs: &[(&str, &str)]| -> BTreeMap<String, ByteString> {
            let pairs = pairs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
            pairs.collect()
        };
        let hashes: BTreeSet<String> = [
            data(&[("a", "b")]),
            data(&[("ab", "")]),
            data(&[("", "ab")]),
            data(&[("a", ""), ("b", "")]),
            data(&[]),
        ]
        .iter()
        .map(hash)
        .collect();
        assert_eq!(hashes.len(), 5);
    }
}

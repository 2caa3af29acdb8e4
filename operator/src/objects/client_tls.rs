//! Client-facing TLS: host names, the server certificate, and the CA that clients trust. Pure.
//!
//! Owns [`ClientCa`]. **Always holds:** clients get `https` URLs only when every pod serves TLS, so that switching TLS
//! on or off cuts no client off while nodes restart. Not here: the operator's CA (`apply::client_ca`), tokens
//! ([`super::token`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crds::cluster::client_tls::{ClientPlaintext, ClientTlsMode};
use crds::cluster::storage::ConfigMapKey;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::core::ObjectMeta;
use serde_json::{Value, json};
use settings::ClientTlsSettings;
use settings::listen::Plaintext;

use super::policy::{add_certificate, dns_names};
use super::{ObjectInputs, OptionalObjects, config_map_of, metadata, metadata_in};
use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::names;

/// The volume with the server certificate. Its presence shows that a pod serves client TLS.
pub(crate) const VOLUME: &str = "client-tls";
/// Mount path of the server certificate in a node's container.
pub(crate) const FOLDER: &str = "/etc/vivace/client-tls";
/// The volume with the CAs that verify client certificates.
pub(super) const CLIENT_CA: &str = "client-ca";
/// Mount path of the client CA in a node's container.
pub(super) const CLIENT_CA_FOLDER: &str = "/etc/vivace/client-ca";
/// Key of the CA in Secrets and ConfigMaps.
pub const CA_KEY: &str = "ca.crt";
/// Key under which OpenShift writes its CA.
pub(crate) const SERVICE_CA_KEY: &str = "service-ca.crt";
/// The path at which clients mount their token Secret if they need it as files.
pub const CLIENT_FOLDER: &str = "/var/run/vivace";

/// The CA that a cluster's clients must trust: PEM, or none for a publicly trusted CA.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientCa(pub Option<String>);

/// The nodes' settings for client TLS.
pub(crate) fn settings(cluster: &Cluster) -> Option<ClientTlsSettings> {
    let wanted = &cluster.spec.client_tls;
    if wanted.mode == ClientTlsMode::Disabled {
        return None;
    }
    let mut files = ClientTlsSettings::default();
    files.certificate_file.extend([FOLDER, "tls.crt"]);
    files.key_file.extend([FOLDER, "tls.key"]);
    Some(ClientTlsSettings {
        plaintext: match wanted.plaintext {
            ClientPlaintext::Allow => Plaintext::Allow,
            ClientPlaintext::Refuse => Plaintext::Refuse,
        },
        client_ca_file: wanted.client_ca_ref.as_ref().map(client_ca_file),
        ..files
    })
}

/// The path of the client CA file. It contains the ConfigMap's name, so that the settings record which one is mounted.
fn client_ca_file(map: &ConfigMapKey) -> PathBuf {
    Path::new(CLIENT_CA_FOLDER).join(&map.name).join(&map.key)
}

/// The ConfigMap with the client CAs that nodes mount.
pub(super) fn mounted_client_ca(cluster: &Cluster) -> Option<ConfigMapKey> {
    let file = cluster.settings.listen.tls.as_ref()?.client_ca_file.as_ref()?;
    let (name, key) = file.strip_prefix(CLIENT_CA_FOLDER).ok()?.to_str()?.split_once('/')?;
    Some(ConfigMapKey {
        name: name.to_owned(),
        key: key.to_owned(),
    })
}

/// Whether nodes are configured to require TLS.
pub(crate) fn refuses_plaintext(cluster: &Cluster) -> bool {
    let tls = cluster.settings.listen.tls.as_ref();
    tls.is_some_and(|tls| tls.plaintext == Plaintext::Refuse)
}

/// Name of the Secret with the certificate.
pub(crate) fn secret(cluster: Locator<'_>) -> String {
    let written = cluster.spec.client_tls.secret_ref.as_ref();
    written.map_or_else(|| names::client_tls(cluster.name), |secret| secret.name.clone())
}

/// Host names of Services, as clients in any namespace use them.
#[derive(Debug, Clone)]
pub struct Hosts {
    /// Host for sending spans.
    pub ingest: String,
    /// Host for queries and metrics.
    pub query: String,
}

impl Hosts {
    pub fn of(cluster: &str, namespace: &str, mode: ClientTlsMode) -> Self {
        let host = |service: String| format!("{service}.{namespace}.svc");
        if mode == ClientTlsMode::OpenShift {
            // OpenShift's serving certificate is valid for one Service only, so use the Service that has both kinds of
            // port.
            let host = host(cluster.to_owned());
            return Self {
                ingest: host.clone(),
                query: host,
            };
        }
        Self {
            ingest: host(names::ingest(cluster)),
            query: host(names::query(cluster)),
        }
    }
}

pub(crate) fn hosts(cluster: &Cluster) -> Hosts {
    Hosts::of(&cluster.name, &cluster.namespace, cluster.spec.client_tls.mode)
}

pub(crate) fn query_url(cluster: &Cluster, ca: Option<&ClientCa>) -> String {
    let scheme = if ca.is_some() { "https" } else { "http" };
    format!("{scheme}://{}:{}", hosts(cluster).query, names::QUERY)
}

/// The ingest protocol, by its SDK name, and the endpoint.
pub(crate) fn ingest_url(cluster: &Cluster, ca: Option<&ClientCa>) -> (&'static str, String) {
    let otlp = &cluster.spec.receivers.otlp;
    let (protocol, port) = if otlp.http.enabled {
        ("http/protobuf", otlp.http.port)
    } else {
        ("grpc", otlp.grpc.port)
    };
    let scheme = if ca.is_some() { "https" } else { "http" };
    (protocol, format!("{scheme}://{}:{port}", hosts(cluster).ingest))
}

/// The CA for clients configured by environment variables alone. `None` if TLS would need a CA file and plaintext is
/// still allowed.
pub(crate) fn ca_by_environment<'a>(cluster: &Cluster, ca: Option<&'a ClientCa>) -> Option<&'a ClientCa> {
    ca.filter(|ca| ca.0.is_none() || refuses_plaintext(cluster))
}

/// The certificate's subject alternative names: every form of the three client Services, the pods, and the hosts of
/// Ingress, Gateway and Routes for TLS passthrough.
pub(crate) fn host_names(cluster: &Cluster) -> Vec<String> {
    let own = &cluster.name;
    let services = [own.clone(), names::ingest(own), names::query(own)];
    let ends = [String::new(), format!(".{}", cluster.namespace)];
    let ends = ends
        .into_iter()
        .chain(["svc", "svc.cluster.local"].map(|end| format!(".{}.{end}", cluster.namespace)));
    let ends: Vec<String> = ends.collect();
    let inside = services
        .iter()
        .flat_map(|service| ends.iter().map(move |end| format!("{service}{end}")));
    let exposure = &cluster.spec.exposure;
    let host = exposure.ingress.host.iter().filter(|_| exposure.ingress.enabled);
    let hosts = exposure.gateway.hostnames.iter().filter(|_| exposure.gateway.enabled);
    let route = &exposure.route;
    let routes = [&route.query_host, &route.otlp_http_host, &route.otlp_grpc_host];
    let routes = routes.into_iter().flatten().filter(|_| route.enabled);
    // Other values are not host names, and the API server rejects the Ingress.
    let outside = host
        .chain(hosts)
        .chain(routes)
        .filter(|name| name.is_ascii() && !name.is_empty())
        .cloned();
    let mut names: Vec<String> = inside.chain(dns_names(cluster)).chain(outside).collect();
    // For a forwarded port. Another's CA may refuse this name, or exclude it by a name constraint.
    let tls = &cluster.spec.client_tls;
    names
        .extend((tls.mode == ClientTlsMode::SelfSigned && tls.ca_secret_ref.is_none()).then(|| "localhost".to_owned()));
    names.sort();
    names.dedup();
    names
}

/// cert-manager's Certificate, with clientTls.mode CertManager.
pub(super) fn certificate(cluster: &Cluster, optional: &mut OptionalObjects<'_>) {
    let wanted = &cluster.spec.client_tls;
    let is_wanted = wanted.mode == ClientTlsMode::CertManager;
    let Some(issuer) = wanted.issuer_ref.as_ref().filter(|_| is_wanted) else {
        return;
    };
    let name = names::client_tls(&cluster.name);
    add_certificate(cluster, &name, &host_names(cluster), &["server auth"], issuer, optional);
}

/// ConfigMaps with the CA, in the namespaces of the cluster, of its senders and of each TracingTenant.
pub(super) fn ca_maps(cluster: &Cluster, given: &ObjectInputs) -> Vec<ConfigMap> {
    let mut maps = Vec::new();
    if cluster.spec.client_tls.mode == ClientTlsMode::OpenShift {
        let mut metadata = metadata(cluster, names::service_ca(&cluster.name));
        let inject = "service.beta.openshift.io/inject-cabundle".to_owned();
        metadata.annotations = Some([(inject, "true".to_owned())].into());
        maps.push(ConfigMap {
            metadata,
            ..ConfigMap::default()
        });
    }
    let Some(ClientCa(Some(pem))) = &given.client_ca else {
        return maps;
    };
    let map = |metadata| config_map_of(metadata, [(CA_KEY, pem.clone())]);
    maps.push(map(metadata(cluster, names::cluster_ca(&cluster.name))));
    for namespace in &given.sender_namespaces {
        maps.push(map(metadata_in(
            cluster,
            namespace,
            names::cluster_ca(&cluster.name),
            BTreeMap::new(),
        )));
    }
    for verdict in cluster.tenants.active() {
        let mut labels: BTreeMap<String, String> = names::labels(&cluster.name);
        labels.insert(names::NAMESPACE.to_owned(), cluster.namespace.clone());
        maps.push(map(ObjectMeta {
            name: Some(names::tenant_ca(&verdict.name)),
            namespace: Some(verdict.namespace.clone()),
            labels: Some(labels),
            // Deleted with the tenant but written by the cluster, so not a controller reference.
            owner_references: Some(vec![OwnerReference {
                api_version: format!("{}/v1alpha1", crds::GROUP),
                kind: "TracingTenant".to_owned(),
                name: verdict.name.clone(),
                uid: verdict.uid.clone(),
                controller: None,
                block_owner_deletion: None,
            }]),
            ..ObjectMeta::default()
        }));
    }
    maps
}

/// Configures a scrape endpoint for HTTPS.
pub(super) fn encrypt(endpoint: &mut Value, cluster: &Cluster, ca: Option<&ClientCa>) {
    let Some(ClientCa(pem)) = ca else { return };
    endpoint["scheme"] = json!("https");
    // Pods are scraped by their addresses, which are in no certificate.
    endpoint["tlsConfig"] = json!({"serverName": hosts(cluster).query});
    if pem.is_some() {
        let map = names::cluster_ca(&cluster.name);
        endpoint["tlsConfig"]["ca"] = json!({"configMap": {"name": map, "key": CA_KEY}});
    }
}

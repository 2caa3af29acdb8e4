//! The Secrets that give a client its token and connection details. Pure.
//!
//! A grant that may send has two. The token's Secret may be the user's, and its address is plain text for as long as nodes accept
//! that, because pods use it without a mounted CA. The Secret for SDKs is always the operator's, and has the address for TLS.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::core::ObjectMeta;
use settings::Role;

use super::client_tls::{CA_KEY, CLIENT_FOLDER, ClientCa, ca_by_environment, ingest_url};
use super::{ObjectInputs, add_common_metadata, metadata_in, opaque_secret};
use crate::cluster::Cluster;
use crate::ledger::Grant;
use crate::names;
use crate::token::Token;

/// Key of the token.
pub const KEY: &str = "token";
pub const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";

/// Some SDKs reject a space in this variable; nodes accept both a space and `%20`.
fn headers(token: &Token) -> String {
    format!("Authorization=Bearer%20{}", token.as_str())
}

fn fingerprint(token: &Token) -> String {
    names::hash(token.digest().to_string())
}

/// Whether the operator created the Secret, and the user has written another value over its token.
pub(crate) fn is_replaced(secret: &Secret, token: Option<&Token>) -> bool {
    let has_value = secret.data.as_ref().is_some_and(|data| data.contains_key(KEY));
    let generated = secret.annotations().get(names::GENERATED);
    has_value && generated.is_some() && generated != token.map(fingerprint).as_ref()
}

/// A Secret whose token [`is_replaced`], with that token in the header for SDKs too; `None` if it has no such header.
pub(crate) fn with_headers_of(secret: &Secret, token: &Token) -> Option<Secret> {
    let mut secret = is_replaced(secret, Some(token)).then(|| secret.clone())?;
    secret.data.as_mut()?.get_mut(HEADERS)?.0 = headers(token).into();
    Some(secret)
}

/// The keys and values of a token's Secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretData(BTreeMap<&'static str, String>);

impl std::fmt::Debug for SecretData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The contents of a token's Secret. With a write token, an SDK needs only `envFrom` while nodes accept plaintext; once they
/// require TLS, the Secret must also be mounted for its CA file.
pub(crate) fn data(cluster: &Cluster, grant: &Grant, token: &Token, ca: Option<&ClientCa>) -> SecretData {
    let mut data = BTreeMap::from([(KEY, token.as_str().to_owned())]);
    let pem = ca.and_then(|ca| ca.0.clone());
    data.extend(pem.map(|pem| (CA_KEY, pem)));
    if grant.roles.contains(&Role::Write) {
        data.extend(sdk_data(cluster, token, ca_by_environment(cluster, ca)).0);
    }
    SecretData(data)
}

/// The variables of an SDK, and the CA file that they name. They use TLS if there is a `ca`.
pub(crate) fn sdk_data(cluster: &Cluster, token: &Token, ca: Option<&ClientCa>) -> SecretData {
    let (protocol, url) = ingest_url(cluster, ca);
    let mut data = BTreeMap::from([
        (ENDPOINT, url),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
        (HEADERS, headers(token)),
        // Without it, .NET drops a batch at each 429 or 503.
        ("OTEL_DOTNET_EXPERIMENTAL_OTLP_RETRY", "in_memory".to_owned()),
    ]);
    if let Some(ClientCa(Some(pem))) = ca {
        data.insert("OTEL_EXPORTER_OTLP_CERTIFICATE", format!("{CLIENT_FOLDER}/{CA_KEY}"));
        data.insert(CA_KEY, pem.clone());
    }
    SecretData(data)
}

/// The copies of the cluster's Secrets for senders, in their namespaces.
pub(super) fn for_senders(cluster: &Cluster, given: &ObjectInputs) -> Vec<Secret> {
    let mut copies = Vec::new();
    for (name, SecretData(data)) in &given.for_senders {
        for namespace in &given.sender_namespaces {
            let metadata = metadata_in(cluster, namespace, name.clone(), BTreeMap::new());
            copies.push(opaque_secret(metadata, data.clone()));
        }
    }
    copies
}

/// The Secret for the SDKs of a grant, under this name. It has the labels and the owner of the token's Secret, so it lasts as long.
pub(crate) fn sdk_secret(
    cluster: &Cluster,
    grant: &Grant,
    name: String,
    token: &Token,
    ca: Option<&ClientCa>,
) -> Secret {
    let metadata = ObjectMeta {
        name: Some(name),
        ..grant_metadata(cluster, grant, BTreeMap::new())
    };
    opaque_secret(metadata, sdk_data(cluster, token, ca).0)
}

/// Whether the operator has written this Secret for the SDKs of a grant of this cluster.
pub(crate) fn is_sdk_secret(cluster: &Cluster, grant: &Grant, secret: &Secret) -> bool {
    let own = [
        (names::CLUSTER, &cluster.name),
        (names::NAMESPACE, &cluster.namespace),
        (names::TOKEN, &grant.name),
    ];
    own.into_iter()
        .all(|(key, value)| secret.labels().get(key) == Some(value))
}

/// The Secret of a grant.
pub(crate) fn secret(cluster: &Cluster, grant: &Grant, token: &Token, ca: Option<&ClientCa>) -> Secret {
    let annotations = BTreeMap::from([
        (names::REVOKED_FOR.to_owned(), grant.revoke.clone().unwrap_or_default()),
        (names::GENERATED.to_owned(), fingerprint(token)),
    ]);
    opaque_secret(
        grant_metadata(cluster, grant, annotations),
        data(cluster, grant, token, ca).0,
    )
}

fn grant_metadata(cluster: &Cluster, grant: &Grant, mut annotations: BTreeMap<String, String>) -> ObjectMeta {
    let mut labels = names::kept_labels(&cluster.name);
    labels.insert(names::NAMESPACE.to_owned(), cluster.namespace.clone());
    labels.insert(names::TOKEN.to_owned(), grant.name.clone());
    if let Some(tenant) = grant.tenant() {
        labels.insert(names::TENANT.to_owned(), names::label(tenant));
    }
    annotations.extend(names::unpruned().into_iter().filter(|_| grant.is_kept));
    let mut metadata = ObjectMeta {
        name: Some(grant.secret.clone()),
        namespace: Some(grant.namespace.clone()),
        labels: Some(labels),
        annotations: Some(annotations),
        owner_references: (!grant.is_kept).then(|| vec![grant.owner.clone()]),
        ..ObjectMeta::default()
    };
    add_common_metadata(&mut metadata, cluster);
    metadata
}

//! The Secret that gives a client its token and connection details. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::core::ObjectMeta;
use settings::Role;

use super::client_tls::{CA_KEY, CLIENT_FOLDER, ClientCa, ca_by_environment, ingest_url};
use super::{ObjectInputs, add_common_metadata, metadata_in, opaque_secret};
use crate::cluster::Cluster;
use crate::ledger::{Grant, WRITE};
use crate::names;
use crate::token::Token;

/// Key of the token.
pub const KEY: &str = "token";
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

/// With a write token, an SDK needs only `envFrom` while nodes accept plaintext; once they require TLS, the Secret must also be
/// mounted for its CA file.
pub(crate) fn data(cluster: &Cluster, grant: &Grant, token: &Token, ca: Option<&ClientCa>) -> SecretData {
    let mut data = BTreeMap::from([(KEY, token.as_str().to_owned())]);
    let pem = ca.and_then(|ca| ca.0.clone());
    data.extend(pem.map(|pem| (CA_KEY, pem)));
    if grant.roles.contains(&Role::Write) {
        let ca = ca_by_environment(cluster, ca);
        let (protocol, url) = ingest_url(cluster, ca);
        if ca.is_some_and(|ca| ca.0.is_some()) {
            let file = format!("{CLIENT_FOLDER}/{CA_KEY}");
            data.insert("OTEL_EXPORTER_OTLP_CERTIFICATE", file);
        }
        data.extend([
            ("OTEL_EXPORTER_OTLP_ENDPOINT", url),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
            (HEADERS, headers(token)),
            // Without it, .NET drops a batch at each 429 or 503.
            ("OTEL_DOTNET_EXPERIMENTAL_OTLP_RETRY", "in_memory".to_owned()),
        ]);
    }
    SecretData(data)
}

/// The copies of the cluster's write Secret in the namespaces of senders.
pub(super) fn for_senders(cluster: &Cluster, given: &ObjectInputs) -> Vec<Secret> {
    let Some(SecretData(data)) = &given.for_senders else {
        return Vec::new();
    };
    let copies = given.sender_namespaces.iter().map(|namespace| {
        let name = names::cluster_token(&cluster.name, WRITE);
        opaque_secret(metadata_in(cluster, namespace, name, BTreeMap::new()), data.clone())
    });
    copies.collect()
}

/// The Secret of a grant.
pub(crate) fn secret(cluster: &Cluster, grant: &Grant, token: &Token, ca: Option<&ClientCa>) -> Secret {
    let mut labels = names::kept_labels(&cluster.name);
    labels.insert(names::NAMESPACE.to_owned(), cluster.namespace.clone());
    labels.insert(names::TOKEN.to_owned(), grant.name.clone());
    if let Some(tenant) = grant.tenant() {
        labels.insert(names::TENANT.to_owned(), names::label(tenant));
    }
    let mut annotations = BTreeMap::from([(names::REVOKED_FOR.to_owned(), grant.revoke.clone().unwrap_or_default())]);
    annotations.insert(names::GENERATED.to_owned(), fingerprint(token));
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
    opaque_secret(metadata, data(cluster, grant, token, ca).0)
}

//! Reads and summarizes the Secrets with the nodes' certificates.
//!
//! **Always holds:** certificates issued by the operator have their validity in annotations, so they are never parsed.
//! Not here: when to renew ([`crate::plan::certificates`]), issuing ([`crate::apply::ca`]).

use crds::cluster::security::TlsMode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt as _};

use crate::admin::tls_identity::TlsIdentity;
use crate::admin::trust_hash;
use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::names;
use crate::objects::tls_secret;
use crate::observe::ObserveError;
use crate::ownership::{NameConflict, Owner};
use crate::x509::{is_ca_due, not_after};

pub(crate) const NOT_BEFORE: &str = "tracing.vivace.dev/not-before";
pub(crate) const NOT_AFTER: &str = "tracing.vivace.dev/not-after";
/// Annotation with the hash of the issuing CA.
pub(crate) const SIGNED_BY: &str = "tracing.vivace.dev/signed-by";
/// Annotation with the `renew-ca` value for which this CA was created.
pub(crate) const RENEWED_FOR: &str = "tracing.vivace.dev/renewed-for";

/// The Secrets as they were read.
#[derive(Clone, Default, PartialEq)]
pub struct CertificateSecrets {
    /// The cluster's own CA; `None` if it does not exist yet, or if certificates are issued externally.
    pub ca: Option<Secret>,
    /// The nodes' certificate and trust bundle.
    pub leaf: Option<Secret>,
}

impl std::fmt::Debug for CertificateSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never print the private keys.
        f.debug_struct("CertificateSecrets")
            .field("has_ca", &self.ca.is_some())
            .field("has_leaf", &self.leaf.is_some())
            .finish_non_exhaustive()
    }
}

/// A summary of the CA Secret and the nodes' certificate Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateState {
    pub ca_not_after: Option<Timestamp>,
    pub leaf_not_after: Option<Timestamp>,
    /// The CA has passed 80 % of its lifetime, or the user requested a rotation.
    pub is_ca_due: bool,
    /// The previous CA is still trusted.
    pub has_previous: bool,
    /// The current CA issued the nodes' certificate.
    pub is_leaf_of_current: bool,
    /// Hashes of the trust bundle and of the leaf certificate, in the form that nodes report.
    pub bundle_hash: String,
    pub leaf_hash: String,
}

/// Reads the Secrets that the TLS mode uses.
pub async fn read(client: &Client, cluster: Locator<'_>) -> Result<CertificateSecrets, ObserveError> {
    if !cluster.has_certificates() {
        return Ok(CertificateSecrets::default());
    }
    let api = Api::<Secret>::namespaced(client.clone(), cluster.namespace);
    if cluster.spec.tls.mode != TlsMode::SelfSigned {
        return Ok(CertificateSecrets {
            ca: None,
            leaf: api.get_opt(&tls_secret(cluster)).await?,
        });
    }
    Ok(CertificateSecrets {
        leaf: own(&api, cluster, &names::peer_tls(cluster.name)).await?,
        ca: own(&api, cluster, &names::ca(cluster.name)).await?,
    })
}

/// Reads a Secret that the operator writes. Errors: it exists and has another owner.
pub(super) async fn own(api: &Api<Secret>, cluster: Locator<'_>, name: &str) -> Result<Option<Secret>, ObserveError> {
    match api.get_opt(name).await? {
        Some(secret) if !Owner::from(cluster).owns(&secret.metadata) => {
            Err(ObserveError::Taken(NameConflict::new("Secret", name, &secret.metadata)))
        }
        found => Ok(found),
    }
}

impl CertificateSecrets {
    /// The TLS identity for calling nodes, once they have certificates.
    pub fn trust(&self) -> Option<TlsIdentity> {
        self.leaf.as_ref().and_then(TlsIdentity::of)
    }

    pub fn state(&self, cluster: &Cluster, now: Timestamp) -> CertificateState {
        let Some(leaf) = &self.leaf else {
            return CertificateState::default();
        };
        if cluster.spec.tls.mode != TlsMode::SelfSigned {
            // The certificate is renewed externally, but its expiry is still reported.
            return CertificateState {
                leaf_not_after: text(leaf, "tls.crt").and_then(|pem| not_after(&pem)),
                ..CertificateState::default()
            };
        }
        let leaf_not_after = time(leaf, NOT_AFTER);
        let Some(ca) = &self.ca else {
            return CertificateState {
                leaf_not_after,
                ..CertificateState::default()
            };
        };
        let (begin, end) = (time(ca, NOT_BEFORE), time(ca, NOT_AFTER));
        let is_old = matches!((begin, end), (Some(begin), Some(end)) if is_ca_due(begin, end, now));
        let requested = cluster.annotations.get(names::RENEW_CA);
        let requested = requested.filter(|value| !value.is_empty());
        let is_requested = requested.is_some_and(|requested| ca.annotations().get(RENEWED_FOR) != Some(requested));
        CertificateState {
            ca_not_after: end,
            leaf_not_after,
            is_ca_due: is_old || is_requested,
            has_previous: text(ca, "previous.crt").is_some(),
            is_leaf_of_current: leaf.annotations().get(SIGNED_BY)
                == text(ca, "ca.crt").map(|pem| trust_hash(&pem)).as_ref(),
            bundle_hash: trust_hash(&text(leaf, "ca.crt").unwrap_or_default()),
            leaf_hash: trust_hash(&text(leaf, "tls.crt").unwrap_or_default()),
        }
    }
}

pub(crate) fn text(secret: &Secret, key: &str) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(key)?;
    String::from_utf8(bytes.0.clone()).ok().filter(|text| !text.is_empty())
}

/// Reads a timestamp annotation, truncated to seconds as in certificates and statuses.
pub(crate) fn time(secret: &Secret, annotation: &str) -> Option<Timestamp> {
    let at: Timestamp = secret.annotations().get(annotation)?.parse().ok()?;
    Timestamp::from_second(at.as_second()).ok()
}

/// The trust bundle: the current CA and, during a rotation, the previous one.
pub(crate) fn bundle(ca: &Secret) -> String {
    let both = [text(ca, "ca.crt"), text(ca, "previous.crt")];
    both.into_iter().flatten().collect()
}

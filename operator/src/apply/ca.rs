//! Creates, renews and rotates the cluster's self-signed CA and the certificates of nodes and scanners, each in a Secret.
//!
//! The plan decides when ([`crate::plan::certificates`], `plan::rotate`). **Always holds:** a key never leaves its
//! Secret; the trust bundle (`ca.crt` beside the nodes' certificate) keeps the previous CA until every node presents a
//! certificate of the current one. Validity times are stored in annotations, so that no certificate has to be parsed.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt as _};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};

use crate::admin::trust_hash;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::{add_common_metadata, dns_names, kept_metadata, opaque_secret, scanners};
use crate::observe::certificates::{
    CertificateSecrets, NOT_AFTER, NOT_BEFORE, RENEWED_FOR, SIGNED_BY, bundle, text, time,
};
use crate::plan::certificates::{CertificateRenewal, CertificateStep, LeafAction};
use crate::x509::{BACKDATE, Signer};

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error("a certificate could not be made: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("Secret {name} has no {key}: delete it, and the operator creates a new CA")]
    Incomplete { name: String, key: &'static str },
}

/// Creates missing Secrets and renews the nodes' certificate as planned; returns the resulting Secrets. Nodes reload
/// certificates without a restart.
pub async fn maintain(
    client: &Client,
    cluster: &Cluster,
    found: &CertificateSecrets,
    renewal: CertificateRenewal,
    now: Timestamp,
) -> Result<CertificateSecrets, CaError> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    let CertificateSecrets { mut ca, leaf } = found.clone();
    if renewal.creates_ca {
        // If the CA Secret was deleted, nodes still present the old CA's certificates and rotate as usual.
        let trusted = leaf.as_ref().and_then(|leaf| text(leaf, "ca.crt"));
        ca = Some(put(&api, None, new_ca(cluster, trusted, now)?).await?);
    }
    let leaf = match (renewal.leaf, leaf, &ca) {
        (LeafAction::Renew, leaf, Some(ca)) => Some(put(&api, leaf.as_ref(), new_leaf(cluster, ca, now)?).await?),
        (LeafAction::UpdateTrust, Some(leaf), Some(ca)) => Some(write_trust_bundle(&api, leaf, ca).await?),
        (_, leaf, _) => leaf,
    };
    Ok(CertificateSecrets { ca, leaf })
}

/// Issues or updates the scanners' certificate as planned. `found` is its Secret as it was read.
pub async fn maintain_for_scanners(
    client: &Client,
    cluster: &Cluster,
    ca: &Secret,
    found: Option<&Secret>,
    action: LeafAction,
    now: Timestamp,
) -> Result<(), CaError> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    match (action, found) {
        (LeafAction::Renew, _) => put(&api, found, new_scanner_leaf(cluster, ca, now)?).await.map(drop),
        (LeafAction::UpdateTrust, Some(leaf)) => write_trust_bundle(&api, leaf.clone(), ca).await.map(drop),
        _ => Ok(()),
    }
}

/// Performs one step of a CA rotation.
pub async fn step(client: &Client, cluster: &Cluster, step: CertificateStep, now: Timestamp) -> Result<(), CaError> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    let mut ca = api.get(&names::ca(&cluster.name)).await?;
    let leaf = api.get(&names::peer_tls(&cluster.name)).await?;
    let secrets = CertificateSecrets {
        ca: Some(ca.clone()),
        leaf: Some(leaf.clone()),
    };
    let state = secrets.state(cluster, now);
    match step {
        // A late or repeated step does nothing: adding or removing another CA would break trust between some nodes.
        CertificateStep::NewCa if state.has_previous => {}
        CertificateStep::RemovePrevious if !state.is_leaf_of_current => {}
        CertificateStep::NewCa => {
            let previous = text(&ca, "ca.crt");
            let ca = put(&api, Some(&ca), new_ca(cluster, previous, now)?).await?;
            write_trust_bundle(&api, leaf, &ca).await?;
        }
        CertificateStep::NewLeaf => {
            put(&api, Some(&leaf), new_leaf(cluster, &ca, now)?).await?;
        }
        CertificateStep::RemovePrevious => {
            ca.data.get_or_insert_default().remove("previous.crt");
            let ca = api.replace(&ca.name_any(), &PostParams::default(), &ca).await?;
            write_trust_bundle(&api, leaf, &ca).await?;
        }
    }
    Ok(())
}

/// Writes the trust bundle into a certificate's Secret.
pub(super) async fn write_trust_bundle(api: &Api<Secret>, mut leaf: Secret, ca: &Secret) -> Result<Secret, CaError> {
    let bundle = ByteString(bundle(ca).into_bytes());
    leaf.data.get_or_insert_default().insert("ca.crt".to_owned(), bundle);
    Ok(api.replace(&leaf.name_any(), &PostParams::default(), &leaf).await?)
}

/// Creates a Secret, or replaces `old` if that has not changed since it was read.
pub(super) async fn put(api: &Api<Secret>, old: Option<&Secret>, mut new: Secret) -> Result<Secret, CaError> {
    let Some(old) = old else {
        return Ok(api.create(&PostParams::default(), &new).await?);
    };
    new.metadata.resource_version.clone_from(&old.metadata.resource_version);
    Ok(api.replace(&old.name_any(), &PostParams::default(), &new).await?)
}

fn secret(
    cluster: &Cluster,
    name: String,
    kind: &str,
    data: Vec<(&str, String)>,
    annotations: Vec<(&str, String)>,
) -> Secret {
    let annotations = annotations.into_iter().map(|(key, text)| (key.to_owned(), text));
    let mut secret = opaque_secret(kept_metadata(cluster, name), data);
    secret.metadata.annotations.get_or_insert_default().extend(annotations);
    secret.type_ = Some(kind.to_owned());
    secret
}

/// One of the operator's two CAs: for peers, or for clients.
pub(super) struct Authority {
    /// The name of the CA's Secret.
    pub(super) secret: String,
    /// Prefix of the CA certificates' names. The creation time follows it, so that two CAs of one cluster are never
    /// confused.
    pub(super) title: String,
}

impl Authority {
    /// The certificate parameters of the CA. Together with its key, they reconstruct the issuer for signing.
    fn params(&self, begin: Timestamp, end: Timestamp) -> CertificateParams {
        let mut params = CertificateParams::default();
        let name = format!("{} {}", self.title, begin.as_second());
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = date_time_ymd(1970, 1, 1) + seconds(begin);
        params.not_after = date_time_ymd(1970, 1, 1) + seconds(end);
        params
    }

    /// Generates a new CA and returns its Secret, which also keeps the `previous` certificates that are still trusted.
    pub(super) fn generate(
        &self,
        cluster: &Cluster,
        previous: Option<String>,
        now: Timestamp,
    ) -> Result<Secret, CaError> {
        let length = cluster.spec.tls.ca_duration.duration().unwrap_or_default();
        let (begin, end) = (now - BACKDATE, now + length);
        let key = KeyPair::generate()?;
        let certificate = self.params(begin, end).self_signed(&key)?;
        let mut data = vec![("ca.crt", certificate.pem()), ("ca.key", key.serialize_pem())];
        data.extend(previous.map(|pem| ("previous.crt", pem)));
        let annotations = vec![(NOT_BEFORE, begin.to_string()), (NOT_AFTER, end.to_string())];
        Ok(secret(cluster, self.secret.clone(), "Opaque", data, annotations))
    }

    pub(super) fn signer(&self, ca: &Secret) -> Result<Signer, CaError> {
        let missing = |key: &'static str| CaError::Incomplete {
            name: ca.name_any(),
            key,
        };
        let ca_pem = text(ca, "ca.crt").ok_or_else(|| missing("ca.crt"))?;
        let ca_key = KeyPair::from_pem(&text(ca, "ca.key").ok_or_else(|| missing("ca.key"))?)?;
        let begin = time(ca, NOT_BEFORE).ok_or_else(|| missing(NOT_BEFORE))?;
        let end = time(ca, NOT_AFTER).ok_or_else(|| missing(NOT_AFTER))?;
        let issuer = Issuer::new(self.params(begin, end), ca_key);
        Ok(Signer {
            issuer,
            end,
            chain: String::new(),
            bundle: bundle(ca),
            id: trust_hash(&ca_pem),
        })
    }
}

/// Issues a certificate for `hosts`, and returns it as the Secret `name`.
pub(super) fn sign(
    cluster: &Cluster,
    ca: Signer,
    name: String,
    hosts: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    now: Timestamp,
) -> Result<Secret, CaError> {
    let length = cluster.spec.tls.duration.duration().unwrap_or_default();
    let last = (now + length).min(ca.end);
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, cluster.name.clone());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = usages;
    params.use_authority_key_identifier_extension = true;
    params.not_before = date_time_ymd(1970, 1, 1) + seconds(now - BACKDATE);
    params.not_after = date_time_ymd(1970, 1, 1) + seconds(last);
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &ca.issuer)?;
    let data = vec![
        ("tls.crt", certificate.pem() + &ca.chain),
        ("tls.key", key.serialize_pem()),
        ("ca.crt", ca.bundle),
    ];
    let annotations = vec![
        (NOT_BEFORE, (now - BACKDATE).to_string()),
        (NOT_AFTER, last.to_string()),
        (SIGNED_BY, ca.id),
    ];
    Ok(secret(cluster, name, "kubernetes.io/tls", data, annotations))
}

/// The time since the Unix epoch, in whole seconds.
fn seconds(at: Timestamp) -> Duration {
    Duration::from_secs(u64::try_from(at.as_second()).unwrap_or_default())
}

fn peer_ca(cluster: &Cluster) -> Authority {
    Authority {
        secret: names::ca(&cluster.name),
        title: format!("{}/{} tracing CA", cluster.namespace, cluster.name),
    }
}

fn new_ca(cluster: &Cluster, previous: Option<String>, now: Timestamp) -> Result<Secret, CaError> {
    let mut ca = peer_ca(cluster).generate(cluster, previous, now)?;
    if let Some(requested) = cluster.annotations.get(names::RENEW_CA) {
        ca.annotations_mut().insert(RENEWED_FOR.to_owned(), requested.clone());
    }
    Ok(ca)
}

fn new_leaf(cluster: &Cluster, ca: &Secret, now: Timestamp) -> Result<Secret, CaError> {
    sign(
        cluster,
        peer_ca(cluster).signer(ca)?,
        names::peer_tls(&cluster.name),
        dns_names(cluster),
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        now,
    )
}

/// The certificate is for clients only and has a name of its own, so it can neither pose as a node nor call the admin port.
fn new_scanner_leaf(cluster: &Cluster, ca: &Secret, now: Timestamp) -> Result<Secret, CaError> {
    let name = names::scanner_tls(&cluster.name);
    let hosts = vec![names::scanner_identity(&cluster.name, &cluster.namespace)];
    let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let mut leaf = sign(cluster, peer_ca(cluster).signer(ca)?, name.clone(), hosts, usages, now)?;
    // No client has a copy of it, so it is not kept: it ends with the resource, or is pruned with the pool's other objects.
    let mut annotations = std::mem::take(leaf.annotations_mut());
    annotations.retain(|key, _| key.starts_with(crds::GROUP));
    annotations.insert(names::APPLIED.to_owned(), "issued".to_owned());
    leaf.metadata = scanners::metadata(cluster, &name);
    leaf.metadata.annotations = Some(annotations);
    add_common_metadata(&mut leaf.metadata, cluster);
    Ok(leaf)
}

#[cfg(test)]
mod tests;

//! Creates and renews the operator's CA for clients and the nodes' server certificate, each in a Secret.
//!
//! The plan decides when ([`crate::plan::client_certificates`]). **Always holds:** this CA is separate from the peer
//! CA, whose certificates give access to the admin port; a key never leaves its Secret.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt as _};
use rcgen::ExtendedKeyUsagePurpose;

use crate::apply::ca::{Authority, CaError, put, sign, write_trust_bundle};
use crate::cluster::Cluster;
use crate::names;
use crate::objects::client_tls::{self, CA_KEY};
use crate::observe::certificates::text;
use crate::observe::client_tls::{ClientTlsSecrets, NAMES};
use crate::plan::client_certificates::ClientCertificateStep;

/// Performs one renewal step. Nodes reload the result without a restart.
pub async fn step(
    client: &Client,
    cluster: &Cluster,
    found: &ClientTlsSecrets,
    step: ClientCertificateStep,
    now: Timestamp,
) -> Result<(), CaError> {
    let api = Api::<Secret>::namespaced(client.clone(), &cluster.namespace);
    let authority = Authority {
        secret: names::client_ca(&cluster.name),
        title: format!("{} client CA", cluster.name),
    };
    let ClientTlsSecrets { ca, certificate, .. } = found;
    match (step, ca, certificate) {
        (ClientCertificateStep::Ca, ..) => {
            // If the CA Secret was deleted, clients still trust the bundle beside the certificate.
            let former = ca.as_ref().or(certificate.as_ref());
            let former = former.and_then(|secret| text(secret, CA_KEY));
            put(&api, ca.as_ref(), authority.generate(cluster, former, now)?)
                .await
                .map(drop)
        }
        (ClientCertificateStep::Certificate, ..) => {
            let signer = match (ca, found.supplied_ca()) {
                (_, Ok(supplied)) => supplied,
                (Some(ca), _) => authority.signer(ca)?,
                (None, Err(_)) => return Ok(()),
            };
            let hosts = client_tls::host_names(cluster);
            let name = client_tls::secret(cluster.locator());
            let usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            let mut new = sign(cluster, signer, name, hosts.clone(), usages, now)?;
            new.annotations_mut().insert(NAMES.to_owned(), hosts.join(","));
            put(&api, certificate.as_ref(), new).await.map(drop)
        }
        (ClientCertificateStep::Trust, Some(ca), Some(certificate)) => {
            write_trust_bundle(&api, certificate.clone(), ca).await.map(drop)
        }
        // The plan never requests a step whose inputs are missing.
        _ => Ok(()),
    }
}

//! Reads and summarizes the Secrets for client-facing TLS.
//!
//! Not here: when to renew ([`crate::plan::client_certificates`]), issuing ([`crate::apply::client_ca`]).

use std::fmt;
use std::path::PathBuf;

use crds::cluster::client_tls::ClientTlsMode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::{Client, ResourceExt as _};

use crate::api::config_map_value;
use crate::cluster::locator::Locator;
use crate::names;
use crate::objects::SETTINGS_FILE;
use crate::objects::client_tls::{self, CA_KEY, SERVICE_CA_KEY};
use crate::observe::ObserveError;
use crate::observe::certificates::{NOT_AFTER, NOT_BEFORE, SIGNED_BY, bundle, own, text, time};
use crate::x509::{BACKDATE, Signer, Validity, not_after, supplied_ca};

/// Annotation with the certificate's subject alternative names, comma-separated.
pub(crate) const NAMES: &str = "tracing.vivace.dev/names";

/// The start of [`SIGNED_BY`] on a certificate of the user's CA.
const SUPPLIED: &str = "supplied-";

/// The observed Secrets; empty if clients use plaintext.
#[derive(Clone, Default, PartialEq)]
pub struct ClientTlsSecrets {
    /// The operator's own CA for clients, in mode SelfSigned.
    pub ca: Option<Secret>,
    /// The user's CA, in place of `ca`.
    supplied: Option<Secret>,
    /// The server certificate, from any issuer.
    pub certificate: Option<Secret>,
    /// OpenShift's service CA.
    service_ca: Option<String>,
    /// Whether the nodes' settings name the certificate already.
    is_in_settings: bool,
    /// The client CA file in the nodes' current settings.
    pub client_ca_file: Option<PathBuf>,
}

impl fmt::Debug for ClientTlsSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the private keys.
        f.debug_struct("ClientTlsSecrets")
            .field("has_ca", &self.ca.is_some())
            .field("has_certificate", &self.certificate.is_some())
            .finish_non_exhaustive()
    }
}

/// The observed state of client-facing TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientTlsState {
    /// Whether the nodes' settings already enable TLS.
    pub is_in_settings: bool,
    /// Whether there is a certificate with its key.
    pub has_certificate: bool,
    /// PEM of the CA; `None` if it is publicly trusted.
    pub ca: Option<String>,
    pub ca_not_after: Option<Timestamp>,
    pub not_after: Option<Timestamp>,
}

/// The certificate that nodes present to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    pub validity: Validity,
    /// The certificate's subject alternative names.
    pub names: Vec<String>,
    /// Whether the certificate's Secret has the current CA bundle, which is passed on to clients.
    pub has_current_bundle: bool,
}

/// The existing CA and server certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientCertificates {
    pub ca: Option<Validity>,
    pub certificate: Option<ClientCertificate>,
}

/// Reads the Secrets that the client TLS mode uses.
pub async fn read(client: &Client, cluster: Locator<'_>) -> Result<ClientTlsSecrets, ObserveError> {
    let mode = cluster.spec.client_tls.mode;
    if mode == ClientTlsMode::Disabled {
        return Ok(ClientTlsSecrets::default());
    }
    let secrets = Api::<Secret>::namespaced(client.clone(), cluster.namespace);
    let settings = config_map_value(client, cluster.namespace, &names::config(cluster.name), SETTINGS_FILE).await?;
    let settings = settings.and_then(|file| settings::parse(&file).ok()?.listen.tls);
    let mut found = ClientTlsSecrets {
        is_in_settings: settings.is_some(),
        client_ca_file: settings.and_then(|settings| settings.client_ca_file),
        ..ClientTlsSecrets::default()
    };
    let name = client_tls::secret(cluster);
    if mode == ClientTlsMode::SelfSigned {
        match &cluster.spec.client_tls.ca_secret_ref {
            Some(reference) => found.supplied = secrets.get_opt(&reference.name).await?,
            None => found.ca = own(&secrets, cluster, &names::client_ca(cluster.name)).await?,
        }
        found.certificate = own(&secrets, cluster, &name).await?;
        return Ok(found);
    }
    found.certificate = secrets.get_opt(&name).await?;
    if mode == ClientTlsMode::OpenShift {
        let map = names::service_ca(cluster.name);
        found.service_ca = config_map_value(client, cluster.namespace, &map, SERVICE_CA_KEY).await?;
    }
    Ok(found)
}

impl ClientTlsSecrets {
    /// Errors: the fault, as the end of a sentence about the Secret.
    pub(crate) fn supplied_ca(&self) -> Result<Signer, &'static str> {
        let secret = self.supplied.as_ref().ok_or("does not exist")?;
        let [chain, key] = ["tls.crt", "tls.key"].map(|key| text(secret, key).unwrap_or_default());
        let (issuer, end) = supplied_ca::parse(&chain, &key)?;
        let bundle = text(secret, CA_KEY).unwrap_or_else(|| chain.clone());
        // Both are published.
        if [&chain, &bundle].iter().any(|pem| pem.contains("PRIVATE KEY")) {
            return Err("has a private key among its certificates");
        }
        let id = format!("{SUPPLIED}{}", names::hash(format!("{chain}{bundle}")));
        Ok(Signer {
            issuer,
            end,
            chain,
            bundle,
            id,
        })
    }

    pub fn state(&self) -> ClientTlsState {
        let part = |key: &str| text(self.certificate.as_ref()?, key);
        ClientTlsState {
            is_in_settings: self.is_in_settings,
            has_certificate: part("tls.crt").is_some() && part("tls.key").is_some(),
            ca: self.service_ca.clone().or_else(|| part(CA_KEY)),
            ca_not_after: self
                .ca
                .as_ref()
                .and_then(|ca| time(ca, NOT_AFTER))
                .or_else(|| Some(self.supplied_ca().ok()?.end)),
            not_after: part("tls.crt").and_then(|pem| not_after(&pem)),
        }
    }

    /// The certificates that the operator has issued. One of a user's CA that is no longer named counts as absent.
    pub fn certificates(&self) -> ClientCertificates {
        let validity = |secret: &Secret| {
            // The time of issue, without the backdating.
            let begin = time(secret, NOT_BEFORE)? + BACKDATE;
            let end = time(secret, NOT_AFTER)?;
            Some(Validity { begin, end })
        };
        let certificate = |secret: &Secret| {
            let signer = secret
                .annotations()
                .get(SIGNED_BY)
                .filter(|id| id.starts_with(SUPPLIED));
            if signer != self.supplied_ca().ok().map(|ca| ca.id).as_ref() {
                return None;
            }
            let names = secret.annotations().get(NAMES)?.split(',');
            Some(ClientCertificate {
                validity: validity(secret)?,
                names: names.map(str::to_owned).collect(),
                has_current_bundle: text(secret, CA_KEY) == self.ca.as_ref().map(bundle),
            })
        };
        ClientCertificates {
            ca: self.ca.as_ref().and_then(validity),
            certificate: self.certificate.as_ref().and_then(certificate),
        }
    }
}

//! The operator's mTLS trust roots and client certificate for calling nodes, taken from the nodes' own Secret.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

/// The CA of the nodes' certificates, and a certificate that nodes accept.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsIdentity {
    /// PEM bundle; holds several CAs during a rotation.
    ca: Vec<u8>,
    /// PEM: certificate, then key. `None` if the Secret lacks either.
    identity: Option<Vec<u8>>,
}

impl std::fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never print the private key.
        f.debug_struct("TlsIdentity")
            .field("has_identity", &self.identity.is_some())
            .finish_non_exhaustive()
    }
}

impl TlsIdentity {
    /// Reads the identity from the nodes' certificate Secret; `None` without a CA.
    pub fn of(secret: &Secret) -> Option<Self> {
        let data: &BTreeMap<String, ByteString> = secret.data.as_ref()?;
        let part = |key: &str| {
            data.get(key)
                .map(|bytes| bytes.0.clone())
                .filter(|bytes| !bytes.is_empty())
        };
        let identity = part("tls.crt").zip(part("tls.key")).map(|(mut chain, key)| {
            if !chain.ends_with(b"\n") {
                chain.push(b'\n');
            }
            chain.extend(key);
            chain
        });
        Some(Self {
            ca: part("ca.crt")?,
            identity,
        })
    }

    /// A client that trusts this CA and no other.
    pub fn client(&self, builder: reqwest::ClientBuilder) -> Result<reqwest::Client, reqwest::Error> {
        let builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(&self.ca)?);
        match &self.identity {
            Some(pem) => builder.identity(reqwest::Identity::from_pem(pem)?).build(),
            None => builder.build(),
        }
    }
}

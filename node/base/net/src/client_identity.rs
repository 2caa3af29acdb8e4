//! The client of a connection: its address and its mTLS certificate.
//!
//! This identity belongs to the connection, so a request's own credential takes precedence. A certificate is identified
//! by its DNS and URI subject alternative names, not by its common name. The trusted CAs are configured in
//! [`crate::tls`].

use std::net::SocketAddr;

use aws_lc_rs::digest;
use settings::CertificateProof;

#[derive(Debug, Default)]
pub struct Client {
    pub peer: Option<SocketAddr>,
    pub certificate: Option<ClientCertificate>,
}

/// The names in a verified client certificate.
#[derive(Debug)]
pub struct ClientCertificate {
    /// SHA-256 of the DER encoding.
    pub digest: [u8; 32],
    dns: Vec<String>,
    uris: Vec<String>,
}

impl ClientCertificate {
    /// `None`: the certificate cannot be parsed.
    pub fn read(der: &rustls::pki_types::CertificateDer<'_>) -> Option<Self> {
        let certificate = webpki::EndEntityCert::try_from(der).ok()?;
        let mut digest = [0; 32];
        digest.copy_from_slice(digest::digest(&digest::SHA256, der).as_ref());
        Some(Self {
            digest,
            dns: certificate.valid_dns_names().map(str::to_owned).collect(),
            uris: certificate.valid_uri_names().map(str::to_owned).collect(),
        })
    }

    /// Whether the certificate has the name that a grant requires.
    pub fn matches(&self, proof: &CertificateProof) -> bool {
        let has_dns = |name: &String| self.dns.iter().any(|known| known.eq_ignore_ascii_case(name));
        proof.dns.as_ref().is_some_and(has_dns) || proof.uri.as_ref().is_some_and(|uri| self.uris.contains(uri))
    }

    /// The certificate's first name, for logs.
    pub fn name(&self) -> &str {
        self.uris.first().or(self.dns.first()).map_or("", String::as_str)
    }
}

//! TLS server verification for commands that were given a CA file. Accepts servers whose certificate one of its CAs has
//! signed, and servers whose certificate is one of them.
//!
//! `openssl req -x509` creates the second kind: a self-signed CA certificate. curl, Go and Grafana accept it from a
//! server if it is trusted; rustls by default does not, because it rejects a CA certificate as an end entity.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};

use net::certificates::TlsError;

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    signed: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerVerifier {
    /// Trusts `certificates` and the certificates that they signed.
    pub(crate) fn new(
        certificates: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone())?;
        }
        let signed = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        Ok(Self {
            signed: signed.build().map_err(TlsError::Verifier)?,
            trusted: certificates,
        })
    }
}

/// Whether the only fault is that the server presents a CA certificate. Its validity period is checked before that.
fn is_ca_used_as_end_entity(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error else {
        return false;
    };
    matches!(cause.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let outcome = self
            .signed
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match outcome {
            Err(error) if is_ca_used_as_end_entity(&error) && self.trusted.contains(end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the verification of self-signed server certificates.

    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    /// A self-signed certificate like those of `openssl req -x509`, for `localhost`, valid from 2020 to 2030.
    fn self_signed() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_self_signed_certificate_is_accepted_if_it_is_in_the_ca_file() {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let certificate = self_signed();
        let verifier = ServerVerifier::new(vec![certificate.clone()], provider).unwrap();
        let accepts = |presented: &CertificateDer<'_>, name: &str, year: u64| {
            let name = ServerName::try_from(name.to_owned()).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600 + 86_400));
            verifier.verify_server_cert(presented, &[], &name, &[], now).is_ok()
        };
        assert!(accepts(&certificate, "localhost", 2025));
        assert!(!accepts(&certificate, "elsewhere", 2025), "the name does not match");
        assert!(!accepts(&certificate, "localhost", 2031), "the certificate has expired");
        assert!(
            !accepts(&self_signed(), "localhost", 2025),
            "the certificate is not in the CA file"
        );
    }
}

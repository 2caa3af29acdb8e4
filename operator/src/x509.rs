//! Validity periods of X.509 certificates: when one expires, and when it is due for renewal. Pure.

pub mod supplied_ca;

use std::time::Duration;

use jiff::Timestamp;
use rcgen::{Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

/// Certificates are backdated by this much to tolerate clock skew.
pub(crate) const BACKDATE: Duration = Duration::from_secs(300);

/// Share of its lifetime after which a CA is renewed.
const CA_RENEW_PER_CENT: i32 = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub begin: Timestamp,
    pub end: Timestamp,
}

/// A CA that is ready to sign.
pub(crate) struct Signer {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) end: Timestamp,
    /// The certificates that a server presents after its own.
    pub(crate) chain: String,
    /// The certificates that clients trust.
    pub(crate) bundle: String,
    /// Identifies the CA in an annotation of its certificates.
    pub(crate) id: String,
}

pub fn is_ca_due(not_before: Timestamp, not_after: Timestamp, now: Timestamp) -> bool {
    let lifetime = not_after.duration_since(not_before);
    now.duration_since(not_before) >= lifetime / 100 * CA_RENEW_PER_CENT
}

pub fn is_leaf_due(not_after: Timestamp, renew_before: Duration, now: Timestamp) -> bool {
    let left = Duration::try_from(not_after.duration_since(now)).unwrap_or_default();
    left <= renew_before
}

/// When the first certificate of a PEM chain expires (RFC 5280, 4.1.2.5); `None` if there is no valid certificate.
pub fn not_after(pem: &str) -> Option<Timestamp> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    Some(expiry(&parse_x509_certificate(&der).ok()?.1))
}

/// Certificates without an expiry end in the year 9999, after the last timestamp.
fn expiry(certificate: &X509Certificate<'_>) -> Timestamp {
    Timestamp::from_second(certificate.validity().not_after.timestamp()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    //! Tests of the renewal thresholds.

    use super::*;

    fn at(text: &str) -> Timestamp {
        format!("2026-{text}T00:00:00Z").parse().unwrap()
    }

    #[test]
    fn a_ca_is_due_after_four_fifths_of_its_lifetime() {
        let (begin, end) = (at("01-01"), at("01-11"));
        for (now, wanted) in [
            ("01-01", false),
            ("01-08", false),
            ("01-09", true),
            ("01-11", true),
            ("02-01", true),
        ] {
            assert_eq!(is_ca_due(begin, end, at(now)), wanted, "{now}");
        }
    }

    #[test]
    fn a_certificate_is_due_within_renew_before_of_its_expiry() {
        let ten_days = Duration::from_secs(10 * 24 * 3_600);
        for (now, wanted) in [
            ("01-01", false),
            ("01-20", false),
            ("01-21", true),
            ("01-31", true),
            ("02-05", true),
        ] {
            assert_eq!(is_leaf_due(at("01-31"), ten_days, at(now)), wanted, "{now}");
        }
    }
}

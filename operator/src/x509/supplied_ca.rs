//! Turns a user's CA certificate and key into an issuer (RFC 5280, 4.1). Pure.
//!
//! Clients compare a certificate's issuer with the CA's subject byte for byte, so a subject that cannot be reproduced is refused.
//! rcgen's `Issuer::from_ca_cert_pem` would shorten such a subject, or panic.

use jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyIdMethod, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Name;

const NO_CERTIFICATE: &str = "has no certificate in tls.crt";

/// The issuer and its expiry. Errors: the fault, as the end of a sentence about the Secret.
pub fn parse(certificate: &str, key: &str) -> Result<(Issuer<'static, KeyPair>, Timestamp), &'static str> {
    let key = KeyPair::from_pem(key).map_err(|_| "has no unencrypted private key in tls.key")?;
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|_| NO_CERTIFICATE)?;
    let (params, end) = params(&der, key.public_key_raw())?;
    Ok((Issuer::new(params, key), end))
}

fn params(der: &[u8], public_key: &[u8]) -> Result<(CertificateParams, Timestamp), &'static str> {
    let (_, ca) = parse_x509_certificate(der).map_err(|_| NO_CERTIFICATE)?;
    if !ca.is_ca() {
        return Err("has no CA in tls.crt: it needs the basic constraint CA:TRUE");
    }
    if ca.public_key().subject_public_key.data != public_key {
        return Err("has a tls.key that is not the key of tls.crt");
    }
    let mut params = CertificateParams::default();
    params.distinguished_name = name(ca.subject())
        .ok_or("has a CA whose subject repeats an attribute, or has an unusual encoding or a question mark")?;
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    Ok((params, super::expiry(&ca)))
}

/// `None` if rcgen would write the subject with other bytes.
fn name(subject: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for attribute in subject.iter_attributes() {
        let arcs: Vec<u64> = attribute.attr_type().iter()?.collect();
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().tag() {
            // The DER writer panics on these first arcs, and on a question mark in a PrintableString.
            _ if !matches!(arcs[..], [0..=2, 0..40, ..]) => return None,
            Tag::PrintableString if text.contains('?') => return None,
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => return None,
        };
        name.push(DnType::from_oid(&arcs), value);
    }
    is_written_as(&name, subject.as_raw()).then_some(name)
}

/// rcgen encodes a name only as part of a certificate.
fn is_written_as(name: &DistinguishedName, der: &[u8]) -> bool {
    let mut probe = CertificateParams::default();
    probe.distinguished_name = name.clone();
    let probe = KeyPair::generate().and_then(|key| probe.self_signed(&key));
    probe.is_ok_and(|probe| parse_x509_certificate(probe.der()).is_ok_and(|(_, probe)| probe.subject().as_raw() == der))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, IsCa};

    use super::*;

    fn ca() -> (CertificateParams, KeyPair) {
        let mut ca = CertificateParams::default();
        ca.distinguished_name
            .push(DnType::CountryName, DnValue::PrintableString("DE".try_into().unwrap()));
        ca.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (ca, KeyPair::generate().unwrap())
    }

    #[test]
    fn only_a_ca_with_its_key_is_reproduced() {
        let (mut ca, key) = ca();
        let certificate = ca.self_signed(&key).unwrap();
        let (found, _) = params(certificate.der(), key.public_key_raw()).unwrap();
        assert_eq!(found.distinguished_name, ca.distinguished_name);
        assert_eq!(found.key_identifier_method, ca.key_identifier_method);
        assert!(parse(&certificate.pem(), &KeyPair::generate().unwrap().serialize_pem()).is_err());
        ca.is_ca = IsCa::ExplicitNoCa;
        assert!(parse(&ca.self_signed(&key).unwrap().pem(), &key.serialize_pem()).is_err());
    }

    fn subject(der: &[u8]) -> Vec<u8> {
        parse_x509_certificate(der).unwrap().1.subject().as_raw().to_vec()
    }

    #[test]
    fn a_subject_that_repeats_an_attribute_is_refused() {
        let (mut ca, key) = ca();
        ca.distinguished_name.push(DnType::OrganizationName, "a");
        ca.distinguished_name.push(DnType::OrganizationalUnitName, "b");
        let mut der = ca.self_signed(&key).unwrap().der().to_vec();
        assert!(signs(&der, &key));
        // The identifier of the unit, 2.5.4.11, becomes that of the organization.
        let unit = der.windows(5).rposition(|part| part == [6, 3, 0x55, 4, 11]).unwrap();
        der[unit + 4] = 10;
        assert!(params(&der, key.public_key_raw()).unwrap_err().contains("repeats"));
    }

    #[test]
    fn a_ca_may_have_no_expiry() {
        let (mut ca, key) = ca();
        ca.not_after = rcgen::date_time_ymd(9999, 12, 31);
        let (_, end) = parse(&ca.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap();
        assert_eq!(end, Timestamp::MAX);
    }

    /// Whether a certificate is accepted. It must then sign, with its subject as the issuer.
    fn signs(der: &[u8], key: &KeyPair) -> bool {
        let Ok((found, _)) = params(der, key.public_key_raw()) else {
            return false;
        };
        let leaf = CertificateParams::default()
            .signed_by(key, &Issuer::new(found, key))
            .unwrap();
        let (_, leaf) = parse_x509_certificate(leaf.der()).unwrap();
        assert_eq!(leaf.issuer().as_raw(), subject(der));
        true
    }

    #[test]
    fn a_subject_with_any_byte_changed_is_refused_or_reproduced() {
        let (mut ca, key) = ca();
        ca.distinguished_name.remove(DnType::CommonName);
        let der = ca.self_signed(&key).unwrap().der().to_vec();
        let subject = subject(&der);
        let start = der.windows(subject.len()).rposition(|part| part == subject).unwrap();
        for at in start..start + subject.len() {
            for byte in 0..=u8::MAX {
                let mut changed = der.clone();
                changed[at] = byte;
                assert!(signs(&changed, &key) || changed != der);
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn a_ca_of_any_name_signs_and_a_damaged_one_does_not_panic(
            names in proptest::collection::vec((0..64_u64, ".{0,70}"), 0..5),
            damage in proptest::collection::vec(proptest::arbitrary::any::<(proptest::sample::Index, u8)>(), 1..4),
        ) {
            let (mut ca, key) = ca();
            for (arc, text) in names {
                ca.distinguished_name.push(DnType::from_oid(&[2, 5, 4, arc]), text);
            }
            let mut der = ca.self_signed(&key).unwrap().der().to_vec();
            assert!(signs(&der, &key));
            for (at, byte) in damage {
                *at.get_mut(&mut der) = byte;
                signs(&der, &key);
                assert!(!signs(&der[..at.index(der.len())], &key));
            }
        }
    }
}

//! Tests the Secrets issued at given times, and that a TLS stack accepts their certificates.

use std::sync::Arc;

use crds::TracingCluster;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::*;
use crate::cluster::{Environment, Lookups};
use crate::observe::certificates::CertificateState;
use crate::plan::certificates::renewal;
use crate::validate::validate;
use crate::x509::not_after;

const START: &str = "2026-11-22T00:00:00Z";
const HOST: &str = "main-node-0.main-peers.tracing.svc";

fn cluster(annotations: &str) -> Cluster {
    let text = format!(
        "{{apiVersion: x, kind: y, metadata: {{name: main, namespace: tracing, annotations: {{{annotations}}}}}, spec: {{tls: \
         {{caDuration: 100d, duration: 30d, renewBefore: 10d}}, storage: {{type: S3, s3: {{bucket: traces}}, credentials: {{mode: \
         NodeIdentity}}}}}}}}"
    );
    let resource: TracingCluster = crate::test_yaml::parse(&text);
    let environment = Environment {
        version: "0.6.0".to_owned(),
        node_image: "vivace:0.6.0".to_owned(),
        namespace: "operators".to_owned(),
        assigns_ids: false,
        architecture: None,
        ..Environment::default()
    };
    validate(&resource, &Lookups::default(), &environment).unwrap()
}

fn at(days: i64) -> Timestamp {
    START.parse::<Timestamp>().unwrap() + jiff::SignedDuration::from_hours(24 * days)
}

/// Whether a client that trusts a PEM bundle accepts a node's certificate.
fn trusts(bundle: &str, presented: &str, name: &str, now: Timestamp) -> bool {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .unwrap();
    let leaf = CertificateDer::from_pem_slice(presented.as_bytes()).unwrap();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let now = UnixTime::since_unix_epoch(seconds(now));
    verifier.verify_server_cert(&leaf, &[], &name, &[], now).is_ok()
}

fn secrets(ca: &Secret, leaf: &Secret) -> CertificateSecrets {
    CertificateSecrets {
        ca: Some(ca.clone()),
        leaf: Some(leaf.clone()),
    }
}

fn state(cluster: &Cluster, ca: &Secret, leaf: &Secret, now: Timestamp) -> CertificateState {
    secrets(ca, leaf).state(cluster, now)
}

fn part(secret: &Secret, key: &str) -> String {
    text(secret, key).unwrap_or_else(|| panic!("no {key}"))
}

#[test]
fn node_certificates_verify_for_their_names_and_validity() {
    let cluster = cluster("");
    let ca = new_ca(&cluster, None, at(0)).unwrap();
    let leaf = new_leaf(&cluster, &ca, at(0)).unwrap();
    let presented = part(&leaf, "tls.crt");
    for (name, now, wanted) in [
        (HOST, at(0), true),
        // Certificates are backdated to tolerate clock skew.
        (HOST, at(0) - jiff::SignedDuration::from_mins(4), true),
        (HOST, at(0) - jiff::SignedDuration::from_mins(6), false),
        (HOST, at(29), true),
        (HOST, at(31), false),
        ("main-node-0.other-peers.tracing.svc", at(0), false),
        ("main-node-0.main-peers.elsewhere.svc", at(0), false),
    ] {
        assert_eq!(
            trusts(&part(&leaf, "ca.crt"), &presented, name, now),
            wanted,
            "{name} {now}"
        );
    }
    // The expiry as it is parsed from externally managed certificates.
    assert_eq!(not_after(&presented), time(&leaf, NOT_AFTER));
    // A certificate issued late in its CA's life expires with the CA.
    let late = new_leaf(&cluster, &ca, at(90)).unwrap();
    assert_eq!(time(&late, NOT_AFTER), Some(at(100)));
    assert!(!trusts(&part(&late, "ca.crt"), &part(&late, "tls.crt"), HOST, at(101)));
}

#[test]
fn a_scanners_certificate_is_for_a_client_with_a_name_of_its_own() {
    let cluster = cluster("");
    let leaf = new_scanner_leaf(&cluster, &new_ca(&cluster, None, at(0)).unwrap(), at(0)).unwrap();
    let der = CertificateDer::from_pem_slice(part(&leaf, "tls.crt").as_bytes()).unwrap();
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).unwrap();
    let usages = certificate.extended_key_usage().unwrap().unwrap().value;
    assert!(usages.client_auth && !usages.server_auth);
    let parsed = rustls::server::ParsedCertificate::try_from(&der).unwrap();
    let peer_name = &cluster.settings.cluster.tls.as_ref().unwrap().peer_name;
    for (name, wanted) in [("main-scanners.tracing.svc", true), (peer_name, false), (HOST, false)] {
        let name = ServerName::try_from(name).unwrap();
        assert_eq!(
            rustls::client::verify_server_name(&parsed, &name).is_ok(),
            wanted,
            "{name:?}"
        );
    }
}

#[test]
fn a_ca_is_due_when_it_is_old_or_its_rotation_is_requested() {
    let plain = cluster("");
    let ca = new_ca(&plain, None, at(0)).unwrap();
    let leaf = new_leaf(&plain, &ca, at(0)).unwrap();
    let is_due = |cluster: &Cluster, days: i64| state(cluster, &ca, &leaf, at(days)).is_ca_due;
    assert!(!is_due(&plain, 0) && !is_due(&plain, 79) && is_due(&plain, 81));
    let requested = cluster("tracing.vivace.dev/renew-ca: 'now'");
    assert!(is_due(&requested, 0));
    // An annotation value triggers only one rotation.
    let renewed = new_ca(&requested, None, at(1)).unwrap();
    assert!(!state(&requested, &renewed, &leaf, at(1)).is_ca_due);
    let again = cluster("tracing.vivace.dev/renew-ca: 'again'");
    assert!(state(&again, &renewed, &leaf, at(1)).is_ca_due);
}

/// Creation and renewal happen automatically.
#[test]
fn missing_or_expiring_certificates_are_issued() {
    let cluster = cluster("");
    let ca = new_ca(&cluster, None, at(0)).unwrap();
    let leaf = new_leaf(&cluster, &ca, at(0)).unwrap();
    let both = secrets(&ca, &leaf);
    let without = |has_ca: bool| CertificateSecrets {
        ca: has_ca.then(|| ca.clone()),
        leaf: (!has_ca).then(|| leaf.clone()),
    };
    // A new CA that is neither in the leaf's trust bundle nor issuing yet.
    let changed = secrets(&new_ca(&cluster, text(&ca, "ca.crt"), at(1)).unwrap(), &leaf);
    for (secrets, day, creates_ca, wanted) in [
        (&CertificateSecrets::default(), 0, true, LeafAction::Renew),
        (&without(true), 0, false, LeafAction::Renew),
        (&without(false), 0, true, LeafAction::UpdateTrust),
        (&both, 19, false, LeafAction::Keep),
        (&both, 21, false, LeafAction::Renew),
        (&changed, 21, false, LeafAction::UpdateTrust),
    ] {
        let wanted = CertificateRenewal {
            creates_ca,
            leaf: wanted,
            scanner: LeafAction::Keep,
        };
        assert_eq!(renewal(&cluster, secrets, at(day)), wanted, "{secrets:?} on day {day}");
    }
}

#[test]
fn nodes_trust_each_other_at_every_step_of_a_ca_rotation() {
    let cluster = cluster("");
    let old_ca = new_ca(&cluster, None, at(0)).unwrap();
    let old_leaf = new_leaf(&cluster, &old_ca, at(0)).unwrap();
    let (old_bundle, old_presented) = (part(&old_leaf, "ca.crt"), part(&old_leaf, "tls.crt"));
    let before = state(&cluster, &old_ca, &old_leaf, at(0));
    assert!(before.is_leaf_of_current && !before.has_previous);

    // First all nodes trust both CAs; the certificate is still the old CA's.
    let both_ca = new_ca(&cluster, text(&old_ca, "ca.crt"), at(85)).unwrap();
    let both_bundle = bundle(&both_ca);
    let between = state(&cluster, &both_ca, &old_leaf, at(85));
    assert!(between.has_previous && !between.is_leaf_of_current && !between.is_ca_due);
    let new_leaf = new_leaf(&cluster, &both_ca, at(85)).unwrap();
    let new_presented = part(&new_leaf, "tls.crt");
    assert_eq!(part(&new_leaf, "ca.crt"), both_bundle);
    let now = at(20);
    assert!(trusts(&old_bundle, &old_presented, HOST, now));
    assert!(trusts(&both_bundle, &old_presented, HOST, now));
    assert!(trusts(&both_bundle, &new_presented, HOST, at(86)));
    // Hence the new certificate is presented only once all nodes trust its CA.
    assert!(!trusts(&old_bundle, &new_presented, HOST, at(86)));

    // Finally the old CA is removed from the trust bundle.
    let mut last_ca = both_ca.clone();
    last_ca.data.as_mut().unwrap().remove("previous.crt");
    let last_bundle = bundle(&last_ca);
    assert!(trusts(&last_bundle, &new_presented, HOST, at(86)));
    assert!(!trusts(&last_bundle, &old_presented, HOST, now));
    let after = state(&cluster, &last_ca, &new_leaf, at(86));
    assert!(after.is_leaf_of_current && !after.has_previous);
}

#[test]
fn an_emptied_ca_secret_is_reported() {
    let cluster = cluster("");
    for key in ["ca.crt", "ca.key"] {
        let mut ca = new_ca(&cluster, None, at(0)).unwrap();
        ca.data.as_mut().unwrap().remove(key);
        let error = new_leaf(&cluster, &ca, at(0)).unwrap_err().to_string();
        assert!(
            error.contains("main-ca") && error.contains(key) && error.contains("delete it"),
            "{error}"
        );
    }
    let mut ca = new_ca(&cluster, None, at(0)).unwrap();
    ca.metadata.annotations = None;
    assert!(new_leaf(&cluster, &ca, at(0)).is_err());
}

#[test]
fn private_keys_stay_in_their_secrets() {
    let cluster = cluster("");
    let ca = new_ca(&cluster, None, at(0)).unwrap();
    let leaf = new_leaf(&cluster, &ca, at(0)).unwrap();
    let key = part(&ca, "ca.key");
    assert!(
        leaf.data
            .unwrap()
            .values()
            .all(|bytes| !String::from_utf8_lossy(&bytes.0).contains(&key))
    );
    // The CA Secret lacks the managed-by label, so it is never pruned as an obsolete object.
    assert!(!ca.metadata.labels.unwrap().contains_key(names::MANAGED_BY));
}

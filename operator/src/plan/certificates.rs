//! Plans the creation and renewal of the certificates for TLS between nodes.
//!
//! Pure: [`crate::observe::certificates`] reads the two Secrets, and [`crate::apply::ca`] generates keys.

use crds::cluster::security::TlsMode;
use jiff::Timestamp;

use crate::cluster::Cluster;
use crate::observe::certificates::{CertificateSecrets, bundle, text};
use crate::x509::is_leaf_due;

/// One step of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateStep {
    /// Create a new CA. The old CA stays trusted, and nodes still present its certificate.
    NewCa,
    /// Issue the nodes' certificate from the current CA.
    NewLeaf,
    /// Stop trusting the old CA.
    RemovePrevious,
}

/// Missing or expiring certificates. Written even during other operations, since nodes reload them without a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CertificateRenewal {
    /// The CA Secret is missing.
    pub creates_ca: bool,
    pub leaf: LeafAction,
}

/// The action for the nodes' leaf certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LeafAction {
    #[default]
    Keep,
    /// The trust bundle in the certificate's Secret differs from the one in the CA's Secret: the operator was killed
    /// between the two writes.
    UpdateTrust,
    /// The certificate is missing or expires soon.
    Renew,
}

/// The updates that the observed Secrets need; none if certificates are issued externally.
pub fn renewal(cluster: &Cluster, secrets: &CertificateSecrets, now: Timestamp) -> CertificateRenewal {
    if !cluster.has_certificates() || cluster.spec.tls.mode != TlsMode::SelfSigned {
        return CertificateRenewal::default();
    }
    let state = secrets.state(cluster, now);
    let renew_before = cluster.spec.tls.renew_before.duration().unwrap_or_default();
    let is_due = state
        .leaf_not_after
        .is_some_and(|end| is_leaf_due(end, renew_before, now));
    // A leaf of the current CA is trusted by all nodes, even while the previous CA is still in the bundle.
    let is_trusted = !state.has_previous || state.is_leaf_of_current;
    let leaf = match (&secrets.leaf, &secrets.ca) {
        (None, _) => LeafAction::Renew,
        (Some(_), None) => LeafAction::UpdateTrust,
        (Some(_), Some(_)) if is_due && is_trusted => LeafAction::Renew,
        (Some(leaf), Some(ca)) if text(leaf, "ca.crt").as_deref() != Some(&bundle(ca)) => LeafAction::UpdateTrust,
        _ => LeafAction::Keep,
    };
    CertificateRenewal {
        creates_ca: secrets.ca.is_none(),
        leaf,
    }
}

//! Plans the creation and renewal of the certificates for TLS between nodes, and between nodes and scanners.
//!
//! Pure: [`crate::observe::certificates`] reads the Secrets, and [`crate::apply::ca`] generates keys.

use crds::cluster::security::TlsMode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use crate::admin::trust_hash;
use crate::cluster::Cluster;
use crate::objects::missing_entries;
use crate::observe::certificates::{CertificateSecrets, NOT_AFTER, SIGNED_BY, bundle, text, time};
use crate::observe::state::ObservedCluster;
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
    pub scanner: LeafAction,
}

/// The action for the nodes' or the scanners' certificate.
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
        scanner: LeafAction::Keep,
    }
}

/// The update that the certificate of a running pool needs.
///
/// During a rotation, the scanners' certificate gets each new trust bundle, and a new CA issues it once that CA has issued the
/// nodes' certificate. The operator writes it before the rotation's next step, so the rotation never waits for a scanner.
pub fn scanner_renewal(cluster: &Cluster, observed: &ObservedCluster) -> LeafAction {
    let ca = observed.certificate_secrets.ca.as_ref();
    let Some(ca) = ca.filter(|_| observed.scanners.certificate_conflict.is_none()) else {
        return LeafAction::Keep;
    };
    let nodes = observed.certificate_secrets.state(cluster, observed.now);
    let is_ca_trusted = !nodes.has_previous || nodes.is_leaf_of_current;
    let (renew_before, common) = (&cluster.spec.tls.renew_before, &cluster.spec.common_metadata);
    let renew_before = renew_before.duration().unwrap_or_default();
    let is_current = |leaf: &Secret| {
        leaf.annotations().get(SIGNED_BY) == text(ca, "ca.crt").map(|pem| trust_hash(&pem)).as_ref()
            && time(leaf, NOT_AFTER).is_some_and(|end| !is_leaf_due(end, renew_before, observed.now))
            && missing_entries(&common.labels, leaf.metadata.labels.as_ref()).is_empty()
            && missing_entries(&common.annotations, leaf.metadata.annotations.as_ref()).is_empty()
    };
    match &observed.scanners.certificate.leaf {
        found if is_ca_trusted && !found.as_ref().is_some_and(is_current) => LeafAction::Renew,
        Some(leaf) if text(leaf, "ca.crt") != Some(bundle(ca)) => LeafAction::UpdateTrust,
        _ => LeafAction::Keep,
    }
}

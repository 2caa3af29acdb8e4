//! The condition `CertificatesReady`: the certificate for TLS between nodes. Pure.

use crds::ConditionType;
use crds::cluster::security::TlsMode;

use super::Conditions;
use crate::apply::AppliedState;
use crate::cluster::Cluster;
use crate::objects::{DiscoveredKinds, tls_secret};
use crate::observe::state::ObservedCluster;

pub(super) fn certificates_condition(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    applied: &AppliedState<'_>,
) {
    if let Some((is_ready, reason, message)) = evaluate(cluster, observed, applied) {
        conditions.set(ConditionType::CertificatesReady, is_ready, reason, message);
    }
}

/// Status, reason and message of the condition; `None` if the nodes need no certificate.
pub(super) fn evaluate(
    cluster: &Cluster,
    observed: &ObservedCluster,
    applied: &AppliedState<'_>,
) -> Option<(bool, &'static str, String)> {
    if !cluster.has_certificates() {
        return None;
    }
    let is_by_issuer = cluster.spec.tls.mode == TlsMode::CertManager;
    let lacks_cert_manager = is_by_issuer && !observed.external_state.served.has(DiscoveredKinds::CERTIFICATE);
    Some(match (cluster.spec.tls.mode, applied.certificates().leaf_not_after) {
        (TlsMode::SelfSigned, Some(end)) if end > observed.now => {
            (true, "Valid", format!("until {end}, renewed before"))
        }
        (TlsMode::SelfSigned, _) => {
            let message = "the nodes' certificate is missing or has expired; look at the operator's log";
            (false, "Missing", message.to_owned())
        }
        (_, _) if lacks_cert_manager => {
            let message =
                "cert-manager is needed for the nodes' certificate: install it, or set spec.tls.mode: SelfSigned";
            (false, "KindNotServed", message.to_owned())
        }
        (_, _) if !applied.has_certificate() => {
            let message = format!(
                "there is no Secret {} with tls.crt, tls.key and ca.crt in {}, and nodes do not start without: create it, or check why \
                 the issuer has not",
                tls_secret(cluster.locator()),
                cluster.namespace
            );
            (false, "SecretNotFound", message)
        }
        _ => (
            true,
            "External",
            "the nodes' certificate is managed externally".to_owned(),
        ),
    })
}

//! The client TLS condition, with a remedy if tokens travel in plaintext. Pure.

use crds::ConditionType;
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::{ClientPlaintext, ClientTlsMode};

use super::Conditions;
use crate::cluster::Cluster;
use crate::names;
use crate::objects::{DiscoveredKinds, client_tls};
use crate::observe::client_tls::ClientTlsState;
use crate::observe::state::ObservedCluster;

/// This condition does not affect Ready: nodes serve clients in plaintext meanwhile. It is absent if neither client TLS
/// nor access control is configured.
pub(super) fn client_tls_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, observed: &ObservedCluster) {
    if let Some((is_ready, reason, message)) = evaluate(cluster, observed) {
        conditions.set(ConditionType::ClientTlsReady, is_ready, reason, message);
    }
}

fn evaluate(cluster: &Cluster, observed: &ObservedCluster) -> Option<(bool, &'static str, String)> {
    let mode = cluster.spec.client_tls.mode;
    if mode == ClientTlsMode::Disabled {
        let has_tokens = cluster.spec.auth.access_mode() != AccessMode::Open;
        let message = "tokens and spans travel in plaintext: set spec.clientTls.mode: SelfSigned, which restarts the nodes \
                       one by one";
        return has_tokens.then(|| (false, "TokensReadable", message.to_owned()));
    }
    if let Some(reference) = &cluster.spec.client_tls.ca_secret_ref {
        let ca = observed.client_tls_secrets.supplied_ca();
        if let Some(fault) = ca.map_or_else(Some, |ca| {
            (ca.end <= observed.now).then_some("has a CA that has expired")
        }) {
            let message = format!(
                "Secret {} {fault}: no certificate is issued until you correct that",
                reference.name
            );
            return Some((false, "CaUnusable", message));
        }
    }
    let ClientTlsState { has_certificate, .. } = &observed.client_tls;
    if !has_certificate {
        let secret = client_tls::secret(cluster.locator());
        let remedy = match mode {
            ClientTlsMode::CertManager if !observed.external_state.served.has(DiscoveredKinds::CERTIFICATE) => {
                let message = "cert-manager is needed for the certificate for clients: install it, or set \
                               spec.clientTls.mode: SelfSigned";
                return Some((false, "KindNotServed", message.to_owned()));
            }
            ClientTlsMode::CertManager => {
                format!("check why the issuer has not created it: kubectl describe certificate {secret}")
            }
            ClientTlsMode::OpenShift => format!(
                "OpenShift creates it for Service {}: check that Service's annotations",
                cluster.name
            ),
            ClientTlsMode::SelfSigned => "the operator creates it; if this persists, check its log".to_owned(),
            ClientTlsMode::Secret | ClientTlsMode::Disabled => "create it".to_owned(),
        };
        let message = format!(
            "there is no Secret {secret} with tls.crt and tls.key in {}: {remedy}",
            cluster.namespace
        );
        return Some((false, "SecretNotFound", message));
    }
    let authorities = cluster.spec.client_tls.client_ca_ref.as_ref();
    if let Some(map) = authorities.filter(|map| cluster.missing_authorities.contains(map)) {
        let message = format!(
            "there is no ConfigMap {} with certificates under {} in {}: create it; until then running nodes keep their \
             current client CAs",
            map.name, map.key, cluster.namespace
        );
        return Some((false, "ConfigMapNotFound", message));
    }
    let (have, of) = (observed.pods_with_client_tls(), observed.pods.len());
    if have < of {
        let message = format!("{have} of {of} nodes serve TLS to clients; the others are being restarted");
        return Some((false, "Restarting", message));
    }
    let host = client_tls::hosts(cluster).ingest;
    let ca_hint = match &observed.client_tls.ca {
        Some(_) => format!("; its CA is in ConfigMap {}", names::cluster_ca(&cluster.name)),
        None => String::new(),
    };
    Some(match cluster.spec.client_tls.plaintext {
        ClientPlaintext::Refuse => (true, "Required", format!("clients use https://{host}{ca_hint}")),
        ClientPlaintext::Allow => {
            let message = format!("clients can use https://{host}, and plain text on the same ports{ca_hint}");
            (true, "Offered", message)
        }
    })
}

//! The condition `Recoverable`: what the same manifests and the bucket would not bring back on a new Kubernetes. Pure.
//!
//! Only a cluster with automatic recovery has this condition.
//! A Secret that the operator did not generate counts as the user's. The CA between nodes is left out, since no client has it.

use crds::ConditionType;
use crds::cluster::client_tls::ClientTlsMode;
use crds::cluster::storage::{Recovery, StorageType};

use super::Conditions;
use crate::cluster::Cluster;
use crate::names;
use crate::plan::access::AccessState;

/// A list of this length fits into a message.
const LIST_BYTES_MAX: usize = 280;

pub(super) fn condition(conditions: &mut Conditions<'_>, cluster: &Cluster, access: &AccessState) {
    let spec = &cluster.spec;
    if spec.storage.r#type == StorageType::Filesystem || spec.storage.recovery == Recovery::Manual {
        return;
    }
    let mut gaps = Vec::new();
    let ca = match spec.client_tls.mode {
        ClientTlsMode::SelfSigned if spec.client_tls.ca_secret_ref.is_some() => None,
        ClientTlsMode::SelfSigned => Some(format!("the CA in Secret {}", names::client_ca(&cluster.name))),
        ClientTlsMode::OpenShift => Some("the service CA".to_owned()),
        ClientTlsMode::Disabled | ClientTlsMode::CertManager | ClientTlsMode::Secret => None,
    };
    gaps.extend(ca.map(|ca| format!("{ca} changes: name your own in spec.clientTls.caSecretRef")));
    if !access.generated.is_empty() {
        gaps.push(format!(
            "tokens change: supply your own in the Secrets {}",
            listed(&access.generated)
        ));
    }
    if gaps.is_empty() {
        let message = "the manifests, your Secrets and the bucket bring back everything but unflushed spans";
        conditions.set(ConditionType::Recoverable, true, "Declared", message);
    } else {
        conditions.set(
            ConditionType::Recoverable,
            false,
            "NotDeclared",
            format!("on a new Kubernetes {}", gaps.join("; ")),
        );
    }
}

fn listed(names: &[String]) -> String {
    let mut text = String::new();
    for (index, name) in names.iter().enumerate() {
        if index > 0 && text.len() + name.len() > LIST_BYTES_MAX {
            return format!("{text} and {} more", names.len() - index);
        }
        text.extend([if index > 0 { ", " } else { "" }, name]);
    }
    text
}

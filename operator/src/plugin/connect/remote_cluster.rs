//! The commands and the entry with which another cluster queries this one.

use quoting::shell;

use super::super::target::{Encryption, QueryAccess, Target};
use crate::ledger::READ;
use crate::names;
use crate::objects::client_tls::CA_KEY;

/// A shell script. Its reader sets `OTHER` to the flags with which kubectl reaches the other cluster's namespace.
pub(super) fn text(target: &Target, access: &QueryAccess) -> String {
    let name = names::label(&target.cluster).replace(['.', '_'], "-").to_lowercase();
    let in_kubernetes = format!("{}://{}:{}", target.scheme(), target.hosts.query, names::QUERY);
    let url = access.exposed_url.as_ref().unwrap_or(&in_kubernetes);
    let (namespace, secret) = target.secret(READ);
    let copy = format!("remote-{}", names::label(&secret).to_lowercase());
    let [namespace, secret, authority] = [namespace, &secret, &target.authority()].map(shell::word);
    let mut commands = String::new();
    let mut fields = vec![format!("name: {name}"), format!("url: {}", serde_json::json!(url))];
    if !access.is_open {
        commands += &format!(
            "kubectl get secret -n {namespace} {secret} -o go-template='{{{{.data.token | base64decode}}}}' |\n  \
             kubectl $OTHER create secret generic {copy} --from-file=token=/dev/stdin\n"
        );
        fields.push(format!("tokenSecretRef: {{name: {copy}}}"));
    }
    // An Ingress or a Gateway has a certificate of its own.
    if target.encryption == Encryption::Own && access.exposed_url.is_none() {
        commands += &format!(
            "kubectl get configmap -n {namespace} {authority} -o go-template='{{{{index .data \"{CA_KEY}\"}}}}' |\n  \
             kubectl $OTHER create configmap {copy} --from-file={CA_KEY}=/dev/stdin\n"
        );
        fields.push(format!("caConfigMapRef: {{name: {copy}}}"));
    }
    if let Some(tenant) = &access.tenant_id {
        fields.extend(["tenant", "localTenant"].map(|field| format!("{field}: {}", serde_json::json!(tenant))));
    }
    if url.starts_with("http://") {
        fields.push("allowPlaintext: true".to_owned());
    }
    let reach = match access.exposed_url {
        Some(_) => "",
        None => "# This url works only within this Kubernetes. For another, expose the queries with spec.exposure.\n",
    };
    format!(
        "# Set OTHER to the flags for the namespace of the cluster that will ask, such as '--context eu -n tracing'.\n\
         {commands}{reach}# Add this entry to spec.remoteClusters.clusters of that TracingCluster, under a name of your choice:\n\
         # - {{{}}}\n",
        fields.join(", ")
    )
}

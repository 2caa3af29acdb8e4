//! TLS between clients and nodes: where the certificate comes from, and whether plain text is served beside it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::placement::LocalReference;
use super::security::IssuerReference;
use super::storage::ConfigMapKey;
use crate::rule::{FORBIDDEN, REQUIRED, rule, rules, value};
use crate::section::section;

/// Source of the certificate that nodes present to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ClientTlsMode {
    /// No TLS: clients connect in plain text.
    Disabled,
    /// The operator keeps a CA for clients, separate from the peer CA, and renews the certificates before they expire.
    #[default]
    SelfSigned,
    /// cert-manager issues it. The issuer has to sign cluster-internal names, which public issuers refuse.
    CertManager,
    /// An externally managed Secret: tls.crt, tls.key, and ca.crt unless the CA is publicly trusted. It has to be valid
    /// for the names of the Services, NAME-ingest.NAMESPACE.svc and NAME-query.NAMESPACE.svc.
    Secret,
    /// OpenShift's service CA issues it, for the Service NAME alone.
    OpenShift,
}

/// The treatment of plaintext connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum ClientPlaintext {
    /// Plaintext is served on the same ports, because some SDKs cannot be given a CA.
    #[default]
    Allow,
    /// Plaintext is refused with an error that says to use https.
    Refuse,
}

section! {
    /// TLS between clients and nodes. In plain text, spans and tokens are readable on the network.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            REQUIRED,
            ".issuerRef",
            "goes with clientTls.mode CertManager, and only with it",
            format!("has(self.issuerRef) == ({} == 'CertManager')", value("self", "mode", "'SelfSigned'")),
        ),
        rule(
            REQUIRED,
            ".secretRef",
            "goes with clientTls.mode Secret, and only with it",
            format!("has(self.secretRef) == ({} == 'Secret')", value("self", "mode", "'SelfSigned'")),
        ),
        rule(
            FORBIDDEN,
            ".caSecretRef",
            "goes only with clientTls.mode SelfSigned",
            format!("!has(self.caSecretRef) || {} == 'SelfSigned'", value("self", "mode", "'SelfSigned'")),
        ),
        rule(
            FORBIDDEN,
            ".plaintext",
            "plain text can be refused only where there is TLS: choose another clientTls.mode",
            format!(
                "{} != 'Refuse' || {} != 'Disabled'",
                value("self", "plaintext", "'Allow'"),
                value("self", "mode", "'SelfSigned'")
            ),
        ),
        rule(
            FORBIDDEN,
            ".clientCaRef",
            "clients present certificates only where there is TLS: choose another clientTls.mode",
            format!("!has(self.clientCaRef) || {} != 'Disabled'", value("self", "mode", "'SelfSigned'")),
        ),
    ])))]
    pub struct ClientTls {
        /// Source of the certificate that nodes present to clients. The lifetimes in spec.tls apply to it too. Change:
        /// rolling restart.
        mode: ClientTlsMode = ClientTlsMode::SelfSigned,
        /// cert-manager's issuer. Change: live.
        issuer_ref: Option<IssuerReference> = None,
        /// Secret with tls.crt, tls.key and ca.crt. Change: rolling restart; the Secret's content is reloaded live.
        secret_ref: Option<LocalReference> = None,
        /// Secret with a CA of your own, as tls.crt and tls.key, with which mode SelfSigned signs. Clients are given its
        /// ca.crt, or else tls.crt. Default: a generated CA. Change: live.
        ca_secret_ref: Option<LocalReference> = None,
        /// Whether nodes accept plaintext connections. Set Refuse when every client uses https. Change: rolling restart.
        plaintext: ClientPlaintext = ClientPlaintext::Allow,
        /// ConfigMap with the CAs of client certificates, for auth.access.grants with certificate. Clients
        /// are asked for one, but need not have one. Default: none. Change: rolling restart; the ConfigMap's content is
        /// reloaded live.
        client_ca_ref: Option<ConfigMapKey> = None,
    }
}

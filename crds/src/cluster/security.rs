//! Certificates, tenants, and the account the nodes run as.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{Access, AccessGrant, AccessMode};
use super::placement::LocalReference;
use crate::quantity::Period;
use crate::rule::{FORBIDDEN, INVALID, REQUIRED, rule, rules, seconds, value};
use crate::section::section;

/// Where certificates come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum TlsMode {
    /// No certificates. Only for a single node, because nodes connect to each other only over TLS.
    Disabled,
    /// The operator keeps a CA for the cluster and renews the certificates before they expire.
    #[default]
    SelfSigned,
    /// cert-manager issues them.
    CertManager,
    /// An externally managed Secret: tls.crt, tls.key, ca.crt.
    Secret,
}

section! {
    /// Certificates between nodes, and between operator and nodes. For clients, see clientTls.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            REQUIRED,
            ".issuerRef",
            "goes with tls.mode CertManager, and only with it",
            format!("has(self.issuerRef) == ({} == 'CertManager')", value("self", "mode", "'SelfSigned'")),
        ),
        rule(
            REQUIRED,
            ".secretRef",
            "goes with tls.mode Secret, and only with it",
            format!("has(self.secretRef) == ({} == 'Secret')", value("self", "mode", "'SelfSigned'")),
        ),
        rule(
            INVALID,
            ".renewBefore",
            "must be shorter than duration",
            format!(
                "({}) < ({})",
                seconds("(has(self.renewBefore) ? self.renewBefore : '30d')"),
                seconds("(has(self.duration) ? self.duration : '90d')")
            ),
        ),
        rule(
            INVALID,
            ".duration",
            "must be shorter than caDuration",
            format!(
                "({}) < ({})",
                seconds("(has(self.duration) ? self.duration : '90d')"),
                seconds("(has(self.caDuration) ? self.caDuration : '1825d')")
            ),
        ),
    ])))]
    pub struct Tls {
        /// Where certificates come from. Change: rolling restart.
        mode: TlsMode = TlsMode::SelfSigned,
        /// cert-manager's issuer. Change: live.
        issuer_ref: Option<IssuerReference> = None,
        /// Secret with tls.crt, tls.key and ca.crt. Change: rolling restart; the Secret's content is reloaded live.
        secret_ref: Option<LocalReference> = None,
        /// Lifetime of the operator's CA; it is rotated after 80 % of it, and both CAs are trusted meanwhile. Change:
        /// live, with the next CA.
        ca_duration: Period = Period::new("1825d"),
        /// Lifetime of a node's certificate. Change: live, with the next certificate.
        duration: Period = Period::new("90d"),
        /// How long before its expiry a certificate is renewed. Change: live.
        renew_before: Period = Period::new("30d"),
    }
}

/// cert-manager's issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuerReference {
    /// Name of the issuer. Required. Change: live.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Issuer, in the same namespace, or ClusterIssuer. Change: live.
    #[serde(default)]
    pub kind: IssuerKind,
}

/// Kind of issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum IssuerKind {
    #[default]
    Issuer,
    ClusterIssuer,
}

/// How a tenant is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum AuthMode {
    /// Everything belongs to one tenant, single-tenant.
    #[default]
    None,
    /// By the header X-Scope-OrgID. It is trusted from any sender unless auth.access.mode is Required.
    Header,
}

section! {
    /// Multi-tenancy and access control.
    #[schemars(extend("x-kubernetes-validations" = rules([
        rule(
            FORBIDDEN,
            ".tenancy.mode",
            "Strict needs auth.mode Header: without it there is only one tenant",
            format!(
                "{} != 'Strict' || {} == 'Header'",
                value("self", "tenancy.mode", "'Open'"),
                value("self", "mode", "'None'")
            ),
        ),
        rule(
            INVALID,
            ".access.grants",
            "tenants go with auth.mode Header: in that mode each grant names its tenants, or \"*\" for all; in other modes it names none",
            format!(
                "{}.all(grant, (has(grant.tenantsFrom) || (has(grant.tenants) && size(grant.tenants) > 0)) == ({} == 'Header'))",
                value("self", "access.grants", "[]"),
                value("self", "mode", "'None'")
            ),
        ),
    ])))]
    pub struct Auth {
        /// How a tenant is recognised. Change: rolling restart.
        mode: AuthMode = AuthMode::None,
        /// Access control for writes and queries. Default: reading needs a token, and sending does not. Change: live.
        #[serde(skip_serializing_if = "Option::is_none")]
        access: Option<Access> = None,
        /// Admission of tenants.
        tenancy: Tenancy = Tenancy::default(),
    }
}

impl Auth {
    pub fn written_access_mode(&self) -> Option<AccessMode> {
        self.access.as_ref()?.mode
    }

    pub fn grants(&self) -> &[AccessGrant] {
        self.access.as_ref().map_or(&[], |access| &access.grants)
    }

    pub fn sender_selector(&self) -> Option<&LabelSelector> {
        self.access.as_ref()?.sender_namespace_selector.as_ref()
    }

    pub fn access_mode(&self) -> AccessMode {
        self.written_access_mode().unwrap_or_default()
    }
}

/// Which tenants are admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum TenancyMode {
    /// Any tenant id is accepted, up to maxTenants.
    #[default]
    Open,
    /// Only tenants that have a TracingTenant.
    Strict,
}

section! {
    /// Admission of tenants.
    pub struct Tenancy {
        /// Whether a tenant needs a TracingTenant. Change: rolling restart.
        mode: TenancyMode = TenancyMode::Open,
        /// Maximum number of tenants that are created implicitly by sending spans. Change: rolling restart.
        #[schemars(range(min = 0, max = 10000))]
        max_tenants: i32 = 1000,
        /// Namespaces beside the cluster's own that may hold TracingTenants for it. Default: none. Change: live.
        namespace_selector: Option<LabelSelector> = None,
        /// TracingTenants of other namespaces that may adopt the existing spans of their tenant: NAMESPACE/NAME, or
        /// NAMESPACE/* for all of a namespace. Others are refused unless auth.access.mode is Open. Default: none. Change: live.
        #[schemars(length(max = 64), inner(length(min = 3, max = 317)), extend("x-kubernetes-list-type" = "set"))]
        #[serde(skip_serializing_if = "Vec::is_empty")]
        adopt: Vec<String> = Vec::new(),
    }
}

section! {
    /// The account the nodes run as.
    pub struct ServiceAccount {
        /// Whether the operator creates the ServiceAccount. Change: rolling restart.
        create: bool = true,
        /// Its name. Default: the cluster's name. Change: rolling restart.
        #[schemars(length(min = 1, max = 253))]
        name: Option<String> = None,
        /// Annotations in addition to the ones that credentials.mode requires. Default: none. Change: live.
        #[schemars(extend("maxProperties" = 32))]
        annotations: BTreeMap<String, String> = BTreeMap::new(),
    }
}

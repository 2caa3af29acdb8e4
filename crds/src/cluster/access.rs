//! Access control of a cluster: whether its nodes require tokens, and the grants besides those of tenants.
//!
//! A token is in a Secret: `trc-CLUSTER-GRANT` beside the cluster, `trt-TENANT-write` and `-read` beside a TracingTenant.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::storage::ConfigMapKey;
use crate::rule::{INVALID, rule, rules};

/// The treatment of requests without a valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum AccessMode {
    /// The request is served without any check.
    Open,
    /// The request is served, counted and logged.
    Observe,
    /// Queries, status and metrics are refused. Spans are accepted, counted and logged.
    #[default]
    ProtectReads,
    /// The request is refused.
    Required,
}

impl AccessMode {
    /// Whether reading needs a token.
    pub fn protects_reads(self) -> bool {
        matches!(self, Self::ProtectReads | Self::Required)
    }
}

/// A permission of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AccessRole {
    /// Sending spans.
    Write,
    /// Queries.
    Read,
    /// The nodes' metrics, which name tenants.
    Metrics,
    /// The nodes' status pages.
    Admin,
    /// Saving queries and archiving traces, together with Read.
    Save,
}

/// An issuer of JWTs, such as a single sign-on provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessIssuer {
    /// Name by which grants refer to the issuer. Required. Change: live.
    #[schemars(length(min = 1, max = 32), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The issuer's URL, exactly as in the claim iss. Required. Change: live.
    #[schemars(length(max = 512), regex(pattern = "^https://[^ ]+$"))]
    pub issuer: String,
    /// Accepted audiences; the claim aud has to contain one of them. Required. Change: live.
    #[schemars(length(min = 1, max = 8), inner(length(min = 1, max = 256)))]
    pub audiences: Vec<String>,
    /// URL of its JSON Web Key Set. Default: from its discovery document. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = "^https://[^ ]+$"))]
    pub jwks_url: Option<String>,
    /// ConfigMap with the certificates of its CA. Default: the root CAs in the image. Change: rolling restart; the
    /// ConfigMap's content is reloaded live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_config_map_ref: Option<ConfigMapKey>,
    /// Header that carries the token instead of Authorization, such as Grafana's X-ID-Token. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 100), regex(pattern = "^[-_A-Za-z0-9]+$"))]
    pub token_header: Option<String>,
    /// Whether grants may use the claim email of a token that has no claim email_verified. Set it only if the issuer's users
    /// cannot choose their own address. Default: false. Change: live.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trust_emails: bool,
    /// Lets people sign in to the web UI with this issuer. Default: the UI only takes pasted tokens. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<SignIn>,
}

/// The web UI as a client of an OpenID Connect provider. Its redirect URI is the address of the UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SignIn {
    /// The client's ID at the provider; it is accepted as an audience too. Required. Change: live.
    #[schemars(length(min = 1, max = 256))]
    pub client_id: String,
    /// Name of a Secret with the client's secret under the key client-secret. Default: a public client. Change: rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub client_secret_name: Option<String>,
    /// Scopes to request besides openid, such as groups. Default: profile and email. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub scopes: Vec<String>,
    /// The token endpoint, if it is on another host than the issuer. Default: from its discovery document. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = "^https://[^ ]+$"))]
    pub token_url: Option<String>,
}

/// The claims that a JWT must have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JwtProof {
    /// The issuer: a name in the cluster's auth.access.issuers, or kubernetes for ServiceAccounts, whose tokens need
    /// the audience tracing.vivace.dev/NAMESPACE/CLUSTER. Required. Change: live.
    #[schemars(length(min = 1, max = 32))]
    pub issuer: String,
    /// The claim sub; a * at the end stands for any characters. Default: any subject. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), regex(pattern = "^[^*]*[*]?$"))]
    pub subject: Option<String>,
    /// Other required claims; each must equal the value or be a list that contains it. Default: any. Change: live.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 8, "additionalProperties" = {"type": "string", "minLength": 1, "maxLength": 256}))]
    pub claims: BTreeMap<String, String>,
}

/// The subject alternative name of a client certificate: dns or uri. The common name is ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateProof {
    /// A DNS name, gateway.example.com. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[!-~]+$"))]
    pub dns: Option<String>,
    /// A URI, spiffe://example.com/gateway. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024), regex(pattern = "^[!-~]+$"))]
    pub uri: Option<String>,
}

/// A grant for a client that is not a tenant: by a token, a JWT or a client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessGrant {
    /// Names the Secret with the token: `trc-CLUSTER-NAME`. Required. Change: live.
    #[schemars(length(min = 1, max = 32), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Tenants that the grant covers, "*" for all. Required with auth.mode Header, and only then. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 64)))]
    pub tenants: Vec<String>,
    /// Instead of tenants: the JWT claim that names them as a string or a list, such as claim.teams. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), regex(pattern = "^claim[.].+$"))]
    pub tenants_from: Option<String>,
    /// Its permissions. Required. Change: live.
    #[schemars(length(min = 1, max = 5))]
    pub roles: Vec<AccessRole>,
    /// Authenticates clients by a JWT with these claims; no Secret is created. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtProof>,
    /// Authenticates clients that present a certificate for this name and no token; no Secret is created. It needs
    /// clientTls.clientCaRef. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateProof>,
    #[serde(flatten)]
    pub restriction: Restriction,
}

// The limits of a grant within its tenants. A doc comment would become the description of every grant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restriction {
    /// The spans that the role Read shows: a TraceQL filter on resource attributes. With jwt, a literal "{claim.NAME}" stands
    /// for the values of a claim. Default: all spans. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 4096))]
    pub spans: Option<String>,
    /// Keys of the attributes that the role Read does not show; * stands for any text. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub hide: Vec<String>,
    /// Resource attributes that every span of the role Write gets. With jwt, {claim.NAME} stands for the value of a claim.
    /// Default: none. Change: live.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16, "additionalProperties" = {"type": "string", "minLength": 1, "maxLength": 256}))]
    pub resource: BTreeMap<String, String>,
    /// The names in the cluster's remoteClusters.clusters that the role Read may query too, or all. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))
    )]
    pub remote_clusters: Vec<String>,
}

impl Restriction {
    /// Whether the grant shows less than all spans and attributes.
    pub fn has_view(&self) -> bool {
        self.spans.is_some() || !self.hide.is_empty()
    }
}

/// Access control for writes and queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = rules([
    rule(
        INVALID,
        ".grants",
        "write, read, metrics and operator are names of tokens that every cluster has: choose another",
        "!has(self.grants) || self.grants.all(grant, !(grant.name in ['write', 'read', 'metrics', 'operator']))",
    ),
    rule(
        INVALID,
        ".grants",
        "jwt.issuer has to be a name in issuers, or kubernetes for ServiceAccounts",
        "!has(self.grants) || self.grants.all(grant, !has(grant.jwt) || grant.jwt.issuer == 'kubernetes' || \
         (has(self.issuers) && self.issuers.exists(issuer, issuer.name == grant.jwt.issuer)))",
    ),
    rule(
        INVALID,
        ".grants",
        "certificate is one name, dns or uri, and excludes jwt",
        "!has(self.grants) || self.grants.all(grant, !has(grant.certificate) || \
         (!has(grant.jwt) && has(grant.certificate.dns) != has(grant.certificate.uri)))",
    ),
    rule(
        INVALID,
        ".grants",
        "tenantsFrom names a claim of jwt, instead of tenants",
        "!has(self.grants) || self.grants.all(grant, !has(grant.tenantsFrom) || \
         (has(grant.jwt) && (!has(grant.tenants) || size(grant.tenants) == 0)))",
    ),
    rule(
        INVALID,
        ".issuers",
        "kubernetes is the name of the API server, which is a built-in issuer: choose another",
        "!has(self.issuers) || self.issuers.all(issuer, issuer.name != 'kubernetes')",
    ),
    rule(
        INVALID,
        ".issuers",
        "an issuer is listed twice: put all its audiences into one entry",
        "!has(self.issuers) || self.issuers.all(issuer, self.issuers.exists_one(other, other.issuer == issuer.issuer))",
    ),
    rule(
        INVALID,
        ".issuers",
        "tokenHeader names a header with a meaning of its own; leave it out for tokens in Authorization",
        "!has(self.issuers) || self.issuers.all(issuer, !has(issuer.tokenHeader) || \
         !(issuer.tokenHeader.lowerAscii() in ['authorization', 'x-scope-orgid', 'content-type']))",
    ),
])))]
pub struct Access {
    /// The policy for requests without a valid token. You must set it if auth.mode is Header, or if the cluster is
    /// exposed outside Kubernetes. Default: ProtectReads. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "AccessMode")]
    pub mode: Option<AccessMode>,
    /// Namespaces that get current copies of the Secrets trc-CLUSTER-write and trc-CLUSTER-write-sdk, and of the ConfigMap trc-CLUSTER-ca. Default: none.
    /// Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender_namespace_selector: Option<LabelSelector>,
    /// Trusted issuers of JWTs, for grants and for the readers of TracingTenants. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub issuers: Vec<AccessIssuer>,
    /// Grants for clients other than tenants, such as gateways and users. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub grants: Vec<AccessGrant>,
}

//! Access control settings: grants, each with the credential that it requires.
//!
//! Owns [`AccessSettings`]; JWT issuers are in [`issuer`]. Settings hold digests of tokens, never tokens. Like limits,
//! this section is reloaded while the node runs. Grants are enforced by the crate `access`.

mod issuer;
pub(crate) mod slips;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::is_tenant_id;
use crate::problem::Problems;
use crate::section::{named, section};
use issuer::ISSUERS_MAX;
pub use issuer::{IssuerSettings, JwtProof, SignInSettings};
pub use slips::{NO_VALUE, Slip, is_emptied};

/// More grants would not fit into a ConfigMap.
const GRANTS_MAX: usize = 5_000;
/// Digests per grant: the token in use, the one before it, and spares for a gradual rotation.
const DIGESTS_MAX: usize = 16;
const TENANTS_MAX: usize = 1_000;
/// Keys in `hide`, and in `resource`.
const KEYS_MAX: usize = 64;
/// Names are labels of metrics.
const NAME_BYTES_MAX: usize = 150;
const NAME_PROBLEM: &str = "must be 1 to 150 of A-Z a-z 0-9 - _ . : / @";
/// Stands for every tenant.
pub const ANY_TENANT: &str = "*";
/// The required prefix of [`Grant::tenants_from`].
pub const CLAIM_PREFIX: &str = "claim.";
/// Digests that result from hashing an unset shell variable: the empty string, and a line break.
const DIGESTS_OF_NOTHING: [&str; 2] = [
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    "01ba4719c80b6fe911b091a7c05124b64eeece964e09c058ef8f9805daca546b",
];

/// The handling of a request that no grant covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessMode {
    /// The request is served without any check.
    Open,
    /// The request is served, counted and logged.
    Observe,
    /// A request that sends spans is handled as in `Observe`, and any other as in `Required`.
    ProtectReads,
    /// The request is refused.
    Required,
}

named! { AccessMode { Open = "open", Observe = "observe", ProtectReads = "protect_reads", Required = "required", } }

impl AccessMode {
    /// Whether reading needs a grant.
    pub fn protects_reads(self) -> bool {
        matches!(self, Self::ProtectReads | Self::Required)
    }
}

/// A permission that a grant gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Sending spans.
    Write,
    /// Queries: `/api/*`, gRPC streaming, MCP.
    Read,
    /// `/metrics`, which names tenants.
    Metrics,
    /// `/status/*`.
    Admin,
    /// Saving queries and archiving traces, together with `read`.
    Save,
}

named! { Role { Write = "write", Read = "read", Metrics = "metrics", Admin = "admin", Save = "save", } }

/// The SHA-256 digest of a token, as 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TokenDigest(pub [u8; 32]);

section! {
    /// Access control for writes and queries. This section is reloaded while the node runs.
    pub struct AccessSettings {
        /// `required`, `protect_reads` (as `required`, but every sender is accepted), `observe` (all requests are served)
        /// or `open`. Requests that are served although `required` would refuse them are counted and logged, except in `open`.
        mode: AccessMode = AccessMode::Required,
        /// The trusted JWT issuers, by the names that grants use.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        issuers: BTreeMap<String, IssuerSettings> = BTreeMap::new(),
        /// The credentials and their permissions.
        grants: Vec<Grant> = Vec::new(),
    }
}

section! {
    /// The subject alternative name of a client certificate: `dns` or `uri`. The common name is ignored.
    pub struct CertificateProof {
        /// A DNS name, `gateway.example.com`.
        #[serde(skip_serializing_if = "Option::is_none")]
        dns: Option<String> = None,
        /// A URI, `spiffe://example.com/gateway`.
        #[serde(skip_serializing_if = "Option::is_none")]
        uri: Option<String> = None,
    }
}

section! {
    /// The permissions of a client that presents a certain proof. Each grant names one proof: `token_sha256`, `jwt`,
    /// `certificate` or `anonymous`. A client that matches several grants gets the union of their permissions.
    pub struct Grant {
        /// Display name in logs and metrics: letters, digits and `-_.:/@`.
        name: String = String::new(),
        /// Digests of tokens that are 32 characters or longer, sent as bearer token or as password of basic auth. Several
        /// during a rotation.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        token_sha256: Vec<TokenDigest> = Vec::new(),
        /// Matches a JWT with these claims.
        #[serde(skip_serializing_if = "Option::is_none")]
        jwt: Option<JwtProof> = None,
        /// Matches a client certificate for this name, if the request has no token.
        #[serde(skip_serializing_if = "Option::is_none")]
        certificate: Option<CertificateProof> = None,
        /// For requests without a credential. There may be one such grant.
        #[serde(skip_serializing_if = "is_false")]
        anonymous: bool = false,
        /// When the grant expires, as in `2026-12-31T00:00:00Z`. Absent: never.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<String>")]
        expires: Option<Timestamp> = None,
        /// The tenants that the grant covers, `*` for all. None without multitenancy, which stands for `single-tenant`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        tenants: Vec<String> = Vec::new(),
        /// Instead of `tenants`: the JWT claim that names them as a string or a list, such as `claim.teams`.
        #[serde(skip_serializing_if = "Option::is_none")]
        tenants_from: Option<String> = None,
        /// `write`, `read`, `save`, `metrics`, `admin`.
        roles: Vec<Role> = Vec::new(),
        /// The spans that the role `read` shows: a TraceQL filter on resource attributes. In a grant with `jwt`, a literal
        /// `"{claim.NAME}"` stands for the values of a claim. Absent: all spans. Without a value: none.
        #[serde(skip_serializing_if = "Option::is_none")]
        spans: Option<String> = None,
        /// The keys of the attributes that the role `read` does not show. `*` stands for any text.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        hide: Vec<String> = Vec::new(),
        /// The names of the remote clusters that the role `read` may query, or `all`. `spans` and `hide` apply there too.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        remote_clusters: Vec<String> = Vec::new(),
        /// Resource attributes that every span of the role `write` gets, whatever its sender says. In a grant with `jwt`,
        /// `{claim.NAME}` stands for the value of a claim.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        resource: BTreeMap<String, String> = BTreeMap::new(),
    }
}

impl TokenDigest {
    fn parse(text: &str) -> Option<Self> {
        let mut digest = [0; 32];
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        for (byte, digits) in digest.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
        }
        Some(Self(digest))
    }

    /// The first eight digits, which identify the digest in messages.
    pub fn short(&self) -> String {
        self.to_string().chars().take(8).collect()
    }
}

impl fmt::Display for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for TokenDigest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TokenDigest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // The error does not quote the text, which may be the token itself.
        Self::parse(&text).ok_or_else(|| {
            serde::de::Error::custom(
                "is not the SHA-256 digest of a token, 64 hexadecimal digits: `vivace token` prints one",
            )
        })
    }
}

impl AccessSettings {
    /// A hash that lets the operator check whether a node has applied these settings. Only the name of a key file is hashed,
    /// because its folder differs between nodes.
    pub fn hash(&self) -> String {
        let mut settings = self.clone();
        let issuers = settings.issuers.values_mut();
        for file in issuers.filter_map(|issuer| issuer.jwks_file.as_mut()) {
            *file = file.file_name().map(PathBuf::from).unwrap_or_default();
        }
        let text = serde_saphyr::to_string(&settings).expect("settings are plain data, which YAML can hold");
        format!("{:016x}", twox_hash::XxHash3_64::oneshot(text.as_bytes()))
    }

    pub(crate) fn check(&self, problems: &mut Problems, is_multitenant: bool, asks_certificates: bool) {
        if self.grants.len() > GRANTS_MAX {
            problems.add("grants", format!("must be at most {GRANTS_MAX}"));
            return;
        }
        if self.issuers.len() > ISSUERS_MAX {
            problems.add("issuers", format!("must be at most {ISSUERS_MAX}"));
            return;
        }
        let mut issuers = HashMap::new();
        for (name, issuer) in &self.issuers {
            problems.at(format!("access.issuers.{name}"), |problems| {
                if !is_name(name) {
                    problems.add("", NAME_PROBLEM);
                }
                issuer.check(problems);
                if let Some(other) = issuers.insert(&issuer.issuer, name) {
                    problems.add("issuer", format!("is also the issuer of {other:?}"));
                }
            });
        }
        let mut names = HashMap::new();
        let mut digests = HashMap::new();
        let mut anonymous = None;
        for (index, grant) in self.grants.iter().enumerate() {
            problems.at(format!("access.grants.{index}"), |problems| {
                grant.check(problems, is_multitenant);
                if grant.certificate.is_some() && !asks_certificates {
                    problems.add(
                        "certificate",
                        "needs listen.tls.client_ca_file: clients are not asked for certificates",
                    );
                }
                if let Some(jwt) = &grant.jwt {
                    problems.at(format!("access.grants.{index}.jwt"), |problems| {
                        jwt.check(problems, &self.issuers);
                    });
                }
                if let Some(other) = names.insert(&grant.name, index) {
                    problems.add("name", format!("{:?} is also the name of grant {other}", grant.name));
                }
                for digest in &grant.token_sha256 {
                    if let Some(other) = digests.insert(digest, &grant.name) {
                        let message = format!("the digest {}… is also in grant {other:?}", digest.short());
                        problems.add("token_sha256", message);
                    }
                }
                if grant.anonymous
                    && let Some(other) = anonymous.replace(&grant.name)
                {
                    problems.add("anonymous", format!("grant {other:?} is already the anonymous grant"));
                }
            });
        }
    }
}

impl Grant {
    pub(crate) fn proof_count(&self) -> usize {
        let proofs = [
            !self.token_sha256.is_empty(),
            self.jwt.is_some(),
            self.certificate.is_some(),
            self.anonymous,
        ];
        proofs.into_iter().filter(|is_set| *is_set).count()
    }

    /// Whether this claim of a JWT decides who has the grant, or what the grant allows.
    pub fn uses_claim(&self, name: &str) -> bool {
        let reference = format!("{CLAIM_PREFIX}{name}");
        let placeholder = format!("{{{reference}}}");
        let mut templates = self.spans.iter().chain(self.resource.values());
        self.jwt.as_ref().is_some_and(|jwt| jwt.claims.contains_key(name))
            || self.tenants_from.as_ref() == Some(&reference)
            || templates.any(|template| template.contains(&placeholder))
    }

    fn check(&self, problems: &mut Problems, is_multitenant: bool) {
        if !is_name(&self.name) {
            problems.add("name", NAME_PROBLEM);
        }
        // A grant without a proof is valid. Otherwise, removing its last digest would leave the former settings and the token in force.
        if self.proof_count() > 1 {
            problems.add(
                "",
                "must have only one proof: token_sha256, jwt, certificate or anonymous: true",
            );
        }
        if self.token_sha256.len() > DIGESTS_MAX {
            problems.add("token_sha256", format!("must be at most {DIGESTS_MAX} digests"));
        }
        let of_nothing = |digest: &TokenDigest| DIGESTS_OF_NOTHING.contains(&digest.to_string().as_str());
        if self.token_sha256.iter().any(of_nothing) {
            problems.add(
                "token_sha256",
                "is the digest of an empty string: was the variable with the token set?",
            );
        }
        if let Some(CertificateProof { dns, uri }) = &self.certificate {
            let is_name = |name: &String| {
                !name.is_empty() && name.len() <= 1_024 && name.bytes().all(|byte| byte.is_ascii_graphic())
            };
            if dns.is_some() == uri.is_some() || !dns.iter().chain(uri).all(is_name) {
                problems.add("certificate", "must be one name, dns or uri");
            }
        }
        if self.roles.is_empty() {
            problems.add("roles", "must name one or more of write, read, save, metrics and admin");
        }
        self.check_tenants(problems, is_multitenant);
        self.check_remote_clusters(problems);
        for (field, is_set, role, word) in [
            ("spans", self.spans.is_some(), Role::Read, "read"),
            ("hide", !self.hide.is_empty(), Role::Read, "read"),
            ("remote_clusters", !self.remote_clusters.is_empty(), Role::Read, "read"),
            ("resource", !self.resource.is_empty(), Role::Write, "write"),
        ] {
            if is_set && !self.roles.contains(&role) {
                problems.add(field, format!("has no effect without the role {word}"));
            }
        }
        if self.hide.len() > KEYS_MAX || self.hide.iter().any(String::is_empty) {
            problems.add("hide", format!("must be at most {KEYS_MAX} keys, none of them empty"));
        }
        if self.resource.len() > KEYS_MAX
            || self
                .resource
                .iter()
                .any(|(key, value)| key.is_empty() || value.is_empty())
        {
            problems.add(
                "resource",
                format!("must be at most {KEYS_MAX} attributes, each with a key and a value"),
            );
        }
    }

    fn check_remote_clusters(&self, problems: &mut Problems) {
        if self.anonymous && !self.remote_clusters.is_empty() {
            problems.add(
                "remote_clusters",
                "must be left out of an anonymous grant, which would publish those clusters",
            );
        }
        for (index, name) in self.remote_clusters.iter().enumerate() {
            if name != crate::remote_clusters::ALL_CLUSTERS {
                crate::remote_clusters::check_name(&format!("remote_clusters.{index}"), name, problems);
            }
        }
    }

    fn check_tenants(&self, problems: &mut Problems, is_multitenant: bool) {
        let has_spans = self.roles.iter().any(|role| matches!(role, Role::Write | Role::Read));
        if let Some(from) = &self.tenants_from {
            let is_claim = from.strip_prefix(CLAIM_PREFIX).is_some_and(|claim| !claim.is_empty());
            if !is_claim || self.jwt.is_none() || !self.tenants.is_empty() || !is_multitenant {
                let message = "must be claim.NAME, in a grant with jwt and without tenants, with multitenancy";
                problems.add("tenants_from", message);
            }
            return;
        }
        match (is_multitenant, self.tenants.is_empty()) {
            (false, false) => {
                let message = "must be left out while tenancy.multitenancy_enabled is false: there is one tenant";
                problems.add("tenants", message);
            }
            (true, true) if has_spans => {
                problems.add(
                    "tenants",
                    "must name the tenants that it may write or read, or \"*\" for all",
                );
            }
            _ => {}
        }
        if self.tenants.len() > TENANTS_MAX {
            problems.add("tenants", format!("must be at most {TENANTS_MAX}"));
        }
        for (index, tenant) in self.tenants.iter().enumerate() {
            if tenant != ANY_TENANT && !is_tenant_id(tenant) {
                problems.add(&format!("tenants.{index}"), format!("{tenant:?} is not a tenant id"));
            }
        }
    }
}

fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

fn is_false(value: &bool) -> bool {
    !value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    const ONE: &str = "1111111111111111111111111111111111111111111111111111111111111111";
    const TWO: &str = "22222222222222222222222222222222222222222222222222222222222222ab";

    fn problems_of(multitenancy: bool, access: &str) -> Vec<String> {
        match parse(&format!(
            "{{tenancy: {{multitenancy_enabled: {multitenancy}}}, access: {access}}}"
        )) {
            Ok(_) => Vec::new(),
            Err(error) => error.problems().iter().map(ToString::to_string).collect(),
        }
    }

    fn fields(multitenancy: bool, access: &str) -> Vec<String> {
        let field = |problem: &String| problem.split(": ").next().unwrap_or_default().to_owned();
        problems_of(multitenancy, access).iter().map(field).collect()
    }

    #[test]
    fn an_access_section_requires_credentials_by_default() {
        assert_eq!(parse("").unwrap().access, None);
        let access = parse("access: {}").unwrap().access.unwrap();
        assert_eq!(access.mode, AccessMode::Required);
        let access = parse("access: {mode: Observe}").unwrap().access.unwrap();
        assert_eq!(access.mode, AccessMode::Observe);
    }

    #[test]
    fn grants_read_back_equal_and_have_a_hash() {
        let text = format!(
            "{{tenancy: {{multitenancy_enabled: true}}, access: {{grants: [
                {{name: shop-app, token_sha256: [{ONE}, {TWO}], expires: '2026-12-31T00:00:00Z', tenants: [shop], roles: [write]}},
                {{name: strangers, anonymous: true, tenants: ['*'], roles: [read]}}]}}}}"
        );
        let settings = parse(&text).unwrap();
        assert_eq!(parse(&settings.to_yaml()).unwrap(), settings);
        let access = settings.access.unwrap();
        assert_eq!(access.grants[0].token_sha256[1].to_string(), TWO);
        assert_eq!(access.hash().len(), 16);
        assert_ne!(access.hash(), AccessSettings::default().hash());
    }

    #[test]
    fn the_hash_ignores_the_folder_of_key_files() {
        let hash = |file: &str| {
            let issuer = format!("{{issuer: a, audiences: [b], jwks_file: {file}}}");
            let settings = parse(&format!("{{access: {{issuers: {{a: {issuer}}}}}}}")).unwrap();
            settings.access.unwrap().hash()
        };
        assert_eq!(hash("/etc/vivace/keys.json"), hash("/srv/keys.json"));
        assert_ne!(hash("/etc/vivace/keys.json"), hash("/etc/vivace/others.json"));
    }

    #[test]
    fn each_grant_has_a_name_one_proof_roles_and_tenants() {
        for (multitenancy, grant, expected) in [
            (
                false,
                format!("name: a, token_sha256: [{ONE}], roles: [write]"),
                &[][..],
            ),
            (false, "name: a, anonymous: true, roles: [read, admin]".to_owned(), &[]),
            (false, "name: a, token_sha256: [], roles: [write]".to_owned(), &[]),
            (
                false,
                format!("name: a, token_sha256: [{ONE}], anonymous: true, roles: [write]"),
                &["access.grants.0"],
            ),
            (
                false,
                "name: a b, anonymous: true, roles: [read]".to_owned(),
                &["access.grants.0.name"],
            ),
            (false, "name: a, anonymous: true".to_owned(), &["access.grants.0.roles"]),
            (
                false,
                "name: a, anonymous: true, roles: [read], tenants: [shop]".to_owned(),
                &["access.grants.0.tenants"],
            ),
            (
                true,
                "name: a, anonymous: true, roles: [read]".to_owned(),
                &["access.grants.0.tenants"],
            ),
            (true, "name: a, anonymous: true, roles: [metrics]".to_owned(), &[]),
            (
                true,
                "name: a, anonymous: true, roles: [read], tenants: [a/b, '*']".to_owned(),
                &["access.grants.0.tenants.0"],
            ),
            (
                false,
                format!("name: a, token_sha256: [{}], roles: [write]", DIGESTS_OF_NOTHING[0]),
                &["access.grants.0.token_sha256"],
            ),
        ] {
            assert_eq!(
                fields(multitenancy, &format!("{{grants: [{{{grant}}}]}}")),
                expected,
                "{grant}"
            );
        }
    }

    #[test]
    fn certificates_have_one_name() {
        for (certificate, expected) in [
            ("dns: gateway.example.com", &[][..]),
            ("uri: 'spiffe://example.com/gateway'", &[]),
            ("", &["access.grants.0.certificate"]),
            ("dns: a, uri: 'b:c'", &["access.grants.0.certificate"]),
            ("dns: 'a b'", &["access.grants.0.certificate"]),
        ] {
            let text = format!(
                "{{listen: {{tls: {{certificate_file: /a, key_file: /b, client_ca_file: /c}}}},
                  access: {{grants: [{{name: a, certificate: {{{certificate}}}, roles: [read]}}]}}}}"
            );
            let problems = parse(&text)
                .err()
                .map(|error| error.problems().to_vec())
                .unwrap_or_default();
            let fields: Vec<_> = problems.iter().map(|problem| problem.field.as_str()).collect();
            assert_eq!(fields, expected, "{certificate}");
        }
    }

    #[test]
    fn names_digests_and_the_anonymous_grant_are_unique() {
        let grants = format!(
            "{{grants: [
                {{name: a, token_sha256: [{ONE}], roles: [write]}},
                {{name: a, token_sha256: [{TWO}, {ONE}], roles: [write]}},
                {{name: c, anonymous: true, roles: [write]}},
                {{name: d, anonymous: true, roles: [read]}}]}}"
        );
        assert_eq!(
            problems_of(false, &grants),
            [
                "access.grants.1.name: \"a\" is also the name of grant 0",
                "access.grants.1.token_sha256: the digest 11111111… is also in grant \"a\"",
                "access.grants.3.anonymous: grant \"c\" is already the anonymous grant",
            ]
        );
    }

    #[test]
    fn the_number_of_grants_and_digests_is_bounded() {
        let grants = |count: usize| {
            let grants: Vec<_> = (0..count)
                .map(|index| format!("{{name: g{index}, token_sha256: ['{index:064x}'], roles: [write]}}"))
                .collect();
            format!("{{grants: [{}]}}", grants.join(","))
        };
        assert!(problems_of(false, &grants(GRANTS_MAX)).is_empty());
        assert_eq!(
            problems_of(false, &grants(GRANTS_MAX + 1)),
            ["access.grants: must be at most 5000"]
        );
        let digests = |count: usize| {
            let digests: Vec<_> = (0..count).map(|index| format!("'{index:064x}'")).collect();
            let digests = digests.join(",");
            format!("{{grants: [{{name: a, token_sha256: [{digests}], roles: [write]}}]}}")
        };
        assert!(problems_of(false, &digests(DIGESTS_MAX)).is_empty());
        assert_eq!(
            fields(false, &digests(DIGESTS_MAX + 1)),
            ["access.grants.0.token_sha256"]
        );
    }

    #[test]
    fn a_token_given_instead_of_its_digest_is_not_echoed() {
        let token = "vvt_thisIsTheTokenAndNotItsDigestAtAll1234567890";
        let problems = problems_of(
            false,
            &format!("{{grants: [{{name: a, token_sha256: [{token}], roles: [write]}}]}}"),
        );
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(
            problems[0].contains("64 hexadecimal digits") && !problems[0].contains("thisIs"),
            "{problems:?}"
        );
    }
}

//! Trusted JWT issuers, and the claims that a grant requires.
//!
//! Owns [`IssuerSettings`], [`SignInSettings`] and [`JwtProof`]. How keys are fetched and tokens are checked is in `access`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::problem::Problems;
use crate::section::section;
use crate::storage::is_host;

pub(super) const ISSUERS_MAX: usize = 32;
const AUDIENCES_MAX: usize = 16;
const CLAIMS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 1_024;
/// Reserved headers.
const TAKEN_HEADERS: [&str; 3] = ["authorization", "x-scope-orgid", "content-type"];

section! {
    /// A JWT issuer. The keys come from `jwks_file` or `jwks_url`; without either, from the URL in the issuer's
    /// `/.well-known/openid-configuration`.
    pub struct IssuerSettings {
        /// The claim `iss`, exactly as it appears in tokens.
        issuer: String = String::new(),
        /// One of these must be in the claim `aud`: tokens issued for other services are refused.
        audiences: Vec<String> = Vec::new(),
        /// A file with the issuer's keys, a JSON Web Key Set. It is reloaded when it changes.
        #[serde(skip_serializing_if = "Option::is_none")]
        jwks_file: Option<PathBuf> = None,
        /// Where to fetch the keys, with https. Redirects are not followed.
        #[serde(skip_serializing_if = "Option::is_none")]
        jwks_url: Option<String> = None,
        /// PEM: the CAs trusted for that address. Absent: the system's CAs.
        #[serde(skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf> = None,
        /// A header that carries the token instead of `Authorization`, such as Grafana's `X-ID-Token`. A request
        /// with this header is authenticated by it alone.
        #[serde(skip_serializing_if = "Option::is_none")]
        token_header: Option<String> = None,
        /// Whether grants may use the claim `email` of a token that has no `email_verified`. Set it only if the issuer's users
        /// cannot choose their own address. A token with `email_verified: false` is never trusted.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        trust_emails: bool = false,
        /// Lets people sign in to the web UI with this issuer. Absent: the UI only takes pasted tokens.
        #[serde(skip_serializing_if = "Option::is_none")]
        sign_in: Option<SignInSettings> = None,
    }
}

section! {
    /// The web UI as a client of an OpenID Connect provider: the authorization code flow with PKCE. The client's
    /// redirect URI is the address of the UI.
    pub struct SignInSettings {
        /// The client's ID at the provider. ID tokens have it as their audience, so it must be in `audiences`.
        client_id: String = String::new(),
        /// A file with the client's secret, read at each sign-in. Absent: a public client.
        #[serde(skip_serializing_if = "Option::is_none")]
        client_secret_file: Option<PathBuf> = None,
        /// The scopes to request, `openid` among them. Some providers need one for the claims of grants, such as `groups`.
        scopes: Vec<String> = ["openid", "profile", "email"].map(String::from).into(),
        /// The token endpoint, if it is on another host than the issuer. Absent: from the discovery document.
        #[serde(skip_serializing_if = "Option::is_none")]
        token_url: Option<String> = None,
    }
}

section! {
    /// The claims that a JWT must have.
    pub struct JwtProof {
        /// The name of its issuer in `access.issuers`.
        issuer: String = String::new(),
        /// The claim `sub`. A `*` at the end stands for any characters: `system:serviceaccount:shop:*`.
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<String> = None,
        /// Other required claims; each must equal the value or be a list that contains it. Dots address nested claims.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        claims: BTreeMap<String, String> = BTreeMap::new(),
    }
}

impl IssuerSettings {
    pub(super) fn check(&self, problems: &mut Problems) {
        if self.issuer.is_empty() || self.issuer.len() > TEXT_BYTES_MAX {
            problems.add("issuer", "must be the claim \"iss\" of the tokens");
        }
        let are_texts = self.audiences.iter().all(|audience| is_text(audience));
        if self.audiences.is_empty() || self.audiences.len() > AUDIENCES_MAX || !are_texts {
            let message = format!(
                "must name 1 to {AUDIENCES_MAX} audiences: otherwise tokens issued for other services would be accepted"
            );
            problems.add("audiences", message);
        }
        match (&self.jwks_file, &self.jwks_url) {
            (Some(_), Some(_)) => problems.add("jwks_file", "excludes jwks_url: the keys come from one of them"),
            (Some(file), None) if file.as_os_str().is_empty() => problems.add("jwks_file", "is empty"),
            (Some(_), None) if self.ca_file.is_some() && self.sign_in.is_none() => {
                problems.add("ca_file", "has no effect: the keys come from a file");
            }
            (Some(_), None) => {}
            (None, Some(url)) => check_url("jwks_url", url, problems),
            (None, None) => check_url("issuer", &self.issuer, problems),
        }
        if let Some(sign_in) = &self.sign_in {
            self.check_sign_in(sign_in, problems);
        }
        if let Some(header) = &self.token_header {
            let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            if header.is_empty() || header.len() > 100 || !header.bytes().all(is_token) {
                problems.add("token_header", "is not a valid header name");
            } else if TAKEN_HEADERS.iter().any(|taken| header.eq_ignore_ascii_case(taken)) {
                problems.add(
                    "token_header",
                    "is a reserved header; without this setting, tokens come in Authorization",
                );
            }
        }
    }

    fn check_sign_in(&self, sign_in: &SignInSettings, problems: &mut Problems) {
        if !is_protected_url(&self.issuer) {
            problems.add("sign_in", "needs an issuer that is a URL with https, for discovery");
        }
        if !self.audiences.contains(&sign_in.client_id) {
            problems.add(
                "sign_in.client_id",
                "must be one of audiences: ID tokens are issued for it",
            );
        }
        if !sign_in.scopes.iter().any(|scope| scope == "openid") {
            problems.add("sign_in.scopes", "must include openid");
        }
        if let Some(url) = &sign_in.token_url {
            check_url("sign_in.token_url", url, problems);
        }
    }
}

impl JwtProof {
    /// Whether nodes accept this proof, provided that they know the issuer.
    pub fn is_sound(&self) -> bool {
        self.has_valid_subject() && self.has_valid_claims()
    }

    fn has_valid_subject(&self) -> bool {
        self.subject.as_ref().is_none_or(|subject| {
            let beginning = subject.strip_suffix('*').unwrap_or(subject);
            is_text(subject) && !beginning.contains('*')
        })
    }

    fn has_valid_claims(&self) -> bool {
        self.claims.len() <= CLAIMS_MAX && self.claims.iter().all(|(name, value)| is_text(name) && is_text(value))
    }

    pub(super) fn check(&self, problems: &mut Problems, issuers: &BTreeMap<String, IssuerSettings>) {
        if !issuers.contains_key(&self.issuer) {
            problems.add("issuer", format!("{:?} is not in access.issuers", self.issuer));
        }
        if !self.has_valid_subject() {
            problems.add("subject", "must be the claim \"sub\", or a prefix of it followed by *");
        }
        if !self.has_valid_claims() {
            problems.add(
                "claims",
                format!("must be at most {CLAIMS_MAX}, each with a name and a value"),
            );
        }
    }
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len())
}

/// Whether a URL has https or stays on this machine.
fn is_protected_url(url: &str) -> bool {
    let host = |scheme: &str| {
        let rest = url.strip_prefix(scheme)?;
        let authority = rest.get(..rest.find(['/', '?']).unwrap_or(rest.len()))?;
        is_host(authority).then_some(authority)
    };
    let is_plain = url.len() <= TEXT_BYTES_MAX && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    is_plain && (host("https://").is_some() || host("http://").is_some_and(is_loopback))
}

/// Keys and codes decide access, so they must be protected in transit.
fn check_url(field: &str, url: &str, problems: &mut Problems) {
    if !is_protected_url(url) {
        let message = if field == "issuer" {
            "must be a URL with https, where the keys are found; or set jwks_url or jwks_file"
        } else {
            "must be a URL with https"
        };
        problems.add(field, message);
    }
}

/// Whether `host` or `host:port` is this machine.
fn is_loopback(authority: &str) -> bool {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.is_some_and(|host| host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn problems_of(access: &str) -> Vec<String> {
        let text = format!("{{tenancy: {{multitenancy_enabled: true}}, access: {access}}}");
        let problems = parse(&text).err().map(|error| error.problems().to_vec());
        problems
            .unwrap_or_default()
            .into_iter()
            .map(|problem| problem.field)
            .collect()
    }

    #[test]
    fn issuers_need_audiences_and_a_key_source() {
        for (issuer, expected) in [
            ("issuer: 'https://sso.example/realms/dev', audiences: [vivace]", &[][..]),
            ("issuer: 'http://127.0.0.1:8080/a', audiences: [vivace]", &[]),
            ("issuer: 'http://[::1]:8080', audiences: [vivace]", &[]),
            ("issuer: anything, audiences: [a], jwks_file: /keys.json", &[]),
            (
                "issuer: anything, audiences: [a], jwks_url: 'https://a.example/keys?v=1', token_header: X-ID-Token",
                &[],
            ),
            ("issuer: 'https://a', audiences: [a], sign_in: {client_id: a}", &[]),
            (
                "issuer: 'https://a', audiences: [a], sign_in: {client_id: b}",
                &["sign_in.client_id"],
            ),
            (
                "issuer: a, audiences: [a], jwks_file: /k, sign_in: {client_id: a}",
                &["sign_in"],
            ),
            (
                "issuer: 'https://a', audiences: [a], sign_in: {client_id: a, scopes: [email], token_url: 'http://b'}",
                &["sign_in.scopes", "sign_in.token_url"],
            ),
            ("audiences: [a], jwks_file: /keys.json", &["issuer"]),
            ("issuer: 'https://a.example'", &["audiences"]),
            ("issuer: 'https://a.example', audiences: ['']", &["audiences"]),
            ("issuer: anything, audiences: [a]", &["issuer"]),
            ("issuer: 'http://sso.example', audiences: [a]", &["issuer"]),
            ("issuer: 'http://127.0.0.1.example', audiences: [a]", &["issuer"]),
            ("issuer: 'http://127.0.0.1@sso.example', audiences: [a]", &["issuer"]),
            ("issuer: 'http://127.0.0.1\\@sso.example', audiences: [a]", &["issuer"]),
            (
                "issuer: a, audiences: [a], jwks_url: 'https://me:secret@a.example'",
                &["jwks_url"],
            ),
            ("issuer: a, audiences: [a], jwks_url: 'https:///keys'", &["jwks_url"]),
            ("issuer: a, audiences: [a], jwks_url: 'file:///keys'", &["jwks_url"]),
            (
                "issuer: a, audiences: [a], jwks_url: 'https://a.example', jwks_file: /keys.json",
                &["jwks_file"],
            ),
            (
                "issuer: a, audiences: [a], jwks_file: /keys.json, ca_file: /ca.crt",
                &["ca_file"],
            ),
            (
                "issuer: 'https://a.example', audiences: [a], token_header: authorization",
                &["token_header"],
            ),
            (
                "issuer: 'https://a.example', audiences: [a], token_header: 'a b'",
                &["token_header"],
            ),
        ] {
            let expected: Vec<_> = expected
                .iter()
                .map(|field| format!("access.issuers.sso.{field}"))
                .collect();
            assert_eq!(
                problems_of(&format!("{{issuers: {{sso: {{{issuer}}}}}}}")),
                expected,
                "{issuer}"
            );
        }
        let issuers = |count: usize| {
            let issuers = (0..count).map(|index| format!("i{index}: {{issuer: 'https://a{index}', audiences: [a]}}"));
            format!("{{issuers: {{{}}}}}", issuers.collect::<Vec<_>>().join(", "))
        };
        assert!(problems_of(&issuers(ISSUERS_MAX)).is_empty());
        assert_eq!(problems_of(&issuers(ISSUERS_MAX + 1)), ["access.issuers"]);
        let same = "{issuers: {a: {issuer: 'https://a', audiences: [a]}, b: {issuer: 'https://a', audiences: [b]}}}";
        assert_eq!(problems_of(same), ["access.issuers.b.issuer"]);
    }

    #[test]
    fn jwt_grants_are_validated() {
        for (grant, expected) in [
            ("jwt: {issuer: sso}, tenants: [shop]", &[][..]),
            (
                "jwt: {issuer: sso, subject: 'system:serviceaccount:shop:*', claims: {groups: dev}}, tenants: [shop]",
                &[],
            ),
            ("jwt: {issuer: sso}, tenants_from: claim.teams", &[]),
            ("jwt: {issuer: other}, tenants: [shop]", &["jwt.issuer"]),
            (
                "jwt: {issuer: sso, subject: '*:shop'}, tenants: [shop]",
                &["jwt.subject"],
            ),
            ("jwt: {issuer: sso, subject: ''}, tenants: [shop]", &["jwt.subject"]),
            (
                "jwt: {issuer: sso, claims: {groups: ''}}, tenants: [shop]",
                &["jwt.claims"],
            ),
            ("jwt: {issuer: sso}, anonymous: true, tenants: [shop]", &[""]),
            ("jwt: {issuer: sso}", &["tenants"]),
            (
                "jwt: {issuer: sso}, tenants: [shop], tenants_from: claim.teams",
                &["tenants_from"],
            ),
            ("jwt: {issuer: sso}, tenants_from: teams", &["tenants_from"]),
            ("anonymous: true, tenants_from: claim.teams", &["tenants_from"]),
            ("certificate: {dns: a.example}, tenants: [shop]", &["certificate"]),
        ] {
            let access = format!(
                "{{issuers: {{sso: {{issuer: 'https://a', audiences: [a]}}}}, grants: [{{name: a, roles: [read], {grant}}}]}}"
            );
            let expected: Vec<_> = expected
                .iter()
                .map(|field| format!("access.grants.0.{field}").trim_end_matches('.').to_owned())
                .collect();
            assert_eq!(problems_of(&access), expected, "{grant}");
        }
    }
}

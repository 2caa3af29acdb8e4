//! Why access is denied, and the response to the client.
//!
//! The messages prevent enumeration: unknown, revoked and malformed credentials get the same message, and so do
//! existing and nonexistent tenants.

use std::time::Duration;

use jiff::Timestamp;
use settings::Role;

use super::AccessRequest;
use super::credential::BYTES_MAX;
use api_error::{ApiError, Kind};
use net::grpc::is_call;

const MISSING_TEXT: &str =
    r#"no credential: send "Authorization: Bearer TOKEN", or basic auth with the token as password"#;
const INVALID_TEXT: &str = "credential is not valid here: ask this store's administrator for a new one";
pub(super) const UNTRUSTED_EMAIL_TEXT: &str = "the token has no claim email_verified, so grants by email do not apply to it. If \
    users cannot choose their own address at this issuer, an administrator can set trust_emails: true for it in access.issuers \
    (trustEmails in a TracingCluster)";
const NO_TENANT_TEXT: &str = "credential is for several tenants: name one in X-Scope-OrgID";
const UNVERIFIABLE_TEXT: &str = "credentials cannot be checked at the moment: try again";
pub(super) const NO_MULTITENANCY_TEXT: &str =
    "this node runs without multitenancy, so it cannot keep the tenant's spans apart or apply its rules: try again";
const STREAMING_HINT: &str = ". Grafana forwards no identity while streaming is on";
const MISSING_CHALLENGES: [&str; 2] = [r#"Bearer realm="vivace""#, r#"Basic realm="vivace", charset="UTF-8""#];
const INVALID_CHALLENGES: [&str; 2] = [
    r#"Bearer realm="vivace", error="invalid_token""#,
    r#"Basic realm="vivace", charset="UTF-8""#,
];
const INSUFFICIENT_CHALLENGES: [&str; 1] = [r#"Bearer realm="vivace", error="insufficient_scope""#];

/// The retry delay for clients that cannot be authorized at the moment.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The logged reason for an unknown token.
pub(super) const UNKNOWN: &str = "unknown credential";

/// Why a request is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Denial {
    /// The request has no credential.
    Missing,
    /// The credential matches no grant; with the reason, for logs.
    Invalid(&'static str),
    /// A valid JWT or certificate matches no grant; with its subject.
    NoMatchingGrant(String),
    /// A valid JWT matches no grant, and its `email` was ignored because it has no `email_verified`; with its subject.
    UntrustedEmail(String),
    /// The credential cannot be verified at the moment; with the reason, for logs.
    Unverifiable(&'static str),
    /// The request has several credentials.
    Several,
    /// The credential is too long to be read.
    TooLong,
    /// The grant has expired.
    Expired(Timestamp),
    /// The grant lacks this role.
    Role(Role),
    /// The grant is not for this tenant.
    Tenant,
    /// The request names no tenant, and its grant is for several.
    NoTenant,
    /// The sender's grant is for tenants that this node, which runs without multitenancy, cannot keep apart.
    NeedsMultitenancy,
    /// The request names tenants of which its grants show different views.
    Views,
    /// The tenant header is invalid; refused as it is without access control.
    Header(ApiError),
}

impl From<ApiError> for Denial {
    fn from(refusal: ApiError) -> Self {
        Self::Header(refusal)
    }
}

impl Denial {
    /// For logs.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Missing => "no credential",
            Self::Invalid(reason) | Self::Unverifiable(reason) => reason,
            Self::NoMatchingGrant(_) => "no grant matches this JWT or certificate",
            Self::UntrustedEmail(_) => "JWT: it has no email_verified, and its issuer has no trust_emails",
            Self::Several => "several credentials",
            Self::TooLong => "credential is too long",
            Self::Expired(_) => "credential has ended",
            Self::Role(_) => "role",
            Self::Tenant => "tenant",
            Self::NeedsMultitenancy => "no multitenancy",
            Self::Views => "different views",
            Self::NoTenant | Self::Header(_) => "no tenant named",
        }
    }

    /// The authenticated subject, if any.
    pub(super) fn subject(&self) -> Option<&str> {
        match self {
            Self::NoMatchingGrant(subject) | Self::UntrustedEmail(subject) => Some(subject),
            _ => None,
        }
    }

    /// The error response for the client.
    pub(super) fn refusal(self, request: AccessRequest<'_>) -> ApiError {
        let challenges: &[_] = match self {
            Self::Missing => &MISSING_CHALLENGES,
            Self::Invalid(_)
            | Self::NoMatchingGrant(_)
            | Self::UntrustedEmail(_)
            | Self::Several
            | Self::TooLong
            | Self::Expired(_) => &INVALID_CHALLENGES,
            Self::Role(_) | Self::Tenant | Self::Views => &INSUFFICIENT_CHALLENGES,
            Self::NoTenant | Self::NeedsMultitenancy | Self::Unverifiable(_) | Self::Header(_) => &[],
        };
        let refusal = match self {
            Self::Missing => {
                let is_streamed = request.roles.contains(&Role::Read) && is_call(request.headers);
                let hint = if is_streamed { STREAMING_HINT } else { "" };
                ApiError::new(Kind::Unauthenticated, format!("{MISSING_TEXT}{hint}"))
            }
            Self::Invalid(_) | Self::NoMatchingGrant(_) => ApiError::new(Kind::Unauthenticated, INVALID_TEXT),
            Self::UntrustedEmail(_) => ApiError::new(Kind::Unauthenticated, UNTRUSTED_EMAIL_TEXT),
            Self::Several => ApiError::new(Kind::Unauthenticated, "several different Authorization headers"),
            Self::TooLong => ApiError::new(
                Kind::Unauthenticated,
                format!("credential is longer than {BYTES_MAX} bytes"),
            ),
            Self::Expired(end) => ApiError::new(Kind::Unauthenticated, format!("credential ended at {end}")),
            Self::Role(Role::Write) => ApiError::new(Kind::Forbidden, "credential may not write"),
            Self::Role(Role::Read) => ApiError::new(Kind::Forbidden, "credential may not read"),
            Self::Role(Role::Metrics) => ApiError::new(Kind::Forbidden, "credential may not see metrics"),
            Self::Role(Role::Admin) => ApiError::new(Kind::Forbidden, "credential may not administer"),
            Self::Role(Role::Save) => ApiError::new(
                Kind::Forbidden,
                "credential may not save queries or archive traces: its grant needs the role `save`",
            ),
            Self::Tenant => ApiError::new(Kind::Forbidden, "credential is not for that tenant"),
            Self::Views => ApiError::new(
                Kind::Forbidden,
                "credential has different views of these tenants: read one at a time",
            ),
            Self::NoTenant => ApiError::new(Kind::Rejected, NO_TENANT_TEXT),
            Self::Unverifiable(_) => unavailable(UNVERIFIABLE_TEXT),
            Self::NeedsMultitenancy => unavailable(NO_MULTITENANCY_TEXT),
            Self::Header(refusal) => return refusal,
        };
        // A `Basic` challenge would make a browser open its login prompt for a page's fetch requests. Over plain HTTP
        // to another machine browsers send no `Sec-Fetch-Mode`, so the web UI sends `X-Requested-With`.
        let mode = request.headers.get("sec-fetch-mode");
        let is_fetched =
            request.headers.contains_key("x-requested-with") || mode.is_some_and(|mode| mode != "navigate");
        let challenges = if is_fetched {
            &challenges[..challenges.len().min(1)]
        } else {
            challenges
        };
        ApiError { challenges, ..refusal }
    }
}

/// A refusal that exporters retry.
pub(super) fn unavailable(message: &'static str) -> ApiError {
    ApiError {
        retry_after: Some(RETRY_AFTER),
        ..ApiError::new(Kind::Unavailable, message)
    }
}

#[cfg(test)]
mod tests {
    //! Tests the HTTP and gRPC responses for each denial.

    use http::HeaderMap;

    use super::*;
    use net::client_identity::Client;
    use net::grpc;

    #[test]
    fn each_denial_has_its_status_and_message() {
        let (client, headers) = (Client::default(), HeaderMap::new());
        let request = AccessRequest {
            roles: &[Role::Write],
            port: "otlp-http",
            client: &client,
            headers: &headers,
        };
        let end = Timestamp::from_second(1_700_000_000).unwrap();
        let not_valid = "credential is not valid here: ask this store's administrator for a new one";
        let several_tenants = "credential is for several tenants: name one in X-Scope-OrgID";
        for (denial, status, code, challenges, text) in [
            (Denial::Missing, 401, 16, &MISSING_CHALLENGES[..], MISSING_TEXT),
            (Denial::Invalid(UNKNOWN), 401, 16, &INVALID_CHALLENGES[..], not_valid),
            (
                Denial::NoMatchingGrant("ann".to_owned()),
                401,
                16,
                &INVALID_CHALLENGES[..],
                not_valid,
            ),
            (
                Denial::Several,
                401,
                16,
                &INVALID_CHALLENGES[..],
                "several different Authorization headers",
            ),
            (
                Denial::Expired(end),
                401,
                16,
                &INVALID_CHALLENGES[..],
                "credential ended at 2023-11-14T22:13:20Z",
            ),
            (
                Denial::Role(Role::Metrics),
                403,
                7,
                &INSUFFICIENT_CHALLENGES[..],
                "credential may not see metrics",
            ),
            (
                Denial::Role(Role::Admin),
                403,
                7,
                &INSUFFICIENT_CHALLENGES[..],
                "credential may not administer",
            ),
            (
                Denial::Tenant,
                403,
                7,
                &INSUFFICIENT_CHALLENGES[..],
                "credential is not for that tenant",
            ),
            (Denial::NoTenant, 400, 3, &[][..], several_tenants),
            (Denial::Unverifiable("issuer away"), 503, 14, &[][..], UNVERIFIABLE_TEXT),
        ] {
            let refusal = denial.refusal(request);
            assert_eq!(refusal.message, text);
            assert_eq!(refusal.kind.http_status(), status, "{text}");
            assert_eq!(refusal.kind.grpc_code(), code, "{text}");
            assert_eq!(refusal.challenges, challenges, "{text}");
            // Exporters retry only on retryable statuses.
            let is_retryable = status == 503;
            assert_eq!(refusal.retry_after_seconds(), is_retryable.then_some(5), "{text}");
            let call = grpc::failure(&refusal);
            assert_eq!(
                call.headers().contains_key("grpc-status-details-bin"),
                is_retryable,
                "{text}"
            );
        }
    }
}

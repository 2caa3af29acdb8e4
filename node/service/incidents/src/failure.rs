//! Why a receiver did not get a message. Pure.
//!
//! Invariant: a failure is made of numbers and of this module's own words. An answer or a client's error may repeat the address,
//! so their text is only compared.

use std::error::Error;
use std::time::Duration;
use std::{fmt, io};

use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};

/// A longer `Retry-After` is cut to this, so that one wrong answer does not silence a receiver.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// The errors of Slack's incoming webhooks, which are the whole body of the answer.
const SLACK_ERRORS: [&str; 14] = [
    "action_prohibited",
    "channel_is_archived",
    "channel_not_found",
    "invalid_blocks",
    "invalid_payload",
    "invalid_token",
    "no_active_hooks",
    "no_service",
    "no_service_id",
    "no_team",
    "no_text",
    "posting_to_general_channel_denied",
    "team_disabled",
    "user_not_found",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// One of the codes in docs/operate/notifications.md.
    pub(crate) code: &'static str,
    /// `None` if there was no answer.
    pub(crate) status: Option<u16>,
    pub(crate) retry_after: Option<Duration>,
    explanation: String,
}

impl Failure {
    fn without_answer(code: &'static str, explanation: &str) -> Self {
        Self {
            code,
            status: None,
            retry_after: None,
            explanation: explanation.to_owned(),
        }
    }

    /// Names the setting and not its path, into which a user may have written the secret itself.
    pub(crate) fn of_file(setting: &str, problem: &str) -> Self {
        Self::without_answer("unusable_file", &format!("{setting} {problem}"))
    }

    /// `now` is in unix seconds.
    pub(crate) fn of_answer(status: StatusCode, headers: &HeaderMap, body: &[u8], now: u64) -> Self {
        let of_status = match status.as_u16() {
            300..=399 => "redirected",
            401 | 403 => "unauthorized",
            404 | 410 => "not_found",
            429 => "rate_limited",
            500.. => "server_error",
            _ => "rejected",
        };
        let of_body = SLACK_ERRORS
            .into_iter()
            .find(|code| code.as_bytes() == body.trim_ascii());
        Self {
            code: of_body.unwrap_or(of_status),
            status: Some(status.as_u16()),
            retry_after: retry_after(headers, now),
            explanation: format!("the answer was {status}"),
        }
    }

    pub(crate) fn of_transport(error: &reqwest::Error) -> Self {
        if error.is_timeout() {
            return Self::without_answer("timeout", "no answer in time: check the network policy");
        }
        if error.is_dns() {
            return Self::without_answer("unknown_host", "the host name cannot be resolved");
        }
        let is_refused = |cause: &io::Error| cause.kind() == io::ErrorKind::ConnectionRefused;
        if causes(error).filter_map(|cause| cause.downcast_ref()).any(is_refused) {
            return Self::without_answer("connection_refused", "the port is closed");
        }
        match causes(error).find_map(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
                Self::without_answer("unknown_ca", "the CA of its certificate is not trusted: set ca_file")
            }
            Some(rustls::Error::InvalidCertificate(_)) => Self::without_answer(
                "invalid_certificate",
                "its certificate has expired, is for another name, or is invalid",
            ),
            Some(_) => Self::without_answer(
                "tls_failed",
                "the TLS handshake failed: check the URL's scheme and the client certificate",
            ),
            None => Self::without_answer(
                "connection_failed",
                "the connection failed: check the address and the network policy",
            ),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.explanation, self.code)
    }
}

impl Error for Failure {}

/// The error and its sources. The `source` of an `io::Error` skips the error that it wraps.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| match cause.downcast_ref::<io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => cause.source(),
    })
}

/// The header has seconds or a date.
fn retry_after(headers: &HeaderMap, now: u64) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        u64::try_from(date.as_second()).ok()?.checked_sub(now)
    };
    let seconds = text.parse().ok().or_else(until_date)?;
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_bounded() {
        for (text, seconds) in [
            ("20", Some(20)),
            ("Thu, 01 Jan 1970 00:02:00 GMT", Some(20)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", None),
            ("999999", Some(3_600)),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(retry_after(&headers, 100), seconds.map(Duration::from_secs), "{text}");
        }
    }

    #[test]
    fn only_a_known_code_is_taken_from_an_answer() {
        let text =
            |body: &str| Failure::of_answer(StatusCode::NOT_FOUND, &HeaderMap::new(), body.as_bytes(), 0).to_string();
        assert_eq!(
            text("channel_not_found\n"),
            "the answer was 404 Not Found (channel_not_found)"
        );
        assert_eq!(text("secret_token"), "the answer was 404 Not Found (not_found)");
    }
}

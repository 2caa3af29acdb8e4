//! Interprets a remote-write response: success, retry or refusal.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use wire::remote_write::Version;

/// The cap on a receiver's `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// Characters of a response body that are included in messages.
const BODY_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Written,
    /// The receiver does not support this protocol version.
    OtherVersion,
    /// The same request may succeed later.
    Retry {
        after: Option<Duration>,
        why: String,
    },
    /// The request will never be accepted.
    Refused(String),
    /// A refused 2.0 request; the cause may be its version or its contents.
    RefusedOrOtherVersion(String),
    /// No request will succeed without manual intervention.
    Pause(String),
    TooLarge,
    /// The request is not retried; the next round has newer values.
    Dropped(String),
}

/// `body` is the start of the response body, used in messages.
pub(super) fn read(version: Version, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Outcome {
    let why = || {
        let text = String::from_utf8_lossy(body);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        match text.as_str() {
            "" => status.to_string(),
            text => format!("{status}: {}", text.chars().take(BODY_CHARS_MAX).collect::<String>()),
        }
    };
    // A 2.0 receiver reports the written counts in headers, whatever the status.
    let supports_v2 = || {
        let mut kinds = ["samples", "histograms", "exemplars"].into_iter();
        kinds.any(|kind| headers.contains_key(format!("x-prometheus-remote-write-{kind}-written")))
    };
    match status.as_u16() {
        // A 1.0-only receiver decodes a 2.0 request as empty, and reports success.
        200..300 if version == Version::V2 && !supports_v2() => Outcome::OtherVersion,
        200..300 => Outcome::Written,
        400 if version == Version::V2 && !supports_v2() => Outcome::RefusedOrOtherVersion(why()),
        400 => Outcome::Refused(why()),
        401 | 403 | 404 | 300..400 => Outcome::Pause(why()),
        413 => Outcome::TooLarge,
        415 if version == Version::V2 => Outcome::OtherVersion,
        415 => Outcome::Pause(why()),
        429 | 500.. => Outcome::Retry {
            after: retry_after(headers),
            why: why(),
        },
        _ => Outcome::Dropped(why()),
    }
}

/// Parses only the form in seconds: the form with a date would depend on the receiver's clock.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    //! Tests the interpretation of status, headers and body.

    use http::HeaderValue;

    use super::*;

    #[test]
    fn each_status_maps_to_its_outcome() {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("7"));
        let of = |version, status: u16| read(version, StatusCode::from_u16(status).unwrap(), &headers, b" no\n way ");
        let retry = |status: &str| Outcome::Retry {
            after: Some(Duration::from_secs(7)),
            why: format!("{status}: no way"),
        };
        assert_eq!(of(Version::V1, 204), Outcome::Written);
        assert_eq!(of(Version::V2, 204), Outcome::OtherVersion);
        assert_eq!(of(Version::V2, 415), Outcome::OtherVersion);
        assert_eq!(of(Version::V1, 429), retry("429 Too Many Requests"));
        assert_eq!(of(Version::V1, 503), retry("503 Service Unavailable"));
        assert_eq!(
            of(Version::V1, 400),
            Outcome::Refused("400 Bad Request: no way".to_owned())
        );
        let refused = |outcome| matches!(outcome, Outcome::RefusedOrOtherVersion(_));
        assert!(refused(of(Version::V2, 400)));
        let mut partly = headers.clone();
        partly.insert(
            "x-prometheus-remote-write-samples-written",
            HeaderValue::from_static("0"),
        );
        let outcome = read(Version::V2, StatusCode::BAD_REQUEST, &partly, b"");
        assert!(matches!(outcome, Outcome::Refused(_)));
        assert_eq!(of(Version::V1, 413), Outcome::TooLarge);
        assert!(matches!(of(Version::V1, 422), Outcome::Dropped(_)));
        for status in [301, 302, 307, 401, 403, 404, 415] {
            assert!(matches!(of(Version::V1, status), Outcome::Pause(_)), "{status}");
        }
    }

    #[test]
    fn response_text_and_retry_after_are_bounded() {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("86400"));
        let Outcome::Retry { after, why } = read(Version::V1, StatusCode::BAD_GATEWAY, &headers, &[b'x'; 5_000]) else {
            panic!("502 is retryable");
        };
        assert_eq!(
            (after, why.len()),
            (Some(RETRY_AFTER_MAX), "502 Bad Gateway: ".len() + BODY_CHARS_MAX)
        );
    }
}

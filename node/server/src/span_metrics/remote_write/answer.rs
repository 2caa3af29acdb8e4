//! Interprets a remote-write response: success, retry or refusal.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use wire::remote_write::Version;

/// The longest that a receiver may ask us to wait.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// Characters of its body that are shown.
const BODY_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    Written,
    /// The receiver does not know this version.
    OtherVersion,
    /// The same request may succeed later.
    Again {
        after: Option<Duration>,
        why: String,
    },
    /// The request will never be taken.
    Refused(String),
    /// A refused 2.0 request; the cause may be its version or its contents.
    RefusedOrOtherVersion(String),
    /// No request will succeed without manual intervention.
    Pause(String),
    TooLarge,
    /// Not to be sent again; the next round has newer values.
    Dropped(String),
}

/// `body` is the start of the response body, used in messages.
pub(super) fn read(version: Version, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Answer {
    let why = || {
        let words = String::from_utf8_lossy(body);
        let words = words.split_whitespace().collect::<Vec<_>>().join(" ");
        match words.as_str() {
            "" => status.to_string(),
            words => format!("{status}: {}", words.chars().take(BODY_CHARS_MAX).collect::<String>()),
        }
    };
    // Receivers of 2.0 say how much they took, whatever the status.
    let knows_v2 = || {
        let mut kinds = ["samples", "histograms", "exemplars"].into_iter();
        kinds.any(|kind| headers.contains_key(format!("x-prometheus-remote-write-{kind}-written")))
    };
    match status.as_u16() {
        // A receiver of 1.0 alone finds nothing in a request of 2.0, and says that all is well.
        200..300 if version == Version::V2 && !knows_v2() => Answer::OtherVersion,
        200..300 => Answer::Written,
        400 if version == Version::V2 && !knows_v2() => Answer::RefusedOrOtherVersion(why()),
        400 => Answer::Refused(why()),
        401 | 403 | 404 | 300..400 => Answer::Pause(why()),
        413 => Answer::TooLarge,
        415 if version == Version::V2 => Answer::OtherVersion,
        415 => Answer::Pause(why()),
        429 | 500.. => Answer::Again {
            after: retry_after(headers),
            why: why(),
        },
        _ => Answer::Dropped(why()),
    }
}

/// Seconds only: the form with a date would need the receiver's clock.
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
    fn each_answer_has_its_consequence() {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("7"));
        let of = |version, status: u16| read(version, StatusCode::from_u16(status).unwrap(), &headers, b" no\n way ");
        let again = |status: &str| Answer::Again {
            after: Some(Duration::from_secs(7)),
            why: format!("{status}: no way"),
        };
        assert_eq!(of(Version::V1, 204), Answer::Written);
        assert_eq!(of(Version::V2, 204), Answer::OtherVersion);
        assert_eq!(of(Version::V2, 415), Answer::OtherVersion);
        assert_eq!(of(Version::V1, 429), again("429 Too Many Requests"));
        assert_eq!(of(Version::V1, 503), again("503 Service Unavailable"));
        assert_eq!(
            of(Version::V1, 400),
            Answer::Refused("400 Bad Request: no way".to_owned())
        );
        let refused = |answer| matches!(answer, Answer::RefusedOrOtherVersion(_));
        assert!(refused(of(Version::V2, 400)));
        let mut partly = headers.clone();
        partly.insert(
            "x-prometheus-remote-write-samples-written",
            HeaderValue::from_static("0"),
        );
        let answer = read(Version::V2, StatusCode::BAD_REQUEST, &partly, b"");
        assert!(matches!(answer, Answer::Refused(_)));
        assert_eq!(of(Version::V1, 413), Answer::TooLarge);
        assert!(matches!(of(Version::V1, 422), Answer::Dropped(_)));
        for status in [301, 302, 307, 401, 403, 404, 415] {
            assert!(matches!(of(Version::V1, status), Answer::Pause(_)), "{status}");
        }
    }

    #[test]
    fn response_text_and_retry_after_are_bounded() {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("86400"));
        let Answer::Again { after, why } = read(Version::V1, StatusCode::BAD_GATEWAY, &headers, &[b'x'; 5_000]) else {
            panic!("502 may be repeated");
        };
        assert_eq!(
            (after, why.len()),
            (Some(RETRY_AFTER_MAX), "502 Bad Gateway: ".len() + BODY_CHARS_MAX)
        );
    }
}

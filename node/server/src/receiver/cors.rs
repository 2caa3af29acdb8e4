//! CORS for web pages that send spans.
//!
//! A browser asks first (`OPTIONS`, the preflight) whether a page of this origin may send such a request, and
//! afterwards shows the page the answer only if that says so again, refusals too. `listen.allowed_origins` names the
//! origins, with patterns as the Collector has them. Any request header is allowed, as exporters send arbitrary
//! configured headers.
//!
//! Credentials are allowed: browsers send spans by `sendBeacon`, which always carries them, and nothing here looks at
//! cookies. Other clients send no `Origin` or ignore these headers, so only browsers enforce the origin. With one
//! exception: a request authenticated by a password or certificate that browsers send by themselves must not come from
//! a page that only `*` allows, or every page could write with those of its visitors.

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::Full;

use crate::api_error::{ApiError, Kind};

/// How long browsers may remember the answer to a preflight: two hours, the longest that Chromium does.
const MAX_AGE: HeaderValue = HeaderValue::from_static("7200");
/// Longer ones than settings can name are no origins.
const ORIGIN_BYTES_MAX: usize = 300;

/// The origins that are allowed.
#[derive(Debug)]
pub(crate) struct Cors {
    /// In lower case, as browsers send origins.
    patterns: Vec<String>,
    /// The setting that holds them, for refusals.
    setting: &'static str,
}

impl Cors {
    pub(crate) fn new(patterns: &[String]) -> Self {
        Self::of_setting("listen.allowed_origins", patterns)
    }

    pub(crate) fn of_setting(setting: &'static str, patterns: &[String]) -> Self {
        Self {
            setting,
            patterns: patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect(),
        }
    }

    /// The answer to a preflight; `None` when the request is none.
    pub(super) fn preflight(
        &self,
        method: &Method,
        headers: &HeaderMap,
    ) -> Option<Result<Response<Full<Bytes>>, ApiError>> {
        headers.get(ORIGIN)?;
        if method != Method::OPTIONS || !headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
            return None;
        }
        if let Err(refusal) = self.check_allowed(headers) {
            return Some(Err(refusal));
        }
        let mut answer = Response::new(Full::default());
        *answer.status_mut() = StatusCode::NO_CONTENT;
        let answer_headers = answer.headers_mut();
        answer_headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        answer_headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
        // By name: `*` does not stand for Authorization, and for nothing where there are credentials.
        if let Some(wanted) = headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
            answer_headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
        }
        answer_headers.append(VARY, HeaderValue::from_static("Access-Control-Request-Headers"));
        Some(Ok(answer))
    }

    /// Refuses a request from a page whose origin is not allowed.
    pub(super) fn check_allowed(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(origin) = headers.get(ORIGIN).filter(|origin| !self.allows(origin)) else {
            return Ok(());
        };
        let (origin, setting) = (String::from_utf8_lossy(origin.as_bytes()), self.setting);
        let origin: String = origin.chars().take(ORIGIN_BYTES_MAX).collect();
        tracing::info!(origin, "a web page may not send spans: {setting} does not name it");
        let message = format!("pages of {origin} may not send spans here: {setting} does not name them");
        Err(ApiError::new(Kind::Forbidden, message))
    }

    /// Lets a page of `origin`, which is what the request's header says, read the answer.
    pub(super) fn open(&self, origin: Option<HeaderValue>, answer: &mut HeaderMap) {
        if self.patterns.is_empty() {
            return;
        }
        answer.append(VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = origin.filter(|origin| self.allows(origin)) {
            answer.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            answer.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            answer.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Retry-After"));
        }
    }

    /// Refuses a page that is allowed only because every host is.
    pub(super) fn check_named(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        match headers.get(ORIGIN) {
            Some(origin) if self.allows(origin) && !self.allows_by(origin, names_host) => Err(ApiError::new(
                Kind::Forbidden,
                format!(
                    "pages of this origin may not send with a password or certificate that their browser adds: name the \
                     origin in {}, * is not enough",
                    self.setting
                ),
            )),
            _ => Ok(()),
        }
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        self.allows_by(origin, |_| true)
    }

    /// Matches `origin` against only the patterns that `counts` selects.
    fn allows_by(&self, origin: &HeaderValue, counts: impl Fn(&str) -> bool) -> bool {
        let origin = origin.as_bytes().to_ascii_lowercase();
        let mut patterns = self.patterns.iter().filter(|pattern| counts(pattern));
        origin.len() <= ORIGIN_BYTES_MAX && patterns.any(|pattern| matches(pattern.as_bytes(), &origin))
    }
}

/// Whether a pattern has anything of a host, other than `*` and `https://*`.
fn names_host(pattern: &str) -> bool {
    let host = pattern.split_once("://").map_or(pattern, |(_, host)| host);
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    host.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

/// Whether `text` is `pattern`, in which each `*` stands for any bytes, also none.
///
/// Only the last `*` is ever taken back, so the time is at most the product of the two lengths.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut read) = (0, 0);
    let mut star = None;
    while read < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                star = Some((at, read));
                at += 1;
            }
            Some(byte) if *byte == text[read] => {
                at += 1;
                read += 1;
            }
            _ => match &mut star {
                Some((star_at, taken)) => {
                    *taken += 1;
                    (at, read) = (*star_at + 1, *taken);
                }
                None => return false,
            },
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    //! Patterns and origins in, whether they are allowed out.

    use super::*;

    #[test]
    fn patterns() {
        for (pattern, allowed, refused) in [
            ("*", &["http://a", "null", ""][..], &[][..]),
            (
                "https://Shop.example",
                &["https://shop.example", "https://SHOP.example"][..],
                &[
                    "http://shop.example",
                    "https://shop.example:8443",
                    "https://shop.example.evil.example",
                    "https://a.shop.example",
                    "",
                ][..],
            ),
            (
                "https://*.shop.example",
                &["https://a.shop.example", "https://a.b.shop.example"][..],
                &[
                    "https://shop.example",
                    "https://a.shop.example.evil.example",
                    "https://ashop.example",
                ][..],
            ),
            (
                "http://localhost:*",
                &["http://localhost:8080"][..],
                &["http://localhost", "http://localhost.evil.example:80"][..],
            ),
            (
                "*://*.a.example:*",
                &["https://a.a.a.example:1"][..],
                &["https://a.example:1", "https://a.a.example"][..],
            ),
        ] {
            let cors = Cors::new(&[pattern.to_owned()]);
            for (origins, expected) in [(allowed, true), (refused, false)] {
                for origin in origins {
                    let value = HeaderValue::from_str(origin).unwrap();
                    assert_eq!(cors.allows(&value), expected, "{pattern} {origin}");
                }
            }
        }
    }

    #[test]
    fn a_page_is_named_by_its_host() {
        let mut headers = HeaderMap::new();
        headers.insert(ORIGIN, HeaderValue::from_static("https://www.shop.example"));
        for (patterns, is_named) in [
            (&["*"][..], false),
            (&["https://*"], false),
            (&["https://*", "https://*:443"], false),
            (&["*://*", "https://other.example"], false),
            (&["*", "https://*.shop.example"], true),
            (&["*.shop.example"], true),
            // No browser gets by its preflight, so this is none.
            (&["https://other.example"], true),
            (&[], true),
        ] {
            let patterns: Vec<_> = patterns.iter().map(|&pattern| pattern.to_owned()).collect();
            assert_eq!(
                Cors::new(&patterns).check_named(&headers).is_ok(),
                is_named,
                "{patterns:?}"
            );
        }
        assert!(Cors::new(&["*".to_owned()]).check_named(&HeaderMap::new()).is_ok());
    }
}

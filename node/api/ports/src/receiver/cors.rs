//! CORS for web pages that send spans.
//!
//! A browser first sends a preflight (`OPTIONS`) to learn whether a page of its origin may send the request. It then
//! shows the page the actual response, including an error, only if that response allows the origin too.
//! `listen.allowed_origins` lists the origins, with the same patterns as the Collector. Any request header is allowed,
//! as exporters send arbitrary configured headers.
//!
//! Credentials are allowed: browsers send spans by `sendBeacon`, which always carries them, and Vivace ignores cookies.
//! Other clients send no `Origin` or ignore these headers, so only browsers enforce the origin. The exception is a CSRF
//! check: a request with an ambient credential (a password or certificate that the browser attaches automatically) must
//! not come from an origin that only `*` allows, or any page could write with its visitors' credentials.

use bytes::Bytes;
use conventions::wildcard;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::Full;

use backend::api_error::{ApiError, Kind};

/// How long browsers may cache a preflight response: two hours, Chromium's maximum.
const MAX_AGE: HeaderValue = HeaderValue::from_static("7200");
/// Longer origins are never allowed; the settings cannot name them.
const ORIGIN_BYTES_MAX: usize = 300;

/// The allowed origins of a port.
#[derive(Debug)]
pub(crate) struct Cors {
    /// In lower case, as browsers send origins.
    patterns: Vec<String>,
    /// The name of the setting that holds the patterns, for error messages.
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

    /// The response to a preflight; `None` if the request is not a preflight.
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
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let response_headers = response.headers_mut();
        response_headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        response_headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
        // The headers are echoed by name, because `*` never covers `Authorization`, and covers nothing in a request
        // with credentials.
        if let Some(wanted) = headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
            response_headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
        }
        response_headers.append(VARY, HeaderValue::from_static("Access-Control-Request-Headers"));
        Some(Ok(response))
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

    /// Adds the headers that let a page of `origin`, the request's `Origin`, read the response.
    pub(super) fn add_headers(&self, origin: Option<HeaderValue>, response: &mut HeaderMap) {
        if self.patterns.is_empty() {
            return;
        }
        response.append(VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = origin.filter(|origin| self.allows(origin)) {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Retry-After"));
        }
    }

    /// Refuses an origin that is allowed only by a pattern which matches every host.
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

    /// Matches `origin` against only the patterns that `selects` accepts.
    fn allows_by(&self, origin: &HeaderValue, selects: impl Fn(&str) -> bool) -> bool {
        let origin = origin.as_bytes().to_ascii_lowercase();
        let mut patterns = self.patterns.iter().filter(|pattern| selects(pattern));
        origin.len() <= ORIGIN_BYTES_MAX && patterns.any(|pattern| wildcard::matches(pattern, &origin))
    }
}

/// Whether a pattern names any part of a host, unlike `*` and `https://*`.
fn names_host(pattern: &str) -> bool {
    let host = pattern.split_once("://").map_or(pattern, |(_, host)| host);
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    host.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    //! Tests which origins the patterns allow.

    use super::*;

    #[test]
    fn origins_are_matched_by_glob_patterns() {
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
    fn ambient_credentials_need_a_pattern_that_names_the_host() {
        let mut headers = HeaderMap::new();
        headers.insert(ORIGIN, HeaderValue::from_static("https://www.shop.example"));
        for (patterns, is_named) in [
            (&["*"][..], false),
            (&["https://*"], false),
            (&["https://*", "https://*:443"], false),
            (&["*://*", "https://other.example"], false),
            (&["*", "https://*.shop.example"], true),
            (&["*.shop.example"], true),
            // A browser's preflight from this origin fails, so the client is not a browser.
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

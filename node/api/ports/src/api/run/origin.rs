//! The origin check of the MCP endpoint, of writes, and of requests with an ambient credential, against cross-site requests (CSRF).
//!
//! A browser sends the origin of the requesting page in `Origin`; other clients send none and are allowed. Not here: DNS
//! rebinding, after which a foreign page has the request's own host (`net::plaintext`).

use ::http::header::{CONTENT_TYPE, HOST, ORIGIN};
use ::http::uri::Authority;
use ::http::{HeaderMap, Uri};

use backend::api_error::{ApiError, Kind};

/// Whether a request comes from no page, from this node's own page, or from an allowed origin.
pub(crate) fn is_same_or_allowed_origin(uri: &Uri, headers: &HeaderMap, allowed: &[String]) -> bool {
    let mut origins = headers.get_all(ORIGIN).iter();
    let origin = match (origins.next(), origins.next()) {
        (None, _) => return true,
        (Some(origin), None) => origin.to_str().unwrap_or_default(),
        (Some(_), Some(_)) => return false,
    };
    let mut hosts = host_of_origin(origin).into_iter().zip(host(uri, headers));
    hosts.any(|(page, host)| page.eq_ignore_ascii_case(host))
        || allowed.iter().any(|known| known.eq_ignore_ascii_case(origin))
}

/// Refuses a write that a foreign page may have triggered. On an open node, no credential stops such a page.
pub(crate) fn check_write(uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
    // The browser's own verdict also holds behind a proxy that rewrites `Host`. No page can set that header.
    let is_own = match headers.get("sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => is_same_or_allowed_origin(uri, headers, &[]),
    };
    if !is_own {
        return Err(ApiError::new(
            Kind::Forbidden,
            "a page of another origin may not save anything",
        ));
    }
    // Without a preflight, which this port never grants, a page can post only other types.
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    match content_type.and_then(|value| value.split(';').next()) {
        Some(essence) if essence.trim().eq_ignore_ascii_case("application/json") => Ok(()),
        _ => Err(ApiError::new(
            Kind::UnknownEncoding,
            "content type must be application/json",
        )),
    }
}

/// The error for a page of a foreign origin.
pub(crate) fn forbidden_origin() -> ApiError {
    let message = "this origin is not allowed: name it in query.mcp_origins";
    ApiError::new(Kind::Forbidden, message)
}

/// HTTP/2 names the host in the request line, HTTP/1 in a header.
fn host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    uri.authority().map(Authority::as_str).or(host)
}

fn host_of_origin(origin: &str) -> Option<&str> {
    ["http://", "https://"]
        .into_iter()
        .find_map(|scheme| origin.strip_prefix(scheme))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambient_credentials_need_the_same_or_an_allowed_origin() {
        let host = "traces.example";
        for (origin, expected) in [
            (None, true),
            (Some("https://traces.example"), true),
            (Some("https://tools.example"), true),
            (Some("https://evil.example"), false),
            (Some("https://traces.example:8443"), false),
            (Some("null"), false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().unwrap());
            headers.extend(origin.map(|origin| (ORIGIN, origin.parse().unwrap())));
            let uri = Uri::from_static("/api/search");
            let allowed = ["https://tools.example".to_owned()];
            assert_eq!(
                is_same_or_allowed_origin(&uri, &headers, &allowed),
                expected,
                "{origin:?}"
            );
        }
    }

    fn is_allowed(origins: &[&str], host: &str, allowed: &[&str]) -> bool {
        let mut headers = HeaderMap::new();
        for origin in origins {
            headers.append(ORIGIN, origin.parse().unwrap());
        }
        headers.insert(HOST, host.parse().unwrap());
        let allowed: Vec<_> = allowed.iter().map(|&origin| origin.to_owned()).collect();
        let of_http1 = is_same_or_allowed_origin(&Uri::from_static("/api/mcp"), &headers, &allowed);
        headers.remove(HOST);
        let uri = format!("http://{host}/api/mcp").parse().unwrap();
        assert_eq!(
            is_same_or_allowed_origin(&uri, &headers, &allowed),
            of_http1,
            "HTTP/2: {origins:?} {host}"
        );
        of_http1
    }

    #[test]
    fn requests_without_an_origin_are_allowed() {
        assert!(is_allowed(&[], "tempo.example:3200", &[]));
    }

    #[test]
    fn foreign_origins_are_refused() {
        for origin in [
            "http://evil.example",
            "http://127.0.0.1:80",
            "http://127.0.0.1",
            "https://localhost:3200",
            "127.0.0.1:3200",
            "file://127.0.0.1:3200",
            "http://127.0.0.1:3200/",
            "http://user@127.0.0.1:3200",
            "null",
            "",
        ] {
            assert!(!is_allowed(&[origin], "127.0.0.1:3200", &[]), "{origin:?}");
        }
        let own = "http://127.0.0.1:3200";
        assert!(!is_allowed(&[own, own], "127.0.0.1:3200", &[]), "sent twice");
    }

    #[test]
    fn configured_origins_must_match_exactly() {
        let allowed = ["https://tools.example", "vscode-webview://panel"];
        for origin in [
            "https://tools.example",
            "https://TOOLS.example",
            "vscode-webview://panel",
        ] {
            assert!(is_allowed(&[origin], "127.0.0.1:3200", &allowed), "{origin}");
        }
        for origin in [
            "http://tools.example",
            "https://tools.example:8443",
            "https://tools.example.evil.example",
            "https://more.tools.example",
        ] {
            assert!(!is_allowed(&[origin], "127.0.0.1:3200", &allowed), "{origin}");
        }
    }
}

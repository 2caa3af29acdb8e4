//! Requests without TLS: counts them, and refuses them if the port requires TLS. On loopback it also refuses foreign host names,
//! against DNS rebinding.
//!
//! A web page can point its own host name at 127.0.0.1, and its browser then lets it read the answers. Such a request still has
//! the page's name in `Host`. No page controls an IP address or `localhost`, and over TLS the certificate fails for its name.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, Method, Request, Response};

use crate::{grpc, otlp_response, text_response, tls};
use api_error::{ApiError, Kind};
use telemetry::metrics::Count;

/// The ends of the paths of readiness and liveness probes.
const PROBES: [&str; 4] = [
    "/ready",
    "/status/version",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// The handling of one port's requests in plain text.
#[derive(Clone)]
pub struct PlaintextGate {
    /// Counts all requests but probes.
    pub requests: Count,
    /// `listen.allowed_hosts`
    pub allowed_hosts: Arc<[String]>,
    /// Whether the port serves foreign names too. Called only for a request that has one.
    pub serves_any_name: Arc<dyn Fn() -> bool + Send + Sync>,
    pub on_refusal: RefusalObserver,
}

/// Called with the method and the headers of each request that a gate refuses.
pub type RefusalObserver = Arc<dyn Fn(&Method, &HeaderMap, &ApiError) + Send + Sync>;

impl std::fmt::Debug for PlaintextGate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PlaintextGate")
            .field("allowed_hosts", &self.allowed_hosts)
            .finish_non_exhaustive()
    }
}

impl PlaintextGate {
    /// Counts a request, and returns its refusal if it has one.
    pub(crate) fn pass<B>(&self, request: &Request<B>, requires_tls: bool) -> Option<Response<Bytes>> {
        if !PROBES.iter().any(|probe| request.uri().path().ends_with(probe)) {
            self.requests.inc();
        }
        let error = if requires_tls {
            tls::plaintext_error(request)
        } else if has_own_name(request, &self.allowed_hosts) || (self.serves_any_name)() {
            return None;
        } else {
            foreign_name_error(request)
        };
        (self.on_refusal)(request.method(), request.headers(), &error);
        Some(refusal(request, &error))
    }
}

/// Whether the request is addressed to an IP address, to `localhost`, to one of `allowed`, or to no host, which no browser does.
pub fn has_own_name<B>(request: &Request<B>, allowed: &[String]) -> bool {
    let in_headers = request.headers().get_all(HOST).iter();
    let mut in_headers = in_headers.map(|host| host.to_str().ok());
    request
        .uri()
        .authority()
        .map(Authority::as_str)
        .is_none_or(|host| is_own(host, allowed))
        && in_headers.all(|host| host.is_some_and(|host| is_own(host, allowed)))
}

/// `authority` is a host with or without a port.
fn is_own(authority: &str, allowed: &[String]) -> bool {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    let host = host.unwrap_or_default().trim_end_matches('.');
    let is = |name: &str| name.trim_end_matches('.').eq_ignore_ascii_case(host);
    // Names below `localhost` are reserved for loopback (RFC 6761).
    let is_local = host
        .rsplit('.')
        .next()
        .is_some_and(|top| top.eq_ignore_ascii_case("localhost"));
    host.is_empty() || is_local || host.parse::<IpAddr>().is_ok() || allowed.iter().any(|name| is(name))
}

/// Logs a request that lacks [`has_own_name`], and returns the response to it.
pub fn refuse_foreign_name<B>(request: &Request<B>) -> Response<Bytes> {
    refusal(request, &foreign_name_error(request))
}

fn foreign_name_error<B>(request: &Request<B>) -> ApiError {
    let in_header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let authority = in_header.and_then(|text| text.parse::<Authority>().ok());
    let host = request.uri().host().or(authority.as_ref().map(Authority::host));
    let host = host.unwrap_or_default();
    let host = host.get(..255).unwrap_or(host);
    tracing::warn!(
        host,
        "a request was refused, because listen.allowed_hosts lacks its host name"
    );
    let message = format!(
        "this node serves only IP addresses and localhost without a token: if {host:?} is your name for it, add that name to \
         listen.allowed_hosts"
    );
    ApiError::new(Kind::Forbidden, message)
}

/// An error in the protocol of the request, for a refusal before it is routed.
pub(crate) fn refusal<B>(request: &Request<B>, error: &ApiError) -> Response<Bytes> {
    if grpc::is_call(request.headers()) {
        return grpc::failure(error).map(|_| Bytes::new());
    }
    match otlp_response::body_format(request.headers()) {
        Ok(format) => otlp_response::failure(error, format),
        Err(_) => text_response(error.kind.http_status(), error.message.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_localhost_and_allowed_hosts_are_own_names() {
        let allowed = ["traces.example".to_owned()];
        for (host, expected) in [
            ("127.0.0.1:3200", true),
            ("10.1.2.3", true),
            ("[::1]:3200", true),
            ("LOCALHOST.:3200", true),
            ("traces.localhost", true),
            ("Traces.Example:443", true),
            ("pages.example:3200", false),
            ("localhost.pages.example", false),
            ("127.0.0.1.pages.example", false),
            ("more.traces.example", false),
            ("notlocalhost", false),
        ] {
            let http1 = Request::get("/").header(HOST, host).body(()).unwrap();
            let http2 = Request::get(format!("http://{host}/")).body(()).unwrap();
            assert_eq!(
                [http1, http2].map(|request| has_own_name(&request, &allowed)),
                [expected; 2],
                "{host}"
            );
        }
        assert!(has_own_name(&Request::new(()), &[]));
    }
}

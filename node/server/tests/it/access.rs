//! Tests access control on a node's ports: accepted requests, error responses, and that no secret leaks into responses,
//! logs or metrics.

use std::process::Command;
use std::sync::Arc;

use backend::api_error::{ApiError, Kind};
use bytes::Bytes;
use context::NodeContext;
use context::reload::{Reload, reload};
use http::Request;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::ManualClock;
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::json;
use tokio::net::TcpStream;
use wire::tempopb;

use crate::test_server::{RpcStatus, TestServer, framed, grpc_call, new_client, open};

// The digests below come from: printf %s TOKEN | sha256sum
pub(crate) const WRITE: &str = "vvt_planted0writer0000000000000000000000000000w";
pub(crate) const READ: &str = "vvt_planted0reader0000000000000000000000000000r";
const WRONG: &str = "vvt_planted0nobody0000000000000000000000000000n";
pub(crate) const WRITE_SHA256: &str = "728e867e47c9d9b02e91b72aac81f8d15b74bc31a5a0ba1b7a533ae11c93ecd0";
pub(crate) const READ_SHA256: &str = "c3c1e1c404f04f4dd67f6496c2aa50881b2ad472046ce155b5a0bad82f14c7cb";

async fn protected(mode: &str) -> TestServer {
    open(&format!(
        "{{tenancy: {{multitenancy_enabled: true}}, query: {{mcp_enabled: true}}, access: {{mode: {mode}, grants: [
            {{name: shop-app, token_sha256: [{WRITE_SHA256}], tenants: [shop], roles: [write]}},
            {{name: people, token_sha256: [{READ_SHA256}], tenants: [shop], roles: [read]}}]}}}}"
    ))
    .await
}

pub(crate) fn basic(token: &str) -> String {
    use base64::Engine as _;
    let mut text = vec![0; 200];
    let engine = base64::engine::general_purpose::STANDARD;
    let length = engine.encode_slice(format!("anybody:{token}"), &mut text).unwrap();
    text.truncate(length);
    format!("Basic {}", String::from_utf8(text).unwrap())
}

#[tokio::test]
async fn spans_belong_to_the_tenant_of_their_credential() {
    let server = protected("required").await;
    let bearer = format!("Bearer {WRITE}");
    for credential in [bearer.clone(), format!("Bearer%20{WRITE}"), basic(WRITE)] {
        let headers = [
            ("authorization", &*credential),
            ("content-type", "application/x-protobuf"),
        ];
        assert_eq!(server.post(&headers, "x").await.status(), 200, "{credential}");
        let response = server.call(&headers[..1], framed(false, b"x")).await;
        assert_eq!(response.code, "0", "{credential}: {}", response.message);
    }
    let taken = server.taken();
    assert_eq!(taken.len(), 6);
    assert!(taken.iter().all(|(tenant, _)| tenant == "shop"), "{taken:?}");
}

#[tokio::test]
async fn a_revoked_token_is_rejected_and_others_keep_working() {
    let settings = |digests: &str| {
        format!(
            "{{tenancy: {{multitenancy_enabled: true}},
               access: {{grants: [{{name: shop-app, token_sha256: [{digests}], tenants: [shop], roles: [write]}}]}}}}"
        )
    };
    let (old, new) = (WRITE, READ);
    let server = open(&settings(&format!("{WRITE_SHA256}, {READ_SHA256}"))).await;
    let send = async |token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", &*bearer), ("content-type", "application/x-protobuf")];
        server.post(&headers, "x").await.status().as_u16()
    };
    assert_eq!((send(old).await, send(new).await), (200, 200));
    let settings = settings::parse(&settings(READ_SHA256)).unwrap();
    assert_eq!(server.access.configure(&settings), Ok(true));
    assert_eq!((send(old).await, send(new).await), (401, 200));
}

#[tokio::test]
async fn denials_are_encoded_in_the_exporters_protocol() {
    let server = protected("required").await;
    let no_credential = "no credential: send \"Authorization: Bearer TOKEN\", or basic auth with the token as password";
    let not_valid = "credential is not valid here: ask this store's administrator for a new one";
    let (wrong, read) = (format!("Bearer {WRONG}"), format!("Bearer {READ}"));
    let write = format!("Bearer {WRITE}");
    for (headers, status, code, text) in [
        (vec![], 401, 16, no_credential),
        (vec![("authorization", &*wrong)], 401, 16, not_valid),
        (vec![("authorization", &*read)], 403, 7, "credential may not write"),
        (
            vec![("authorization", &*write), ("x-scope-orgid", "bank")],
            403,
            7,
            "credential is not for that tenant",
        ),
        (
            vec![("authorization", &*write), ("authorization", &*wrong)],
            401,
            16,
            "several different Authorization headers",
        ),
    ] {
        let response = server.call(&headers, framed(false, b"x")).await;
        assert_eq!((response.code.as_str(), &*response.message), (&*code.to_string(), text));
        let mut headers = headers;
        headers.push(("content-type", "application/x-protobuf"));
        let response = server.post(&headers, "x").await;
        assert_eq!(response.status(), status);
        let challenge = response.headers()["www-authenticate"].to_str().unwrap().to_owned();
        assert!(challenge.starts_with("Bearer realm=\"vivace\""), "{challenge}");
        let rpc_status = RpcStatus::decode(response.bytes().await.unwrap()).unwrap();
        assert_eq!((rpc_status.code, &*rpc_status.message), (code, text));
    }
    assert!(server.taken().is_empty());
    // An unauthorized request that names a tenant does not appear in that tenant's ingest status.
    let read = [("authorization", &*read), ("x-scope-orgid", "shop")];
    let page = server.get("/api/status/ingest", &read).await.text().await.unwrap();
    assert!(page.contains("\"refused\":[]"), "{page}");
}

#[tokio::test]
async fn only_authorized_refusals_appear_in_a_tenants_ingest_status() {
    let server = protected("required").await;
    let (write, read) = (format!("Bearer {WRITE}"), format!("Bearer {READ}"));
    let page = async || {
        let response = server.get("/api/status/ingest", &[("authorization", &*read)]).await;
        response.text().await.unwrap()
    };
    // Refused before authentication.
    let anonymous = [("x-scope-orgid", "shop"), ("content-type", "text/plain")];
    assert_eq!(server.post(&anonymous, "x").await.status(), 415);
    let status_page = page().await;
    assert!(status_page.contains("\"refused\":[]"), "{status_page}");
    // A request with a token need not name its tenant.
    server.answer(Err(ApiError::new(Kind::Throttled, "come back later")));
    let known = [("authorization", &*write), ("content-type", "application/x-protobuf")];
    assert_eq!(server.post(&known, "x").await.status(), 429);
    assert_eq!(server.call(&known[..1], framed(false, b"x")).await.code, "8");
    let status_page = page().await;
    assert!(
        status_page.contains("come back later") && status_page.contains("\"count\":2"),
        "{status_page}"
    );
}

#[tokio::test]
async fn queries_need_the_read_role() {
    let server = protected("required").await;
    let read = format!("Bearer {READ}");
    let get = async |path: &str, headers: &[(&str, &str)]| {
        let response = server.get(path, headers).await;
        (response.status().as_u16(), response.text().await.unwrap())
    };
    assert_eq!(get("/api/search", &[("authorization", &read)]).await.0, 200);
    assert_eq!(server.script.searches.lock()[0].tenants[0].as_str(), "shop");
    let write = format!("Bearer {WRITE}");
    let refused = get("/api/search", &[("authorization", &write)]).await;
    assert_eq!(refused, (403, "credential may not read".to_owned()));
    // Existing and nonexistent tenants get the same response.
    for tenant in ["other", "nobody", "shop|other"] {
        let refused = get("/api/search", &[("authorization", &read), ("x-scope-orgid", tenant)]).await;
        assert_eq!(
            refused,
            (403, "credential is not for that tenant".to_owned()),
            "{tenant}"
        );
    }
    for (path, status) in [
        ("/", 200),
        ("/ready", 503),
        ("/nowhere", 404),
        ("/api/echo", 401),
        ("/api/status/buildinfo", 401),
        ("/metrics", 401),
        ("/status", 401),
        ("/status/access", 401),
    ] {
        assert_eq!(get(path, &[]).await.0, status, "{path}");
    }
    assert_eq!(get("/status/version", &[]).await, (200, "vivace\n".to_owned()));
    assert!(
        get("/status/version", &[("authorization", &read)])
            .await
            .1
            .contains(telemetry::VERSION)
    );
    assert_eq!(get("/metrics", &[("authorization", &read)]).await.0, 403);
}

#[tokio::test]
async fn streaming_and_mcp_need_a_credential() {
    let server = protected("required").await;
    let read = format!("Bearer {READ}");
    let search = framed(false, &tempopb::SearchRequest::default().encode_to_vec());
    let path = "/tempopb.StreamingQuerier/Search";
    // Grafana 13 repeats these headers.
    let twice = [
        ("authorization", &*read),
        ("authorization", &*read),
        ("x-scope-orgid", "shop"),
        ("x-scope-orgid", "shop"),
    ];
    for headers in [&twice[..1], &twice] {
        let response = grpc_call(server.api, path, headers, search.clone()).await;
        assert_eq!(response.code, "0", "{}", response.message);
    }
    let refused = grpc_call(server.api, path, &[], search).await;
    assert_eq!(refused.code, "16");
    assert!(
        refused
            .message
            .ends_with("Grafana forwards no identity while streaming is on")
    );

    let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/list"});
    assert_eq!(server.post_json("/api/mcp", &message).await.status(), 401);
    let url = format!("http://{}/api/mcp", server.api);
    for (credential, origin, status) in [
        (read.clone(), None, 200),
        (basic(READ), None, 200),
        (basic(READ), Some("https://evil.example"), 403),
    ] {
        let mut request = new_client().post(&url).body(message.to_string());
        request = request.header("authorization", credential);
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        assert_eq!(request.send().await.unwrap().status(), status, "{origin:?}");
    }
    // Browsers attach a password automatically, even to cross-site requests; a token must have been added by the page.
    for (credential, status) in [(basic(READ), 403), (read, 200)] {
        let headers = [("authorization", &*credential), ("origin", "https://evil.example")];
        assert_eq!(server.get("/api/search", &headers).await.status(), status);
    }
}

/// Proxies and Grafana send many users' requests over one connection.
#[tokio::test]
async fn each_request_of_a_connection_is_authorized_separately() {
    let server = protected("required").await;
    let stream = TcpStream::connect(server.http).await.unwrap();
    let (executor, io) = (TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    let driver = tokio::spawn(connection);
    for (token, status) in [(WRITE, 200), (WRONG, 401), ("", 401), (READ, 403), (WRITE, 200)] {
        let mut request = Request::post(format!("http://{}/v1/traces", server.http));
        request = request.header("content-type", "application/x-protobuf");
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Full::new(Bytes::from_static(b"x"))).unwrap();
        assert_eq!(sender.send_request(request).await.unwrap().status(), status, "{token}");
    }
    assert_eq!(server.taken().len(), 2);
    driver.abort();
}

#[tokio::test]
async fn responses_are_not_cacheable() {
    let server = protected("required").await;
    let read = format!("Bearer {READ}");
    for (headers, status) in [(&[("authorization", &*read)][..], 200), (&[], 401)] {
        let response = server.get("/api/search", headers).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["cache-control"], "private, no-store");
    }
}

#[tokio::test]
async fn observe_mode_refuses_no_request() {
    let server = protected("observe").await;
    let wrong = format!("Bearer {WRONG}");
    for headers in [&[][..], &[("authorization", &*wrong)]] {
        let mut headers = headers.to_vec();
        headers.extend([("content-type", "application/x-protobuf"), ("x-scope-orgid", "bank")]);
        assert_eq!(server.post(&headers, "x").await.status(), 200);
        assert_eq!(server.get("/api/search", &headers).await.status(), 200);
    }
    let metrics = server.page("/metrics").await.1;
    let line = "vivace_access_requests_total{grant=\"\",outcome=\"would_refuse\"} 5";
    assert!(metrics.contains(line), "{metrics}");
}

#[test]
fn check_config_refuses_ports_beyond_loopback_unless_they_are_opened() {
    for (args, is_valid, warning) in [
        (&["--listen", "127.0.0.1"][..], true, ""),
        (&["--listen", "0.0.0.0"], false, "access: is missing"),
        (&["--listen", "0.0.0.0", "--open"], true, "without authentication"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_vivace"))
            .args(["serve", "--check-config"])
            .args(args)
            .output()
            .unwrap();
        assert_eq!(output.status.success(), is_valid);
        assert_eq!(output.stdout == b"settings are valid\n", is_valid);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(stderr.lines().count(), usize::from(!warning.is_empty()), "{stderr}");
        assert!(stderr.contains(warning), "{stderr}");
    }
}

#[test]
fn a_reload_that_opens_access_warns_once() {
    let (log, folder) = (Log::begin(), tempfile::tempdir().unwrap());
    let path = folder.path().join("node.yaml");
    let write = |mode: &str| {
        let settings = format!("{{listen: {{http: '0.0.0.0:3200'}}, access: {{mode: {mode}}}}}");
        std::fs::write(&path, settings).unwrap();
    };
    write("observe");
    let context = NodeContext::new(settings::load(&path).unwrap(), Arc::new(ManualClock::at(0)));
    write("open");
    assert_eq!(reload(&path, &context), Reload::Applied);
    assert_eq!(reload(&path, &context), Reload::Unchanged);
    assert_eq!(log.text().matches("without authentication").count(), 1);
}

/// Captures the node's log from now on, in tests on one thread.
pub(crate) struct Log {
    written: Arc<Mutex<Vec<u8>>>,
    _logging: tracing::subscriber::DefaultGuard,
    _second: tracing::Dispatch,
}

impl Log {
    pub(crate) fn begin() -> Self {
        let written = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&written);
        let lines = tracing_subscriber::fmt()
            .with_env_filter("server=trace,access=trace")
            .with_ansi(false)
            .with_writer(move || Sink(Arc::clone(&sink)))
            .finish();
        Self {
            written,
            _logging: tracing::subscriber::set_default(lines),
            // With only one subscriber, the first thread to reach a call site decides for all threads whether it is
            // enabled, and the threads of other tests have no subscriber.
            _second: tracing::Dispatch::new(tracing_subscriber::registry()),
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.written.lock().clone()).unwrap()
    }
}

struct Sink(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn secrets_never_appear_in_responses_logs_or_metrics() {
    let log = Log::begin();
    let mut outputs = Vec::new();
    for mode in ["required", "observe"] {
        let server = protected(mode).await;
        for token in [WRITE, READ, WRONG] {
            for credential in [
                format!("Bearer {token}"),
                format!("Bearer%20{token}"),
                basic(token),
                token.to_owned(),
            ] {
                let headers = [("authorization", &*credential), ("x-scope-orgid", "shop")];
                outputs.push(format!("{:?}", server.call(&headers, framed(false, b"x")).await));
                for path in [
                    "/api/search",
                    "/metrics",
                    "/status",
                    "/status/access",
                    "/status/config",
                    "/api/status/ingest",
                ] {
                    let response = server.get(path, &headers).await;
                    outputs.push(format!(
                        "{:?} {}",
                        response.headers().clone(),
                        response.text().await.unwrap()
                    ));
                }
            }
        }
        outputs.push(server.metrics.encode());
    }
    let log = log.text();
    // The log has eight digits of the unknown token's digest, by which it can be identified.
    assert!(
        log.contains("a request was refused") && log.contains("token_sha256=\"0e45ca5a\""),
        "{log}"
    );
    outputs.push(log);
    let encoded = [WRITE, READ, WRONG].map(|token| basic(token)[12..40].to_owned());
    for text in &outputs {
        assert!(!text.contains("planted"), "{text}");
        assert!(encoded.iter().all(|secret| !text.contains(secret)), "{text}");
    }
    // Checks that the search above would detect an encoded secret.
    assert!(
        Bytes::from(basic(WRITE))
            .windows(28)
            .any(|part| part == encoded[0].as_bytes())
    );
}

//! Tests TLS on the client ports, and the handling of plaintext there.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use commands::connect::{ConnectArgs, Encryption};
use net::certificates::report;
use prost::Message as _;
use rcgen::{CertifiedKey, generate_simple_self_signed};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use wire::tempopb;

use crate::access::{READ, READ_SHA256, basic};
use crate::strict;
use crate::test_server::{TestServer, framed, grpc_call_over, open};

/// Writes a self-signed certificate for `localhost`, and its key.
pub(crate) fn certify(folder: &Path) {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    std::fs::write(folder.join("tls.crt"), cert.pem()).unwrap();
    let key = folder.join("tls.key");
    std::fs::write(&key, signing_key.serialize_pem()).unwrap();
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
}

async fn encrypted(plaintext: &str) -> (TempDir, TestServer) {
    encrypted_with(plaintext, "").await
}

/// `more` are further sections of the settings.
async fn encrypted_with(plaintext: &str, more: &str) -> (TempDir, TestServer) {
    let folder = tempfile::tempdir().unwrap();
    certify(folder.path());
    let path = folder.path().display();
    let tls = format!("{{certificate_file: {path}/tls.crt, key_file: {path}/tls.key, plaintext: {plaintext}}}");
    (folder, open(&format!("listen: {{tls: {tls}}}\n{more}")).await)
}

fn trusting(folder: &Path) -> ConnectArgs {
    ConnectArgs {
        ca_file: Some(folder.join("tls.crt")),
        ..ConnectArgs::default()
    }
}

/// `GET /api/echo` by a client that trusts the certificate in `folder`.
async fn get_echo(server: &TestServer, folder: &Path) -> Result<u16, ()> {
    let args = trusting(folder);
    let client = args
        .client(reqwest::Client::builder().resolve("localhost", server.api))
        .unwrap();
    let url = format!("https://localhost:{}/api/echo", server.api.port());
    let response = strict::send(client.get(url)).await.map_err(drop)?;
    Ok(response.status().as_u16())
}

/// The ALPN protocol negotiated with a client that offers one protocol.
async fn negotiated_alpn(server: &TestServer, folder: &Path, offered: &str) -> Option<Vec<u8>> {
    let Encryption { config, name } = trusting(folder).encryption("localhost", offered).unwrap();
    let socket = TcpStream::connect(server.grpc).await.unwrap();
    let stream = TlsConnector::from(config).connect(name, socket).await.unwrap();
    stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec)
}

#[tokio::test]
async fn tls_is_served_and_plaintext_is_refused() {
    let (folder, server) = encrypted("refuse").await;
    assert_eq!(get_echo(&server, folder.path()).await, Ok(200));
    // gRPC clients require ALPN.
    for protocol in ["h2", "http/1.1"] {
        assert_eq!(
            negotiated_alpn(&server, folder.path(), protocol).await.as_deref(),
            Some(protocol.as_bytes())
        );
    }
    let refused = (400, "this port speaks TLS: use https".to_owned());
    assert_eq!(server.page("/api/echo").await, refused);
    let response = server.call(&[], framed(false, b"x")).await;
    assert_eq!((response.code.as_str(), response.message), ("14", refused.1));
    assert_eq!(
        server
            .post(&[("content-type", "application/json")], "{}")
            .await
            .status(),
        400
    );
    assert!(server.taken().is_empty());
}

/// Mimics Grafana's data source with an `https` URL.
#[tokio::test]
async fn streaming_over_tls_accepts_a_token_as_password() {
    let grant = format!("{{name: people, token_sha256: [{READ_SHA256}], roles: [read]}}");
    let (folder, server) = encrypted_with("allow", &format!("access: {{mode: required, grants: [{grant}]}}")).await;
    let url = format!(
        "https://localhost:{}/tempopb.StreamingQuerier/Search",
        server.api.port()
    );
    let search = framed(false, &tempopb::SearchRequest::default().encode_to_vec());
    for (credential, code) in [(basic(READ), "0"), (basic("nobody"), "16")] {
        let Encryption { config, name } = trusting(folder.path()).encryption("localhost", "h2").unwrap();
        let socket = TcpStream::connect(server.api).await.unwrap();
        let stream = TlsConnector::from(config).connect(name, socket).await.unwrap();
        let response = grpc_call_over(stream, &url, &[("authorization", &credential)], search.clone()).await;
        assert_eq!(response.code, code, "{}", response.message);
    }
}

#[tokio::test]
async fn plain_text_may_be_allowed_on_the_same_port() {
    let (folder, server) = encrypted("allow").await;
    assert!(get_echo(&server, folder.path()).await.is_ok());
    assert_eq!(server.page("/api/echo").await, (200, "echo".to_owned()));
    assert_eq!(server.call(&[], framed(false, b"x")).await.code, "0");
}

#[tokio::test]
async fn a_valid_new_certificate_is_loaded_and_a_broken_one_is_not() {
    let (folder, server) = encrypted("refuse").await;
    let tls = server.tls.as_ref().unwrap();
    let reload_status = || {
        report("listen.tls", tls.reload(), &server.metrics, &server.notices);
        let metrics = server.metrics.encode();
        let gauge = "vivace_certificates_stale{setting=\"listen.tls\"} ";
        let gauge = metrics.lines().find_map(|line| line.strip_prefix(gauge));
        (gauge.unwrap().to_owned(), server.notices.lines())
    };
    let healthy = ("0".to_owned(), String::new());
    assert!(!tls.reload().unwrap());
    certify(folder.path());
    assert!(
        get_echo(&server, folder.path()).await.is_err(),
        "the old certificate is in effect"
    );
    assert!(tls.reload().unwrap());
    assert!(get_echo(&server, folder.path()).await.is_ok());
    assert_eq!(reload_status(), healthy);
    let file = folder.path().join("tls.key");
    let key = std::fs::read(&file).unwrap();
    std::fs::write(&file, "nonsense").unwrap();
    assert!(tls.reload().is_err());
    let (gauge, notice) = reload_status();
    assert!(
        gauge == "1" && notice.starts_with("listen.tls: new certificates cannot be used"),
        "{notice}"
    );
    assert!(get_echo(&server, folder.path()).await.is_ok());
    std::fs::write(&file, key).unwrap();
    assert_eq!(reload_status(), healthy);
}

//! Client certificates: which requests they authorize, and that a connection never inherits an earlier certificate's
//! identity.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::HandshakeKind;
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::test_server::{TestServer, open};
use crate::tls::certify;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A CA that signs client certificates.
struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A certificate and its key as PEM, with a common name that the server must ignore.
    fn sign(&self, name: SanType) -> String {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "gateway.example.com");
        params.subject_alt_names = vec![name];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        format!("{}{}", certificate.pem(), key.serialize_pem())
    }
}

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

async fn start_server(folder: &Path, authority: Option<&Authority>) -> TestServer {
    certify(folder);
    let path = folder.display();
    let (mut client_ca, mut grants) = (String::new(), String::new());
    if let Some(authority) = authority {
        std::fs::write(folder.join("clients.crt"), authority.0.pem()).unwrap();
        client_ca = format!(", client_ca_file: {path}/clients.crt");
        grants = "{name: gateway, certificate: {dns: gateway.example.com}, tenants: ['*'], roles: [write, read]},
            {name: shop, certificate: {uri: 'spiffe://example.com/shop'}, tenants: [shop], roles: [write]},"
            .to_owned();
    }
    // printf %s TOKEN | sha256sum
    open(&format!(
        "{{listen: {{allowed_origins: ['*', 'https://shop.example'],
            tls: {{certificate_file: {path}/tls.crt, key_file: {path}/tls.key{client_ca}}}}},
          tenancy: {{multitenancy_enabled: true}}, access: {{grants: [{grants}
            {{name: token, token_sha256: [3eb1bd439947eb762998e566ccc2e099c791118b2f40579cc4f7da2b5061b7f9],
              tenants: [bank], roles: [write]}}]}}}}"
    ))
    .await
}

/// A client with its own connection pool, for one address.
fn client(address: SocketAddr, folder: &Path, identity: Option<&str>) -> reqwest::Client {
    let authorities = reqwest::Certificate::from_pem_bundle(&std::fs::read(folder.join("tls.crt")).unwrap()).unwrap();
    let mut client = reqwest::Client::builder()
        .resolve("localhost", address)
        .tls_certs_only(authorities);
    if let Some(identity) = identity {
        client = client.identity(reqwest::Identity::from_pem(identity.as_bytes()).unwrap());
    }
    client.build().unwrap()
}

/// Sends spans over a new connection and returns the status; `None` if the connection failed.
async fn send(server: &TestServer, folder: &Path, identity: Option<&str>, headers: &[(&str, &str)]) -> Option<u16> {
    let url = format!("https://localhost:{}/v1/traces", server.http.port());
    let mut request = client(server.http, folder, identity).post(url).body("x");
    for (name, value) in headers.iter().chain(&[("content-type", "application/x-protobuf")]) {
        request = request.header(*name, *value);
    }
    request.send().await.ok().map(|response| response.status().as_u16())
}

#[tokio::test]
async fn a_certificate_authorizes_by_its_sans_unless_a_token_is_presented() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let server = start_server(folder.path(), Some(&authority)).await;
    let gateway = authority.sign(dns("gateway.example.com"));
    let mesh = authority.sign(SanType::URI("spiffe://example.com/shop".try_into().unwrap()));
    let other = authority.sign(dns("other.example.com"));
    let untrusted = Authority::new().sign(dns("gateway.example.com"));
    let (token, wrong) = (format!("Bearer {TOKEN}"), format!("Bearer {TOKEN}x"));
    let for_shop = ("x-scope-orgid", "shop");
    for (identity, headers, expected) in [
        (Some(&gateway), vec![for_shop], Some(200)),
        (Some(&gateway), vec![], Some(400)),
        (Some(&mesh), vec![], Some(200)),
        (Some(&mesh), vec![("x-scope-orgid", "bank")], Some(403)),
        (Some(&other), vec![for_shop], Some(401)),
        (Some(&untrusted), vec![for_shop], None),
        (None, vec![for_shop], Some(401)),
        // A request's own credential takes precedence, even if it is invalid.
        (Some(&gateway), vec![("authorization", &*token)], Some(200)),
        (Some(&gateway), vec![("authorization", &*wrong), for_shop], Some(401)),
        (None, vec![("authorization", &*token)], Some(200)),
    ] {
        let sent = send(&server, folder.path(), identity.map(String::as_str), &headers).await;
        assert_eq!(sent, expected, "{headers:?}");
    }
    let tenants: Vec<_> = server.taken().into_iter().map(|(tenant, _)| tenant).collect();
    assert_eq!(tenants, ["shop", "shop", "bank", "bank"]);
}

/// Browsers attach certificates and passwords automatically, even to cross-site requests; a token must have been added
/// by the page.
#[tokio::test]
async fn foreign_origins_cannot_use_ambient_credentials() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let server = start_server(folder.path(), Some(&authority)).await;
    let gateway = authority.sign(dns("gateway.example.com"));
    // printf %s x:TOKEN | base64
    let password = (
        "authorization",
        "Basic eDowMTIzNDU2Nzg5YWJjZGVmMDEyMzQ1Njc4OWFiY2RlZg==",
    );
    let token = format!("Bearer {TOKEN}");
    let for_shop = ("x-scope-orgid", "shop");
    let (named, other) = (("origin", "https://shop.example"), ("origin", "https://evil.example"));
    for (identity, headers, expected) in [
        (Some(&*gateway), [for_shop, named], 200),
        (Some(&*gateway), [for_shop, other], 403),
        (None, [password, named], 200),
        (None, [password, other], 403),
        (None, [("authorization", &*token), other], 200),
    ] {
        let sent = send(&server, folder.path(), identity, &headers).await;
        assert_eq!(sent, Some(expected), "{headers:?}");
    }
    let client = client(server.api, folder.path(), Some(&gateway));
    let url = format!("https://localhost:{}/api/search", server.api.port());
    for (origin, expected) in [(None, 200), (Some("https://evil.example"), 403)] {
        let mut request = client.get(&url).header("x-scope-orgid", "shop");
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        assert_eq!(request.send().await.unwrap().status(), expected, "{origin:?}");
    }
}

#[tokio::test]
async fn tls_sessions_are_not_resumed_with_a_client_ca() {
    for (authority, second) in [
        (None, HandshakeKind::Resumed),
        (Some(Authority::new()), HandshakeKind::Full),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let server = start_server(folder.path(), authority.as_ref()).await;
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            let mut roots = rustls::RootCertStore::empty();
            let certificate = rustls::pki_types::CertificateDer::from_pem_file(folder.path().join("tls.crt"));
            roots.add(certificate.unwrap()).unwrap();
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let config = rustls::ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
            let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
            let connector = TlsConnector::from(Arc::new(config));
            for expected in [HandshakeKind::Full, second] {
                let socket = TcpStream::connect(server.http).await.unwrap();
                let name = ServerName::try_from("localhost").unwrap();
                let mut stream = connector.connect(name, socket).await.unwrap();
                // Session tickets arrive after the handshake.
                stream
                    .write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
                    .await
                    .unwrap();
                stream.read_to_end(&mut Vec::new()).await.unwrap();
                assert_eq!(stream.get_ref().1.handshake_kind(), Some(expected), "{version:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_is_replaced_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let server = start_server(folder.path(), None).await;
    let token = format!("Bearer {TOKEN}");
    // Clients trust both the current certificate and its replacement.
    let all = folder.path().join("all");
    std::fs::create_dir(&all).unwrap();
    let certificate = folder.path().join("tls.crt");
    let mut known = std::fs::read_to_string(&certificate).unwrap();
    for _ in 0..5 {
        certify(folder.path());
        known += &std::fs::read_to_string(&certificate).unwrap();
        std::fs::write(all.join("tls.crt"), &known).unwrap();
        let headers = [("authorization", &*token)];
        let load = futures::future::join_all((0..8).map(|_| send(&server, &all, None, &headers)));
        let replace = async { server.tls.as_ref().unwrap().reload().unwrap() };
        let (sent, is_new) = tokio::join!(load, replace);
        assert!(is_new);
        assert_eq!(sent, [Some(200); 8]);
    }
}

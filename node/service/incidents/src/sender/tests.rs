//! Tests of requests and failures, against receivers on loopback.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};

use super::*;
use crate::test_receiver::{TestReceiver, file_with};

async fn send_test(receiver: Value) -> Result<(), Failure> {
    let mut settings = NodeSettings::default();
    settings.incidents.receivers = vec![serde_json::from_value(receiver).unwrap()];
    Sender::all(&settings)[0].send_test(Some("shop"), 0).await
}

#[tokio::test]
async fn a_test_incident_ends() {
    let webhook = TestReceiver::start(&[]);
    send_test(json!({"url_file": webhook.url_file()})).await.unwrap();
    let statuses = Vec::from_iter(webhook.bodies().into_iter().map(|mut body| body["status"].take()));
    assert_eq!(statuses, ["firing", "resolved"]);

    let manager = TestReceiver::start(&[]);
    send_test(json!({"url_file": manager.url_file(), "type": "alertmanager"}))
        .await
        .unwrap();
    let [alerts] = &manager.bodies()[..] else {
        panic!("one request is expected")
    };
    assert_eq!(alerts[0]["endsAt"], "1970-01-01T00:01:00Z");
    assert_eq!(alerts[0]["labels"]["namespace"], "shop");
}

#[tokio::test]
async fn the_token_and_the_headers_are_sent() {
    let webhook = TestReceiver::start(&[]);
    let secret = file_with("secret\n");
    let receiver = json!({
        "url_file": webhook.url_file(), "bearer_file": secret.path(),
        "headers": {"X-Scope-OrgID": "ops"}, "header_files": {"X-Key": secret.path()},
    });
    send_test(receiver).await.unwrap();
    let head = webhook.last_head();
    for header in ["authorization: Bearer secret", "x-scope-orgid: ops", "x-key: secret"] {
        assert!(head.iter().any(|line| line == header), "{head:?}");
    }
}

#[tokio::test]
async fn a_private_ca_and_a_client_certificate_work_and_their_lack_has_a_code() {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let ca = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let certificate = leaf.signed_by(&key, &ca).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )
        .unwrap();
    let webhook = TestReceiver::start_with(&[], Some(tls));
    let [ca_file, certificate_file, key_file] =
        [ca.pem(), certificate.pem(), key.serialize_pem()].map(|pem| file_with(&pem));

    let mut receiver = json!({"url_file": webhook.url_file()});
    assert_eq!(send_test(receiver.clone()).await.unwrap_err().code, "unknown_ca");
    receiver["ca_file"] = json!(key_file.path());
    assert_eq!(send_test(receiver.clone()).await.unwrap_err().code, "unusable_file");
    receiver["ca_file"] = json!(ca_file.path());
    assert_eq!(send_test(receiver.clone()).await.unwrap_err().status, None);
    receiver["certificate_file"] = json!(certificate_file.path());
    receiver["key_file"] = json!(key_file.path());
    send_test(receiver).await.unwrap();
}

#[tokio::test]
async fn a_closed_port_has_its_own_code() {
    // The client's end of a connection holds its port, and does not listen.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let connection = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let url_file = file_with(&format!("http://{}/secret-path", connection.local_addr().unwrap()));
    let failure = send_test(json!({"url_file": url_file.path()})).await.unwrap_err();
    assert_eq!(failure.to_string(), "the port is closed (connection_refused)");
}

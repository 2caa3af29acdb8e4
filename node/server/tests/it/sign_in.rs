//! Tests the node's half of the web UI's sign-in, against a scripted OpenID Connect provider.

use std::time::Duration;

use serde_json::{Value, json};

use crate::issuer::{Issuer, SigningKey, key_set};
use crate::test_server::{TestServer, open};

const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A server whose keys come from a file, so that each request to the issuer belongs to a sign-in.
async fn with_sign_in(issuer: &Issuer, key: &SigningKey, more: &str) -> (TestServer, tempfile::NamedTempFile) {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&keys, key_set(&[key])).unwrap();
    let file = keys.path().display();
    let settings = format!(
        "{{access: {{grants: [{{name: people, jwt: {{issuer: sso}}, roles: [read]}}], issuers: {{
            pods: {{issuer: pods, audiences: [vivace], jwks_file: {file}}},
            sso: {{issuer: '{}', audiences: [vivace], jwks_file: {file}, sign_in: {{client_id: vivace, {more}}}}}}}}}}}",
        issuer.url
    );
    (open(&settings).await, keys)
}

fn publish_endpoints(issuer: &Issuer, authorization: &str, token: &str) {
    let document =
        json!({"issuer": issuer.url, "jwks_uri": "", "authorization_endpoint": authorization, "token_endpoint": token});
    issuer.set_response(DISCOVERY, "200 OK", document.to_string());
}

async fn redeem(server: &TestServer) -> (u16, String) {
    let code = json!({"issuer": "sso", "code": "a&b", "code_verifier": "v", "redirect_uri": "https://ui/"});
    let response = server.post_json("/api/sign-in/token", &code).await;
    (response.status().as_u16(), response.text().await.unwrap())
}

#[tokio::test]
async fn a_code_is_exchanged_for_a_token_that_the_grants_accept() {
    let (issuer, key) = (Issuer::start(None).await, SigningKey::new("one"));
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "s:t\n").unwrap();
    let more = format!("client_secret_file: {}", secret.path().display());
    let (server, _keys) = with_sign_in(&issuer, &key, &more).await;
    publish_endpoints(&issuer, "https://login.test/go?p=1", &format!("{}/token", issuer.url));

    let listed: Value = serde_json::from_str(&server.page("/api/sign-in").await.1).unwrap();
    assert_eq!(listed, json!({"issuers": [{"name": "sso", "issuer": issuer.url}]}));
    assert_eq!(server.page("/api/sign-in?issuer=pods").await.0, 404);
    let url = "https://login.test/go?p=1&response_type=code&client_id=vivace&scope=openid+profile+email";
    let answer = server.page("/api/sign-in?issuer=sso").await;
    assert_eq!(answer, (200, json!({"url": url}).to_string()));

    let token = key.sign(&issuer.claims(0));
    let tokens = json!({"id_token": token, "refresh_token": "stays here"});
    issuer.set_response("/token", "200 OK", tokens.to_string());
    assert_eq!(redeem(&server).await, (200, json!({"id_token": token}).to_string()));
    let request = issuer.last_request();
    let form = "grant_type=authorization_code&code=a%26b&code_verifier=v&redirect_uri=https%3A%2F%2Fui%2F";
    // The header has `vivace:s%3At`.
    assert!(
        request.ends_with(form) && request.contains("Basic dml2YWNlOnMlM0F0\r\n"),
        "{request}"
    );
    assert_eq!(issuer.take_requests(), [DISCOVERY, "/token"]);
    let bearer = format!("Bearer {token}");
    assert_eq!(
        server.get("/api/echo", &[("authorization", &bearer)]).await.status(),
        200
    );

    issuer.set_response("/token", "400 Bad Request", r#"{"error": "invalid_grant"}"#);
    let refusal = redeem(&server).await;
    assert!(refusal.0 == 400 && refusal.1.contains("invalid_grant"), "{refusal:?}");
    assert_eq!(server.post_json("/api/sign-in/token", &json!({})).await.status(), 400);
}

#[tokio::test]
async fn codes_go_only_to_configured_hosts_and_browsers_only_to_https() {
    let (issuer, other) = (Issuer::start(None).await, Issuer::start(None).await);
    let key = SigningKey::new("one");
    let (own, foreign) = (format!("{}/token", issuer.url), format!("{}/token", other.url));
    other.set_response("/token", "200 OK", r#"{"id_token": "t"}"#);
    issuer.set_response("/token", &format!("307 Moved\r\nlocation: {foreign}"), "");
    let (server, _keys) = with_sign_in(&issuer, &key, "").await;

    publish_endpoints(&issuer, "javascript:void(0)", &own);
    for _ in 0..3 {
        assert_eq!(server.page("/api/sign-in?issuer=sso").await.0, 503);
    }
    assert_eq!(issuer.take_requests(), [DISCOVERY], "a failure is cached");
    for token in [&foreign, &own] {
        server.clock.advance(Duration::from_secs(10));
        publish_endpoints(&issuer, "https://login.test", token);
        assert_eq!(redeem(&server).await.0, 503);
    }
    assert_eq!(issuer.take_requests(), [DISCOVERY, DISCOVERY, "/token"]);
    assert!(other.take_requests().is_empty());

    let (server, _keys) = with_sign_in(&issuer, &key, &format!("token_url: '{foreign}'")).await;
    assert_eq!(redeem(&server).await.0, 200);
}

//! Tests JWT authentication with a local issuer: which tokens are accepted, and behaviour during an issuer outage.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::Log;
use crate::issuer::{Issuer, NOW, SigningKey, key_set};
use crate::test_server::{TestServer, framed, open};

/// A server that takes tenants from the claim `teams`; `issuer` holds the issuer's settings.
async fn for_teams(issuer: &str, data_dir: &Path) -> TestServer {
    open(&format!(
        "{{node: {{data_dir: {}}}, tenancy: {{multitenancy_enabled: true}}, access: {{
            issuers: {{sso: {{audiences: [vivace], {issuer}}}}},
            grants: [{{name: teams, jwt: {{issuer: sso}}, tenants_from: claim.teams, roles: [write]}}]}}}}",
        data_dir.display()
    ))
    .await
}

/// Sends spans with a token and returns the HTTP status.
async fn send(server: &TestServer, token: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", &*bearer), ("content-type", "application/x-protobuf")];
    server.post(&headers, "x").await.status().as_u16()
}

#[tokio::test]
async fn an_issuer_outage_loses_no_spans() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let [one, two] = ["one", "two"].map(SigningKey::new);
    issuer.publish(&[&one]);
    let settings = format!("issuer: '{}'", issuer.url);
    let server = for_teams(&settings, folder.path()).await;
    let known = one.sign(&issuer.claims(0));
    assert_eq!(send(&server, &known).await, 200);
    assert_eq!(server.taken()[0].0, "shop");
    assert_eq!(issuer.take_requests(), ["/.well-known/openid-configuration", "/keys"]);

    // The key rotates during the outage: tokens of the old key still work, and the others get a retryable error.
    issuer.start_outage();
    server.clock.advance(Duration::from_secs(100));
    let new = two.sign(&issuer.claims(100));
    assert_eq!(send(&server, &new).await, 503);
    assert_eq!(issuer.take_requests().len(), 1);
    assert_eq!(send(&server, &known).await, 200);
    let bearer = format!("Bearer {new}");
    let response = server.call(&[("authorization", &bearer)], framed(false, b"x")).await;
    let retry_message = "credentials cannot be checked at the moment: try again";
    assert_eq!(
        (response.code.as_str(), response.message.as_str()),
        ("14", retry_message)
    );
    assert!(
        server
            .notices
            .lines()
            .contains("no keys of issuer sso: its answer was 503"),
        "{}",
        server.notices.lines()
    );

    // The keys are fetched again after 30 seconds at the earliest.
    issuer.publish(&[&two]);
    assert_eq!(send(&server, &new).await, 503);
    assert!(issuer.take_requests().is_empty());
    server.clock.advance(Duration::from_secs(30));
    assert_eq!(send(&server, &new).await, 200);
    assert_eq!(issuer.take_requests().len(), 2);
    assert_eq!(send(&server, &known).await, 401, "its key is no longer published");

    // A restarted node finds the keys in its data directory and does not need the issuer.
    issuer.start_outage();
    let server = for_teams(&settings, folder.path()).await;
    server.clock.advance(Duration::from_secs(200));
    assert_eq!(send(&server, &new).await, 200);
    server.clock.advance(Duration::from_hours(24));
    assert_eq!(
        send(&server, &two.sign(&issuer.claims(86_600))).await,
        503,
        "the keys are too old"
    );
}

#[tokio::test]
async fn the_log_names_the_subject_and_tenant() {
    let log = Log::begin();
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let key = SigningKey::new("one");
    issuer.publish(&[&key]);
    let server = for_teams(&format!("issuer: '{}'", issuer.url), folder.path()).await;
    let bearer = format!("Bearer {}", key.sign(&issuer.claims(0)));
    let headers = [
        ("authorization", &*bearer),
        ("content-type", "application/x-protobuf"),
        ("x-scope-orgid", "bank"),
    ];
    assert_eq!(server.post(&headers[..2], "x").await.status(), 200);
    assert_eq!(server.post(&headers, "x").await.status(), 403);
    let log = log.text();
    for (what, tenant) in [
        ("a grant is used for the first time", "shop"),
        ("a request was refused", "bank"),
    ] {
        let line = log.lines().find(|line| line.contains(what)).unwrap();
        assert!(line.contains("subject=\"ann\""), "{line}");
        assert!(line.contains(&format!("tenant=\"{tenant}\"")), "{line}");
    }
}

#[tokio::test]
async fn an_unknown_key_causes_a_fetch_only_for_a_recent_token() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let [one, other] = ["one", "made-up"].map(SigningKey::new);
    issuer.publish(&[&one]);
    let server = for_teams(&format!("issuer: '{}'", issuer.url), folder.path()).await;
    assert_eq!(send(&server, &one.sign(&issuer.claims(0))).await, 200);
    issuer.take_requests();
    server.clock.advance(Duration::from_secs(100));
    for _ in 0..5 {
        assert_eq!(
            send(&server, &other.sign(&issuer.claims(-100))).await,
            401,
            "older than the keys"
        );
    }
    assert!(issuer.take_requests().is_empty());
    assert_eq!(
        send(&server, &other.sign(&issuer.claims(100))).await,
        401,
        "the issuer does not publish the key"
    );
    assert_eq!(issuer.take_requests().len(), 2);
}

#[tokio::test]
async fn only_configured_hosts_are_contacted() {
    let (issuer, other) = (Issuer::start(None).await, Issuer::start(None).await);
    let key = SigningKey::new("one");
    other.set_response("/keys", "200 OK", key_set(&[&key]));
    let other_host = format!("{}/keys", other.url);
    issuer.set_response("/moved", &format!("302 Found\r\nlocation: {other_host}"), "");
    let document = json!({"issuer": issuer.url, "jwks_uri": other_host});
    issuer.set_response("/.well-known/openid-configuration", "200 OK", document.to_string());
    let url = &issuer.url;
    for (settings, why) in [
        (
            format!("issuer: '{url}', jwks_url: '{url}/moved'"),
            "redirects are not followed",
        ),
        (format!("issuer: '{url}'"), "its keys are on another host: set jwks_url"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let server = for_teams(&settings, folder.path()).await;
        assert_eq!(send(&server, &key.sign(&issuer.claims(0))).await, 503);
        assert!(server.notices.lines().contains(why), "{}", server.notices.lines());
    }
    assert!(other.take_requests().is_empty());
    // The other host is contacted once `jwks_url` names it.
    let folder = tempfile::tempdir().unwrap();
    let server = for_teams(&format!("issuer: '{url}', jwks_url: '{other_host}'"), folder.path()).await;
    assert_eq!(send(&server, &key.sign(&issuer.claims(0))).await, 200);
}

#[tokio::test]
async fn an_issuer_may_have_a_private_ca() {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key);
    let issuer = Issuer::start(Some(Arc::new(config.unwrap()))).await;
    let (key, folder) = (SigningKey::new("one"), tempfile::tempdir().unwrap());
    issuer.publish(&[&key]);
    let ca_file = folder.path().join("ca.crt");
    std::fs::write(&ca_file, cert.pem()).unwrap();
    let (url, ca_file) = (&issuer.url, ca_file.display());
    for (settings, expected) in [
        (format!("issuer: '{url}'"), 503),
        (format!("issuer: '{url}', ca_file: {ca_file}"), 200),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let server = for_teams(&settings, folder.path()).await;
        assert_eq!(
            send(&server, &key.sign(&issuer.claims(0))).await,
            expected,
            "{settings}"
        );
    }
}

/// Kubernetes ServiceAccount tokens, whose keys the operator writes to a file.
#[tokio::test]
async fn pods_authenticate_with_service_account_tokens() {
    let (folder, [key, new]) = (tempfile::tempdir().unwrap(), ["one", "two"].map(SigningKey::new));
    let keys = folder.path().join("keys.json");
    std::fs::write(&keys, key_set(&[&key])).unwrap();
    let audience = "tracing.vivace.dev/tracing/main";
    let server = open(&format!(
        "{{tenancy: {{multitenancy_enabled: true}}, access: {{
            issuers: {{kubernetes: {{issuer: 'https://kubernetes.default.svc', audiences: ['{audience}'], jwks_file: {}}}}},
            grants: [
              {{name: shop, jwt: {{issuer: kubernetes, subject: 'system:serviceaccount:shop:*'}}, tenants: [shop], roles: [write]}},
              {{name: both, jwt: {{issuer: kubernetes, subject: 'system:serviceaccount:shop:gateway'}}, tenants: [bank],
                roles: [write, read]}}]}}}}",
        keys.display()
    ))
    .await;
    let token = |changes: Value| {
        let mut claims = json!({
            "iss": "https://kubernetes.default.svc", "aud": [audience], "sub": "system:serviceaccount:shop:app",
            "iat": NOW, "nbf": NOW, "exp": NOW + 3_607,
        });
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        claims
    };
    let gateway = json!({"sub": "system:serviceaccount:shop:gateway"});
    for (claims, tenant, expected) in [
        (json!({}), "", 200),
        (json!({}), "shop", 200),
        (json!({}), "bank", 403),
        // A token that matches two grants may name the tenant of either; the first grant's tenant is the default.
        (gateway.clone(), "shop", 200),
        (gateway.clone(), "bank", 200),
        (gateway.clone(), "", 200),
        (gateway, "other", 403),
        (json!({"sub": "system:serviceaccount:bank:app"}), "", 401),
        // The default token that every pod has.
        (json!({"aud": ["https://kubernetes.default.svc"]}), "", 401),
        (json!({"iss": "https://another"}), "", 401),
        (json!({"exp": NOW - 61}), "", 401),
        (json!({"nbf": NOW + 300}), "", 503),
    ] {
        let bearer = format!("Bearer {}", key.sign(&token(claims.clone())));
        let mut headers = vec![("authorization", &*bearer), ("content-type", "application/x-protobuf")];
        headers.extend((!tenant.is_empty()).then_some(("x-scope-orgid", tenant)));
        for _ in 0..2 {
            let response = server.post(&headers, "x").await;
            assert_eq!(response.status(), expected, "{claims} {tenant}");
            assert_eq!(response.headers().contains_key("retry-after"), expected == 503);
        }
    }
    let tenants: Vec<_> = server.taken().into_iter().map(|(tenant, _)| tenant).collect();
    assert_eq!(
        tenants,
        [
            "shop", "shop", "shop", "shop", "shop", "shop", "bank", "bank", "shop", "shop"
        ]
    );

    // A token whose key is not in the file gets a retryable error for a token's maximum lifetime, because the operator
    // may be down.
    let new = new.sign(&token(json!({})));
    for (seconds, expected) in [(0, 503), (3_600, 503), (86_400, 401)] {
        server.clock.advance(Duration::from_secs(seconds));
        assert_eq!(send(&server, &new).await, expected, "{seconds}");
    }
}

#[tokio::test]
async fn grafana_forwards_its_users_identity() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let key = SigningKey::new("one");
    issuer.publish(&[&key]);
    let server = open(&format!(
        "{{node: {{data_dir: {}}}, access: {{
            issuers: {{sso: {{audiences: [vivace], issuer: '{}', token_header: X-ID-Token}}}},
            grants: [{{name: people, jwt: {{issuer: sso, claims: {{teams: shop}}}}, roles: [read]}}]}}}}",
        folder.path().display(),
        issuer.url
    ))
    .await;
    let token = key.sign(&issuer.claims(0));
    let opaque = ("authorization", "Bearer ya29.an-opaque-access-token-of-somebody-else");
    for (headers, expected) in [
        (vec![opaque, ("x-id-token", &*token)], 200),
        (vec![opaque], 401),
        (vec![("x-id-token", "")], 401),
    ] {
        assert_eq!(
            server.get("/api/echo", &headers).await.status(),
            expected,
            "{headers:?}"
        );
    }
}

#[tokio::test]
async fn a_grant_by_email_needs_a_verified_address_or_a_trusted_issuer() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let key = SigningKey::new("one");
    issuer.publish(&[&key]);
    let grants = [
        "{name: a, jwt: {issuer: sso, claims: {email: shop}}, tenants: [shop], roles: [write]}",
        "{name: a, jwt: {issuer: sso}, tenants_from: claim.email, roles: [write]}",
        "{name: a, jwt: {issuer: sso}, tenants: [shop], roles: [write], resource: {owner: '{claim.email}'}}",
        // The token has another grant, so it is authenticated and only lacks the role.
        "{name: a, jwt: {issuer: sso, claims: {email: shop}}, tenants: [shop], roles: [write]},
         {name: b, jwt: {issuer: sso}, tenants: [shop], roles: [read]}",
    ];
    for grants in grants {
        for is_trusted in [false, true] {
            let server = open(&format!(
                "{{node: {{data_dir: {}}}, tenancy: {{multitenancy_enabled: true}}, access: {{grants: [{grants}],
                    issuers: {{sso: {{audiences: [vivace], issuer: '{}', trust_emails: {is_trusted}}}}}}}}}",
                folder.path().display(),
                issuer.url
            ))
            .await;
            for (verified, is_accepted) in [
                (None, is_trusted),
                (Some(json!(true)), true),
                (Some(json!("true")), true),
                (Some(json!(false)), false),
                (Some(json!("false")), false),
                (Some(json!(null)), false),
                (Some(json!(1)), false),
            ] {
                let case = format!("{grants}, trusted: {is_trusted}, verified: {verified:?}");
                let mut claims = issuer.claims(0);
                claims["email"] = json!("shop");
                if let Some(verified) = &verified {
                    claims["email_verified"] = verified.clone();
                }
                let bearer = format!("Bearer {}", key.sign(&claims));
                let headers = [("authorization", &*bearer), ("content-type", "application/json")];
                let response = server.post(&headers, "{}").await;
                assert_eq!(response.status() == 200, is_accepted, "{case}");
                let names_setting = response.text().await.unwrap().contains("trust_emails");
                assert_eq!(names_setting, !is_accepted && verified.is_none(), "{case}");
            }
        }
    }
}

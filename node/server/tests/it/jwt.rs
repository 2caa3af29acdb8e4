//! JWTs at the ports of a node, with an issuer on this machine: which tokens are accepted, and behaviour during an
//! issuer outage.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::Log;
use crate::issuer::{Issuer, NOW, SigningKey, key_set};
use crate::test_server::{TestServer, framed, open};

/// A server for members of teams, whose keys are where `issuer` says.
async fn for_teams(issuer: &str, data_dir: &Path) -> TestServer {
    open(&format!(
        "{{node: {{data_dir: {}}}, tenancy: {{multitenancy_enabled: true}}, access: {{
            issuers: {{sso: {{audiences: [vivace], {issuer}}}}},
            grants: [{{name: teams, jwt: {{issuer: sso}}, tenants_from: claim.teams, roles: [write]}}]}}}}",
        data_dir.display()
    ))
    .await
}

/// The status of spans that are sent with a token.
async fn send(server: &TestServer, token: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", &*bearer), ("content-type", "application/x-protobuf")];
    server.post(&headers, "x").await.status().as_u16()
}

#[tokio::test]
async fn an_issuer_that_is_away_costs_no_span() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let [one, two] = ["one", "two"].map(SigningKey::new);
    issuer.publish(&[&one]);
    let settings = format!("issuer: '{}'", issuer.url);
    let server = for_teams(&settings, folder.path()).await;
    let known = one.sign(&issuer.claims(0));
    assert_eq!(send(&server, &known).await, 200);
    assert_eq!(server.taken()[0].0, "shop");
    assert_eq!(issuer.asked(), ["/.well-known/openid-configuration", "/keys"]);

    // A new key while the issuer is away: tokens of the old key still work; the others get a retryable error.
    issuer.go_away();
    server.clock.advance(Duration::from_secs(100));
    let new = two.sign(&issuer.claims(100));
    assert_eq!(send(&server, &new).await, 503);
    assert_eq!(issuer.asked().len(), 1);
    assert_eq!(send(&server, &known).await, 200);
    let bearer = format!("Bearer {new}");
    let answer = server.call(&[("authorization", &bearer)], framed(false, b"x")).await;
    let later = "credentials cannot be checked at the moment: try again";
    assert_eq!((answer.code.as_str(), answer.message.as_str()), ("14", later));
    assert!(
        server
            .notices
            .lines()
            .contains("no keys of issuer sso: its answer was 503"),
        "{}",
        server.notices.lines()
    );

    // The issuer is asked again after half a minute at the earliest.
    issuer.publish(&[&two]);
    assert_eq!(send(&server, &new).await, 503);
    assert!(issuer.asked().is_empty());
    server.clock.advance(Duration::from_secs(30));
    assert_eq!(send(&server, &new).await, 200);
    assert_eq!(issuer.asked().len(), 2);
    assert_eq!(send(&server, &known).await, 401, "its key is no longer published");

    // Another process with this data directory needs nobody.
    issuer.go_away();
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
async fn the_log_says_who_it_is() {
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
async fn made_up_keys_do_not_make_us_ask() {
    let (issuer, folder) = (Issuer::start(None).await, tempfile::tempdir().unwrap());
    let [one, other] = ["one", "made-up"].map(SigningKey::new);
    issuer.publish(&[&one]);
    let server = for_teams(&format!("issuer: '{}'", issuer.url), folder.path()).await;
    assert_eq!(send(&server, &one.sign(&issuer.claims(0))).await, 200);
    issuer.asked();
    server.clock.advance(Duration::from_secs(100));
    for _ in 0..5 {
        assert_eq!(
            send(&server, &other.sign(&issuer.claims(-100))).await,
            401,
            "older than the keys"
        );
    }
    assert!(issuer.asked().is_empty());
    assert_eq!(
        send(&server, &other.sign(&issuer.claims(100))).await,
        401,
        "the issuer does not know it"
    );
    assert_eq!(issuer.asked().len(), 2);
}

#[tokio::test]
async fn nobody_is_asked_whom_the_settings_do_not_name() {
    let (issuer, other) = (Issuer::start(None).await, Issuer::start(None).await);
    let key = SigningKey::new("one");
    other.answer("/keys", "200 OK", key_set(&[&key]));
    let away = format!("{}/keys", other.url);
    issuer.answer("/moved", &format!("302 Found\r\nlocation: {away}"), "");
    let document = json!({"issuer": issuer.url, "jwks_uri": away});
    issuer.answer("/.well-known/openid-configuration", "200 OK", document.to_string());
    let url = &issuer.url;
    for (settings, why) in [
        (
            format!("issuer: '{url}', jwks_url: '{url}/moved'"),
            "redirects are not followed",
        ),
        (
            format!("issuer: '{url}'"),
            "its keys are on another host: write jwks_url",
        ),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let server = for_teams(&settings, folder.path()).await;
        assert_eq!(send(&server, &key.sign(&issuer.claims(0))).await, 503);
        assert!(server.notices.lines().contains(why), "{}", server.notices.lines());
    }
    assert!(other.asked().is_empty());
    // Written there, it may be asked.
    let folder = tempfile::tempdir().unwrap();
    let server = for_teams(&format!("issuer: '{url}', jwks_url: '{away}'"), folder.path()).await;
    assert_eq!(send(&server, &key.sign(&issuer.claims(0))).await, 200);
}

#[tokio::test]
async fn an_issuer_may_have_a_certificate_of_its_own() {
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

/// ServiceAccounts of Kubernetes, whose keys the operator puts into a file.
#[tokio::test]
async fn pods_show_the_token_of_their_service_account() {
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
        // A token that fits two grants may name the tenant of either; the first one's is that of requests that name
        // none.
        (gateway.clone(), "shop", 200),
        (gateway.clone(), "bank", 200),
        (gateway.clone(), "", 200),
        (gateway, "other", 403),
        (json!({"sub": "system:serviceaccount:bank:app"}), "", 401),
        // The token that every pod has.
        (json!({"aud": ["https://kubernetes.default.svc"]}), "", 401),
        (json!({"iss": "https://another"}), "", 401),
        (json!({"exp": NOW - 61}), "", 401),
        (json!({"nbf": NOW + 300}), "", 503),
    ] {
        let bearer = format!("Bearer {}", key.sign(&token(claims.clone())));
        let mut headers = vec![("authorization", &*bearer), ("content-type", "application/x-protobuf")];
        headers.extend((!tenant.is_empty()).then_some(("x-scope-orgid", tenant)));
        for _ in 0..2 {
            let answer = server.post(&headers, "x").await;
            assert_eq!(answer.status(), expected, "{claims} {tenant}");
            assert_eq!(answer.headers().contains_key("retry-after"), expected == 503);
        }
    }
    let tenants: Vec<_> = server.taken().into_iter().map(|(tenant, _)| tenant).collect();
    assert_eq!(
        tenants,
        [
            "shop", "shop", "shop", "shop", "shop", "shop", "bank", "bank", "shop", "shop"
        ]
    );

    // A token with a key that is not in the file is not refused while it may live: the operator may be away.
    let new = new.sign(&token(json!({})));
    for (seconds, expected) in [(0, 503), (3_600, 503), (86_400, 401)] {
        server.clock.advance(Duration::from_secs(seconds));
        assert_eq!(send(&server, &new).await, expected, "{seconds}");
    }
}

#[tokio::test]
async fn grafana_passes_the_identity_of_its_user_on() {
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

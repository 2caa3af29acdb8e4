//! The Secret that gives an SDK its address, its token and the CA, whoever has supplied the token.

use k8s_openapi::ByteString;
use serde_json::{Value, json};
use vivace_operator::token::Token;

use crate::kubernetes::Kubernetes;
use crate::objects::current_environment;
use crate::senders::value;
use crate::stack::{add_tenant, edit, install, tenant_path};

async fn with_tenant(client_tls: Value) -> Kubernetes {
    let grants = json!([{"name": "gateway", "tenants": ["*"], "roles": ["Write"]}]);
    let auth = json!({"mode": "Header", "access": {"mode": "Required", "grants": grants}});
    let kubernetes = Kubernetes::with(current_environment()).await;
    let kubernetes = install(kubernetes, json!({"auth": auth, "clientTls": client_tls})).await;
    add_tenant(&kubernetes, "shop", json!({}));
    kubernetes
}

fn path(secret: &str) -> String {
    format!("v1/a/secrets/{secret}")
}

/// Writes a new token into a Secret of the user's, and returns it.
fn supply(kubernetes: &Kubernetes, secret: &str) -> String {
    let token = Token::random().as_str().to_owned();
    kubernetes.put(
        &path(secret),
        json!({"data": {"token": ByteString(token.clone().into_bytes())}}),
    );
    token
}

#[tokio::test]
async fn a_token_of_the_users_gets_settings_with_tls_and_its_secret_is_not_written() {
    for secret in ["trt-shop-write", "trc-main-gateway"] {
        let kubernetes = with_tenant(json!({})).await;
        // The second token is a rotation.
        for _ in 0..2 {
            let token = supply(&kubernetes, secret);
            let supplied = kubernetes.get(&path(secret));
            kubernetes.runs("a", "main", 4).await;
            assert_eq!(kubernetes.get(&path(secret)), supplied);
            let settings = kubernetes.get(&path(&format!("{secret}-sdk"))).unwrap();
            let variable = |name: &str| value(&settings, &format!("OTEL_EXPORTER_OTLP_{name}"));
            assert_eq!(variable("HEADERS"), format!("Authorization=Bearer%20{token}"));
            assert_eq!(variable("ENDPOINT"), "https://main-ingest.a.svc:4318");
            assert_eq!(variable("CERTIFICATE"), "/var/run/vivace/ca.crt");
            assert!(value(&settings, "ca.crt").contains("BEGIN CERTIFICATE"));
        }
        let writes = kubernetes.writes();
        kubernetes.runs("a", "main", 1).await;
        assert_eq!(kubernetes.writes(), writes);
    }
}

#[tokio::test]
async fn without_tls_the_settings_name_no_ca() {
    let kubernetes = with_tenant(json!({"mode": "Disabled"})).await;
    supply(&kubernetes, "trt-shop-write");
    kubernetes.runs("a", "main", 4).await;
    let settings = kubernetes.get(&path("trt-shop-write-sdk")).unwrap();
    assert_eq!(
        value(&settings, "OTEL_EXPORTER_OTLP_ENDPOINT"),
        "http://main-ingest.a.svc:4318"
    );
    assert!(settings["data"]["OTEL_EXPORTER_OTLP_CERTIFICATE"].is_null());
}

#[tokio::test]
async fn a_foreign_secret_under_that_name_is_left_alone_and_reported() {
    let kubernetes = with_tenant(json!({})).await;
    for secret in ["trt-shop-write", "trt-shop-read", "trt-shop-write-sdk"] {
        supply(&kubernetes, secret);
    }
    let foreign = kubernetes.get(&path("trt-shop-write-sdk"));
    kubernetes.runs("a", "main", 8).await;
    assert_eq!(kubernetes.get(&path("trt-shop-write-sdk")), foreign);
    let conditions = kubernetes.get(&tenant_path("shop")).unwrap()["status"]["conditions"].to_string();
    assert!(
        conditions.contains("Secret trt-shop-write-sdk exists already"),
        "{conditions}"
    );
}

#[tokio::test]
async fn a_read_token_gets_no_settings_even_in_the_write_secret() {
    let kubernetes = with_tenant(json!({})).await;
    supply(&kubernetes, "trt-shop-read");
    kubernetes.runs("a", "main", 4).await;
    let data = kubernetes.get(&path("trt-shop-read")).unwrap()["data"].take();
    kubernetes.put(&path("trt-shop-write"), json!({ "data": data }));
    kubernetes.runs("a", "main", 4).await;
    for secret in ["trt-shop-read-sdk", "trt-shop-write-sdk"] {
        assert_eq!(kubernetes.get(&path(secret)), None, "{secret}");
    }
}

/// A pod cannot start without a Secret that it names.
#[tokio::test]
async fn the_settings_outlast_an_invalid_tenant_and_an_open_cluster() {
    let kubernetes = with_tenant(json!({})).await;
    supply(&kubernetes, "trt-shop-write");
    kubernetes.runs("a", "main", 4).await;
    kubernetes.put(&tenant_path("shop"), json!({"spec": {"tenantId": "single-tenant"}}));
    edit(&kubernetes, json!({"auth": {"access": {"mode": "Open", "grants": []}}})).await;
    assert!(kubernetes.get(&path("trt-shop-write-sdk")).is_some());
}

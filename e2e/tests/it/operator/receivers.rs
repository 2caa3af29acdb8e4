//! Tests of a tenant's own remote-write receivers: nodes call only those that the cluster allows, and follow no
//! redirects.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use vivace_e2e::kube::condition;

use super::{CLUSTERS, Harness, LONG_TIMEOUT};

/// An allowed and a forbidden host for a tenant's remote write; both are this machine.
const ALLOWED: &str = "127.0.0.2";
const FORBIDDEN: &str = "127.0.0.1";
const TOKEN: &str = "shown-to-the-receiver";

/// `tenant` is the API path of a TracingTenant of the cluster "main"; `send` writes more spans for it.
pub(super) async fn only_allowed_receivers_are_called(harness: &Harness, tenant: &str, send: impl AsyncFn()) {
    let pod = harness.pod("main-node-0").await["metadata"]["uid"].clone();
    let listener = TcpListener::bind((FORBIDDEN, 0)).await.unwrap();
    let forbidden = format!("http://{}/api/v1/write", listener.local_addr().unwrap());
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    tokio::spawn(async move {
        while listener.accept().await.is_ok() {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    });
    let wait_for_condition = async |reason: &str, part: &str| {
        let mut actual = Default::default();
        let what = format!("{reason} with {part}");
        let waited = harness.kube.until(LONG_TIMEOUT, &what, async || {
            send().await;
            actual = condition(
                &harness.kube.get(tenant).await?.unwrap_or_default(),
                "SpanMetricsWritten",
            );
            Ok(actual.1 == reason && actual.2.contains(part))
        });
        waited.await.unwrap_or_else(|error| panic!("{error:#}: {actual:?}"));
    };
    let receivers = async |receivers: Value| {
        let patch = json!({"spec": {"spanMetrics": {"remoteWrite": receivers}}});
        harness.kube.merge(tenant, patch).await.unwrap();
    };

    // No target is allowed yet.
    receivers(json!([{"name": "own", "url": forbidden}])).await;
    wait_for_condition("TargetNotAllowed", FORBIDDEN).await;

    // One allowed receiver accepts the samples; another redirects to the forbidden address.
    let token = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "receiver"}, "stringData": {"token": TOKEN},
    });
    harness.kube.apply(&token).await.unwrap();
    let accepted = Arc::new(AtomicUsize::new(0));
    let allowed = receiver(forbidden, Arc::clone(&accepted)).await;
    let targets = json!({"spec": {"spanMetrics": {"interval": "1s", "tenantTargets": [ALLOWED]}}});
    harness.kube.merge(&format!("{CLUSTERS}/main"), targets).await.unwrap();
    let secret_ref = json!({"name": "receiver", "key": "token"});
    receivers(json!([
        {"name": "takes", "url": format!("{allowed}/takes"), "bearerTokenSecretRef": secret_ref},
        {"name": "redirects", "url": format!("{allowed}/redirects")},
    ]))
    .await;
    wait_for_condition("NotTaken", "307 Temporary Redirect").await;
    let arrived = harness.kube.until(LONG_TIMEOUT, "metrics with the token", async || {
        send().await;
        Ok(accepted.load(Ordering::Relaxed) > 0)
    });
    arrived.await.unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 0, "a node called the forbidden address");
    // The first receiver Secret reached the running node without a restart.
    assert_eq!(harness.pod("main-node-0").await["metadata"]["uid"], pod);
}

/// Starts a receiver: `/takes` counts requests with the token, and `/redirects` redirects to `elsewhere`.
async fn receiver(elsewhere: String, accepted: Arc<AtomicUsize>) -> String {
    let accept = move |headers: HeaderMap| {
        let authorization = headers.get(header::AUTHORIZATION);
        let is_known = authorization.is_some_and(|authorization| authorization == &format!("Bearer {TOKEN}"));
        accepted.fetch_add(usize::from(is_known), Ordering::Relaxed);
        async move {
            match is_known {
                true => StatusCode::NO_CONTENT,
                false => StatusCode::UNAUTHORIZED,
            }
        }
    };
    let redirect = move || {
        let location = (header::LOCATION, elsewhere.clone());
        async move { (StatusCode::TEMPORARY_REDIRECT, [location]) }
    };
    let routes = Router::new()
        .route("/takes", post(accept))
        .route("/redirects", post(redirect));
    let listener = TcpListener::bind((ALLOWED, 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    url
}

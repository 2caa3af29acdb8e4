//! A tenant's own receivers of metrics: nodes call those that the cluster allows, and follow no redirects from them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::post;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use vivace_e2e::kube::condition;

use super::{CLUSTERS, LONG, Stage};

/// An allowed and a forbidden host for a tenant's remote write; both are this machine.
const ALLOWED: &str = "127.0.0.2";
const FORBIDDEN: &str = "127.0.0.1";
const TOKEN: &str = "shown-to-the-receiver";

/// `tenant` is the path of a TracingTenant of the cluster "main", whose spans go on coming by `send`.
pub(super) async fn of_a_tenant_are_called_where_the_cluster_allows_it(
    stage: &Stage,
    tenant: &str,
    send: impl AsyncFn(),
) {
    let pod = stage.pod("main-node-0").await["metadata"]["uid"].clone();
    let listener = TcpListener::bind((FORBIDDEN, 0)).await.unwrap();
    let forbidden = format!("http://{}/api/v1/write", listener.local_addr().unwrap());
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    tokio::spawn(async move {
        while listener.accept().await.is_ok() {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    });
    let says = async |reason: &str, part: &str| {
        let mut said = Default::default();
        let what = format!("{reason} with {part}");
        let waited = stage.kube.until(LONG, &what, async || {
            send().await;
            said = condition(&stage.kube.get(tenant).await?.unwrap_or_default(), "SpanMetricsWritten");
            Ok(said.1 == reason && said.2.contains(part))
        });
        waited.await.unwrap_or_else(|error| panic!("{error:#}: {said:?}"));
    };
    let receivers = async |receivers: Value| {
        let patch = json!({"spec": {"spanMetrics": {"remoteWrite": receivers}}});
        stage.kube.merge(tenant, patch).await.unwrap();
    };

    // No target is allowed yet.
    receivers(json!([{"name": "own", "url": forbidden}])).await;
    says("TargetNotAllowed", FORBIDDEN).await;

    // One allowed receiver accepts the samples; another redirects to the forbidden address.
    let token = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "receiver"}, "stringData": {"token": TOKEN},
    });
    stage.kube.apply(&token).await.unwrap();
    let taken = Arc::new(AtomicUsize::new(0));
    let allowed = receiver(forbidden, Arc::clone(&taken)).await;
    let targets = json!({"spec": {"spanMetrics": {"interval": "1s", "tenantTargets": [ALLOWED]}}});
    stage.kube.merge(&format!("{CLUSTERS}/main"), targets).await.unwrap();
    let shown = json!({"name": "receiver", "key": "token"});
    receivers(json!([
        {"name": "takes", "url": format!("{allowed}/takes"), "bearerTokenSecretRef": shown},
        {"name": "redirects", "url": format!("{allowed}/redirects")},
    ]))
    .await;
    says("NotTaken", "307 Temporary Redirect").await;
    let came = stage.kube.until(LONG, "metrics with the token", async || {
        send().await;
        Ok(taken.load(Ordering::Relaxed) > 0)
    });
    came.await.unwrap();
    assert_eq!(calls.load(Ordering::Relaxed), 0, "a node called where it must not");
    // The first Secret of any receiver came to a node that runs.
    assert_eq!(stage.pod("main-node-0").await["metadata"]["uid"], pod);
}

/// Counts requests with the token; sends others to `elsewhere`.
async fn receiver(elsewhere: String, taken: Arc<AtomicUsize>) -> String {
    let take = move |headers: HeaderMap| {
        let shown = headers.get(header::AUTHORIZATION);
        let is_known = shown.is_some_and(|shown| shown == &format!("Bearer {TOKEN}"));
        taken.fetch_add(usize::from(is_known), Ordering::Relaxed);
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
        .route("/takes", post(take))
        .route("/redirects", post(redirect));
    let listener = TcpListener::bind((ALLOWED, 0)).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    url
}

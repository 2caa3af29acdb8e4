//! Tests that the Kubernetes API client does not retry a refused request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, EvictParams};
use vivace_operator::api::client;

#[tokio::test]
async fn a_refused_eviction_is_not_retried() {
    let requests = Arc::new(AtomicU32::new(0));
    let counted = requests.clone();
    let server = Router::new().fallback(async move || {
        counted.fetch_add(1, Ordering::Relaxed);
        let status = r#"{"kind": "Status", "status": "Failure", "reason": "TooManyRequests", "message": "a budget", "code": 429}"#;
        (StatusCode::TOO_MANY_REQUESTS, status)
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, server).into_future());

    let pods = Api::<Pod>::namespaced(client(kube::Config::new(url.parse().unwrap())).unwrap(), "default");
    let refused = pods.evict("main-node-0", &EvictParams::default()).await.unwrap_err();
    assert!(
        matches!(&refused, kube::Error::Api(status) if status.code == 429),
        "{refused}"
    );
    assert_eq!(requests.load(Ordering::Relaxed), 1);
}

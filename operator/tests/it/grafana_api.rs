//! Provisioning through Grafana's HTTP API: which data sources a cluster may overwrite and delete.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::{Json, Router};
use crds::cluster::status::DatasourceStatus;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use vivace_operator::apply::grafana_api;
use vivace_operator::objects::build;

use crate::kubernetes::Kubernetes;
use crate::objects::{input, validated};

/// Data sources by uid.
type Sources = Arc<Mutex<BTreeMap<String, Value>>>;

async fn respond(State(sources): State<Sources>, method: Method, uri: Uri, body: String) -> (StatusCode, Json<Value>) {
    let mut sources = sources.lock().unwrap();
    let found = match (method, uri.path().strip_prefix("/api/datasources/uid/")) {
        (Method::GET, None) => Some(sources.values().cloned().collect::<Value>()),
        (Method::GET, Some(uid)) => sources.get(uid).cloned(),
        (Method::DELETE, Some(uid)) => sources.remove(uid),
        _ => {
            let source: Value = serde_json::from_str(&body).unwrap();
            sources.insert(source["uid"].as_str().unwrap().to_owned(), source.clone());
            Some(source)
        }
    };
    let status = found.as_ref().map_or(StatusCode::NOT_FOUND, |_| StatusCode::OK);
    (status, Json(found.unwrap_or_default()))
}

/// A fake Grafana, and the API server that has its token.
struct Grafana {
    url: String,
    sources: Sources,
    kubernetes: Kubernetes,
}

impl Grafana {
    /// Starts with one data source, whose uid is `traces`.
    async fn with(json_data: Value) -> Self {
        let source = json!({"uid": "traces", "url": "http://before:3200", "jsonData": json_data});
        let sources = Arc::new(Mutex::new(BTreeMap::from([("traces".to_owned(), source)])));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = Router::new().fallback(respond).with_state(sources.clone());
        tokio::spawn(axum::serve(listener, server).into_future());
        let kubernetes = Kubernetes::new().await;
        let data = json!({"token": ByteString(b"glsa_test".to_vec())});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": data});
        kubernetes.put("v1/tracing/secrets/grafana", secret);
        Self {
            url,
            sources,
            kubernetes,
        }
    }

    /// Provisions the data source of the cluster `tracing/main` under `uid`.
    async fn sync(&self, uid: &str) -> DatasourceStatus {
        let resource = json!({
            "apiVersion": "tracing.vivace.dev/v1alpha1",
            "kind": "TracingCluster",
            "metadata": {"name": "main", "namespace": "tracing", "uid": "u"},
            "spec": {
                "storage": {"type": "S3", "s3": {"bucket": "traces"}, "credentials": {"secretRef": {"name": "s3"}}},
                "grafana": {"datasource": {"uid": uid}, "api": [{"url": self.url, "tokenSecretRef": {"name": "grafana"}}]},
            },
        });
        let input = input(&format!("# pods=3\n{}", serde_saphyr::to_string(&resource).unwrap()));
        let (cluster, context) = (validated(&input), self.kubernetes.context());
        let datasources = build(&cluster, &input.given).datasources;
        let synced = grafana_api::sync(&context.client, &context.nodes, &cluster, &datasources);
        Box::pin(synced).await.remove(0)
    }

    fn source(&self, uid: &str) -> Option<Value> {
        self.sources.lock().unwrap().get(uid).cloned()
    }
}

#[tokio::test]
async fn a_data_source_of_another_cluster_is_neither_overwritten_nor_deleted() {
    let grafana = Grafana::with(json!({"vivaceCluster": "shop/main"})).await;
    let theirs = grafana.source("traces");

    let refused = grafana.sync("traces").await;
    assert_eq!(refused.state, "Failed");
    let message = refused.message.unwrap();
    assert!(message.contains("TracingCluster shop/main "), "{message}");
    assert!(message.contains("spec.grafana.datasource.uid"), "{message}");
    assert_eq!(grafana.source("traces"), theirs);

    assert_eq!(grafana.sync("other").await.message, None);
    assert!(grafana.source("other").is_some());
    assert_eq!(grafana.source("traces"), theirs);
}

/// The first mark is the one that released operators have written.
#[tokio::test]
async fn a_data_source_with_the_clusters_own_mark_or_none_is_updated_and_pruned() {
    for json_data in [json!({"vivaceCluster": "tracing/main"}), json!({})] {
        let grafana = Grafana::with(json_data).await;
        assert_eq!(grafana.sync("traces").await.message, None);
        assert_eq!(
            grafana.source("traces").unwrap()["url"],
            "http://main-query.tracing.svc:3200"
        );

        assert_eq!(grafana.sync("other").await.message, None);
        assert_eq!(grafana.source("traces"), None);
    }
}

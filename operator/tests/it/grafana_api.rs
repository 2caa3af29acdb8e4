//! Provisioning through Grafana's HTTP API: which data sources a cluster may overwrite and delete, and the evidence that they work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::{Json, Router};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::kubernetes::{Kubernetes, merge};
use crate::stack::{CLUSTER, add_tenant, assert_link, edit, expect};

/// The only address at which the fake Grafana reaches the nodes.
const PUBLIC_URL: &str = "https://traces.example";

#[derive(Debug, Default, Clone, Copy, PartialEq)]
enum Behaviour {
    #[default]
    Usual,
    WithoutHealthRoute,
    Redirect,
    SignInPage,
}

#[derive(Default)]
struct Server {
    /// By uid.
    sources: BTreeMap<String, Value>,
    behaviour: Behaviour,
    requests: usize,
}

impl Server {
    fn respond(&mut self, method: &Method, path: &str, body: &str) -> Response {
        self.requests += 1;
        let parts = Vec::from_iter(path.trim_start_matches("/api/datasources").split('/').skip(1));
        let reaches = |uid: &str| self.sources[uid]["url"] == PUBLIC_URL;
        let found = match (self.behaviour, method, parts.as_slice()) {
            (Behaviour::Redirect, ..) if path != "/login" => return Redirect::temporary("/login").into_response(),
            (Behaviour::Redirect | Behaviour::SignInPage, ..) => return "<html>Sign in</html>".into_response(),
            (Behaviour::WithoutHealthRoute, _, ["uid", _, "health"]) => None,
            (_, _, ["uid", uid, "health"]) if reaches(uid) => Some(json!({"status": "OK"})),
            (_, _, ["proxy", "uid", uid, "api", "echo"]) if reaches(uid) => return "echo".into_response(),
            (_, _, ["uid", _, "health"] | ["proxy", ..]) => {
                return (
                    StatusCode::BAD_REQUEST,
                    Json(json!({"status": "ERROR", "message": "no such host"})),
                )
                    .into_response();
            }
            (_, &Method::GET, []) => Some(self.sources.values().cloned().collect()),
            (_, &Method::GET, ["uid", uid]) => self.sources.get(*uid).cloned(),
            (_, &Method::DELETE, ["uid", uid]) => self.sources.remove(*uid),
            _ => {
                let source: Value = serde_json::from_str(body).unwrap();
                let mut others = self.sources.values().filter(|other| other["uid"] != source["uid"]);
                assert!(
                    others.all(|other| other["name"] != source["name"]),
                    "the name is taken: {source}"
                );
                self.sources
                    .insert(source["uid"].as_str().unwrap().to_owned(), source.clone());
                Some(source)
            }
        };
        let status = found.as_ref().map_or(StatusCode::NOT_FOUND, |_| StatusCode::OK);
        (status, Json(found.unwrap_or_default())).into_response()
    }
}

/// A fake Grafana, and the API server with its token and the cluster `a/main`.
struct Grafana {
    server: Arc<Mutex<Server>>,
    kubernetes: Kubernetes,
}

impl Grafana {
    async fn with(sources: Value, mut spec: Value) -> Self {
        let sources = sources.as_array().unwrap().iter();
        let server = Arc::new(Mutex::new(Server {
            sources: sources
                .map(|source| (source["uid"].as_str().unwrap().to_owned(), source.clone()))
                .collect(),
            ..Server::default()
        }));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let respond = async |State(server): State<Arc<Mutex<Server>>>, method: Method, uri: Uri, body: String| {
            server.lock().unwrap().respond(&method, uri.path(), &body)
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(respond).with_state(server.clone())).into_future());
        let kubernetes = Kubernetes::new().await;
        let data = json!({"token": ByteString(b"glsa_test".to_vec())});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": data});
        kubernetes.put("v1/a/secrets/grafana", secret);
        let grafana =
            json!({"datasource": {"url": PUBLIC_URL}, "api": [{"url": url, "tokenSecretRef": {"name": "grafana"}}]});
        merge(
            &mut spec,
            &json!({"size": "demo", "storage": {"type": "Filesystem"}, "grafana": grafana}),
        );
        kubernetes.put(
            CLUSTER,
            json!({"apiVersion": "tracing.vivace.dev/v1alpha1", "kind": "TracingCluster", "spec": spec}),
        );
        kubernetes.runs("a", "main", 3).await;
        Self { server, kubernetes }
    }

    fn source(&self, uid: &str) -> Option<Value> {
        self.server.lock().unwrap().sources.get(uid).cloned()
    }

    fn behave(&self, behaviour: Behaviour) {
        self.server.lock().unwrap().behaviour = behaviour;
    }
}

fn uid(uid: &str) -> Value {
    json!({"grafana": {"datasource": {"uid": uid}}})
}

#[tokio::test]
async fn a_data_source_of_another_is_neither_overwritten_nor_deleted() {
    let of_cluster =
        json!({"uid": "traces", "name": "Shop", "type": "tempo", "jsonData": {"vivaceCluster": "shop/main"}});
    let of_user = json!({"uid": "traces", "name": "Jaeger", "type": "jaeger"});
    for (theirs, text) in [(of_cluster, "TracingCluster shop/main "), (of_user, "Jaeger")] {
        let grafana = Grafana::with(json!([theirs]), uid("traces")).await;
        for text in [text, "spec.grafana.datasource.uid"] {
            expect(&grafana.kubernetes, "GrafanaReady", "False", text).await;
        }
        edit(&grafana.kubernetes, uid("other")).await;
        expect(&grafana.kubernetes, "GrafanaReady", "True", "").await;
        assert!(grafana.source("other").is_some());
        grafana.kubernetes.delete(CLUSTER);
        grafana.kubernetes.runs("a", "main", 1).await;
        assert_eq!(
            grafana.server.lock().unwrap().sources,
            [("traces".to_owned(), theirs)].into()
        );
    }
}

/// The first mark is the one that released operators have written.
#[tokio::test]
async fn a_data_source_with_the_clusters_own_mark_or_none_is_updated_and_pruned() {
    for json_data in [json!({"vivaceCluster": "a/main"}), json!({})] {
        let ours = json!({"uid": "traces", "name": "a/main", "type": "tempo", "url": "http://before:3200", "jsonData": json_data});
        let grafana = Grafana::with(json!([ours]), uid("traces")).await;
        assert_eq!(grafana.source("traces").unwrap()["url"], PUBLIC_URL);
        edit(&grafana.kubernetes, uid("other")).await;
        assert!(grafana.source("traces").is_none() && grafana.source("other").is_some());
    }
}

#[tokio::test]
async fn the_health_check_is_the_evidence() {
    for behaviour in [Behaviour::Usual, Behaviour::WithoutHealthRoute] {
        let grafana = Grafana::with(json!([]), uid("x")).await;
        grafana.behave(behaviour);
        expect(&grafana.kubernetes, "GrafanaReady", "True", "health check").await;
        // An Ingress passes no gRPC.
        assert_eq!(
            grafana.source("x").unwrap()["jsonData"]["streamingEnabled"]["search"],
            false
        );
        edit(&grafana.kubernetes, json!({"grafana": {"datasource": {"url": null}}})).await;
        for text in [
            "https://main-query.a.svc:3200",
            "no such host",
            "spec.grafana.datasource.url",
        ] {
            expect(&grafana.kubernetes, "GrafanaReady", "False", text).await;
        }
    }
}

#[tokio::test]
async fn a_sign_in_page_is_no_grafana_costs_one_request_and_blocks_no_deletion() {
    for behaviour in [Behaviour::Redirect, Behaviour::SignInPage] {
        let spec = json!({"version": "0.6.0", "auth": {"mode": "Header"}, "grafana": {"publicUrl": "https://grafana.example"}});
        let grafana = Grafana::with(json!([{"uid": "logs", "name": "Logs", "type": "loki"}]), spec).await;
        let kubernetes = &grafana.kubernetes;
        for number in 0..5 {
            add_tenant(kubernetes, &format!("team-{number}"), json!({}));
        }
        kubernetes.runs("a", "main", 1).await;
        assert_link(kubernetes, "logs", "Works", "Logs");

        grafana.behave(behaviour);
        grafana.server.lock().unwrap().requests = 0;
        expect(kubernetes, "GrafanaReady", "False", "sign-in page").await;
        assert_eq!(grafana.server.lock().unwrap().requests, 3, "one in each run");
        assert_link(kubernetes, "logs", "Unknown", "sign-in page");
        assert_eq!(kubernetes.settings("a", "main").links.logs_datasource, "logs");
        kubernetes.delete(CLUSTER);
        kubernetes.runs("a", "main", 1).await;
        assert_eq!(kubernetes.get(CLUSTER), None);
    }
}

#[tokio::test]
async fn a_uid_that_grafana_lacks_needs_a_setting() {
    let grafana = Grafana::with(
        json!([]),
        json!({"grafana": {"correlations": {"logsDatasourceUid": "loki"}}}),
    )
    .await;
    assert_link(
        &grafana.kubernetes,
        "logs",
        "NeedsSetting",
        "there is no data source loki",
    );
}

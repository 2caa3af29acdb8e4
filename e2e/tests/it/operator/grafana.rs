//! The ways to Grafana: grafana-operator's kind, the sidecar's file and Grafana's own API, all with one uid.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use vivace_e2e::kube::condition;

use super::{CLUSTERS, LONG, SHORT, Stage};

/// The definition of grafana-operator's kind, with the fields that we write and the two that it fixes.
pub(crate) fn kind() -> Value {
    let fixed = json!([{"rule": "self == oldSelf", "message": "is fixed"}]);
    let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "grafanadatasources.grafana.integreatly.org"},
        "spec": {
            "group": "grafana.integreatly.org",
            "scope": "Namespaced",
            "names": {"kind": "GrafanaDatasource", "plural": "grafanadatasources", "singular": "grafanadatasource", "listKind": "GrafanaDatasourceList"},
            "versions": [{"name": "v1beta1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object",
                "properties": {"spec": {
                    "type": "object",
                    "required": ["instanceSelector", "datasource"],
                    "properties": {
                        "instanceSelector": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "x-kubernetes-validations": fixed},
                        "uid": {"type": "string", "maxLength": 40, "x-kubernetes-validations": fixed},
                        "allowCrossNamespaceImport": {"type": "boolean"},
                        "resyncPeriod": {"type": "string", "pattern": "^([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"},
                        "valuesFrom": {"type": "array", "items": free},
                        "datasource": free,
                    },
                }},
            }}}],
        },
    })
}

/// Grafana's API for data sources, as far as its documentation promises it.
async fn server() -> (String, Arc<Mutex<BTreeMap<String, Value>>>) {
    use axum::extract::{Path, State};
    use axum::http::{HeaderMap, StatusCode};
    use axum::routing::get;
    use axum::{Json, Router};
    type Sources = Arc<Mutex<BTreeMap<String, Value>>>;
    fn stored(mut source: Value) -> Value {
        // Secrets are taken and never shown.
        if let Some(secrets) = source.as_object_mut().and_then(|map| map.remove("secureJsonData")) {
            let keys = secrets
                .as_object()
                .into_iter()
                .flatten()
                .map(|(key, _)| (key.clone(), json!(true)));
            source["secureJsonFields"] = Value::Object(keys.collect());
        }
        source["readOnly"] = json!(false);
        source
    }
    fn may(headers: &HeaderMap) -> bool {
        headers
            .get("authorization")
            .is_some_and(|said| said == "Bearer glsa_test")
    }
    let sources = Sources::default();
    let app = Router::new()
        .route(
            "/api/datasources",
            get(async |State(sources): State<Sources>| {
                Json(sources.lock().unwrap().values().cloned().collect::<Vec<_>>())
            })
            .post(
                async |State(sources): State<Sources>, headers: HeaderMap, Json(source): Json<Value>| {
                    if !may(&headers) {
                        return (StatusCode::UNAUTHORIZED, Json(json!({"message": "Invalid API key"})));
                    }
                    let uid = source["uid"].as_str().unwrap_or_default().to_owned();
                    sources.lock().unwrap().insert(uid, stored(source));
                    (StatusCode::OK, Json(json!({"message": "Datasource added"})))
                },
            ),
        )
        .route(
            "/api/datasources/uid/{uid}",
            get(
                async |State(sources): State<Sources>, headers: HeaderMap, Path(uid): Path<String>| {
                    if !may(&headers) {
                        return (StatusCode::UNAUTHORIZED, Json(json!({"message": "Invalid API key"})));
                    }
                    match sources.lock().unwrap().get(&uid) {
                        Some(found) => (StatusCode::OK, Json(found.clone())),
                        None => (StatusCode::NOT_FOUND, Json(json!({"message": "Data source not found"}))),
                    }
                },
            )
            .put(
                async |State(sources): State<Sources>, Path(uid): Path<String>, Json(source): Json<Value>| {
                    sources.lock().unwrap().insert(uid, stored(source));
                    Json(json!({"message": "Datasource updated"}))
                },
            ),
        )
        .with_state(sources.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());
    (url, sources)
}

pub(super) async fn every_way_is_taken(stage: &Stage) {
    let path = format!("{CLUSTERS}/main");
    let list = "/apis/grafana.integreatly.org/v1beta1/namespaces/default/grafanadatasources";
    stage
        .kube
        .until(SHORT, "a GrafanaDatasource", async || {
            Ok(stage.kube.items(list).await?.len() == 1)
        })
        .await
        .unwrap();
    let found = stage.kube.items(list).await.unwrap();
    let (uid, object) = (found[0]["spec"]["uid"].clone(), found[0]["metadata"]["uid"].clone());
    assert_eq!(found[0]["spec"]["datasource"]["type"], "tempo");
    assert_eq!(
        found[0]["spec"]["datasource"]["url"],
        "http://main-query.default.svc:3200"
    );
    // An immutable field is changed by recreating the object, under the same uid.
    let selector = json!({"spec": {"grafana": {"operator": {"instanceSelector": {"matchLabels": {"team": "a"}}}}}});
    stage.kube.merge(&path, selector).await.unwrap();
    stage
        .kube
        .until(LONG, "the data source is made anew", async || {
            let found = stage.kube.items(list).await?;
            Ok(found.len() == 1 && found[0]["metadata"]["uid"] != object && found[0]["spec"]["uid"] == uid)
        })
        .await
        .unwrap();
    // The sidecar's file and Grafana's own API carry the same uid.
    let (url, sources) = server().await;
    let spec = json!({"spec": {"grafana": {
        "sidecar": {"enabled": "Always", "kind": "ConfigMap"},
        "api": [{"url": url, "tokenSecretRef": {"name": "grafana", "key": "token"}}],
    }}});
    stage.kube.merge(&path, spec).await.unwrap();
    stage.wait("main", "GrafanaReady", "False").await;
    let (_, _, message) = condition(&stage.cluster("main").await, "GrafanaReady");
    assert!(message.contains("Secret grafana"), "{message}");
    let token = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "grafana"}, "stringData": {"token": "glsa_test"}});
    stage.kube.apply(&token).await.unwrap();
    stage
        .kube
        .merge(
            &path,
            json!({"metadata": {"annotations": {"example.com/look": "grafana"}}}),
        )
        .await
        .unwrap();
    stage.wait("main", "GrafanaReady", "True").await;
    let map = stage
        .kube
        .get("/api/v1/namespaces/default/configmaps/default-main-datasources")
        .await
        .unwrap()
        .unwrap();
    let file = map["data"]["default-main.yaml"].as_str().unwrap().to_owned();
    assert!(file.contains(uid.as_str().unwrap()), "{file}");
    let stored = sources.lock().unwrap().clone();
    let source = stored.get(uid.as_str().unwrap()).expect("Grafana has it");
    assert_eq!(source["type"], "tempo");
    assert_eq!(source["jsonData"]["nodeGraph"]["enabled"], true);
}

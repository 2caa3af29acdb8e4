//! Tests the three ways of provisioning a Grafana data source, all with the same uid: grafana-operator's resource, the
//! sidecar's file and Grafana's HTTP API.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use vivace_e2e::kube::{condition, secret_text};

use super::{CLUSTERS, Harness, LONG_TIMEOUT, SHORT_TIMEOUT};

/// A CRD for grafana-operator's `GrafanaDatasource`, with the fields that we write and its two immutable fields.
pub(crate) fn datasource_crd() -> Value {
    let immutable = json!([{"rule": "self == oldSelf", "message": "is fixed"}]);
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
                        "instanceSelector": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "x-kubernetes-validations": immutable},
                        "uid": {"type": "string", "maxLength": 40, "x-kubernetes-validations": immutable},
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

/// A ConfigMap for Grafana's sidecar with these data sources.
pub(super) fn foreign_sources(sources: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "sources", "labels": {"grafana_datasource": "1"}},
        "data": {"sources.yaml": json!({"apiVersion": 1, "datasources": sources}).to_string()},
    })
}

/// Starts a mock of Grafana's data source API, limited to its documented behaviour.
async fn server() -> (String, Arc<Mutex<BTreeMap<String, Value>>>) {
    use axum::extract::{Path, State};
    use axum::http::{HeaderMap, StatusCode};
    use axum::routing::get;
    use axum::{Json, Router};
    type Sources = Arc<Mutex<BTreeMap<String, Value>>>;
    fn stored(mut source: Value) -> Value {
        // Grafana stores secrets and never returns them.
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
    fn is_authorized(headers: &HeaderMap) -> bool {
        headers
            .get("authorization")
            .is_some_and(|value| value == "Bearer glsa_test")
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
                    if !is_authorized(&headers) {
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
                    if !is_authorized(&headers) {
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
        .route(
            "/api/datasources/uid/{uid}/health",
            get(async || Json(json!({"status": "OK"}))),
        )
        .with_state(sources.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());
    (url, sources)
}

pub(super) async fn every_provisioning_method_works(harness: &Harness) {
    let path = format!("{CLUSTERS}/main");
    let list = "/apis/grafana.integreatly.org/v1beta1/namespaces/default/grafanadatasources";
    harness
        .kube
        .until(SHORT_TIMEOUT, "a GrafanaDatasource", async || {
            Ok(harness.kube.items(list).await?.len() == 1)
        })
        .await
        .unwrap();
    let found = harness.kube.items(list).await.unwrap();
    let (uid, object) = (found[0]["spec"]["uid"].clone(), found[0]["metadata"]["uid"].clone());
    assert_eq!(found[0]["spec"]["datasource"]["type"], "tempo");
    assert_eq!(
        found[0]["spec"]["datasource"]["url"],
        "https://main-query.default.svc:3200"
    );
    // An immutable field is changed by recreating the object, under the same uid.
    let selector = json!({"spec": {"grafana": {"operator": {"instanceSelector": {"matchLabels": {"team": "a"}}}}}});
    harness.kube.merge(&path, selector).await.unwrap();
    harness
        .kube
        .until(LONG_TIMEOUT, "the data source is recreated", async || {
            let found = harness.kube.items(list).await?;
            Ok(found.len() == 1 && found[0]["metadata"]["uid"] != object && found[0]["spec"]["uid"] == uid)
        })
        .await
        .unwrap();
    // The sidecar's file and Grafana's own API carry the same uid.
    let (url, sources) = server().await;
    let spec = json!({"spec": {"grafana": {
        "sidecar": {"enabled": "Always", "namespace": "default"},
        "api": [{"url": url, "tokenSecretRef": {"name": "grafana", "key": "token"}}],
    }}});
    harness.kube.merge(&path, spec).await.unwrap();
    harness.wait("main", "GrafanaReady", "False").await;
    let (_, _, message) = condition(&harness.cluster("main").await, "GrafanaReady");
    assert!(message.contains("Secret grafana"), "{message}");
    let token = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "grafana"}, "stringData": {"token": "glsa_test"}});
    harness.kube.apply(&token).await.unwrap();
    harness
        .kube
        .merge(
            &path,
            json!({"metadata": {"annotations": {"example.com/look": "grafana"}}}),
        )
        .await
        .unwrap();
    harness.wait("main", "GrafanaReady", "True").await;
    let secret = "/api/v1/namespaces/default/secrets/default-main-datasources";
    let file = secret_text(&harness.kube.get(secret).await.unwrap().unwrap(), "default-main.yaml").unwrap();
    assert!(file.contains(uid.as_str().unwrap()), "{file}");
    let stored = sources.lock().unwrap().clone();
    let source = stored.get(uid.as_str().unwrap()).expect("Grafana has the data source");
    assert_eq!(source["type"], "tempo");
    assert_eq!(source["jsonData"]["nodeGraph"]["enabled"], true);
}

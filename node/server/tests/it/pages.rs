//! Tests the web UI's routes and the API that it uses: `/`, `/ui/REVISION/FILE`, `/api/status/ingest`.

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use serde_json::{Value, json};

use crate::test_server::open;

const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");

#[tokio::test]
async fn ui_files_are_cached_by_revision() {
    let server = open("{}").await;
    let document = server.get("/?trace=1", &[]).await;
    assert_eq!(
        (document.status().as_u16(), &document.headers()["cache-control"]),
        (200, &"no-cache".parse().unwrap())
    );
    let policy = document.headers()["content-security-policy"]
        .to_str()
        .unwrap()
        .to_owned();
    assert!(
        policy.starts_with("default-src 'none'") && !policy.contains("unsafe"),
        "{policy}"
    );
    let text = document.text().await.unwrap();
    let start = text
        .split('"')
        .find(|part| part.ends_with("/start.js"))
        .unwrap()
        .to_owned();

    let file = server.get(&format!("/{start}"), &[]).await;
    assert_eq!(file.headers()["content-type"], "text/javascript; charset=utf-8");
    assert!(file.headers()["cache-control"].to_str().unwrap().contains("immutable"));
    // A node of another version names another revision.
    let other = server.get("/ui/0/start.js", &[]).await;
    assert_eq!(
        (other.status().as_u16(), &other.headers()["cache-control"]),
        (200, &"no-store".parse().unwrap())
    );
    assert_eq!(other.text().await.unwrap(), file.text().await.unwrap());
    assert_eq!(server.page("/ui/0/nothing.js").await.0, 404);
    assert_eq!(server.page("/ui/0/..%2Fsrc%2Flib.rs").await.0, 404);
}

#[tokio::test]
async fn the_ui_follows_the_path_prefix_and_can_be_disabled() {
    let server = open("query: {path_prefix: /tempo}").await;
    for path in ["/", "/tempo/", "/tempo", "/tempo?status"] {
        let (status, text) = server.page(path).await;
        assert!(
            status == 200 && text.contains("<title>Vivace"),
            "{path}: {status} {text}"
        );
    }
    let server = open("query: {ui_enabled: false}").await;
    for path in ["/", "/ui/0/start.js"] {
        let (status, text) = server.page(path).await;
        assert!(
            status == 404 && text.contains("query.ui_enabled"),
            "{path}: {status} {text}"
        );
    }
}

#[tokio::test]
async fn ingest_status_reports_a_tenants_accepted_and_refused_spans() {
    let server = open("tenancy: {multitenancy_enabled: true}").await;
    let status_of = async |tenant: &str| -> Value {
        let response = server.get("/api/status/ingest", &[("x-scope-orgid", tenant)]).await;
        serde_json::from_str(&response.text().await.unwrap()).unwrap()
    };
    let acme = [("x-scope-orgid", "acme"), PROTOBUF];
    server.answer(Ok(IngestOutcome {
        accepted_spans: 3,
        rejected_spans: 2,
        message: "2 spans are too old".to_owned(),
        reasons: vec![("too_old", 2)],
        ..IngestOutcome::default()
    }));
    assert_eq!(server.post(&acme, vec![1_u8; 10]).await.status(), 200);
    server.answer(Err(ApiError::new(Kind::Throttled, "come back later")));
    assert_eq!(server.post(&acme, vec![1_u8; 10]).await.status(), 429);

    let ingest = status_of("acme").await;
    let now = 1_700_000_000_000_u64;
    assert_eq!(
        ingest["received"],
        json!({"requests": 1, "spans": 3, "bytes": 10, "last_unix_ms": now})
    );
    assert_eq!(ingest["receivers"][1]["spans"], 3);
    assert_eq!(ingest["receivers"][1]["address"], server.http.to_string());
    let refused = |reason: &str, unit: &str, count: u64, message: &str| json!({"reason": reason, "unit": unit, "count": count, "last_unix_ms": now, "message": message});
    assert_eq!(
        ingest["refused"],
        json!([
            refused("too_old", "spans", 2, "2 spans are too old"),
            refused("throttled", "requests", 1, "come back later"),
        ])
    );
    // Notices are hidden, because they may name other tenants.
    assert_eq!(ingest["notices"], Value::Null);
    assert_eq!(status_of("other").await["received"]["requests"], 0);
    assert_eq!(status_of("acme|other").await["received"]["spans"], 3);
    assert_eq!(server.page("/api/status/ingest").await.0, 401);
}

#[tokio::test]
async fn the_ui_gets_its_settings() {
    let server = open("query: {ui_logs_url: 'https://logs.example/{trace_id}'}").await;
    let settings: Value = serde_json::from_str(&server.page("/api/status/ui").await.1).unwrap();
    let expected = json!({
        "logs_url": "https://logs.example/{trace_id}",
        "links": {
            "cluster": "",
            "grafana_url": "",
            "logs_datasource": "Loki",
            "metrics_datasource": "",
            "tenant_label": "",
            "tenants": ["single-tenant"],
            "has_span_names": true,
            "has_native_histograms": false,
            "custom": [],
        },
        "search_range_max_seconds": 1_209_600,
        "metrics_range_max_seconds": 86_400,
        "retention": "14d",
        "thin_after": null,
        "thinned_before_ms": null,
        "prices": [],
        "view": [],
    });
    assert_eq!(settings, expected);
}

//! Tests which part of an incident's record each team's view gets from a real node, and which teams it notifies.

use serde_json::{Value, json};

use crate::cluster::until;
use crate::parts_and_links::now_unix_nanos;
use crate::single_node::start_with;
use crate::test_server::new_client;

const SECOND: u64 = 1_000_000_000;
/// Each has its own namespace. `web` calls `secret`, which has failed for four minutes.
const SERVICES: [&str; 3] = ["web", "secret", "mail"];

fn token_of(team: &str) -> String {
    format!("the-token-of-a-reader-from-the-team-{team}")
}

fn grant(team: &str, rights: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token_of(team).as_bytes());
    let digest = settings::TokenDigest(digest.as_ref().try_into().unwrap());
    format!("{{name: {team}, token_sha256: ['{digest}'], {rights}}}")
}

fn traffic(service: &str, now: u64) -> Value {
    let spans = (1..=1_200_u64).map(|ago| {
        let trace = if service == "mail" { ago + 10_000 } else { ago };
        let is_callee = service == "secret";
        let status = match service {
            _ if ago > 240 => json!({}),
            "secret" => json!({"code": 2, "message": "the secret is out"}),
            "web" => json!({"code": 2}),
            _ => json!({}),
        };
        let start = now - ago * SECOND;
        json!({
            "traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", 1 + u8::from(is_callee)),
            "parentSpanId": format!("{:016x}", u8::from(is_callee)), "name": format!("GET /{service}"), "kind": 2, "status": status,
            "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + SECOND / 100).to_string(),
        })
    });
    let attributes =
        ["service.name", "k8s.namespace.name"].map(|key| json!({"key": key, "value": {"stringValue": service}}));
    json!({"resource": {"attributes": attributes}, "scopeSpans": [{"spans": Vec::from_iter(spans)}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_by_namespace_gets_the_records_of_its_services_without_foreign_names() {
    let of_team = |team| {
        let rights = format!(r#"roles: [read], spans: '{{ resource.k8s.namespace.name = "{team}" }}'"#);
        grant(team, &rights)
    };
    let grants = [SERVICES.map(of_team).join(", "), grant("all", "roles: [read, write]")].join(", ");
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), &format!("access: {{grants: [{grants}]}}")).await;
    let now = now_unix_nanos();
    let sending = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    let body = json!({"resourceSpans": SERVICES.map(|service| traffic(service, now))});
    let sent = sending.bearer_auth(token_of("all")).json(&body).send().await;
    sent.unwrap().error_for_status().unwrap();

    let get = async |team: &str, path: &str| {
        let request = new_client().get(format!("http://{}{path}", node.http));
        let response = request.bearer_auth(token_of(team)).send().await;
        response.unwrap().text().await.unwrap()
    };
    let records = async |team: &str| {
        let listing: Value = serde_json::from_str(&get(team, "/api/incidents").await).unwrap();
        listing["incidents"].as_array().unwrap().clone()
    };
    until("an incident", async || {
        get("all", "/metrics/changes").await.contains("the secret is out")
    })
    .await;
    let whole = records("all").await.remove(0);
    let by_id = format!("/api/incidents?id={}", whole["id"].as_str().unwrap());

    let of_owner = records("secret").await.remove(0);
    assert_eq!(of_owner["cause"]["errorMessage"], "the secret is out");
    assert!(!get("secret", &by_id).await.contains("web"));

    let of_caller = records("web").await.remove(0);
    assert_eq!(of_caller["id"], whole["id"]);
    assert_eq!(of_caller["impact"]["affected"], 240);
    let shown = get("web", &by_id).await;
    assert!(shown.contains("Errors in web") && !shown.contains("secret"), "{shown}");

    assert!(records("mail").await.is_empty());
    assert!(!get("mail", &by_id).await.contains("secret"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_affected_team_is_routed_to_and_a_filter_without_a_service_gets_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    // Each attempt fails, which the record shows.
    let absent = folder.path().join("absent");
    let receivers = ["web", "mail", "typo"].map(|name| json!({"name": name, "url_file": absent, "namespaces": [name]}));
    let node = start_with(
        folder.path(),
        &format!("incidents: {}", json!({"receivers": receivers})),
    )
    .await;
    let now = now_unix_nanos();
    let body = json!({"resourceSpans": SERVICES.map(|service| traffic(service, now))});
    let sending = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    sending.json(&body).send().await.unwrap().error_for_status().unwrap();

    let get = async |path: &str| {
        let response = new_client().get(format!("http://{}{path}", node.http)).send().await;
        response.unwrap().text().await.unwrap()
    };
    until("a warning and an attempt", async || {
        get("/metrics/changes").await;
        get("/status").await.contains("receiver typo: no service")
            && get("/api/incidents").await.contains("unusable_file")
    })
    .await;
    let status = get("/status").await;
    assert!(
        status.contains("notifications: receiver mail: url_file names no"),
        "{status}"
    );
    assert_eq!(status.matches("no service").count(), 1, "{status}");
    let listing: Value = serde_json::from_str(&get("/api/incidents").await).unwrap();
    let events = listing["incidents"][0]["timeline"].as_array().unwrap().iter();
    let failures = events.filter(|event| event["kind"] == "notificationFailed");
    assert_eq!(Vec::from_iter(failures.map(|event| &event["name"])), ["web"]);
    node.stop().await;
}

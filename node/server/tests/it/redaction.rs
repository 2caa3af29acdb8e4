//! Tests of redaction on a real node: at each kind of receiver, in searches, in `erase`, and in the dry run.

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};

use crate::cluster::until;
use crate::migration::{assert_contains, vivace};
use crate::parts_and_links::{found, get, ids, logs, now_unix_nanos, post, root, search, send};
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const CARD: &str = "4111111111111111";
const EMAIL: &str = "ann@shop.example";
const RULES: &str = "[{attribute: user.email, with: hash}, {named: card-numbers, with: '[card]'}]";

fn request(trace: u64) -> Value {
    let secrets = json!({"name": format!("pay {CARD}"), "attributes": [attribute("user.email", EMAIL)]});
    traces(
        "shop",
        &[merged(root(trace, 2, now_unix_nanos() - 5_000_000_000), &secrets)],
    )
}

async fn start(folder: &std::path::Path, more: &str) -> Running {
    let settings = format!(
        "limits: {{redact_key_file: {}/key, defaults: {{redact: {RULES}{more}}}}}
receivers: {{log_events: true, zipkin: {{address: 0}}}}
span_metrics: {{interval: 1s, defaults: {{processors: [span-metrics]}}}}",
        folder.display()
    );
    start_with(&folder.join("data"), &settings).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_receiver_stores_a_secret_and_its_plain_value_finds_and_erases_its_traces() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path(), "").await;
    let import = |node: &Running| {
        let body = wire::json::export(request(4).to_string().as_bytes()).unwrap().message;
        let request = new_client().post(format!("http://{}/v1/import", node.otlp_http));
        request.header("content-type", "application/x-protobuf").body(body)
    };
    for request in [post(node.otlp_http, "/v1/traces", &request(1)), import(&node)] {
        let refusal = request.send().await.unwrap();
        assert_eq!(refusal.status(), 503);
        assert_contains(&refusal.text().await.unwrap(), "limits.redact_key_file");
    }
    node.stop().await;

    std::fs::write(folder.path().join("key"), "k".repeat(32)).unwrap();
    let node = start(folder.path(), "").await;
    send(post(node.otlp_http, "/v1/traces", &request(1))).await;
    let event = json!({"eventName": CARD, "timeUnixNano": now_unix_nanos(), "flags": 1, "attributes": [attribute("user.email", EMAIL)]});
    send(post(node.otlp_http, "/v1/logs", &logs(&[merged(ids(1), &event)]))).await;
    let zipkin = json!([{"traceId": format!("{:032x}", 2), "id": format!("{:016x}", 1), "name": CARD, "timestamp": now_unix_nanos() / 1_000 - 5_000_000,
        "duration": 1, "tags": {"user.email": EMAIL}}]);
    send(post(node.addresses["zipkin"], "/api/v2/spans", &zipkin)).await;
    send(import(&node)).await;
    let by_email = format!(r#"{{ .user.email = "{EMAIL}" }}"#);
    until("the import is stored", async || {
        found(&send(search(&node, &by_email)).await) == 3
    })
    .await;
    for path in ["/api/traces/1", "/api/traces/2", "/api/traces/4", "/metrics/spans"] {
        let mut stored = String::new();
        until(path, async || {
            stored = send(get(node.http, path)).await.to_string();
            stored.contains("[card]")
        })
        .await;
        assert!(!stored.contains(CARD) && !stored.contains(EMAIL), "{stored}");
    }
    for query in [
        query::any_value_search(EMAIL),
        format!(r#"{{ event.user.email =~ "{}" }}"#, EMAIL.replace('.', r"\\.")),
    ] {
        assert!(found(&send(search(&node, &query)).await) > 0, "{query}");
    }
    let counted = r#"vivace_redactions_total{rule="card-numbers",tenant="single-tenant"} 4"#;
    assert_contains(send(get(node.http, "/metrics")).await.as_str().unwrap(), counted);
    node.stop().await;

    let node = start(folder.path(), &format!(", erase: ['{by_email}']")).await;
    until("the traces are hidden", async || {
        let answer = search(&node, "{ }").send().await.unwrap();
        answer.status() == 200 && found(&answer.json().await.unwrap()) == 0
    })
    .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_redacted_by_default_and_a_copy_of_an_older_span_stays_one_span() {
    let folder = tempfile::tempdir().unwrap();
    let start = now_unix_nanos() - 5_000_000_000;
    let secrets = json!({"attributes": [
        attribute("url.full", "https://shop.example/?token=hunter2hunter2"),
        attribute("http.request.header.cookie", "sid=hunter2"),
    ]});
    let request = |trace| traces("shop", &[merged(root(trace, 2, start), &secrets)]);
    let disabled = "limits: {defaults: {redact_disabled: [header-credentials, url-credentials]}}";
    let node = start_with(folder.path(), disabled).await;
    send(post(node.otlp_http, "/v1/traces", &request(1))).await;
    let stored = send(get(node.http, "/api/traces/1")).await.to_string();
    assert!(!stored.contains("[redacted]"), "{stored}");
    node.stop().await;

    let node = start_with(folder.path(), "receivers: {log_events: true}").await;
    for trace in [1, 2] {
        send(post(node.otlp_http, "/v1/traces", &request(trace))).await;
    }
    let event = merged(
        json!({"eventName": "retry", "timeUnixNano": start, "flags": 1}),
        &secrets,
    );
    send(post(node.otlp_http, "/v1/logs", &logs(&[merged(ids(2), &event)]))).await;
    let stored = send(get(node.http, "/api/traces/2")).await.to_string();
    assert!(
        !stored.contains("hunter2") && stored.matches("[redacted]").count() == 4,
        "{stored}"
    );
    let stored = send(get(node.http, "/api/traces/1")).await.to_string();
    assert_eq!(stored.matches("url.full").count(), 1, "{stored}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_default_rule_counts_its_own_secrets_and_is_switched_off_by_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let secrets = [
        ("header-credentials", "rpc.response.trailer.x-auth-token", "opensesame"),
        ("url-credentials", "url.query", "pin=4711&door=3"),
        ("attribute-credentials", "db.password", "letmein"),
        ("command-credentials", "db.query.text", "AUTH app hunter2"),
        ("known-tokens", "url.path", "/services/T0AB/B0CD/Xq7LmN02ab"),
    ];
    let attributes = json!({"attributes": secrets.map(|(_, key, value)| attribute(key, value))});
    for (disabled, ..) in secrets {
        let settings = format!("limits: {{defaults: {{redact_disabled: [{disabled}]}}}}");
        let node = start_with(&folder.path().join(disabled), &settings).await;
        let span = merged(root(1, 2, now_unix_nanos() - 5_000_000_000), &attributes);
        send(post(node.otlp_http, "/v1/traces", &traces("shop", &[span]))).await;
        let stored = send(get(node.http, "/api/traces/1")).await.to_string();
        let metrics = send(get(node.http, "/metrics")).await;
        for (rule, _, value) in secrets {
            let counted = format!(r#"vivace_redactions_total{{rule="{rule}",tenant="single-tenant"}} 1"#);
            assert_eq!(stored.contains(value), rule == disabled, "{rule} in {stored}");
            assert_eq!(metrics.as_str().unwrap().contains(&counted), rule != disabled, "{rule}");
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_input_gets_the_answers_of_ingest() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let answer = async |body: Vec<u8>| {
        let request = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
        let response = request
            .header("content-type", "application/x-protobuf")
            .body(body)
            .send();
        response.await.unwrap().text().await.unwrap()
    };
    let mut body = wire::json::export(request(1).to_string().as_bytes()).unwrap().message;
    assert_contains(&answer(body[..body.len() - 1].to_vec()).await, "at byte");
    // The length of the text, which then ends beyond its value.
    let at = body.windows(EMAIL.len()).position(|text| text == EMAIL.as_bytes());
    body[at.unwrap() - 1] += 1;
    assert_contains(&answer(body).await, "emptied");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_shows_what_each_rule_would_change() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(&folder.path().join("data"), "").await;
    for trace in [1, 2] {
        send(post(node.otlp_http, "/v1/traces", &request(trace))).await;
    }
    let file = folder.path().join("rules.yaml");
    std::fs::write(&file, format!("redact: {RULES}")).unwrap();
    let report = vivace(&format!("redact try {} --url http://{}", file.display(), node.http)).await;
    let expected = r#"In 2 traces:
user.email, with hash: 2 values
        2  span.user.email
card-numbers, with [card]: 2 values
        2  name  "pay [card]"
"#;
    assert_eq!(report.unwrap(), expected);
    node.stop().await;
}

//! Tests of a tenant's adaptive strategies, and of who gets them.

use serde_json::{Value, json};
use settings::TokenDigest;
use test_spans::json::span;

use super::{JSON, Node, STRATEGY, start, status_and_text, until};
use crate::live_limits::now_unix_nanos;
use crate::test_server::{framed, grpc_call};

const GRANTS: [(&str, &str); 5] = [
    ("gateway", "tenants: [shop], roles: [write]"),
    ("web", "tenants: [shop], roles: [write], resource: {team: web}"),
    (
        "mail",
        "tenants: [shop], roles: [write], resource: {service.name: mail}",
    ),
    ("bank", "tenants: [bank], roles: [write]"),
    ("people", "tenants: [shop], roles: [read]"),
];

fn token_of(grant: &str) -> String {
    format!("the-token-of-a-sender-with-the-grant-{grant}")
}

fn settings(mode: &str) -> String {
    let grants = GRANTS.map(|(name, grant)| {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token_of(name).as_bytes());
        let digest = TokenDigest(digest.as_ref().try_into().unwrap());
        format!("{{name: {name}, token_sha256: ['{digest}'], {grant}}}")
    });
    format!(
        "receivers: {{jaeger: {{grpc: 0, sampling: {{http: 0, rate: 0.5, anonymous: true}}}}}}
tenancy: {{multitenancy_enabled: true}}
access: {{mode: {mode}, grants: [{}]}}
limits: {{defaults: {{sampling_strategies: [{{traces_per_second: 1}}, {{service: cart, operation: ping, percent: 0}}]}}}}",
        grants.join(", ")
    )
}

/// Sends the spans of the last two minutes and the next one, so that the rate stays while the test waits.
async fn send(node: &Node, grant: &str, (name, id): (&str, u128), per_second: u128) {
    let first = now_unix_nanos() - 140_000_000_000;
    let spans = (0..200 * per_second).map(|at| {
        let mut span = span((first << 32) + at, id, first + at * 1_000_000_000 / per_second);
        span["name"] = json!(name);
        span
    });
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": "cart"}}]});
    let request = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": Vec::from_iter(spans)}]}]});
    let sent = node
        .post("otlp-http/v1/traces", JSON, request.to_string())
        .bearer_auth(token_of(grant));
    assert_eq!(status_and_text(sent).await, (200, "{}".to_owned()));
}

/// The default rate, and the operations with their own.
async fn strategy(node: &Node, grant: Option<&str>) -> String {
    let request = node.get("jaeger-sampling/sampling?service=cart");
    let request = match grant {
        Some(grant) => request.bearer_auth(token_of(grant)),
        None => request.header("x-scope-orgid", "shop"),
    };
    let answer: Value = serde_json::from_str(&status_and_text(request).await.1).unwrap();
    let rate = |of: &Value| of["probabilisticSampling"]["samplingRate"].to_string();
    let operations = answer["operationSampling"]["perOperationStrategies"]
        .as_array()
        .into_iter()
        .flatten();
    let operations = operations.map(|one| format!(" {}={}", one["operation"].as_str().unwrap(), rate(one)));
    rate(&answer) + &String::from_iter(operations)
}

async fn check(mode: &str) {
    let node = start(&settings(mode)).await;
    assert_eq!(strategy(&node, Some("web")).await, "1.0 ping=0.0");
    send(&node, "gateway", ("list", 1), 10).await;
    send(&node, "gateway", ("child", 2), 5).await;
    send(&node, "gateway", ("rare", 1), 1).await;
    send(&node, "web", ("search", 1), 4).await;
    for (grant, expected) in [
        (Some("gateway"), "1.0 list=0.1 ping=0.0 search=0.25"),
        (Some("web"), "1.0 ping=0.0 search=0.25"),
    ] {
        until(async || strategy(&node, grant).await == expected).await;
    }
    assert_eq!(strategy(&node, Some("bank")).await, "1.0 ping=0.0");
    for grant in [None, Some("mail"), Some("people"), Some("wrong")] {
        assert_eq!(strategy(&node, grant).await, "0.5", "{grant:?}");
    }
    let port = node.running.addresses["jaeger-grpc"];
    let bearer = format!("Bearer {}", token_of("gateway"));
    let response = grpc_call(
        port,
        STRATEGY,
        &[("authorization", &bearer)],
        framed(false, b"\x0a\x04cart"),
    )
    .await;
    assert!(response.messages[0].windows(4).any(|name| name == b"list"));
    node.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_entry_operations_are_sampled_and_only_their_senders_learn_of_them() {
    tokio::join!(check("required"), check("protect_reads"));
}

//! Tests which spans form an error group, against a complete node.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use test_spans::json::attributes;

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const SERVER: u8 = 2;
const INTERNAL: u8 = 1;
const CLIENT: u8 = 3;
const TOKEN: &str = "a-token-of-the-team-that-sees-no-stack-trace";
const TOKEN_SHA256: &str = "2573b4d95e772d0439ecca6584c6353c7bceb5628827ad68d90ec814b8a2c2ba";

fn step(name: &str, kind: u8, has_failed: bool, pairs: &[(&str, &str)]) -> Value {
    json!({"name": name, "kind": kind, "status": {"code": 2 * u8::from(has_failed)}, "attributes": attributes(pairs)})
}

fn request(has_failed: bool) -> Value {
    let code = if has_failed { "500" } else { "200" };
    step("POST /pay", SERVER, has_failed, &[("http.response.status_code", code)])
}

fn throwing(mut span: Value, class: &str, cause: &str) -> Value {
    let stack_trace = format!("{class}: no\n\tat a.B.c(B.java:1)\nCaused by: {cause}");
    let pairs = [
        ("exception.type", class),
        ("exception.message", "no"),
        ("exception.stacktrace", &stack_trace),
    ];
    span["events"] = json!([{"name": "exception", "attributes": attributes(&pairs)}]);
    span
}

fn call(host: &str) -> Value {
    step(
        "POST",
        CLIENT,
        true,
        &[("server.address", host), ("http.response.status_code", "503")],
    )
}

/// Each span is the child of the one before.
async fn send(node: &Running, number: usize, release: &str, seconds_ago: u64, spans: &[Value]) {
    let start = now_unix_nanos() as u64 - seconds_ago * 1_000_000_000;
    let spans = Vec::from_iter(spans.iter().cloned().zip(0_u8..).map(|(mut span, at)| {
        span["traceId"] = format!("{:032x}", number + 1).into();
        span["spanId"] = format!("{:016x}", at + 1).into();
        span["parentSpanId"] = format!("{at:016x}").into();
        span["startTimeUnixNano"] = start.to_string().into();
        span["endTimeUnixNano"] = (start + 1_000).to_string().into();
        span
    }));
    let resource = attributes(&[
        ("service.name", "pay"),
        ("k8s.namespace.name", "shop"),
        ("service.version", release),
    ]);
    let body = json!({"resourceSpans": [{"resource": {"attributes": resource}, "scopeSpans": [{"spans": spans}]}]});
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    assert_eq!(post.json(&body).send().await.unwrap().status(), 200);
}

async fn get(node: &Running, path: &str, parameters: &[(&str, &str)]) -> Value {
    let url = reqwest::Url::parse_with_params(&format!("http://{}{path}", node.http), parameters).unwrap();
    let response = new_client().get(url).bearer_auth(TOKEN).send().await.unwrap();
    response.error_for_status().unwrap().json().await.unwrap()
}

async fn groups(node: &Running) -> Vec<Value> {
    get(node, "/api/errors", &[]).await["groups"]
        .as_array()
        .unwrap()
        .clone()
}

fn facts(group: &Value, names: &[&str]) -> String {
    let present = names.iter().filter_map(|name| group.get(name));
    Vec::from_iter(present.map(|value| value.to_string().replace('"', ""))).join(" | ")
}

async fn send_errors(node: &Running) {
    let handler = |has_failed| step("handler", INTERNAL, has_failed, &[]);
    let traces = [
        (3, vec![request(true), throwing(handler(false), "Unset", "Locked")]),
        (
            2,
            vec![
                throwing(request(true), "Wrap", "Full"),
                throwing(handler(true), "Wrap", "Full"),
            ],
        ),
        (1, vec![request(true), throwing(handler(true), "Wrap", "Locked")]),
        (5, vec![request(false), call("cart-0.cart:8080")]),
        (4, vec![request(false), call("cart-12.cart")]),
        (8, vec![request(false), call("sms.example")]),
        (4, vec![request(false), call("10.4.0.7")]),
        (3, vec![request(false), call("[fd00::7]:81")]),
    ];
    let all = traces
        .iter()
        .flat_map(|(count, spans)| std::iter::repeat_n(spans, *count));
    for (number, spans) in all.enumerate() {
        send(node, number, "1", 60, spans).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_groups_filter_finds_its_spans_and_its_rule_expects_exactly_them() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    send_errors(&node).await;
    let listed = groups(&node).await;
    assert_eq!(
        Vec::from_iter(
            listed
                .iter()
                .map(|group| facts(group, &["error", "host", "count", "failedRequests"]))
        ),
        [
            "Unset: no; caused by Locked | 3.0 | 3.0",
            "Wrap: no; caused by Full | 2.0 | 2.0",
            "Wrap: no; caused by Locked | 1.0 | 1.0",
            "HTTP 503 | cart-*.cart | 9.0 | 0.0",
            "HTTP 503 | sms.example | 8.0 | 0.0",
            "HTTP 503 | 7.0 | 0.0",
        ]
    );
    let mut rules = BTreeMap::new();
    for group in &listed {
        let q = format!("{{ {} }} | count_over_time()", group["filter"].as_str().unwrap());
        let found = get(&node, "/api/metrics/query", &[("q", &q), ("since", "1h")]).await;
        assert_eq!(found["series"][0]["value"].as_f64(), group["count"].as_f64(), "{q}");
        let id = facts(group, &["id"]);
        let alone = get(&node, &format!("/api/errors/{id}"), &[]).await;
        rules.insert(id, alone["group"]["rule"].as_str().unwrap().replace('\n', "\n      "));
    }
    node.stop().await;

    for (id, rule) in rules {
        let node = start_with(
            folder.path(),
            &format!("limits:\n  defaults:\n    classification:\n      rules:\n      {rule}"),
        )
        .await;
        let counted = |group: &Value| facts(group, &["id", "error", "count"]);
        let others = listed.iter().filter(|group| group["id"] != *id);
        assert_eq!(
            Vec::from_iter(groups(&node).await.iter().map(counted)),
            Vec::from_iter(others.map(counted)),
            "{rule}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_with_an_id_of_0_6_still_expects_the_errors_of_that_group() {
    // Release 0.6 has given this id to `Wrap: no; caused by Sql: (#, '#')`.
    let rule = "{name: locks, match: {group: ['8893288b9a815af4']}, set: {failed: false}}";
    let folder = tempfile::tempdir().unwrap();
    let settings = format!("limits: {{defaults: {{classification: {{rules: [{rule}]}}}}}}");
    let node = start_with(folder.path(), &settings).await;
    let causes = [
        "Sql: (1213, 'Deadlock found')",
        "Sql: (1205, 'Lock wait timeout exceeded')",
        "Disk: (28, 'No space left')",
    ];
    for (number, cause) in causes.into_iter().enumerate() {
        send(&node, number, "1", 60, &[throwing(request(true), "Wrap", cause)]).await;
    }
    let listed = Vec::from_iter(groups(&node).await.iter().map(|group| facts(group, &["error"])));
    assert_eq!(listed, ["Wrap: no; caused by Disk: (28, 'No space left')"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_sees_nothing_of_a_stack_trace_or_an_address_that_it_hides() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    send_errors(&node).await;
    node.stop().await;
    for (hidden, secrets) in [
        ("exception.stacktrace", ["Locked", "Full"]),
        ("server.address", ["sms", "cart"]),
    ] {
        let grant = format!("{{name: team, token_sha256: ['{TOKEN_SHA256}'], roles: [read], hide: [{hidden}]}}");
        let node = start_with(folder.path(), &format!("access: {{grants: [{grant}]}}")).await;
        let listed = groups(&node).await;
        assert_eq!(
            listed.iter().filter_map(|group| group["count"].as_f64()).sum::<f64>(),
            30.0
        );
        let q = "{ span:failed = true } | count_over_time() by (span:error, span:peer)";
        let mut seen = json!(listed).to_string();
        seen += &get(&node, "/api/metrics/query", &[("q", q), ("since", "1h")])
            .await
            .to_string();
        for group in &listed {
            seen += &get(&node, &format!("/api/errors/{}", facts(group, &["id"])), &[])
                .await
                .to_string();
        }
        assert!(!secrets.iter().any(|secret| seen.contains(secret)), "{hidden}: {seen}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_error_that_began_with_a_release_is_marked_after_half_an_hour_of_history() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    for number in 0..240 {
        let class = match number {
            _ if number % 20 == 1 => "Old",
            180.. if number % 5 == 0 => "Brought",
            220.. => "Outage",
            _ => "",
        };
        let span = if class.is_empty() {
            request(false)
        } else {
            throwing(request(true), class, "no")
        };
        send(
            &node,
            number,
            if number < 180 { "1" } else { "2" },
            2_410 - 10 * number as u64,
            &[span],
        )
        .await;
    }
    let listed = groups(&node).await;
    let mut found = Vec::from_iter(
        listed
            .iter()
            .map(|group| facts(group, &["error", "status", "introducedBy"])),
    );
    found.sort();
    assert_eq!(
        found,
        ["Brought: no | new | 2", "Old: no | unknown", "Outage: no | unknown"]
    );
    node.stop().await;
}

//! Tests the totals of `vivace load --agents` on a real node, with prices from its settings.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};
use traffic::agents::{Agents, Change};

use crate::parts_and_links::{found, get, now_unix_nanos, post, root, search, send};
use crate::single_node::{Running, start_with};

const MINUTE: u64 = 60_000_000_000;

/// The values by their first label, and the answer's message.
async fn instant(node: &Running, query: &str, since: &str) -> (BTreeMap<String, f64>, String) {
    let mut url = reqwest::Url::parse("http://node/api/metrics/query").unwrap();
    url.query_pairs_mut().extend_pairs([("q", query), ("since", since)]);
    let answer = send(get(node.http, &format!("{}?{}", url.path(), url.query().unwrap()))).await;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let series = answer["series"].as_array().unwrap().iter();
    let values = series.map(|one| {
        (
            text(&one["labels"][0]["value"]["stringValue"]),
            one["value"].as_f64().unwrap(),
        )
    });
    (values.collect(), text(&answer["message"]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_add_up_and_a_model_without_a_price_is_named() {
    let data = tempfile::tempdir().unwrap();
    let settings =
        "flush: {tail_age: 2s}\nlimits: {defaults: {prices: [{model: 'large-*', input: 1000000, output: 0}]}}\n";
    let (node, mut agents) = (start_with(data.path(), settings).await, Agents::new(1, Change::None));
    node.send_templates(agents.record(now_unix_nanos() - 2 * MINUTE, 0..MINUTE).unwrap())
        .await;
    // The second round reads summaries where it can.
    for since in ["1h", "720h"] {
        for (field, total) in ["input", "output", "cached"].into_iter().zip(agents.totals.tokens) {
            let query = format!("{{ }} | sum_over_time(llm:{field}Tokens) by (llm:user)");
            let (by_user, message) = instant(&node, &query, since).await;
            assert_eq!(
                (by_user.len(), by_user.values().sum(), &*message),
                (4, total as f64, ""),
                "{query}"
            );
        }
        let (mut tokens, _) = instant(&node, "{ } | sum_over_time(llm:inputTokens) by (llm:model)", since).await;
        let (costs, message) = instant(&node, "{ } | sum_over_time(llm:cost) by (llm:model)", since).await;
        assert!(message.contains(r#"no price for the model "small-1""#), "{message}");
        tokens.remove("small-1").unwrap();
        assert_eq!(format!("{costs:.3?}"), format!("{tokens:.3?}"));
        let query = r#"{ llm:model = "large-1" } | sum_over_time(llm:cost) by (root.user.id)"#;
        let (by_root, message) = instant(&node, query, since).await;
        assert_eq!(
            (by_root.len(), by_root.values().sum(), &*message),
            (4, tokens["large-1"], "")
        );
        let conversation = r#"{ llm:conversation = "concierge-1" && span.db.system.name != nil }"#;
        assert_eq!(found(&send(search(&node, conversation)).await), 3);
        node.wait_until_flushed().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_call_in_two_flushes_costs_each_tenant_its_own_price_once() {
    let data = tempfile::tempdir().unwrap();
    let settings = "flush: {tail_age: 1s}\ntenancy: {multitenancy_enabled: true}\nlimits:
  defaults: {prices: [{model: m, input: 1, output: 0}]}
  tenants: {b: {prices: [{model: m, input: 2, output: 0, cache_write: 10}]}}";
    let node = start_with(data.path(), settings).await;
    let usage = [
        attribute("gen_ai.request.model", "m"),
        attribute("gen_ai.usage.cache_write.input_tokens", "1000000"),
    ];
    let outer = merged(root(1, 3, now_unix_nanos() - MINUTE), &json!({"attributes": usage}));
    let inner = merged(
        outer.clone(),
        &json!({"spanId": format!("{:016x}", 2), "parentSpanId": outer["spanId"]}),
    );
    for span in [[inner], [outer]] {
        for tenant in ["a", "b"] {
            send(post(node.otlp_http, "/v1/traces", &traces("app", &span)).header("x-scope-orgid", tenant)).await;
        }
        for since in ["720h", "1h", "720h"] {
            let path = format!("/api/metrics/query?since={since}&q=%7B%7D%7Csum_over_time(llm:cost)");
            let answer = send(get(node.http, &path).header("x-scope-orgid", "a|b")).await;
            assert_eq!(answer["series"][0]["value"].as_f64(), Some(11.0), "{since}");
            node.wait_until_flushed().await;
        }
    }
    node.stop().await;
}

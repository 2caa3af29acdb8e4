//! Tests that distributed queries return the same results as a single node.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use commands::load::template::Templates;
use serde_json::Value;

use crate::cluster::{LIVE, Member, Shape, start_with, until, write};
use crate::strict;

/// Spans in each of three rounds: enough for some spans in every shard.
const SPANS: u64 = 10_000;
/// Each of these searches scans every block.
const SEARCHES: [&str; 4] = [
    "{}",
    "{ status = error } | count() > 1",
    "{ kind = server } >> { duration > 1ms } | select(name, span.http.response.status_code)",
    "{} | by(resource.service.name) | count() > 2",
];
const METRICS_QUERIES: [&str; 4] = [
    "{} | count_over_time() by (resource.service.name)",
    "{ kind = server } | quantile_over_time(duration, .5, .99) by (name)",
    "{} | histogram_over_time(duration)",
    "{ kind = server } >> { status = error } | rate()",
];

impl Member {
    /// A query's response without its statistics; `None` if it is partial.
    async fn query_result(&self, path: &str, query: &str, more: &str) -> Option<Value> {
        let url = reqwest::Url::parse_with_params(&format!("http://{}{path}?{more}", self.http), [("q", query)]);
        let response = strict::get(url.unwrap()).await.unwrap();
        let is_complete = !response.headers().contains_key("x-vivace-partial");
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{query}: {text}");
        let mut response: Value = serde_json::from_str(&text).unwrap();
        response.as_object_mut().unwrap().remove("metrics");
        is_complete.then_some(response)
    }

    /// The number of row groups that this node has scanned for other nodes.
    async fn row_groups_for_others(&self) -> u64 {
        let page = strict::get(format!("http://{}/metrics", self.http)).await.unwrap();
        let page = page.text().await.unwrap();
        let line = page
            .lines()
            .find_map(|line| line.strip_prefix("vivace_row_groups_for_others_total "));
        line.unwrap().parse().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn distributed_and_local_queries_return_the_same_results() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |seeds: &[Arc<str>], share_after| {
        let shape = Shape {
            tail_age: "2s",
            shards: 16,
            share_after,
            ..LIVE
        };
        let folder = tempfile::tempdir().unwrap();
        start_with(folder, bucket.path(), seeds, "127.0.0.1:0", shape).await
    };
    let alone = start(&[], "30m").await;
    let seeds = [Arc::clone(&alone.peer)];
    let members = [alone, start(&seeds, "0s").await, start(&seeds, "0s").await];
    until("three copies of every shard", async || {
        members.iter().all(|member| member.observer.is_settled(3))
    })
    .await;
    let in_blocks = || -> u64 {
        let ring = members[0].observer.ring();
        let blocks = ring
            .state
            .catalog
            .view()
            .tenants()
            .flat_map(|(_, blocks)| blocks.iter());
        blocks.map(|block| block.spans).sum()
    };
    let mut written = 0;
    for seed in 0..3 {
        // The spans of the last round stay live.
        until("all spans are in blocks", async || in_blocks() >= written).await;
        write(&members[1], &Arc::new(Templates::new(seed)), SPANS).await;
        written += SPANS;
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let window = format!("start={}&end={}", now - 3_600, now + 3_600);
    let searches = SEARCHES.map(|query| ("/api/search", query, format!("{window}&limit=50")));
    // Finished steps, because the one under way differs from one request to the next.
    let steps = format!("start={}&end={now}&step=1s", now - 300);
    let metrics_queries = METRICS_QUERIES.map(|query| ("/api/metrics/query_range", query, steps.clone()));
    for (path, query, more) in searches.into_iter().chain(metrics_queries) {
        let mut results = Vec::new();
        for member in &members {
            until(&format!("{query} has a complete result"), async || {
                let response = member.query_result(path, query, &more).await;
                results.extend(response.clone());
                response.is_some()
            })
            .await;
        }
        assert_ne!(results[0], Value::Object(serde_json::Map::new()));
        assert!(
            results.iter().all(|response| *response == results[0]),
            "{query}: {results:#?}"
        );
    }
    assert!(members[0].row_groups_for_others().await > 0);
    for member in members {
        member.stop().await;
    }
}

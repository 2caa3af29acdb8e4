//! Tests of self-tracing, with nodes as the receivers.

use std::collections::BTreeSet;

use serde_json::json;
use vivace_e2e::client::{Otlp, Tempo, hex, with_query};
use vivace_e2e::process::{Node, free_addr};
use vivace_e2e::spans::{FullSpan, Workload, flatten};
use vivace_e2e::strict;

use crate::fixture::{Fixture, eventually, fixture};

const SECONDS: u64 = 120;
const CALLERS_TRACE: [u8; 16] = [0xab; 16];
const SECRET: &str = "s3cr3t";

/// Searches for a secret in [`CALLERS_TRACE`], and returns that trace from `receiver` once it has spans of all `names`.
pub(crate) async fn traced_search(node: &Node, receiver: &Node, names: &[&str]) -> Vec<FullSpan> {
    let path = with_query("/api/search", &[("q", &format!("{{ name != \"{SECRET}\" }}"))]).unwrap();
    let request = reqwest::Client::new().get(node.http_url() + &path);
    let request = request
        .header("traceparent", format!("00-{}-0101010101010101-01", hex(&CALLERS_TRACE)))
        .header("tracestate", format!("a={SECRET}"));
    assert!(strict::send(request).await.unwrap().status().is_success());
    let (tempo, mut spans) = (Tempo::new(&receiver.http_url(), None).unwrap(), Vec::new());
    eventually("all spans of the search, each with its parent", SECONDS, async || {
        spans = flatten(tempo.trace(CALLERS_TRACE).await.unwrap().resource_spans);
        let ids: BTreeSet<_> = spans.iter().map(|full| &full.span.span_id).collect();
        let mut parents = spans.iter().map(|full| &full.span.parent_span_id);
        names
            .iter()
            .all(|name| spans.iter().any(|full| full.span.name == *name))
            && parents.all(|parent| ids.contains(parent) || *parent == [1; 8])
    })
    .await;
    assert!(!format!("{spans:?}").contains(SECRET), "{spans:?}");
    spans
}

pub(crate) async fn count(receiver: &Node, query: &str) -> usize {
    let tempo = Tempo::new(&receiver.http_url(), None).unwrap();
    tempo.search(query, &[]).await.unwrap().traces.len()
}

/// Sends spans and waits for their block.
async fn flush(node: &Node, client: u16) {
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    otlp.export(Workload::starting_now(1).request(client, 0, 100)).await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("the flush", SECONDS, async || tempo.has_stored_all().await.unwrap()).await;
}

fn traced(test: &str, endpoint: &str, merges: bool) -> Fixture {
    let settings = json!({
        "self_tracing": {"endpoint": endpoint},
        "shards": {"count": 1},
        "compaction": {"enabled": merges, "interval": "1s"},
    });
    fixture(test, settings)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_a_flush_and_a_merge_are_traced() {
    let receiving = fixture("self_tracing::receiver", json!({}));
    let receiver = receiving.start().await;
    let sending = traced("self_tracing::sender", &receiver.otlp_http_url(), true);
    let node = sending.start().await;
    flush(&node, 0).await;
    traced_search(
        &node,
        &receiver,
        &["search", "queue", "snapshot", "plan", "scan", "read"],
    )
    .await;
    let mut client = 0;
    eventually("a merge", SECONDS, async || {
        client += 1;
        flush(&node, client).await;
        count(&receiver, r#"{ name = "merge" } > { name = "write" }"#).await > 0
    })
    .await;
    for step in ["build", "upload", "commit"] {
        let query = format!(r#"{{ name = "flush" && span.vivace.spans = 100 }} > {{ name = "{step}" }}"#);
        assert!(count(&receiver, &query).await > 0, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flush_of_own_spans_is_not_traced() {
    let receiving = fixture("self_tracing::last", json!({}));
    let receiver = receiving.start().await;
    let storing = traced("self_tracing::middle", &receiver.otlp_http_url(), false);
    let middle = storing.start().await;
    let sending = traced("self_tracing::first", &middle.otlp_http_url(), false);
    let first = sending.start().await;
    flush(&first, 0).await;
    // A node sends its last spans when it stops.
    first.stop().await.unwrap();
    eventually("a block of own spans", SECONDS, async || {
        !storing.parquet_files().is_empty()
    })
    .await;
    assert_eq!(count(&middle, r#"{ name = "flush" }"#).await, 1);
    middle.stop().await.unwrap();
    assert_eq!(count(&receiver, r#"{ name = "search" }"#).await, 1);
    assert_eq!(count(&receiver, r#"{ rootName != "search" }"#).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_is_down_is_logged_and_fails_no_query() {
    let sending = traced("self_tracing::down", &format!("http://{}", free_addr().unwrap()), false);
    let node = sending.start().await;
    eventually("the warning", SECONDS, async || {
        count(&node, "{}").await;
        node.process
            .lines()
            .iter()
            .any(|line| line.contains("self-tracing drops its spans"))
    })
    .await;
    node.stop().await.unwrap();
}

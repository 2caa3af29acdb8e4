//! Tests of span metrics, scraped from real nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use commands::load::report::LoadTotals;
use commands::load::template::Templates;
use commands::load::{LoadEnd, Plan, Protocol, run};
use model::TenantId;
use serde_json::json;

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;
use crate::{cluster, strict};

/// The calls counter by service, scraped from a node.
async fn calls(http: SocketAddr) -> BTreeMap<String, f64> {
    let response = strict::get(format!("http://{http}/metrics/spans")).await.unwrap();
    let kind = response.headers()["content-type"].to_str().unwrap().to_owned();
    assert!(kind.starts_with("application/openmetrics-text"), "{kind}");
    let text = response.text().await.unwrap();
    assert!(text.ends_with("# EOF\n"));
    let mut calls = BTreeMap::new();
    for line in text.lines() {
        let Some(rest) = line.strip_prefix("traces_spanmetrics_calls_total{") else {
            continue;
        };
        let (_, rest) = rest.split_once("service=\"").unwrap();
        let (service, rest) = rest.split_once('"').unwrap();
        let (_, value) = rest.rsplit_once(' ').unwrap();
        *calls.entry(service.to_owned()).or_default() += value.parse::<f64>().unwrap();
    }
    calls
}

/// Span counts by service from a TraceQL query. Rates would not add up to them, because that of the step under way is an estimate.
/// With `extrapolated`, spans are weighted to compensate for sampling.
async fn queried_counts(http: SocketAddr, extrapolated: bool) -> BTreeMap<String, f64> {
    let hint = if extrapolated { "" } else { "with(extrapolate=false)" };
    let query = format!("%7B%7D%7Ccount_over_time()by(resource.service.name){hint}");
    let url = format!("http://{http}/api/metrics/query_range?q={query}&since=2h&step=60s");
    let response = strict::get(url).await.unwrap();
    let found: serde_json::Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
    let counted = found["series"].as_array().unwrap().iter().map(|series| {
        let service = series["labels"][0]["value"]["stringValue"].as_str().unwrap_or_default();
        let samples = series["samples"].as_array().unwrap().iter();
        let counts = samples.filter_map(|sample| sample["value"].as_f64());
        (service.to_owned(), counts.sum::<f64>())
    });
    counted.filter(|(_, spans)| *spans > 0.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scraper_reads_what_a_query_counts() {
    for is_weighted in [true, false] {
        assert_scrape_matches_query(is_weighted).await;
    }
}

/// `is_weighted`: whether spans are weighted to compensate for sampling.
async fn assert_scrape_matches_query(is_weighted: bool) {
    let folder = tempfile::tempdir().unwrap();
    let settings = format!(
        "
flush: {{tail_age: 1s}}
limits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB}}}}
span_metrics:
  interval: 1s
  defaults:
    processors: [span-metrics, service-graphs]
    span_metrics: {{enable_tracestate_span_multiplier: {is_weighted}}}
"
    );
    let node = start_with(&folder.path().join("data"), &settings).await;
    assert!(calls(node.http).await.is_empty());
    let templates = Arc::new(Templates::new(7));
    let plan = Plan {
        endpoint: node.otlp_grpc,
        protocol: Protocol::Grpc,
        rate: None,
        until: LoadEnd::Spans(templates.spans()),
        connections: 2,
        in_flight: 4,
        tenant: None,
        authorization: None,
        encryption: None,
        retry_for: Duration::from_secs(60),
    };
    run(&plan, Arc::clone(&templates), &Arc::new(LoadTotals::default())).await;
    calls(node.http).await;
    // New series report 0 for one interval.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let counted = queried_counts(node.http, is_weighted).await;
    assert!(counted.len() > 3, "{counted:?}");
    let equals_spans_sent = counted.values().sum::<f64>() == templates.spans() as f64;
    assert_ne!(equals_spans_sent, is_weighted, "some of the spans are sampled");
    assert_eq!(calls(node.http).await, counted);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_span_of_a_cluster_is_counted_by_one_node() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |join: &[Arc<str>]| {
        let folder = tempfile::tempdir().unwrap();
        cluster::start_with(folder, bucket.path(), join, "127.0.0.1:0", cluster::LIVE).await
    };
    let mut members = vec![start(&[]).await];
    let join = [Arc::clone(&members[0].peer)];
    members.push(start(&join).await);
    members.push(start(&join).await);
    cluster::until("three copies of every shard", async || {
        members.iter().all(|member| member.observer.is_settled(3))
    })
    .await;
    let templates = Arc::new(Templates::new(7));
    cluster::write(&members[1], &templates, templates.spans()).await;
    let sum = async || {
        let mut sum = BTreeMap::new();
        for member in &members {
            for (service, calls) in calls(member.http).await {
                *sum.entry(service).or_default() += calls;
            }
        }
        sum
    };
    sum().await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(sum().await, queried_counts(members[0].http, true).await);
    // The operator reads how many series each tenant has.
    let mut label_sets = 0;
    for member in &members {
        let response = strict::get(format!("http://{}/admin/v1/status", member.admin))
            .await
            .unwrap();
        let status: serde_json::Value = serde_json::from_str(&response.text().await.unwrap()).unwrap();
        let tenant = &status["spanMetrics"]["tenants"][TenantId::SINGLE];
        label_sets += tenant["labelSets"].as_u64().unwrap_or_default();
    }
    assert!(label_sets > 0);
    for member in members {
        member.stop().await;
    }
}

/// A request with one span that has just ended.
fn one_span(service: &str, kind: u8, id: u64, parent: u64) -> String {
    let now = now_unix_nanos().to_string();
    let span = json!({
        "traceId": format!("{:032x}", 7), "spanId": format!("{id:016x}"), "parentSpanId": format!("{parent:016x}"),
        "name": "GET", "kind": kind, "startTimeUnixNano": now, "endTimeUnixNano": now,
    });
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
    json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]}).to_string()
}

async fn post(node: &Running, body: &str) {
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    let post = post.header("content-type", "application/json").body(body.to_owned());
    assert_eq!(strict::send(post).await.unwrap().status(), 200);
}

/// The client span is already in a block when the server span arrives, and both are sent three times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_between_services_is_counted_once_across_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "
flush: {tail_age: 1s}
span_metrics: {interval: 1s, defaults: {processors: [span-metrics, service-graphs], service_graphs: {wait: 2m}}}
";
    let node = start_with(&folder.path().join("data"), settings).await;
    for (service, kind, id, parent) in [("shop", 3, 1, 9), ("stock", 2, 2, 1)] {
        let body = one_span(service, kind, id, parent);
        for _ in 0..3 {
            post(&node, &body).await;
        }
        node.wait_until_flushed().await;
    }
    calls(node.http).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let expected = ["shop", "stock"].map(|service| (service.to_owned(), 1.0));
    assert_eq!(calls(node.http).await, expected.into());
    let page = node.page("/metrics/spans").await;
    let mut edges = page
        .lines()
        .filter(|line| line.starts_with("traces_service_graph_request_total{"));
    let edge = edges.next().unwrap();
    assert!(
        edge.contains("client=\"shop\"") && edge.contains("server=\"stock\""),
        "{edge}"
    );
    assert_eq!(edge.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap(), 1.0);
    assert_eq!(edges.next(), None);
    node.stop().await;
}

/// A new series reports 0 for one interval, which here outlasts the test, so only the final values can be nonzero.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_serves_a_final_scrape() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "span_metrics: {interval: 5m, defaults: {processors: [span-metrics]}}";
    let node = start_with(&folder.path().join("data"), settings).await;
    post(&node, &one_span("shop", 2, 1, 9)).await;
    assert_eq!(calls(node.http).await, [("shop".to_owned(), 0.0)].into());
    let url = format!("http://{}/metrics/spans", node.http);
    let stopping = tokio::spawn(node.stop());
    loop {
        // Connections that were open before are closed.
        let page = match strict::get(&url).await {
            Ok(response) => response.text().await.unwrap(),
            Err(error) => error.to_string(),
        };
        let mut lines = page.lines();
        if lines.any(|line| line.starts_with("traces_spanmetrics_calls_total{") && line.ends_with(" 1")) {
            break;
        }
        assert!(!stopping.is_finished(), "{page}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    stopping.await.unwrap();
}

/// A refused scrape would lose every series.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_response_size_limit_does_not_apply_to_scrapes() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "query: {response_bytes_max: 64KiB}\nspan_metrics: {defaults: {processors: [span-metrics]}}";
    let node = start_with(&folder.path().join("data"), settings).await;
    for id in 1..=10 {
        let service = format!("{id}{}", "x".repeat(1000));
        post(&node, &one_span(&service, 2, id, 9)).await;
    }
    assert_eq!(calls(node.http).await.len(), 10);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_processors_there_is_no_page() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(&folder.path().join("data"), "").await;
    let response = strict::get(format!("http://{}/metrics/spans", node.http))
        .await
        .unwrap();
    let (status, text) = (response.status(), response.text().await.unwrap());
    assert!(
        status == 404 && text.contains("span_metrics.defaults"),
        "{status} {text}"
    );
    node.stop().await;
}

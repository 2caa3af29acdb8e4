//! Tests of a node under ten times its limits. Each request is refused or stopped with the name of the limit, the total
//! memory of concurrent queries is bounded, and another tenant is served throughout.

use reqwest::StatusCode;
use serde_json::json;
use vivace_e2e::noisy_neighbour::{self, GREEDY, Overload, QUIET, QueryClient, QuietClient, expensive_queries};
use vivace_e2e::process::Node;

use crate::fixture::{Fixture, eventually, fixture};

const MIB: u64 = 1 << 20;

/// Starts a node and loads spans of both tenants into blocks.
async fn start_with_spans(fixture: Fixture, spans: u32) -> (Fixture, Node) {
    let node = fixture.start().await;
    noisy_neighbour::load(&node, spans).await.unwrap();
    let metrics = QueryClient::of(&node, QUIET).unwrap();
    eventually("everything in blocks", 120, async || {
        let (_, text) = metrics.query("/metrics", &[]).await.unwrap();
        text.lines().any(|line| line == "vivace_live_spans 0")
    })
    .await;
    (fixture, node)
}

/// A query's URL parameters.
type Parameters<'a> = Vec<(&'a str, &'a str)>;

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_a_limit_is_refused_with_the_limits_name() {
    let fixture = fixture("abuse::ten_times", noisy_neighbour::settings());
    let node = fixture.start().await;
    let query_client = QueryClient::of(&node, GREEDY).unwrap();
    let many = |piece: &str, between: &str, count: usize| vec![piece; count].join(between);
    let nested = format!("{{ {}.a{} }}", "(".repeat(640), ")".repeat(640));
    let patterns = format!("{{ {} }}", many(".a =~ \"x.*\"", " || ", 160));
    let huge = "{ .a =~ \"(a{1000}){1000}\" }";
    let by = format!("{{ }} | rate() by({})", many(".a", ", ", 50));
    let search = "/api/search";
    let range = "/api/metrics/query_range";
    let spansets = many("{ }", " >> ", 640);
    let stages = format!("{{ }} | {}", many("count() > 0", " | ", 1_280));
    let cases: [(&str, Parameters<'_>, &str); 9] = [
        (search, vec![("q", &spansets)], "more than 64 spanset filters"),
        (search, vec![("q", &stages)], "more than 128 pipeline stages"),
        (search, vec![("q", &nested)], "64"),
        (search, vec![("q", &patterns)], "16 regular expressions"),
        (search, vec![("q", huge)], "regular expression"),
        (
            search,
            vec![("q", "{ }"), ("spss", "1000")],
            "spans per span set exceeds 100",
        ),
        (
            range,
            vec![("q", "{ } | rate()"), ("since", "24h"), ("step", "864ms")],
            "10000",
        ),
        (range, vec![("q", &by)], "5 by()"),
        (range, vec![("q", "{ } | compare({ }, 10000)")], "1000"),
    ];
    let mut failures = Vec::new();
    for (path, parameters, name) in cases {
        let (status, message) = query_client.query(path, &parameters).await.unwrap();
        let is_refused = status == StatusCode::BAD_REQUEST || status == StatusCode::URI_TOO_LONG;
        if !is_refused || !message.contains(name) {
            let query: String = parameters[0].1.chars().take(60).collect();
            failures.push(format!("{query}: {name} wanted: {status} {message}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    node.assert_no_panic().unwrap();
    node.stop().await.unwrap();
}

/// While other tenants overload the node, all queries and writes of a well-behaved tenant succeed.
///
/// The slowdown is not asserted, because it depends on the machine's load; the benchmark `neighbours` prints it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn another_tenant_is_served_during_an_overload() {
    let fixture = fixture("abuse::neighbours", noisy_neighbour::settings());
    let (_fixture, node) = start_with_spans(fixture, 60_000).await;
    let mut quiet = QuietClient::of(&node).unwrap();
    let mut overload = Overload::start(&node).unwrap();
    eventually("the overload has started", 120, async || {
        overload.check().unwrap();
        overload.answered() > 0 && overload.throttled() > 0
    })
    .await;
    for _ in 0..100 {
        quiet.query_and_write().await.unwrap();
    }
    overload.check().unwrap();
    drop(overload);
    node.assert_no_panic().unwrap();
    node.stop().await.unwrap();
}

fn peak_rss(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.process.id().unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().strip_suffix("kB").unwrap().trim().parse::<u64>().unwrap() << 10
}

/// Sixteen concurrent queries of at most 50 MB each: the process's memory stays within that bound, and a query that
/// needs more fails with the limit's name.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn memory_of_sixteen_queries_is_bounded() {
    let mut settings = noisy_neighbour::settings();
    settings["limits"]["defaults"]["query_memory_max"] = json!("50MB");
    settings["limits"]["defaults"]["queries_memory_max"] = json!("400MB");
    settings["limits"]["tenants"][GREEDY]["queries_concurrent_max"] = json!(16);
    let fixture = fixture("abuse::memory", settings);
    let (_fixture, node) = start_with_spans(fixture, 100_000).await;
    let quiet = QueryClient::of(&node, QUIET).unwrap();
    // The memory of open blocks does not count as query memory.
    for query in ["{ .nope = 1 || name = \"nope\" }", "{ } | select(.nope)"] {
        assert!(
            quiet
                .query("/api/search", &[("q", query)])
                .await
                .unwrap()
                .0
                .is_success()
        );
    }
    let before = peak_rss(&node);
    let queries = expensive_queries();
    let tasks = (0..16).map(|n| {
        let (path, parameters) = queries[n % queries.len()].clone();
        let query_client = QueryClient::of(&node, GREEDY).unwrap();
        tokio::spawn(async move {
            let parameters: Vec<(&str, &str)> = parameters.iter().map(|(k, v)| (*k, &**v)).collect();
            query_client.query(path, &parameters).await.unwrap()
        })
    });
    let mut refused = 0;
    for task in tasks.collect::<Vec<_>>() {
        let (status, message) = task.await.unwrap();
        if status.is_success() {
            continue;
        }
        refused += 1;
        let names = [
            "query_memory_max: 50MB",
            "query_memory_max: 50000000",
            "queries_memory_max",
            "memory.queries",
        ];
        let others = ["query_samples_max", "query.response_bytes_max", "timeout"];
        let is_named = names.iter().chain(&others).any(|name| message.contains(name));
        assert!(is_named, "{status} {message}");
    }
    assert!(refused > 0, "some queries must exceed 50 MB");
    let grown = peak_rss(&node).saturating_sub(before);
    // The tenant's query memory, the same again for responses being written, and the allocator's overhead.
    let bound = 2 * 400_000_000 + 128 * MIB;
    assert!(grown <= bound, "grown by {} MiB", grown / MIB);
    println!(
        "peak RSS {} MiB, {} MiB more than before",
        peak_rss(&node) / MIB,
        grown / MIB
    );
    node.assert_no_panic().unwrap();
    node.stop().await.unwrap();
}

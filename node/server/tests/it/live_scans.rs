//! Tests that every kind of query runs at the leaders of the live spans: the answers are those of one node, and the
//! requests and bytes between nodes are counted.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use traffic::template::{PREFIX_BYTES, Templates};

use crate::cluster::{LIVE, Member, Shape, start_with, until};
use crate::compare::traffic;
use crate::live_limits::now_unix_nanos;
use crate::strict;
use crate::test_server::new_client;

/// The goal for a first search in a cluster of six.
const QUERY_BYTES_MAX: u64 = 500_000;
/// Counted where a query is coordinated.
const SCAN_BYTES: &str = "vivace_live_scan_bytes_total";
const MIRRORED_BYTES: &str = "vivace_mirrored_bytes_total";
/// Counted at the leaders.
const SCANS: &str = "vivace_live_scans_for_others_total";

/// One node and a cluster of three with the same spans. In the cluster, those of every other request are in blocks.
struct Twins {
    alone: Member,
    members: Vec<Member>,
    _buckets: [tempfile::TempDir; 2],
}

impl Twins {
    async fn start(limits: &'static str) -> Self {
        let buckets = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let shape = Shape {
            shards: 8,
            limits,
            ..LIVE
        };
        let start = async |bucket: usize, seeds: &[Arc<str>]| {
            let folder = tempfile::tempdir().unwrap();
            start_with(folder, buckets[bucket].path(), seeds, "127.0.0.1:0", shape).await
        };
        let spans = traffic("catalog=query-per-product", 4.0, ["aaaaaaaa", "bbbbbbbb"]);
        let (alone, first) = (start(0, &[]).await, start(1, &[]).await);
        send(&alone, &spans, |_| true).await;
        // The first generations are flushed when the other nodes join.
        send(&first, &spans, |request| request % 2 == 0).await;
        let seeds = [Arc::clone(&first.peer)];
        let members = vec![first, start(1, &seeds).await, start(1, &seeds).await];
        until("each node leads its share of the shards", async || {
            members.iter().all(|member| {
                let (view, replicas) = (member.observer.ring(), member.observer.replicas());
                let shards = &view.state.map.shards;
                let leads = |replica: &datastore::admin_api::observer::ReplicaStatus| {
                    let preferred = shards.get(&replica.key.shard).map(|shard| shard.preferred);
                    replica.group.leadership.leader == preferred
                };
                let leaders = BTreeSet::from_iter(shards.values().map(|shard| shard.preferred));
                member.observer.is_settled(3) && leaders.len() == 3 && replicas.iter().all(leads)
            })
        })
        .await;
        send(&members[1], &spans, |request| request % 2 == 1).await;
        Self {
            alone,
            members,
            _buckets: buckets,
        }
    }

    async fn count(&self, name: &str) -> u64 {
        let mut sum = 0.0;
        for member in &self.members {
            let page = strict::get(format!("http://{}/metrics", member.http)).await.unwrap();
            let page = page.text().await.unwrap();
            let mut values = page
                .lines()
                .filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            sum += values.next().expect(name).parse::<f64>().unwrap();
        }
        sum as u64
    }

    /// Asserts that each member answers as the single node does. Returns the answer.
    async fn same_answer(&self, path: &str, consistency: &str) -> Value {
        let expected = answer(&self.alone, path, consistency).await;
        for member in &self.members {
            assert_eq!(answer(member, path, consistency).await, expected, "{path}");
        }
        expected
    }

    async fn stop(self) {
        for member in self.members.into_iter().chain([self.alone]) {
            member.stop().await;
        }
    }
}

async fn send(member: &Member, templates: &Templates, is_sent: impl Fn(usize) -> bool) {
    let (client, base) = (new_client(), templates.base_in_the_past(0, 0).unwrap());
    for request in (0..templates.len()).filter(|request| is_sent(*request)) {
        let body = templates.copy(0, request, base).split_off(PREFIX_BYTES);
        until("a request is stored", async || {
            let post = client.post(format!("http://{}/v1/traces", member.otlp_http));
            let post = post.header("content-type", "application/x-protobuf").body(body.clone());
            post.send().await.is_ok_and(|response| response.status() == 200)
        })
        .await;
    }
}

/// The first complete answer, without its statistics.
async fn answer(member: &Member, path: &str, consistency: &str) -> Value {
    let (client, mut answer) = (new_client(), Value::Null);
    until(&format!("{path} has a complete answer"), async || {
        let request = client.get(format!("http://{}{path}", member.http));
        let response = strict::send(request.header("x-vivace-consistency", consistency))
            .await
            .unwrap();
        let (is_complete, status) = (!response.headers().contains_key("x-vivace-partial"), response.status());
        let text = response.text().await.unwrap();
        assert!(status.is_success(), "{path}: {status} {text}");
        answer = serde_json::from_str(&text).unwrap();
        is_complete
    })
    .await;
    answer.as_object_mut().unwrap().remove("metrics");
    answer
}

/// A path with the last ten minutes and the query `q`.
fn with_query(path: &str, query: &str) -> String {
    let now = now_unix_nanos() as u64 / 1_000_000_000;
    // Rates and quantiles of the step under way differ from one request to the next.
    let is_by_step = query.contains("rate()") || query.contains("quantile");
    let window = [now - 600, if is_by_step { now / 60 * 60 } else { now + 60 }].map(|time| time.to_string());
    let params = [("q", query), ("start", &window[0]), ("end", &window[1])];
    let url = reqwest::Url::parse_with_params(&format!("http://node{path}"), params).unwrap();
    format!("{}?{}", url.path(), url.query().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_query_sends_one_request_to_each_leader_and_copies_no_spans() {
    let twins = Twins::start("").await;
    let live = twins.count("vivace_live_spans").await;
    assert!(live > 2_000, "{live} live spans");
    let range = "/api/metrics/query_range?step=60s";
    let newest = twins.same_answer(&with_query("/api/search", "{}"), "strict").await;
    let id = newest["traces"][0]["traceID"].as_str().unwrap();
    let id = format!("{id:0>32}");
    // Each with a text that its answer has.
    let queries = [
        (
            with_query("/api/search", "{ kind = server } >> { kind = client } | count() > 3"),
            "traceID",
        ),
        (with_query("/api/search", "{} with(slowest=true)"), "traceID"),
        (
            with_query(range, "{} | quantile_over_time(duration, .99) by (name)"),
            "samples",
        ),
        (
            with_query(range, "{ kind = server } >> {} | rate() by (resource.service.name)"),
            "samples",
        ),
        (
            with_query(range, "{ name =~ \"SELECT.*\" } | compare({ duration > 2ms }, 2)"),
            "samples",
        ),
        (with_query("/api/v2/search/tags", "{ kind = client }"), "service.name"),
        (
            with_query(
                "/api/v2/search/tag/resource.service.version/values",
                "{ kind = server }",
            ),
            "3.19.0",
        ),
    ];
    let mirrored = twins.count(MIRRORED_BYTES).await;
    for (path, text) in &queries {
        let before = [twins.count(SCANS).await, twins.count(SCAN_BYTES).await];
        let answer = twins.same_answer(path, "strict").await;
        assert!(answer.to_string().contains(text), "{path}: {answer}");
        // Three coordinating nodes, with two peers each. An earlier trace may be the slowest, so running ones are asked for too.
        let rounds = 1 + u64::from(path.contains("slowest"));
        assert_eq!(twins.count(SCANS).await - before[0], 3 * 2 * rounds, "{path}");
        let bytes = (twins.count(SCAN_BYTES).await - before[1]) / 3;
        println!("{bytes} bytes for {live} live spans: {path}");
        assert!(bytes < QUERY_BYTES_MAX, "{bytes} bytes for {path}");
    }
    // A strict lookup is forwarded to the leader. Blocks reorder attributes, so the single node's bytes differ.
    let lookup = format!("/api/v2/traces/{id}");
    let forwarded = answer(&twins.members[0], &lookup, "strict").await;
    for consistency in ["recent", "stale"] {
        twins.same_answer(&queries[0].0, consistency).await;
        for member in &twins.members {
            assert!(answer(member, &lookup, consistency).await == forwarded, "{consistency}");
        }
    }
    let by_id = with_query("/api/search", &format!("{{ trace:id = \"{id}\" }}"));
    let before = twins.count(SCANS).await;
    assert_eq!(
        twins.same_answer(&by_id, "strict").await["traces"][0],
        newest["traces"][0]
    );
    assert_eq!(
        twins.count(SCANS).await - before,
        2,
        "only the leader of the trace is asked"
    );

    let selection = with_query("/api/compare", "{ resource.service.version = \"3.19.0\" }");
    for (path, verdict) in [("/api/compare?service=catalog", "fail"), (&*selection, "different")] {
        let expected = answer(&twins.alone, path, "strict").await;
        assert_eq!(expected["result"]["verdict"], verdict, "{expected}");
        let found = answer(&twins.members[2], path, "strict").await;
        assert_eq!(found["result"], expected["result"], "{path}");
        assert_eq!(found["requests"], expected["requests"], "{path}");
    }
    for by in ["service", "operation", "pod", "call"] {
        let path = format!("/api/counts?by={by}&since=3h");
        let expected = answer(&twins.alone, &path, "strict").await;
        assert!(expected["rows"][0]["count"].as_u64() > Some(0), "{expected}");
        assert_eq!(
            answer(&twins.members[2], &path, "strict").await["rows"],
            expected["rows"],
            "{path}"
        );
    }
    // One end for both, because the silence since the last span becomes a cause at some second.
    let changes = &format!("/api/changes?end={}", now_unix_nanos() / 1_000_000_000);
    let expected = answer(&twins.alone, changes, "strict").await;
    let found = answer(&twins.members[2], changes, "strict").await;
    assert_eq!(
        (&found["result"], &found["traces"]),
        (&expected["result"], &expected["traces"])
    );
    let trial = new_client().post(format!("http://{}/api/retention/try", twins.members[0].http));
    let trial = trial.json(&json!({"keep": ["{} | count() > 1"]})).send().await.unwrap();
    let trial = trial.text().await.unwrap();
    assert!(
        trial.contains("keep, all together") && !trial.contains("incomplete"),
        "{trial}"
    );

    // A slow scan is watched with requests for no entries, whose responses have a few bytes.
    let mirrored = twins.count(MIRRORED_BYTES).await - mirrored;
    assert!(mirrored < 10_000, "{mirrored} bytes were copied");
    twins.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn erased_traces_are_found_and_hidden_at_every_node_without_copying_spans() {
    let twins = Twins::start(", erase: ['{ resource.service.version = \"3.19.0\" }']").await;
    let (mirrored, scan_bytes) = (twins.count(MIRRORED_BYTES).await, twins.count(SCAN_BYTES).await);
    let matches = with_query("/api/search", "{ resource.service.version = \"3.19.0\" }");
    for member in twins.members.iter().chain([&twins.alone]) {
        until("the matches are hidden", async || {
            let found = answer(member, &matches, "strict").await;
            found["traces"].as_array().is_none_or(Vec::is_empty)
        })
        .await;
    }
    let range = "/api/metrics/query_range?step=60s";
    for path in [
        with_query("/api/search?limit=50", "{ resource.service.name = \"catalog\" }"),
        with_query(range, "{} | count_over_time() by (resource.service.version)"),
        with_query(range, "{} >> {} | count_over_time() by (resource.service.version)"),
        with_query("/api/v2/search/tag/resource.service.version/values", "{}"),
    ] {
        let answer = twins.same_answer(&path, "strict").await.to_string();
        assert!(answer.len() > 100 && !answer.contains("3.19.0"), "{path}: {answer}");
    }
    assert!(twins.count(SCAN_BYTES).await > scan_bytes);
    let mirrored = twins.count(MIRRORED_BYTES).await - mirrored;
    assert!(mirrored < 10_000, "{mirrored} bytes were copied");
    twins.stop().await;
}

//! Non-interference: two stores that differ only in what a view hides give that view the same answers, on every route.
//!
//! A reader with all rights asks first, so every cache holds foreign data. A route of the OpenAPI document, a gRPC method or an MCP
//! tool that [`requests`] does not ask fails the test. The reader also writes: [`forgeries`] of the foreign spans that it is shown.

mod forgeries;
mod requests;
mod spans;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use model::otlp::members;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use proptest::strategy::{Strategy, ValueTree as _};
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};

use self::requests::{Ask, MCP};
use self::spans::{SECRET, Stores};
use crate::cluster::{LIVE, Member, Shape, start_with, until};
use crate::parts_and_links::{now_unix_nanos, post, send};
use crate::test_server::{framed, grpc_call};

const ALL: &str = "the-token-of-a-reader-with-all-rights";
const TEAM: &str = "the-token-of-a-reader-from-team-shop";

fn with_view(settings: &mut settings::NodeSettings) {
    let [all, team] = [ALL, TEAM].map(|token| {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token.as_bytes());
        settings::TokenDigest(digest.as_ref().try_into().unwrap())
    });
    let more = settings::parse(&format!(
        r#"{{query: {{zipkin: {{autocomplete_keys: [x, z]}}, jaeger: {{address: 0}}, mcp_enabled: true, share_after: 0s}}, access: {{grants: [
            {{name: all, token_sha256: ['{all}'], roles: [read, write, metrics]}},
            {{name: shop, token_sha256: ['{team}'], roles: [read, write], resource: {{team: shop}}, spans: '{{ resource.team = "shop" }}', hide: [z, user.email, 'gen_ai.*']}}]}}}}"#
    ));
    let more = more.unwrap();
    (settings.query, settings.access) = (more.query, more.access);
    let declared = settings::parse("limits: {defaults: {saved_queries: [{name: all, query: '{ }', views: ['*']}]}}");
    settings.limits.defaults.saved_queries = declared.unwrap().limits.defaults.saved_queries;
}

fn draw<T>(runner: &mut TestRunner, strategy: impl Strategy<Value = T>) -> T {
    strategy.new_tree(runner).unwrap().current()
}

#[derive(Debug, PartialEq)]
struct Answer {
    /// The status of HTTP, or of gRPC.
    status: String,
    body: String,
}

impl Answer {
    fn is_ok(&self) -> bool {
        ["200", "0"].contains(&self.status.as_str())
    }
}

/// The rows of a Parquet file, sorted: their order is that of the chunks.
fn rows(file: Bytes) -> String {
    let reader = SerializedFileReader::new(file).unwrap();
    let mut rows = Vec::from_iter(reader.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()));
    rows.sort();
    rows.join("\n")
}

/// A reply to another cluster, without the id of its own, which is the first field of its record 1.
fn without_origin(reply: &[u8]) -> String {
    let origin = members(members(reply, 1).last().unwrap().unwrap(), 1)
        .last()
        .unwrap()
        .unwrap();
    reply
        .escape_ascii()
        .to_string()
        .replace(&origin.escape_ascii().to_string(), "")
}

/// Asks until the answer is complete, and in one message.
async fn ask(node: &Member, token: &str, ask: &Ask) -> Answer {
    let (client, bearer, mut answer) = (crate::cluster::http_client(), format!("Bearer {token}"), None);
    until(&format!("{ask:?} has a complete answer"), async || {
        let url = format!("http://{}{}", node.http, ask.path);
        let request = match &ask.body {
            requests::Body::None => client.get(url),
            requests::Body::Json(body) => client.post(url).json(body),
            requests::Body::Forwarded(question) => client.post(url).body(question.clone()),
            requests::Body::Call(message) => {
                let response = grpc_call(
                    node.http,
                    &ask.path,
                    &[("authorization", &bearer)],
                    framed(false, message),
                )
                .await;
                let body = format!("{}{}", response.message, response.messages.concat().escape_ascii());
                let has_previews = ask.path.starts_with("/tempopb") && response.messages.len() > 1;
                let is_final = !has_previews && !response.headers.contains_key("x-vivace-partial");
                answer = Some(Answer {
                    status: response.code,
                    body,
                });
                return is_final || token == ALL;
            }
        };
        let response = request
            .bearer_auth(token)
            .header("x-vivace-fields", "all")
            .send()
            .await
            .unwrap();
        let partial = response
            .headers()
            .get("x-vivace-partial")
            .map(|reason| reason.as_bytes().escape_ascii().to_string());
        let (status, body) = (response.status().as_str().to_owned(), response.bytes().await.unwrap());
        let body = if body.starts_with(b"PAR1") {
            rows(body)
        } else if status == "200" && matches!(ask.body, requests::Body::Forwarded(_)) {
            without_origin(&body)
        } else {
            String::from_utf8_lossy(&body).into_owned()
        };
        // Links to spans that were never sent make an answer partial for good.
        let is_final = status != "503" && partial.as_ref().is_none_or(|reason| reason.contains("link"));
        answer = Some(Answer {
            status,
            body: body + &partial.unwrap_or_default(),
        });
        is_final
    })
    .await;
    answer.unwrap()
}

fn spans_in_blocks(node: &Member) -> u64 {
    let ring = node.observer.ring();
    let blocks = ring
        .state
        .catalog
        .view()
        .tenants()
        .flat_map(|(_, blocks)| blocks.iter());
    blocks.map(|block| block.spans).sum()
}

async fn start(nodes: u32, is_flushed: bool, bucket: &std::path::Path, spans: &Value) -> Vec<Member> {
    let shape = Shape {
        tail_age: if is_flushed { "1s" } else { "1h" },
        replicas: nodes,
        shards: 4,
        compaction: "{enabled: false}",
        adjust: with_view,
        ..LIVE
    };
    let mut members: Vec<Member> = Vec::new();
    for _ in 0..nodes {
        let seeds = Vec::from_iter(members.first().map(|first| Arc::clone(&first.peer)));
        members.push(start_with(tempfile::tempdir().unwrap(), bucket, &seeds, "127.0.0.1:0", shape).await);
    }
    until("all copies of every shard", async || {
        members.iter().all(|member| member.observer.is_settled(nodes as usize))
    })
    .await;
    // Two flushes split some traces, and give other nodes enough blocks to help with a scan.
    let (spans, mut sent) = (spans["resourceSpans"].as_array().unwrap(), 0);
    for is_late in [false, true] {
        let batch = spans.iter().enumerate().filter(|(at, _)| (at % 16 == 0) == is_late);
        let batch = Vec::from_iter(batch.map(|(_, span)| span));
        sent += batch.len() as u64;
        let request = post(members[0].otlp_http, "/v1/traces", &json!({"resourceSpans": batch}));
        assert_eq!(send(request.bearer_auth(ALL)).await, json!({}));
        until("all spans are in blocks", async || {
            !is_flushed || spans_in_blocks(&members[0]) >= sent
        })
        .await;
    }
    members
}

/// Everything that the node offers to a reader.
async fn doors(node: &Member) -> BTreeSet<String> {
    let json = async |request| serde_json::from_str::<Value>(&ask(node, TEAM, &request).await.body).unwrap();
    let document = json(Ask::get("/api/openapi.json", &[])).await;
    let is_read = |item: &Value| {
        item.as_object()
            .unwrap()
            .values()
            .any(|operation| operation["x-roles"].to_string().contains("read"))
    };
    let routes = document["paths"]
        .as_object()
        .unwrap()
        .iter()
        .filter(|(_, item)| is_read(item));
    let mut doors = BTreeSet::from_iter(routes.map(|(path, _)| path.clone()));
    let tools = json(Ask::post(
        MCP,
        json!({"jsonrpc": "2.0", "id": 1, "method": "tools/list"}),
    ))
    .await;
    let tools = tools["result"]["tools"].as_array().unwrap().iter();
    doors.extend(tools.map(|tool| tool["name"].as_str().unwrap().to_owned()));
    let unknown = ask(node, TEAM, &Ask::call("/tempopb.StreamingQuerier/Unknown", Vec::new()))
        .await
        .body;
    let methods = unknown.split_once(" has ").unwrap().1.replace(" and ", ", ");
    doors.extend(
        methods
            .split(", ")
            .map(|method| format!("/tempopb.StreamingQuerier/{method}")),
    );
    doors
}

/// The web UI then analyses the view's traces.
async fn assert_no_time_is_recorded_for_a_view(node: &Member) {
    let listing = async |token| {
        let answer = ask(node, token, &Ask::get("/api/incidents", &[])).await;
        serde_json::from_str::<Value>(&answer.body).unwrap()
    };
    until("incidents are recorded", async || {
        listing(ALL).await["recordedSince"].is_number()
    })
    .await;
    assert_eq!(listing(TEAM).await, json!({"incidents": [], "recordedSince": null}));
}

/// Requests for some error groups that the view has, and some that a reader with all rights is shown.
async fn error_group_requests(node: &Member, now: u64) -> Vec<Ask> {
    let mut asks = Vec::new();
    for token in [TEAM, ALL] {
        let listing = ask(node, token, &requests::errors(None, now)).await.body;
        let listing: Value = serde_json::from_str(&listing).unwrap();
        let groups = listing["groups"].as_array().unwrap().iter().take(20);
        asks.extend(groups.map(|group| requests::errors(group["id"].as_str(), now)));
    }
    asks
}

async fn check(nodes: u32, is_flushed: bool) {
    let mut runner = TestRunner::deterministic();
    // An answer about a step that reaches the present depends on the clock.
    let now = (now_unix_nanos() / 1_000_000_000 / 600 - 1) * 600;
    let stores = Stores::random(&mut runner, now);
    let buckets = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (one, other) = tokio::join!(
        Box::pin(start(nodes, is_flushed, buckets[0].path(), &stores.with_secrets)),
        Box::pin(start(nodes, is_flushed, buckets[1].path(), &stores.without))
    );
    let receipts = tokio::join!(
        forgeries::send_all(&one[0], &stores.without),
        forgeries::send_all(&other[0], &stores.without)
    );
    assert_eq!(receipts.0, receipts.1);
    for (node, sent) in [(&one[0], &stores.with_secrets), (&other[0], &stores.without)] {
        let sent = sent["resourceSpans"].as_array().unwrap().len() as u64 + forgeries::SPANS;
        until("all forgeries are in blocks", async || {
            !is_flushed || spans_in_blocks(node) >= sent
        })
        .await;
    }
    let (mut asked, mut answered, mut telling) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let mut leaks = Vec::new();
    let all = [
        requests::all(&mut runner, now),
        error_group_requests(&one[0], now).await,
    ];
    for (at, request) in all.iter().flatten().enumerate() {
        let (one, other) = (&one[at % one.len()], &other[at % other.len()]);
        let whole = ask(one, ALL, request).await;
        if !telling.contains(&request.door) && whole != ask(other, ALL, request).await {
            telling.insert(request.door.clone());
        }
        let (viewed, other_viewed) = tokio::join!(ask(one, TEAM, request), ask(other, TEAM, request));
        let tells_secret = viewed.body.contains(SECRET) && !format!("{request:?}").contains(SECRET);
        if viewed != other_viewed || tells_secret {
            leaks.push(format!("{request:?}\n{viewed:?}\n{other_viewed:?}"));
        }
        asked.insert(request.door.clone());
        answered.extend((viewed.is_ok() && !viewed.body.contains(r#""isError":true"#)).then(|| request.door.clone()));
    }
    assert!(leaks.is_empty(), "\n{}", leaks.join("\n"));
    assert_eq!(
        Vec::from_iter(doors(&one[0]).await.difference(&asked)),
        [""; 0],
        "these are not asked"
    );
    let refused = [
        "/api/classification/try",
        "/api/retention/try",
        "/api/status/ingest",
        "/api/usage",
        "/metrics/changes",
        "/metrics/incidents",
        "/metrics/requests",
        "/metrics/spans",
    ];
    assert_eq!(Vec::from_iter(asked.difference(&answered)), refused);
    // The test could see a leak at each door that reads spans.
    let blind = answered
        .difference(&telling)
        .filter(|door| !requests::WITHOUT_SPANS.contains(&door.as_str()))
        .filter(|door| !requests::FROM_TIMER.contains(&door.as_str()));
    assert_eq!(Vec::from_iter(blind), [""; 0]);
    assert_no_time_is_recorded_for_a_view(&one[0]).await;

    let changes = ask(&one[0], TEAM, &requests::changes(now)).await.body;
    let changes: Value = serde_json::from_str(&changes).unwrap();
    assert_eq!(changes["causes"][0]["service"], "pay", "{changes:#}");
    let trace = |id: u64| Ask::get(&format!("/api/traces/{id:x}"), &[]);
    assert_eq!(ask(&one[0], TEAM, &trace(spans::FOREIGN_TRACE)).await.status, "404");
    let outlined = ask(&one[0], TEAM, &trace(spans::FIRST_REQUEST)).await.body;
    assert!(
        ["pay", "(hidden)", "vivace.foreign", "checkout"]
            .iter()
            .all(|text| outlined.contains(text)),
        "{outlined}"
    );
    if nodes > 1 {
        let metric = if is_flushed {
            "vivace_row_groups_for_others_total "
        } else {
            "vivace_live_scans_for_others_total "
        };
        let scans = async || {
            let pages = futures::future::join_all(
                one.iter()
                    .map(async |node| ask(node, ALL, &Ask::get("/metrics", &[])).await.body),
            )
            .await;
            let lines = pages.iter().flat_map(|page| page.lines());
            lines
                .filter_map(|line| line.strip_prefix(metric)?.parse::<u64>().ok())
                .sum::<u64>()
        };
        let before = scans().await;
        let mut round = 0;
        until("other nodes scan for a view", async || {
            // A repeated query would be answered from cached aggregates.
            round += 1;
            let query = format!("{{ }} | rate() by (name) with(round={round})");
            let rates = Ask::get("/api/metrics/query", &[("q", &query)]);
            // Homes of blocks are random, and a node that is home to most of them scans alone.
            for node in &one {
                ask(node, TEAM, &rates).await;
            }
            scans().await > before
        })
        .await;
    }
    futures::future::join_all(one.into_iter().chain(other).map(Member::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn on_one_node() {
    for is_flushed in [false, true] {
        Box::pin(check(1, is_flushed)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn on_three_nodes() {
    for is_flushed in [false, true] {
        Box::pin(check(3, is_flushed)).await;
    }
}

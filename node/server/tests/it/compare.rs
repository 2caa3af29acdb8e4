//! Tests `/api/compare`, `/api/changes` and their clients against a complete node, with the traffic of `vivace load`.

use std::path::{Path, PathBuf};

use clap::Parser as _;
use commands::cli::{Cli, Command};
use serde_json::{Value, json};
use traffic::rollout::{BASELINE_NANOS, Rollout};
use traffic::template::{PREFIX_BYTES, Templates};

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::strict;
use crate::test_server::new_client;

const SECOND: u64 = 1_000_000_000;
const SETTINGS: &str = "limits: {defaults: {ingest_rate: 1GB, ingest_burst: 1GB}}\nquery: {mcp_enabled: true}\n";

/// A minute of old pods and 200 seconds of a rollout, up to now.
pub(crate) fn traffic(scenario: &str, requests_per_second: f64, hashes: [&str; 2]) -> Templates {
    let mut scenario: traffic::scenarios::Scenario = scenario.parse().unwrap();
    scenario.requests_per_second = requests_per_second;
    let mut rollout = Rollout::new(scenario, 1, Some(hashes.map(str::to_owned)));
    let end = BASELINE_NANOS + 200 * SECOND;
    let visits = rollout.visits(BASELINE_NANOS - 60 * SECOND..end);
    rollout.record(&visits, now_unix_nanos() as u64 - end)
}

async fn send(node: &Running, templates: &Templates, is_sent: impl Fn(usize) -> bool) {
    let (client, base) = (new_client(), templates.base_in_the_past(0, 0).unwrap());
    for request in (0..templates.len()).filter(|request| is_sent(*request)) {
        let body = templates.copy(0, request, base).split_off(PREFIX_BYTES);
        let post = client.post(format!("http://{}/v1/traces", node.otlp_http));
        let response = post
            .header("content-type", "application/x-protobuf")
            .body(body)
            .send()
            .await;
        assert_eq!(response.unwrap().status(), 200);
    }
}

async fn post(node: &Running, path: &str, body: Value) -> (u16, String) {
    let response = new_client()
        .post(format!("http://{}{path}", node.http))
        .json(&body)
        .send()
        .await
        .unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

async fn command(node: &Running, words: &str) -> (i32, String) {
    let words = format!("vivace compare --url http://{} {words}", node.http);
    let Command::Compare(args) = Cli::parse_from(words.split(' ')).command else {
        panic!()
    };
    let mut out = Vec::new();
    (
        commands::compare::command(args, &mut out).await,
        String::from_utf8(out).unwrap(),
    )
}

/// The paths that one of the chart's examples requests.
fn paths(example: &str) -> Vec<&str> {
    example
        .split(":3200")
        .skip(1)
        .map(|rest| rest.split('"').next().unwrap())
        .collect()
}

const FLAGGER_EXAMPLE: &str = include_str!("../../../../charts/vivace/examples/flagger.yaml");

/// Asks as Flagger's provider `prometheus` does. Returns the sample's value, or the status and text of an error.
async fn canary_metric(node: &Running, query: &str) -> Result<String, String> {
    let url = format!("http://{}{}/api/v1/query", node.http, paths(FLAGGER_EXAMPLE)[0]);
    let url = reqwest::Url::parse_with_params(&url, [("query", query)]).unwrap();
    let response = new_client().get(url).send().await.unwrap();
    let (status, text) = (response.status().as_u16(), response.text().await.unwrap());
    if status >= 400 {
        return Err(format!("{status} {text}"));
    }
    let answer: Value = serde_json::from_str(&text).unwrap();
    Ok(answer["data"]["result"][0]["value"][1].as_str().unwrap().to_owned())
}

#[test]
fn flaggers_example_leaves_the_token_in_its_secret() {
    assert!(FLAGGER_EXAMPLE.contains("secretRef: {name: trc-main-read}"));
    assert!(!FLAGGER_EXAMPLE.contains('@'));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_gets_the_verdict() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    send(
        &node,
        &traffic("catalog=query-per-product", 4.0, ["aaaaaaaa", "bbbbbbbb"]),
        |_| true,
    )
    .await;
    send(
        &node,
        &traffic("fulfilment=none", 2.0, ["cccccccc", "dddddddd"]),
        |_| true,
    )
    .await;

    let argo = paths(include_str!("../../../../charts/vivace/examples/argo-rollouts.yaml"))[0];
    let flagger = ["/api/compare?ok=pass,inconclusive", "/api/compare?ok=pass"];
    assert_eq!(canary_metric(&node, "vector(1)").await, Ok("1".to_owned()));
    assert!(
        canary_metric(&node, "up")
            .await
            .unwrap_err()
            .starts_with("400 invalid query")
    );
    for (service, [old, new], verdict, codes, status) in [
        ("catalog", ["aaaaaaaa", "bbbbbbbb"], "fail", [409, 409], 1),
        ("fulfilment", ["cccccccc", "dddddddd"], "pass", [200, 200], 0),
        ("cart", ["eeeeeeee", "ffffffff"], "inconclusive", [200, 409], 3),
    ] {
        let response = node
            .json(&argo.replace("{{args.new}}", new).replace("{{args.namespace}}", "shop"))
            .await;
        assert_eq!(response["result"]["verdict"], verdict, "{response}");
        for (path, code) in flagger.iter().zip(codes) {
            let canary = json!({"name": service, "namespace": "shop", "phase": "Progressing", "checksum": "1"});
            let (got, text) = post(&node, &format!("{path}&old={old}"), canary).await;
            assert!(got == code && text.contains(verdict), "{path}: {got} {text}");
        }
        let query = FLAGGER_EXAMPLE.lines().find_map(|line| line.strip_prefix("  query: "));
        let query = query
            .unwrap()
            .trim_matches('"')
            .replace("{{ namespace }}", "shop")
            .replace("{{ target }}", service);
        match canary_metric(&node, &format!("{query}?old={old} ")).await {
            Ok(value) => assert_eq!([verdict, &value], ["pass", "1"]),
            Err(text) => assert!(
                verdict != "pass" && text.starts_with(&format!("409 {verdict}: ")),
                "{text}"
            ),
        }
        let (got, text) = command(&node, service).await;
        assert!(
            got == status && text.starts_with(&verdict.to_uppercase()),
            "{got} {text}"
        );
        let call = json!({"name": "compare-requests", "arguments": {"service": service}});
        let (_, text) = post(
            &node,
            "/api/mcp",
            json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}),
        )
        .await;
        assert!(text.contains(&format!(r#"\"verdict\":\"{verdict}\""#)), "{text}");
    }
    let (_, text) = post(&node, flagger[1], json!({"name": "catalog", "namespace": "shop"})).await;
    assert!(
        text.starts_with("inconclusive: catalog-primary sent no spans"),
        "{text}"
    );
    assert_eq!(command(&node, "catalog --times 0").await.0, 2);
    assert_eq!(command(&node, "catalog --namespace other").await.0, 3);

    // The example traces match the finding, however the two sides are selected.
    for sides in [
        "service=catalog",
        "new=3.19.0&old=3.18.4",
        "new=3.19.0&ago=2m",
        "new={resource.service.version=\"3.19.0\"}",
    ] {
        let finding = node.json(&format!("/api/compare?{sides}")).await["findings"][0].take();
        for side in ["old", "new"] {
            let id = finding["traces"][side].as_str().expect(sides);
            let trace = node.json(&format!("/api/traces/{id}")).await.to_string();
            assert_eq!(
                finding[side],
                trace.matches(r#""name":"SELECT prices""#).count() as f64,
                "{sides}"
            );
        }
    }
    for (query, reason) in [
        ("", "one of the parameters service, new and q"),
        ("service=a&okay=pass", "invalid okay"),
        ("service=a&ok=passed", "invalid ok"),
        ("service=a&errors=5", "invalid errors"),
        ("service=a&times=NaN", "invalid times"),
        ("service=a&since=20y", "metrics_range_max"),
        ("service=a&q={}", "invalid service"),
        ("new={nam=1}", "invalid TraceQL query in new"),
    ] {
        let response = strict::get(format!("http://{}/api/compare?{query}", node.http))
            .await
            .unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status == 400 && text.contains(reason), "{query}: {status} {text}");
    }
    node.stop().await;
}

async fn until_flushed(node: &Running) {
    for _ in 0..600 {
        let metrics = strict::get(format!("http://{}/metrics", node.http))
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
        let is_zero = |name: &str| {
            metrics.lines().any(|line| {
                line.strip_prefix(name)
                    .is_some_and(|value| value.parse::<f64>() == Ok(0.0))
            })
        };
        if is_zero("vivace_live_spans ") && is_zero("vivace_spooled_blocks ") {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("spans are still live");
}

/// The sizes and paths of the blocks below a folder.
pub(crate) fn blocks(folder: &Path) -> Vec<(usize, PathBuf)> {
    let mut found = Vec::new();
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        match std::fs::read(&path) {
            Ok(bytes) if bytes.starts_with(b"PAR1") => found.push((bytes.len(), path)),
            Ok(_) => {}
            Err(_) => found.extend(blocks(&path)),
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn split_traces_change_nothing_and_a_lost_block_is_inconclusive() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let flushing = format!("{SETTINGS}flush: {{tail_age: 1s}}\ncompaction: {{enabled: false}}\n");
    let (live, split) = (
        start_with(folders[0].path(), SETTINGS).await,
        start_with(folders[1].path(), &flushing).await,
    );
    let templates = traffic("checkout=charge-twice", 3.0, ["aaaaaaaa", "bbbbbbbb"]);
    send(&live, &templates, |_| true).await;
    // The first block has complete and partial traces; one request is stored twice.
    let is_late = |request| request > templates.len() / 2 && request % 2 == 0;
    send(&split, &templates, |request| !is_late(request)).await;
    until_flushed(&split).await;
    send(&split, &templates, |request| is_late(request) || request == 0).await;

    let queries = ["/api/compare?service=checkout", "/api/compare?q={status=error}"];
    for (query, verdict) in queries.into_iter().zip(["fail", "different"]) {
        let expected = live.json(query).await;
        assert_eq!(expected["result"]["verdict"], verdict, "{expected}");
        let found = split.json(query).await;
        for part in [
            "/operations",
            "/findings/0/message",
            "/findings/0/traces",
            "/findings/0/requests",
        ] {
            assert_eq!(found.pointer(part), expected.pointer(part), "{query}");
        }
    }
    live.stop().await;
    split.stop().await;

    // A slow machine also makes small blocks, which may hold nothing of the compared windows.
    let (_, largest) = blocks(&folders[1].path().join("objects")).into_iter().max().unwrap();
    std::fs::remove_file(largest).unwrap();
    let _ = std::fs::remove_dir_all(folders[1].path().join("cache"));
    let damaged = start_with(folders[1].path(), &flushing).await;
    for query in queries.into_iter().chain(["/api/changes"]) {
        let response = damaged.json(query).await;
        assert!(
            response["result"]["verdict"] == "inconclusive" && response["missing"][0].is_string(),
            "{response}"
        );
    }
    damaged.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verdict_may_read_more_bytes_than_a_query() {
    let folder = tempfile::tempdir().unwrap();
    let settings = SETTINGS.replace("ingest_rate", "query_bytes_max: 1MiB, ingest_rate");
    let node = start_with(folder.path(), &format!("{settings}flush: {{tail_age: 1s}}\n")).await;
    let rollout = traffic("catalog=query-per-product", 20.0, ["aaaaaaaa", "bbbbbbbb"]);
    send(&node, &rollout, |_| true).await;
    until_flushed(&node).await;
    let selection = strict::get(format!("http://{}/api/compare?q={{status=error}}", node.http)).await;
    assert_eq!(selection.unwrap().status(), 422);
    let response = node.json("/api/compare?service=catalog").await;
    assert_eq!(response["result"]["verdict"], "fail", "{response}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verdict_is_only_for_its_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(
        folder.path(),
        &format!("{SETTINGS}tenancy: {{multitenancy_enabled: true}}\n"),
    )
    .await;
    let words = format!(
        "vivace load --rollout storefront=slow-render --requests 2 --tenant shop --endpoint {}",
        node.otlp_grpc
    );
    let Command::Load(args) = Cli::parse_from(words.split(' ')).command else {
        panic!()
    };
    commands::load::command(args, &mut Vec::new()).await.unwrap();
    let (_, text) = command(&node, "storefront --tenant shop").await;
    assert!(
        text.contains("storefront 2026.51.0 against 2026.50.2, after 5 minutes"),
        "{text}"
    );
    let (_, text) = command(&node, "storefront --tenant bank").await;
    assert!(text.contains("no spans of storefront"), "{text}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_gets_the_cause_of_an_incident_of_its_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(
        folder.path(),
        &format!("{SETTINGS}tenancy: {{multitenancy_enabled: true}}\n"),
    )
    .await;
    let load = "vivace load --incident cart=down --requests 2 --elapsed 2m --tenant shop --endpoint";
    let Command::Load(args) = Cli::parse_from(format!("{load} {}", node.otlp_grpc).split(' ')).command else {
        panic!()
    };
    commands::load::command(args, &mut Vec::new()).await.unwrap();
    let end = now_unix_nanos() as u64 / SECOND - 300;
    for (words, status, text) in [
        ("--tenant shop", 1, " to cart fail in 100 % of requests"),
        ("--tenant shop --since 2m", 1, " > cart"),
        (&format!("--tenant shop --end {end}"), 0, "SAME  nothing changed"),
        ("--tenant shop {rootName=~\".*search\"}", 0, "SAME"),
        ("--tenant shop --since 1h", 3, "no traces of the time before"),
        ("--tenant bank", 3, "no traces start in this time"),
    ] {
        let words = format!("vivace changes --url http://{} {words}", node.http);
        let Command::Changes(args) = Cli::parse_from(words.split(' ')).command else {
            panic!()
        };
        let mut out = Vec::new();
        let got = commands::changes::command(args, &mut out).await;
        let out = String::from_utf8(out).unwrap();
        assert!(got == status && out.contains(text), "{words}: {got} {out}");
    }
    let refused = Cli::try_parse_from(["vivace", "changes", "--start", "soon"]).err();
    assert_eq!(refused.map(|error| error.exit_code()), Some(2));
    let client = new_client();
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "what-changed"}});
    let asked = client.post(format!("http://{}/api/mcp", node.http)).json(&call);
    let text = asked.header("x-scope-orgid", "shop").send().await.unwrap().text().await;
    assert!(text.unwrap().contains(r#"\"causes\":[{\"service\":\"cart\""#));
    assert_is_recorded(&format!("http://{}", node.http)).await;
    for (query, reason) in [
        ("service=a", "invalid service"),
        ("start=5&end=4", "start must be before end"),
        ("since=20y", "metrics_range_max"),
        ("q={nam=1}", "invalid TraceQL query in q"),
    ] {
        let asked = client.get(format!("http://{}/api/changes?{query}", node.http));
        let response = asked.header("x-scope-orgid", "shop").send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status == 400 && text.contains(reason), "{query}: {status} {text}");
    }
    node.stop().await;
}

/// The outage of cart is a record of the tenant `shop`, and of no other.
async fn assert_is_recorded(url: &str) {
    let get = async |path: &str, tenant: &str| {
        let request = new_client().get(format!("{url}{path}")).header("x-scope-orgid", tenant);
        request.send().await.unwrap().text().await.unwrap()
    };
    let parsed = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    assert!(get("/metrics/changes", "shop").await.contains("vivace_change{"));
    assert!(get("/metrics/incidents", "").await.contains(r#"tenant="shop""#));
    assert!(!get("/metrics/incidents", "bank").await.contains("shop"));
    let listed = parsed(get("/api/incidents", "shop").await);
    let path = format!("/api/incidents?id={}", listed["incidents"][0]["id"].as_str().unwrap());
    let record = parsed(get(&path, "shop").await)["incident"].take();
    assert_eq!(record["cause"]["service"], "cart");
    assert!(record["impact"]["affected"].as_u64() > Some(0), "{record}");
    assert_eq!(record["examples"].as_array().unwrap().len(), 2);
    assert!(get(&path, "bank").await.contains("there is no incident"));
}

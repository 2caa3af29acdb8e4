//! Answers at the edges of a query's range and types on a real node: links that leave it, jobs that began before it, and Grafana's
//! way of asking.

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};

use crate::parts_and_links::{found, get, ids, logs, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;

async fn store(node: &Running, spans: &[Value]) {
    send(post(node.otlp_http, "/v1/traces", &traces("shop", spans))).await;
}

fn ask(node: &Running, path: &str, query: &str) -> reqwest::RequestBuilder {
    let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    get(node.http, &format!("/api/{path}&q={query}"))
}

async fn complete(request: reqwest::RequestBuilder) -> Value {
    let response = request.send().await.unwrap();
    assert_eq!(
        (response.status().as_u16(), response.headers().get("x-vivace-partial")),
        (200, None)
    );
    response.json().await.unwrap()
}

fn as_grafana(request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
    request.header("user-agent", "Grafana/13.1.0")
}

#[tokio::test]
async fn a_link_is_followed_out_of_the_range_and_only_links_that_can_match_count() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let node = start_with(folder.path(), "").await;
    let consumer = |trace, of| merged(root(trace, 5, now - 55 * MINUTE), &json!({"links": [ids(of)]}));
    store(&node, &[root(1, 4, now - 65 * MINUTE), consumer(2, 1)]).await;
    let earlier = format!(
        "start={}&end={}",
        (now - 70 * MINUTE) / SECOND,
        (now - 60 * MINUTE) / SECOND
    );
    let count = async |range: &str, query| found(&complete(ask(&node, &format!("search?{range}"), query)).await);
    assert_eq!(count("since=1h", "{ kind = consumer } ->> { }").await, 1);
    assert_eq!(count("since=1h", "{ kind = consumer } &->> { }").await, 2);
    assert_eq!(count(&earlier, "{ kind = producer } <<- { }").await, 1);
    assert_eq!(count("since=30m", "{ kind = consumer } ->> { }").await, 0);

    store(
        &node,
        &Vec::from_iter((10..1_100).map(|trace| consumer(trace, trace + 10_000))),
    )
    .await;
    assert_eq!(count("since=2h", "{ kind = producer } <<- { }").await, 1);
    node.stop().await;
}

#[tokio::test]
async fn a_job_is_in_every_range_in_which_it_has_run() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let settings = "receivers: {log_events: true}";
    let node = start_with(folder.path(), settings).await;
    let job = |trace, start: u64| merged(ids(trace), &json!({"name": "import", "startTimeUnixNano": start}));
    let ended = merged(
        job(2, now - 180 * MINUTE),
        &json!({"endTimeUnixNano": now - 90 * MINUTE}),
    );
    store(
        &node,
        &[
            job(1, now - 180 * MINUTE),
            job(2, now - 180 * MINUTE),
            job(3, now - 26 * 60 * MINUTE),
        ],
    )
    .await;
    node.stop().await;

    let node = start_with(folder.path(), settings).await;
    store(&node, &[ended]).await;
    // Without a time, a record is of the moment at which it arrives.
    let record = merged(ids(1), &json!({"attributes": [attribute("exception.type", "Timeout")]}));
    send(post(node.otlp_http, "/v1/logs", &logs(&[record]))).await;
    for query in [
        "{ }",
        "{ name = \"import\" } with(slowest=true)",
        "{ event.exception.type = \"Timeout\" }",
    ] {
        let answer = complete(ask(&node, "search?since=1h", query)).await;
        assert_eq!(
            (found(&answer), &answer["traces"][0]["rootTraceName"]),
            (1, &json!("import")),
            "{query}: {answer}"
        );
    }
    assert_eq!(
        found(&complete(ask(&node, "search?since=1h", "{ name = \"other\" }")).await),
        0
    );
    node.stop().await;
}

#[tokio::test]
async fn values_of_mixed_types_filter_and_group_alike() {
    let (folder, start) = (tempfile::tempdir().unwrap(), now_unix_nanos() - MINUTE);
    let node = start_with(folder.path(), "").await;
    let with = |id: u64, value: Value| {
        let members = json!({"spanId": format!("{id:016x}"), "attributes": [{"key": "code", "value": value}]});
        merged(root(1, 2, start), &members)
    };
    let (text, number) = (json!({"stringValue": "503"}), json!({"intValue": 503}));
    let failed = merged(with(1, text), &json!({"status": {"code": 2}}));
    let mixed = json!({"arrayValue": {"values": [{"stringValue": "ORD-1"}, {"intValue": 5}]}});
    store(
        &node,
        &[
            failed,
            with(2, number),
            with(3, json!({"doubleValue": 503.0})),
            with(4, mixed),
        ],
    )
    .await;

    let counts = "{ span.code = 503 } | count_over_time() by (span.code)";
    let ratio = format!("({{ status = error }} | count_over_time() by (span.code)) / ({counts})");
    for (query, value) in [(counts, 3.0), (&ratio, 1.0 / 3.0), ("{ kind = client } | rate()", 0.0)] {
        let answer = complete(ask(&node, "metrics/query?since=1h", query)).await;
        let values = answer["series"]
            .as_array()
            .unwrap()
            .iter()
            .map(|series| series["value"].as_f64().unwrap_or(0.0));
        assert_eq!(Vec::from_iter(values), [value], "{query}");
    }
    for query in [
        "{ span.code = 5 }",
        "{ span.code = \"ORD-1\" }",
        "{ (span.other = nil) = true }",
    ] {
        assert_eq!(
            found(&complete(ask(&node, "search?since=1h", query)).await),
            1,
            "{query}"
        );
    }
    let groups = &complete(ask(&node, "search?since=1h", "{ } | by(span.code)")).await["traces"][0];
    assert_eq!(
        (groups["spanSets"].as_array().unwrap().len(), groups.get("spanSet")),
        (2, None)
    );
    node.stop().await;
}

#[tokio::test]
async fn a_comparison_of_one_step_counts_only_its_range() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos() / SECOND);
    let node = start_with(folder.path(), "").await;
    store(
        &node,
        &Vec::from_iter((1..120).map(|ago| root(ago, 2, (now - ago * 60 + 30) * SECOND))),
    )
    .await;
    let path = format!(
        "metrics/query_range?start={}&end={}&step=1800s",
        now - 3_600,
        now - 1_800
    );
    let answer = complete(ask(&node, &path, "{ } | compare({ status = error })")).await;
    let samples = answer["series"][0]["samples"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(samples.iter().map(|sample| sample["value"].as_f64())),
        [Some(30.0)]
    );
    node.stop().await;
}

#[tokio::test]
async fn grafana_gets_a_marked_estimate_in_place_of_a_refusal() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let node = start_with(folder.path(), "limits: {defaults: {query_spans_max: 4000}}").await;
    for block in 0..10 {
        let start = |trace: u64| now - (block * 120 + 130) * MINUTE + trace;
        let spans = Vec::from_iter((block * 500..(block + 1) * 500).map(|trace| root(trace + 1, 2, start(trace))));
        crate::migration::post(&node, admin_protocol::receipt::PATH, &spans).await;
    }
    let filter = "{ span.messaging.destination.name != nil }";
    let ask = |stage: &str| {
        ask(
            &node,
            "metrics/query_range?since=24h&step=720h",
            &format!("{filter} | {stage}"),
        )
    };
    assert_eq!(ask("rate() by (name)").send().await.unwrap().status(), 422);
    assert_eq!(
        as_grafana(ask("rate() with(sample=false)"))
            .send()
            .await
            .unwrap()
            .status(),
        422
    );
    let breakdown = send(as_grafana(ask("rate() by (name)"))).await;
    assert!(
        breakdown["message"].as_str().unwrap().contains("estimated"),
        "{breakdown}"
    );
    assert_eq!(breakdown["series"][1]["labels"][0]["key"], "warning");

    let histogram = send(as_grafana(ask("histogram_over_time(duration)"))).await;
    let mut series = histogram["series"].as_array().into_iter().flatten();
    assert!(histogram["status"] == "PARTIAL" && series.all(|series| series["labels"][0]["key"] == "__bucket"));
    node.stop().await;
}

#[tokio::test]
async fn a_running_job_is_exported_once_although_every_hour_finds_it() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let node = start_with(&folder.path().join("data"), "").await;
    store(
        &node,
        &[merged(
            ids(1),
            &json!({"name": "import", "startTimeUnixNano": now - 180 * MINUTE}),
        )],
    )
    .await;
    let line = format!(
        "export --start 5h --to {}/out --url http://{}",
        folder.path().display(),
        node.http
    );
    crate::migration::assert_contains(&crate::migration::vivace(&line).await.unwrap(), "exported 1 traces");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_total_of_several_days_counts_exactly_its_range() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let node = start_with(folder.path(), "flush: {tail_age: 1s}").await;
    let cell = (now / (5 * MINUTE) - 1_000) * 5 * MINUTE;
    store(&node, &[root(1, 4, cell + MINUTE), root(2, 4, cell + 3 * MINUTE)]).await;
    node.wait_until_flushed().await;
    let range = format!("start={}&end={}", (cell + 2 * MINUTE) / SECOND, now / SECOND);
    let total = complete(ask(&node, &format!("metrics/query?{range}"), "{} | count_over_time()")).await;
    assert_eq!(total["series"][0]["value"].as_f64(), Some(1.0), "{total}");
    node.stop().await;
}

#[tokio::test]
async fn a_count_of_zero_is_refused_and_a_duration_without_a_partner_gets_advice() {
    let (folder, now) = (tempfile::tempdir().unwrap(), now_unix_nanos());
    let node = start_with(folder.path(), "").await;
    store(&node, &[root(1, 4, now - MINUTE), root(2, 5, now - MINUTE)]).await;
    let absence = ask(&node, "search?since=1h", "{ kind = server } | count() = 0");
    let refusal = as_grafana(absence).send().await.unwrap();
    assert_eq!(refusal.status(), 400);
    assert!(refusal.text().await.unwrap().contains("!<<"));

    let share = async |function| {
        let [part, all] = ["{ kind = consumer }", "{ }"].map(|spans| format!("({spans} | {function} by (kind))"));
        complete(ask(&node, "metrics/query?since=1h", &format!("{part} / {all}"))).await
    };
    let of_durations = share("max_over_time(duration)").await;
    assert!(of_durations["message"].as_str().unwrap().contains("left out (1)"));
    assert_ne!(of_durations["status"], "PARTIAL");
    let of_counts = share("count_over_time()").await;
    assert_eq!(of_counts.get("message"), None);
    assert_eq!(of_counts["series"].as_array().unwrap().len(), 2);
    node.stop().await;
}

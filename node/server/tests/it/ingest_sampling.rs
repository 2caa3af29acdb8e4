//! Tests of sampling at ingestion on whole nodes: whole traces, weights, exemptions, reports, restarts and wrong clocks.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::TraceId;
use serde_json::{Value, json};
use settings::policy::WrittenLimits;
use test_spans::json::span;

use crate::clocks::{WrongClock, YEAR, ring_offset_nanos};
use crate::cluster::{LIVE, Member, start_with_clock, until};
use crate::live_limits::now_unix_nanos;
use crate::migration::{post, post_to};
use crate::single_node::{Running, start_with};
use crate::strict;
use crate::test_server::new_client;

const SETTINGS: &str = r"
flush: {tail_age: 1s}
receivers: {log_events: true}
span_metrics: {interval: 1s, defaults: {processors: [span-metrics], span_metrics: {enable_tracestate_span_multiplier: false}}}
limits: {defaults: {sampling: {percent: 10}, redact: [{pattern: '0\.1'}]}}
";

fn is_kept(trace: u128, rate: f64) -> bool {
    sampling::position(&TraceId(trace.to_be_bytes())) < rate
}

fn kept(traces: Range<u128>, rate: f64) -> f64 {
    traces.filter(|trace| is_kept(*trace, rate)).count() as f64
}

/// The span with this id of each trace.
fn spans(traces: Range<u128>, id: u128, start: u128) -> Vec<Value> {
    traces.map(|trace| span(trace, id, start)).collect()
}

/// The stored and the weighted number of the spans with this name. A long range is answered from summaries.
async fn counted(node: &Running, name: &str, since: &str) -> [f64; 2] {
    let mut counts = [0.0; 2];
    for (count, is_weighted) in counts.iter_mut().zip([false, true]) {
        let query = format!("%7Bname%3D%22{name}%22%7D%7Ccount_over_time()with(extrapolate={is_weighted})");
        let answer = node
            .json(&format!("/api/metrics/query_range?since={since}&q={query}"))
            .await;
        assert_eq!(answer.get("status"), None, "{answer}");
        let samples = answer["series"][0]["samples"].as_array().into_iter().flatten();
        *count = samples.filter_map(|sample| sample["value"].as_f64()).sum();
    }
    counts
}

async fn send(node: &Running, path: &str, header: &str, request: Value) -> String {
    let post = new_client().post(format!("http://{}{path}", node.otlp_http));
    let post = post.header("content-type", "application/json").header(header, "true");
    let response = strict::send(post.body(request.to_string())).await.unwrap();
    assert_eq!(response.status(), 200);
    response.text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kept_traces_are_whole_and_count_for_the_others_everywhere() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let start = now_unix_nanos() - 5_000_000_000;
    let stored = kept(1..1_001, 0.1);
    let mut roots = spans(1..1_001, 1, start);
    for root in &mut roots {
        root["attributes"] = json!([
            {"key": "jaeger.sampler.type", "value": {"stringValue": "probabilistic"}},
            {"key": "jaeger.sampler.param", "value": {"doubleValue": 0.25}},
        ]);
    }
    assert_eq!(post(&node, "/v1/traces", &spans(1..1_001, 2, start)).await, b"");
    node.wait_until_flushed().await;
    post(&node, "/v1/traces", &roots).await;
    let event =
        |trace: u128| json!({"traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", 2), "eventName": "paid"});
    let logs = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": Vec::from_iter((1..41).map(event))}]}]});
    assert_eq!(send(&node, "/v1/logs", "x-other", logs).await, "{}");
    node.wait_until_flushed().await;
    for (name, since) in [("s1", "1h"), ("s2", "1h"), ("s1", "48h"), ("s2", "48h")] {
        assert_eq!(
            counted(&node, name, since).await,
            [stored, 40.0 * stored],
            "{name} {since}"
        );
    }
    for trace in 1..41 {
        let page = node.page(&format!("/api/v2/traces/{trace:x}")).await;
        let parts = ["\"s1\"", "\"s2\"", "\"paid\""].map(|part| page.contains(part));
        assert_eq!(parts, [is_kept(trace, 0.1); 3], "{page}");
        let note = "samples at ingestion and keeps 10 % of its traces; this trace id is dropped at rates below";
        assert_eq!(page.contains(note), !is_kept(trace, 0.1), "{page}");
    }
    let calls = format!("span_name=\"s2\",status_code=\"STATUS_CODE_UNSET\"}} {}", 10.0 * stored);
    node.wait_for_text("/metrics/spans", &calls).await;

    let dropped = 2_040.0 - 2.0 * stored - kept(1..41, 0.1);
    let usage = node.json("/api/usage").await["tenants"]["single-tenant"].take();
    assert_eq!(usage["sampling"], json!({"percent": 10.0}));
    assert_eq!(
        [&usage["received"]["spans"], &usage["received"]["sampledOutSpans"]],
        [2_040.0, dropped]
    );
    assert_eq!(
        node.json("/api/status/ingest").await["sampling"]["sampled_out_spans"],
        dropped
    );
    assert!(
        node.page("/status")
            .await
            .contains(&format!("sampled out {dropped} of 2040 spans"))
    );
    let metrics = node.page("/metrics").await;
    for line in [
        format!(
            "sampled_out_spans_total{{transport=\"otlp_http\",tenant=\"single-tenant\"}} {}\n",
            2_000.0 - 2.0 * stored
        ),
        "vivace_tenant_sampling_ratio{tenant=\"single-tenant\"} 0.1\n".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_and_salvaged_spans_are_never_sampled() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let start = now_unix_nanos() - 5_000_000_000;
    post(&node, "/v1/import", &spans(1..101, 1, start)).await;
    let salvaged = json!({"resourceSpans": [{"scopeSpans": [{"spans": spans(101..201, 2, start)}]}]});
    send(&node, "/v1/traces", access::SALVAGE_HEADER, salvaged).await;
    for name in ["s1", "s2"] {
        assert_eq!(counted(&node, name, "1h").await, [100.0; 2], "{name}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resent_span_keeps_its_decision_through_a_new_rate_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let earlier = spans(1..501, 1, now_unix_nanos());
    let stored = kept(1..501, 0.1);
    post(&node, "/v1/traces", &earlier).await;
    node.stop().await;

    let node = start_with(folder.path(), &SETTINGS.replace("percent: 10", "percent: 50")).await;
    post(&node, "/v1/traces", &earlier).await;
    post(&node, "/v1/traces", &spans(501..1_001, 2, now_unix_nanos())).await;
    assert_eq!(counted(&node, "s1", "1h").await, [stored, 10.0 * stored]);
    let stored = kept(501..1_001, 0.5);
    assert_eq!(counted(&node, "s2", "1h").await, [stored, 2.0 * stored]);

    // Without the setting, the stored rates sample nothing.
    node.context.set_limits(WrittenLimits::default());
    post(
        &node,
        "/v1/traces",
        &spans(1_001..1_101, 3, now_unix_nanos() - 60_000_000_000),
    )
    .await;
    assert_eq!(counted(&node, "s3", "1h").await, [100.0; 2]);
    let is_back = async || node.context.sampler.records().default_rates.at(u64::MAX) == 1.0;
    until("the ring has the rate 1", is_back).await;
    assert!(
        node.page("/api/v2/traces/ffffff")
            .await
            .contains("has sampled at ingestion, at rates down to 10 %")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rate_limit_counts_only_the_kept_spans() {
    let folder = tempfile::tempdir().unwrap();
    let limits = "limits: {defaults: {sampling: {percent: 1}, ingest_rate: 1KB, ingest_burst: 10KB}}";
    let node = start_with(folder.path(), limits).await;
    post(&node, "/v1/traces", &spans(1..2_001, 1, now_unix_nanos())).await;
    node.stop().await;
}

async fn get_json(member: &Member, path: &str) -> Value {
    let response = strict::get(format!("http://{}{path}", member.http)).await.unwrap();
    response.json().await.unwrap()
}

/// Sets the percentage on every member, and waits until each reports that it applies.
async fn set_percent(members: &[Member], percent: f64) {
    let command = json!({"command": "setLimits", "limits": {"defaults": {"sampling": {"percent": percent}}}});
    for member in members {
        let request = new_client().post(format!("http://{}/admin/v1/command", member.admin));
        request.json(&command).send().await.unwrap().error_for_status().unwrap();
    }
    for member in members {
        let has_rate = async || get_json(member, "/api/status/ingest").await["sampling"]["percent"] == percent;
        until("the node reports the new rate", has_rate).await;
    }
}

/// The ring's leader is a year behind, and another node is a year ahead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_wrong_clocks_agree_and_a_new_rate_leaves_the_past_alone() {
    const SECOND: u128 = 1_000_000_000;
    let bucket = tempfile::tempdir().unwrap();
    let clocks: [Arc<WrongClock>; 3] = Default::default();
    let mut members: Vec<Member> = Vec::new();
    for clock in &clocks {
        let seeds = Vec::from_iter(members.iter().map(|member| Arc::clone(&member.peer)));
        let folder = tempfile::tempdir().unwrap();
        members.push(start_with_clock(clock.clone(), folder, bucket.path(), &seeds, "127.0.0.1:0", LIVE).await);
    }
    let is_settled = |member: &Member| member.observer.is_settled(3) && member.observer.ring_group().voters.len() == 3;
    until("there are three voters", async || members.iter().all(is_settled)).await;
    set_percent(&members, 50.0).await;
    let is_leader = |member: &Member| member.observer.ring_group().leadership.is_leader;
    let leader = members.iter().position(is_leader).unwrap();
    clocks[leader].ahead_nanos.store(-YEAR, Ordering::SeqCst);
    clocks[(leader + 1) % 3].ahead_nanos.store(YEAR, Ordering::SeqCst);
    // A rate that began five seconds after the last command would then begin in the past.
    let is_stale = async || ring_offset_nanos(&members[leader]) < -8 * SECOND as i64;
    until("the ring's last command is eight seconds old", is_stale).await;

    let before = now_unix_nanos();
    let future = before + 1_800 * SECOND;
    post_to(members[0].otlp_http, "/v1/traces", &spans(1..201, 1, before)).await;
    post_to(members[0].otlp_http, "/v1/traces", &spans(401..601, 7, future)).await;
    set_percent(&members, 25.0).await;
    let after = now_unix_nanos() + SECOND;
    for (id, member) in (1..).zip(&members) {
        post_to(member.otlp_http, "/v1/traces", &spans(1..201, id, before)).await;
        post_to(member.otlp_http, "/v1/traces", &spans(201..401, 3 + id, after)).await;
        post_to(member.otlp_http, "/v1/traces", &spans(401..601, 7, future)).await;
    }

    let range = format!("start={}&end={}", before / SECOND - 60, future / SECOND + 60);
    let count = async |id: u32, is_weighted: bool| {
        let query = format!("%7Bname%3D%22s{id}%22%7D%7Ccount_over_time()with(extrapolate={is_weighted})");
        let answer = get_json(
            &members[(leader + 2) % 3],
            &format!("/api/metrics/query?{range}&q={query}"),
        )
        .await;
        answer["series"][0]["value"]
            .as_f64()
            .unwrap_or_else(|| panic!("{answer}"))
    };
    for (ids, traces, rate) in [(1..4, 1..201, 0.5), (4..7, 201..401, 0.25)] {
        let stored = kept(traces, rate);
        for id in ids {
            assert_eq!(
                [count(id, false).await, count(id, true).await],
                [stored, stored / rate],
                "s{id}"
            );
        }
    }
    // The copies of a span from the future have different rates, and still count once.
    assert_eq!(count(7, false).await, kept(401..601, 0.5));
    for member in members {
        member.stop().await;
    }
}

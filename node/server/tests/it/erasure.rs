//! Tests of what real nodes show and report while traces are erased or thinned.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::Clock;
use process::clock::SystemClock;
use serde_json::{Value, json};
use settings::policy::WrittenLimits;
use test_spans::json::span;

use crate::cluster::{self, LIVE, Member, Shape, until};
use crate::live_limits::now_unix_nanos;
use crate::migration::{post, post_to};
use crate::single_node::start_with;
use crate::strict;

const SECRET: &str = "login hunter2";

fn leaking(trace: u128) -> Value {
    let mut span = span(trace, 1, now_unix_nanos());
    span["name"] = json!(SECRET);
    span["attributes"] = json!([{"key": "db.password", "value": {"stringValue": "hunter2"}}]);
    span
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_route_shows_a_match_from_the_first_answer_after_a_start_and_span_metrics_still_count_it() {
    let folder = tempfile::tempdir().unwrap();
    let metrics = "span_metrics: {interval: 1s, defaults: {processors: [span-metrics]}}";
    let node = start_with(folder.path(), metrics).await;
    post(&node, "/v1/import", &[leaking(1)]).await;
    post(&node, "/v1/traces", &[leaking(2)]).await;
    node.wait_for_text("/metrics/spans", SECRET).await;
    node.stop().await;

    let erase = "limits: {defaults: {erase: ['{ span.db.password != nil }']}}";
    let node = start_with(folder.path(), &format!("{metrics}\n{erase}")).await;
    for path in [
        "/api/v2/traces/1",
        "/api/v2/traces/2",
        "/api/search?q=%7B%7D",
        "/api/v2/search/tag/name/values",
    ] {
        let page = node.page(path).await;
        assert!(!page.contains(SECRET) && !page.contains("PARTIAL"), "{path}: {page}");
    }
    post(&node, "/v1/traces", &[leaking(3), span(4, 1, now_unix_nanos())]).await;
    let page = node.wait_for_text("/metrics/spans", r#"span_name="<erased>""#).await;
    assert!(!page.contains(SECRET) && page.contains(r#"span_name="s1""#), "{page}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_that_loses_its_rule_shows_nothing_until_it_is_written_again_or_ended() {
    let folder = tempfile::tempdir().unwrap();
    let metrics = "span_metrics: {interval: 1s, defaults: {processors: [span-metrics]}}";
    let with_entry = |entry: &str| format!("{metrics}\nlimits: {{tenants: {{single-tenant: {entry}}}}}");
    let with_rule = with_entry(r#"{erase: ['{ name = "login hunter2" }']}"#);
    let node = start_with(folder.path(), &with_rule).await;
    post(&node, "/v1/traces", &[leaking(1), span(2, 1, now_unix_nanos())]).await;
    until("the erasure is stored", async || {
        node.context.limit_sources.has_stored_erasure()
    })
    .await;
    node.stop().await;

    let node = start_with(folder.path(), metrics).await;
    for path in [
        "/api/v2/traces/1",
        "/api/search?q=%7B%7D",
        "/api/v2/search/tag/name/values",
        "/api/incidents",
    ] {
        let answer = strict::get(format!("http://{}{path}", node.http)).await.unwrap();
        let (status, text) = (answer.status(), answer.text().await.unwrap());
        assert!(status == 503 && text.contains("`erase: []`"), "{path}: {status} {text}");
    }
    post(&node, "/v1/traces", &[leaking(3)]).await;
    let page = node.wait_for_text("/metrics/spans", r#"span_name="<erased>""#).await;
    assert!(!page.contains(SECRET), "{page}");
    node.wait_for_text("/status/erasure", "were lost").await;
    node.wait_for_text("/status", "limits.tenants.single-tenant.erase")
        .await;

    let write = |settings: &str| {
        let limits = settings::parse(settings).unwrap().limits;
        node.context.set_limits(WrittenLimits {
            limits,
            ..WrittenLimits::default()
        });
    };
    write(&with_rule);
    let page = node.page("/api/search?q=%7B%7D").await;
    assert!(page.contains("s1") && !page.contains(SECRET), "{page}");
    write(&with_entry("{erase: []}"));
    node.wait_for_text("/api/v2/traces/1", SECRET).await;
    node.stop().await;
}

async fn status(member: &Member) -> Value {
    let page = strict::get(format!("http://{}/status/erasure", member.http))
        .await
        .unwrap();
    serde_json::from_str(&page.text().await.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_the_leaders_progress_and_members_with_other_rules() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |seeds: &[Arc<str>], limits| {
        let (folder, retention_interval) = (tempfile::tempdir().unwrap(), "1s");
        let shape = Shape {
            limits,
            retention_interval,
            ..LIVE
        };
        cluster::start_with(folder, bucket.path(), seeds, "127.0.0.1:0", shape).await
    };
    let erase = ", erase: ['{ span.db.password != nil }']";
    let leader = start(&[], erase).await;
    let seeds = [Arc::clone(&leader.peer)];
    let (follower, lagging) = (start(&seeds, erase).await, start(&seeds, "").await);
    until("the follower reports the bucket", async || {
        let status = status(&follower).await;
        status["checksBucket"] == true && status["pending"].to_string().contains("after the last match")
    })
    .await;
    for member in [&follower, &lagging] {
        let status = status(member).await;
        assert!(status["pending"]["*"].to_string().contains("other queries"), "{status}");
    }
    for member in [lagging, follower, leader] {
        member.stop().await;
    }
}

/// This machine's clocks, with time that the test has skipped.
#[derive(Default)]
struct SkippingClock {
    system: SystemClock,
    skipped_nanos: AtomicU64,
}

impl Clock for SkippingClock {
    fn unix_nanos(&self) -> u64 {
        self.system.unix_nanos() + self.skipped_nanos.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic() + Duration::from_nanos(self.skipped_nanos.load(Ordering::SeqCst))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_announces_thinning_and_refuses_the_spans_that_it_may_have_dropped() {
    const MINUTE: u64 = 60_000_000_000;
    let (folder, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let shape = Shape {
        limits: ", thin_after: 5h, keep_percent: 50",
        retention_interval: "1s",
        compaction: "{interval: 1s}",
        ..LIVE
    };
    let clock = Arc::<SkippingClock>::default();
    let node = cluster::start_with_clock(
        Arc::clone(&clock) as _,
        folder,
        bucket.path(),
        &[],
        "127.0.0.1:0",
        shape,
    )
    .await;
    let import = async |spans: &[Value]| -> Value {
        serde_json::from_slice(&post_to(node.otlp_http, "/v1/import", spans).await).unwrap()
    };
    let start = u128::from(clock.unix_nanos() - 600 * MINUTE);
    let history: Vec<_> = (1..=100).map(|trace| span(trace, 1, start + trace)).collect();
    let first = import(&history).await;
    assert!(first["thinning"].to_string().contains("older than 5h"), "{first}");
    for trace in [101, 102] {
        clock.skipped_nanos.fetch_add(35 * MINUTE, Ordering::SeqCst);
        // A command advances the ring's time.
        import(&[span(trace, 1, clock.unix_nanos().into())]).await;
    }
    let kept = || {
        let ring = node.observer.ring();
        let mut blocks = ring.state.catalog.view().blocks();
        blocks.find(|block| block.extent.is_thinned).map(|block| block.spans)
    };
    until("the history is thinned", async || kept().is_some()).await;
    let changes = format!("http://{}/api/changes?start={start}&end={}", node.http, start + 1_000);
    let changes = strict::get(changes).await.unwrap().text().await.unwrap();
    assert!(
        changes.contains(r#""inconclusive","message":"only kept traces"#),
        "{changes}"
    );
    let again = import(&[&history[..], &[span(103, 1, start - u128::from(10 * MINUTE))]].concat()).await;
    let kept = kept().unwrap();
    assert_eq!(
        (&again["stored"], &again["duplicates"], &again["rejected"]),
        (&json!(1), &json!(kept), &json!({"already_thinned": 100 - kept}))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_erasure_that_is_reported_as_done_no_longer_needs_its_rule() {
    let (folder, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let shape = Shape {
        limits: ", erase: ['{ span.db.password != nil }']",
        retention_interval: "1s",
        ..LIVE
    };
    let clock = Arc::<SkippingClock>::default();
    let node = cluster::start_with_clock(
        Arc::clone(&clock) as _,
        folder,
        bucket.path(),
        &[],
        "127.0.0.1:0",
        shape,
    )
    .await;
    let is_unfinished = || {
        let ring = node.observer.ring();
        let mut records = ring.state.tenants.values();
        records.any(|record| String::from_utf8_lossy(&record.settings).contains("is_erasing"))
    };
    until("the erasure waits", async || {
        is_unfinished() && status(&node).await.to_string().contains("waiting an hour")
    })
    .await;
    for trace in [1, 2] {
        clock.skipped_nanos.fetch_add(35 * 60_000_000_000, Ordering::SeqCst);
        // A command advances the ring's time.
        post_to(
            node.otlp_http,
            "/v1/import",
            &[span(trace, 1, clock.unix_nanos().into())],
        )
        .await;
    }
    until("the erasure is done", async || {
        status(&node).await["pending"] == json!({})
    })
    .await;
    assert!(!is_unfinished());
    node.stop().await;
}

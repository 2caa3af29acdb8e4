//! Tests of mistakes on real nodes: a lost entry in the limits, a second site, a new key, and a bucket that loses objects.

use std::path::Path;

use serde_json::json;
use test_spans::json::{attribute, merged, traces};

use crate::cluster::until;
use crate::migration::assert_contains;
use crate::parts_and_links::{found, now_unix_nanos, post, root, search, send};
use crate::single_node::{Running, start_with};

const SECRET: &str = "ann@shop.example";

/// Starts a node on the data directory `site` and the folder's one store.
async fn start(folder: &Path, site: &str, settings: &str) -> Running {
    let store = folder.join("store");
    let common = format!("storage: {{filesystem: {{path: {store:?}}}}}\nflush: {{tail_age: 1s}}\n");
    start_with(&folder.join(site), &(common + settings)).await
}

fn export(node: &Running, trace: u64) -> reqwest::RequestBuilder {
    let secret = json!({"attributes": [attribute("user.email", SECRET)]});
    let span = merged(root(trace, 2, now_unix_nanos() - 5_000_000_000), &secret);
    post(node.otlp_http, "/v1/traces", &traces("shop", &[span]))
}

/// Stores a trace, and waits until the store has it and the policies.
async fn store_trace(folder: &Path, node: &Running) {
    send(export(node, 1)).await;
    node.wait_until_flushed().await;
    until("the policies are stored", async || {
        folder.join("store/catalog/policies.json").is_file()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_rebuild_fences_the_first_site_and_keeps_a_lost_tenants_policy() {
    let folder = tempfile::tempdir().unwrap();
    let limits = "limits: {tenants: {single-tenant: {retention: 90d, redact: [{attribute: user.email}]}}}";
    let east = start(folder.path(), "east", limits).await;
    store_trace(folder.path(), &east).await;
    let west = start(folder.path(), "west", "cluster: {rebuild: true, rebuild_force: true}").await;
    send(export(&west, 2)).await;
    for trace in ["/api/traces/1", "/api/traces/2"] {
        assert_contains(&west.page(trace).await, "[redacted]");
    }
    assert_contains(&west.page("/status/overrides/single-tenant").await, "retention: 90d");
    assert_contains(&west.page("/status").await, "limits.tenants.single-tenant is missing");
    east.wait_for_text("/status", "fenced").await;
    east.stop().await;
    let east = start(folder.path(), "east", limits).await;
    assert_eq!(export(&east, 3).send().await.unwrap().status(), 503);
    east.stop().await;
    west.stop().await;

    let west = start(folder.path(), "west", "limits: {tenants: {single-tenant: {}}}").await;
    send(export(&west, 4)).await;
    assert_contains(&west.page("/api/traces/4").await, SECRET);
    west.stop().await;
    let west = start(folder.path(), "west", "limits: {suspended_tenants: [single-tenant]}").await;
    assert_eq!(export(&west, 5).send().await.unwrap().status(), 503);
    west.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreadable_policy_stops_deletions_and_senders_until_the_settings_replace_it() {
    const HOUR_NANOS: u64 = 3_600_000_000_000;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("store/catalog/policies.json");
    let policies = || std::fs::read_to_string(&file).unwrap_or_default();
    let limits = "limits: {tenants: {single-tenant: {retention: 90d, redact: [{attribute: user.email}]}}}";
    let node = start(folder.path(), "east", limits).await;
    let old = root(1, 2, now_unix_nanos() - 5 * HOUR_NANOS / 2);
    send(post(node.otlp_http, "/v1/traces", &traces("shop", &[old]))).await;
    node.wait_until_flushed().await;
    until("the policies are stored", async || policies().contains("user.email")).await;
    node.stop().await;
    let (unreadable, unknown) = (r#""ninety days""#, r#"{"later":{"tenant":"single-tenant"}}"#);
    let changed = policies().replace(r#""90d""#, unreadable);
    std::fs::write(
        &file,
        changed.replace(r#""records":["#, &format!(r#""records":[{unknown},"#)),
    )
    .unwrap();

    let start = async |tenants: &str| {
        let limits = format!("limits: {{defaults: {{retention: 2h}}, tenants: {{{tenants}}}}}");
        let others = "cluster: {rebuild: true, rebuild_force: true}\nretention: {interval: 1s, large_drop_wait: 0s}";
        start(folder.path(), "west", &format!("{limits}\n{others}")).await
    };
    let node = start("").await;
    let refusal = export(&node, 2).send().await.unwrap();
    assert_eq!(refusal.status(), 503);
    assert_contains(&refusal.text().await.unwrap(), "stored policy cannot be read");
    assert_contains(
        &node.page("/status").await,
        "limits.tenants.single-tenant cannot be read",
    );
    until("the leader has stored its records", async || {
        policies().contains(r#""2h""#)
    })
    .await;
    // Long enough for two runs of retention.
    tokio::time::sleep(std::time::Duration::from_millis(2_500)).await;
    assert_contains(&node.page("/api/traces/1").await, "shop");
    assert_eq!(policies().matches(unreadable).count(), 2, "{}", policies());
    node.stop().await;

    let node = start("single-tenant: {}").await;
    node.wait_for_text("/metrics", "\nvivace_blocks 0").await;
    send(export(&node, 2)).await;
    until("the records are replaced", async || !policies().contains(unreadable)).await;
    assert_contains(&policies(), unknown);
    assert!(!node.page("/status").await.contains("cannot be read"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_grace_period_of_a_shortened_retention_outlives_a_restart() {
    const MINUTE_NANOS: u64 = 60_000_000_000;
    let folder = tempfile::tempdir().unwrap();
    let start = async |retention: &str, wait: &str| {
        let limits = format!("limits: {{defaults: {{retention: {retention}}}}}");
        let settings = format!("{limits}\nretention: {{interval: 1s, large_drop_wait: {wait}}}");
        start(folder.path(), "data", &settings).await
    };
    let node = start("7d", "1d").await;
    // The span expires too recently to count as a mass deletion.
    let span = root(1, 2, now_unix_nanos() - 150 * MINUTE_NANOS);
    send(post(node.otlp_http, "/v1/traces", &traces("shop", &[span]))).await;
    node.wait_until_flushed().await;
    node.stop().await;
    let policies = || std::fs::read_to_string(folder.path().join("store/catalog/policies.json")).unwrap_or_default();
    let mut announced_ends = Vec::new();
    for _ in 0..2 {
        let node = start("2h", "1d").await;
        until("the grace period is recorded", async || policies().contains("former")).await;
        node.wait_for_text("/status", "was shortened from").await;
        assert_contains(&node.page("/api/traces/1").await, "shop");
        let status = node.page("/status").await;
        announced_ends.push(status.split_once("kept until ").unwrap().1[..20].to_owned());
        let until = format!(r#""until":"{}""#, announced_ends[0]);
        assert_contains(&node.page("/admin/v1/status").await, &until);
        node.stop().await;
    }
    assert_eq!(announced_ends[0], announced_ends[1]);
    let node = start("2h", "1s").await;
    node.wait_for_text("/metrics", "\nvivace_blocks 0").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_are_found_after_their_rule_and_no_erasure_ends_without_their_key() {
    let folder = tempfile::tempdir().unwrap();
    let (key, by_email) = (
        folder.path().join("key"),
        format!(r#"{{ span.user.email = "{SECRET}" }}"#),
    );
    let start = async |letter: &str, defaults: &str| {
        std::fs::write(&key, letter.repeat(32)).unwrap();
        start(
            folder.path(),
            "data",
            &format!("limits: {{redact_key_file: {key:?}, defaults: {{{defaults}}}}}"),
        )
        .await
    };
    let node = start("a", "redact: [{attribute: user.email, with: hash}]").await;
    store_trace(folder.path(), &node).await;
    node.stop().await;
    let node = start("b", &format!("erase: ['{by_email}']")).await;
    node.wait_for_text("/status/erasure", "under a key that limits.redact_key_file lacks")
        .await;
    node.stop().await;
    let node = start("a", "").await;
    assert_eq!(found(&send(search(&node, &by_email)).await), 1);
    assert_eq!(
        found(&node.json(&format!("/api/search?tags=user.email%3D{SECRET}")).await),
        1
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn vanished_objects_are_reported_long_before_the_next_survey() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path(), "data", "retention: {interval: 1h}").await;
    send(export(&node, 1)).await;
    until("the first survey is over", async || {
        folder.path().join("store/catalog/roots").is_dir()
    })
    .await;
    std::fs::remove_dir_all(folder.path().join("store/l0")).unwrap();
    node.wait_for_text(admin_protocol::STATUS_PATH, "ObjectsMissing").await;
    node.stop().await;
}

//! Tests that `limits.delete_tenants` deletes a tenant, and that nothing else does so at once.

use std::path::Path;

use jiff::Timestamp;
use test_spans::json::traces;

use crate::cluster::until;
use crate::parts_and_links::{get, now_unix_nanos, root};
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

async fn start(folder: &Path, limits: &str) -> Running {
    let common = "flush: {tail_age: 1s}\nretention: {interval: 1s}\ntenancy: {multitenancy_enabled: true}";
    start_with(folder, &format!("{common}\nlimits: {{{limits}}}")).await
}

/// Stores a trace that is three days old.
async fn store(node: &Running, route: &str, tenant: &str, trace: u64) {
    let body = traces("app", &[root(trace, 2, now_unix_nanos() - 3 * DAY_NANOS)]);
    let request = new_client()
        .post(format!("http://{}{route}", node.otlp_http))
        .header("X-Scope-OrgID", tenant)
        .header("content-type", "application/x-protobuf")
        .body(wire::json::export_request(body.to_string().as_bytes()).unwrap());
    request.send().await.unwrap().error_for_status().unwrap();
    node.wait_until_flushed().await;
}

async fn has(node: &Running, tenant: &str, trace: u64) -> bool {
    let request = get(node.http, &format!("/api/traces/{trace:x}")).header("X-Scope-OrgID", tenant);
    request.send().await.unwrap().status().is_success()
}

fn in_seconds(seconds: i64) -> Timestamp {
    Timestamp::from_second((now_unix_nanos() / 1_000_000_000).cast_signed() + seconds).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_entry_with_the_current_time_deletes_and_it_spares_a_later_tenant() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path(), "").await;
    store(&node, "/v1/traces", "shop", 1).await;
    store(&node, "/v1/import", "shop", 2).await;
    store(&node, "/v1/traces", "zoo", 3).await;
    node.stop().await;

    for (limits, notice) in [
        ("tenants: {shop: {retention: 1h}}".to_owned(), "was shortened from"),
        (
            format!(
                "tenants: {{shop: {{}}}}, delete_tenants: {{shop: {}}}",
                in_seconds(7_200)
            ),
            "was in the future",
        ),
        (
            format!("delete_tenants: {{shop: {}}}", in_seconds(-3_600)),
            "were stored later",
        ),
    ] {
        let node = start(folder.path(), &limits).await;
        node.wait_for_text("/status", notice).await;
        assert!(has(&node, "shop", 1).await && has(&node, "shop", 2).await, "{limits}");
        node.stop().await;
    }

    let time = in_seconds(0);
    let deleting = format!("delete_tenants: {{shop: {time}}}");
    let node = start(folder.path(), &deleting).await;
    until("the tenant is deleted", async || {
        !has(&node, "shop", 1).await && !has(&node, "shop", 2).await && in_seconds(0) > time
    })
    .await;
    store(&node, "/v1/traces", "shop", 4).await;
    store(&node, "/v1/import", "shop", 5).await;
    node.stop().await;

    // The entry is forgotten in the file.
    let node = start(folder.path(), &deleting).await;
    node.wait_for_text("/status", "If they belong to a new tenant").await;
    for (tenant, trace) in [("zoo", 3), ("shop", 4), ("shop", 5)] {
        assert!(has(&node, tenant, trace).await, "{tenant} {trace}");
    }
    node.stop().await;
}

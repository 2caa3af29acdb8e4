//! Checks that a remote cluster that is stopped, frozen or wrong makes a gap, and harms nothing else.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Body;
use axum::response::Redirect;
use axum::routing::{any, post};
use http::StatusCode;
use rustix::process::Signal;
use serde_json::{Value, json};
use vivace_e2e::client::hex;
use vivace_e2e::shop::{ORDERS, shop, trace_id};
use vivace_e2e::spans::mix;

use super::{ALL, Region, list, listing};
use crate::fixture::eventually;
use crate::ui_trace::now;

const OF_REPLY: [(&str, &str); 1] = [("content-type", "application/vnd.vivace.remote.v1+protobuf")];

/// Serves each kind of wrong cluster under a path of its own. `was_redirected` notes a request that has followed the redirect.
async fn start_wrong_clusters(was_redirected: Arc<AtomicBool>) -> String {
    let noise = || Vec::from_iter((0..4_096).flat_map(|at| mix(1, at).to_le_bytes()));
    let endless = || {
        let chunks = futures::stream::repeat(bytes::Bytes::from(vec![0x12; 1 << 20]));
        Body::from_stream(futures::StreamExt::map(chunks, Ok::<_, std::io::Error>))
    };
    let path = |name: &str| format!("/{name}/api/remote/v1/query");
    let routes = Router::new()
        .route(&path("garbage"), post(move || async move { (OF_REPLY, noise()) }))
        .route(&path("empty"), post(async || (OF_REPLY, "")))
        .route(&path("endless"), post(move || async move { (OF_REPLY, endless()) }))
        .route(&path("login"), post(async || "<html>Sign in</html>"))
        .route(&path("refusing"), post(async || (StatusCode::FORBIDDEN, "no\r\nrole")))
        .route(&path("moved"), post(async || Redirect::temporary("/elsewhere")))
        .route(
            "/elsewhere",
            any(move || async move { was_redirected.store(true, Ordering::Relaxed) }),
        );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}

/// Asks one question of each kind, and expects the spans of `eu` with a gap that has this text.
async fn assert_gap(eu: &Region, cluster: &str, text: &str) {
    let both = format!("eu,{cluster}");
    let headers = [(ALL.0, both.as_str())];
    let known = format!("/api/v2/traces/{}", hex(&trace_id(0)));
    let count = r#"{ name = "POST /checkout" } | count_over_time()"#;
    for (path, query, local_part) in [
        (known.as_str(), None, "frontend"),
        ("/api/search", Some("{ status = error }"), "payment"),
        ("/api/metrics/query", Some(count), &ORDERS.to_string()),
        ("/api/v2/search/tag/name/values", None, "POST /charge"),
        ("/api/counts", None, "frontend"),
        ("/api/incidents", None, "incidents"),
    ] {
        let response = eu
            .get(path, &Vec::from_iter(query.map(|query| ("q", query))), &headers)
            .await;
        let is_reported = response.reasons.contains(&format!("cluster {cluster}: ")) && response.reasons.contains(text);
        assert!(
            is_reported && response.text.contains(local_part),
            "{cluster} {path}: {response:?}"
        );
    }
    for path in ["/api/traces/7", "/api/v2/traces/7"] {
        let unknown = eu.get(path, &[], &headers).await;
        assert!(
            unknown.status >= 422 && unknown.text.contains(text),
            "{cluster} {path}: {unknown:?}"
        );
    }
}

async fn problem_of(region: &Region, cluster: &str) -> Value {
    let answer = region.get("/api/clusters", &[], &[]).await.json();
    list(&answer["clusters"])
        .iter()
        .find(|listed| listed["name"] == cluster)
        .unwrap()["problem"]
        .clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_answer_is_a_gap() {
    let was_redirected = Arc::new(AtomicBool::new(false));
    let url = start_wrong_clusters(Arc::clone(&was_redirected)).await;
    let gaps = [
        ("garbage", "its answer is invalid"),
        ("empty", "its answer is invalid"),
        ("endless", "its answer is too large"),
        ("login", "does not lead to Vivace"),
        ("refusing", "403 Forbidden: norole"),
        ("moved", "redirect"),
        ("old", "upgrade it to Vivace 0.7"),
    ];
    let mut settings =
        listing(gaps.map(|(name, _)| json!({"name": name, "url": format!("{url}/{name}"), "allow_plaintext": true})));
    settings["limits"] = json!({"defaults": {"query_memory_max": "64MiB"}});
    let eu = Region::start("wrong", settings).await;
    eu.send(shop(now()).resource_spans, &[]).await;
    for (cluster, text) in gaps {
        assert_gap(&eu, cluster, text).await;
        eventually("a probe has failed", 20, async || {
            problem_of(&eu, cluster).await.is_string()
        })
        .await;
    }
    assert!(!was_redirected.load(Ordering::Relaxed));
    eu.node.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_or_stopped_cluster_is_a_gap() {
    let mut us = Region::start("frozen-us", json!({})).await;
    let mut settings = listing([us.entry("us")]);
    settings["remote_clusters"]["timeout"] = json!("1s");
    let eu = Region::start("frozen-eu", settings).await;
    eu.send(shop(now()).resource_spans, &[]).await;
    us.node.process.signal(Signal::STOP).unwrap();
    assert_gap(&eu, "us", "no answer came within").await;
    us.node.process.signal(Signal::CONT).unwrap();
    let is_not_found = async || eu.get("/api/traces/7", &[], &[ALL]).await.status == 404;
    eventually("the cluster answers again", 10, is_not_found).await;
    us.node.process.kill().await.unwrap();
    assert_gap(&eu, "us", "it cannot be reached").await;
    for arguments in [
        &["query", "{ }"][..],
        &["query", "7777777777777777"],
        &["errors"],
        &["incidents"],
    ] {
        let output = eu.run(arguments).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            !output.status.success() && text.contains("cluster us"),
            "{arguments:?}: {text}"
        );
    }
    let gauge = r#"vivace_remote_cluster_up{tenant="single-tenant",remote_cluster="us"} 0"#;
    eventually("a probe has failed", 20, async || {
        eu.get("/metrics", &[], &[]).await.text.contains(gauge)
    })
    .await;
    assert!(problem_of(&eu, "us").await.is_string());
}

//! Tests of the query log, which a node writes to its stdout.

use std::time::Duration;

use reqwest::StatusCode;
use serde_json::{Value, json};
use vivace_e2e::process::Node;
use vivace_e2e::strict;

use crate::fixture::{binary, fixture, token};

async fn get(node: &Node, token: &str, path: &str) -> StatusCode {
    let request = reqwest::Client::new().get(format!("{}{path}", node.http_url()));
    let request = request.header("x-vivace-requester", r#"{"grant":"forged"}"#);
    strict::send(request.bearer_auth(token)).await.unwrap().status()
}

fn entry(line: &str) -> Option<Value> {
    let entry: Value = serde_json::from_str(line).ok()?;
    entry.get("outcome").is_some().then_some(entry)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_says_who_asked_what_and_holds_no_token() {
    let (token, grant) = token(&binary(), &["--name", "people", "--role", "read", "--tenant", "shop"]);
    let settings = json!({
        "log": {"queries_slower_than": "0s"},
        "tenancy": {"multitenancy_enabled": true},
        "access": {"mode": "required", "grants": [grant]},
    });
    let fixture = fixture("query_log::who", settings);
    let mut node = fixture.start().await;
    let search = "/api/search?q=%7Bname%3D%22a%5Cnb%22%7D&start=1700000000&end=1700000060";
    assert_eq!(get(&node, &token, search).await, StatusCode::OK);

    let line = node.process.line(Duration::from_secs(30), entry).await.unwrap();
    let expected = json!({
        "grant": "people", "subject": null, "address": "127.0.0.1", "tenants": ["shop"], "kind": "search",
        "query": r#"{ name = "a\nb" }"#, "start": "2023-11-14T22:13:20Z", "bytes_read": 0, "outcome": "ok",
    });
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&line[field], value, "{line}");
    }
    assert!(line["seconds"].is_f64() && line["time"].is_string(), "{line}");
    assert!(node.process.lines().iter().all(|line| !line.contains(&token)));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_logged_by_default_or_below_the_threshold() {
    for (name, log) in [("off", json!({})), ("slow", json!({"queries_slower_than": "1h"}))] {
        let fixture = fixture(&format!("query_log::{name}"), json!({"log": log}));
        let mut node = fixture.start().await;
        assert_eq!(get(&node, "none", "/api/search?q=%7B%7D").await, StatusCode::OK);
        node.process.terminate(Duration::from_secs(60)).await.unwrap();
        // The process has ended, so this reads all its output and does not wait.
        let logged = node.process.line(Duration::from_secs(30), entry).await;
        assert!(logged.is_err(), "{name}: {logged:?}");
    }
}

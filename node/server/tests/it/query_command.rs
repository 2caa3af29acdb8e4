//! Tests the expectations of `vivace query`, its option `--follow` and distinct counts, with the program and a real node.

use std::process::Stdio;

use serde_json::{Value, json};
use test_spans::json::{merged, traces};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use crate::parts_and_links::{now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};
use crate::test_server::{open, unread};

const N_PLUS_ONE: &str = r#"{ name = "SELECT" } | count() > 2"#;
const SECOND_NANOS: u64 = 1_000_000_000;

fn query(address: std::net::SocketAddr, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vivace"));
    command
        .args(["query", "--url", &format!("http://{address}")])
        .args(args);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// The exit status, and all that was printed.
async fn outcome(address: std::net::SocketAddr, args: &[&str]) -> (i32, String) {
    let output = query(address, args).output().await.unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

/// Sends one trace, which has a span for each of `fields` and began this many seconds ago.
async fn send_trace(node: &Running, trace: u64, age_seconds: u64, fields: &[Value]) {
    let start = now_unix_nanos() - age_seconds * SECOND_NANOS;
    let span = |(number, fields): (u64, &Value)| {
        let own = merged(root(trace, 2, start), &json!({"spanId": format!("{number:016x}")}));
        merged(own, fields)
    };
    let spans = Vec::from_iter((1..).zip(fields).map(span));
    send(post(node.otlp_http, "/v1/traces", &traces("shop", &spans))).await;
}

fn named(name: &str) -> Value {
    json!({"name": name})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_outcome_has_its_exit_status() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with(data.path(), "").await;
    let at_once = ["--wait", "0s", "--settle", "0s"];
    let (status, printed) = outcome(node.http, &[&[N_PLUS_ONE, "--expect", "none"], &at_once[..]].concat()).await;
    assert_eq!(status, 4, "an empty node proves nothing: {printed}");

    send_trace(&node, 1, 5, &vec![named("SELECT"); 3]).await;
    for (args, expected, text) in [
        (&[N_PLUS_ONE, "--expect", "match"][..], 0, "SELECT"),
        (&[N_PLUS_ONE, "--expect", "none"], 4, "a trace matches"),
        (&[N_PLUS_ONE, "--expect", "none", "-o", "json"], 4, "traceID"),
        (&["{ } | count() > 3", "--expect", "none"], 0, "nothing found"),
        (&["{ } | count() > 3", "--expect", "match"], 4, "no trace has matched"),
        (&["service:shop", "--expect", "match"], 0, "SELECT"),
        (&["service:cart", "--expect", "match"], 4, "no trace has matched"),
        (&["SELECT", "--expect", "none"], 4, "a trace matches"),
        (&["0bad", "--expect", "match"], 4, "no trace has matched"),
        (&["{ }", "--wait-for", "service:cart"], 4, "no span has matched"),
        (&["{ }", "--wait-for", "service:shop"], 0, "SELECT"),
        (&["{ a", "--expect", "none"], 1, "invalid TraceQL query"),
        (&["{ } | rate()", "--expect", "none"], 1, "need a search"),
        (&["{ }"], 2, "--expect"),
    ] {
        let (status, printed) = outcome(node.http, &[args, &at_once].concat()).await;
        assert!(
            status == expected && printed.contains(text),
            "{args:?}: {status} {printed}"
        );
    }
    assert_eq!(outcome(node.http, &["{ } | count() > 3"]).await.0, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expectation_waits_for_spans_that_arrive_after_it_has_begun() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with(data.path(), "").await;
    let of_match = query(node.http, &[N_PLUS_ONE, "--expect", "match", "--wait", "5m"]).spawn();
    let marker = r#"{ name = "test" }"#;
    let of_none = [N_PLUS_ONE, "--expect", "none", "--wait-for", marker, "--wait", "5m"];
    let of_none = query(node.http, &of_none).spawn();
    send_trace(&node, 1, 1, &[named("test")]).await;
    // Another service exports its spans two seconds after the marker.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    send_trace(&node, 2, 3, &vec![named("SELECT"); 3]).await;
    assert_eq!(of_match.unwrap().wait().await.unwrap().code(), Some(0));
    assert_eq!(of_none.unwrap().wait().await.unwrap().code(), Some(4));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_incomplete_answer_meets_no_expectation() {
    let server = open("").await;
    server.script.search.lock().stats = unread("block 7");
    for expected in ["match", "none"] {
        let (status, printed) = outcome(server.api, &["{ }", "--expect", expected, "--wait", "0s"]).await;
        assert!(
            status == 1 && printed.contains("block 7"),
            "{expected}: {status} {printed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn following_prints_each_trace_once_and_ends_with_its_reader() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with(data.path(), "").await;
    for (trace, name) in [(1, "oldest"), (2, "older"), (3, "old")] {
        send_trace(&node, trace, 20 - trace, &[named(name)]).await;
    }
    let mut following = query(node.http, &["{ }", "--follow", "--limit", "2"]).spawn().unwrap();
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
    let mut last_word = async || {
        let line = lines.next_line().await.unwrap().unwrap();
        line.rsplit(' ').next().unwrap().to_owned()
    };
    for expected in ["NAME", "older", "old"] {
        assert_eq!(last_word().await, expected);
    }
    // The second trace arrives late, and the name of the third must not control the terminal.
    for (trace, age_seconds, name, expected) in [
        (4, 1, "new", "new"),
        (5, 90, "late", "late"),
        (6, 1, "\u{1b}[2J", "[2J"),
    ] {
        send_trace(&node, trace, age_seconds, &[named(name)]).await;
        let word = last_word().await;
        assert!(word.ends_with(expected) && !word.contains('\u{1b}'), "{word}");
    }
    drop(lines);
    send_trace(&node, 7, 1, &[named("unread")]).await;
    assert!(following.wait().await.unwrap().success());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_distinct_count_is_exact_or_says_why_it_is_not() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with(data.path(), "flush: {tail_age: 1s}").await;
    let of_customer = |name: &str, number: usize, trace_state: &str| {
        let customer = json!({"key": "customer", "value": {"stringValue": format!("c-{number}")}});
        json!({"name": name, "traceState": trace_state, "attributes": [customer]})
    };
    for (trace, name, customers, trace_state) in [
        (1, "few", 0..10, ""),
        (2, "few", 5..15, ""),
        (3, "sampled", 0..7, "ot=th:8"),
        (4, "many", 0..6_000, ""),
        (5, "many", 6_000..12_000, ""),
    ] {
        let spans = Vec::from_iter(customers.map(|number| of_customer(name, number, trace_state)));
        send_trace(&node, trace, 5, &spans).await;
    }
    for (name, expected, mark) in [
        ("none", 0.0..=0.0, ""),
        ("few", 15.0..=15.0, ""),
        ("sampled", 7.0..=7.0, "lower bound"),
        ("many", 11_760.0..=12_240.0, "above 10000 is an estimate"),
    ] {
        let text = format!(r#"{{ name = "{name}" }} | count_distinct_over_time(span.customer)"#);
        let (status, printed) = outcome(node.http, &[&text, "--instant", "-o", "json"]).await;
        let answer: Value = serde_json::from_str(&printed).unwrap();
        let count = answer["series"][0]["value"].as_f64().unwrap_or(0.0);
        assert!(status == 0 && expected.contains(&count), "{name}: {status} {printed}");
        assert_eq!(answer["status"] == "PARTIAL", !mark.is_empty(), "{name}: {printed}");
        assert!(printed.contains(mark), "{name}: {printed}");
    }
    node.stop().await;
}

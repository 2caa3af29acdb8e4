//! Tests of saved queries and archived traces on real nodes: who may write, who sees what, and what deletes them.

mod lifetime;

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use test_spans::json::{attribute, merged};

use crate::cluster::{self, LIVE};
use crate::parts_and_links::{get, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};

const CHANGE: &str = "/api/saved/change";
const HOUR: u64 = 3_600_000_000_000;
/// Hides the stored spans of [`send_trace`] at once.
const EXPIRED: &str = "retention: 1h";
/// A name and the rest of its grant. The token is the name, repeated.
const GRANTS: [(&str, &str); 7] = [
    ("all", "roles: [read, write, save]"),
    ("grafana", "roles: [read]"),
    ("saver", "roles: [save]"),
    (
        "shop",
        r#"roles: [read, save], spans: '{ resource.team = "shop" }', hide: [card, team]"#,
    ),
    (
        "shop2",
        r#"roles: [read], spans: '{resource.team="shop"}', hide: [team, card]"#,
    ),
    (
        "bank",
        r#"roles: [read, save], spans: '{ resource.service.name = "ledger" }'"#,
    ),
    ("teamless", "roles: [read], spans: '{ resource.team = nil }'"),
];

fn token(name: &str) -> String {
    name.repeat(16)
}

/// The settings of a node that requires the tokens of [`GRANTS`], with these default limits.
fn protected(limits: &str) -> String {
    let grants = GRANTS.map(|(name, rest)| {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, token(name).as_bytes());
        let digest = settings::TokenDigest(digest.as_ref().try_into().unwrap());
        format!("{{name: {name}, token_sha256: ['{digest}'], {rest}}}")
    });
    format!("access: {{grants: [{}]}}\n{}", grants.join(", "), open(limits))
}

fn open(limits: &str) -> String {
    format!(
        "flush: {{tail_age: 1s}}\nquery: {{mcp_enabled: true}}\nretention: {{interval: 1s, large_drop_wait: 0s}}\n\
         limits: {{defaults: {{{limits}}}}}"
    )
}

/// A trace of three hours ago with a span of the team `shop` and one of the team `bank`. Both have a card number.
async fn send_trace(otlp: SocketAddr, trace: u64) {
    let teams = [(1, "cart", "shop"), (2, "ledger", "bank")].map(|(id, service, team)| {
        let own = json!({"spanId": format!("{id:016x}"), "name": format!("{service}-work"),
            "parentSpanId": if id == 1 { "" } else { "0000000000000001" },
            "attributes": [attribute("card", &format!("{service}-card-{trace}"))]});
        let resource = json!({"attributes": [attribute("service.name", service), attribute("team", team)]});
        let span = merged(root(trace, 2, now_unix_nanos() - 3 * HOUR), &own);
        json!({"resource": resource, "scopeSpans": [{"spans": [span]}]})
    });
    send(post(otlp, "/v1/traces", &json!({"resourceSpans": teams})).bearer_auth(token("all"))).await;
}

async fn answer(request: reqwest::RequestBuilder) -> (u16, String) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

async fn change(http: SocketAddr, reader: &str, body: &Value) -> (u16, String) {
    answer(post(http, CHANGE, body).bearer_auth(token(reader))).await
}

async fn read(http: SocketAddr, reader: &str, path: &str) -> String {
    let (status, text) = answer(get(http, path).bearer_auth(token(reader))).await;
    assert_eq!(status, 200, "{path}: {text}");
    text
}

fn new_query(name: &str) -> Value {
    json!({"action": "createQuery", "name": name, "query": "{ }", "since": "6h"})
}

fn archiving(trace: u64, note: &str) -> Value {
    json!({"action": "archiveTrace", "traceId": format!("{trace:x}"), "note": note})
}

/// Which of `words` the text has.
fn among<'w>(text: &str, words: &[&'w str]) -> Vec<&'w str> {
    words.iter().copied().filter(|word| text.contains(word)).collect()
}

async fn call_tool(node: &Running, name: &str, arguments: Value) -> String {
    let call =
        json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": arguments}});
    send(post(node.http, "/api/mcp", &call)).await["result"]["content"][0]["text"].to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_an_open_node_only_its_own_page_and_programs_may_write() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let own = format!("http://{}", node.http);
    let json = ("content-type", "application/json");
    let cases: [(&[(&str, &str)], u16); 10] = [
        (&[json], 200),
        (&[json, ("origin", &own), ("sec-fetch-site", "same-origin")], 200),
        (
            &[
                json,
                ("origin", "https://proxy.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            200,
        ),
        (&[json, ("origin", "http://other.example")], 403),
        (&[json, ("origin", "null")], 403),
        (&[json, ("sec-fetch-site", "same-site")], 403),
        (&[json, ("sec-fetch-site", "cross-site")], 403),
        (&[("content-type", "text/plain; application/json")], 415),
        (&[], 415),
        (
            &[json, ("host", "rebound.example"), ("sec-fetch-site", "same-origin")],
            403,
        ),
    ];
    for (number, (headers, expected)) in cases.into_iter().enumerate() {
        let request = crate::test_server::new_client().post(format!("{own}{CHANGE}"));
        let request = headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, *value));
        let (status, text) = answer(request.body(new_query(&number.to_string()).to_string())).await;
        assert_eq!(status, expected, "{headers:?}: {text}");
    }
    assert_eq!(node.json("/api/saved").await["queries"].as_array().unwrap().len(), 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_changes_are_refused_and_declared_queries_are_read_only() {
    let folder = tempfile::tempdir().unwrap();
    let declared = "saved_queries: [{name: Rate, id: rate, query: '{ } | rate() by (name)', since: 6h}]";
    let node = start_with(folder.path(), &open(&format!("{declared}, archive_traces_max: 1"))).await;
    for trace in [1, 2] {
        send_trace(node.otlp_http, trace).await;
    }
    for (body, fields, expected) in [
        (new_query("<b>\u{202e}\"\n"), json!({}), 200),
        (new_query("Carts"), json!({"query": r#"{ name = "cart-work" }"#}), 200),
        (new_query(" Carts "), json!({}), 409),
        (new_query("Rate"), json!({}), 409),
        (new_query(" "), json!({}), 400),
        (new_query(&"é".repeat(201)), json!({}), 400),
        (new_query("a"), json!({"query": "{ a"}), 400),
        (new_query("a"), json!({"since": "0s"}), 400),
        (new_query("a"), json!({"layout": {"by": "x".repeat(2_000)}}), 400),
        (
            new_query("a"),
            json!({"action": "updateQuery", "id": "rate", "revision": 1}),
            403,
        ),
        (
            new_query("a"),
            json!({"action": "updateQuery", "id": "none", "revision": 1}),
            404,
        ),
        (new_query("a"), json!({"action": "other"}), 400),
        (archiving(9, ""), json!({}), 404),
        (archiving(1, &"x".repeat(1_001)), json!({}), 400),
        (archiving(1, "why"), json!({}), 200),
        (archiving(1, ""), json!({}), 409),
        (archiving(2, ""), json!({}), 403),
    ] {
        let body = merged(body, &fields);
        let (status, text) = change(node.http, "anyone", &body).await;
        assert_eq!(status, expected, "{body}: {text}");
    }
    let names = ["Rate", "Carts", "<b>"];
    assert_eq!(
        among(&call_tool(&node, "list-saved-queries", json!({})).await, &names),
        names
    );
    assert!(
        call_tool(&node, "list-archived-traces", json!({}))
            .await
            .contains("why")
    );
    for name in ["rate", "Rate", "Carts"] {
        let found = call_tool(&node, "run-saved-query", json!({"name": name})).await;
        assert!(found.contains("cart-work"), "{name}: {found}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writing_needs_its_role_and_a_view_has_only_its_own_records_and_spans() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), &protected("")).await;
    for trace in [1, 2] {
        send_trace(node.otlp_http, trace).await;
    }
    for (reader, body, expected) in [
        ("nobody", new_query("a"), 401),
        ("grafana", new_query("a"), 403),
        ("saver", new_query("a"), 403),
        ("all", new_query("query-of-all"), 200),
        ("shop", new_query("query-of-shop"), 200),
        ("all", archiving(1, ""), 403),
    ] {
        assert_eq!(change(node.http, reader, &body).await.0, expected, "{reader} {body}");
    }
    node.stop().await;

    let node = start_with(folder.path(), &protected("archive_enabled: true")).await;
    for (reader, trace, expected) in [("grafana", 1, 403), ("all", 1, 200), ("shop", 2, 200)] {
        let (status, text) = change(node.http, reader, &archiving(trace, &format!("note-of-{reader}"))).await;
        assert_eq!(status, expected, "{reader}: {text}");
    }
    let mut while_stored = Vec::new();
    for reader in ["all", "shop", "bank"] {
        let answer: Value = serde_json::from_str(&read(node.http, reader, "/api/traces/1").await).unwrap();
        while_stored.push((reader, answer));
    }
    node.stop().await;

    let declared =
        r#"saved_queries: [{name: declared-for-bank, query: '{ }', views: ['{resource.service.name="ledger"}']}]"#;
    let node = start_with(folder.path(), &protected(&format!("{EXPIRED}, {declared}"))).await;
    for (reader, expected) in while_stored {
        let archived: Value = serde_json::from_str(&read(node.http, reader, "/api/traces/1").await).unwrap();
        assert_eq!(archived, expected, "{reader}");
    }
    let records = [
        "query-of-all",
        "query-of-shop",
        "declared-for-bank",
        "note-of-all",
        "note-of-shop",
    ];
    let spans = ["cart-work", "cart-card", "ledger-work", "ledger-card", "(hidden)"];
    for (reader, expected_records, of_shops_copy) in [
        ("grafana", &records[..], &["cart-work", "(hidden)"][..]),
        ("shop", &["query-of-shop", "note-of-shop"], &["cart-work", "(hidden)"]),
        ("shop2", &["query-of-shop", "note-of-shop"], &["cart-work", "(hidden)"]),
        ("bank", &["declared-for-bank"], &[]),
        ("teamless", &[], &[]),
    ] {
        let listed =
            read(node.http, reader, "/api/saved").await + &read(node.http, reader, "/api/saved?kind=traces").await;
        assert_eq!(among(&listed, &records), expected_records, "{reader}");
        let trace = read(node.http, reader, "/api/v2/traces/2").await;
        assert_eq!(among(&trace, &spans), of_shops_copy, "{reader}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_concurrent_edits_on_several_nodes_exactly_one_is_made() {
    let bucket = tempfile::tempdir().unwrap();
    let start = async |seeds: &[Arc<str>]| {
        cluster::start_with(tempfile::tempdir().unwrap(), bucket.path(), seeds, "127.0.0.1:0", LIVE).await
    };
    let leader = start(&[]).await;
    let follower = start(&[Arc::clone(&leader.peer)]).await;
    let nodes = [leader.http, follower.http];
    let creations =
        (0..8).map(async |number| change(nodes[number % 2], "anyone", &new_query(&number.to_string())).await);
    let created = futures::future::join_all(creations).await;
    assert!(created.iter().all(|(status, _)| *status == 200), "{created:?}");

    let seen: Value = serde_json::from_str(&created[0].1).unwrap();
    let edits = (0..8).map(async |number| {
        let edit = merged(
            new_query(&format!("edit-{number}")),
            &merged(seen.clone(), &json!({"action": "updateQuery"})),
        );
        change(nodes[number % 2], "anyone", &edit).await.0
    });
    let mut statuses = futures::future::join_all(edits).await;
    let winner = statuses.iter().position(|status| *status == 200).unwrap();
    statuses.remove(winner);
    assert_eq!(statuses, [409; 7]);

    send_trace(leader.otlp_http, 1).await;
    assert_eq!(change(follower.http, "anyone", &archiving(1, "why")).await.0, 200);
    for http in nodes {
        let listed: Value = serde_json::from_str(&read(http, "anyone", "/api/saved").await).unwrap();
        assert_eq!(listed["queries"][7]["name"], format!("edit-{winner}"), "{listed}");
        assert!(read(http, "anyone", "/api/saved?trace=1").await.contains("why"));
    }
    follower.stop().await;
    leader.stop().await;
}

//! Tests how `vivace calltree` finds an endpoint on a real node.

use clap::Parser as _;
use commands::cli::{Cli, Command};
use serde_json::json;
use test_spans::json::{merged, traces};

use crate::parts_and_links::{now_unix_nanos, post, root, send};
use crate::single_node::start_with;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_name_finds_its_only_endpoint_or_lists_the_candidates() {
    let data = tempfile::tempdir().unwrap();
    let node = start_with(data.path(), "").await;
    let start = now_unix_nanos() - 60_000_000_000;
    let names = ["a.Cart/Add", "a.Cart/Get", "b.Cart/Get", "a.Cart/Empty", "Empty"];
    let spans = (1..)
        .zip(names)
        .map(|(trace, name)| merged(root(trace, 2, start), &json!({"name": name})));
    send(post(
        node.otlp_http,
        "/v1/traces",
        &traces("cart", &Vec::from_iter(spans)),
    ))
    .await;

    let url = format!("http://{}", node.http);
    for (name, expected) in [
        ("Add", "cart: a.Cart/Add\n"),
        ("Empty", "cart: Empty\n"),
        ("Get", "give one of a.Cart/Get, b.Cart/Get"),
        ("dd", "no request matches in this time\n"),
    ] {
        let Command::Calltree(args) = Cli::parse_from(["vivace", "calltree", "--url", &url, "cart", name]).command
        else {
            panic!()
        };
        let mut out = Vec::new();
        let shown = match commands::survey::call_tree(args, &mut out).await {
            Ok(()) => String::from_utf8(out).unwrap(),
            Err(error) => error.to_string(),
        };
        assert!(shown.ends_with(expected), "{name}: {shown}");
    }
    node.stop().await;
}

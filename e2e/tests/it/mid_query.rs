//! Tests spans that arrive between the steps of a query, which a slow object store keeps in flight.

use std::time::Duration;

use serde_json::{Value, json};
use vivace_e2e::client::Tempo;
use vivace_e2e::s3::{Op, Rule, S3Options, S3Server, Toxic};
use vivace_e2e::stores::Settings;

use crate::fixture::{eventually, fixture};

const SECOND: u64 = 1_000_000_000;
const LATENCY_MILLIS: u64 = 1_000;

/// Sends the only span of a trace. An end of 0 means that it is running.
async fn send(url: &str, trace: u64, [start, end]: [u64; 2]) {
    let span = json!({"traceId": format!("{trace:032x}"), "spanId": format!("{trace:016x}"), "name": "job",
        "startTimeUnixNano": start * SECOND, "endTimeUnixNano": end * SECOND});
    let body: Value = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    let request = reqwest::Client::new().post(format!("{url}/v1/traces")).json(&body);
    request.send().await.unwrap().error_for_status().unwrap();
}

/// The scan of the window sees the job as running, so it is left to the search for running spans, which comes later.
#[tokio::test(flavor = "multi_thread")]
async fn a_search_finds_a_job_that_ends_while_it_runs() {
    let store = S3Server::start(S3Options::default()).await.unwrap();
    let mut fixture = fixture("mid_query::job", json!({}));
    let secrets = fixture.scratch.path().join("secrets");
    fixture.options.settings["storage"] = Settings::of(&store).for_node(&secrets).unwrap();
    fixture.options.settings["storage"]["read_cache"] = json!("0B");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let (start, end) = ((now - 120).to_string(), now.to_string());
    let window = [("start", &*start), ("end", &*end)];

    let node = fixture.start().await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    send(&node.otlp_http_url(), 1, [now - 60, now - 59]).await;
    let has_block = async || tempo.search("{ }", &window).await.unwrap().metrics["totalBlocks"] == 1;
    eventually("a block", 60, has_block).await;
    node.stop().await.unwrap();

    // After a restart, the search has to read the block.
    let node = fixture.start().await;
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    send(&node.otlp_http_url(), 2, [now - 600, 0]).await;
    let latency = Toxic::Latency {
        ms: LATENCY_MILLIS,
        jitter_ms: 0,
    };
    store.toxics().set(vec![Rule::always(&[Op::Get], latency)]);
    let (found, ()) = tokio::join!(tempo.search("{ }", &window), async {
        tokio::time::sleep(Duration::from_millis(LATENCY_MILLIS / 2)).await;
        send(&node.otlp_http_url(), 2, [now - 600, now - 30]).await;
    });
    assert_eq!(found.unwrap().traces.len(), 2);
}

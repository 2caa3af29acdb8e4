//! Tests a node during an object store outage: it accepts spans, queries return live spans quickly and are marked as
//! partial, and all data is readable again when the store recovers.

use std::time::{Duration, Instant};

use serde_json::json;
use vivace_e2e::client::{Otlp, Reply, SearchResponse, Tempo, with_query};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::s3::{Availability, S3Options, S3Server};
use vivace_e2e::spans::Workload;
use vivace_e2e::stores::Settings;

use crate::fixture::{eventually, fixture, read_everything, send};

const TENANT: &str = "single-tenant";
/// Far below the minute that all retries of one request may take, and far above the time that a busy machine needs.
const QUERY_TIME_MAX: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
async fn queries_do_not_wait_for_an_unreachable_store() {
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let mut fixture = fixture("store_outage::queries", json!({}));
    let mut storage = Settings::of(&server)
        .for_node(&fixture.scratch.path().join("secrets"))
        .unwrap();
    // Without a read cache, every read reaches the store.
    storage["read_cache"] = json!("0B");
    fixture.options.settings["storage"] = storage;
    let ledger = Ledger::new(
        Workload::starting_now(8),
        [(1, TENANT.to_owned()), (2, TENANT.to_owned())],
    );
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    for batch in 0..5 {
        assert_eq!(send(&mut otlp, &ledger, 1, batch * 50, 50).await, Reply::Accepted);
        // Wait for a flush, so that each batch gets its own block.
        let blocks = async || {
            let tempo = Tempo::new(&node.http_url(), None).unwrap();
            let response = tempo.search("{ }", &[]).await.unwrap();
            response.metrics["totalBlocks"].as_u64().unwrap_or(0) > batch
        };
        eventually("another block", 60, blocks).await;
    }
    node.stop().await.unwrap();

    // The node restarts without the store and with no block cached in memory.
    server.toxics().set_availability(Availability::Refusing);
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(send(&mut otlp, &ledger, 2, 0, 50).await, Reply::Accepted);
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let live = format!("{:032x}", u128::from_be_bytes(ledger.workload().trace_ids(2, 0, 50)[0]));
    for _ in 0..3 {
        let begun = Instant::now();
        let (response, missing) = search(&tempo).await;
        assert!(begun.elapsed() < QUERY_TIME_MAX, "{:?}", begun.elapsed());
        assert!(missing.is_some(), "the response is marked as partial");
        assert!(
            response.traces.iter().any(|trace| trace.full_id() == live),
            "live spans are found"
        );
        let begun = Instant::now();
        let trace = tempo.trace(ledger.workload().trace_ids(2, 0, 50)[0]).await.unwrap();
        assert!(begun.elapsed() < QUERY_TIME_MAX, "{:?}", begun.elapsed());
        assert!(!trace.resource_spans.is_empty() && trace.partial.is_some());
    }
    let metrics = tempo.get("/metrics", "*/*").await.unwrap().text().await.unwrap();
    assert!(metrics.contains("vivace_object_store_away 1"), "{metrics}");

    server.toxics().set_availability(Availability::Up);
    eventually("complete responses", 60, async || search(&tempo).await.1.is_none()).await;
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{verdict}");
    assert_eq!(verdict.required, ledger.acknowledged());
    node.stop().await.unwrap();
}

/// Searches for all traces; also returns the note on missing data.
async fn search(tempo: &Tempo) -> (SearchResponse, Option<String>) {
    let path = with_query("/api/search", &[("q", "{ }"), ("limit", "1000")]).unwrap();
    let response = tempo.get(&path, "application/json").await.unwrap();
    assert_eq!(response.status().as_u16(), 200);
    let missing = response.headers().get("x-vivace-partial");
    let missing = missing.map(|reason| reason.to_str().unwrap().to_owned());
    (
        serde_json::from_slice(&response.bytes().await.unwrap()).unwrap(),
        missing,
    )
}

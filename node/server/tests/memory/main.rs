//! Tests that a query's memory is charged to its budget: every read route, in every protocol, is asked about data that is
//! extreme in some way, while the allocator counts. A separate test binary, because it replaces the global allocator.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod allocator;
mod client;
mod requests;
mod stores;

use std::collections::BTreeSet;
use std::sync::Arc;

use context::NodeContext;
use datastore::Node;
use model::shared_memory::SharedMemory;
use ports::app::App;
use process::clock::SystemClock;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::requests::{Question, WITHOUT_SPANS, declared_routes};
use crate::stores::Store;

/// A growing buffer has up to as much spare capacity as content.
const PEAK_PER_CHARGED_BYTE: u64 = 2;
/// Connections, caches, and buffers that have a small bound of their own.
const UNCHARGED_BYTES_MAX: u64 = 12 << 20;
/// The breakdowns of all requests together have a bound of their own: two row groups that are being decoded.
const USAGE: &str = "/api/usage";
const USAGE_BYTES_MAX: u64 = 64 << 20;

/// Nothing runs in the background, and the caches hold next to nothing.
const SETTINGS: &str = "
listen: {otlp_grpc: '127.0.0.1:0', otlp_http: '127.0.0.1:0', http: '127.0.0.1:0'}
tenancy: {multitenancy_enabled: true}
wal: {segment_bytes: 8MiB, quota_bytes: 512MiB}
shards: {count: 1}
flush: {tail_age: 1h}
compaction: {enabled: false}
incidents: {enabled: false}
storage: {read_cache: 0B}
memory: {queries: 512MiB, in_flight: 256MiB, in_flight_per_shard: 128MiB, column_cache: 1MiB, block_cache: 1MiB, heads: 512MiB}
query: {mcp_enabled: true, jaeger: {address: '127.0.0.1:0'}, zipkin: {autocomplete_keys: [text]}, threads: 2,
        response_bytes_max: 64MiB, search_timeout: 10m, metrics_timeout: 10m, trace_timeout: 10m, tag_timeout: 10m}
limits:
  defaults: {ingest_rate: 1GB, ingest_burst: 1GB, query_time_max: 10m}
  tenants: {blocks: {queries_memory_max: 24MiB}}
";

struct Running {
    client: Client,
    query_memory: Arc<SharedMemory>,
    _data: tempfile::TempDir,
}

async fn start() -> Running {
    let data = tempfile::tempdir().unwrap();
    let mut settings = settings::parse(SETTINGS).unwrap();
    settings.node.data_dir = data.path().to_owned();
    let context = NodeContext::new(settings, Arc::new(SystemClock::new()));
    let objects = object_store_client::open(&context.settings).unwrap();
    let app = App::bind(context.clone(), None).await.unwrap();
    let client = Client::new(app.addresses().into_iter().collect());
    let node = Node::open(context, objects).await.unwrap();
    let query_memory = node.query_memory();
    tokio::spawn(async move { app.run(node.backend(), CancellationToken::new(), &mut Vec::new()).await });
    Running {
        client,
        query_memory,
        _data: data,
    }
}

/// Must be the only ignored test: a concurrent one would add its allocations.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_read_route_is_charged_for_its_memory() {
    let node = start().await;
    let mut faults = Vec::new();
    for store in Store::all() {
        store.send(&node.client).await;
        faults.extend(uncharged_memory(&node, &store).await);
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_is_listed() {
    let node = start().await;
    let requests = Question::about("", "{ }").requests();
    let mut known = BTreeSet::from_iter(requests.into_iter().map(|request| request.route));
    known.extend(WITHOUT_SPANS.map(str::to_owned));
    assert_eq!(
        declared_routes(&node.client).await,
        known,
        "add a new route to `requests`"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_refuses_a_costly_pattern() {
    let node = start().await;
    let costly = format!("{{ name =~ `(?i){}` }}", r"\p{Any}".repeat(120));
    let mut requests = Question::about("", &costly).requests();
    requests.retain(|request| request.mentions("Any"));
    assert!(requests.len() > 20);
    for request in requests {
        let refusal = node.client.ask("empty", &request).await.unwrap_err();
        assert!(
            refusal.contains("characters in classes"),
            "{}: {refusal}",
            request.label()
        );
    }
}

/// Copying a list for each of its members makes the allocations quadratic.
#[test]
fn planning_allocates_in_proportion_to_the_conditions() {
    let allocations = |count: usize| {
        let conditions = Vec::from_iter((0..count).map(|number| format!(".a=\"{number}\"")));
        let query = query::parse(&format!("{{ {} }}", conditions.join("||"))).unwrap();
        let request = query::SearchRequest {
            window: query::source::TimeRange::ALWAYS,
            limit: 1,
            spans_per_spanset: 1,
            after: None,
        };
        let before = allocator::allocations_of_thread();
        query::SearchPlan::new(&query, request).unwrap();
        allocator::allocations_of_thread() - before
    };
    assert!(allocations(2_000) < 12 * allocations(200));
}

/// Describes each request that fails, or takes far more memory than it is charged.
async fn uncharged_memory(node: &Running, store: &Store) -> Vec<String> {
    let mut faults = Vec::new();
    for request in Question::about(&store.service, "{ }").requests() {
        node.query_memory.take_held_most();
        let before = allocator::restart_peak();
        let outcome = node.client.ask(store.tenant, &request).await;
        let peak = allocator::peak().saturating_sub(before) as u64;
        let charged = node.query_memory.take_held_most();
        let line = format!(
            "{} {}: {} KiB, charged {}",
            store.tenant,
            request.label(),
            peak >> 10,
            charged >> 10
        );
        println!("{line}");
        let uncharged_max = if request.route == USAGE {
            USAGE_BYTES_MAX
        } else {
            UNCHARGED_BYTES_MAX
        };
        // The search for an unknown error group reads all that the search for a known one does.
        let is_absent = |refusal: &String| refusal.contains("no stored span has the error group");
        match outcome.or_else(|refusal| is_absent(&refusal).then_some(()).ok_or(refusal)) {
            Err(refusal) => faults.push(format!("{line}: {refusal}")),
            Ok(()) if peak > PEAK_PER_CHARGED_BYTE * charged + uncharged_max => faults.push(line),
            Ok(()) => {}
        }
    }
    faults
}

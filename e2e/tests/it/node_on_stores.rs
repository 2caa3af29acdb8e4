//! Tests a node on each available object store: its spans are stored there as blocks, and are found after the node is
//! killed.

use serde_json::json;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Node, Scratch};
use vivace_e2e::s3::{Dialect, S3Options, S3Server};
use vivace_e2e::spans::Workload;
use vivace_e2e::stores::{Kind, Settings, start};

use crate::fixture::{eventually, fixture, read_everything, send};

const TENANT: &str = "single-tenant";
/// Each batch produces at least one block, so that some blocks are compacted.
const BATCHES: u64 = 4;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio() {
    run_on(Kind::Minio).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn moto() {
    run_on(Kind::Moto).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn azurite() {
    run_on(Kind::Azurite).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs fake-gcs-server"]
async fn fake_gcs_server() {
    run_on(Kind::FakeGcs).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn our_own_server_with_the_gcs_api() {
    let server = S3Server::start(S3Options {
        dialect: Dialect::Gcs,
        ..S3Options::default()
    })
    .await
    .unwrap();
    assert_stores_and_finds("gcs-dialect", &Settings::of(&server)).await;
}

async fn run_on(kind: Kind) {
    let name = kind.tool().name();
    let scratch = Scratch::new(&format!("node-on-{name}")).unwrap();
    let store = start(kind, scratch.path()).await.unwrap();
    assert_stores_and_finds(name, &store.settings).await;
}

async fn assert_stores_and_finds(name: &str, settings: &Settings) {
    let small = json!({"compaction": {"interval": "1s", "window": "1m"}});
    let mut fixture = fixture(&format!("node_on_stores::{name}-node"), small);
    let mut storage = settings.for_node(&fixture.scratch.path().join("secrets")).unwrap();
    // Without a read cache, every read reaches the store.
    storage["read_cache"] = json!("0B");
    fixture.options.settings["storage"] = storage;
    let ledger = Ledger::new(Workload::starting_now(21), [(1, TENANT.to_owned())]);
    let mut node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    for batch in 0..BATCHES {
        let reply = send(&mut otlp, &ledger, 1, batch * 50, 50).await;
        assert_eq!(reply, Reply::Accepted, "{name}");
        wait_until_stored(&node).await;
    }
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{name}: {verdict}");
    node.process.kill().await.unwrap();

    let node = fixture.start().await;
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{name}, after the node was killed: {verdict}");
    assert_eq!(verdict.required, ledger.acknowledged(), "{name}");
    let blocks = settings.client().unwrap().list(None);
    let blocks: Vec<_> = futures::TryStreamExt::try_collect(blocks).await.unwrap();
    assert!(
        blocks
            .iter()
            .any(|object| object.location.as_ref().ends_with(".parquet")),
        "{name}: {blocks:?}"
    );
    node.stop().await.unwrap();
}

async fn wait_until_stored(node: &Node) {
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("everything in blocks", 90, async || {
        tempo.has_stored_all().await.unwrap()
    })
    .await;
}

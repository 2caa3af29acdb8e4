//! Disaster recovery tests: after all disks are lost, flushed spans are recovered from the object store alone. Also
//! tests `vivace fsck`.

use std::path::Path;
use std::process::{Command, Output};

use object_store::{MultipartUpload as _, ObjectStoreExt as _};
use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Node, Scratch};
use vivace_e2e::s3::{S3Options, S3Server};
use vivace_e2e::spans::Workload;
use vivace_e2e::stores::{Kind, Settings, start};

use crate::fixture::{Fixture, eventually, fixture, read_everything, send};

const TENANT: &str = "single-tenant";

#[tokio::test(flavor = "multi_thread")]
async fn flushed_spans_are_recovered_from_the_bucket_alone() {
    let settings = json!({
        "compaction": {"interval": "1s", "window": "1m"},
        "retention": {"interval": "1s"},
    });
    let mut fixture = fixture("rebuild::drill", settings);
    let objects = fixture.scratch.dir("objects").unwrap();
    fixture.options.settings["storage"] = json!({"type": "Filesystem", "filesystem": {"path": objects}});
    let ledger = Ledger::new(Workload::starting_now(22), [(1, TENANT.to_owned())]);
    let node = fixture.start().await;
    flush(&node, &ledger, 0).await;
    flush(&node, &ledger, 1).await;
    let roots = objects.join("catalog/roots");
    eventually("the catalog is in the bucket", 30, async || roots.exists()).await;
    node.stop().await.unwrap();

    // From here on the catalog in the bucket becomes stale.
    fixture.options.settings["retention"] = json!({"interval": "1h"});
    let mut node = fixture.start().await;
    flush(&node, &ledger, 2).await;
    flush(&node, &ledger, 3).await;
    node.process.kill().await.unwrap();
    let checked = vivace(&fixture, &["fsck", "--deep", "-o", "json"]);
    assert!(checked.status.success(), "{checked:?}");
    let checked: Value = serde_json::from_slice(&checked.stdout).unwrap();
    assert_eq!(checked["problems"], json!([]));
    assert!(checked["spans"].as_u64().unwrap() > 0, "{checked}");

    std::fs::remove_dir_all(&fixture.options.data_dir).unwrap();
    let refused = vivace(&fixture, &["serve"]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && text.contains("vivace catalog rebuild"),
        "{refused:?}"
    );
    std::fs::remove_dir_all(&fixture.options.data_dir).unwrap();

    let dry_run = vivace(&fixture, &["catalog", "rebuild", "--dry-run"]);
    assert!(
        dry_run.status.success() && !fixture.options.data_dir.exists(),
        "{dry_run:?}"
    );
    let rebuilt = vivace(&fixture, &["catalog", "rebuild"]);
    let text = String::from_utf8_lossy(&rebuilt.stdout).into_owned();
    assert!(rebuilt.status.success() && text.contains("spans: 200"), "{rebuilt:?}");
    let again = vivace(&fixture, &["catalog", "rebuild"]);
    let text = String::from_utf8_lossy(&again.stdout).into_owned();
    assert!(again.status.success() && text.contains("nothing to do"), "{again:?}");

    // The node continues normally: old and new spans are found, and no object is missing.
    fixture.options.settings["retention"] = json!({"interval": "1s"});
    let node = fixture.start().await;
    flush(&node, &ledger, 4).await;
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{verdict}");
    assert_eq!(verdict.required, ledger.acknowledged());
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    let folds = "vivace_catalog_folds_total";
    eventually("the catalog is in the bucket", 30, async || {
        tempo.metric(folds).await.unwrap() > Some(0.0)
    })
    .await;
    assert_eq!(tempo.metric("vivace_unknown_objects").await.unwrap(), Some(0.0));
    node.stop().await.unwrap();

    // The same rebuild by a setting, for deployments without shell access.
    std::fs::remove_dir_all(&fixture.options.data_dir).unwrap();
    fixture.options.settings["cluster"] = json!({"rebuild": true});
    let node = fixture.start().await;
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean(), "{verdict}");
    node.stop().await.unwrap();
    let checked = vivace(&fixture, &["fsck", "--deep"]);
    assert!(checked.status.success(), "{checked:?}");

    corrupt_blocks(&objects);
    let checked = vivace(&fixture, &["fsck", "--deep"]);
    assert_eq!(checked.status.code(), Some(1), "{checked:?}");
    let text = String::from_utf8_lossy(&checked.stdout).into_owned();
    assert!(text.contains("checksum"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_counts_unfinished_uploads() {
    let server = S3Server::start(S3Options::default()).await.unwrap();
    assert_counts_uploads("rebuild::uploads", &Settings::of(&server)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn fsck_counts_unfinished_uploads_on_moto() {
    let scratch = Scratch::new("rebuild-moto").unwrap();
    let store = start(Kind::Moto, scratch.path()).await.unwrap();
    assert_counts_uploads("rebuild::uploads_on_moto", &store.settings).await;
}

/// Unfinished multipart uploads appear in no object listing.
async fn assert_counts_uploads(test: &str, store: &Settings) {
    let mut fixture = fixture(test, json!({}));
    let storage = store.for_node(&fixture.scratch.path().join("secrets"));
    fixture.options.settings["storage"] = storage.unwrap();
    fixture.start().await.stop().await.unwrap();
    let count = |expected: u64| {
        let checked = vivace(&fixture, &["fsck", "-o", "json"]);
        let found: Value = serde_json::from_slice(&checked.stdout).unwrap();
        assert_eq!(found["unfinishedUploads"], json!(expected), "{checked:?}");
    };
    count(0);
    let client = store.client().unwrap();
    let mut upload = client.put_multipart(&"blocks/a%2Ab/1.parquet".into()).await.unwrap();
    upload.put_part(vec![7; 6 << 20].into()).await.unwrap();
    count(1);
    let text = vivace(&fixture, &["fsck"]).stdout;
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(text.contains("1 uploads are not finished"), "{text}");
    let (is_absent, text) = absent(&fixture);
    assert!(
        !is_absent && text.contains("1.parquet (unfinished upload, begun at"),
        "{text}"
    );
    upload.abort().await.unwrap();
    count(0);
    assert!(absent(&fixture).0);
}

/// Whether `fsck --absent` succeeds for the secret `hunter2`, and its output.
fn absent(fixture: &Fixture) -> (bool, String) {
    let secrets = fixture.scratch.path().join("secret.txt");
    std::fs::write(&secrets, "hunter2\n").unwrap();
    let checked = vivace(fixture, &["fsck", "--absent", secrets.to_str().unwrap()]);
    (checked.status.success(), String::from_utf8(checked.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn fsck_finds_a_secret_in_a_folders_unfinished_upload() {
    let mut fixture = fixture("rebuild::absent", json!({}));
    let objects = fixture.scratch.dir("objects").unwrap();
    fixture.options.settings["storage"] = json!({"type": "Filesystem", "filesystem": {"path": objects}});
    fixture.start().await.stop().await.unwrap();
    std::fs::write(objects.join("1.parquet#1"), "harmless").unwrap();
    assert!(absent(&fixture).0);
    std::fs::write(objects.join("2.parquet#1"), "a hunter2").unwrap();
    let (is_absent, text) = absent(&fixture);
    assert_eq!((is_absent, text.as_str()), (false, "2.parquet#1 (unfinished upload)\n"));
}

/// After all disks were lost, the founder must not adopt the bucket without approval.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_founder_rebuilds_a_lost_cluster_only_when_configured_to() {
    let settings = json!({
        "listen": {"peer": "127.0.0.1:0"},
        "cluster": {"plaintext": true, "name": "first", "founder": "first", "join": ["127.0.0.1:1"]},
    });
    let mut fixture = fixture("rebuild::founder", settings);
    let objects = fixture.scratch.dir("objects").unwrap();
    fixture.options.settings["storage"] = json!({"type": "Filesystem", "filesystem": {"path": objects}});
    let ledger = Ledger::new(Workload::starting_now(23), [(1, TENANT.to_owned())]);
    let node = fixture.start().await;
    flush(&node, &ledger, 0).await;
    node.stop().await.unwrap();
    std::fs::remove_dir_all(&fixture.options.data_dir).unwrap();

    let refused = vivace(&fixture, &["serve"]);
    let text = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success()
            && text.contains("no node of that cluster answers")
            && text.contains("cluster.rebuild"),
        "{refused:?}"
    );
    fixture.options.settings["cluster"]["rebuild"] = json!(true);
    let node = fixture.start().await;
    let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
    assert!(verdict.is_clean() && verdict.required == 50, "{verdict}");
    node.stop().await.unwrap();
}

/// Sends a batch and waits until it is in a block.
async fn flush(node: &Node, ledger: &Ledger, batch: u64) {
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(send(&mut otlp, ledger, 1, batch * 50, 50).await, Reply::Accepted);
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("everything in blocks", 60, async || {
        tempo.has_stored_all().await.unwrap()
    })
    .await;
}

/// Runs a `vivace` subcommand with the node's settings.
fn vivace(fixture: &Fixture, args: &[&str]) -> Output {
    let config = fixture.scratch.path().join("tool.yaml");
    let mut settings = fixture.options.settings.clone();
    settings["node"] = json!({"data_dir": fixture.options.data_dir});
    let any_port = json!("127.0.0.1:0");
    for port in ["otlp_grpc", "otlp_http", "http"] {
        settings["listen"][port].clone_from(&any_port);
    }
    std::fs::write(&config, settings.to_string()).unwrap();
    Command::new(&fixture.options.bin)
        .args(args)
        .arg("--config")
        .arg(&config)
        .output()
        .unwrap()
}

/// Flips a bit in the middle of every block.
fn corrupt_blocks(folder: &Path) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            corrupt_blocks(&path);
        } else if path.extension().is_some_and(|suffix| suffix == "parquet") {
            let mut bytes = std::fs::read(&path).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }
}

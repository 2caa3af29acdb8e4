//! Tests with an object store that refuses requests. A starting node prints a one-line remedy and exits. A running node
//! keeps the spans that it cannot upload, deletes and skips nothing, and recovers by itself when access is restored.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value as AttributeValue;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::ledger::Ledger;
use vivace_e2e::process::{Node, Scratch};
use vivace_e2e::s3::{Conditions, Op, Rule, Rules, S3Options, S3Server, SECRET_KEY, Toxic};
use vivace_e2e::spans::{Workload, mix};
use vivace_e2e::stores::{Kind, Settings, start};

use crate::fixture::{Fixture, assert_retry_info, eventually, fixture, read_everything, send};

const TENANT: &str = "single-tenant";
/// Far longer than a failing start takes.
const EXIT_TIMEOUT: Duration = Duration::from_secs(90);

const CREDENTIALS: &str = "the credentials are missing, wrong or expired";
const BUCKET: &str = "the bucket does not exist: create it, or correct its name";
const ALLOWED: &str = "the credentials are not allowed to: grant put, get, delete and list";
const REGION: &str = "the bucket is in another region: set storage.s3.region";

/// Starts a node that must fail to start, and returns its error line about the object store.
async fn refused(fixture: &Fixture, storage: Value) -> String {
    let mut settings = fixture.options.settings.clone();
    settings["storage"] = storage;
    settings["storage"]["retries_max"] = json!(1);
    let config = fixture.scratch.path().join("refused.yaml");
    std::fs::write(&config, settings.to_string()).unwrap();
    let mut command = tokio::process::Command::new(&fixture.options.bin);
    command.args(["serve", "--http-listen", "127.0.0.1:0"]);
    command.args(["--otlp-grpc-listen", "127.0.0.1:0", "--otlp-http-listen", "127.0.0.1:0"]);
    command
        .arg("--data-dir")
        .arg(&fixture.options.data_dir)
        .arg("--config")
        .arg(&config);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(EXIT_TIMEOUT, output).await;
    let output = output.expect("the node exits").unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (message, stderr) = (text(&output.stdout), text(&output.stderr));
    assert!(!output.status.success(), "{message}{stderr}");
    // The node printed neither an address nor `ready`.
    assert!(
        !message
            .lines()
            .any(|line| line == "ready" || line.starts_with("listening")),
        "{message}"
    );
    assert!(
        !message.contains(SECRET_KEY) && !stderr.contains(SECRET_KEY) && !stderr.contains("panicked"),
        "{message}{stderr}"
    );
    let last: Vec<&str> = stderr
        .lines()
        .filter(|line| line.starts_with("object store: "))
        .collect();
    assert_eq!(last.len(), 1, "one line: {last:?}");
    last[0].to_owned()
}

/// The settings with the part named by `wrong` made invalid.
fn with_invalid(settings: &Settings, wrong: &str) -> Settings {
    let Settings::S3 {
        endpoint,
        bucket,
        access_key,
        secret_key,
    } = settings.clone()
    else {
        unreachable!("only S3 settings are used here")
    };
    let or = |field: &str, valid: String| if field == wrong { format!("not-{valid}") } else { valid };
    Settings::S3 {
        endpoint,
        bucket: or("bucket", bucket),
        access_key: or("access key", access_key),
        secret_key: or("secret key", secret_key),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_prints_the_remedy() {
    let fixture = fixture("store_refusals::start", json!({}));
    let secrets = fixture.scratch.path().join("secrets");
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let valid = Settings::of(&server);
    for (wrong, advice) in [
        ("access key", CREDENTIALS),
        ("secret key", CREDENTIALS),
        ("bucket", BUCKET),
    ] {
        let message = refused(&fixture, with_invalid(&valid, wrong).for_node(&secrets).unwrap()).await;
        assert!(message.contains(advice), "{wrong}: {message}");
    }
    let fail = |status: u16, code: &str| Toxic::Fail {
        status,
        code: code.to_owned(),
    };
    for (ops, toxic, advice) in [
        (vec![], fail(400, "ExpiredToken"), CREDENTIALS),
        (vec![], fail(301, "PermanentRedirect"), REGION),
        (vec![], fail(400, "AuthorizationHeaderMalformed"), REGION),
        (
            vec![],
            fail(403, "RequestTimeTooSkewed"),
            "the clock of this machine is wrong",
        ),
        (vec![Op::Put], Toxic::forbidden(), ALLOWED),
        (vec![Op::Get], Toxic::forbidden(), ALLOWED),
        (vec![Op::Delete, Op::DeleteMany], Toxic::forbidden(), ALLOWED),
    ] {
        server.toxics().set(vec![Rule::always(&ops, toxic.clone())]);
        let message = refused(&fixture, valid.for_node(&secrets).unwrap()).await;
        assert!(message.contains(advice), "{ops:?} {toxic:?}: {message}");
        let left = server.memory().objects(server.bucket(), "");
        assert!(left.iter().all(|(key, _)| key.contains("probe-")), "{left:?}");
    }
    server.toxics().heal();
    // Leftovers of the failed starts must not matter.
    let mut healthy = fixture;
    healthy.options.settings["storage"] = valid.for_node(&secrets).unwrap();
    healthy.start().await.stop().await.unwrap();
}

/// Without list permission S3 returns 403 for missing objects, so the lookup of the owner would blame a permission that
/// the node has.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_list_permission_names_that_permission() {
    let fixture = fixture("store_refusals::list", json!({}));
    let rules = Rules {
        may_list: false,
        ..Rules::default()
    };
    let server = S3Server::start(S3Options {
        rules,
        ..S3Options::default()
    })
    .await
    .unwrap();
    let storage = Settings::of(&server).for_node(&fixture.scratch.path().join("secrets"));
    let message = refused(&fixture, storage.unwrap()).await;
    assert!(
        message.contains("grant s3:ListBucket on the bucket itself"),
        "{message}"
    );
    let left = server.memory().objects(server.bucket(), "");
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_conditional_writes_gets_an_owner_and_a_catalog() {
    for conditions in [Conditions::Ignored, Conditions::Refused] {
        let quick =
            json!({"flush": {"tail_age": "1s"}, "retention": {"interval": "1s"}, "compaction": {"interval": "5s"}});
        let mut fixture = fixture(&format!("store_refusals::conditions::{conditions:?}"), quick);
        let rules = Rules {
            conditions,
            ..Rules::default()
        };
        let server = S3Server::start(S3Options {
            rules,
            ..S3Options::default()
        })
        .await
        .unwrap();
        let storage = Settings::of(&server).for_node(&fixture.scratch.path().join("secrets"));
        fixture.options.settings["storage"] = storage.unwrap();
        let node = fixture.start().await;
        let ledger = Ledger::new(Workload::starting_now(17), [(1, TENANT.to_owned())]);
        let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
        assert_eq!(send(&mut otlp, &ledger, 1, 0, 50).await, Reply::Accepted);
        let has = |part: &str| {
            let objects = server.memory().objects(server.bucket(), "");
            objects.iter().any(|(key, _)| key.contains(part))
        };
        eventually("a root of the catalog", 30, async || has("catalog/roots")).await;
        assert!(has("owner.json") && !has(".claims"), "{conditions:?}");
        node.stop().await.unwrap();
    }
}

/// Ceph ignores conditions once versioning is on.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_cluster_is_rebuilt_from_a_store_that_ignores_conditions() {
    let mut fixture = fixture("store_refusals::owned", json!({"cluster": {"rebuild": true}}));
    let rules = Rules {
        conditions: Conditions::Ignored,
        ..Rules::default()
    };
    let server = S3Server::start(S3Options {
        rules,
        ..S3Options::default()
    })
    .await
    .unwrap();
    let settings = Settings::of(&server);
    settings
        .client()
        .unwrap()
        .put(
            &"p/owner.json".into(),
            r#"{"cluster": "00000000000000000000000000000001"}"#.into(),
        )
        .await
        .unwrap();
    let mut storage = settings.for_node(&fixture.scratch.path().join("secrets")).unwrap();
    storage["prefix"] = json!("p");
    fixture.options.settings["storage"] = storage;
    fixture.start().await.stop().await.unwrap();
}

/// Some S3-compatible stores lack `DeleteObjects`.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_bulk_deletes_is_supported() {
    let mut fixture = fixture("store_refusals::deletes", json!({}));
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let unknown = Toxic::Fail {
        status: 501,
        code: "NotImplemented".to_owned(),
    };
    server.toxics().set(vec![Rule::always(&[Op::DeleteMany], unknown)]);
    let storage = Settings::of(&server).for_node(&fixture.scratch.path().join("secrets"));
    fixture.options.settings["storage"] = storage.unwrap();
    fixture.start().await.stop().await.unwrap();
    let left = server.memory().objects(server.bucket(), "");
    assert!(!left.iter().any(|(key, _)| key.contains("probe-")), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_the_probes_delete_does_not_stop_the_start() {
    let mut fixture = fixture("store_refusals::reset", json!({}));
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let upstream = server.endpoint().trim_start_matches("http://").to_owned();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let storage = Settings::of(&server).for_node(&fixture.scratch.path().join("secrets"));
    fixture.options.settings["storage"] = storage.unwrap();
    fixture.options.settings["storage"]["s3"]["endpoint"] = json!(format!("http://{}", proxy.local_addr().unwrap()));
    let was_reset = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&was_reset);
    tokio::spawn(async move {
        while let Ok((client, _)) = proxy.accept().await {
            let store = TcpStream::connect(&upstream).await.unwrap();
            tokio::spawn(forward_but_reset_one_delete(client, store, Arc::clone(&flag)));
        }
    });
    fixture.start().await.stop().await.unwrap();
    assert!(was_reset.load(Ordering::Relaxed));
}

async fn forward_but_reset_one_delete(
    mut client: TcpStream,
    mut store: TcpStream,
    was_reset: Arc<AtomicBool>,
) -> std::io::Result<()> {
    let (mut request, mut response) = (vec![0; 4096], vec![0; 4096]);
    loop {
        tokio::select! {
            count = client.read(&mut request) => match &request[..count?] {
                [] => return Ok(()),
                bytes if bytes.starts_with(b"DELETE") && !was_reset.swap(true, Ordering::Relaxed) => return client.set_zero_linger(),
                bytes => store.write_all(bytes).await?,
            },
            count = store.read(&mut response) => match &response[..count?] {
                [] => return Ok(()),
                bytes => client.write_all(bytes).await?,
            },
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn minio_errors_get_the_right_remedy() {
    let fixture = fixture("store_refusals::minio", json!({}));
    let scratch = Scratch::new("store-refuses-minio").unwrap();
    let store = start(Kind::Minio, scratch.path()).await.unwrap();
    let secrets = fixture.scratch.path().join("secrets");
    for (wrong, advice) in [
        ("access key", CREDENTIALS),
        ("secret key", CREDENTIALS),
        ("bucket", BUCKET),
    ] {
        let message = refused(
            &fixture,
            with_invalid(&store.settings, wrong).for_node(&secrets).unwrap(),
        )
        .await;
        assert!(message.contains(advice), "{wrong}: {message}");
    }
    let mut healthy = fixture;
    healthy.options.settings["storage"] = store.settings.for_node(&secrets).unwrap();
    healthy.start().await.stop().await.unwrap();
}

/// Ways in which the store refuses a running node.
enum Refusal {
    /// The keys are rotated; the new ones arrive through the key files.
    Keys,
    /// Every request gets this toxic until it is removed.
    Toxic(Toxic),
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_recovers_from_refusals_without_loss() {
    // Compaction and retention, which could delete objects, run continuously.
    let settings = json!({
        "compaction": {"interval": "1s", "window": "1m"},
        "retention": {"interval": "1s", "delete_grace": "1m"},
    });
    let mut fixture = fixture("store_refusals::running", settings);
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let secrets = fixture.scratch.path().join("secrets");
    let mut storage = Settings::of(&server).for_node(&secrets).unwrap();
    // Without a read cache, every read reaches the store.
    storage["read_cache"] = json!("0B");
    storage["retries_max"] = json!(1);
    fixture.options.settings["storage"] = storage;
    let ledger = Ledger::new(Workload::starting_now(12), [(1, TENANT.to_owned())]);
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    let mut sent = 0;
    let mut send_some = async || {
        assert_eq!(send(&mut otlp, &ledger, 1, sent, 50).await, Reply::Accepted);
        sent += 50;
    };
    send_some().await;
    wait_until_stored(&node).await;
    let expired = Toxic::Fail {
        status: 400,
        code: "ExpiredToken".to_owned(),
    };
    for refusal in [
        Refusal::Toxic(Toxic::forbidden()),
        Refusal::Toxic(expired),
        Refusal::Keys,
    ] {
        let blocks = || -> BTreeSet<String> {
            let objects = server.memory().objects(server.bucket(), "");
            objects
                .into_iter()
                .map(|(key, _)| key)
                .filter(|key| key.ends_with(".parquet"))
                .collect()
        };
        // After the first failed PUT, the node checks with HEAD whether the object was stored.
        let refused = || {
            [Op::Put, Op::Head]
                .map(|op| server.traffic().count(op, "").failed)
                .iter()
                .sum::<u64>()
        };
        let before = refused();
        match &refusal {
            Refusal::Keys => server.change_keys("another-key", "another-secret"),
            Refusal::Toxic(toxic) => server.toxics().set(vec![Rule::always(&[], toxic.clone())]),
        }
        let known = blocks();
        send_some().await;
        // Wait until the node has retried the refused upload.
        eventually("several refusals", 60, async || refused() >= before + 3).await;
        send_some().await;
        assert!(blocks().is_superset(&known), "nothing was deleted");
        let tempo = Tempo::new(&node.http_url(), None).unwrap();
        let live = ledger.workload().trace_ids(1, sent_before(&ledger), 1)[0];
        assert!(
            !tempo.trace(live).await.unwrap().resource_spans.is_empty(),
            "live spans are found"
        );
        match &refusal {
            Refusal::Keys => {
                let Settings::S3 { endpoint, bucket, .. } = Settings::of(&server) else {
                    unreachable!()
                };
                let (access_key, secret_key) = ("another-key".to_owned(), "another-secret".to_owned());
                let renewed = Settings::S3 {
                    endpoint,
                    bucket,
                    access_key,
                    secret_key,
                };
                renewed.for_node(&secrets).unwrap();
            }
            Refusal::Toxic(_) => server.toxics().heal(),
        }
        wait_until_stored(&node).await;
        let verdict = read_everything(&node, &ledger, TENANT).await.unwrap();
        assert!(verdict.is_clean(), "{verdict}");
        assert_eq!(verdict.required, ledger.acknowledged());
    }
    node.stop().await.unwrap();
}

/// The operations that need write permission.
const WRITES: [Op; 7] = [
    Op::Put,
    Op::Copy,
    Op::Delete,
    Op::DeleteMany,
    Op::CreateMultipart,
    Op::UploadPart,
    Op::CompleteMultipart,
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_read_only_store_blocks_writes_but_not_queries() {
    let settings = json!({"wal": {"quota_bytes": "64MiB"}});
    let mut fixture = fixture("store_refusals::read_only", settings);
    let server = S3Server::start(S3Options::default()).await.unwrap();
    let mut storage = Settings::of(&server)
        .for_node(&fixture.scratch.path().join("secrets"))
        .unwrap();
    // Without a read cache, every read reaches the store.
    storage["read_cache"] = json!("0B");
    storage["retries_max"] = json!(1);
    fixture.options.settings["storage"] = storage;
    let ledger = Ledger::new(Workload::starting_now(13), [(1, TENANT.to_owned())]);
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(send(&mut otlp, &ledger, 1, 0, 50).await, Reply::Accepted);
    wait_until_stored(&node).await;
    node.stop().await.unwrap();

    server.toxics().set(vec![Rule::always(&WRITES, Toxic::forbidden())]);
    let node = fixture.start().await;
    eventually("the log names the missing permissions", 30, async || {
        node.process.lines().iter().any(|line| line.contains(ALLOWED))
    })
    .await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_eq!(send(&mut otlp, &ledger, 1, 50, 50).await, Reply::Accepted);
    let assert_nothing_lost = async |node: &Node, when: &str| {
        let verdict = read_everything(node, &ledger, TENANT).await;
        let verdict = verdict.unwrap_or_else(|error| panic!("{when}: {error:#}"));
        assert!(verdict.is_clean(), "{when}: {verdict}");
        assert_eq!(verdict.required, ledger.acknowledged(), "{when}");
        node.assert_no_panic().unwrap();
    };
    assert_nothing_lost(&node, "while nothing can be stored").await;
    let mut state = 0;
    fill(&mut otlp, &mut state).await;
    assert_retry_info(&node, || filler(&mut state, 1)).await;
    assert_nothing_lost(&node, "with a full log").await;

    // Restart with a full WAL and a store that refuses all writes.
    node.stop().await.unwrap();
    let node = fixture.start().await;
    let mut otlp = Otlp::grpc(&node.otlp_grpc_url(), None).unwrap();
    assert_nothing_lost(&node, "after a restart with a full log").await;
    fill(&mut otlp, &mut state).await;

    server.toxics().heal();
    let mut next = 100;
    eventually("writes are accepted again", 90, async || {
        next += 50;
        send(&mut otlp, &ledger, 1, next, 50).await == Reply::Accepted
    })
    .await;
    wait_until_stored(&node).await;
    assert_nothing_lost(&node, "after write access is restored").await;
    node.stop().await.unwrap();
}

/// After this many consecutive refusals the WAL counts as full for requests of this size. A single refusal may come
/// from a briefly full queue.
const REFUSED_WHEN_FULL: u32 = 20;

/// Fills the WAL with incompressible spans that are never queried: first in large requests, then span by span.
async fn fill(otlp: &mut Otlp, state: &mut u64) {
    for spans in [100, 1] {
        let mut refused = 0;
        let mut tries = 0;
        while refused < REFUSED_WHEN_FULL {
            tries += 1;
            assert!(tries < 2_000, "nothing can be stored, and nothing was refused");
            match otlp.export(filler(state, spans)).await {
                Reply::Accepted => refused = 0,
                Reply::Busy(message) | Reply::Broken(message) if message.contains("the log") => {
                    refused += 1;
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

fn filler(state: &mut u64, spans: usize) -> ExportTraceServiceRequest {
    let mut draw = || {
        *state += 1;
        mix(0xF177, *state)
    };
    let spans = (0..spans).map(|_| {
        let text = (0..180).map(|_| format!("{:x}", draw())).collect::<String>();
        let value = AnyValue {
            value: Some(AttributeValue::StringValue(text.chars().take(2_000).collect())),
        };
        Span {
            trace_id: [draw().to_be_bytes(), draw().to_be_bytes()].concat(),
            span_id: draw().to_be_bytes().to_vec(),
            name: "filler".to_owned(),
            attributes: vec![KeyValue {
                key: "filler".to_owned(),
                value: Some(value),
                ..Default::default()
            }],
            ..Default::default()
        }
    });
    let scope_spans = vec![ScopeSpans {
        spans: spans.collect(),
        ..Default::default()
    }];
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            scope_spans,
            ..Default::default()
        }],
    }
}

/// The first span of the last batch that was acknowledged.
fn sent_before(ledger: &Ledger) -> u64 {
    ledger.acknowledged() as u64 - 50
}

async fn wait_until_stored(node: &Node) {
    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    eventually("everything in blocks", 90, async || {
        tempo.has_stored_all().await.unwrap()
    })
    .await;
}

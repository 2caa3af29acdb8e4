//! Tests of a log that was corrupted while its node was down: intact spans are found, losses are reported, and the node
//! keeps working.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Parser as _;
use commands::cli::{Cli, Command};
use serde_json::json;

use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const SETTINGS: &str = "flush: {tail_age: 1h}\nshards: {count: 1}\nwal: {segment_bytes: 8MiB, quota_bytes: 512MiB}\n";

/// Sends single-span traces, each in its own request and therefore its own log entry.
async fn send(node: &Running, traces: std::ops::Range<u32>) {
    for trace in traces {
        assert_eq!(send_one(node.otlp_http, u128::from(trace) + 1).await, "{}");
    }
}

/// Sends a trace of one span, and returns the response.
pub(crate) async fn send_one(otlp_http: SocketAddr, trace: u128) -> String {
    let now = crate::live_limits::now_unix_nanos().to_string();
    let span = json!({
        "traceId": format!("{trace:032x}"), "spanId": format!("{trace:016x}"), "name": "x",
        "startTimeUnixNano": now, "endTimeUnixNano": now,
    });
    let sending = new_client()
        .post(format!("http://{otlp_http}/v1/traces"))
        .json(&json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}))
        .send();
    sending.await.unwrap().text().await.unwrap()
}

/// The file and offset of the tenant name in each log entry with spans.
pub(crate) fn entries(data: &Path) -> Vec<(PathBuf, usize)> {
    let tenant = b"single-tenant";
    let mut found = Vec::new();
    let mut files: Vec<PathBuf> = data
        .join("wal")
        .read_dir()
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    for path in files {
        let bytes = std::fs::read(&path).unwrap();
        let places = bytes.windows(tenant.len()).enumerate();
        found.extend(
            places
                .filter(|(_, text)| text == tenant)
                .map(|(at, _)| (path.clone(), at)),
        );
    }
    found
}

pub(crate) fn flip((path, at): &(PathBuf, usize), offset: isize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[at.checked_add_signed(offset).unwrap()] ^= 4;
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_node_loses_only_the_damaged_entries() {
    // Damage in the spans, detected when they are read; in a record's header, which hides the record; and in both.
    for damage in [&[(5, 60)][..], &[(7, -60)], &[(5, 60), (7, -60), (9, 60)]] {
        let data = tempfile::tempdir().unwrap();
        let node = start_with(data.path(), SETTINGS).await;
        send(&node, 0..12).await;
        assert_eq!(node.span_count().await, 12.0);
        node.stop().await;
        // The ring writes at each start and twice a minute. Such a later write proves that the damage is not in the
        // ring's entries.
        start_with(data.path(), SETTINGS).await.stop().await;
        let entries = entries(data.path());
        assert_eq!(entries.len(), 12);
        damage
            .iter()
            .for_each(|(entry, offset)| flip(&entries[*entry], *offset));

        let node = start_with(data.path(), SETTINGS).await;
        let lost = damage.len();
        node.wait_for_text("/status", &format!("{lost} entries were damaged on this disk"))
            .await;
        node.wait_until_flushed().await;
        assert_eq!(node.span_count().await, (12 - lost) as f64, "{damage:?}");
        send(&node, 12..15).await;
        assert_eq!(node.span_count().await, (15 - lost) as f64);
        node.stop().await;
        let node = start_with(data.path(), SETTINGS).await;
        assert_eq!(node.span_count().await, (15 - lost) as f64);
        assert!(!node.page("/status").await.contains("damaged"));
        node.stop().await;
    }
}

/// Salvage moves spans from an old disk to another cluster, and may be repeated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvage_sends_unflushed_spans_to_another_cluster() {
    let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = start_with(old.path(), SETTINGS).await;
    send(&node, 0..12).await;
    node.stop().await;
    flip(&entries(old.path())[3], 60);

    let node = start_with(new.path(), SETTINGS).await;
    send(&node, 12..14).await;
    let salvage = async |more: &[&str]| {
        let (data, to) = (old.path().to_str().unwrap(), format!("http://{}", node.otlp_http));
        let words = ["vivace", "salvage", "--data-dir", data, "--to", &to];
        let Command::Salvage(args) = Cli::try_parse_from(words.iter().chain(more)).unwrap().command else {
            panic!("the arguments parsed as another command");
        };
        let mut out = Vec::new();
        commands::salvage::command(args, &mut out).await.unwrap();
        String::from_utf8(out).unwrap()
    };
    let output = salvage(&["--dry-run"]).await;
    assert_eq!(
        output,
        "spans in no block yet: 11\ndamaged entries of the log, whose spans are lost on this disk: 1\n"
    );
    assert_eq!(node.span_count().await, 2.0);
    for _ in 0..2 {
        assert!(salvage(&[]).await.starts_with("spans recovered: 11\n"));
        assert_eq!(node.span_count().await, 13.0);
    }
    node.stop().await;

    // The receiver answers 200 for spans past the retention, and names them in its body.
    let receiver = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (data, to) = (
        old.path().to_str().unwrap(),
        format!("http://{}", receiver.local_addr().unwrap()),
    );
    let rejecting = hyper::service::service_fn(async |_| {
        let partial_success = bytes::Bytes::from_static(b"\x0a\x0b\x08\x0b\x12\x07too old");
        Ok::<_, std::convert::Infallible>(http::Response::new(http_body_util::Full::new(partial_success)))
    });
    tokio::spawn(async move {
        let stream = hyper_util::rt::TokioIo::new(receiver.accept().await.unwrap().0);
        hyper::server::conn::http1::Builder::new()
            .serve_connection(stream, rejecting)
            .await
    });
    let Command::Salvage(args) = Cli::parse_from(["vivace", "salvage", "--data-dir", data, "--to", &to]).command else {
        panic!("the arguments parsed as another command");
    };
    let error = commands::salvage::command(args, &mut Vec::new()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "11 spans were rejected and are only on this disk: too old"
    );
}

//! Tests a node under a low limit on open files.

use std::process::Command;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use vivace_e2e::client::{Otlp, Reply, Tempo};
use vivace_e2e::process::{Node, Process};
use vivace_e2e::spans::Workload;

use crate::fixture::{Fixture, eventually, fixture};

/// Few enough for the limit of the test's own process.
const SENDERS: usize = 400;

/// Starts the node after `ulimit` with these arguments.
async fn start_under(ulimit: &str, fixture: &Fixture) -> Node {
    let config = fixture.scratch.path().join("vivace.yaml");
    std::fs::write(&config, fixture.options.settings.to_string()).unwrap();
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("ulimit {ulimit} && exec \"$0\" \"$@\""));
    command.arg(&fixture.options.bin).arg("serve");
    command.arg("--config").arg(config);
    command.arg("--data-dir").arg(&fixture.options.data_dir);
    for flag in ["--otlp-grpc-listen", "--otlp-http-listen", "--http-listen"] {
        command.arg(flag).arg("127.0.0.1:0");
    }
    let process = Process::start("vivace", command, fixture.scratch.path()).await;
    Node::from_process(process.unwrap()).await.unwrap()
}

/// Connects [`SENDERS`] times, and returns the connections whose request was answered.
async fn served_senders(node: &Node) -> Vec<TcpStream> {
    let request = "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\ncontent-length: 0\r\n\r\n";
    let mut served = Vec::new();
    for _ in 0..SENDERS {
        let mut sender = TcpStream::connect(node.otlp_http).await.unwrap();
        if sender.write_all(request.as_bytes()).await.is_ok() && sender.read_u8().await.is_ok() {
            served.push(sender);
        }
    }
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_low_soft_limit_is_raised() {
    let fixture = fixture("open_files::soft", json!({}));
    let node = start_under("-Sn 256", &fixture).await;
    assert_eq!(served_senders(&node).await.len(), SENDERS);
}

#[tokio::test(flavor = "multi_thread")]
async fn under_a_low_hard_limit_senders_are_refused_and_flushes_and_probes_go_on() {
    let fixture = fixture("open_files::hard", json!({}));
    let node = start_under("-n 400", &fixture).await;
    let now = u64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap();
    let workload = Workload::new(1, now);
    let mut otlp = Otlp::http(&node.otlp_http_url(), None).unwrap();
    assert!(!matches!(
        otlp.export(workload.request(1, 0, 10)).await,
        Reply::Refused(_)
    ));
    let others = served_senders(&node).await;
    assert_eq!(1 + others.len(), 112);

    let tempo = Tempo::new(&node.http_url(), None).unwrap();
    assert_eq!(tempo.ready().await.unwrap().0, 200);
    eventually("the first block", 30, async || !fixture.parquet_files().is_empty()).await;
    let blocks = fixture.parquet_files();
    otlp.export(workload.request(1, 10, 10)).await;
    eventually("another block", 30, async || fixture.parquet_files() != blocks).await;
    eventually("the notice", 30, async || {
        let status = tempo.get("/status", "*/*").await.unwrap().text().await.unwrap();
        status.contains("the limit of 400 open files leaves 112 connections")
    })
    .await;
}

//! The fixture for node tests: a scratch directory, the binary, settings that flush often, and readers that verify all
//! of a tenant's spans into one [`LedgerViolations`].

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::bail;
use futures::StreamExt as _;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prost::Message as _;
use serde_json::{Value, json};
use vivace_e2e::client::{Otlp, Reply, Tempo, TraceResponse, hex, http_client};
use vivace_e2e::ledger::{Ledger, LedgerViolations, ReadResult};
use vivace_e2e::process::{Node, NodeOptions, Scratch, vivace_bin};
use vivace_e2e::spans::flatten;

/// Reads in flight at once: enough to keep two cores busy, few enough to stay under every limit.
const READERS: usize = 8;

/// One test's node, not yet started.
#[derive(Debug)]
pub(crate) struct Fixture {
    pub(crate) scratch: Scratch,
    pub(crate) options: NodeOptions,
}

/// The binary to test.
pub(crate) fn binary() -> PathBuf {
    vivace_bin().unwrap()
}

/// Runs `vivace token` with these arguments. Returns the token and its grant for a node's settings.
pub(crate) fn token(bin: &Path, args: &[&str]) -> (String, Value) {
    let output = Command::new(bin).arg("token").args(args).output().unwrap();
    let note = String::from_utf8(output.stderr).unwrap();
    let settings: Value = serde_saphyr::from_str(&note[note.find("access:").unwrap()..]).unwrap();
    let token = String::from_utf8(output.stdout).unwrap().trim_end().to_owned();
    (token, settings["access"]["grants"][0].clone())
}

/// Prepares a node with these settings merged over [`small`].
pub(crate) fn fixture(test: &str, settings: Value) -> Fixture {
    let (bin, scratch) = (binary(), Scratch::new(&test.replace("::", "-")).unwrap());
    let data_dir = scratch.dir("data").unwrap();
    let log_dir = scratch.path().to_path_buf();
    let mut all = small();
    overlay(&mut all, settings);
    Fixture {
        scratch,
        options: NodeOptions {
            bin,
            data_dir,
            log_dir,
            settings: all,
        },
    }
}

/// Small segments and a short tail: a block every second or so instead of every two minutes.
fn small() -> Value {
    json!({
        "wal": {"segment_bytes": "8MiB", "quota_bytes": "256MiB"},
        "flush": {"tail_bytes": "1MiB", "tail_age": "1s"},
        "log": {"level": "info"},
    })
}

/// Merges `over` into `base` recursively.
fn overlay(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                overlay(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over,
    }
}

impl Fixture {
    pub(crate) async fn start(&self) -> Node {
        Node::start(&self.options).await.unwrap()
    }

    /// Blocks in the bucket, which is a folder here. Spooled and partly uploaded blocks are left out, because they
    /// vanish during the listing.
    pub(crate) fn parquet_files(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut folders = vec![self.options.data_dir.join("objects")];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_some_and(|suffix| suffix == "parquet")
                    && is_parquet(&std::fs::read(&path).unwrap_or_default())
                {
                    found.push(path);
                }
            }
        }
        found
    }
}

/// Whether the file is complete Parquet, with the magic bytes at both ends.
pub(crate) fn is_parquet(bytes: &[u8]) -> bool {
    bytes.len() > 8 && bytes.starts_with(b"PAR1") && bytes.ends_with(b"PAR1")
}

/// Sends spans `first..first + count` of a client and records the request in the ledger.
pub(crate) async fn send(otlp: &mut Otlp, ledger: &Ledger, client: u16, first: u64, count: u64) -> Reply {
    let sent = ledger.send(client, first, count);
    let reply = otlp.export(ledger.workload().request(client, first, count)).await;
    ledger.settle(sent, reply.outcome());
    reply
}

/// Reads all of a tenant's traces in the ledger by id, and verifies them. A failed or partial response is an error.
pub(crate) async fn read_everything(node: &Node, ledger: &Ledger, tenant: &str) -> anyhow::Result<LedgerViolations> {
    let (verdict, incomplete) = read(node, ledger, tenant).await?;
    match incomplete.first() {
        Some(reason) => bail!("{} responses were incomplete, the first: {reason}", incomplete.len()),
        None => Ok(verdict),
    }
}

/// Like [`read_everything`], for a store that may fail: failed and partial responses are left out of the verdict. Also
/// returns their number.
pub(crate) async fn read_available(
    node: &Node,
    ledger: &Ledger,
    tenant: &str,
) -> anyhow::Result<(LedgerViolations, usize)> {
    let (verdict, incomplete) = read(node, ledger, tenant).await?;
    Ok((verdict, incomplete.len()))
}

async fn read(node: &Node, ledger: &Ledger, tenant: &str) -> anyhow::Result<(LedgerViolations, Vec<String>)> {
    let tempo = Tempo::new(&node.http_url(), Some(tenant))?;
    let floor = ledger.floor();
    let responses: Vec<_> = futures::stream::iter(ledger.traces_of(tenant))
        .map(|id| {
            let tempo = &tempo;
            async move { (id, tempo.trace(id).await) }
        })
        .buffer_unordered(READERS)
        .collect()
        .await;
    let (mut traces, mut spans, mut incomplete) = (HashSet::new(), Vec::new(), Vec::new());
    for (id, response) in responses {
        match response {
            Ok(TraceResponse {
                partial: None,
                resource_spans,
            }) => {
                traces.insert(id);
                spans.extend(flatten(resource_spans));
            }
            Ok(TraceResponse {
                partial: Some(reason), ..
            }) => incomplete.push(format!("{}: partial: {reason}", hex(&id))),
            Err(error) => incomplete.push(format!("{}: {error:#}", hex(&id))),
        }
    }
    Ok((
        ledger.verify(&ReadResult {
            floor,
            tenant,
            traces: Some(traces),
            spans,
        }),
        incomplete,
    ))
}

/// How many small requests a full node may still accept, because its housekeeping sometimes frees space.
const ACCEPTED_WHEN_FULL_MAX: u32 = 200;

/// Asserts that a full node refuses requests on both transports with a retry delay.
pub(crate) async fn assert_retry_info(node: &Node, mut request: impl FnMut() -> ExportTraceServiceRequest) {
    let client = http_client().unwrap();
    let url = format!("{}/v1/traces", node.otlp_http_url());
    let mut tries = 0..ACCEPTED_WHEN_FULL_MAX;
    let response = loop {
        assert!(tries.next().is_some(), "the full node keeps accepting requests");
        let post = client.post(&url).header("content-type", "application/x-protobuf");
        let response = post.body(request().encode_to_vec()).send().await.unwrap();
        if response.status().as_u16() != 200 {
            break response;
        }
    };
    assert_eq!(response.status().as_u16(), 503);
    let seconds: u64 = response.headers()["retry-after"].to_str().unwrap().parse().unwrap();
    assert!((1..=60).contains(&seconds), "{seconds}");
    let mut client = TraceServiceClient::connect(node.otlp_grpc_url()).await.unwrap();
    let status = loop {
        assert!(tries.next().is_some(), "the full node keeps accepting requests");
        if let Err(status) = client.export(request()).await {
            break status;
        }
    };
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}");
    let details = String::from_utf8_lossy(status.details()).into_owned();
    assert!(details.contains("google.rpc.RetryInfo"), "{status:?}");
}

/// Polls a condition, and panics with `what` on timeout. `seconds` is the bound on an idle machine; the timeout is four
/// times that, to allow for a busy one.
pub(crate) async fn eventually(what: &str, seconds: u64, mut holds: impl AsyncFnMut() -> bool) {
    let seconds = 4 * seconds;
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(seconds);
    while !holds().await {
        assert!(
            std::time::Instant::now() < deadline,
            "timed out after {seconds} s waiting for: {what}"
        );
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

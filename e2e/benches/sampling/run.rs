//! One run of the benchmark of sampling: three nodes behind a load balancer, their bucket, and the questions to them.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use vivace_e2e::client::Tempo;
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, S3Options, S3Server, SECRET_KEY};
use vivace_e2e::stores::Settings;

use crate::Traces;
use crate::meter::Reading;
use crate::nodes::{self, Cluster, SETTLE_MAX};

/// Traces are listed in windows of this length, which have fewer than [`SEARCH_LIMIT`] of them.
const SEARCH_SECONDS: u64 = 20;
const SEARCH_LIMIT: usize = 100_000;
/// A flush and the merge that follows it may leave no backlog for a moment.
const QUIET_FOR: Duration = Duration::from_secs(40);

pub(crate) struct Trace {
    pub(crate) start_unix_seconds: u64,
    pub(crate) spans: f64,
}

pub(crate) struct Run {
    cluster: Cluster,
    bucket: S3Server,
    reader: Tempo,
    _keys: Scratch,
}

pub(crate) fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

impl Run {
    /// `sampling` is the setting of that name.
    pub(crate) async fn start(sampling: Value) -> anyhow::Result<Self> {
        let bucket = S3Server::start(S3Options::default()).await?;
        let keys = Scratch::new("bench-sampling")?;
        let storage = Settings::S3 {
            endpoint: bucket.endpoint(),
            bucket: bucket.bucket().to_owned(),
            access_key: ACCESS_KEY.to_owned(),
            secret_key: SECRET_KEY.to_owned(),
        };
        let settings =
            json!({"storage": storage.for_node(keys.path())?, "limits": {"defaults": {"sampling": sampling}}});
        let cluster = Cluster::start(&vivace_bin()?, 3, 3, settings).await?;
        let first = cluster.nodes[0].as_ref().context("no node has started")?;
        Ok(Self {
            reader: Tempo::new(&first.http_url(), None)?,
            cluster,
            bucket,
            _keys: keys,
        })
    }

    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.cluster.stop().await
    }

    pub(crate) async fn reading(&self) -> anyhow::Result<Reading> {
        Reading::take(&self.cluster, &self.bucket).await
    }

    /// Runs `vivace load --company` with these flags. The spans of one trace reach different nodes.
    pub(crate) async fn send(&self, flags: &str) -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let flags = format!("--company --endpoint {} {flags}", listener.local_addr()?);
        let flags = Vec::from_iter(flags.split(' '));
        let receivers = Vec::from_iter(self.cluster.nodes.iter().flatten().map(|node| node.otlp_grpc));
        let program = vivace_bin()?;
        tokio::select! {
            report = nodes::load(&program, &flags) => report.map(drop),
            failure = balance(listener, &receivers) => failure,
        }
    }

    /// Waits until all spans are in blocks, and no merge is due.
    pub(crate) async fn wait_for_merges(&self) -> anyhow::Result<()> {
        let backlogs = [
            "vivace_live_spans",
            "vivace_spooled_blocks",
            "vivace_compaction_outstanding_blocks",
        ];
        let deadline = Instant::now() + SETTLE_MAX;
        let mut last_busy = Instant::now();
        while last_busy.elapsed() < QUIET_FOR {
            ensure!(Instant::now() < deadline, "the merges have not ended");
            tokio::time::sleep(Duration::from_secs(5)).await;
            let reading = self.reading().await?;
            if backlogs
                .iter()
                .flat_map(|name| reading.metric(name))
                .any(|backlog| backlog > 0.0)
            {
                last_busy = Instant::now();
            }
        }
        Ok(())
    }

    /// The result of a metrics query with one series, in a range of unix seconds.
    pub(crate) async fn value(&self, query: &str, seconds: &Range<u64>) -> anyhow::Result<f64> {
        let answer = self.ask("/api/metrics/query", &[("q", query)], seconds).await?;
        answer["series"][0]["value"]
            .as_f64()
            .with_context(|| format!("{query}: {answer}"))
    }

    pub(crate) async fn block_bytes(&self, seconds: &Range<u64>) -> anyhow::Result<f64> {
        let answer = self.ask("/api/metrics/query", &[("q", crate::SPANS)], seconds).await?;
        Ok(answer["metrics"]["totalBlockBytes"]
            .as_str()
            .context("no size")?
            .parse()?)
    }

    /// The stored traces whose root starts in a range of unix seconds. Only a root has the id of an order.
    pub(crate) async fn traces(&self, seconds: &Range<u64>) -> anyhow::Result<Traces> {
        let limit = SEARCH_LIMIT.to_string();
        let search = [
            ("q", "{ span.order.id != nil } | select(span.order.id)"),
            ("limit", &limit),
        ];
        let mut traces = Traces::new();
        for start in seconds.clone().step_by(SEARCH_SECONDS as usize) {
            let answer = self
                .ask("/api/search", &search, &(start..start + SEARCH_SECONDS))
                .await?;
            let found = answer["traces"].as_array().map(Vec::as_slice).unwrap_or_default();
            ensure!(found.len() < SEARCH_LIMIT, "a search has reached its limit");
            for one in found {
                let (order, trace) = parse_trace(one).with_context(|| format!("unexpected result: {one}"))?;
                if seconds.contains(&trace.start_unix_seconds) {
                    traces.insert(order, trace);
                }
            }
        }
        Ok(traces)
    }

    async fn ask(&self, path: &str, parameters: &[(&str, &str)], seconds: &Range<u64>) -> anyhow::Result<Value> {
        let [start, end] = [seconds.start, seconds.end].map(|second| second.to_string());
        let parameters = [parameters, &[("start", &start), ("end", &end)]].concat();
        let answer: Value = self.reader.json(path, &parameters).await?;
        ensure!(answer["status"] != "PARTIAL", "{parameters:?}: {}", answer["message"]);
        Ok(answer)
    }
}

/// The order and the trace of a search result.
fn parse_trace(found: &Value) -> Option<(String, Trace)> {
    let order = found["spanSets"][0]["spans"][0]["attributes"][0]["value"]["stringValue"].as_str()?;
    let start_unix_nanos: u64 = found["startTimeUnixNano"].as_str()?.parse().ok()?;
    let services = found["serviceStats"].as_object()?.values();
    let trace = Trace {
        start_unix_seconds: start_unix_nanos / 1_000_000_000,
        spans: services.filter_map(|service| service["spanCount"].as_f64()).sum(),
    };
    Some((order.to_owned(), trace))
}

/// Forwards each connection to the next receiver, as a Kubernetes Service does. Returns only with an error.
async fn balance(listener: TcpListener, receivers: &[SocketAddr]) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    for receiver in receivers.iter().cycle() {
        let (mut client, _) = listener.accept().await?;
        let mut node = TcpStream::connect(receiver).await?;
        client.set_nodelay(true)?;
        node.set_nodelay(true)?;
        connections.spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut node).await });
    }
    anyhow::bail!("there is no receiver")
}

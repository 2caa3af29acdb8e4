//! Benchmark of one node's ingest cost from socket to bucket: `cargo bench -p vivace-e2e --bench ingest`.
//!
//! The node has default settings, except that it flushes soon after the load ends, so that writing blocks is included.
//! `vivace load` sends 2 million spans over gRPC as fast as the node acknowledges them, which it does after fdatasync.
//! Sender and node share the machine. CPU time is the node's user plus system time. The goals are for two cores; no
//! result is asserted.
//!
//! - `VIVACE_BENCH_SPANS` sets the number of spans.
//! - `VIVACE_BENCH_ROUNDS` repeats the run, each time on a fresh node.
//! - `VIVACE_BIN` names the binary (default: the newest build, which should be a release build).
//! - `VIVACE_BENCH_SPAN_METRICS=1` repeats each round with span metrics and reports their cost.
//! - `VIVACE_BENCH_REDACT=1` repeats each round without the default rules of redaction, and with ten rules.
//! - `VIVACE_BENCH_ACCESS=1` repeats each round with token authentication, and again while other clients send 100
//!   invalid tokens a second.
//!
//! Machine speed varies, so each round is followed by a baseline: decoding the same requests with prost. The goal of 5
//! CPU-seconds was set where the baseline took 1.1.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message as _;
use serde_json::json;
use tokio::task::JoinSet;
use vivace_e2e::client::http_client;
use vivace_e2e::cpu_time::cpu_seconds;
use vivace_e2e::process::{Node, NodeOptions, Scratch, vivace_bin};

/// Longest wait for the last block.
const SETTLE_MAX: Duration = Duration::from_secs(120);

/// The sender's token, and its digest.
const TOKEN: &str = "vvt_benchmark0benchmark0benchmark0benchmark0abc";
const TOKEN_SHA256: &str = "c5fd96025b2dd20f5f6bf47917523bc4da6dfde317bce9f0843eec8a0c2656e4";

/// Clients with invalid tokens, and the request interval of each: 100 requests a second in total.
const UNAUTHORIZED_CLIENTS: usize = 10;
const UNAUTHORIZED_INTERVAL: Duration = Duration::from_millis(100);

/// Spans decoded for the prost baseline: more than the CPU caches hold.
const PROST_SPANS: usize = 200_000;

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let spans = from_env("VIVACE_BENCH_SPANS", 2_000_000)?;
    let rounds = from_env("VIVACE_BENCH_ROUNDS", 1)?;
    let has_span_metrics = from_env("VIVACE_BENCH_SPAN_METRICS", 0)? != 0;
    let has_access = from_env("VIVACE_BENCH_ACCESS", 0)? != 0;
    let has_redaction = from_env("VIVACE_BENCH_REDACT", 0)? != 0;
    for round in 0..rounds {
        let measured = runtime.block_on(measure(spans, round, json!({}), None, 0))?;
        measured.print();
        if has_span_metrics {
            let processors = json!(["span-metrics", "service-graphs"]);
            let settings = json!({"span_metrics": {"defaults": {"processors": processors}}});
            let with = runtime.block_on(measure(spans, round, settings, None, 0))?;
            with.print();
            measured.compare("metrics from spans", &with, "<= 0.25 and 1.05");
        }
        if has_redaction {
            let settings = json!({"limits": {"defaults": {"redact_disabled": ["header-credentials", "url-credentials",
                    "attribute-credentials", "command-credentials", "known-tokens"]}}});
            let without = runtime.block_on(measure(spans, round, settings, None, 0))?;
            without.compare("the default rules of redaction", &measured, "<= 1.10");
            let scratch = Scratch::new("bench-redact")?;
            let key = scratch.path().join("key");
            std::fs::write(&key, TOKEN)?;
            let settings = json!({"limits": {"redact_key_file": key, "defaults": {"redact": ten_rules()}}});
            let with = runtime.block_on(measure(spans, round, settings, None, 0))?;
            without.compare("ten rules of redaction", &with, "<= 1.15");
        }
        if has_access {
            let grant = json!({"name": "load", "token_sha256": [TOKEN_SHA256], "roles": ["write", "metrics"]});
            let settings = json!({"access": {"mode": "required", "grants": [grant]}});
            let with = runtime.block_on(measure(spans, round, settings.clone(), Some(TOKEN), 0))?;
            with.print();
            measured.compare("tokens", &with, "<= 1.02");
            let with_invalid_tokens =
                runtime.block_on(measure(spans, round, settings, Some(TOKEN), UNAUTHORIZED_CLIENTS))?;
            with_invalid_tokens.print();
            println!(
                "with 100 invalid tokens a second: {:.3} times as many spans/s   >= 0.95",
                with_invalid_tokens.spans_per_second / with.spans_per_second
            );
        }
    }
    Ok(())
}

/// The three named rules, three patterns and four keys. The keys that are hashed and dropped occur in the generated spans.
fn ten_rules() -> serde_json::Value {
    json!([
        {"named": "header-credentials", "with": "drop"}, {"named": "url-credentials"}, {"named": "card-numbers"},
        {"pattern": r"\b\d{3}-\d{2}-\d{4}\b"}, {"pattern": r"[\w.+-]+@[\w-]+\.[\w.]+", "with": "hash"}, {"pattern": "AKIA[0-9A-Z]{16}"},
        {"attribute": "user.id", "with": "hash"}, {"attribute": "client.address", "with": "drop"},
        {"attribute": "*.password"}, {"attribute": "gen_ai.input.*"},
    ])
}

fn from_env(name: &str, default: u64) -> anyhow::Result<u64> {
    match std::env::var(name) {
        Ok(text) => text.parse().with_context(|| format!("{name} is not a number")),
        Err(_) => Ok(default),
    }
}

struct Measurement {
    spans: f64,
    spans_per_second: f64,
    ack_ms: [f64; 3],
    cpu_seconds: [f64; 2],
    peak_rss_bytes: f64,
    bucket_bytes: f64,
    otlp_bytes: f64,
    generator_nanos: f64,
    /// Seconds that prost takes to decode a million of these spans.
    prost_seconds: f64,
}

impl Measurement {
    fn cpu_per_million(&self) -> f64 {
        self.cpu_seconds.iter().sum::<f64>() / (self.spans / 1e6)
    }

    /// Prints the extra cost of `with`.
    fn compare(&self, what: &str, with: &Self, goal: &str) {
        let (with, without) = (with.cpu_per_million(), self.cpu_per_million());
        println!(
            "{what}: {:.2} s of CPU per million spans, {:.3} times as much in all   {goal}",
            with - without,
            with / without
        );
    }

    fn print(&self) {
        let millions = self.spans / 1e6;
        let [user, system] = self.cpu_seconds;
        let [p50, p99, max] = self.ack_ms;
        println!(
            "{:.1} M spans, {:.0} bytes of OTLP each; the sender took {:.0} ns of CPU per span",
            millions,
            self.otlp_bytes / self.spans,
            self.generator_nanos
        );
        let row = |name: &str, value: String, goal: &str| println!("{name:44} {value:>12}   {goal}");
        row("", "measured".to_owned(), "goal");
        row(
            "acknowledged, spans/s",
            format!("{:.0}", self.spans_per_second),
            ">= 200000",
        );
        row(
            "CPU from socket to block, s per million spans",
            format!("{:.2}", (user + system) / millions),
            "<= 5",
        );
        row(
            "  in times of decoding with prost",
            format!("{:.2}", (user + system) / millions / self.prost_seconds),
            "<= 4.5",
        );
        row("  of it in the kernel", format!("{:.2}", system / millions), "");
        row("ack p50, ms", format!("{p50:.1}"), "");
        row("ack p99, ms", format!("{p99:.1}"), "< 50");
        row("ack max, ms", format!("{max:.1}"), "");
        row("peak RSS, MB", format!("{:.0}", self.peak_rss_bytes / 1e6), "< 600");
        row(
            "in the bucket, bytes per span",
            format!("{:.1}", self.bucket_bytes / self.spans),
            "",
        );
        row(
            "  of the OTLP bytes",
            format!("{:.3}", self.bucket_bytes / self.otlp_bytes),
            "",
        );
    }
}

/// `extra_settings` is added to the node's settings; `unauthorized_clients` send invalid tokens during the load.
async fn measure(
    spans: u64,
    round: u64,
    extra_settings: serde_json::Value,
    token: Option<&str>,
    unauthorized_clients: usize,
) -> anyhow::Result<Measurement> {
    let bin = vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?;
    println!("round {round}: {}", bin.display());
    let scratch = Scratch::new("bench-ingest")?;
    let mut settings = json!({"flush": {"tail_age": "5s"}, "compaction": {"enabled": false}});
    for (section, value) in extra_settings.as_object().into_iter().flatten() {
        settings[section] = value.clone();
    }
    let options = NodeOptions {
        bin: bin.clone(),
        data_dir: scratch.dir("data")?,
        log_dir: scratch.dir("log")?,
        settings,
    };
    let node = Node::start(&options).await?;
    let mut load = tokio::process::Command::new(&bin);
    load.args(["load", "--json", "--seed", "7", "--spans", &spans.to_string()])
        .args(["--endpoint", &node.otlp_grpc.to_string()]);
    if let Some(token) = token {
        let file = scratch.path().join("token");
        std::fs::write(&file, token)?;
        load.arg("--token-file").arg(file);
    }
    let mut refused = JoinSet::new();
    for client_index in 0..unauthorized_clients {
        refused.spawn(send_invalid_tokens(
            format!("{}/v1/traces", node.otlp_http_url()),
            client_index,
        ));
    }
    let load = load.output().await?;
    // These tasks end early only on an error.
    if let Some(ended) = refused.try_join_next() {
        ended??;
    }
    drop(refused);
    anyhow::ensure!(
        load.status.success(),
        "vivace load failed: {}",
        String::from_utf8_lossy(&load.stderr)
    );
    let report: serde_json::Value = serde_json::from_slice(&load.stdout).context("the report of vivace load")?;
    let number = |key: &str| report.get(key).and_then(serde_json::Value::as_f64).unwrap_or_default();

    let metrics = reqwest::Client::new().get(format!("{}/metrics", node.http_url()));
    let metrics = token.iter().fold(metrics, |metrics, token| metrics.bearer_auth(token));
    let settled = async {
        loop {
            let request = metrics.try_clone().context("the request cannot be cloned")?;
            let text = request.send().await?.text().await?;
            if ["vivace_live_spans 0", "vivace_spooled_blocks 0"]
                .iter()
                .all(|wanted| text.lines().any(|line| line == *wanted))
            {
                return anyhow::Ok(());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(SETTLE_MAX, settled)
        .await
        .context("live spans were not flushed in time")??;
    let pid = node.process.id().context("the node has exited")?;
    let mut measured = Measurement {
        spans: number("spans_acknowledged"),
        spans_per_second: number("spans_per_second"),
        ack_ms: [number("ack_p50_ms"), number("ack_p99_ms"), number("ack_max_ms")],
        cpu_seconds: cpu_seconds(pid)?,
        peak_rss_bytes: peak_rss_bytes(pid)?,
        bucket_bytes: dir_size(&options.data_dir.join("objects"))?,
        otlp_bytes: number("bytes"),
        generator_nanos: number("generator_ns_per_span"),
        prost_seconds: f64::NAN,
    };
    node.stop().await?;
    measured.prost_seconds = prost_seconds(&bin).await?;
    Ok(measured)
}

/// Sends empty requests, each with a different unknown token. Returns only on an error.
async fn send_invalid_tokens(url: String, client_index: usize) -> anyhow::Result<()> {
    let client = http_client()?;
    let mut ticks = tokio::time::interval(UNAUTHORIZED_INTERVAL);
    for number in 0_u64.. {
        ticks.tick().await;
        let post = client.post(&url).header("content-type", "application/x-protobuf");
        let response = post
            .bearer_auth(format!("vvt_{client_index:03}{number:040}"))
            .send()
            .await?;
        anyhow::ensure!(
            response.status() == 401,
            "an invalid token got status {}",
            response.status()
        );
    }
    Ok(())
}

/// Seconds that prost takes to decode and drop a million spans of `vivace load`; the best of several runs.
async fn prost_seconds(bin: &std::path::Path) -> anyhow::Result<f64> {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&requests);
    let record = move |body: Bytes| {
        received.lock().unwrap_or_else(PoisonError::into_inner).push(body);
        std::future::ready(())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = listener.local_addr()?.to_string();
    let limit = axum::extract::DefaultBodyLimit::disable();
    let router = axum::Router::new()
        .route("/v1/traces", axum::routing::post(record))
        .layer(limit);
    let sink = tokio::spawn(axum::serve(listener, router).into_future());
    let spans = PROST_SPANS.to_string();
    let load = tokio::process::Command::new(bin)
        .args(["load", "--protocol", "http", "--endpoint", &endpoint, "--spans", &spans])
        .args(["--json", "--seed", "7"])
        .output()
        .await?;
    sink.abort();
    anyhow::ensure!(load.status.success(), "{}", String::from_utf8_lossy(&load.stderr));
    let requests = std::mem::take(&mut *requests.lock().unwrap_or_else(PoisonError::into_inner));
    let (mut best, mut spans) = (f64::INFINITY, 0);
    for _ in 0..5 {
        let begun = std::time::Instant::now();
        spans = 0;
        for body in &requests {
            let request = ExportTraceServiceRequest::decode(&body[..])?;
            let scopes = request.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
            spans += scopes.map(|scope| scope.spans.len()).sum::<usize>();
        }
        best = best.min(begun.elapsed().as_secs_f64());
    }
    Ok(best / spans as f64 * 1e6)
}

fn peak_rss_bytes(pid: u32) -> anyhow::Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line
        .and_then(|line| line.trim().strip_suffix(" kB"))
        .context("no VmHWM")?;
    Ok(kib.trim().parse::<f64>()? * 1024.0)
}

fn dir_size(dir: &std::path::Path) -> anyhow::Result<f64> {
    let mut bytes = 0.0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        bytes += match entry.metadata()? {
            meta if meta.is_dir() => dir_size(&entry.path())?,
            meta => meta.len() as f64,
        };
    }
    Ok(bytes)
}

//! How large scans speed up with scanners, and what a storm of them costs the writes: `cargo bench -p vivace-e2e --bench scanners`.
//!
//! One node holds an hour of a company in a folder. Control groups give it one core, and each scanner a quarter of one, so the
//! benchmark needs root. Without scanners the node gets the quarter. A figure is the median of three queries that reuse no answer,
//! after one that warms the caches.
//!
//! `VIVACE_BENCH_FOLDER` keeps the spans for further runs. Only a wrong or partial answer fails the run.

#[path = "query/node.rs"]
mod node;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use vivace_e2e::cpu_time::cpu_seconds;
use vivace_e2e::process::{Node, Process, Scratch, listening, vivace_bin};

use self::node::{get, get_json, number, start, timed, until, with_query};

const SPANS: u64 = 36_000_000;
/// The period of a CPU quota, short beside a scan.
const PERIOD_MICROS: u64 = 20_000;
const CORE: u64 = PERIOD_MICROS;
const QUARTER: u64 = CORE / 4;
const UNLIMITED: u64 = 1_000 * CORE;
const STORM_CLIENTS: usize = 6;
const STORM_ROUNDS: usize = 2;
const QUERIES: [(&str, &str); 3] = [
    ("spans by service", "{ } | count_over_time() by (resource.service.name)"),
    (
        "99th percentile by route",
        "{ kind = server } | quantile_over_time(duration, .99) by (span.http.route)",
    ),
    ("a substring under any key", r#"{ .* =~ ".*nowhereTURN.*" }"#),
];

/// A control group with a fixed share: a quota, and a weight that keeps other programs from taking it. On drop its process leaves it, and it is removed.
struct Share(PathBuf);

impl Share {
    fn root() -> &'static Path {
        let first_version = Path::new("/sys/fs/cgroup/cpu");
        if first_version.is_dir() {
            first_version
        } else {
            Path::new("/sys/fs/cgroup")
        }
    }

    fn of(process: Option<u32>, quota_micros: u64) -> anyhow::Result<Self> {
        let id = process.context("the process has ended")?;
        let share = Self(Self::root().join(format!("vivace-bench-{id}")));
        std::fs::create_dir(&share.0).context("cannot make a control group")?;
        let write = |file: &str, text: String| std::fs::write(share.0.join(file), text);
        if share.0.join("cpu.max").exists() {
            write("cpu.max", format!("{quota_micros} {PERIOD_MICROS}"))?;
            write("cpu.weight", "1000".to_owned())?;
        } else {
            write("cpu.cfs_period_us", PERIOD_MICROS.to_string())?;
            write("cpu.cfs_quota_us", quota_micros.to_string())?;
            write("cpu.shares", "10240".to_owned())?;
        }
        write("cgroup.procs", id.to_string())?;
        Ok(share)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let id = std::fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default();
        let _ = std::fs::write(Self::root().join("cgroup.procs"), id);
        let _ = std::fs::remove_dir(&self.0);
    }
}

struct Bench {
    scratch: Scratch,
    node: Node,
    settings: PathBuf,
    scanners: Vec<(Share, Process)>,
    client: reqwest::Client,
    /// The window of every query, in seconds since the epoch.
    window: [u64; 2],
    turn: AtomicU64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut bench = Bench::new().await?;
    println!(
        "| query | scanners | ms | CPU of the scanners, ms | CPU of the node, ms | MB between them | MB scanned |"
    );
    println!("|---|---|---|---|---|---|---|");
    for count in [0, 1, 2, 4] {
        bench.scale_to(count).await?;
        let _share = Share::of(bench.node.process.id(), if count == 0 { QUARTER } else { CORE })?;
        for (name, text) in QUERIES {
            bench.measure(name, text).await?;
        }
    }
    println!(
        "\n| beside the writes | p50 of writes, ms | p99, ms | CPU of the node, s | CPU of the scanners, s | queries |"
    );
    println!("|---|---|---|---|---|---|");
    // No quota: it would stop the writes together with the queries.
    let share = Share::of(bench.node.process.id(), UNLIMITED)?;
    for _ in 0..STORM_ROUNDS {
        for (name, scanners, clients) in [
            ("nothing", 4, 0),
            ("a storm, with scanners", 4, STORM_CLIENTS),
            ("a storm, without", 0, STORM_CLIENTS),
        ] {
            bench.scale_to(scanners).await?;
            bench.write_beside(name, clients).await?;
        }
    }
    drop(share);
    bench.node.stop().await
}

impl Bench {
    async fn new() -> anyhow::Result<Self> {
        let scratch = Scratch::new("bench-scanners")?;
        let folder = std::env::var_os("VIVACE_BENCH_FOLDER").map_or_else(|| scratch.path().to_owned(), PathBuf::from);
        let data = folder.join("data");
        std::fs::create_dir_all(&data)?;
        std::os::unix::fs::symlink(data, scratch.dir("node")?.join("data"))?;
        // The budgets of a node and of a scanner in pods of 2 GiB.
        let share = |percent: u64| format!("{}MiB", (2_048 - 64) * percent / 100);
        let storage = json!({"filesystem": {"path": folder.join("bucket")}});
        let of_node = json!({
            "cluster": {"plaintext": true}, "storage": storage, "listen": {"peer": "127.0.0.1:0"},
            "memory": {"heads": share(25), "block_cache": share(7), "column_cache": share(6), "queries": share(14), "summaries": share(6)},
            // A quarter of a core needs longer than the defaults allow.
            "query": {"threads": 1, "search_timeout": "10m", "metrics_timeout": "10m"},
            "limits": {"defaults": {"query_time_max": "10m"}},
        });
        let node = start(&scratch, "node", of_node).await?;
        let lines = node.process.lines();
        let peer = lines
            .iter()
            .find_map(|line| listening(line, "peer"))
            .context("the node has no peer port")?;
        let of_scanner = json!({
            "cluster": {"plaintext": true, "join": [peer]}, "storage": storage, "query": {"threads": 1},
            "listen": {"http": "127.0.0.1:0"},
            "memory": {"block_cache": share(15), "column_cache": share(35), "queries": share(25), "summaries": share(6)},
        });
        let settings = scratch.path().join("scanner.yaml");
        std::fs::write(&settings, of_scanner.to_string())?;
        let window_file = folder.join("window.json");
        if !window_file.exists() {
            let begun = jiff::Timestamp::now().as_second();
            load(&node, &["--company", "--seed", "7", "--spans", &SPANS.to_string()]).await?;
            std::fs::write(&window_file, json!([begun - 3_660, begun + 60]).to_string())?;
        }
        let backlogs = [
            "vivace_live_spans",
            "vivace_spooled_blocks",
            "vivace_compaction_outstanding_blocks",
        ];
        until(&node, "all spans are in merged blocks", |metric| {
            backlogs.into_iter().all(|name| metric(name) == 0.0)
        })
        .await?;
        Ok(Self {
            window: serde_json::from_slice(&std::fs::read(window_file)?)?,
            scratch,
            node,
            settings,
            scanners: Vec::new(),
            client: reqwest::Client::new(),
            turn: AtomicU64::new(0),
        })
    }

    async fn scale_to(&mut self, count: usize) -> anyhow::Result<()> {
        self.scanners.truncate(count);
        while self.scanners.len() < count {
            let mut command = Command::new(vivace_bin()?);
            command.args(["scanner", "--config"]).arg(&self.settings);
            let process = Process::start("scanner", command, self.scratch.path()).await?;
            self.scanners.push((Share::of(process.id(), QUARTER)?, process));
        }
        until(&self.node, "the scanners are connected", |metric| {
            metric("vivace_scanners_connected") == count as f64
        })
        .await
    }

    /// Each call has another step or word, so that no answer is reused.
    fn path(&self, text: &str) -> anyhow::Result<String> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let (query, step) = (
            text.replace("TURN", &turn.to_string()),
            format!("{}ms", 30_000 + 10 * turn),
        );
        let [start, end] = self.window.map(|seconds| seconds.to_string());
        let pairs = [("q", &*query), ("start", &start), ("end", &end), ("step", &step)];
        match text.contains('|') {
            true => with_query("/api/metrics/query_range", &pairs),
            false => with_query("/api/search", &pairs[..3]),
        }
    }

    /// The CPU seconds of the scanners and of the node, and the bytes between them, so far.
    async fn usage(&self) -> anyhow::Result<[f64; 3]> {
        let cpu = |process: &Process| {
            anyhow::Ok(
                cpu_seconds(process.id().context("a process has ended")?)?
                    .iter()
                    .sum::<f64>(),
            )
        };
        let metrics = String::from_utf8(get(&self.client, &self.node, "/metrics").await?)?;
        Ok([
            self.scanners
                .iter()
                .map(|(_, process)| cpu(process))
                .sum::<anyhow::Result<f64>>()?,
            cpu(&self.node.process)?,
            number(&metrics, "vivace_scanner_bytes_total").context("no metric")?,
        ])
    }

    async fn measure(&self, name: &str, text: &str) -> anyhow::Result<()> {
        get_json(&self.client, &self.node, &self.path(text)?).await?;
        let mut runs = Vec::new();
        for _ in 0..3 {
            let before = self.usage().await?;
            let (millis, body) = timed(&self.client, &self.node, &self.path(text)?).await?;
            let (after, answer) = (self.usage().await?, serde_json::from_slice::<Value>(&body)?);
            let stats = &answer["metrics"];
            ensure!(
                answer["status"] != "PARTIAL" && stats["completedJobs"] == stats["totalJobs"],
                "{name} is partial"
            );
            let scanned: f64 = stats["inspectedBytes"].as_str().context("no bytes")?.parse()?;
            let [scanners, node, bytes] = [0, 1, 2].map(|at| after[at] - before[at]);
            runs.push([millis, scanners * 1e3, node * 1e3, bytes / 1e6, scanned / 1e6]);
        }
        runs.sort_by(|one, other| one[0].total_cmp(&other[0]));
        let ([millis, scanners, node, bytes, scanned], count) = (runs[1], self.scanners.len());
        println!("| {name} | {count} | {millis:.0} | {scanners:.0} | {node:.0} | {bytes:.2} | {scanned:.0} |");
        Ok(())
    }

    /// Sends 10,000 spans a second for half a minute, while `clients` each repeat one of the queries.
    async fn write_beside(&self, name: &str, clients: usize) -> anyhow::Result<()> {
        let (before, answered) = (self.usage().await?, &AtomicU64::new(0));
        let asking = (0..clients).map(async |client| -> anyhow::Result<()> {
            loop {
                get(&self.client, &self.node, &self.path(QUERIES[client % QUERIES.len()].1)?).await?;
                answered.fetch_add(1, Ordering::Relaxed);
            }
        });
        let report = tokio::select! {
            report = load(&self.node, &["--rate", "10000", "--duration", "30s", "--json"]) => report?,
            Err(error) = futures::future::try_join_all(asking) => return Err(error),
        };
        let (after, report) = (self.usage().await?, serde_json::from_str::<Value>(&report)?);
        let [p50, p99] = ["ack_p50_ms", "ack_p99_ms"].map(|key| report[key].as_f64().unwrap_or(f64::NAN));
        let (scanners, node, answered) = (
            after[0] - before[0],
            after[1] - before[1],
            answered.load(Ordering::Relaxed),
        );
        println!("| {name} | {p50:.1} | {p99:.1} | {node:.1} | {scanners:.1} | {answered} |");
        Ok(())
    }
}

/// The report of `vivace load`.
async fn load(node: &Node, arguments: &[&str]) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::new(vivace_bin()?);
    let command = command
        .args(["load", "--endpoint", &node.otlp_grpc.to_string()])
        .args(arguments);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let sender = command.kill_on_drop(true).spawn()?;
    let _share = Share::of(sender.id(), UNLIMITED)?;
    let output = sender.wait_with_output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

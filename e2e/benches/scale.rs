//! Benchmark of what a cluster costs: 1, 3, 6 and 12 nodes on one machine, at a steady rate.
//!
//! `cargo bench -p vivace-e2e --bench scale -- [RUN…]`, where a run is `KIND/NODES`:
//!
//! | kind | load | reports |
//! |---|---|---|
//! | `collector` | 10,000 spans/s in batches of 512, to all nodes in turn | CPU, traffic, syncs, requests, waits, merges, idling, a first search |
//! | `sdk` | the same rate in batches of 6 to 18, over 240 connections | the same |
//! | `waits` | as `sdk`, at 3,000 spans/s | the same; then the rate of an exporter beside it that has one batch of 512 in flight, and a real SDK's drops |
//! | `erase` | as `collector`, with an `erase` rule | the same |
//! | `level` | as `collector`, with 2,500 spans/s for each node | the same; the cost of a span should not grow |
//! | `merge` | as `collector`, with blocks of five seconds | the same; merges should be spread evenly |
//!
//! Nodes are processes in three zones, with three copies, TLS and a counting S3 server. Flushes and merges are
//! counted: five minutes are needed until clusters of every size have merged most of their blocks. Needs `ss`
//! (iproute2). No result is asserted.
//!
//! | variable | meaning |
//! |---|---|
//! | `VIVACE_BIN` | the program, which also sends the spans |
//! | `VIVACE_BASELINE_BIN` | another program, measured in turns with it |
//! | `VIVACE_BENCH_SECONDS` | the length of a run (300) |
//! | `VIVACE_BENCH_RATE` | spans/s to all nodes together, instead of the kind's own; 0: as fast as they are acknowledged |
//! | `VIVACE_BENCH_SETTINGS` | further sections of settings, as JSON |

#[path = "scale/meter.rs"]
mod meter;
#[path = "cluster/nodes.rs"]
mod nodes;
#[path = "scale/sdk.rs"]
mod sdk;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::process::{Scratch, vivace_bin};
use vivace_e2e::s3::{ACCESS_KEY, REGION, S3Options, S3Server, SECRET_KEY};

use meter::Reading;
use nodes::{Cluster, number};

const RUNS: &str =
    "collector/1 collector/3 collector/6 collector/12 sdk/1 sdk/3 waits/3 erase/3 level/3 level/12 merge/6";
const IDLE_MAX: Duration = Duration::from_secs(15);
/// Until senders are connected and, with a tick, the pacers hold writes.
const WARM_UP: Duration = Duration::from_secs(8);
/// A log writes its spare segment once, after its first 4 MiB: this many spans for each node, in three copies.
const FIRST_SPANS: usize = 25_000;
/// The spans a second that the application with a real SDK makes.
const SDK_RATE: u32 = 20_000;
const SEARCH: &str = "%7Bstatus%3Derror%7D";

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let bin = vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?;
    let baseline = std::env::var_os("VIVACE_BASELINE_BIN").map(PathBuf::from);
    let seconds = std::env::var("VIVACE_BENCH_SECONDS").map_or(Ok(300), |text| text.parse());
    let seconds = seconds.context("VIVACE_BENCH_SECONDS")?;
    let mut runs: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    if runs.is_empty() {
        runs.extend(RUNS.split(' ').map(str::to_owned));
    }
    let mut firsts = [None; 2];
    for run in &runs {
        let (kind, nodes) = run.split_once('/').context("a run is KIND/NODES")?;
        for (program, first) in std::iter::once(&bin).chain(&baseline).zip(&mut firsts) {
            println!("{run}, {}", program.display());
            let cpu = runtime.block_on(measure(program, &bin, kind, nodes.parse()?, seconds))?;
            println!(
                "  CPU as a ratio to {}: {:.2}\n",
                runs[0],
                cpu / *first.get_or_insert(cpu)
            );
        }
    }
    Ok(())
}

fn settings(kind: &str, nodes: usize, seconds: u64, bucket: &S3Server, keys: &Path) -> anyhow::Result<Value> {
    let key = |name: &str, text: &str| {
        let file = keys.join(name);
        std::fs::write(&file, text)?;
        std::fs::set_permissions(&file, Permissions::from_mode(0o600))?;
        anyhow::Ok(file)
    };
    // The counts that clusters of these sizes have before shards follow the nodes.
    let shards = match nodes {
        ..3 => 2,
        3..6 => 8,
        6..12 => 32,
        _ => 128,
    };
    let mut settings = json!({
        "storage": {"type": "S3", "s3": {
            "bucket": bucket.bucket(), "region": REGION, "endpoint": bucket.endpoint(), "allow_http": true,
            "access_key_id_file": key("id", ACCESS_KEY)?, "secret_access_key_file": key("secret", SECRET_KEY)?,
        }},
        "shards": {"count": shards},
        "flush": {"tail_age": format!("{}s", seconds.min(120))},
    });
    match kind {
        "collector" | "sdk" | "waits" | "level" => {}
        "erase" => settings["limits"] = json!({"defaults": {"erase": ["{ span.db.password != nil }"]}}),
        "merge" => {
            settings["flush"] = json!({"tail_age": "5s"});
            settings["compaction"] = json!({"interval": "5s"});
        }
        other => anyhow::bail!("there is no kind of run called {other}"),
    }
    if let Ok(text) = std::env::var("VIVACE_BENCH_SETTINGS") {
        let sections: serde_json::Map<String, Value> = serde_json::from_str(&text).context("VIVACE_BENCH_SETTINGS")?;
        sections.into_iter().for_each(|(name, values)| settings[name] = values);
    }
    Ok(settings)
}

/// Prints one run's figures, and returns its CPU seconds per million spans.
async fn measure(program: &Path, sender: &Path, kind: &str, nodes: usize, seconds: u64) -> anyhow::Result<f64> {
    let bucket = S3Server::start(S3Options::default()).await?;
    let keys = Scratch::new("bench-scale")?;
    let settings = settings(kind, nodes, seconds, &bucket, keys.path())?;
    let cluster = Cluster::start(program, nodes, if nodes < 3 { 1 } else { 3 }, settings).await?;
    let read = || Reading::take(&cluster, &bucket);

    let before = read().await?;
    tokio::time::sleep(IDLE_MAX.min(Duration::from_secs(seconds) / 8)).await;
    let idle = read().await?.since(&before);
    println!(
        "  idle: {:.1} millicores a node, {:.1} kB/s and {:.0} packets/s between all nodes",
        idle.cpu_seconds.iter().sum::<f64>() / nodes as f64 / idle.seconds * 1e3,
        idle.peer_bytes / idle.seconds / 1e3,
        idle.peer_packets / idle.seconds
    );

    let rate = match std::env::var("VIVACE_BENCH_RATE") {
        Ok(text) => text.parse().context("VIVACE_BENCH_RATE")?,
        Err(_) if kind == "level" => 2_500 * nodes,
        Err(_) if kind == "waits" => 3_000,
        Err(_) => 10_000,
    };
    let endpoints = cluster.nodes.iter().flatten().map(|node| node.otlp_grpc.to_string());
    let endpoints = endpoints.collect::<Vec<_>>().join(",");
    let first = format!(
        "--endpoint {endpoints} --spans {} --history 10s --seed 1000 --connections 48 --in-flight 1",
        FIRST_SPANS * nodes
    );
    nodes::load(sender, &first.split(' ').collect::<Vec<_>>()).await?;
    let args = format!(
        "--endpoint {endpoints} {}--duration {}s --in-flight 1 --sender {}",
        if rate > 0 {
            format!("--rate {rate} ")
        } else {
            String::new()
        },
        seconds + WARM_UP.as_secs(),
        match kind {
            "sdk" | "waits" => "sdk --connections 240",
            _ => "collector --connections 48",
        }
    );
    let args: Vec<&str> = args.split(' ').collect();
    let warmed_up = async {
        tokio::time::sleep(WARM_UP).await;
        read().await
    };
    let (report, before) = tokio::try_join!(nodes::load(sender, &args), warmed_up)?;
    let load = read().await?.since(&before);
    let cpu = print_load(&load, &report);
    let merged = load.metric("vivace_compaction_bytes_in_total");
    let (all, most) = (merged.iter().sum::<f64>(), merged.iter().copied().fold(0.0, f64::max));
    println!(
        "  merged: {:.0} bytes per span; the busiest node's share: {:.2}",
        all / load.spans(),
        most / all.max(1.0)
    );

    let node = cluster.nodes.last().and_then(Option::as_ref).context("no node")?;
    let search = async {
        let answer = reqwest::get(format!("{}/api/search?q={SEARCH}", node.http_url())).await?;
        let answer: Value = answer.error_for_status()?.json().await?;
        anyhow::ensure!(answer["traces"][0].is_object(), "the search found nothing: {answer}");
        Ok(())
    };
    let before = read().await?;
    let search_cpu = meter::cpu_seconds_of(&cluster, search).await?;
    println!(
        "  first search, over {:.0} live spans: {:.0} ms of CPU, {:.3} MB between nodes",
        before.metric("vivace_live_spans").iter().sum::<f64>(),
        search_cpu * 1e3,
        read().await?.since(&before).peer_bytes / 1e6
    );
    if kind == "waits" {
        let (rate, (made, dropped)) = exporters(sender, &endpoints, rate).await?;
        println!("  an exporter with one batch of 512 in flight: {rate:.0} spans/s");
        println!("  the Rust SDK at {SDK_RATE} spans/s: {dropped} of {made} spans dropped");
    }
    cluster.stop().await?;
    Ok(cpu)
}

/// While others send `rate` in small batches: the spans a second of an exporter that always has a full batch, and then the spans
/// that a real SDK makes and drops.
async fn exporters(sender: &Path, endpoints: &str, rate: usize) -> anyhow::Result<(f64, (u64, u64))> {
    let load = async |endpoints: &str, own: String| {
        let args = format!("--endpoint {endpoints} --in-flight 1 {own}");
        nodes::load(sender, &Vec::from_iter(args.split(' '))).await
    };
    let (seconds, others) = (WARM_UP.as_secs(), "--seed 2000 --sender sdk --connections 240");
    let exporter = async {
        tokio::time::sleep(WARM_UP).await;
        let first = endpoints.split(',').next().unwrap_or_default();
        let own = format!("--seed 3000 --sender collector --connections 1 --duration {seconds}s");
        let serial = number(&load(first, own).await?, "spans_per_second");
        Ok((serial, sdk::drops(first, SDK_RATE, WARM_UP).await?))
    };
    let others = format!("{others} --rate {rate} --duration {}s", 3 * seconds);
    Ok(tokio::try_join!(load(endpoints, others), exporter)?.1)
}

fn print_load(load: &Reading, report: &Value) -> f64 {
    let spans = load.spans();
    let cpu = load.cpu_seconds.iter().sum::<f64>();
    let busiest = load.cpu_seconds.iter().copied().fold(0.0, f64::max) * load.cpu_seconds.len() as f64 / cpu;
    let syncs: f64 = load.metric("vivace_wal_syncs_total").iter().sum();
    println!(
        "  {:.0} spans/s: {:.1} CPU-s per million; the busiest node has {busiest:.2} of the mean",
        spans / load.seconds,
        cpu / spans * 1e6
    );
    println!(
        "  bytes per span: {:.0} between nodes, {:.0} between zones, {:.0} into the bucket",
        load.peer_bytes / spans,
        load.zone_bytes / spans,
        load.bucket_bytes / spans
    );
    println!(
        "  per 1,000 spans: {:.0} packets between nodes, {} syncs, {:.2} requests to the bucket",
        load.peer_packets / spans * 1e3,
        if syncs > 0.0 {
            format!("{:.0}", syncs / spans * 1e3)
        } else {
            "uncounted".to_owned()
        },
        load.bucket_requests / spans * 1e3
    );
    println!(
        "  acknowledgement: median {:.0} ms, 99th percentile {:.0} ms",
        number(report, "ack_p50_ms"),
        number(report, "ack_p99_ms")
    );
    cpu / spans * 1e6
}

//! Noisy-neighbour benchmark: one tenant's latency while others run at ten times their limits. Run it with `cargo bench
//! -p vivace-e2e --bench neighbours`.
//!
//! A node holds 60,000 spans in blocks for each of two tenants. One of these queries and a third tenant writes, one
//! request at a time. Their latencies are compared with and without an [`Overload`], in [`ROUNDS`] alternating rounds
//! of [`ITERATIONS`] each, so that background load affects both sides. The goal is a factor of 2 at most. On a machine
//! with two cores, the node shares them with this program and its overload clients. `VIVACE_BIN` names the binary
//! (default: the newest build). No latency is asserted, but every request of the quiet tenant must succeed.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::noisy_neighbour::{self, Latencies, Overload, QUIET, QueryClient, QuietClient};
use vivace_e2e::process::{Node, NodeOptions, Scratch, vivace_bin};

const SPANS: u32 = 60_000;
const ROUNDS: usize = 5;
const ITERATIONS: usize = 100;
/// Longest wait for the blocks, and for the overload to start.
const SETTLE_MAX: Duration = Duration::from_secs(60);

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run())
}

async fn run() -> anyhow::Result<()> {
    let scratch = Scratch::new("bench-neighbours")?;
    let node = start(&scratch).await?;
    noisy_neighbour::load(&node, SPANS).await?;
    let metrics = QueryClient::of(&node, QUIET)?;
    until("all spans are flushed", async || {
        let (_, text) = metrics.query("/metrics", &[]).await?;
        Ok(text.lines().any(|line| line == "vivace_live_spans 0"))
    })
    .await?;

    let mut quiet = QuietClient::of(&node)?;
    measure_round(&mut quiet).await?;
    let (mut alone, mut overloaded) = (Vec::new(), Vec::new());
    let (mut answered, mut throttled) = (0, 0);
    for _ in 0..ROUNDS {
        alone.extend(measure_round(&mut quiet).await?);
        let mut overload = Overload::start(&node)?;
        until("the overload has started", async || {
            overload.check()?;
            Ok(overload.answered() > 0 && overload.throttled() > 0)
        })
        .await?;
        overloaded.extend(measure_round(&mut quiet).await?);
        overload.check()?;
        answered += overload.answered();
        throttled += overload.throttled();
    }
    println!(
        "{:24} {:>9} {:>9} {:>9} {:>9}",
        "", "alone ms", "loaded ms", "ratio", "goal"
    );
    let query_latency: fn(&Latencies) -> Duration = |latencies| latencies.query;
    let ingest_latency: fn(&Latencies) -> Duration = |latencies| latencies.ingest;
    for (kind, latency) in [("query", query_latency), ("ingest", ingest_latency)] {
        for percent in [50, 95, 99] {
            let [alone, overloaded] =
                [&alone, &overloaded].map(|latencies| percentile(latencies.iter().map(latency), percent));
            println!(
                "{:24} {alone:9.2} {overloaded:9.2} {:9.2} {:>9}",
                format!("{kind} p{percent}"),
                overloaded / alone,
                "2"
            );
        }
    }
    println!("the overload got {answered} query responses, and {throttled} of its writes were throttled");
    node.stop().await
}

async fn start(scratch: &Scratch) -> anyhow::Result<Node> {
    let mut settings = noisy_neighbour::settings();
    let blocks: Value = json!({"tail_bytes": "1MiB", "tail_age": "1s"});
    settings["flush"] = blocks;
    Node::start(&NodeOptions {
        bin: vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?,
        data_dir: scratch.dir("data")?,
        log_dir: scratch.path().to_path_buf(),
        settings,
    })
    .await
}

async fn measure_round(quiet: &mut QuietClient) -> anyhow::Result<Vec<Latencies>> {
    let mut latencies = Vec::with_capacity(ITERATIONS);
    for _ in 0..ITERATIONS {
        latencies.push(quiet.query_and_write().await?);
    }
    Ok(latencies)
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let settled = async {
        while !holds().await? {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(SETTLE_MAX, settled)
        .await
        .with_context(|| format!("timed out waiting until {what}"))?
}

/// The given percentile, in milliseconds.
fn percentile(latencies: impl Iterator<Item = Duration>, percent: usize) -> f64 {
    let mut sorted: Vec<Duration> = latencies.collect();
    sorted.sort();
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e3)
}

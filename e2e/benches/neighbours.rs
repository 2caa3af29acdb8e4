//! How much longer one tenant waits while others run at ten times their limits:
//! `cargo bench -p vivace-e2e --bench neighbours`.
//!
//! A node holds 60,000 spans each of two tenants in blocks. One of them asks and a third sends, one request at a time,
//! and how long each takes is compared with and without a [`Storm`] beside it: [`ROUNDS`] rounds of [`TURNS`] each way,
//! by turns, so that background load affects both sides. The goal is a factor of 2. On two cores the node, the storm's
//! own sender and this program share them. `VIVACE_BIN` names the binary, else the youngest build. Nothing fails here
//! but a request of the calm tenant: it is a measurement.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::process::{Node, NodeOptions, Scratch, vivace_bin};
use vivace_e2e::storm::{self, Asker, CALM, Neighbour, Storm, Waits};

const SPANS: u32 = 60_000;
const ROUNDS: usize = 5;
const TURNS: usize = 100;
/// Longest wait for the blocks, and for the overload to start.
const SETTLE_MAX: Duration = Duration::from_secs(60);

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run())
}

async fn run() -> anyhow::Result<()> {
    let scratch = Scratch::new("bench-neighbours")?;
    let node = start(&scratch).await?;
    storm::load(&node, SPANS).await?;
    let metrics = Asker::of(&node, CALM)?;
    until("nothing is live", async || {
        let (_, text) = metrics.ask("/metrics", &[]).await?;
        Ok(text.lines().any(|line| line == "vivace_live_spans 0"))
    })
    .await?;

    let mut calm = Neighbour::of(&node)?;
    rounds(&mut calm).await?;
    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    let (mut answered, mut throttled) = (0, 0);
    for _ in 0..ROUNDS {
        alone.extend(rounds(&mut calm).await?);
        let mut storm = Storm::over(&node)?;
        until("the storm is under way", async || {
            storm.check()?;
            Ok(storm.answered() > 0 && storm.throttled() > 0)
        })
        .await?;
        beside.extend(rounds(&mut calm).await?);
        storm.check()?;
        answered += storm.answered();
        throttled += storm.throttled();
    }
    println!(
        "{:24} {:>9} {:>9} {:>9} {:>9}",
        "", "alone ms", "storm ms", "ratio", "goal"
    );
    let wait_for_answer: fn(&Waits) -> Duration = |waits| waits.query;
    let wait_for_ingest: fn(&Waits) -> Duration = |waits| waits.ingest;
    for (kind, wait) in [("query", wait_for_answer), ("ingest", wait_for_ingest)] {
        for percent in [50, 95, 99] {
            let [alone, beside] = [&alone, &beside].map(|waits| percentile(waits.iter().map(wait), percent));
            println!(
                "{:24} {alone:9.2} {beside:9.2} {:9.2} {:>9}",
                format!("{kind} p{percent}"),
                beside / alone,
                "2"
            );
        }
    }
    println!("the storm got {answered} answers, and {throttled} of its requests with spans were refused");
    node.stop().await
}

async fn start(scratch: &Scratch) -> anyhow::Result<Node> {
    let mut settings = storm::settings();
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

async fn rounds(calm: &mut Neighbour) -> anyhow::Result<Vec<Waits>> {
    let mut waits = Vec::with_capacity(TURNS);
    for _ in 0..TURNS {
        waits.push(calm.turn().await?);
    }
    Ok(waits)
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
        .with_context(|| format!("still waiting until {what}"))?
}

/// In milliseconds.
fn percentile(waits: impl Iterator<Item = Duration>, percent: usize) -> f64 {
    let mut sorted: Vec<Duration> = waits.collect();
    sorted.sort();
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).map_or(f64::NAN, |wait| wait.as_secs_f64() * 1e3)
}

//! Latency of a rollout verdict on about 100,000 traces per version. `VIVACE_BENCH_QUESTION=rollout` measures only
//! this.

use std::time::Instant;

use serde_json::Value;
use vivace_e2e::process::{Scratch, vivace_bin};

use super::{cpus, rounds, start, until, without_compaction};

/// 165 requests a second for 20 minutes, half of them to new pods, give 99,000 traces of the new version. With the ten
/// minutes before the rollout, the old version has twice as many, of which half are sampled.
const LOAD: &str = "load --rollout checkout=half-of-pods --requests 165 --elapsed 1230s";

pub(super) async fn run(scratch: &Scratch) -> anyhow::Result<()> {
    let node = start(scratch, "rollout", without_compaction()).await?;
    let mut load = tokio::process::Command::new(vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?);
    let loaded = load
        .args(LOAD.split(' '))
        .args(["--endpoint", &node.otlp_grpc.to_string()])
        .output()
        .await?;
    anyhow::ensure!(loaded.status.success(), "vivace load failed");
    until(&node, "all spans are flushed", |metric| {
        metric("vivace_live_spans") == 0.0 && metric("vivace_spooled_blocks") == 0.0
    })
    .await?;
    let client = reqwest::Client::new();
    println!("\nrollout, {} cores", cpus());
    // A different `ignore` in each round bypasses the node's verdict cache.
    for (name, goal_ms, is_repeated) in [("a verdict", 200, false), ("the same verdict again", 5, true)] {
        let (mut times, mut response) = (Vec::new(), Value::Null);
        for round in 0..rounds().max(3) {
            let url = format!(
                "{}/api/compare?service=checkout&ignore=round-{}",
                node.http_url(),
                if is_repeated { 0 } else { round }
            );
            let begun = Instant::now();
            let text = client.get(url).send().await?.text().await?;
            times.push(begun.elapsed());
            response = serde_json::from_str(&text).unwrap_or_default();
            anyhow::ensure!(response["result"]["verdict"] == "pass", "{text}");
        }
        let first = times[0];
        times.sort();
        println!(
            "{name}: median {:.1?} (goal {goal_ms} ms), first {first:.1?}, requests {}",
            times[times.len() / 2],
            response["requests"]
        );
    }
    node.stop().await
}

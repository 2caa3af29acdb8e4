//! The time of a verdict on about 100,000 traces a side. `VIVACE_BENCH_QUESTION=rollout` measures only this.

use std::time::Instant;

use serde_json::Value;
use vivace_e2e::process::{Scratch, vivace_bin};

use super::{as_cut, cpus, rounds, start, until};

/// 165 requests a second for 20 minutes, half of them to new pods, are 99,000. The old side has twice as many with its ten minutes
/// before, of which half are sampled.
const LOAD: &str = "load --rollout checkout=half-of-pods --requests 165 --elapsed 1230s";

pub(super) async fn run(scratch: &Scratch) -> anyhow::Result<()> {
    let node = start(scratch, "rollout", as_cut()).await?;
    let mut load = tokio::process::Command::new(vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?);
    let loaded = load
        .args(LOAD.split(' '))
        .args(["--endpoint", &node.otlp_grpc.to_string()])
        .output()
        .await?;
    anyhow::ensure!(loaded.status.success(), "vivace load failed");
    until(&node, "nothing is live", |is| {
        is("vivace_live_spans") == 0.0 && is("vivace_spooled_blocks") == 0.0
    })
    .await?;
    let client = reqwest::Client::new();
    println!("\nrollout, {} cores", cpus());
    // Another `ignore` in each round keeps the node from answering with the verdict that it remembers.
    for (name, goal_ms, is_repeated) in [("a verdict", 200, false), ("the same verdict again", 5, true)] {
        let (mut times, mut answer) = (Vec::new(), Value::Null);
        for round in 0..rounds().max(3) {
            let url = format!(
                "{}/api/compare?service=checkout&ignore=round-{}",
                node.http_url(),
                if is_repeated { 0 } else { round }
            );
            let begun = Instant::now();
            let text = client.get(url).send().await?.text().await?;
            times.push(begun.elapsed());
            answer = serde_json::from_str(&text).unwrap_or_default();
            anyhow::ensure!(answer["result"]["verdict"] == "pass", "{text}");
        }
        let first = times[0];
        times.sort();
        println!(
            "{name}: median {:.1?} (goal {goal_ms} ms), first {first:.1?}, requests {}",
            times[times.len() / 2],
            answer["requests"]
        );
    }
    node.stop().await
}

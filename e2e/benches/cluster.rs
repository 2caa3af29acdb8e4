//! Benchmark of a three-node cluster on one machine: throughput, the cost of replication, and write stalls during
//! failover. Run it with `cargo bench -p vivace-e2e --bench cluster`.
//!
//! One run measures replication factors 1 and 3 with otherwise equal settings. Senders, nodes and bucket share the
//! machine. CPU time is that of the node processes, from the socket to the finished block. Nodes use TLS between them.
//!
//! Then, with three replicas, one node receives spans at a steady rate while the ring's leader is killed, and again
//! while another node is drained. The reported gap is the longest time from when a request was due to its
//! acknowledgement.
//!
//! `VIVACE_BENCH_SPANS` sets the number of spans. `VIVACE_BIN` names the binary (default: the newest build, which
//! should be a release build). No result is asserted.

#[path = "cluster/nodes.rs"]
mod nodes;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::process::{Node, vivace_bin};

use nodes::{Cluster, SETTLE_MAX, number};

const NODES: usize = 3;
/// Spans per second while gaps are measured: a fraction of the machine's capacity.
const STEADY_RATE: &str = "10000";
const STEADY_FOR: Duration = Duration::from_secs(20);

fn main() -> anyhow::Result<()> {
    let spans = match std::env::var("VIVACE_BENCH_SPANS") {
        Ok(text) => text.parse().context("VIVACE_BENCH_SPANS is not a number")?,
        Err(_) => 1_000_000,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run(spans))
}

async fn run(spans: u64) -> anyhow::Result<()> {
    let bin = vivace_bin().map_err(|why| anyhow::anyhow!("{why}"))?;
    println!("{}, {spans} spans at {NODES} nodes", bin.display());
    println!(
        "{:<8}{:>10}{:>12}{:>12}{:>12}   CPU s per million spans: all nodes, each",
        "copies", "spans/s", "ack p50 ms", "ack p99 ms", "ack max ms"
    );
    let single = start(&bin, 1).await?;
    let unreplicated = single.run_at_max_rate(spans).await?;
    unreplicated.print(1);
    single.stop().await?;
    let mut cluster = start(&bin, 3).await?;
    let replicated = cluster.run_at_max_rate(spans).await?;
    replicated.print(3);
    println!(
        "three copies take {:.2} times the CPU of one, and {:.2} of its spans/s",
        replicated.cpu() / unreplicated.cpu(),
        replicated.spans_per_second / unreplicated.spans_per_second
    );
    let (leader, _) = cluster.leader().await?;
    let gap = cluster
        .longest_gap((leader + 1) % NODES, Disruption::Kill(leader))
        .await?;
    println!("longest time to an acknowledgement while the ring's leader is killed: {gap:.0} ms");
    cluster.restart(leader).await?;
    // Three copies need three nodes, so a new node replaces the one that is drained.
    cluster.grow().await?;
    cluster.settled().await?;
    let gap = cluster
        .longest_gap(leader, Disruption::Drain((leader + 1) % NODES))
        .await?;
    println!("longest time to an acknowledgement while all shards of a node move: {gap:.0} ms");
    cluster.stop().await
}

async fn start(bin: &Path, copies: u64) -> anyhow::Result<Cluster> {
    let settings = json!({"shards": {"count": 8}, "flush": {"tail_age": "5s"}, "compaction": {"enabled": false}});
    Cluster::start(bin, NODES, copies, settings).await
}

/// The disruption applied during the load.
#[derive(Clone, Copy)]
enum Disruption {
    Kill(usize),
    /// Drains this node: all of its replicas move to the others.
    Drain(usize),
}

struct Measurement {
    spans: f64,
    spans_per_second: f64,
    ack_ms: [f64; 3],
    /// User plus system time of each node.
    cpu_seconds: Vec<f64>,
}

impl Measurement {
    /// CPU seconds of all nodes per million spans.
    fn cpu(&self) -> f64 {
        self.cpu_seconds.iter().sum::<f64>() / self.spans * 1e6
    }

    fn print(&self, copies: u32) {
        let [p50, p99, max] = self.ack_ms;
        let each = self.cpu_seconds.iter().map(|cpu| cpu / self.spans * 1e6);
        let each: Vec<String> = each.map(|cpu| format!("{cpu:.2}")).collect();
        println!(
            "{copies:<8}{:>10.0}{p50:>12.1}{p99:>12.1}{max:>12.1}   {:.2}: {}",
            self.spans_per_second,
            self.cpu(),
            each.join(" ")
        );
    }
}

impl Cluster {
    /// Sends spans at the maximum rate, an equal share to each node, and waits until all are flushed to blocks.
    async fn run_at_max_rate(&self, spans: u64) -> anyhow::Result<Measurement> {
        let before = self.cpu_seconds()?;
        let part = (spans / NODES as u64).to_string();
        let args = ["--spans", &part, "--connections", "2"];
        let loads = (0..NODES).map(|number| self.load(number, &args));
        let reports = futures::future::try_join_all(loads).await?;
        self.flushed().await?;
        let after = self.cpu_seconds()?;
        let max_of = |key: &str| reports.iter().map(|report| number(report, key)).fold(0.0, f64::max);
        let spans: f64 = reports.iter().map(|report| number(report, "spans_acknowledged")).sum();
        Ok(Measurement {
            spans,
            spans_per_second: spans / max_of("seconds"),
            ack_ms: [max_of("ack_p50_ms"), max_of("ack_p99_ms"), max_of("ack_max_ms")],
            cpu_seconds: after.iter().zip(before).map(|(after, before)| after - before).collect(),
        })
    }

    async fn restart(&mut self, number: usize) -> anyhow::Result<()> {
        self.nodes[number] = Some(Node::start(&self.options[number]).await?);
        Ok(())
    }

    async fn load(&self, number: usize, extra_args: &[&str]) -> anyhow::Result<Value> {
        let node = self.nodes[number].as_ref().context("the node was killed")?;
        let (seed, endpoint) = ((number + 7).to_string(), node.otlp_grpc.to_string());
        let args = [&["--seed", &seed, "--endpoint", &endpoint], extra_args].concat();
        nodes::load(&self.options[number].bin, &args).await
    }

    /// Waits until no node has spans outside of blocks.
    async fn flushed(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_MAX;
        for node in self.nodes.iter().flatten() {
            let metrics = format!("{}/metrics", node.http_url());
            loop {
                let text = reqwest::get(&metrics).await?.text().await?;
                let has_line = |line| text.lines().any(|other| other == line);
                if has_line("vivace_live_spans 0") && has_line("vivace_spooled_blocks 0") {
                    break;
                }
                anyhow::ensure!(Instant::now() < deadline, "live spans were not flushed in time");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        Ok(())
    }

    /// The longest time to an acknowledgement for writes to node `at` during `upset`, in milliseconds.
    async fn longest_gap(&mut self, at: usize, disruption: Disruption) -> anyhow::Result<f64> {
        let duration = format!("{}s", STEADY_FOR.as_secs());
        // Small requests are frequent enough to reveal a short gap.
        let args = ["--rate", STEADY_RATE, "--duration", &duration];
        let victim = match disruption {
            Disruption::Kill(number) => self.nodes[number].take(),
            Disruption::Drain(_) => None,
        };
        let disrupt = async {
            tokio::time::sleep(STEADY_FOR / 4).await;
            if let Some(mut victim) = victim {
                victim.process.kill().await?;
            }
            if let Disruption::Drain(number) = disruption {
                let (leader, status) = self.leader().await?;
                let members = status["view"]["members"].as_array().context("no members")?;
                let name = format!("node-{number}");
                let member = members.iter().find(|member| member["pod"] == name.as_str());
                let member = &member.context("the node is not a member")?["raftId"];
                let drain = json!({"command": "drain", "member": member, "mode": "remove"});
                let (client, url) = self.client(leader);
                let response = client.post(format!("{url}/command")).json(&drain).send().await?;
                response.error_for_status()?;
            }
            anyhow::Ok(())
        };
        let (report, disrupted) = tokio::join!(self.load(at, &args), disrupt);
        disrupted?;
        Ok(number(&report?, "ack_max_ms"))
    }
}

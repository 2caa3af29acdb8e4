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

#[path = "../tests/it/cluster/authority.rs"]
#[allow(clippy::unwrap_used, reason = "shared with the tests, which panic on a failed step")]
mod authority;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::cpu_time::cpu_seconds;
use vivace_e2e::process::{Node, NodeOptions, Scratch, free_addr, vivace_bin};

use authority::Authority;

const NODES: usize = 3;
const SHARDS: u64 = 8;
/// Longest wait for shard placement to settle, and for the last block.
const SETTLE_MAX: Duration = Duration::from_secs(120);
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
    println!("{}, {spans} spans at {NODES} nodes with {SHARDS} shards", bin.display());
    println!(
        "{:<8}{:>10}{:>12}{:>12}{:>12}   CPU s per million spans: all nodes, each",
        "copies", "spans/s", "ack p50 ms", "ack p99 ms", "ack max ms"
    );
    let single = Cluster::start(&bin, 1).await?;
    let unreplicated = single.run_at_max_rate(spans).await?;
    unreplicated.print(1);
    single.stop().await?;
    let mut cluster = Cluster::start(&bin, 3).await?;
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

struct Cluster {
    options: Vec<NodeOptions>,
    admins: Vec<SocketAddr>,
    /// `None` for a node that was killed.
    nodes: Vec<Option<Node>>,
    /// The nodes' peer addresses.
    peers: Vec<SocketAddr>,
    authority: Authority,
    copies: u64,
    bin: PathBuf,
    scratch: Scratch,
}

impl Cluster {
    async fn start(bin: &Path, copies: u64) -> anyhow::Result<Self> {
        let scratch = Scratch::new(&format!("bench-cluster-{copies}"))?;
        let authority = Authority::new(scratch.dir("secrets")?);
        let mut cluster = Self {
            options: Vec::new(),
            admins: Vec::new(),
            nodes: Vec::new(),
            peers: Vec::new(),
            authority,
            copies,
            bin: bin.to_owned(),
            scratch,
        };
        for _ in 0..NODES {
            cluster.grow().await?;
        }
        cluster.settled().await?;
        Ok(cluster)
    }

    /// Adds a node to the cluster.
    async fn grow(&mut self) -> anyhow::Result<()> {
        let number = self.nodes.len();
        let (peer, admin) = (free_addr()?, free_addr()?);
        let settings = json!({
            "listen": {"peer": peer, "admin": admin},
            "cluster": {
                "name": format!("node-{number}"),
                "zone": format!("zone-{number}"),
                "join": self.peers,
                "replicas": self.copies,
                "tls": self.authority.sign(number),
            },
            "storage": {"filesystem": {"path": self.scratch.path().join("bucket")}},
            "shards": {"count": SHARDS},
            "flush": {"tail_age": "5s"},
            "compaction": {"enabled": false},
        });
        let options = NodeOptions {
            bin: self.bin.clone(),
            data_dir: self.scratch.dir(&format!("node-{number}/data"))?,
            log_dir: self.scratch.dir(&format!("node-{number}/log"))?,
            settings,
        };
        self.nodes.push(Some(Node::start(&options).await?));
        self.options.push(options);
        self.admins.push(admin);
        self.peers.push(peer);
        Ok(())
    }

    async fn stop(self) -> anyhow::Result<()> {
        for node in self.nodes.into_iter().flatten() {
            node.stop().await?;
        }
        Ok(())
    }

    async fn restart(&mut self, number: usize) -> anyhow::Result<()> {
        self.nodes[number] = Some(Node::start(&self.options[number]).await?);
        Ok(())
    }

    fn node(&self, number: usize) -> anyhow::Result<&Node> {
        self.nodes[number].as_ref().context("the node was killed")
    }

    fn client(&self, number: usize) -> (reqwest::Client, String) {
        let at = SocketAddr::new(self.admins[number].ip(), 0);
        let url = format!("https://localhost:{}/admin/v1", self.admins[number].port());
        (self.authority.client(at), url)
    }

    /// The ring's leader and its status.
    async fn leader(&self) -> anyhow::Result<(usize, Value)> {
        for number in (0..self.nodes.len()).filter(|number| self.nodes[*number].is_some()) {
            let (client, url) = self.client(number);
            let Ok(response) = client.get(format!("{url}/status")).send().await else {
                continue;
            };
            let status: Value = response.json().await?;
            if status["view"]["hasQuorum"] == true {
                return Ok((number, status));
            }
        }
        anyhow::bail!("the ring has no leader")
    }

    /// Waits until every shard has all its replicas and no shard is moving.
    async fn settled(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            if let Ok((_, status)) = self.leader().await {
                let view = &status["view"];
                let members = view["members"].as_array().map(Vec::as_slice).unwrap_or_default();
                let held: u64 = members.iter().filter_map(|member| member["shards"].as_u64()).sum();
                let shards = &view["shards"];
                if members.len() == self.nodes.len()
                    && shards["moving"] == 0
                    && shards["healthy"] == shards["total"]
                    && Some(held) == shards["total"].as_u64().map(|total| total * self.copies)
                {
                    return Ok(());
                }
            }
            anyhow::ensure!(Instant::now() < deadline, "the shards did not settle");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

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

    async fn load(&self, number: usize, extra_args: &[&str]) -> anyhow::Result<Value> {
        let seed = (number + 7).to_string();
        let load = tokio::process::Command::new(&self.options[number].bin)
            .args(["load", "--json", "--seed", &seed])
            .args(["--endpoint", &self.node(number)?.otlp_grpc.to_string()])
            .args(extra_args)
            .output()
            .await?;
        let stderr = String::from_utf8_lossy(&load.stderr);
        anyhow::ensure!(load.status.success(), "vivace load failed: {stderr}");
        serde_json::from_slice(&load.stdout).context("the report of vivace load")
    }

    /// User and system time of each node so far.
    fn cpu_seconds(&self) -> anyhow::Result<Vec<f64>> {
        let nodes = self.nodes.iter().flatten();
        let pids = nodes.map(|node| node.process.id().context("a node has exited"));
        pids.map(|pid| Ok(cpu_seconds(pid?)?.iter().sum())).collect()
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

fn number(report: &Value, key: &str) -> f64 {
    report.get(key).and_then(Value::as_f64).unwrap_or_default()
}

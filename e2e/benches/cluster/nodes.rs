//! A cluster of node processes for benchmarks, in three zones, with TLS between the nodes.

#[path = "../../tests/it/cluster/authority.rs"]
#[allow(clippy::unwrap_used, reason = "shared with the tests, which panic on a failed step")]
mod authority;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use vivace_e2e::cpu_time::cpu_seconds;
use vivace_e2e::process::{Node, NodeOptions, Scratch, free_addr};

use authority::Authority;

/// Node `n` is in zone `n % ZONES`.
pub(crate) const ZONES: usize = 3;
/// Longest wait for shard placement to settle, and for the last block.
pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(900);

pub(crate) struct Cluster {
    pub(crate) options: Vec<NodeOptions>,
    admins: Vec<SocketAddr>,
    /// `None` for a node that was killed.
    pub(crate) nodes: Vec<Option<Node>>,
    /// The nodes' peer addresses.
    pub(crate) peers: Vec<SocketAddr>,
    authority: Authority,
    copies: u64,
    /// Sections of every node's settings.
    settings: Value,
    bin: PathBuf,
    scratch: Scratch,
}

impl Cluster {
    pub(crate) async fn start(bin: &Path, nodes: usize, copies: u64, settings: Value) -> anyhow::Result<Self> {
        let scratch = Scratch::new(&format!("bench-cluster-{nodes}-{copies}"))?;
        let authority = Authority::new(scratch.dir("secrets")?);
        let mut cluster = Self {
            options: Vec::new(),
            admins: Vec::new(),
            nodes: Vec::new(),
            peers: Vec::new(),
            authority,
            copies,
            settings,
            bin: bin.to_owned(),
            scratch,
        };
        for _ in 0..nodes {
            cluster.grow().await?;
        }
        cluster.settled().await?;
        Ok(cluster)
    }

    /// Adds a node to the cluster.
    pub(crate) async fn grow(&mut self) -> anyhow::Result<()> {
        let number = self.nodes.len();
        let (peer, admin) = (free_addr()?, free_addr()?);
        let mut settings = json!({
            "listen": {"peer": peer, "admin": admin},
            "cluster": {
                "name": format!("node-{number}"),
                "zone": format!("zone-{}", number % ZONES),
                "join": self.peers,
                "replicas": self.copies,
                "tls": self.authority.sign(number),
            },
            "storage": {"filesystem": {"path": self.scratch.path().join("bucket")}},
        });
        for (section, values) in self.settings.as_object().into_iter().flatten() {
            settings[section] = values.clone();
        }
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

    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        for node in self.nodes.into_iter().flatten() {
            node.stop().await?;
        }
        Ok(())
    }

    pub(crate) fn client(&self, number: usize) -> (reqwest::Client, String) {
        let at = SocketAddr::new(self.admins[number].ip(), 0);
        let url = format!("https://localhost:{}/admin/v1", self.admins[number].port());
        (self.authority.client(at), url)
    }

    /// The ring's leader and its status.
    pub(crate) async fn leader(&self) -> anyhow::Result<(usize, Value)> {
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

    /// Waits until the shards have followed the nodes, each has all its replicas, and none is moving.
    pub(crate) async fn settled(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            if let Ok((_, status)) = self.leader().await {
                let view = &status["view"];
                let members = view["members"].as_array().map(Vec::as_slice).unwrap_or_default();
                let held: u64 = members.iter().filter_map(|member| member["shards"].as_u64()).sum();
                let shards = &view["shards"];
                if members.len() == self.nodes.len()
                    && shards["moving"] == 0
                    && (view["format"].as_u64() < Some(2) || shards["total"] == self.nodes.len().max(2))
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

    /// User and system time of each node so far.
    pub(crate) fn cpu_seconds(&self) -> anyhow::Result<Vec<f64>> {
        let nodes = self.nodes.iter().flatten();
        let pids = nodes.map(|node| node.process.id().context("a node has exited"));
        pids.map(|pid| Ok(cpu_seconds(pid?)?.iter().sum())).collect()
    }
}

/// Runs `vivace load` and returns its report.
pub(crate) async fn load(bin: &Path, args: &[&str]) -> anyhow::Result<Value> {
    let mut command = tokio::process::Command::new(bin);
    let load = command
        .args(["load", "--json"])
        .args(args)
        .kill_on_drop(true)
        .output()
        .await?;
    let stderr = String::from_utf8_lossy(&load.stderr);
    anyhow::ensure!(load.status.success(), "vivace load failed: {stderr}");
    serde_json::from_slice(&load.stdout).context("the report of vivace load")
}

pub(crate) fn number(report: &Value, key: &str) -> f64 {
    report.get(key).and_then(Value::as_f64).unwrap_or_default()
}

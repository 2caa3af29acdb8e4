//! The nodes of a test cluster: starting, stopping and reconfiguring them, and reading their status from the admin API.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use vivace_e2e::ledger::LedgerViolations;
use vivace_e2e::process::{Node, Process, Scratch, free_addr};

use super::SETTLE_SECONDS;
use super::authority::Authority;
use super::load::Load;
use super::namespaces::Namespaces;
use crate::fixture::{binary, read_everything};

pub(super) const TENANT: &str = "single-tenant";
/// The initial number of shards.
const SHARDS: u64 = 4;

/// One node's identity and settings, which persist across restarts.
pub(super) struct Member {
    name: String,
    ip: String,
    peer: u16,
    admin: SocketAddr,
    folder: PathBuf,
    settings: Value,
    /// The node's network namespace; `None` is the test's own.
    namespace: Option<String>,
    running: Option<Node>,
}

pub(super) struct Cluster {
    bin: PathBuf,
    pub(super) scratch: Scratch,
    authority: Authority,
    pub(super) members: Vec<Member>,
    pub(super) namespaces: Option<Namespaces>,
    /// The replication factor of shards, and the number of ring voters, given enough nodes.
    pub(super) copies: u64,
    /// The `storage` section of every node.
    pub(super) storage: Value,
    /// The `span_metrics` section of nodes added from now on; null for none.
    pub(super) span_metrics: Value,
    /// Sections that replace the usual ones in the settings of nodes added from now on.
    pub(super) sections: Vec<(&'static str, Value)>,
    /// If set, the binary that replaces `bin` at each node's next start.
    pub(super) second: Option<PathBuf>,
}

impl Cluster {
    pub(super) fn new(test: &str) -> Self {
        let bin = binary();
        let scratch = Scratch::new(&test.replace("::", "-")).unwrap();
        let authority = Authority::new(scratch.dir("secrets").unwrap());
        let storage = json!({"filesystem": {"path": scratch.path().join("bucket")}});
        Self {
            bin,
            copies: 3,
            storage,
            span_metrics: Value::Null,
            sections: Vec::new(),
            second: None,
            scratch,
            authority,
            members: Vec::new(),
            namespaces: None,
        }
    }

    /// Starts three nodes, waits until they settle, and starts a load.
    pub(super) async fn three_under_load(&mut self) -> Load {
        for _ in 0..3 {
            self.grow().await;
        }
        self.settled(3, 3).await;
        let load = Load::start(self);
        load.wait_for_acks(20).await;
        load.gap();
        load
    }

    /// Adds and starts a node that joins the existing ones.
    pub(super) async fn grow(&mut self) {
        let number = self.members.len();
        let folder = self.scratch.dir(&format!("node-{number}")).unwrap();
        let (ip, namespace) = match &self.namespaces {
            Some(namespaces) => (namespaces.ip(number), Some(namespaces.name(number))),
            None => ("127.0.0.1".to_owned(), None),
        };
        let peer = free_addr().unwrap().port();
        let admin = SocketAddr::new(ip.parse().unwrap(), free_addr().unwrap().port());
        let join: Vec<String> = self
            .members
            .iter()
            .map(|member| format!("{}:{}", member.ip, member.peer))
            .collect();
        // Clients go on asking a node that has stopped, and another test's node could take an ephemeral port.
        let own_address = || format!("{ip}:{}", free_addr().unwrap().port());
        let mut settings = json!({
            "listen": {
                "otlp_grpc": own_address(),
                "otlp_http": own_address(),
                "http": own_address(),
                "peer": format!("{ip}:{peer}"),
                "admin": admin,
                "shutdown_grace": "3s",
            },
            "cluster": {
                "name": format!("node-{number}"),
                "zone": format!("zone-{}", number % 3),
                "join": join,
                "replicas": self.copies,
                "voters": self.copies,
                "tls": self.authority.sign(number),
            },
            "storage": self.storage,
            "shards": {"count": SHARDS},
            "wal": {"segment_bytes": "8MiB", "quota_bytes": "256MiB"},
            "flush": {"tail_bytes": "1MiB", "tail_age": "2s"},
            "log": {"level": "info"},
        });
        if namespace.is_some() {
            settings["access"] = json!({"mode": "open"});
        }
        if !self.span_metrics.is_null() {
            settings["span_metrics"] = self.span_metrics.clone();
        }
        for (section, value) in &self.sections {
            settings[section] = value.clone();
        }
        self.members.push(Member {
            name: format!("node-{number}"),
            ip,
            peer,
            admin,
            folder,
            settings,
            namespace,
            running: None,
        });
        self.start(number).await;
    }

    pub(super) async fn start(&mut self, number: usize) {
        let member = &mut self.members[number];
        let node = launch(self.second.as_ref().unwrap_or(&self.bin), member).await;
        member.running = Some(node);
    }

    /// Changes a section of a node's settings, from its next start on.
    pub(super) fn set(&mut self, number: usize, section: &str, value: Value) {
        self.members[number].settings[section] = value;
    }

    /// Changes a section of a running node's settings, which the node reloads.
    pub(super) fn reload(&mut self, number: usize, section: &str, value: Value) {
        self.set(number, section, value);
        self.members[number].write_settings();
    }

    /// The nodes' binary.
    pub(super) fn bin(&self) -> &Path {
        &self.bin
    }

    pub(super) fn node(&self, number: usize) -> &Node {
        self.members[number].running.as_ref().unwrap()
    }

    pub(super) fn data_dir(&self, number: usize) -> PathBuf {
        self.members[number].folder.join("data")
    }

    /// Replaces the certificate files of all nodes.
    pub(super) fn renew_certificates(&self) {
        (0..self.members.len()).for_each(|number| drop(self.authority.sign(number)));
    }

    /// Waits until the node exits by itself.
    pub(super) async fn wait_for_exit(&mut self, number: usize) {
        let mut node = self.members[number].running.take().unwrap();
        node.process
            .wait_for_exit(Duration::from_secs(SETTLE_SECONDS))
            .await
            .unwrap();
    }

    /// A node's member id, if the cluster knows it.
    pub(super) async fn member_of(&self, number: usize) -> Option<u64> {
        let (_, status) = self.leader().await?;
        let members = status["view"]["members"].as_array()?;
        let of_this = |member: &&Value| member["pod"] == self.members[number].name.as_str();
        members.iter().find(of_this)?["raftId"].as_u64()
    }

    pub(super) async fn kill(&mut self, number: usize) {
        let mut node = self.members[number].running.take().unwrap();
        node.process.kill().await.unwrap();
        node.assert_no_panic().unwrap();
    }

    pub(super) async fn stop(&mut self, number: usize) {
        let node = self.members[number].running.take().unwrap();
        node.stop().await.unwrap();
    }

    /// Sends SIGTERM, and does not wait for the exit.
    pub(super) fn terminate(&self, number: usize) {
        self.node(number).process.signal(Signal::TERM).unwrap();
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &Node)> {
        let members = self.members.iter().enumerate();
        members.filter_map(|(number, member)| Some((number, member.running.as_ref()?)))
    }

    pub(super) async fn status(&self, number: usize) -> anyhow::Result<Value> {
        let url = format!(
            "https://localhost:{}/admin/v1/status",
            self.members[number].admin.port()
        );
        let client = self.admin_client(number);
        Ok(client.get(url).send().await?.error_for_status()?.json().await?)
    }

    pub(super) async fn admin_command(&self, number: usize, command: Value) -> (u16, String) {
        let url = format!(
            "https://localhost:{}/admin/v1/command",
            self.members[number].admin.port()
        );
        let response = self.admin_client(number).post(url).json(&command).send().await.unwrap();
        let code = response.status().as_u16();
        let message = response.text().await.unwrap();
        (code, if code == 200 { String::new() } else { message })
    }

    /// Runs `vivace admin` against a node, and requires success.
    pub(super) async fn run_admin(&self, number: usize, args: &[&str]) {
        let secrets = self.scratch.path().join("secrets");
        let url = format!("https://localhost:{}", self.members[number].admin.port());
        let mut command = tokio::process::Command::new(&self.bin);
        command
            .env("VIVACE_ADMIN_URL", url)
            .env("VIVACE_ADMIN_CA", secrets.join("ca.pem"))
            .env("VIVACE_ADMIN_IDENTITY", secrets.join("admin.pem"));
        let output = command.arg("admin").args(args).output().await.unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    }

    pub(super) fn admin_client(&self, number: usize) -> reqwest::Client {
        // The certificates are for `localhost`, which the client resolves to this node's address.
        let at = SocketAddr::new(self.members[number].admin.ip(), 0);
        self.authority.client(at)
    }

    /// The number of the ring's leader, once it reports a quorum.
    pub(super) async fn leader(&self) -> Option<(usize, Value)> {
        for (number, _) in self.running() {
            if let Ok(status) = self.status(number).await
                && status["view"]["hasQuorum"] == true
            {
                return Some((number, status));
            }
        }
        None
    }

    /// Waits until the cluster has `nodes` reachable members, every shard has `copies` caught-up replicas, no shard is
    /// moving, and the number of shards has followed the nodes unless it is fixed.
    pub(super) async fn settled(&self, nodes: usize, copies: u64) {
        let what = format!("{nodes} nodes with {copies} copies of each shard, and nothing moving");
        let last = std::sync::Mutex::new(Value::Null);
        let settled = async || {
            let Some((_, status)) = self.leader().await else {
                return false;
            };
            let view = &status["view"];
            let members = view["members"].as_array().unwrap();
            let held: u64 = members.iter().map(|member| member["shards"].as_u64().unwrap()).sum();
            let shards = view["shards"]["total"].as_u64().unwrap();
            // A shard with fewer replicas than configured is never healthy, even if all of them are caught up.
            let is_healthy = copies < self.copies || view["shards"]["healthy"] == view["shards"]["total"];
            let is_fixed = self.members[0].settings["shards"]["follow_nodes"] == false;
            let has_all_shards = if is_fixed {
                shards >= SHARDS
            } else {
                shards == nodes.max(2) as u64
            };
            let is_settled = members.len() == nodes
                && members
                    .iter()
                    .all(|member| member["reachable"] == true && member["shardsBehind"] == 0)
                && view["shards"]["moving"] == 0
                && is_healthy
                && has_all_shards
                && held == shards * copies;
            *last.lock().unwrap() = view.clone();
            is_settled
        };
        let deadline = Instant::now() + Duration::from_secs(SETTLE_SECONDS);
        while !settled().await {
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {what}: {}",
                last.lock().unwrap()
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.running().map(|(_, node)| node.otlp_grpc_url()).collect()
    }

    /// The query URLs of the running nodes.
    pub(super) fn query_urls(&self) -> Vec<String> {
        self.running().map(|(_, node)| node.http_url()).collect()
    }

    /// Reads all spans of the load through one node.
    pub(super) async fn read_once(&self, load: &Load, when: &str) -> LedgerViolations {
        let (_, node) = self.running().next().unwrap();
        let last = std::sync::Mutex::new("no response".to_owned());
        let reading = async {
            loop {
                match read_everything(node, &load.ledger, TENANT).await {
                    Ok(verdict) => return verdict,
                    // Responses may be partial for a short time during an election.
                    Err(error) => *last.lock().unwrap() = format!("{error:#}"),
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        let verdict = tokio::time::timeout(Duration::from_secs(SETTLE_SECONDS), reading).await;
        verdict.unwrap_or_else(|_| {
            panic!(
                "{when}: no complete read within {SETTLE_SECONDS} s: {}",
                last.lock().unwrap()
            )
        })
    }

    /// Asserts that every running node returns all acknowledged spans.
    pub(super) async fn assert_everything(&self, load: &Load, when: &str) {
        for (number, node) in self.running() {
            let mut verdict = Ok(LedgerViolations::default());
            // Responses may be partial for a short time during an election.
            for _ in 0..3 {
                verdict = read_everything(node, &load.ledger, TENANT).await;
                if verdict.is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            let verdict = verdict.unwrap_or_else(|error| panic!("{when}, through node {number}: {error:#}"));
            assert!(verdict.is_clean(), "{when}, through node {number}: {verdict}");
            println!("{when}, through node {number}: {verdict}");
        }
    }
}

impl Member {
    fn settings_file(&self) -> PathBuf {
        self.folder.join("vivace.yaml")
    }

    /// Replaces the file atomically, as Kubernetes does, because the node may be reading it.
    fn write_settings(&self) {
        let temporary = self.folder.join("vivace.fresh");
        std::fs::write(&temporary, serde_json::to_vec_pretty(&self.settings).unwrap()).unwrap();
        std::fs::rename(temporary, self.settings_file()).unwrap();
    }
}

async fn launch(bin: &Path, member: &Member) -> Node {
    let mut command = match &member.namespace {
        None => std::process::Command::new(bin),
        Some(namespace) => {
            let mut command = std::process::Command::new("ip");
            command.args(["netns", "exec", namespace]).arg(bin);
            command
        }
    };
    member.write_settings();
    let data = member.folder.join("data");
    command
        .arg("serve")
        .arg("--data-dir")
        .arg(data)
        .arg("--config")
        .arg(member.settings_file());
    let process = Process::start(&member.name, command, &member.folder).await.unwrap();
    Node::from_process(process).await.unwrap()
}

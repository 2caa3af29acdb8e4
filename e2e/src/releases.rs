//! Fixtures of what each release has stored: the data directories of three killed nodes, their bucket and their backup.
//!
//! A fixture is one archive in `e2e/testdata/releases`. It also holds the spans that were sent, so its test depends neither
//! on the release's program nor on today's [`record`]. A fixture is never recorded again.

pub mod record;

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, TracesData};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::http_client;
use crate::process::{Node, Process, free_addr, preload_faketime};

/// The tenant with every kind of value. Some of its spans are only in the logs.
pub const SHOP: &str = "shop";
/// The tenant whose requests begin to fail.
pub const FAILING: &str = "failing";
/// The tenant of which thinning has kept only the failed traces.
pub const THINNED: &str = "thinned";
/// The tenant whose rules drop [`DROPPED_KEY`] and hash [`HASHED_KEY`].
pub const REDACTED: &str = "redacted";
pub const DROPPED_KEY: &str = "card.pin";
pub const HASHED_KEY: &str = "user.email";
pub const HASHED_VALUE: &str = "ada@example.com";
/// The tenant that keeps half of its traces at ingestion. Only the kept spans count as sent.
pub const SAMPLED: &str = "sampled";
/// The text of the query that [`THINNED`] has saved.
pub const SAVED_QUERY: &str = r#"{ name = "POST /orders" }"#;
/// The note of [`Manifest::archived_trace`].
pub const ARCHIVE_NOTE: &str = "Postmortem of the declined cards";

pub const BUCKET: &str = "bucket";
pub const BACKUP: &str = "backup";
const KEY_FILE: &str = "redaction.key";
const MANIFEST: &str = "manifest.json";
const SENT: &str = "sent";

/// What a release can store beyond spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    Thinning,
    Redaction,
    Policies,
    OpenIncidents,
    IncidentRecords,
    ClusteredBlocks,
    Backup,
    IngestSampling,
    SavedWork,
}

/// The facts of a fixture.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub features: Vec<Feature>,
    pub recorded_unix_seconds: u64,
    /// The ring has stored these addresses, so the nodes return on them.
    pub peers: [SocketAddr; 3],
    /// The section `limits.tenants` under which the spans were sent.
    pub tenants: Value,
    /// The id of the incident of [`FAILING`], if the release has records.
    pub incident: Option<String>,
    /// The id of a trace of [`THINNED`] that only the archive still holds.
    pub archived_trace: Option<String>,
}

/// A fixture's files in a folder.
#[derive(Debug)]
pub struct Release {
    pub folder: PathBuf,
    pub manifest: Manifest,
}

/// Where spans were when the nodes were killed.
#[derive(Debug, Clone, Copy)]
pub enum Place {
    Blocks,
    Logs,
}

/// A node that runs in a fixture's folder.
#[derive(Debug)]
pub struct Member {
    pub node: Node,
    admin: SocketAddr,
}

/// The folder of the archives.
pub fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/releases")
}

/// The name of a member, and of its data directory.
pub fn member_name(number: usize) -> String {
    format!("node-{number}")
}

impl Release {
    pub fn unpack(archive: &Path, folder: PathBuf) -> anyhow::Result<Self> {
        tar::Archive::new(zstd::Decoder::new(File::open(archive)?)?).unpack(&folder)?;
        let manifest = serde_json::from_slice(&std::fs::read(folder.join(MANIFEST))?)?;
        Ok(Self { folder, manifest })
    }

    fn pack(&self, archive: &Path) -> anyhow::Result<()> {
        std::fs::write(self.folder.join(MANIFEST), serde_json::to_vec_pretty(&self.manifest)?)?;
        let mut encoder = zstd::Encoder::new(File::create_new(archive)?, 19)?;
        // The window spans the three logs, which are nearly equal.
        encoder.long_distance_matching(true)?;
        encoder.window_log(27)?;
        let mut builder = tar::Builder::new(encoder);
        builder.append_path_with_name(self.folder.join(MANIFEST), MANIFEST)?;
        builder.append_path_with_name(self.folder.join(KEY_FILE), KEY_FILE)?;
        let folders = [SENT, BUCKET, BACKUP].map(str::to_owned).into_iter();
        for name in folders.chain((0..3).map(member_name)) {
            builder.append_dir_all(&name, self.folder.join(&name))?;
        }
        builder.into_inner()?.finish()?;
        Ok(())
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.manifest.features.contains(&feature)
    }

    pub fn tenants(&self) -> impl Iterator<Item = &str> {
        let tenants = self.manifest.tenants.as_object().into_iter().flatten();
        tenants.map(|(tenant, _)| tenant.as_str())
    }

    fn sent_file(&self, tenant: &str, place: Place) -> PathBuf {
        self.folder.join(SENT).join(format!("{tenant}.{place:?}.otlp"))
    }

    /// The acknowledged spans of a tenant, as they were sent.
    pub fn sent(&self, tenant: &str, place: Place) -> anyhow::Result<Vec<ResourceSpans>> {
        let bytes = std::fs::read(self.sent_file(tenant, place))?;
        Ok(TracesData::decode(&bytes[..])?.resource_spans)
    }

    /// The settings of a node, without the tenants' limits.
    pub fn settings(&self) -> Value {
        let mut settings = json!({
            "tenancy": {"multitenancy_enabled": true},
            "storage": {"filesystem": {"path": BUCKET}},
            "wal": {"segment_bytes": "8MiB", "quota_bytes": "256MiB"},
        });
        if self.has(Feature::Redaction) {
            settings["limits"]["redact_key_file"] = KEY_FILE.into();
        }
        settings
    }

    /// Makes the `settings` those of a member of the recorded cluster.
    pub fn as_member(&self, number: usize, mut settings: Value) -> Value {
        let peers = &self.manifest.peers;
        settings["listen"]["peer"] = json!(peers[number]);
        settings["cluster"] = json!({"name": member_name(number), "join": peers[..number], "plaintext": true});
        settings
    }

    /// A command of `program` in the fixture's folder, with the settings of the node `name`.
    pub fn command(&self, program: &Path, words: &[&str], name: &str) -> std::process::Command {
        let mut command = std::process::Command::new(program);
        command.current_dir(&self.folder).args(words);
        command.args(["--config", &format!("{name}.yaml")]);
        command
    }

    /// Starts a node on the data directory `name`, with a wall clock that is `behind`.
    pub async fn start(
        &self,
        program: &Path,
        name: &str,
        mut settings: Value,
        behind: Duration,
    ) -> anyhow::Result<Member> {
        let admin = free_addr()?;
        settings["node"]["data_dir"] = name.into();
        settings["listen"]["admin"] = json!(admin);
        for port in ["otlp_grpc", "otlp_http", "http"] {
            settings["listen"][port] = "127.0.0.1:0".into();
        }
        std::fs::write(self.folder.join(format!("{name}.yaml")), settings.to_string())?;
        let mut command = self.command(program, &["serve"], name);
        if !behind.is_zero() {
            preload_faketime(&mut command)?;
            command.env("FAKETIME", format!("-{}", behind.as_secs()));
        }
        let process = Process::start(name, command, &self.folder).await?;
        let node = Node::from_process(process).await.with_context(|| name.to_owned())?;
        Ok(Member { node, admin })
    }
}

impl Member {
    /// The answer of the admin API.
    pub async fn status(&self) -> anyhow::Result<Value> {
        let response = http_client()?.get(format!("http://{}/admin/v1/status", self.admin));
        Ok(response.send().await?.error_for_status()?.json().await?)
    }

    /// Runs a command of the admin API.
    pub async fn run(&self, command: Value) -> anyhow::Result<()> {
        let request = http_client()?.post(format!("http://{}/admin/v1/command", self.admin));
        request.json(&command).send().await?.error_for_status()?;
        Ok(())
    }
}

/// The status of the ring's leader, once every member has every shard and none is moving.
pub async fn settled_status(members: &[Member]) -> Option<Value> {
    for member in members {
        let status = member.status().await.ok()?;
        let (view, shards) = (&status["view"], &status["view"]["shards"]);
        let listed = view["members"].as_array().into_iter().flatten();
        let complete = listed.filter(|member| member["shards"] == shards["total"] && member["shardsBehind"] == 0);
        if view["hasQuorum"] == true && complete.count() == members.len() && shards["moving"] == 0 {
            return Some(status);
        }
    }
    None
}

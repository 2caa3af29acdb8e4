//! `vivace admin`: the command-line client of a node's admin API.
//!
//! Owns [`AdminArgs`]. The request is built without I/O ([`command_body`]). A command that only the ring's leader can
//! execute is refused with the leader's id, and must be sent to that node.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

/// A command may wait for an election, or for a snapshot to be written.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The `listen.admin` address of the example settings.
const DEFAULT_URL: &str = "http://127.0.0.1:3300";

#[derive(Debug, Clone, Args)]
pub struct AdminArgs {
    /// Address of the admin API
    #[arg(long, env = "VIVACE_ADMIN_URL", default_value = DEFAULT_URL, value_name = "URL")]
    pub url: String,
    /// PEM: the certificate authority of the nodes
    #[arg(long, env = "VIVACE_ADMIN_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// PEM: the client certificate and its key
    #[arg(long, env = "VIVACE_ADMIN_IDENTITY", value_name = "FILE")]
    pub identity: Option<PathBuf>,
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum Action {
    /// The node's full status, as JSON
    Status,
    /// Members of the ring
    Members,
    /// The settings with which a new node joins this cluster
    Join,
    /// Shards and their copies
    Shards,
    /// Drain a node before it is restarted or removed
    Drain {
        /// Id of the member, or its name
        node: String,
        #[arg(value_enum)]
        mode: Mode,
    },
    /// Cancel the drain of a node
    Undrain { node: String },
    /// Remove a drained node permanently
    Remove {
        node: String,
        /// The node's disk is permanently lost: restore its replicas from the other nodes
        #[arg(long)]
        lost: bool,
    },
    /// Transfer the ring's leadership to another voter
    Transfer { to: String },
    /// Take Raft snapshots, and purge the log that they cover
    Snapshot,
    /// Reset the cluster's time to its nodes' clocks, after those were corrected; run it against the ring's leader
    ResetClock,
    /// Raise the cluster's feature level; older releases cannot join afterwards
    Finalize { format: u32 },
    /// Give up the unflushed spans of a sealed generation: its nodes are lost, or most of their logs are damaged
    Abandon {
        shard: u32,
        generation: u64,
        /// Confirm that the intact spans of the damaged logs were recovered with `vivace salvage`
        #[arg(long)]
        salvaged: bool,
    },
    /// Print how to recover when the ring has lost its majority
    Recover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    Restart,
    Remove,
}

/// The command to post; `None` for subcommands that only read.
fn command_body(action: &Action, member: impl Fn(&str) -> anyhow::Result<u64>) -> anyhow::Result<Option<Value>> {
    Ok(Some(match action {
        Action::Status | Action::Members | Action::Shards | Action::Join => return Ok(None),
        Action::Drain { node, mode } => {
            let mode = match mode {
                Mode::Restart => "restart",
                Mode::Remove => "remove",
            };
            json!({"command": "drain", "member": member(node)?, "mode": mode})
        }
        Action::Undrain { node } => json!({"command": "undrain", "member": member(node)?}),
        Action::Remove { node, lost } => json!({"command": "remove", "member": member(node)?, "lost": lost}),
        Action::Transfer { to } => json!({"command": "transferLeadership", "to": member(to)?}),
        Action::Snapshot => json!({"command": "snapshot"}),
        Action::ResetClock => json!({"command": "resetClock"}),
        Action::Finalize { format } => json!({"command": "finalize", "format": format}),
        Action::Abandon {
            shard,
            generation,
            salvaged,
        } => {
            json!({"command": "abandon", "shard": shard, "generation": generation, "salvaged": salvaged})
        }
        Action::Recover => json!({"command": "recover", "member": 0, "cluster": ""}),
    }))
}

/// Resolves a member by its id, in decimal or hex, or by its name.
fn resolve_member(status: &Value, word: &str) -> anyhow::Result<u64> {
    let members = status["view"]["members"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let is_match = |member: &&Value| {
        member["pod"] == word
            || member["incarnation"] == word
            || member["raftId"].as_u64().is_some_and(|id| word.parse() == Ok(id))
    };
    let mut found = members.iter().filter(is_match);
    match (found.next(), found.next()) {
        (Some(member), None) => member["raftId"].as_u64().context("the node gives no id"),
        (Some(_), Some(_)) => bail!("several members are called {word}: use the id"),
        (None, _) => bail!("no member has the id or name {word}"),
    }
}

/// Runs the subcommand and prints the response.
pub async fn command(args: AdminArgs, out: &mut (dyn Write + Send)) -> anyhow::Result<()> {
    let client = client(&args)?;
    let base = args.url.trim_end_matches('/');
    if args.action == Action::Join {
        let response = client.get(format!("{base}/admin/v1/join")).send().await;
        let response = response.with_context(|| format!("{base} does not answer"))?;
        let (code, settings) = (response.status(), response.text().await?);
        anyhow::ensure!(code.is_success(), "{settings}");
        return Ok(write!(out, "{settings}")?);
    }
    let status = client.get(format!("{base}/admin/v1/status")).send().await;
    let status = status.with_context(|| format!("{base} does not answer"))?;
    let status: Value = status.error_for_status()?.json().await?;
    match command_body(&args.action, |word| resolve_member(&status, word))? {
        None => write!(out, "{}", text(&args.action, &status)?)?,
        Some(message) => {
            let response = client
                .post(format!("{base}/admin/v1/command"))
                .json(&message)
                .send()
                .await?;
            let code = response.status();
            if !code.is_success() {
                bail!("{}", response.text().await?);
            }
            writeln!(out, "done")?;
        }
    }
    Ok(())
}

fn client(args: &AdminArgs) -> anyhow::Result<reqwest::Client> {
    let read = |path: &PathBuf| std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
    let mut builder = reqwest::Client::builder().timeout(TIMEOUT);
    if let Some(path) = &args.ca {
        builder = builder.tls_certs_only([reqwest::Certificate::from_pem(&read(path)?)?]);
    }
    if let Some(path) = &args.identity {
        let identity = reqwest::Identity::from_pem(&read(path)?);
        let context = || format!("--identity {}: needs certificate and key", path.display());
        builder = builder.identity(identity.with_context(context)?);
    }
    Ok(builder.build()?)
}

/// A hint that names the ring's leader; `None` if the responding node is the leader.
fn leader_hint(status: &Value) -> Option<String> {
    let view = &status["view"];
    if view["leader"].is_u64() && view["leader"] == status["raftId"] {
        return None;
    }
    let mut members = view["members"].as_array().into_iter().flatten();
    let leader = members.find(|member| member["raftId"] == view["leader"]);
    Some(match leader {
        Some(leader) => format!("ask {}", leader["pod"].as_str().unwrap_or("another node")),
        None => "it has none at the moment".to_owned(),
    })
}

fn text(action: &Action, status: &Value) -> anyhow::Result<String> {
    let view = &status["view"];
    let not_leader = leader_hint(status);
    Ok(match action {
        Action::Members => {
            let mut text = format!(
                "{:<22}{:<24}{:<12}{:<9}{:<9}{:<11}{:>7}{:>8}\n",
                "ID", "NAME", "ZONE", "ROLE", "STATE", "REACHABLE", "LAG", "SHARDS"
            );
            for member in view["members"].as_array().map(Vec::as_slice).unwrap_or_default() {
                let word = |field: &str| member[field].as_str().unwrap_or("-").to_owned();
                let is_known = not_leader.is_none() || member["raftId"] == status["raftId"];
                let known = |field: &str| match is_known {
                    true => member[field].to_string(),
                    false => "-".to_owned(),
                };
                text += &format!(
                    "{:<22}{:<24}{:<12}{:<9}{:<9}{:<11}{:>7}{:>8}{}\n",
                    member["raftId"].to_string(),
                    word("pod"),
                    word("zone"),
                    word("role"),
                    word("state"),
                    known("reachable"),
                    known("lag"),
                    member["shards"].to_string(),
                    if view["leader"] == member["raftId"] {
                        "  leads the ring"
                    } else {
                        ""
                    }
                );
            }
            if let Some(hint) = not_leader {
                text += &format!("\nOnly the leader of the ring knows the members' reachability and lag: {hint}\n");
            }
            text
        }
        Action::Shards => {
            if let Some(hint) = not_leader {
                bail!("only the leader of the ring knows the shards' health: {hint}");
            }
            format!("{}\n", serde_json::to_string_pretty(&view["shards"])?)
        }
        _ => format!("{}\n", serde_json::to_string_pretty(status)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Value {
        json!({"view": {"leader": 7, "members": [
            {"raftId": 7, "incarnation": "0000000000000007", "pod": "a"},
            {"raftId": 8, "incarnation": "0000000000000008", "pod": "b"},
            {"raftId": 9, "incarnation": "0000000000000009", "pod": "b"},
        ]}})
    }

    #[test]
    fn a_member_is_resolved_by_id_incarnation_or_unique_name() {
        let status = status();
        let found = |word| resolve_member(&status, word).ok();
        assert_eq!(
            (found("7"), found("0000000000000008"), found("a")),
            (Some(7), Some(8), Some(7))
        );
        assert_eq!((found("b"), found("c")), (None, None));
    }

    #[test]
    fn only_the_ring_leader_reports_reachability_and_shards() {
        let mut status = status();
        status["view"]["members"][0]["reachable"] = json!(true);
        status["view"]["members"][1]["reachable"] = json!(false);
        status["raftId"] = json!(7);
        let members = text(&Action::Members, &status).unwrap();
        assert!(members.contains("false") && !members.contains("Only"), "{members}");
        assert!(text(&Action::Shards, &status).is_ok());

        status["raftId"] = json!(8);
        let members = text(&Action::Members, &status).unwrap();
        assert!(!members.contains("true"), "{members}");
        assert!(
            members.ends_with("the members' reachability and lag: ask a\n"),
            "{members}"
        );
        let refused = text(&Action::Shards, &status).unwrap_err().to_string();
        assert!(refused.ends_with(": ask a"), "{refused}");

        status["view"]["leader"] = Value::Null;
        let members = text(&Action::Members, &status).unwrap();
        assert!(members.ends_with("it has none at the moment\n"), "{members}");
    }

    #[test]
    fn the_default_url_matches_the_example_settings() {
        let address = DEFAULT_URL.trim_start_matches("http://");
        let example = include_str!("../../../settings/example.yaml");
        assert!(example.contains(&format!("# admin: {address} ")), "{address}");
    }

    #[test]
    fn the_node_parses_every_command() {
        let node = || "a".to_owned();
        let all = [
            Action::Drain {
                node: node(),
                mode: Mode::Restart,
            },
            Action::Drain {
                node: node(),
                mode: Mode::Remove,
            },
            Action::Undrain { node: node() },
            Action::Remove {
                node: node(),
                lost: true,
            },
            Action::Transfer { to: node() },
            Action::Snapshot,
            Action::ResetClock,
            Action::Finalize { format: 1 },
            Action::Abandon {
                shard: 1,
                generation: 2,
                salvaged: true,
            },
            Action::Recover,
        ];
        for action in all {
            let message = command_body(&action, |_| Ok(7)).unwrap().unwrap();
            serde_json::from_value::<crate::node::AdminCommand>(message).unwrap();
        }
    }
}

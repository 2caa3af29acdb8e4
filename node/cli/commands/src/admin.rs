//! `vivace admin`: the command-line client of a node's admin API.
//!
//! Owns [`AdminArgs`]. The request is built without I/O ([`command_body`]). Any node will do: it forwards to the
//! ring's leader what only that can execute or knows.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use admin_protocol::{COMMAND_PATH, Command, DrainMode, Member, NodeStatus, RaftId, STATUS_PATH, Volume};
use anyhow::{Context as _, bail};
use clap::{Args, Subcommand, ValueEnum};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use serde_json::Value;

use crate::connect::ConnectArgs;

/// A command may wait for an election, or for a snapshot to be written.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The `listen.admin` address of the example settings.
const DEFAULT_URL: &str = "http://127.0.0.1:3300";

#[derive(Debug, Clone, Args)]
pub struct AdminArgs {
    /// Address of the admin API; for status, members, shards and a single node's finalize, you can also use the query
    /// port
    #[arg(long, env = "VIVACE_ADMIN_URL", default_value = DEFAULT_URL, value_name = "URL")]
    pub url: String,
    /// PEM: the certificate authority of the nodes [default: the file in VIVACE_CA_FILE]
    #[arg(long = "ca-file", env = "VIVACE_ADMIN_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// PEM: the client certificate and its key
    #[arg(long, env = "VIVACE_ADMIN_IDENTITY", value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// File with a token of the role admin, for a query port that requires one
    #[arg(long, env = "VIVACE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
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
        /// Whether the node will be restarted or removed
        #[arg(value_enum)]
        mode: Mode,
    },
    /// Cancel the drain of a node
    Undrain {
        /// Id of the member, or its name
        node: String,
    },
    /// Remove a drained node permanently
    Remove {
        /// Id of the member, or its name
        node: String,
        /// The node's disk is permanently lost: restore its replicas from the other nodes
        #[arg(long)]
        lost: bool,
    },
    /// Transfer the ring's leadership to another voter
    Transfer {
        /// Id or name of the voter that becomes the leader
        to: String,
    },
    /// Take Raft snapshots, and purge the log that they cover
    Snapshot,
    /// Reset the cluster's time to its nodes' clocks, after you have corrected them
    ResetClock,
    /// Raise the cluster's feature level; older releases cannot join afterwards
    Finalize {
        /// The feature level to enable, such as 5
        format: u32,
    },
    /// Give up the unflushed spans of a sealed generation: its nodes are lost, or most of their logs are damaged
    Abandon {
        /// Number of the shard, from the notice on /status
        shard: u32,
        /// Number of the generation, from the same notice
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
fn command_body(action: &Action, member: impl Fn(&str) -> anyhow::Result<RaftId>) -> anyhow::Result<Option<Command>> {
    Ok(Some(match action {
        Action::Status | Action::Members | Action::Shards | Action::Join => return Ok(None),
        Action::Drain { node, mode } => Command::Drain {
            member: member(node)?,
            mode: match mode {
                Mode::Restart => DrainMode::Restart,
                Mode::Remove => DrainMode::Remove,
            },
        },
        Action::Undrain { node } => Command::Undrain { member: member(node)? },
        Action::Remove { node, lost } => Command::Remove {
            member: member(node)?,
            lost: *lost,
        },
        Action::Transfer { to } => Command::TransferLeadership { to: member(to)? },
        Action::Snapshot => Command::Snapshot,
        Action::ResetClock => Command::ResetClock,
        &Action::Finalize { format } => Command::Finalize { format },
        &Action::Abandon {
            shard,
            generation,
            salvaged,
        } => Command::Abandon {
            shard,
            generation,
            salvaged,
        },
        Action::Recover => Command::Recover {
            member: RaftId(0),
            cluster: String::new(),
        },
    }))
}

fn members(status: &NodeStatus) -> impl Iterator<Item = &Member> {
    status.view.iter().flat_map(|view| &view.members)
}

/// Resolves a member by its id, in decimal or hex, or by its name.
fn resolve_member(status: &NodeStatus, word: &str) -> anyhow::Result<RaftId> {
    let is_match =
        |member: &&Member| member.pod == word || member.incarnation == word || word.parse() == Ok(member.raft_id.0);
    let mut found = members(status).filter(is_match);
    match (found.next(), found.next()) {
        (Some(member), None) => Ok(member.raft_id),
        (Some(_), Some(_)) => bail!("several members are called {word}: use the id"),
        (None, _) => bail!("no member has the id or name {word}"),
    }
}

/// Runs the subcommand and prints the response.
#[boxed::future]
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
    let query = match args.action {
        Action::Members | Action::Shards => "?leader",
        _ => "",
    };
    let status = client.get(format!("{base}{STATUS_PATH}{query}")).send().await;
    let status = status.with_context(|| format!("{base} does not answer"))?;
    let document: Value = status.error_for_status()?.json().await?;
    if args.action == Action::Status {
        // Printed as it came, with the fields that only a later version knows.
        return Ok(writeln!(out, "{document:#}")?);
    }
    let status: NodeStatus = serde_json::from_value(document).context("the answer is not a node's status")?;
    match command_body(&args.action, |word| resolve_member(&status, word))? {
        None if args.action == Action::Shards => write!(out, "{}", shards_text(&status)?)?,
        None => write!(out, "{}", members_text(&status))?,
        Some(message) => {
            let response = client
                .post(format!("{base}{COMMAND_PATH}"))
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
    let credentials = ConnectArgs {
        token_file: args.token_file.clone(),
        ..ConnectArgs::default()
    };
    let headers: HeaderMap = credentials
        .authorization()?
        .map(|token| (AUTHORIZATION, token))
        .into_iter()
        .collect();
    let mut builder = reqwest::Client::builder().timeout(TIMEOUT).default_headers(headers);
    let of_all_commands = std::env::var_os("VIVACE_CA_FILE").filter(|path| !path.is_empty());
    if let Some(path) = &args.ca.clone().or(of_all_commands.map(PathBuf::from)) {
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
fn leader_hint(status: &NodeStatus) -> Option<String> {
    let leader = status.view.as_ref().and_then(|view| view.leader);
    if leader.is_some() && leader == status.raft_id {
        return None;
    }
    Some(match members(status).find(|member| Some(member.raft_id) == leader) {
        Some(leader) => format!("ask {}", leader.pod),
        None => "it has none at the moment".to_owned(),
    })
}

fn members_text(status: &NodeStatus) -> String {
    let row = |[id, name, zone, role, state, reachable, lag, shards, log, volume]: [&str; 10]| {
        format!("{id:<22}{name:<24}{zone:<12}{role:<9}{state:<9}{reachable:<11}{lag:>7}{shards:>8}{log:>11}{volume:>8}")
    };
    let header = [
        "ID",
        "NAME",
        "ZONE",
        "ROLE",
        "STATE",
        "REACHABLE",
        "LAG",
        "SHARDS",
        "LOG",
        "VOLUME",
    ];
    let mut text = row(header) + "\n";
    let (leader, not_leader) = (status.view.as_ref().and_then(|view| view.leader), leader_hint(status));
    for member in members(status) {
        let is_known = not_leader.is_none() || status.is(member.raft_id);
        let percent = |volume: Volume| {
            volume
                .used_bytes
                .saturating_mul(100)
                .div_ceil(volume.total_bytes.max(1))
        };
        let cells = [
            Some(member.raft_id.to_string()),
            Some(member.pod.clone()),
            member.zone.clone(),
            Some(format!("{:?}", member.role)),
            Some(format!("{:?}", member.state)),
            is_known.then(|| member.reachable.to_string()),
            is_known.then(|| member.lag.to_string()),
            Some(member.shards.to_string()),
            member.wal_bytes.map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20))),
            member.volume.map(|volume| format!("{}%", percent(volume))),
        ];
        text += &row(cells.each_ref().map(|cell| cell.as_deref().unwrap_or("-")));
        text += if leader == Some(member.raft_id) {
            "  leads the ring\n"
        } else {
            "\n"
        };
    }
    if let Some(hint) = not_leader {
        text += &format!("\nOnly the leader of the ring knows the members' reachability and lag: {hint}\n");
    }
    text
}

fn shards_text(status: &NodeStatus) -> anyhow::Result<String> {
    if let Some(hint) = leader_hint(status) {
        bail!("only the leader of the ring knows the shards' health: {hint}");
    }
    let shards = status.view.as_ref().map(|view| &view.shards);
    Ok(serde_json::to_string_pretty(&shards)? + "\n")
}

#[cfg(test)]
mod tests {
    use admin_protocol::RingView;

    use super::*;

    /// The status of a node that is no member; 7 leads and is reachable.
    fn status() -> NodeStatus {
        let member = |(id, pod): (u64, &str)| Member {
            raft_id: RaftId(id),
            incarnation: RaftId(id).incarnation(),
            pod: pod.to_owned(),
            reachable: id == 7,
            ..Member::default()
        };
        let view = RingView {
            leader: Some(RaftId(7)),
            members: [(7, "a"), (8, "b"), (9, "b")].map(member).into(),
            ..RingView::default()
        };
        NodeStatus {
            view: Some(view),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_member_is_resolved_by_id_incarnation_or_unique_name() {
        let status = status();
        let found = |word| resolve_member(&status, word).ok().map(|id| id.0);
        assert_eq!(
            (found("7"), found("0000000000000008"), found("a")),
            (Some(7), Some(8), Some(7))
        );
        assert_eq!((found("b"), found("c")), (None, None));
    }

    #[test]
    fn only_the_ring_leader_reports_reachability_and_shards() {
        let mut status = status();
        status.raft_id = Some(RaftId(7));
        let members = members_text(&status);
        assert!(members.contains("false") && !members.contains("Only"), "{members}");
        assert!(shards_text(&status).is_ok());

        status.raft_id = Some(RaftId(8));
        let members = members_text(&status);
        assert!(!members.contains("true"), "{members}");
        assert!(
            members.ends_with("the members' reachability and lag: ask a\n"),
            "{members}"
        );
        let refused = shards_text(&status).unwrap_err().to_string();
        assert!(refused.ends_with(": ask a"), "{refused}");

        status.view.as_mut().unwrap().leader = None;
        let members = members_text(&status);
        assert!(members.ends_with("it has none at the moment\n"), "{members}");
    }

    #[test]
    fn the_default_url_matches_the_example_settings() {
        let address = DEFAULT_URL.trim_start_matches("http://");
        let example = include_str!("../../../base/settings/example.yaml");
        assert!(example.contains(&format!("# admin: {address} ")), "{address}");
    }
}

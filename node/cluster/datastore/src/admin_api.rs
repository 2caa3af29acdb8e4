//! The admin API: cluster status and commands for administrators and the operator, on a separate port.
//!
//! Owns [`Admin`]. `GET /admin/v1/status` returns this node's view ([`status`]) and `POST /admin/v1/command` runs a
//! command ([`command`]); the types of both are in [`admin_protocol`]. `GET /admin/v1/join` returns the settings for a
//! new node. The query port serves the status too, and `finalize` and `hibernate` on a standalone node.
//!
//! Invariants: a command names its node by ring id, so a late command is harmless; commands are idempotent; one that
//! would lose data is refused with an alternative; every command is logged with its outcome.
//!
//! | HTTP status | meaning |
//! |---|---|
//! | 200 | the command was executed, now or earlier |
//! | 400 | the request is malformed |
//! | 409, with the reason | the command is refused |
//! | 421, with the leader | the command cannot be [`forward`]ed: the ring has no leader |
//! | 503, with the reason | the outcome is unknown; retry |

mod command;
mod forward;
mod join;
mod listener;
mod load_signals;
pub mod observer;
mod refusals;
mod status;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use admin_protocol::{Command, NodeStatus, Refusal};
use anyhow::Context as _;
use futures::future::BoxFuture;
use model::NodeId;
use parking_lot::Mutex;
use shard::store::circuit_breaker::CircuitBreakerReader;
use wal::Wal;

use super::membership::Membership;
use super::read::ReadPath;
use super::storage::Storage;
use crate::background::Background;
use crate::membership::ring::RingClient;
use crate::read::live_tails::LiveTails;
use crate::read::reader::Reader;
use crate::storage::backups::BackupStatus;
use crate::storage::prefix_owner::OwnedStore;
use crate::storage::repairs::RepairStatus;
use crate::storage::shards::Shards;
use crate::storage::stored_blocks::StoredBlocks;
use backend::admin::AdminService;
use backend::api_error::{ApiError, Kind};
use context::NodeContext;
use peer::PeerTransport;
use remote_write::RemoteWrite;

/// The components that the admin API reads and controls.
pub(super) struct Admin {
    pub(super) context: NodeContext,
    pub(super) ring: Arc<RingClient>,
    pub(super) shards: Arc<Shards>,
    pub(super) tails: Arc<LiveTails>,
    pub(super) reader: Arc<Reader>,
    pub(super) ownership: Arc<OwnedStore>,
    pub(super) backup: BackupStatus,
    pub(super) repairs: RepairStatus,
    pub(super) reads: Arc<CircuitBreakerReader>,
    pub(super) wal: Wal,
    stored: StoredBlocks,
    /// Whether this node is transferring its leaderships before a restart.
    pub(super) is_restarting: AtomicBool,
    pub(super) peers: Option<PeerTransport>,
    /// Earlier counter samples, from which rates are computed.
    pub(super) load_samples: Mutex<load_signals::LoadSamples>,
    /// The lasting refusal of spans, if there is one.
    refusal: Mutex<Option<Refusal>>,
    pub(super) remote_write: Arc<RemoteWrite>,
}

impl Admin {
    pub(super) fn new(
        context: &NodeContext,
        membership: &Membership,
        storage: &Storage,
        read: &ReadPath,
        remote_write: &Arc<RemoteWrite>,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            ring: Arc::clone(&membership.ring),
            shards: Arc::clone(&storage.shards),
            tails: Arc::clone(&read.tails),
            reader: Arc::clone(&read.reader),
            ownership: Arc::clone(&storage.stored.ownership),
            backup: storage.backup.clone(),
            repairs: storage.repairs.clone(),
            reads: Arc::clone(&storage.stored.reads),
            wal: storage.wal.clone(),
            stored: storage.stored.clone(),
            is_restarting: AtomicBool::new(false),
            peers: membership.transport(),
            load_samples: Mutex::default(),
            refusal: Mutex::default(),
            remote_write: Arc::clone(remote_write),
        })
    }

    /// Starts the detection of refusals, and the server on `listen.admin`. Returns its address; `None` if that is not set.
    pub(super) async fn start(self: &Arc<Self>, background: &Background) -> anyhow::Result<Option<SocketAddr>> {
        background.spawn(|stop| Arc::clone(self).watch_refusals(stop));
        let Some(address) = self.context.settings.listen.admin else {
            return Ok(None);
        };
        let listener = net::bind(address)
            .await
            .with_context(|| format!("listen.admin: cannot listen on {address}"))?;
        let bound = listener.local_addr()?;
        let tls = self.peers.as_ref().and_then(PeerTransport::tls);
        background.spawn(|stop| listener::serve(Arc::clone(self), listener, tls, stop));
        Ok(Some(bound))
    }

    fn me(&self) -> NodeId {
        self.ring.node()
    }

    /// A member's name for messages, with its id if the name alone does not identify it.
    fn name_of(&self, node: NodeId) -> String {
        let nodes = &self.ring.ring_view().state.nodes;
        let Some(name) = nodes.get(&node).map(|record| &record.pod) else {
            return format!("id {}", node.0);
        };
        match nodes.values().filter(|other| other.pod == *name).count() {
            1 => name.to_string(),
            _ => format!("{name} (id {})", node.0),
        }
    }
}

impl AdminService for Admin {
    fn status<'a>(&'a self, query: Option<&'a str>) -> BoxFuture<'a, NodeStatus> {
        Box::pin(async move {
            if query == Some("leader")
                && let Some(status) = self.status_of_leader().await
            {
                return status;
            }
            self.node_status(query == Some("brief")).await
        })
    }

    /// The query port may be open to every client, so it takes no command that moves or deletes data.
    fn command(&self, command: Command) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let has_no_admin_port = self.peers.is_none() && self.context.settings.listen.admin.is_none();
            if !has_no_admin_port || !matches!(command, Command::Finalize { .. } | Command::Hibernate) {
                let message = "this port takes only finalize and hibernate, on a standalone node without listen.admin: \
                               send the command to listen.admin";
                return Err(ApiError::new(Kind::Misdirected, message));
            }
            self.execute(command).await.map_err(|error| match error {
                CommandError::Refused(why) => ApiError::new(Kind::Rejected, why),
                CommandError::Unknown(why) => ApiError::new(Kind::Unavailable, why),
                CommandError::NotLeader(_) => ApiError::new(Kind::Unavailable, "the node is starting"),
            })
        })
    }
}

/// Why a command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
enum CommandError {
    /// The command is refused; the message gives an alternative.
    Refused(String),
    /// The command must be sent to another node.
    NotLeader(Option<NodeId>),
    /// The command may or may not have taken effect.
    Unknown(String),
}

impl CommandError {
    fn refused(why: impl Into<String>) -> Self {
        Self::Refused(why.into())
    }
}

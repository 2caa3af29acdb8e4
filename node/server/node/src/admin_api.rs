//! The admin API: cluster status and commands for administrators and the operator, on a separate port.
//!
//! Owns [`Admin`]. `GET /admin/v1/status` returns this node's view ([`status`]) and `POST /admin/v1/command` runs a
//! command ([`command`]); the operator has types for the JSON of both. `GET /admin/v1/join` returns the settings for a
//! new node.
//!
//! Invariants: a command names its node by ring id, so a late command is harmless; commands are idempotent; one that
//! would lose data is refused with an alternative; every command is logged with its outcome.
//!
//! | HTTP status | meaning |
//! |---|---|
//! | 200 | the command was executed, now or earlier |
//! | 400 | the request is malformed |
//! | 409, with the reason | the command is refused |
//! | 421, with the leader | send the command to the ring's leader |
//! | 503, with the reason | the outcome is unknown; retry |

mod command;
pub(crate) mod gauges;
mod join;
mod listener;
mod load_signals;
pub mod observer;
mod status;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::Context as _;
use model::NodeId;
use parking_lot::Mutex;
use shard::circuit_breaker::CircuitBreakerReader;
use wal::Wal;

pub use self::command::AdminCommand;
use super::Background;
use super::membership::Membership;
use super::read::ReadPath;
use super::storage::Storage;
use crate::context::NodeContext;
use crate::node::membership::ring::RingClient;
use crate::node::read::live_tails::LiveTails;
use crate::node::read::reader::Reader;
use crate::node::storage::shards::Shards;
use crate::peer::PeerTransport;
use crate::span_metrics::remote_write::RemoteWrite;

/// The components that the admin API reads and controls.
pub(super) struct Admin {
    pub(super) context: NodeContext,
    pub(super) ring: Arc<RingClient>,
    pub(super) shards: Arc<Shards>,
    pub(super) tails: Arc<LiveTails>,
    pub(super) reader: Arc<Reader>,
    pub(super) reads: Arc<CircuitBreakerReader>,
    pub(super) wal: Wal,
    /// Whether this node is transferring its leaderships before a restart.
    pub(super) is_restarting: AtomicBool,
    pub(super) peers: Option<PeerTransport>,
    /// Earlier counter samples, from which rates are computed.
    pub(super) load_samples: Mutex<load_signals::LoadSamples>,
    pub(super) remote_write: Arc<RemoteWrite>,
}

/// Starts the admin server on `listen.admin` and returns its address; `None` if that is not set.
pub(super) async fn open(
    context: &NodeContext,
    membership: &Membership,
    storage: &Storage,
    read: &ReadPath,
    remote_write: &Arc<RemoteWrite>,
    background: &Background,
) -> anyhow::Result<Option<SocketAddr>> {
    let Some(address) = context.settings.listen.admin else {
        return Ok(None);
    };
    let listener = crate::net::bind(address)
        .await
        .with_context(|| format!("listen.admin: cannot listen on {address}"))?;
    let bound = listener.local_addr()?;
    let peers = membership.transport();
    let tls = peers.as_ref().and_then(PeerTransport::tls);
    let admin = Arc::new(Admin {
        context: context.clone(),
        ring: Arc::clone(&membership.ring),
        shards: Arc::clone(&storage.shards),
        tails: Arc::clone(&read.tails),
        reader: Arc::clone(&read.reader),
        reads: Arc::clone(&storage.stored.reads),
        wal: storage.wal.clone(),
        is_restarting: AtomicBool::new(false),
        peers,
        load_samples: Mutex::default(),
        remote_write: Arc::clone(remote_write),
    });
    background.spawn(|stop| listener::serve(admin, listener, tls, stop));
    Ok(Some(bound))
}

impl Admin {
    fn me(&self) -> NodeId {
        self.ring.node()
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

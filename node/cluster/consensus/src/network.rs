//! The transport interface between members of a group: opaque bytes in both directions.
//!
//! `peer` implements [`PeerNetwork`] over TCP, tests in memory and a single node not at all
//! ([`NoPeers`]). It carries [`PeerMessage`]s and knows nothing of Raft. [`client`] adapts it to openraft.
//!
//! Requirements on an implementation:
//! - Deliver to the addressed member, or fail. Never respond on its behalf: a fabricated vote loses data.
//! - [`PeerNetwork::stream`] pipelines requests in order, returns the responses in the same order, and ends them when the
//!   requests end.
//! - Keep [`TrafficClass::Control`] off the connection that carries entries, so that a large append cannot delay a heartbeat.
//!
//! Out of scope: authentication and address lookup (`peer`, with the ring's addresses).

mod client;

use std::fmt::Debug;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::NodeId;

pub(crate) use self::client::{Peers, StreamLimits};
pub use crate::codec::wire::PeerMessage;
use crate::error::Source;
use crate::payload::GroupId;

/// One member of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub node: NodeId,
    pub group: GroupId,
}

/// The class of a message, by which the transport separates traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TrafficClass {
    /// Votes, heartbeats, transfers of leadership: small and urgent.
    Control,
    /// Entries.
    Entries,
    /// Snapshots: large, and not urgent.
    Snapshot,
}

/// The reason why a message got no response.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The node cannot be reached; wait before trying again.
    #[error("peer cannot be reached")]
    Unreachable(#[source] Source),
    /// The connection broke during the call; an immediate retry may succeed.
    #[error("connection to peer broke")]
    Broken(#[source] Source),
    /// The node is reachable but refused the message: it has no such group, or could not decode it.
    #[error("peer refused the message")]
    Refused(#[source] Source),
}

/// Carries messages between nodes. See the header of this file for the requirements.
pub trait PeerNetwork: Debug + Send + Sync + 'static {
    /// Sends one message and waits at most `within` for its response.
    fn call(
        &self,
        to: Peer,
        class: TrafficClass,
        request: PeerMessage,
        within: Duration,
    ) -> BoxFuture<'static, Result<PeerMessage, PeerError>>;

    /// Announces that many [`TrafficClass::Control`] calls are about to be made, which may wait `within` for each other
    /// in order to share one message for each peer.
    fn gather_calls(&self, within: Duration) {
        let _ = within;
    }

    /// Opens a stream of appends. An error ends the responses. Dropping the responses cancels the stream.
    fn stream(
        &self,
        to: Peer,
        requests: BoxStream<'static, PeerMessage>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<PeerMessage, PeerError>>, PeerError>>;
}

/// The network of a standalone node.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

const NO_PEERS: &str = "this node has no peers";

impl PeerNetwork for NoPeers {
    fn call(
        &self,
        _: Peer,
        _: TrafficClass,
        _: PeerMessage,
        _: Duration,
    ) -> BoxFuture<'static, Result<PeerMessage, PeerError>> {
        Box::pin(async { Err(PeerError::Unreachable(NO_PEERS.into())) })
    }

    fn stream(
        &self,
        _: Peer,
        _: BoxStream<'static, PeerMessage>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<PeerMessage, PeerError>>, PeerError>> {
        Box::pin(async { Err(PeerError::Unreachable(NO_PEERS.into())) })
    }
}

#[cfg(test)]
mod tests;

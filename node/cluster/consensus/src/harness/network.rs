//! An in-memory network between the nodes of one process, with links that can be cut and delayed.
//!
//! Messages are encoded as on a real network. Nothing here is random: a link keeps its last configured state.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use model::NodeId;
use parking_lot::Mutex;

use crate::groups::{Groups, WeakGroups};
use crate::network::{Peer, PeerError, PeerMessage, PeerNetwork, TrafficClass};

/// Maximum messages of one stream in flight on a link.
const IN_FLIGHT_MAX: usize = 64;

/// The state of one direction between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    /// Delivers at once.
    Up,
    /// Delivers after this delay.
    Slow(Duration),
    /// Delivers nothing.
    Cut,
}

/// The network between the nodes of a test. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct MemoryNetwork {
    topology: Arc<Mutex<Topology>>,
}

#[derive(Default)]
struct Topology {
    nodes: HashMap<NodeId, WeakGroups>,
    links: HashMap<(NodeId, NodeId), Link>,
    /// The number of attempted messages and streams.
    attempts: u64,
    /// The number of requests in streams.
    appends: u64,
}

impl MemoryNetwork {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// The network as `node` sees it.
    pub(crate) fn of(&self, node: NodeId) -> Arc<dyn PeerNetwork> {
        Arc::new(NodeNetwork {
            from: node,
            network: self.clone(),
        })
    }

    /// Makes the groups of `node` reachable, replacing those from before a restart.
    pub(crate) fn attach(&self, node: NodeId, groups: &Groups) {
        self.topology.lock().nodes.insert(node, groups.downgrade());
    }

    /// Makes the node unreachable, as if its process had died.
    pub(crate) fn detach(&self, node: NodeId) {
        self.topology.lock().nodes.remove(&node);
    }

    /// Sets one direction of a link.
    pub(crate) fn set_link(&self, from: NodeId, to: NodeId, link: Link) {
        self.topology.lock().links.insert((from, to), link);
    }

    /// Sets both directions between `node` and every other node.
    pub(crate) fn set_all_links(&self, node: NodeId, link: Link) {
        let mut topology = self.topology.lock();
        let others: Vec<NodeId> = topology.nodes.keys().copied().filter(|other| *other != node).collect();
        for other in others {
            topology.links.insert((node, other), link);
            topology.links.insert((other, node), link);
        }
    }

    /// The number of messages and streams attempted so far, successful or not.
    pub(crate) fn attempts(&self) -> u64 {
        self.topology.lock().attempts
    }

    /// The number of requests sent in streams so far.
    pub(crate) fn appends(&self) -> u64 {
        self.topology.lock().appends
    }

    fn link(&self, from: NodeId, to: NodeId) -> Link {
        self.topology.lock().links.get(&(from, to)).copied().unwrap_or(Link::Up)
    }

    /// Simulates the delivery of one message over one direction of a link.
    async fn pass(&self, from: NodeId, to: NodeId) -> Result<(), PeerError> {
        match self.link(from, to) {
            Link::Up => Ok(()),
            Link::Slow(by) => {
                tokio::time::sleep(by).await;
                Ok(())
            }
            Link::Cut => Err(PeerError::Unreachable("link is cut".into())),
        }
    }

    fn groups(&self, node: NodeId) -> Result<Groups, PeerError> {
        let groups = self.topology.lock().nodes.get(&node).and_then(WeakGroups::upgrade);
        groups.ok_or_else(|| PeerError::Unreachable("node is down".into()))
    }
}

impl fmt::Debug for MemoryNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryNetwork")
            .field("links", &self.topology.lock().links)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct NodeNetwork {
    from: NodeId,
    network: MemoryNetwork,
}

impl PeerNetwork for NodeNetwork {
    fn call(
        &self,
        to: Peer,
        _: TrafficClass,
        request: PeerMessage,
        _: Duration,
    ) -> BoxFuture<'static, Result<PeerMessage, PeerError>> {
        let (from, network) = (self.from, self.network.clone());
        async move {
            network.topology.lock().attempts += 1;
            network.pass(from, to.node).await?;
            let response = network.groups(to.node)?.handle_rpc(to.group, request).await?;
            network.pass(to.node, from).await?;
            Ok(response)
        }
        .boxed()
    }

    fn stream(
        &self,
        to: Peer,
        requests: BoxStream<'static, PeerMessage>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<PeerMessage, PeerError>>, PeerError>> {
        let (from, network) = (self.from, self.network.clone());
        async move {
            network.topology.lock().attempts += 1;
            network.pass(from, to.node).await?;
            let groups = network.groups(to.node)?;
            let outbound = network.clone();
            // Many messages are in flight on a slow link, and still arrive in order.
            let requests = requests
                .map(move |request| {
                    let outbound = outbound.clone();
                    outbound.topology.lock().appends += 1;
                    async move { outbound.pass(from, to.node).await.ok().map(|()| request) }
                })
                .buffered(IN_FLIGHT_MAX)
                .take_while(|request| future::ready(request.is_some()))
                .filter_map(future::ready);
            let responses = groups.handle_append_stream(to.group, requests.boxed())?;
            let responses = responses
                .map(move |response| {
                    let inbound = network.clone();
                    async move {
                        inbound.pass(to.node, from).await?;
                        response
                    }
                })
                .buffered(IN_FLIGHT_MAX);
            Ok(responses.boxed())
        }
        .boxed()
    }
}

//! The reports of all nodes on the spans that they receive, their settings for sampling, and the SDKs that poll them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::feature_level::SAMPLING;
use bytes::Bytes;
use consensus::ring::NodeState;
use context::NodeContext;
use model::TenantId;
use peer::PeerTransport;
use peer::call::{GetReceived, GetSampling};
use sampling::records::Senders;
use sampling::target::NodeSampling;
use serde::{Deserialize, Serialize};
use usage::Received;

use crate::membership::ring::RingClient;

const PEER_TIMEOUT: Duration = Duration::from_millis(500);
/// After this time a node has counted a whole minute of traffic, and has been polled by every SDK that uses it.
pub(crate) const WARM_AFTER: Duration = Duration::from_secs(70);

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    received: BTreeMap<TenantId, Received>,
    is_warm: bool,
    pub(crate) wanted: NodeSampling,
    pub(crate) polling: Vec<(Senders, String)>,
}

/// The reports of the nodes that have answered, of which this node's is the first.
#[derive(Debug)]
pub(crate) struct ClusterReport {
    pub(crate) nodes: Vec<NodeReport>,
    /// The number of members that are not lost.
    members: usize,
}

pub(crate) struct Reports {
    context: NodeContext,
    ring: Arc<RingClient>,
    peers: Option<PeerTransport>,
    /// On the monotonic clock.
    started: Duration,
}

impl Reports {
    pub(crate) fn new(context: &NodeContext, ring: &Arc<RingClient>, peers: Option<PeerTransport>) -> Self {
        Self {
            context: context.clone(),
            ring: Arc::clone(ring),
            peers,
            started: context.clock.monotonic(),
        }
    }

    /// The spans that this node has received from `tenants`, or from all if there are none.
    pub(crate) fn received_here(&self, tenants: &[TenantId]) -> Vec<(TenantId, Received)> {
        let unix_ms = self.context.clock.unix_nanos() / 1_000_000;
        self.context.metrics.ingest_stats.received(tenants, unix_ms)
    }

    fn own(&self, tenants: &[TenantId]) -> NodeReport {
        let mut report = NodeReport {
            received: self.received_here(tenants).into_iter().collect(),
            ..NodeReport::default()
        };
        // The controllers ask for all tenants.
        if tenants.is_empty() {
            report.is_warm = self.context.clock.monotonic() >= self.started + WARM_AFTER;
            report.wanted = NodeSampling::of(&self.context.limits.load());
            report.polling = self.context.sampler.polling_services();
        }
        report
    }

    pub(crate) fn encode_own(&self, tenants: &[TenantId]) -> Bytes {
        let json = serde_json::to_vec(&self.own(tenants));
        json.expect("a report has only strings as keys").into()
    }

    /// Asks all nodes about `tenants`, or about all tenants if there are none.
    pub(crate) async fn of_cluster(&self, tenants: &[TenantId]) -> ClusterReport {
        let view = self.ring.ring_view();
        let members = view.state.nodes.values();
        let others = members.filter(|node| node.id != self.ring.node() && node.state != NodeState::Lost);
        let others = Vec::from_iter(others.map(|node| node.id));
        let mut nodes = vec![self.own(tenants)];
        let Some(peers) = &self.peers else {
            return ClusterReport { nodes, members: 1 };
        };
        let tenants = tenants.to_vec();
        if view.state.feature_level >= SAMPLING {
            let answers = peers.ask_all(&others, GetSampling { tenants }, PEER_TIMEOUT).await;
            nodes.extend(answers.iter().filter_map(|(_, json)| serde_json::from_slice(json).ok()));
        } else {
            let answers = peers.ask_all(&others, GetReceived { tenants }, PEER_TIMEOUT).await;
            nodes.extend(answers.into_iter().map(|(_, received)| NodeReport {
                received: received.into_iter().collect(),
                ..NodeReport::default()
            }));
        }
        let members = others.len() + 1;
        ClusterReport { nodes, members }
    }
}

impl ClusterReport {
    /// The spans that the nodes have received together.
    pub(crate) fn received(&self) -> BTreeMap<TenantId, Received> {
        let mut sums = BTreeMap::<TenantId, Received>::new();
        for (tenant, more) in self.nodes.iter().flat_map(|node| &node.received) {
            sums.entry(tenant.clone()).or_default().add(more);
        }
        sums
    }

    /// Why [`ClusterReport::received`] is too low, if it is.
    pub(crate) fn gap(&self) -> Option<String> {
        let silent = self.members - self.nodes.len();
        let nodes = self.members;
        (silent > 0).then(|| format!("received spans lack those of {silent} of {nodes} nodes, which did not answer"))
    }

    /// Whether every node has reported a whole minute.
    pub(crate) fn is_complete(&self) -> bool {
        self.nodes.len() == self.members && self.nodes.iter().all(|node| node.is_warm)
    }
}

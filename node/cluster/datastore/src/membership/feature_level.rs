//! The cluster's feature level. Raising it above [`OLDEST_PEER`] rules out a rollback, so only the admin API may cause that.
//!
//! A cluster that was never finalized may be below that level, and its leader raises it. Until then a member may run a program
//! that would apply the leader's commands in another way, so no job runs, nothing is deleted, and shards only move.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::feature_level::{NEWEST, OLDEST_PEER};
use consensus::ring::{Body, NodeRecord, NodeState, RingState};
use telemetry::notice::Notices;

use super::ring::RingClient;

const NOTICE: &str = "upgrade";
const POLL: Duration = Duration::from_millis(500);

/// Whether every member is known to run a program that this one works with.
pub(crate) fn has_oldest_level(state: &RingState) -> bool {
    state.feature_level >= OLDEST_PEER
}

impl RingClient {
    /// The ring commands that raise the feature level, in order.
    pub(crate) fn commands_to_raise_level(&self, level: u32) -> Vec<Body> {
        let view = self.ring_view();
        // A node without peers does not update its record when it is upgraded.
        let outdated = view
            .state
            .nodes
            .get(&self.node())
            .filter(|own| own.feature_level < level)
            .cloned();
        let update = outdated.map(|own| {
            Body::PutNode(NodeRecord {
                feature_level: NEWEST,
                ..own
            })
        });
        update.into_iter().chain([Body::RaiseFeatureLevel(level)]).collect()
    }
}

/// Raises the ring to [`OLDEST_PEER`] while this node leads it, and names the members that prevent that. Ends at that level.
pub(crate) async fn raise_to_oldest(ring: Arc<RingClient>, notices: Arc<Notices>) {
    while !has_oldest_level(&ring.ring_view().state) {
        let notice = blocked_notice(&ring);
        if notice.is_none() && ring.group().is_leader() {
            // A lost member keeps its record until it is replaced, and never runs again.
            let view = ring.ring_view();
            let lost = view.state.nodes.values().filter(|node| node.state == NodeState::Lost);
            let raised = lost.map(|node| {
                Body::PutNode(NodeRecord {
                    feature_level: node.feature_level.max(OLDEST_PEER),
                    ..node.clone()
                })
            });
            for command in Vec::from_iter(raised.chain(ring.commands_to_raise_level(OLDEST_PEER))) {
                if let Err(error) = ring.propose(command).await {
                    tracing::warn!(%error, "cannot raise the feature level; retrying");
                }
            }
        }
        if notice != notices.of(NOTICE, 0) {
            notice.iter().for_each(|notice| tracing::warn!("{notice}"));
            notices.set(NOTICE, notice);
        }
        tokio::time::sleep(POLL).await;
    }
    notices.set(NOTICE, None);
}

fn blocked_notice(ring: &RingClient) -> Option<String> {
    let view = ring.ring_view();
    let others = view
        .state
        .nodes
        .values()
        .filter(|node| node.id != ring.node() && node.state != NodeState::Lost);
    let mut blocking = others.filter(|node| node.feature_level < OLDEST_PEER).peekable();
    blocking.peek()?;
    Some(format!(
        "nothing is merged or deleted until these members have run this version: {}. Start them on it, or remove one that is \
         gone with `vivace admin remove NODE --lost`",
        Vec::from_iter(blocking.map(|node| &*node.pod)).join(", ")
    ))
}

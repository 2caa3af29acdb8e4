//! Reports sealed generations that cannot be flushed because most of their copies are damaged.
//!
//! Flushing the rest of a sealed generation needs a majority of its replicas. If the logs of more than half of them are
//! damaged there will never be one, and the node cannot tell whether the intact entries are complete. An administrator
//! must salvage them and then abandon the generation. This module reports the situation at `/status` of each node with
//! a damaged replica.

use std::collections::BTreeSet;

use catalog::GroupKey;
use model::NodeId;

use super::LiveTails;
use super::quorum_loss::QuorumOf;

/// Recovery advice, appended to messages that name the generation.
pub(crate) const SALVAGE_ADVICE: &str = "if the logs of more than half of its nodes are damaged: on each of them in \
    turn, stop the node, run `vivace salvage` on its data directory to send the intact spans to a running node, and \
    start it again; then run `vivace admin abandon --salvaged`";

impl LiveTails {
    /// Raises a notice for each locally damaged generation that has no leader. `reported`: the generations already
    /// reported.
    pub(super) async fn report_stuck_generations(&self, reported: &mut BTreeSet<GroupKey>) {
        let mut stuck = BTreeSet::new();
        for key in self.shards.closed_by_damage() {
            let view = self.ring.ring_view();
            let Some(sealed) = view
                .state
                .map
                .sealed
                .get(&key)
                .filter(|sealed| sealed.members.len() > 1)
            else {
                continue;
            };
            if self.is_confirmed(QuorumOf::Shard(key)).await || !self.losses.is_prolonged(QuorumOf::Shard(key)) {
                continue;
            }
            self.notices
                .set_of("shards", key.notice_part(), Some(notice(key, &sealed.members)));
            stuck.insert(key);
        }
        for resolved in reported.difference(&stuck) {
            self.notices.set_of("shards", resolved.notice_part(), None);
        }
        *reported = stuck;
    }
}

fn notice(key: GroupKey, members: &BTreeSet<NodeId>) -> String {
    let members: Vec<String> = members.iter().map(ToString::to_string).collect();
    format!(
        "generation {} of shard {} has spans that are in no block yet and waits for more than half of the nodes {}: start \
         the nodes that are down; {SALVAGE_ADVICE}",
        key.generation,
        key.shard,
        members.join(", ")
    )
}

//! Decides which generations a stopping node has to wait for, from the majorities that remain. Pure.

use std::collections::BTreeSet;

use model::NodeId;

/// The nodes of the cluster, as one round of questions has found them.
#[derive(Debug, Clone)]
pub(super) struct Majorities {
    pub(super) ring_voters: BTreeSet<NodeId>,
    /// The nodes that run, or that may still answer. Stopping nodes are among them.
    pub(super) present: BTreeSet<NodeId>,
    /// The nodes that have answered and are not stopping.
    pub(super) staying: BTreeSet<NodeId>,
}

impl Majorities {
    /// Whether the staying nodes alone can flush a generation with these members.
    pub(super) fn survives(&self, members: &BTreeSet<NodeId>) -> bool {
        is_majority(&self.staying, members) && is_majority(&self.staying, &self.ring_voters)
    }

    /// Whether a generation with these members can be flushed now.
    pub(super) fn can_flush(&self, members: &BTreeSet<NodeId>) -> bool {
        is_majority(&self.present, members) && is_majority(&self.present, &self.ring_voters)
    }

    /// Whether the last flush of a generation with these members may need `node`: the node votes in the generation or in the
    /// ring, and the staying nodes are no majority there.
    pub(super) fn needs(&self, node: NodeId, members: &BTreeSet<NodeId>) -> bool {
        let is_needed_in = |voters: &BTreeSet<NodeId>| voters.contains(&node) && !is_majority(&self.staying, voters);
        is_needed_in(members) || is_needed_in(&self.ring_voters)
    }
}

fn is_majority(nodes: &BTreeSet<NodeId>, voters: &BTreeSet<NodeId>) -> bool {
    voters.intersection(nodes).count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: u32 = 5;

    /// The nodes whose bits are set.
    fn nodes(bits: u32) -> BTreeSet<NodeId> {
        let numbers = (0..NODES).filter(|number| bits & (1 << number) != 0);
        numbers.map(|number| NodeId(number.into())).collect()
    }

    #[test]
    fn one_of_three_nodes_leaves_at_once_and_the_second_waits() {
        let all = nodes(0b111);
        let after = |staying| Majorities {
            ring_voters: all.clone(),
            present: all.clone(),
            staying: nodes(staying),
        };
        assert!(!after(0b110).needs(NodeId(0), &all));
        assert!(after(0b110).needs(NodeId(0), &nodes(0b001)), "it has the only copy");
        assert!(after(0b100).needs(NodeId(1), &all));
        assert!(after(0b100).needs(NodeId(1), &nodes(0b100)), "the flush needs the ring");
    }

    /// Tries every placement of a generation and of the ring's voters, and every set of stopping nodes.
    #[test]
    fn the_nodes_that_leave_without_waiting_never_take_a_majority_with_them() {
        let sets = || 1..1 << NODES;
        for (voters, members) in sets().flat_map(|voters| sets().map(move |members| (voters, members))) {
            let members = nodes(members);
            for staying in 0..1 << NODES {
                let mut majorities = Majorities {
                    ring_voters: nodes(voters),
                    present: nodes(u32::MAX),
                    staying: nodes(staying),
                };
                let mut remaining = majorities.present.clone();
                remaining.retain(|node| majorities.staying.contains(node) || majorities.needs(*node, &members));
                let is_anyone_waiting = remaining != majorities.staying;
                majorities.present = remaining;
                assert!(majorities.can_flush(&members), "{majorities:?} {members:?}");
                assert_eq!(majorities.survives(&members), !is_anyone_waiting);
            }
        }
    }
}

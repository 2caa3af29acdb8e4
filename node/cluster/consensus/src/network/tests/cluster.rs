//! The members of one group on an in-memory network, and the proposals that they have acknowledged.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Generation, NodeId, ShardId};
use tokio::sync::watch;
use wal::SimVfs;
use wal::sim_vfs::Crash;

use crate::harness::{Journal, JournalMachine, MemoryNetwork, Node, fast_timing, propose, until};
use crate::{ConsensusError, Group, GroupId, GroupsOptions, Timing};

pub(super) struct Member {
    pub(super) node: Node,
    pub(super) ring: Group<JournalMachine>,
    pub(super) journal: Journal,
}

pub(super) struct Cluster {
    pub(super) network: MemoryNetwork,
    pub(super) timing: Timing,
    /// While true, no shard applies entries.
    pub(super) apply_paused: watch::Sender<bool>,
    pub(super) members: Vec<Member>,
    /// The proposals that were acknowledged.
    pub(super) acknowledged: Vec<String>,
}

impl Cluster {
    /// Members 1 to `count`, all of them voters, with a leader.
    pub(super) async fn of(count: u64) -> Self {
        Self::with_timing(fast_timing(), count).await
    }

    pub(super) async fn with_timing(timing: Timing, count: u64) -> Self {
        let mut cluster = Self {
            network: MemoryNetwork::new(),
            timing,
            apply_paused: watch::Sender::new(false),
            members: Vec::new(),
            acknowledged: Vec::new(),
        };
        for id in 1..=count {
            cluster.start(id, SimVfs::new(id)).await;
        }
        let voters: BTreeSet<NodeId> = (1..=count).map(NodeId).collect();
        cluster.members[0].ring.found(&voters).await.unwrap();
        cluster.leader().await;
        cluster
    }

    pub(super) async fn start(&mut self, id: u64, disk: SimVfs) {
        let options = GroupsOptions {
            timing: self.timing,
            apply_paused: Some(self.apply_paused.subscribe()),
            ..Node::options(NodeId(id))
        };
        let node = Node::start_simulated(options, disk, &self.network);
        let (ring, journal) = node.open().await;
        self.members.push(Member { node, ring, journal });
    }

    pub(super) fn member(&self, id: NodeId) -> &Member {
        self.members.iter().find(|member| member.node.id == id).unwrap()
    }

    /// Simulates a power failure of a member; the returned disk holds only synced data.
    pub(super) async fn lose_power(&mut self, id: NodeId) -> SimVfs {
        let position = self.members.iter().position(|member| member.node.id == id).unwrap();
        let member = self.members.remove(position);
        self.network.detach(id);
        let disk = member.node.disk_after(Crash::DropUnsynced);
        member.node.stop().await;
        disk
    }

    /// The leader that a majority follows.
    pub(super) async fn leader(&self) -> NodeId {
        let mut found = None;
        let leads = |id: &NodeId| {
            let followers = self
                .members
                .iter()
                .filter(|member| member.ring.leader() == Some(*id))
                .count();
            followers * 2 > self.members.len() && self.member(*id).ring.is_leader()
        };
        until("a leader", || {
            found = self.members.iter().map(|member| member.node.id).find(leads);
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    /// Proposes to the current leader, retrying until the proposal is acknowledged.
    pub(super) async fn write(&mut self, text: &str) {
        loop {
            let leader = self.leader().await;
            let proposal = propose(&self.member(leader).ring, text);
            match tokio::time::timeout(Duration::from_secs(3), proposal).await {
                Ok(Ok(_)) => break,
                // Nothing was accepted, so a retry is safe.
                Ok(Err(ConsensusError::NotLeader { .. } | ConsensusError::NoQuorum { .. })) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Ok(Err(error)) => panic!("a retry could duplicate the entry: {error:?}"),
                Err(_) => panic!("no response from a leader with a majority"),
            }
        }
        self.acknowledged.push(text.to_owned());
    }

    pub(super) async fn write_many(&mut self, name: &str, count: usize) {
        for n in 0..count {
            self.write(&format!("{name}{n}")).await;
        }
    }

    /// Checks that every member applies every acknowledged entry exactly once, in the same order.
    pub(super) async fn converge(&self) {
        for member in &self.members {
            until(&format!("member {} to catch up", member.node.id), || {
                member.journal.texts().len() >= self.acknowledged.len()
            })
            .await;
        }
        let expected = self.members[0].journal.texts();
        let mut distinct = BTreeSet::new();
        assert!(
            expected.iter().all(|text| distinct.insert(text.clone())),
            "an entry was applied twice"
        );
        assert!(
            self.acknowledged.iter().all(|text| distinct.contains(text)),
            "an acknowledged entry is lost"
        );
        for member in &self.members {
            assert_eq!(member.journal.texts(), expected, "member {}", member.node.id);
        }
    }

    pub(super) async fn stop(self) {
        for member in self.members {
            member.node.stop().await;
        }
    }

    /// Opens a shard's group on every member; the first one leads it.
    pub(super) async fn open_shard(&self, shard: u32) -> Vec<Group<JournalMachine>> {
        let id = GroupId::Shard(ShardId(shard), Generation(1));
        let mut groups = Vec::new();
        for member in &self.members {
            let machine = JournalMachine(Journal::default());
            groups.push(member.node.groups.open(id, machine).await.unwrap());
        }
        groups[0]
            .found(&groups.iter().map(Group::node).collect())
            .await
            .unwrap();
        while groups[0].read_index().await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        groups
    }
}

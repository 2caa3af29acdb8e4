//! Admin commands, and the safety checks that refuse them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_protocol::{Command, DrainMode, MemberZone};
use catalog::GroupKey;
use consensus::ring::{Body, NodeRecord, NodeState, RingCommandError};
use consensus::{ConsensusError, Kind};
use model::{Generation, NodeId, ShardId};
use settings::LimitSettings;
use settings::policy::WrittenLimits;
use shard::cataloging::catalog_client::CatalogClient as _;

use super::listener::truncated;
use super::status::UNREACHABLE_AFTER;
use super::{Admin, CommandError};
use crate::membership::clocks::are_close;
use crate::membership::members::{RESTART_NANOS, restart_lease, restarting_nodes};
use crate::membership::ring::RingError;
use crate::read::live_tails::SALVAGE_ADVICE;

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Explains why a single node cannot force a quorum, and how to recover the cluster.
const RECOVER_ADVICE: &str = "a single node cannot continue alone without losing entries that only the others have: \
    bring back a majority of the ring's voters. If their disks are permanently lost: stop all nodes, make a new data \
    directory with `vivace catalog rebuild`, start one node on it and the others with empty ones, then run `vivace \
    salvage` on each remaining old data directory to recover the spans that were not flushed";

impl Admin {
    /// Runs a command and logs its outcome.
    pub(super) async fn execute(&self, command: Command) -> Result<(), CommandError> {
        let description = truncated(&format!("{command:?}"));
        let outcome = self.run_anywhere(&command).await;
        match &outcome {
            Ok(()) => tracing::info!(command = description, "executed an admin command"),
            Err(error) => tracing::warn!(command = description, ?error, "an admin command failed"),
        }
        outcome
    }

    /// Runs a command on this node.
    pub(super) async fn dispatch(&self, command: Command) -> Result<(), CommandError> {
        match command {
            Command::Remove { member, lost } => self.remove(NodeId(member.0), lost).await,
            Command::TransferLeadership { to } => self.transfer(NodeId(to.0)).await,
            Command::Drain { member, mode } => self.drain(NodeId(member.0), mode).await,
            Command::Undrain { member } => self.undrain(NodeId(member.0)).await,
            Command::Recover { .. } => Err(CommandError::refused(RECOVER_ADVICE)),
            Command::Finalize { format } => self.finalize(format).await,
            Command::SetLimits { limits } => self.set_limits(*limits),
            Command::Abandon {
                shard,
                generation,
                salvaged,
            } => {
                let (shard, generation) = (ShardId(shard), Generation(generation));
                self.abandon(GroupKey { shard, generation }, salvaged).await
            }
            Command::Snapshot => self.snapshot().await,
            Command::ResetClock => self.reset_clock().await,
            Command::Hibernate => self.hibernate().await,
            Command::SetZones { zones } => self.set_zones(zones).await,
        }
    }

    async fn set_zones(&self, zones: Vec<MemberZone>) -> Result<(), CommandError> {
        // A record is replaced as a whole, so a follower's stale copy could undo a drain.
        if !self.ring.group().is_leader() {
            return Err(CommandError::NotLeader(self.ring.group().leader()));
        }
        for MemberZone { member, zone } in zones {
            let mut record = self.record(NodeId(member.0))?;
            record.zone = zone.into();
            self.change(Body::PutNode(record)).await?;
        }
        Ok(())
    }

    async fn hibernate(&self) -> Result<(), CommandError> {
        let recorded = self.ownership.hibernate(self.context.clock.unix_nanos()).await;
        recorded.map_err(|error| match self.ownership.loss() {
            Some(loss) => CommandError::Refused(loss),
            None => CommandError::Unknown(format!("object store: {error}")),
        })
    }

    async fn finalize(&self, level: u32) -> Result<(), CommandError> {
        for body in self.ring.commands_to_raise_level(level) {
            self.change(body).await?;
        }
        Ok(())
    }

    /// Validates the limits as a reload of the settings file does.
    fn set_limits(&self, limits: LimitSettings) -> Result<(), CommandError> {
        let mut settings = (*self.context.settings).clone();
        settings.limits = limits;
        settings
            .validate()
            .and_then(|()| context::reload::check_rules(&settings, self.context.are_rules_checked))
            .map_err(|problems| CommandError::refused(problems.to_string()))?;
        self.context.set_limits(WrittenLimits {
            limits: settings.limits,
            ..WrittenLimits::default()
        });
        Ok(())
    }

    fn record(&self, node: NodeId) -> Result<NodeRecord, CommandError> {
        let view = self.ring.ring_view();
        let record = view.state.nodes.get(&node).cloned();
        record.ok_or_else(|| CommandError::refused(format!("no member has the id {}", node.0)))
    }

    async fn change(&self, body: Body) -> Result<(), CommandError> {
        match self.ring.command(body).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RingCommandError::NodeInUse { .. })) => Err(CommandError::refused(
                "the node still has copies of shards: drain it with mode \"remove\" and wait until it has none",
            )),
            Ok(Err(RingCommandError::NodeTooOld { node, level })) => Err(CommandError::refused(format!(
                "node {} understands feature level {level}",
                self.name_of(node)
            ))),
            Ok(Err(refusal)) => Err(CommandError::refused(refusal.to_string())),
            Err(RingError::Refused(refusal)) => Err(CommandError::refused(refusal.to_string())),
            Err(error) => Err(CommandError::Unknown(error.to_string())),
        }
    }

    async fn set_state(&self, record: NodeRecord, state: NodeState) -> Result<(), CommandError> {
        self.change(Body::PutNode(NodeRecord { state, ..record })).await
    }

    async fn remove(&self, node: NodeId, lost: bool) -> Result<(), CommandError> {
        let view = self.ring.ring_view();
        let Some(record) = view.state.nodes.get(&node).cloned() else {
            return Ok(());
        };
        if view.state.nodes.len() == 1 {
            return Err(CommandError::refused(
                "the node is the only member: stop it and delete its data directory instead",
            ));
        }
        let held = || {
            view.state
                .map
                .live_generations()
                .filter(|(_, members)| members.contains(&node))
        };
        let copies = held().count();
        if !lost {
            if copies > 0 || record.state == NodeState::Active {
                return Err(CommandError::refused(format!(
                    "the node has copies of {copies} shards: drain it with mode \"remove\" first; if its disk is \
                     permanently lost, remove it with --lost"
                )));
            }
            return self.change(Body::RemoveNode(node)).await;
        }
        if !self.ring.group().is_leader() {
            return Err(CommandError::NotLeader(self.ring.group().leader()));
        }
        if node == self.me() {
            return Err(CommandError::refused("the member is this node, which is not lost"));
        }
        if self.is_reachable_member(node) {
            return Err(CommandError::refused(format!(
                "the node still answers, or did less than {} s ago, and may hold the only copy of some spans: drain \
                 it with mode \"remove\" instead; if it is permanently lost, try again",
                UNREACHABLE_AFTER.as_secs()
            )));
        }
        let sole_copies = held().filter(|(_, members)| members.len() == 1).count();
        if sole_copies > 0 {
            tracing::warn!(
                node = self.name_of(node),
                shards = sole_copies,
                "the lost node had the only copy of some shards"
            );
        }
        if record.state != NodeState::Lost {
            return self.set_state(record, NodeState::Lost).await;
        }
        // The node's record is removed automatically once nothing refers to it.
        Ok(())
    }

    async fn transfer(&self, to: NodeId) -> Result<(), CommandError> {
        self.record(to)?;
        let group = self.ring.group();
        let status = group.status();
        if !status.voters.contains(&to) {
            return Err(CommandError::refused(
                "the node does not vote in the ring, so it cannot lead",
            ));
        }
        Ok(group.transfer_leader(to, TRANSFER_TIMEOUT).await?)
    }

    async fn drain(&self, node: NodeId, mode: DrainMode) -> Result<(), CommandError> {
        let record = self.record(node)?;
        match mode {
            DrainMode::Remove => {
                if record.state != NodeState::Active {
                    return Ok(());
                }
                self.check_copies_without(node)?;
                self.set_state(record, NodeState::Draining).await
            }
            DrainMode::Restart => {
                let view = self.ring.ring_view();
                let is_other_member = |other: &NodeId| *other != node && view.state.nodes.contains_key(other);
                if let Some(other) = restarting_nodes(&view).into_iter().find(is_other_member) {
                    return Err(CommandError::refused(format!(
                        "node {} is being restarted; restart one at a time, or shards lose their majority",
                        self.name_of(other)
                    )));
                }
                let held = Body::AcquireLease {
                    lease: restart_lease(node),
                    holder: node,
                    duration_nanos: RESTART_NANOS,
                };
                self.change(held).await?;
                if node == self.me() {
                    self.is_restarting.store(true, Ordering::Relaxed);
                }
                Ok(())
            }
        }
    }

    /// Checks that the remaining nodes can keep the replication factor.
    fn check_copies_without(&self, node: NodeId) -> Result<(), CommandError> {
        let view = self.ring.ring_view();
        let is_remaining = |other: &&NodeRecord| other.id != node && other.state == NodeState::Active;
        let remaining = view.state.nodes.values().filter(is_remaining).count();
        if remaining == 0 {
            return Err(CommandError::refused(
                "no other active member can take the node's shards: add a node first",
            ));
        }
        let shards = view.state.map.shards.values();
        let current_copies = shards.map(|record| record.members.len()).max().unwrap_or(0);
        let copies = current_copies.min(self.context.settings.cluster.replicas as usize);
        if remaining < copies {
            return Err(CommandError::refused(format!(
                "{remaining} active members would be left for {copies} copies of every shard: add a node first, or \
                 lower `cluster.replicas` on every node if fewer copies are enough"
            )));
        }
        Ok(())
    }

    async fn undrain(&self, node: NodeId) -> Result<(), CommandError> {
        let record = self.record(node)?;
        let view = self.ring.ring_view();
        if let Some(lease) = view.state.leases.get(&restart_lease(node)) {
            let release = Body::ReleaseLease {
                lease: restart_lease(node),
                holder: lease.holder,
                fence: lease.fence,
            };
            self.change(release).await?;
        }
        if node == self.me() {
            self.is_restarting.store(false, Ordering::Relaxed);
        }
        match record.state {
            NodeState::Active => Ok(()),
            NodeState::Lost => Err(CommandError::refused(
                "the node was removed as lost and its shards were reassigned: start it with an empty data directory",
            )),
            NodeState::Draining => self.set_state(record, NodeState::Active).await,
        }
    }

    async fn abandon(&self, key: GroupKey, is_salvaged: bool) -> Result<(), CommandError> {
        let view = self.ring.ring_view();
        let Some(sealed) = view.state.map.sealed.get(&key) else {
            return match view.state.map.shards.get(&key.shard) {
                Some(record) if record.key() == key => Err(CommandError::refused(
                    "the generation is in use; only a sealed generation can be abandoned, so remove its lost nodes \
                     first",
                )),
                _ => Ok(()),
            };
        };
        let is_not_lost = |node: &NodeId| {
            let known = view.state.nodes.get(node);
            known.is_some_and(|node| node.state != NodeState::Lost)
        };
        if let Some(left) = sealed.members.iter().find(|node| is_not_lost(node)) {
            if !is_salvaged {
                return Err(CommandError::refused(format!(
                    "node {} has a copy: start it and wait until its spans are in blocks; {SALVAGE_ADVICE}",
                    self.name_of(*left)
                )));
            }
            if self.tails.has_leader(key).await {
                return Err(CommandError::refused(
                    "more than half of the generation's copies are running: wait until its spans are in blocks",
                ));
            }
        }
        self.change(Body::Abandon(key)).await
    }

    async fn reset_clock(&self) -> Result<(), CommandError> {
        if !self.ring.group().is_leader() {
            return Err(CommandError::NotLeader(self.ring.group().leader()));
        }
        let Some(unix_nanos) = self.ring.agreed_unix_nanos() else {
            let why = "the clocks of most of the ring's voters are not known yet; voters report them twice a minute";
            return Err(CommandError::Unknown(why.to_owned()));
        };
        // Avoid needless resets: the ring's time is distrusted for an hour after each reset.
        if are_close(unix_nanos, self.ring.now().unix_nanos) {
            return Ok(());
        }
        self.change(Body::ResetClock { unix_nanos }).await
    }

    async fn snapshot(&self) -> Result<(), CommandError> {
        let group = self.ring.group();
        let applied = group.status().applied;
        group.snapshot_and_purge(applied, SNAPSHOT_TIMEOUT).await?;
        for replica in self.shards.all() {
            // Only entries covered by blocks may be purged from a shard's log.
            let flushed = replica.shard.flushed();
            replica.group.snapshot_and_purge(flushed, SNAPSHOT_TIMEOUT).await?;
        }
        Ok(())
    }
}

impl From<ConsensusError> for CommandError {
    fn from(error: ConsensusError) -> Self {
        match error {
            ConsensusError::NotLeader { leader, .. } => Self::NotLeader(leader),
            error if error.kind() == Kind::Rejected => Self::Refused(error.to_string()),
            error => Self::Unknown(error.to_string()),
        }
    }
}

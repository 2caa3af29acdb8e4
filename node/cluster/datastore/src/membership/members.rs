//! Joining the cluster, and the duties of the ring's leader: members, voters, the shard map.
//!
//! The ring's leader takes one step per round. Each step is either a command that the ring may refuse or a Raft
//! membership change. A leader that is deposed half-way leaves a state from which its successor continues.
//!
//! Invariants: no step takes effect on a stale view (`SetShardMap` carries the epoch that it was planned from); a node
//! leaves the ring's Raft membership only after its record is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::GroupStatus;
use consensus::ring::{Body, LeaseName, NodeRecord, NodeState, RingCommandError, RingView, ShardRecord};
use model::NodeId;
use settings::NodeSettings;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::feature_level::has_oldest_level;
use super::placement;
use super::ring::RingClient;
use peer::PeerTransport;
use peer::call::{CallError, Join};
use process::{sleep_unless_stopped, tick_unless_stopped};

pub(crate) const POLL: Duration = Duration::from_millis(500);
const ANNOUNCE_EVERY: Duration = Duration::from_secs(5);
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
const JOIN_PAUSE: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ADD_LEARNER_TIMEOUT: Duration = Duration::from_secs(5);
/// Shards follow the nodes once these have been the same for this long, so that nodes which come together cost one change.
const STABLE_FOR: Duration = Duration::from_secs(5);
/// A node that has not answered the ring's leader for this long may be down.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// A member whose log lacks at most this many entries of the ring may vote.
const READY_ENTRIES: u64 = 100;

/// How long a node may be down for a restart before it is given leaderships again.
pub(crate) const RESTART_NANOS: u64 = 600 * 1_000_000_000;
const RESTART_LEASE_PREFIX: &str = "restart/";
pub(crate) const STALLED_LEASE_PREFIX: &str = "ailing/";

/// The name of the lease that marks a node as about to restart.
pub(crate) fn restart_lease(node: NodeId) -> LeaseName {
    format!("{RESTART_LEASE_PREFIX}{:016x}", node.0).into()
}

/// Nodes whose disk stalled recently; they are given no leaderships.
pub(crate) fn stalled_nodes(view: &RingView) -> BTreeSet<NodeId> {
    nodes_with_lease(view, STALLED_LEASE_PREFIX)
}

/// Nodes that are about to be restarted; they are given no leaderships.
pub(crate) fn restarting_nodes(view: &RingView) -> BTreeSet<NodeId> {
    nodes_with_lease(view, RESTART_LEASE_PREFIX)
}

/// The nodes named by unexpired leases of the form `<prefix><node id>`.
pub(crate) fn nodes_with_lease(view: &RingView, prefix: &str) -> BTreeSet<NodeId> {
    let now = view.state.clock.unix_nanos;
    let leases = view.state.leases.iter();
    let held = leases.filter(|(_, lease)| lease.expires_unix_nanos > now);
    let nodes = held.filter_map(|(name, _)| u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok());
    nodes.map(NodeId).collect()
}

/// This node's name and zone, as the ring records them.
#[derive(Debug, Clone)]
pub(crate) struct NodeInfo {
    pub(crate) name: Arc<str>,
    pub(crate) zone: Arc<str>,
}

impl NodeInfo {
    pub(crate) fn of(settings: &NodeSettings, id: NodeId) -> Self {
        Self {
            name: match &settings.cluster.name {
                Some(name) => name.as_str().into(),
                None => format!("{:016x}", id.0).into(),
            },
            zone: settings.cluster.zone.as_str().into(),
        }
    }
}

/// Contacts the nodes at `addresses` in turn until one of them, or the leader that it names, admits this node.
///
/// Errors: the join was refused permanently.
pub(crate) async fn join(
    peers: &PeerTransport,
    addresses: &[Arc<str>],
    info: &NodeInfo,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut last_problem = vec![String::new(); addresses.len()];
    loop {
        for (address, last_problem) in addresses.iter().zip(&mut last_problem) {
            let Err(error) = request_join(peers, address, info).await else {
                return Ok(());
            };
            if let Some(CallError::Refused(refusal)) = error.downcast_ref()
                && refusal.kind == backend::api_error::Kind::Rejected
            {
                anyhow::bail!("the cluster refused this node: {refusal}");
            }
            let problem = format!("{address}: {error:#}");
            if problem != *last_problem {
                tracing::warn!(problem, "cannot join yet; retrying");
                *last_problem = problem;
            }
        }
        anyhow::ensure!(sleep_unless_stopped(JOIN_PAUSE, stop).await, "stopped while joining");
    }
}

async fn request_join(peers: &PeerTransport, address: &Arc<str>, info: &NodeInfo) -> anyhow::Result<()> {
    let responder = peers.identify(address).await?;
    let mut at = responder.node;
    anyhow::ensure!(at != peers.identity().node, "the address is this node's own");
    peers.set_cluster(responder.cluster);
    let identity = peers.identity();
    let request = Join {
        name: Arc::clone(&info.name),
        zone: Arc::clone(&info.zone),
        address: Arc::clone(&identity.address),
        feature_level: identity.feature_level,
    };
    // Two attempts: the contacted node, then the leader that it names.
    for _ in 0..2 {
        match peers.ask(at, request.clone(), REQUEST_TIMEOUT).await {
            Err(CallError::NotLeader(Some(leader))) => at = leader,
            outcome => return Ok(outcome?),
        }
    }
    anyhow::bail!("the ring's leader is changing")
}

/// Discovers the nodes at the configured addresses. A restarted node knows no peers, and all of them may have restarted
/// too. Ends when the ring is known.
pub(crate) async fn discover(
    ring: Arc<RingClient>,
    peers: PeerTransport,
    addresses: Vec<Arc<str>>,
    stop: CancellationToken,
) {
    while !ring.ring_view().state.is_bootstrapped() {
        for address in &addresses {
            // `identify` records a node that responds; the other addresses are retried.
            let _ = peers.identify(address).await;
        }
        if !sleep_unless_stopped(JOIN_PAUSE, &stop).await {
            return;
        }
    }
}

/// Updates this node's record in the ring if it is out of date: name, zone and address can change across restarts. A node
/// without `cluster.zone` keeps the zone of its record, which the admin command `setZones` may have set.
pub(crate) async fn announce(ring: Arc<RingClient>, peers: PeerTransport, info: NodeInfo, stop: CancellationToken) {
    let mut views = ring.views();
    loop {
        let view = ring.ring_view();
        let identity = peers.identity();
        if let Some(known) = view.state.nodes.get(&identity.node) {
            let mut record = known.clone();
            record.pod = Arc::clone(&info.name);
            if !info.zone.is_empty() {
                record.zone = Arc::clone(&info.zone);
            }
            record.address = Arc::clone(&identity.address);
            record.feature_level = identity.feature_level;
            if record != *known
                && let Err(error) = ring.propose(Body::PutNode(record)).await
            {
                tracing::warn!(%error, "cannot update this node's record in the ring; retrying");
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(ANNOUNCE_EVERY) => {}
            changed = views.changed() => if changed.is_err() { return },
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The configured targets that the ring's leader works toward.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DesiredSettings {
    /// The replication factor.
    pub(crate) replicas: u32,
    /// The number of ring voters; `None` derives it from the number of nodes.
    pub(crate) voters: Option<u32>,
    /// The minimum number of shards, unless they follow the nodes.
    pub(crate) shards: u32,
    pub(crate) follow_nodes: bool,
}

/// The active nodes with their zones, and since when this node has seen just these.
struct ActiveNodes {
    zones: BTreeMap<NodeId, Arc<str>>,
    since: Instant,
}

impl ActiveNodes {
    fn observe(&mut self, view: &RingView) {
        let active = view.state.nodes.values().filter(|node| node.state == NodeState::Active);
        let zones = active.map(|node| (node.id, Arc::clone(&node.zone))).collect();
        if zones != self.zones {
            self.zones = zones;
            self.since = Instant::now();
        }
    }

    /// Whether all shards may be placed anew. A new group might lack its majority if any node were down.
    fn are_settled(&self, view: &RingView, status: &GroupStatus) -> bool {
        let answers = |node: &NodeId| {
            status.leadership.leader == Some(*node)
                || status.silent.get(node).is_some_and(|silent| *silent < SILENT_MAX)
        };
        self.since.elapsed() >= STABLE_FOR
            && has_oldest_level(&view.state)
            && self.zones.keys().all(answers)
            && restarting_nodes(view).is_empty()
            && stalled_nodes(view).is_empty()
    }
}

/// Keeps the address book in step with the ring, and runs the leader's duties while this node leads the
/// ring.
pub(crate) async fn run(ring: Arc<RingClient>, peers: PeerTransport, wanted: DesiredSettings, stop: CancellationToken) {
    let mut views = ring.views();
    let mut active = ActiveNodes {
        zones: BTreeMap::new(),
        since: Instant::now(),
    };
    loop {
        tokio::select! {
            is_running = tick_unless_stopped(POLL, &stop) => if !is_running { return },
            changed = views.changed() => if changed.is_err() { return },
        }
        let view = ring.ring_view();
        active.observe(&view);
        for node in view.state.nodes.values() {
            peers.address_book().record(node.id, &node.address);
        }
        peers.forget_removed(|node| view.state.nodes.contains_key(&node) || is_in_a_group(&ring, &view, node));
        if view.state.is_bootstrapped() {
            peers.set_feature_level(view.state.feature_level);
        }
        if ring.group().is_leader()
            && let Err(error) = leader_step(&ring, wanted, &active).await
        {
            tracing::warn!(
                error = format!("{error:#}"),
                "a membership change of the ring failed; retrying"
            );
        }
    }
}

/// Whether a Raft group still counts on a node, as it may for a while after the node's removal.
fn is_in_a_group(ring: &RingClient, view: &RingView, node: NodeId) -> bool {
    let status = ring.group().status();
    let mut generations = view.state.map.live_generations();
    status.voters.contains(&node)
        || status.learners.contains(&node)
        || generations.any(|(_, members)| members.contains(&node))
}

/// Takes the next membership or placement step, if one is due.
async fn leader_step(ring: &RingClient, wanted: DesiredSettings, active: &ActiveNodes) -> anyhow::Result<()> {
    let view = ring.ring_view();
    let status = ring.group().status();
    if !status.voters.contains(&ring.node()) {
        // This node is no longer a voter and is about to lose leadership.
        return Ok(());
    }
    let nodes: BTreeSet<NodeId> = view.state.nodes.keys().copied().collect();
    let members: BTreeSet<NodeId> = status.voters.union(&status.learners).copied().collect();
    if let Some(new) = nodes.difference(&members).next() {
        ring.group().add_learner(*new, ADD_LEARNER_TIMEOUT).await?;
        tracing::info!(node = %new, "added a learner to the ring");
        return Ok(());
    }
    let is_ready = |node: &NodeId| {
        let matched = status.matched.get(node).map_or(0, |matched| matched.0);
        *node == ring.node() || (matched > 0 && matched + READY_ENTRIES >= status.last.0)
    };
    let ready = members.iter().copied().filter(is_ready).collect();
    let voters = placement::ring_voters(&view.state, &status.voters, &ready, wanted.voters);
    if !voters.is_empty() && voters != status.voters {
        let step = placement::voters_step(&status.voters, &voters, ring.node());
        let voters = match step {
            placement::VotersStep::Set(voters) => voters,
            placement::VotersStep::TransferTo(successors) => {
                let successor = successors
                    .into_iter()
                    .max_by_key(|node| status.matched.get(node).copied());
                if let Some(successor) = successor {
                    ring.group().transfer_leader(successor, TRANSFER_TIMEOUT).await?;
                    tracing::info!(to = %successor, "transferred the ring's leadership before losing the vote");
                }
                return Ok(());
            }
        };
        let former: Vec<NodeId> = status.voters.difference(&voters).copied().collect();
        ring.group().set_voters(&voters).await?;
        tracing::info!(?voters, ?former, "changed the ring's voters");
        return Ok(());
    }
    if let Some(removed) = status.learners.difference(&nodes).next() {
        ring.group().remove_learner(*removed).await?;
        return Ok(());
    }
    let is_removable = |node: &&NodeRecord| node.state == NodeState::Lost && !view.state.map.uses(node.id);
    if let Some(lost) = view.state.nodes.values().find(is_removable) {
        ring.propose(Body::RemoveNode(lost.id)).await?;
        tracing::info!(node = %lost.id, "removed a lost node that no shard refers to");
        return Ok(());
    }
    if let Some(shards) = next_map(&view, wanted, active.are_settled(&view, &status)) {
        let epoch = view.state.map.epoch;
        match ring.command(Body::SetShardMap { epoch, shards }).await? {
            Ok(_) => tracing::info!(epoch = epoch + 1, "the shard map has changed"),
            Err(RingCommandError::WrongEpoch { .. }) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(())
}

/// The next shard map, if one is due. Until the nodes have settled, single moves restore replicas.
fn next_map(view: &RingView, wanted: DesiredSettings, are_settled: bool) -> Option<Vec<ShardRecord>> {
    let (state, replicas) = (&view.state, wanted.replicas);
    if !wanted.follow_nodes {
        return placement::shard_map(state, replicas)
            .or_else(|| are_settled.then(|| placement::spread_one(state))?)
            .or_else(|| placement::split(state, wanted.shards));
    }
    let is_spread_due = are_settled && placement::has_crowded_shard(state);
    if placement::follows_nodes(state, replicas) && !is_spread_due {
        return None;
    }
    let whole = are_settled.then(|| placement::repartition(state, replicas));
    whole.flatten().or_else(|| placement::shard_map(state, replicas))
}

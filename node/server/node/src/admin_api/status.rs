//! The admin status of the node, its bucket and its view of the ring: JSON with the names the operator expects.
//!
//! Only the ring's leader knows and reports which nodes are reachable or lagging; on other nodes those fields carry no
//! information.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::ring::{NodeRecord, NodeState};
use consensus::{GroupStatus, ring::RingView};
use model::NodeId;
use serde_json::{Value, json};
use settings::{LimitSettings, NodeSettings};

use super::Admin;
use crate::node::FEATURE_LEVEL;
use crate::node::membership::members::restarting_nodes;
use crate::node::membership::replica_lag;
use crate::peer::PeerTransport;

const CONFIRM_TIMEOUT: Duration = Duration::from_millis(800);
/// A member that is silent for this long counts as unreachable.
pub(super) const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// Maximum number of unhealthy shards to list.
const WORST_MAX: usize = 10;

/// The node id in hex, which identifies a disk to administrators and the operator.
pub(super) fn incarnation(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

impl Admin {
    /// The body of `GET /admin/v1/status`. With `?brief`, a follower lists only the ring's leader among the members,
    /// because the operator polls every node.
    pub(super) async fn status(&self, is_brief: bool) -> Value {
        let view = self.ring.ring_view();
        let group = self.ring.group().status();
        let cluster = view
            .state
            .is_bootstrapped()
            .then(|| format!("{:032x}", view.state.cluster));
        let storage = match crate::object_store_client::watch::current_problem(&self.context.notices) {
            Some((problem, message)) => json!({"state": "Unusable", "problem": problem, "message": message}),
            None if self.reads.is_open() => {
                let message = "object store: it does not answer reads of blocks";
                json!({"state": "Unusable", "problem": "Unreachable", "message": message})
            }
            None => json!({"state": "Usable"}),
        };
        let hashes = self.peers.as_ref().and_then(PeerTransport::tls).map(|tls| tls.hashes());
        json!({
            "version": crate::VERSION,
            "incarnation": incarnation(self.me()),
            "clusterId": cluster,
            "raftId": view.state.nodes.contains_key(&self.me()).then_some(self.me().0),
            "ready": view.state.is_bootstrapped(),
            "drain": self.drain_state(&view),
            "formats": FEATURE_LEVEL,
            "storage": storage,
            "view": self.ring_view(&view, &group, is_brief).await,
            "signals": self.signals(),
            "spanMetrics": self.context.span_counters.is_used().then(|| self.remote_write.status()),
            "limits": self.limits_hash(),
            // Computed after the hash, so that it never describes older limits than the hash does.
            "erasure": self.reader.erasure(),
            "access": self.context.access.hash(),
            "trust": hashes.as_ref().map(|hashes| &hashes.authorities),
            "certificate": hashes.as_ref().map(|hashes| &hashes.certificate),
        })
    }

    /// The hash of the limits' canonical YAML, by which the operator knows that its limits are in effect.
    fn limits_hash(&self) -> String {
        let settings = NodeSettings {
            limits: LimitSettings::clone(&self.context.limits.load()),
            ..NodeSettings::default()
        };
        format!("{:016x}", twox_hash::XxHash3_64::oneshot(settings.to_yaml().as_bytes()))
    }

    fn drain_state(&self, view: &RingView) -> &'static str {
        let me = view.state.nodes.get(&self.me());
        if me.is_some_and(|me| me.state == NodeState::Draining) {
            return "Remove";
        }
        if !self.is_restarting.load(Ordering::Relaxed) && !restarting_nodes(&self.ring.ring_view()).contains(&self.me())
        {
            return "None";
        }
        let leads = self.shards.all().iter().any(|replica| replica.group.is_leader());
        if leads || self.ring.group().is_leader() {
            "Restart"
        } else {
            "RestartReady"
        }
    }

    async fn ring_view(&self, view: &RingView, group: &GroupStatus, is_brief: bool) -> Value {
        let is_leader = group.leadership.is_leader;
        let confirmed = async { is_leader && self.ring.group().read_index().await.is_ok() };
        let has_quorum = tokio::time::timeout(CONFIRM_TIMEOUT, confirmed).await.unwrap_or(false);
        let (nodes, map) = (&view.state.nodes, &view.state.map);
        let is_reachable = |node: &NodeId| self.is_reachable_member(*node);
        let reachable: BTreeSet<NodeId> = nodes.keys().copied().filter(is_reachable).collect();
        let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
        for member in map.live_generations().flat_map(|(_, members)| members) {
            *copies.entry(*member).or_default() += 1;
        }
        let others = reachable.iter().copied().filter(|node| is_leader && *node != self.me());
        let behind = replica_lag::cluster_lag(&self.shards, self.me(), self.peers.as_ref(), others).await;
        let member = |node: &NodeRecord| {
            let [copies, behind] = [&copies, &behind].map(|counts| counts.get(&node.id).copied().unwrap_or_default());
            self.member(node, group, reachable.contains(&node.id), copies, behind)
        };
        let is_listed = |node: &&NodeRecord| !is_brief || is_leader || group.leadership.leader == Some(node.id);
        json!({
            "term": group.leadership.term,
            "commitIndex": group.committed.0,
            "lastIndex": group.last.0,
            "leader": group.leadership.leader.map(|leader| leader.0),
            "hasQuorum": has_quorum,
            "format": view.state.feature_level,
            "members": nodes.values().filter(is_listed).map(member).collect::<Vec<_>>(),
            "tenants": self.stored_tenants(is_leader),
            "shards": shards(view, self.replication_factor(), |node| reachable.contains(&node)),
        })
    }

    /// Tenants that have spans. Each node lists the tenants that have only live spans on it. Only the ring's leader
    /// lists the tenants with blocks, so that not every node sends the same long list.
    fn stored_tenants(&self, is_leader: bool) -> Value {
        // Read live spans first: spans flushed in between are then in the catalog.
        let live = self.shards.live_tenants();
        let view = self.ring.ring_view();
        let catalog = view.state.catalog.view();
        let in_blocks = catalog.tenants().filter(|_| is_leader).map(|(tenant, _)| tenant);
        let only_live = live.iter().filter(|tenant| catalog.blocks_of(tenant).next().is_none());
        let listed = in_blocks.chain(only_live);
        Value::Object(listed.map(|tenant| (tenant.to_string(), json!({}))).collect())
    }

    /// The replication factor; 1 on a standalone node.
    fn replication_factor(&self) -> usize {
        match self.peers {
            Some(_) => self.context.settings.cluster.replicas as usize,
            None => 1,
        }
    }

    /// One member's status. `copies` is the number of its replicas, of which `behind` lag.
    fn member(&self, node: &NodeRecord, group: &GroupStatus, is_reachable: bool, copies: u32, behind: u32) -> Value {
        let is_me = node.id == self.me();
        let matched = group.matched.get(&node.id).copied().unwrap_or_default();
        let is_voter = group.voters.contains(&node.id);
        let is_known = is_voter || group.learners.contains(&node.id);
        let reached = if is_me { group.applied } else { matched };
        let state = match node.state {
            NodeState::Active if is_known => "Active",
            NodeState::Active => "Joining",
            NodeState::Draining => "Leaving",
            NodeState::Lost => "Lost",
        };
        // Log bytes that no generation needs do not count as data at risk.
        let wal_bytes = if is_me && copies > 0 { self.wal.usage().used } else { 0 };
        let live = if is_me { self.shards.live() } else { Vec::new() };
        let uploads: usize = live.iter().map(|shard| shard.head().spooled_blocks()).sum();
        json!({
            "raftId": node.id.0,
            "incarnation": incarnation(node.id),
            "pod": &*node.pod,
            "zone": (!node.zone.is_empty()).then_some(&*node.zone),
            "role": if is_voter { "Voter" } else { "Learner" },
            "state": state,
            "reachable": is_reachable,
            "lag": group.last.0.saturating_sub(reached.0),
            "shards": copies,
            "shardsBehind": behind,
            "walBytes": wal_bytes,
            "uploads": uploads,
        })
    }

    /// Whether the member has responded recently. Only the ring's leader knows this.
    pub(super) fn is_reachable_member(&self, node: NodeId) -> bool {
        if node == self.me() {
            return true;
        }
        let status = self.ring.group().status();
        status
            .silent
            .get(&node)
            .is_some_and(|silent| *silent < UNREACHABLE_AFTER)
    }
}

/// Counts shards by health. A shard with fewer members than `copies` is under-replicated even if all of them are
/// reachable, as in a newly bootstrapped cluster of one node.
fn shards(view: &RingView, copies: usize, is_reachable: impl Fn(NodeId) -> bool) -> Value {
    let map = &view.state.map;
    let (mut healthy, mut under, mut unavailable) = (0, 0, 0);
    let mut worst = Vec::new();
    for record in map.shards.values() {
        let want = record.members.len().max(copies);
        let live = record.members.iter().filter(|node| is_reachable(**node)).count();
        if live == want {
            healthy += 1;
            continue;
        }
        let has_majority = live * 2 > record.members.len();
        match has_majority {
            true => under += 1,
            false => unavailable += 1,
        }
        let owners = record.members.iter().map(|node| match view.state.nodes.get(node) {
            Some(node) => node.pod.to_string(),
            None => incarnation(*node),
        });
        let shard = json!({"id": record.id.0, "live": live, "want": want, "owners": owners.collect::<Vec<_>>()});
        worst.push((has_majority, live, shard));
    }
    worst.sort_by_key(|(has_majority, live, _)| (*has_majority, *live));
    let worst: Vec<Value> = worst.into_iter().take(WORST_MAX).map(|(_, _, shard)| shard).collect();
    json!({
        "epoch": map.epoch,
        "total": map.shards.len(),
        "healthy": healthy,
        "underReplicated": under,
        "unavailable": unavailable,
        "moving": map.sealed.len(),
        "worst": worst,
    })
}

//! The admin status of the node, its bucket and its view of the ring.
//!
//! Only the ring's leader knows and reports which nodes are reachable or lagging; on other nodes those fields carry no
//! information. The leader also asks the members for their disk usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_protocol::feature_level;
use admin_protocol::{
    BackupView, Drain, ErasureView, Member, MemberState, NodeStatus, RaftId, Role, Shard, Shards, StorageProblem,
    StorageView, TenantUse, limits_hash,
};
use consensus::ring::{NodeRecord, NodeState};
use consensus::{GroupStatus, ring::RingView};
use futures::future::OptionFuture;
use jiff::Timestamp;
use model::NodeId;

use super::Admin;
use crate::membership::members::restarting_nodes;
use crate::saved::marker::tenants_with_records;
use crate::storage::{bucket_watch, overdue, replica_lag};
use admin_protocol::DiskUsage;
use peer::PeerTransport;
use peer::call::GetDiskUsage;

const CONFIRM_TIMEOUT: Duration = Duration::from_millis(800);
const DISK_USAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that is silent for this long counts as unreachable.
pub(super) const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// Maximum number of unhealthy shards to list.
const WORST_MAX: usize = 10;

impl Admin {
    /// The body of [`admin_protocol::STATUS_PATH`].
    pub(super) async fn node_status(&self, is_brief: bool) -> NodeStatus {
        let (view, group) = (self.ring.ring_view(), self.ring.group().status());
        let usage = group.leadership.is_leader.then(|| self.reader.usage.of_all());
        let (ring, usage) = tokio::join!(self.ring_view(&view, &group, is_brief), OptionFuture::from(usage));
        let used_bytes = usage
            .as_ref()
            .and_then(|usage| Some(usage.cluster.as_ref()?.bucket_bytes));
        let (context, me) = (&self.context, RaftId(self.me().0));
        let is_bootstrapped = view.state.is_bootstrapped();
        let hashes = self.peers.as_ref().and_then(PeerTransport::tls).map(|tls| tls.hashes());
        let probed = context.metrics.store_probed_unix.load(Ordering::Relaxed);
        let limits = limits_hash(&context.limit_sources.written().limits);
        // Computed after the hash, so that it never describes older limits than the hash does.
        let erasure = self.reader.erasure();
        let repairs = self.repairs.report();
        NodeStatus {
            owner_id: is_bootstrapped.then(|| self.ownership.as_owner().owner_id()),
            version: telemetry::VERSION.to_owned(),
            incarnation: me.incarnation(),
            cluster_id: is_bootstrapped.then(|| format!("{:032x}", view.state.cluster)),
            raft_id: view.state.nodes.contains_key(&self.me()).then_some(me),
            ready: is_bootstrapped,
            drain: self.drain_state(&view),
            accepts_zone: self.peers.is_some() && context.settings.cluster.zone.is_empty(),
            formats: feature_level::NEWEST,
            storage: self.storage(used_bytes),
            storage_probed_at: Timestamp::from_second(probed).ok().filter(|_| probed > 0),
            refusal: self.refusal.lock().clone(),
            refused_tenants: context.metrics.refusals.lasting_by_tenant(context.clock.monotonic()),
            retention: overdue::view(context, &self.ring),
            usage,
            view: Some(ring),
            scanners: self.reader.scanners_view(),
            remote_clusters: context.remote_cluster_views.load().to_vec(),
            signals: Some(self.signals()),
            span_metrics: context.span_counters.is_used().then(|| self.remote_write.status()),
            limits: Some(limits),
            backup: self.backup.view().map(|view| BackupView {
                last_repair_unix: repairs.last_repair_unix,
                ..view
            }),
            restore: repairs.restore,
            erasure: Some(ErasureView {
                checks_bucket: erasure.checks_bucket,
                pending: erasure.pending,
            }),
            access: context.access.hash().into(),
            trust: hashes.as_ref().map(|hashes| hashes.authorities.clone()),
            certificate: hashes.as_ref().map(|hashes| hashes.certificate.clone()),
        }
    }

    fn storage(&self, used_bytes: Option<u64>) -> StorageView {
        let notices = &self.context.notices;
        let fenced = self.ownership.loss().map(|loss| (StorageProblem::Fenced, loss));
        let missing = bucket_watch::missing_objects(notices).map(|notice| (StorageProblem::ObjectsMissing, notice));
        match fenced
            .or_else(|| object_store_client::watch::current_problem(notices))
            .or(missing)
        {
            Some((problem, message)) => StorageView::Unusable { problem, message },
            None if self.reads.is_open() => StorageView::Unusable {
                problem: StorageProblem::Unreachable,
                message: "object store: it does not answer reads of blocks".to_owned(),
            },
            None => StorageView::Usable { used_bytes },
        }
    }

    fn drain_state(&self, view: &RingView) -> Drain {
        let me = view.state.nodes.get(&self.me());
        if me.is_some_and(|me| me.state == NodeState::Draining) {
            return Drain::Remove;
        }
        if !self.is_restarting.load(Ordering::Relaxed) && !restarting_nodes(&self.ring.ring_view()).contains(&self.me())
        {
            return Drain::None;
        }
        let leads = self.shards.all().iter().any(|replica| replica.group.is_leader());
        if leads || self.ring.group().is_leader() {
            Drain::Restart
        } else {
            Drain::RestartReady
        }
    }

    async fn ring_view(&self, view: &RingView, group: &GroupStatus, is_brief: bool) -> admin_protocol::RingView {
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
        let others = || reachable.iter().copied().filter(|node| is_leader && *node != self.me());
        let (behind, disks) = tokio::join!(
            replica_lag::cluster_lag(&self.shards, self.me(), self.peers.as_ref(), others()),
            self.disk_usages(others().collect()),
        );
        let member = |node: &NodeRecord| {
            let [copies, behind] = [&copies, &behind].map(|counts| counts.get(&node.id).copied().unwrap_or_default());
            let disk = disks.get(&node.id);
            Member {
                reachable: reachable.contains(&node.id),
                shards: copies,
                shards_behind: behind,
                wal_bytes: disk.map(|disk| disk.wal_bytes),
                uploads: disk.map(|disk| disk.uploads),
                volume: disk.map(|disk| disk.volume).filter(|volume| volume.total_bytes > 0),
                ..self.member(node, group)
            }
        };
        let is_listed = |node: &&NodeRecord| {
            !is_brief || is_leader || node.id == self.me() || group.leadership.leader == Some(node.id)
        };
        admin_protocol::RingView {
            term: group.leadership.term,
            commit_index: group.committed.0,
            last_index: group.last.0,
            leader: group.leadership.leader.map(|leader| RaftId(leader.0)),
            has_quorum,
            format: view.state.feature_level,
            members: nodes.values().filter(is_listed).map(member).collect(),
            tenants: Some(self.stored_tenants(is_leader)),
            shards: shards(view, self.replication_factor(), |node| reachable.contains(&node)),
        }
    }

    /// The disk usage of this node, and of those `others` that answer.
    async fn disk_usages(&self, others: Vec<NodeId>) -> BTreeMap<NodeId, DiskUsage> {
        let mut usages = BTreeMap::from([(self.me(), self.shards.disk_usage().await)]);
        if let Some(peers) = &self.peers {
            usages.extend(peers.ask_all(&others, GetDiskUsage {}, DISK_USAGE_TIMEOUT).await);
        }
        usages
    }

    /// Tenants that have spans or saved work. Each node lists the tenants that have only live spans on it. Only the ring's leader
    /// lists the tenants with blocks, so that not every node sends the same long list.
    fn stored_tenants(&self, is_leader: bool) -> BTreeMap<String, TenantUse> {
        // Read live spans first: spans flushed in between are then in the catalog.
        let live = self.shards.live_tenants();
        let view = self.ring.ring_view();
        let catalog = view.state.catalog.view();
        let in_blocks = catalog.tenants().filter(|_| is_leader).map(|(tenant, _)| tenant);
        let only_live = live.iter().filter(|tenant| catalog.blocks_of(tenant).next().is_none());
        let with_saved_work = Vec::from_iter(tenants_with_records(&view.state).filter(|_| is_leader));
        let listed = in_blocks.chain(only_live).chain(&with_saved_work);
        listed
            .map(|tenant| {
                let holder = crate::storage::policies::holder(&view.state, tenant);
                (tenant.to_string(), TenantUse { holder })
            })
            .collect()
    }

    /// The replication factor; 1 on a standalone node.
    fn replication_factor(&self) -> usize {
        match self.peers {
            Some(_) => self.context.settings.cluster.replicas as usize,
            None => 1,
        }
    }

    /// A member as the ring's Raft group knows it.
    fn member(&self, node: &NodeRecord, group: &GroupStatus) -> Member {
        let matched = group.matched.get(&node.id).copied().unwrap_or_default();
        let is_voter = group.voters.contains(&node.id);
        let is_known = is_voter || group.learners.contains(&node.id);
        let reached = if node.id == self.me() { group.applied } else { matched };
        let id = RaftId(node.id.0);
        Member {
            raft_id: id,
            incarnation: id.incarnation(),
            pod: node.pod.to_string(),
            zone: (!node.zone.is_empty()).then(|| node.zone.to_string()),
            role: if is_voter { Role::Voter } else { Role::Learner },
            state: match node.state {
                NodeState::Active if is_known => MemberState::Active,
                NodeState::Active => MemberState::Joining,
                NodeState::Draining => MemberState::Leaving,
                NodeState::Lost => MemberState::Lost,
            },
            lag: group.last.0.saturating_sub(reached.0),
            ..Member::default()
        }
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
fn shards(view: &RingView, copies: usize, is_reachable: impl Fn(NodeId) -> bool) -> Shards {
    let map = &view.state.map;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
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
            None => RaftId(node.0).incarnation(),
        });
        let shard = Shard {
            id: record.id.0,
            live: count(live),
            want: count(want),
            owners: owners.collect(),
        };
        worst.push((has_majority, shard));
    }
    worst.sort_by_key(|(has_majority, shard)| (*has_majority, shard.live));
    Shards {
        epoch: map.epoch,
        total: count(map.shards.len()),
        healthy,
        under_replicated: under,
        unavailable,
        moving: count(map.sealed.len()),
        worst: worst.into_iter().take(WORST_MAX).map(|(_, shard)| shard).collect(),
    }
}

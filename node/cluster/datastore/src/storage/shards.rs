//! The local shard replicas. A replica is opened when the shard map assigns its generation to this node, and closed
//! when the map drops it.
//!
//! Owns [`Shards`] and [`Replica`]. A replica is a shard, its group, its proposal batcher and two tasks:
//!
//! | task | does | starts | ends |
//! |---|---|---|---|
//! | lead | loads the head when this node becomes leader, drops it when it loses leadership | open | replica closes |
//! | flush | cut, upload, seal, purge ([`super::flusher`]) | open | replica closes |
//! | reconcile | opens and closes replicas as the map changes | [`Shards::run`] | stop token |
//! | repair | replaces copies that are damaged here ([`repair`]) | [`Shards::run_repair`] | stop token |
//!
//! Invariants: a replica is deleted only if the ring's view has known its generation and no longer lists it; a view
//! older than the local disk therefore deletes nothing.
//!
//! Out of scope: when a replica may be read ([`crate::read::live_tails`]).

mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::Volume;
use catalog::GroupKey;
use consensus::{Group, GroupId, Groups};
use model::{BlockId, NodeId, TenantId};
use parking_lot::{Mutex, RwLock};
use process::blocking::LastKnown;
use seeded_bugs::SeededBug;
use shard::cataloging::catalog_client::CatalogClient;
use shard::flush::Flusher;
use shard::live::shard_state::{Shard, ShardOptions};
use shard::store::disk_cache::DiskCache;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wal::Wal;

use super::flusher::{self, FlushContext};
use super::scrub::DamagedLog;
use super::stored_blocks::StoredBlocks;
use crate::membership::ring::RingClient;
use crate::proposals::proposal_batcher::ProposalBatcher;
use crate::proposals::state_machine::ShardMachine;
use crate::proposals::write_pause::WritePause;
use admin_protocol::DiskUsage;
use context::NodeContext;
use process::sleep_unless_stopped;

/// Interval of reconciliation when the ring does not change, so that failed steps are retried.
const POLL: Duration = Duration::from_secs(1);
/// Stagger between attempts to initialize a generation: the preferred node goes first, then the others in order. The
/// shard is unavailable meanwhile, but competing candidates would take longer.
const FOUND_AFTER: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(100);
/// Retry interval of a log replay while the disk is full.
const WAIT_FOR_DISK: Duration = Duration::from_secs(1);
/// Log bytes read per step of a replay.
const REPLAY_BYTES: usize = 8 << 20;

/// The local replica of one generation.
pub(crate) struct Replica {
    pub(crate) key: GroupKey,
    pub(crate) shard: Arc<Shard>,
    pub(crate) group: Group<ShardMachine>,
    pub(crate) batcher: ProposalBatcher,
    pub(crate) pause: Arc<WritePause>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// Components shared by all replicas.
pub(crate) struct ReplicaContext {
    pub(crate) context: NodeContext,
    pub(crate) groups: Groups,
    pub(crate) wal: Wal,
    pub(crate) damaged_log: Arc<DamagedLog>,
    pub(crate) ring: Arc<RingClient>,
    pub(crate) stored: StoredBlocks,
    pub(crate) new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    pub(crate) spool_dir: PathBuf,
    pub(crate) rules: counts::TenantRules,
    pub(crate) heads_max: usize,
    pub(crate) builds: Arc<Semaphore>,
}

pub(crate) struct Shards {
    shared: ReplicaContext,
    replicas: RwLock<BTreeMap<GroupKey, Arc<Replica>>>,
    /// Generations whose log is damaged on this disk.
    damaged: Mutex<BTreeSet<GroupKey>>,
    volume: LastKnown<Volume>,
}

impl Shards {
    pub(crate) fn new(shared: ReplicaContext) -> Self {
        Self {
            shared,
            replicas: RwLock::default(),
            damaged: Mutex::default(),
            volume: LastKnown::new(Volume::default()),
        }
    }

    pub(crate) fn get(&self, key: GroupKey) -> Option<Arc<Replica>> {
        self.replicas.read().get(&key).cloned()
    }

    /// Resolves when the local replica of a generation knows a leader other than `than`. Never resolves without a local
    /// replica.
    pub(crate) async fn other_leader(&self, key: GroupKey, than: NodeId) -> NodeId {
        if let Some(replica) = self.get(key) {
            let mut leadership = replica.group.leadership();
            let is_other = |leader: &NodeId| *leader != than;
            let led = leadership.wait_for(|now| now.leader.as_ref().is_some_and(is_other));
            if let Some(leader) = led.await.and_then(|now| now.leader) {
                return leader;
            }
        }
        std::future::pending().await
    }

    /// All replicas, in the order of their keys.
    pub(crate) fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// Generations that cannot be opened here because their log is damaged.
    pub(crate) fn closed_by_damage(&self) -> Vec<GroupKey> {
        let damaged: Vec<GroupKey> = self.damaged.lock().iter().copied().collect();
        damaged.into_iter().filter(|key| self.get(*key).is_none()).collect()
    }

    /// Shards that hold live spans here.
    pub(crate) fn live(&self) -> Vec<Arc<Shard>> {
        let replicas = self.replicas.read();
        let live = replicas.values().filter(|replica| replica.shard.is_live());
        live.map(|replica| Arc::clone(&replica.shard)).collect()
    }

    /// Tenants that have live spans here.
    pub(crate) fn live_tenants(&self) -> BTreeSet<TenantId> {
        let live = self.live();
        live.iter().flat_map(|shard| shard.head().tenants()).collect()
    }

    /// The heap bytes of all live spans.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.replicas
            .read()
            .values()
            .map(|replica| replica.shard.head().heap_bytes())
            .sum()
    }

    pub(crate) fn disk_cache(&self) -> Option<&DiskCache> {
        self.shared.stored.on_disk.as_deref()
    }

    pub(crate) async fn disk_usage(&self) -> DiskUsage {
        let data_dir = self.shared.context.settings.node.data_dir.clone();
        // The cache gives way, so it fills no volume.
        let cached = self.disk_cache().map_or(0, DiskCache::kept_bytes);
        let mut volume = self.volume.refresh(move || process::volume(&data_dir)).await;
        volume.used_bytes = volume.used_bytes.saturating_sub(cached);
        let (view, me) = (self.shared.ring.ring_view(), self.shared.ring.node());
        // Log bytes that no generation needs do not count as data at risk.
        let holds_copies = view.state.map.uses(me);
        let uploads: usize = self.live().iter().map(|shard| shard.head().spooled_blocks()).sum();
        DiskUsage {
            wal_bytes: if holds_copies { self.shared.wal.usage().used } else { 0 },
            uploads: u32::try_from(uploads).unwrap_or(u32::MAX),
            volume,
        }
    }

    /// Opens the replicas that the map assigns to this node; closes and deletes the retired ones.
    pub(crate) async fn reconcile(&self) {
        let view = self.shared.ring.ring_view();
        let me = self.shared.ring.node();
        let map = &view.state.map;
        let assigned: Vec<(GroupKey, BTreeSet<NodeId>)> = map
            .live_generations()
            .filter(|(_, members)| members.contains(&me))
            .map(|(key, members)| (key, members.clone()))
            .collect();
        for (key, members) in &assigned {
            if self.get(*key).is_none()
                && !self.damaged.lock().contains(key)
                && let Err(error) = self.open(*key, members).await
            {
                if repair::is_damage(&error) {
                    self.damaged.lock().insert(*key);
                }
                let error = telemetry::error_chain(&*error);
                tracing::error!(shard = %key, error, "a generation cannot be opened");
            }
        }
        let is_retired =
            |key| map.has_retired(key) || seeded_bugs::is(SeededBug::ForgetSealed) && map.has_replaced(key);
        for group in self.shared.groups.on_disk() {
            let GroupId::Shard(shard, generation) = group else {
                continue;
            };
            let key = GroupKey { shard, generation };
            if !is_retired(key) {
                continue;
            }
            let replica = self.replicas.write().remove(&key);
            if let Some(replica) = replica {
                replica.close().await;
            }
            match self.shared.groups.delete(group).await {
                Ok(()) => {
                    self.damaged.lock().remove(&key);
                    tracing::info!(shard = %key, "deleted the replica of a retired generation");
                }
                Err(error) => {
                    let error = telemetry::error_chain(&error);
                    tracing::error!(shard = %key, error, "cannot delete the replica of a retired generation");
                }
            }
        }
    }

    async fn open(&self, key: GroupKey, members: &BTreeSet<NodeId>) -> anyhow::Result<()> {
        let shared = &self.shared;
        let view = shared.ring.ring_view();
        let counters = &shared.context.span_counters;
        let shard = Shard::following(key, self.shard_options()).counted_by(counters.of_shard(key));
        let shard = Arc::new(shard);
        counters.watch(&shard);
        let machine = ShardMachine::new(Arc::clone(&shard));
        let group = shared
            .groups
            .open(GroupId::Shard(key.shard, key.generation), machine)
            .await?;
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let preferred = view.state.map.shards.get(&key.shard).map(|record| record.preferred);
        if members.len() == 1 {
            group.found(members).await?;
        } else {
            // Not awaited: it finishes only when other members have opened the group, and they may be waiting for this
            // node to open the next one.
            let me = shared.ring.node();
            let before = members
                .iter()
                .filter(|member| **member < me && preferred != Some(**member));
            let delay = match preferred == Some(me) {
                true => Duration::ZERO,
                false => FOUND_AFTER * u32::try_from(1 + before.count()).unwrap_or(u32::MAX),
            };
            let (group, members, stop) = (group.clone(), members.clone(), stop.clone());
            tasks.spawn(async move {
                let mut leadership = group.leadership();
                tokio::select! {
                    () = stop.cancelled() => return,
                    _ = leadership.wait_for(|now| now.leader.is_some()) => return,
                    () = tokio::time::sleep(delay) => {}
                }
                tokio::select! {
                    () = stop.cancelled() => {}
                    founded = group.found(&members) => if let Err(error) = founded {
                        tracing::warn!(%error, shard = %key, "cannot found a generation");
                    }
                }
            });
        }
        let pause = Arc::<WritePause>::default();
        let flush = FlushContext {
            pause: Arc::clone(&pause),
            flusher: self.flusher(&shard),
            group: group.clone(),
            ring: Arc::clone(&shared.ring),
            context: shared.context.clone(),
            wal: shared.wal.clone(),
            damaged_log: Arc::clone(&shared.damaged_log),
            // Half of the shard's memory limit: the other half fills while the block is built.
            cut_heap_bytes: self.live_bytes_max() / 2,
            builds: Arc::clone(&shared.builds),
        };
        tasks.spawn(flusher::run(flush, stop.clone()));
        tasks.spawn(lead(
            Arc::clone(&shard),
            group.clone(),
            Arc::clone(&shared.ring),
            stop.clone(),
        ));
        let batcher = ProposalBatcher::open(group.clone(), members.len(), &shared.context, &tasks);
        let replica = Replica {
            key,
            shard,
            group,
            batcher,
            pause,
            stop,
            tasks,
        };
        self.replicas.write().insert(key, Arc::new(replica));
        Ok(())
    }

    /// The memory limit of one shard's live spans, in bytes. The node may come to lead every shard that it holds. One
    /// that has just joined holds few, and will get the average.
    fn live_bytes_max(&self) -> usize {
        let (view, me) = (self.shared.ring.ring_view(), self.shared.ring.node());
        let copies = || view.state.map.shards.values().flat_map(|record| &record.members);
        let average = copies().count().div_ceil(view.state.nodes.len().max(1));
        let held = copies().filter(|member| **member == me).count();
        self.shared.heads_max / held.max(average).max(1)
    }

    fn shard_options(&self) -> ShardOptions {
        ShardOptions {
            spool_dir: self.shared.spool_dir.clone(),
            rules: self.shared.rules.clone(),
            live_bytes_max: self.live_bytes_max(),
            wait_for_disk: Arc::new(|| std::thread::sleep(WAIT_FOR_DISK)),
            clock: Arc::clone(&self.shared.context.clock),
            new_block_id: Arc::clone(&self.shared.new_block_id),
        }
    }

    fn flusher(&self, shard: &Arc<Shard>) -> Flusher {
        Flusher {
            shard: Arc::clone(shard),
            store: self.shared.stored.store.clone(),
            catalog: Arc::clone(&self.shared.ring) as Arc<dyn CatalogClient>,
            blocks: Arc::clone(&self.shared.stored.blocks),
            reads: Arc::clone(&self.shared.stored.reads),
            new_block_id: Arc::clone(&self.shared.new_block_id),
        }
    }

    /// Waits until every single-member generation is live, so that a standalone node serves as soon as it starts. Skips
    /// generations with a damaged log, which are replaced later.
    pub(crate) async fn wait_for_single_member_shards(&self, within: Duration) -> anyhow::Result<()> {
        let waiting = async {
            for replica in self.all() {
                let view = self.shared.ring.ring_view();
                let members = view.state.map.live_generations().find(|(key, _)| *key == replica.key);
                // A generation that was retired while it was being opened has no members, and never gets a leader.
                if members.is_none_or(|(_, members)| members.len() > 1) {
                    continue;
                }
                let recovered = replica.group.wait_recovered(within).await;
                while replica.group.damage().is_none() {
                    if replica.shard.is_live() {
                        break;
                    }
                    recovered.as_ref().map_err(|error| anyhow::anyhow!("{error}"))?;
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(within, waiting).await?
    }

    /// Reconciles the replicas with the shard map until stopped.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut views = self.shared.ring.views();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(POLL) => {}
            }
            self.reconcile().await;
        }
    }

    /// Waits, for at most `within`, until the entries now in the logs are applied locally.
    pub(crate) async fn wait_until_applied(&self, within: Duration) {
        let ends: Vec<_> = self
            .all()
            .into_iter()
            .map(|replica| (replica.group.status().last, replica))
            .collect();
        let applied = async {
            for (last, replica) in ends {
                while replica.group.status().applied < last {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            }
        };
        // Without a majority the entries may never be applied.
        let _ = tokio::time::timeout(within, applied).await;
    }

    /// Closes all replicas; their groups stay open.
    pub(crate) async fn close(&self) {
        let replicas = std::mem::take(&mut *self.replicas.write());
        futures::future::join_all(replicas.values().map(|replica| replica.close())).await;
    }
}

impl Replica {
    async fn close(&self) {
        self.stop.cancel();
        self.batcher.close();
        self.tasks.close();
        self.tasks.wait().await;
        let shard = Arc::clone(&self.shard);
        // No other node would count these spans. An error is a panic, which has been reported.
        let _ = tokio::task::spawn_blocking(move || shard.count_spans()).await;
    }
}

/// Keeps the shard's live spans in memory while this node is its leader.
async fn lead(shard: Arc<Shard>, group: Group<ShardMachine>, ring: Arc<RingClient>, stop: CancellationToken) {
    let mut leadership = group.leadership();
    let mut views = ring.views();
    loop {
        let now = leadership.current();
        let watermark = ring.watermark(shard.group());
        let fits = shard.head().fits(watermark);
        if now.is_leader && (!shard.is_live() || !fits) {
            let filled = tokio::select! {
                () = stop.cancelled() => return,
                filled = replay_tail(&shard, &group, &ring) => filled,
            };
            match filled {
                Ok(true) => tracing::info!(shard = %shard.group(), term = now.term, "loaded the live spans as leader"),
                Ok(false) => {}
                // A damaged replica is replaced, so stop retrying.
                Err(_) if group.damage().is_some() => return,
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), shard = %shard.group(), "cannot replay the log tail yet");
                    if !sleep_unless_stopped(RETRY, &stop).await {
                        return;
                    }
                }
            }
            continue;
        }
        if !now.is_leader && shard.is_live() {
            let shard = Arc::clone(&shard);
            let on_leadership_lost = tokio::task::spawn_blocking(move || shard.on_leadership_lost());
            if on_leadership_lost.await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = leadership.changed_from(now) => if changed.is_none() { return },
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

/// Replays the log tail into the head. Entries committed by earlier leaders are applied first.
async fn replay_tail(shard: &Arc<Shard>, group: &Group<ShardMachine>, ring: &Arc<RingClient>) -> anyhow::Result<bool> {
    group.read_index().await?;
    let (shard, group, watermark) = (Arc::clone(shard), group.clone(), ring.watermark(shard.group()));
    let filling = tokio::task::spawn_blocking(move || {
        let read = |after, upto| {
            let (entries, reached) = group.committed_entries(after, upto, REPLAY_BYTES)?;
            let entries = entries
                .into_iter()
                .map(|(at, payload)| (at.index, payload.data().clone()));
            anyhow::Ok((entries.collect(), reached))
        };
        shard.fill(watermark, read, || group.is_leader())
    });
    filling.await?
}

//! Write routing: forwards a sub-batch from the receiving node to its shard's leader, with retries.
//!
//! Owns [`Router`]. Any node is a gateway. A write takes at most one hop: a node that is not the leader replies with
//! the leader's id. A sub-batch is retried after a change of leader or of generation, since the log deduplicates it.
//!
//! The leader also applies the per-trace limits ([`TraceLimiter`]); the receiving node reports dropped spans to the
//! client.
//!
//! Invariants: success means committed; forwarded writes have their own byte budget on the leader; retries end after
//! [`STORE_TIMEOUT`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::GroupKey;
use consensus::ring::{HashRange, ShardRecord};
use model::backoff::Backoff;
use model::{NodeId, ShardId, TenantId};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use settings::ByteSize;
use shard::cataloging::catalog_client::CatalogClient as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wire::frame::SubBatch;
use wire::ingest::TraceExcess;

use super::trace_limits::{Admitted, TraceLimiter};
use super::writer::heads_are_full;
use crate::membership::ring::RingClient;
use crate::proposals::pacing::RequestSize;
use crate::proposals::proposal_batcher::WriteError;
use crate::storage::shards::{Replica, Shards};
use backend::api_error::{ApiError, Kind};
use peer::PeerTransport;
use peer::call::{CallError, Store};

/// Long enough for an election, shorter than the ten seconds after which exporters give up.
const STORE_TIMEOUT: Duration = Duration::from_secs(9);
/// Timeout of one forwarded write, whose commit may have to wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// Capacity of the leader cache; a shard has one or two generations at a time.
const LEADERS_MAX: usize = 16_384;

pub(crate) struct Router {
    ring: Arc<RingClient>,
    shards: Arc<Shards>,
    peers: Option<PeerTransport>,
    leaders: Mutex<HashMap<GroupKey, NodeId>>,
    limiter: TraceLimiter,
    heads_max: usize,
    /// The byte budget for forwarded writes that are not committed yet.
    forwarded: Arc<Semaphore>,
    forwarded_max: usize,
}

impl Router {
    pub(crate) fn new(
        ring: Arc<RingClient>,
        shards: Arc<Shards>,
        peers: Option<PeerTransport>,
        limiter: TraceLimiter,
        heads_max: usize,
        forwarded_max: usize,
    ) -> Self {
        let forwarded_max = forwarded_max.min(Semaphore::MAX_PERMITS);
        Self {
            ring,
            shards,
            peers,
            leaders: Mutex::default(),
            limiter,
            heads_max,
            forwarded: Arc::new(Semaphore::new(forwarded_max)),
            forwarded_max,
        }
    }

    /// Resolves when the sub-batch is committed, with the spans that the leader dropped; `None` if the shard no longer
    /// owns `range`, so that the caller must split these spans again. If it is forwarded, it waits for others until `due`.
    ///
    /// Cancel: the sub-batch may still be committed.
    pub(crate) async fn store(
        &self,
        shard: ShardId,
        range: HashRange,
        sub_batch: SubBatch,
        size: RequestSize,
        due: Instant,
    ) -> Result<Option<TraceExcess>, ApiError> {
        let storing = async {
            let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
            let mut tries = 0_usize;
            loop {
                let view = self.ring.ring_view();
                let owns = |record: &&ShardRecord| record.range == range || seeded_bugs::is(SeededBug::StoresByOldMap);
                let Some(record) = view.state.map.shards.get(&shard).filter(owns) else {
                    return Ok(None);
                };
                let epoch = view.state.map.epoch;
                let key = record.key();
                let target = self.target(record, tries);
                let outcome = if target == self.ring.node() {
                    self.store_locally(key, sub_batch.clone(), size).await
                } else {
                    tokio::select! {
                        outcome = self.forward(target, key, &sub_batch, size, due) => outcome,
                        // The hanging node may still have stored the sub-batch.
                        leader = self.shards.other_leader(key, target) => Err(WriteError::NotLeader(Some(leader))),
                    }
                };
                match outcome {
                    Ok(left_out) => {
                        self.cache_leader(key, Some(target));
                        return Ok(Some(left_out));
                    }
                    Err(WriteError::Refused(refusal)) => return Err(refusal),
                    // Ignore a hint that points back to the node that gave it.
                    Err(WriteError::NotLeader(leader)) => {
                        self.cache_leader(key, leader.filter(|leader| *leader != target))
                    }
                    Err(WriteError::Sealed) => {
                        let mut views = self.ring.views();
                        let newer = views.wait_for(|view| view.state.map.epoch > epoch);
                        // Retry even if no newer view arrives; the retry then goes to the same node.
                        let _ = tokio::time::timeout(PAUSE_MAX, newer).await;
                    }
                }
                tries += 1;
                // Follow a leader hint at once, but back off after a few tries.
                if tries > 2 || !self.leaders.lock().contains_key(&key) {
                    let _ = tokio::time::timeout(backoff.next_pause(), self.shards.other_leader(key, target)).await;
                }
            }
        };
        tokio::time::timeout(STORE_TIMEOUT, storing)
            .await
            .map_err(|_| self.no_leader(shard))?
    }

    fn no_leader(&self, shard: ShardId) -> ApiError {
        let tls = self.peers.as_ref().and_then(PeerTransport::tls);
        let mut files = tls.iter().flat_map(|tls| tls.certificate_files());
        let cause = match files.any(|file| file.has_expired(self.ring.now().unix_nanos)) {
            true => "; this node's certificate for other nodes has expired (cluster.tls)",
            false => "",
        };
        ApiError::new(
            Kind::Unavailable,
            format!("shard {shard} has no leader that answers{cause}"),
        )
    }

    /// The node to try: the leader if it is known, otherwise the preferred node first and then each member in turn.
    pub(crate) fn target(&self, record: &ShardRecord, tries: usize) -> NodeId {
        let key = record.key();
        if let Some(replica) = self.shards.get(key)
            && let Some(leader) = replica.group.leader()
        {
            return leader;
        }
        if let Some(leader) = self.leaders.lock().get(&key) {
            return *leader;
        }
        if tries == 0 {
            return record.preferred;
        }
        let at = tries % record.members.len().max(1);
        record.members.iter().nth(at).copied().unwrap_or(record.preferred)
    }

    fn cache_leader(&self, key: GroupKey, leader: Option<NodeId>) {
        let mut leaders = self.leaders.lock();
        match leader {
            Some(leader) => {
                if leaders.len() >= LEADERS_MAX {
                    leaders.clear();
                }
                leaders.insert(key, leader);
            }
            None => {
                leaders.remove(&key);
            }
        }
    }

    /// Checks `live_traces_max` if `shard` is led here. Remote leaders check it themselves.
    pub(crate) fn check_live_traces(&self, shard: ShardId, tenant: &TenantId) -> Result<(), ApiError> {
        let view = self.ring.ring_view();
        let record = view.state.map.shards.get(&shard);
        match record.and_then(|record| self.shards.get(record.key())) {
            Some(replica) if replica.shard.is_live() => {
                self.limiter.check_live_traces(&replica.shard, tenant).map(drop)
            }
            _ => Ok(()),
        }
    }

    async fn store_locally(
        &self,
        key: GroupKey,
        sub_batch: SubBatch,
        size: RequestSize,
    ) -> Result<TraceExcess, WriteError> {
        match self.shards.get(key) {
            Some(replica) => self.store_unless_paused(&replica, sub_batch, size).await,
            // The replica is still being opened.
            None => Err(WriteError::NotLeader(None)),
        }
    }

    async fn store_unless_paused(
        &self,
        replica: &Replica,
        sub_batch: SubBatch,
        size: RequestSize,
    ) -> Result<TraceExcess, WriteError> {
        replica.pause.check().map_err(WriteError::Refused)?;
        let left_out = self.store_limited(replica, sub_batch, size).await?;
        // The last flush may have missed spans that were applied after the pause began.
        replica.pause.check().map_err(WriteError::Refused)?;
        Ok(left_out)
    }

    /// Stores the spans that are within the per-trace limits.
    async fn store_limited(
        &self,
        replica: &Replica,
        sub_batch: SubBatch,
        size: RequestSize,
    ) -> Result<TraceExcess, WriteError> {
        // A retry skips the limits: its spans are already counted in their traces and would not fit twice.
        if replica.shard.has_stored(sub_batch.header().hash.0) {
            return replica
                .batcher
                .submit(sub_batch, size)
                .await
                .map(|()| TraceExcess::default());
        }
        let Admitted {
            sub_batch,
            left_out,
            guard,
        } = self
            .limiter
            .admit(&replica.shard, sub_batch)
            .await
            .map_err(WriteError::Refused)?;
        if let Some(sub_batch) = sub_batch {
            replica.batcher.submit(sub_batch, size).await?;
        }
        drop(guard);
        Ok(left_out)
    }

    async fn forward(
        &self,
        node: NodeId,
        key: GroupKey,
        sub_batch: &SubBatch,
        size: RequestSize,
        due: Instant,
    ) -> Result<TraceExcess, WriteError> {
        let Some(peers) = &self.peers else {
            return Err(WriteError::NotLeader(None));
        };
        let (group, frame) = (key, sub_batch.frame().clone());
        let is_small = size == RequestSize::Small;
        let store = Store { group, frame, is_small };
        let response = peers.forward(node, store, due, REQUEST_TIMEOUT).await;
        response.map_err(|error| match error {
            CallError::NotLeader(leader) => WriteError::NotLeader(leader),
            CallError::Sealed => WriteError::Sealed,
            CallError::Refused(refusal) => WriteError::Refused(refusal),
            CallError::Transport(_) | CallError::Malformed => WriteError::NotLeader(None),
        })
    }

    /// Stores a forwarded sub-batch.
    pub(crate) async fn store_forwarded(
        &self,
        key: GroupKey,
        frame: Bytes,
        size: RequestSize,
    ) -> Result<TraceExcess, WriteError> {
        let refused = |refusal| Err(WriteError::Refused(refusal));
        if self.shards.heap_bytes() >= self.heads_max {
            return refused(heads_are_full(self.heads_max));
        }
        let cost = u32::try_from(frame.len().clamp(1, self.forwarded_max)).unwrap_or(u32::MAX);
        let Ok(_permit) = Arc::clone(&self.forwarded).try_acquire_many_owned(cost) else {
            return refused(ApiError::over_limit(
                Kind::Throttled,
                "the leader of the shard has too many forwarded bytes in flight",
                ("memory.in_flight", ByteSize(self.forwarded_max as u64)),
                "send it again",
            ));
        };
        let sub_batch = match SubBatch::decode(frame) {
            Ok(sub_batch) => sub_batch,
            Err(error) => return refused(ApiError::new(Kind::Rejected, error.to_string())),
        };
        // A malformed entry would stop the group on every member.
        let is_well_formed = sub_batch
            .contents()
            .is_ok_and(|contents| contents.spans().all(|span| span.is_ok()));
        if !is_well_formed {
            return refused(ApiError::new(Kind::Rejected, "the sub-batch is malformed"));
        }
        match self.shards.get(key) {
            Some(replica) => match replica.group.leader() {
                Some(leader) if leader != self.ring.node() => Err(WriteError::NotLeader(Some(leader))),
                _ => self.store_unless_paused(&replica, sub_batch, size).await,
            },
            None if self.ring.ring_view().state.map.has_replaced(key) => Err(WriteError::Sealed),
            None => Err(WriteError::NotLeader(None)),
        }
    }
}

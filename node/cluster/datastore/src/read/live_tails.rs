//! Reads the live (unflushed) spans for a query, from local shard leaders and from remote ones.
//!
//! Owns [`LiveTails`]. A locally led generation is read in place, once a majority has confirmed the leadership. For a
//! generation led elsewhere this node keeps a *mirror* while queries use it: the leader sends the committed log entries
//! that the mirror lacks, and the mirror replays them as a new leader replays its own tail. So a query joins traces
//! across blocks and all tails on one node, and the next query fetches only the entries added since. Mirrors
//! are the fallback for tails that no leader scans ([`super::live_scans`]).
//!
//! Invariants:
//! - a mirror has exactly the committed entries above a watermark, up to a position that a majority confirmed after the
//!   query began;
//! - without a majority, a result has the entries that one member knows to be committed and is marked as partial;
//!   queries stop waiting for a majority after a long outage ([`quorum_loss`]) or when the generation is retired
//!   ([`ended`]);
//! - all mirrors together stay within a memory budget; a tail that does not fit, or cannot be fetched in time, is
//!   reported as missing;
//! - a mirror unused for [`IDLE_MAX`] is dropped.
//!
//! Out of scope: querying the spans (`search`).

mod ended;
mod leaders;
mod quorum_loss;
mod stuck_generations;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::GroupKey;
use consensus::{ConsensusError, Kind};
use model::{LogIndex, NodeId};
use parking_lot::Mutex;
use shard::live::shard_state::{Shard, ShardOptions};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::leaders::LeaderHints;
pub(crate) use self::leaders::LiveGeneration;
use self::quorum_loss::{QUORUM_WAIT, QuorumLosses, QuorumOf};
pub(crate) use self::stuck_generations::SALVAGE_ADVICE;
use super::pins::Pins;
use crate::membership::ring::RingClient;
use crate::storage::shards::{Replica, Shards};
use backend::api_error::{self, ApiError};
use backend::querier::Consistency;
use peer::PeerTransport;
use peer::call::{self, CallError, CopyTail, ReadTail, TailPage};
use peer::request::{PeerResponse, TailEntry};
use process::sleep_unless_stopped;
use telemetry::metrics::Metrics;
use telemetry::notice::Notices;

/// Timeout for a majority to confirm a leader (ReadIndex).
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of one request to a peer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// Timeout for reading the tail from any member, unconfirmed.
const UNCONFIRMED_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout per member, short enough that two hanging members leave time for the third.
const UNCONFIRMED_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Log bytes in one response.
const PAGE_BYTES: usize = 2 << 20;
/// A mirror is evicted after being unused for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
const EVICT_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct LiveTails {
    pub(crate) ring: Arc<RingClient>,
    pub(crate) shards: Arc<Shards>,
    /// `None` on a standalone node.
    pub(crate) peers: Option<PeerTransport>,
    /// The options of mirrors, which build no blocks.
    pub(crate) options: ShardOptions,
    /// The memory budget of all mirrors together.
    pub(crate) bytes_max: usize,
    pub(crate) slots: Mutex<HashMap<GroupKey, Arc<Slot>>>,
    pub(crate) losses: QuorumLosses,
    pub(crate) leaders: LeaderHints,
    pub(super) pins: Pins,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) notices: Arc<Notices>,
}

/// The cache slot for one generation's mirror.
#[derive(Default)]
pub(crate) struct Slot {
    mirror: tokio::sync::Mutex<Option<Mirror>>,
    /// The mirror's shard, readable while it is being filled.
    shard: Mutex<Option<Arc<Shard>>>,
    leader: Mutex<Option<NodeId>>,
    /// The time of the last use, on the monotonic clock.
    last_used: Mutex<Duration>,
}

struct Mirror {
    shard: Arc<Shard>,
    reached: LogIndex,
}

/// The shards that can be read now, and descriptions of the unreadable ones.
#[derive(Default)]
pub(crate) struct ReadableShards {
    pub(crate) shards: Vec<Arc<Shard>>,
    /// Each shard's head epoch at the time it was confirmed.
    lives: Vec<u64>,
    /// The first and last hash of each shard.
    pub(crate) ranges: BTreeMap<GroupKey, (u64, u64)>,
    pub(crate) missing: Vec<String>,
    /// Whether a generation was left out because it was retired.
    pub(crate) has_retired: bool,
}

impl ReadableShards {
    pub(crate) fn add(&mut self, LiveGeneration { key, range, .. }: &LiveGeneration, shard: Arc<Shard>, life: u64) {
        self.shards.push(shard);
        self.lives.push(life);
        self.ranges.insert(*key, (range.first, range.last));
    }

    /// Whether reads since the confirmation are complete: no shard has dropped its spans meanwhile.
    pub(crate) fn is_complete(&self) -> bool {
        let lives = self.shards.iter().map(|shard| shard.head_epoch());
        lives.zip(&self.lives).all(|(now, then)| now == Some(*then))
    }
}

/// The upper bound of the log entries that a member sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogBound {
    /// Up to the index that a majority confirms now.
    Confirmed,
    /// Up to the index that was confirmed for the first page.
    Known(LogIndex),
    /// Up to the member's own commit index, leader or not.
    Unconfirmed,
}

enum TailError {
    /// A retry may succeed.
    Transient(String),
    /// No retry within this query can succeed.
    Permanent(String),
}

impl LiveTails {
    /// Makes the local view of the ring as new as `consistency` demands. Returns a warning if that fails.
    pub(crate) async fn confirm_ring(&self, consistency: Consistency) -> Option<String> {
        let is_new = consistency != Consistency::Strict || self.is_confirmed(QuorumOf::Ring).await;
        (!is_new).then(|| "the ring has no majority: recently flushed or moved spans may be missing".to_owned())
    }

    /// The tails of `generations` at the given `consistency`, and the generations that cannot be read.
    pub(crate) async fn readable(&self, generations: &[LiveGeneration], consistency: Consistency) -> ReadableShards {
        let mut readable = ReadableShards::default();
        let reading = generations.iter().map(|LiveGeneration { key, members, .. }| {
            let reading = self.read(*key, members, consistency);
            ended::unless_ended(self.ring.views(), *key, reading)
        });
        for (generation, outcome) in generations.iter().zip(futures::future::join_all(reading).await) {
            match outcome {
                Some(Ok((shard, life, warning))) => {
                    readable.add(generation, shard, life);
                    readable.missing.extend(warning);
                }
                Some(Err(missing)) => readable.missing.push(missing),
                None => readable.has_retired = true,
            }
        }
        readable
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.peers.is_none()
    }

    /// Reads one generation's tail. Returns the shard, its head epoch, and a warning if spans may be missing.
    async fn read(
        &self,
        key: GroupKey,
        members: &BTreeSet<NodeId>,
        consistency: Consistency,
    ) -> Result<(Arc<Shard>, u64, Option<String>), String> {
        let missing = |why: &str| format!("live spans of shard {key}: {why}");
        if consistency == Consistency::Stale {
            let copy = self.read_unconfirmed(key, members).await;
            let (shard, life, _) = copy.ok_or_else(|| missing("none of its nodes answers"))?;
            return Ok((shard, life, None));
        }
        let (group, begun) = (QuorumOf::Shard(key), Instant::now());
        let deadline = begun + QUORUM_WAIT;
        let mut why = "no majority confirms the leader".to_owned();
        for tries in 0.. {
            if self.losses.is_prolonged(group) {
                break;
            }
            let reading = tokio::time::timeout_at(deadline, self.try_read(key, members, tries));
            why = match reading.await {
                Ok(Ok((shard, life))) => {
                    self.losses.clear(group);
                    return Ok((shard, life, None));
                }
                Ok(Err(TailError::Permanent(why))) => return Err(missing(&why)),
                Ok(Err(TailError::Transient(why))) => why,
                Err(_) => "no answer in time".to_owned(),
            };
            if self.peers.is_none() {
                break;
            }
            if Instant::now() + PAUSE >= deadline {
                self.losses.record(group, begun);
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        // A single-member group has no other replica.
        let copy = match members.len() > 1 && self.peers.is_some() {
            true => self.read_unconfirmed(key, members).await,
            false => None,
        };
        let (shard, life, member) = copy.ok_or_else(|| missing(&why))?;
        let warning = missing(&format!(
            "{why}; the answer has the copy of node {member}, which may lack the newest spans"
        ));
        Ok((shard, life, Some(warning)))
    }

    /// Reads from any member, this node first: stale spans are better than none if the result is marked as partial.
    async fn read_unconfirmed(&self, key: GroupKey, members: &BTreeSet<NodeId>) -> Option<(Arc<Shard>, u64, NodeId)> {
        let me = self.ring.node();
        // A current or very recent leader already has the spans in memory.
        if let Some(replica) = self.shards.get(key)
            && let Some(life) = replica.shard.head_epoch()
        {
            return Some((Arc::clone(&replica.shard), life, me));
        }
        let slot = Arc::clone(self.slots.lock().entry(key).or_default());
        let reading = async {
            let (local, remote): (Vec<_>, Vec<_>) = members.iter().copied().partition(|member| *member == me);
            for member in local.into_iter().chain(remote) {
                if let Ok((shard, life)) = self.read_mirror(key, member, &slot, LogBound::Unconfirmed).await {
                    return Some((shard, life, member));
                }
            }
            None
        };
        tokio::time::timeout(UNCONFIRMED_READ_TIMEOUT, reading).await.ok()?
    }

    async fn try_read(
        &self,
        key: GroupKey,
        members: &BTreeSet<NodeId>,
        tries: usize,
    ) -> Result<(Arc<Shard>, u64), TailError> {
        let replica = self.shards.get(key);
        if let Some(replica) = &replica
            && (members.len() == 1 || replica.group.is_leader())
        {
            return read_local(replica, members.len()).await;
        }
        if self.peers.is_none() {
            return Err(TailError::Transient("they are on another node".to_owned()));
        }
        let slot = Arc::clone(self.slots.lock().entry(key).or_default());
        let leader = replica
            .and_then(|replica| replica.group.leader())
            .or(*slot.leader.lock());
        let next_member = members.iter().nth(tries % members.len().max(1)).copied();
        let leader = leader.filter(|_| tries % 3 < 2);
        let Some(target) = leader.or(next_member) else {
            return Err(TailError::Transient("the shard has no members".to_owned()));
        };
        if target == self.ring.node() {
            return Err(TailError::Transient("the leader is unknown".to_owned()));
        }
        tokio::select! {
            read = self.read_mirror(key, target, &slot, LogBound::Confirmed) => read,
            next = self.shards.other_leader(key, target), if leader.is_some() => {
                Err(TailError::Transient(format!("node {next} has become the leader")))
            }
        }
    }

    /// Requests a page of log entries from a member, which may be this node.
    async fn fetch(
        &self,
        target: NodeId,
        group: GroupKey,
        after: LogIndex,
        upto: LogBound,
    ) -> Result<TailPage, CallError> {
        let unavailable = |reason: String| CallError::Refused(ApiError::new(api_error::Kind::Unavailable, reason));
        if target == self.ring.node() {
            return call::outcome::<ReadTail>(self.serve_tail(group, after, upto).await.map_err(unavailable)?);
        }
        let peers = self
            .peers
            .as_ref()
            .ok_or_else(|| unavailable(format!("node {target} does not answer")))?;
        let read = |upto| peers.ask(target, ReadTail { group, after, upto }, REQUEST_TIMEOUT);
        let page = match upto {
            LogBound::Confirmed => read(None).await?,
            LogBound::Known(upto) => read(Some(upto)).await?,
            LogBound::Unconfirmed => {
                peers
                    .ask(target, CopyTail { group, after }, UNCONFIRMED_REQUEST_TIMEOUT)
                    .await?
            }
        };
        let bytes = page.entries.iter().map(|entry| entry.command.len() as u64);
        self.metrics.mirrored_bytes.inc_by(bytes.sum());
        Ok(page)
    }

    /// Catches the mirror up with the log of `target`.
    async fn read_mirror(
        &self,
        key: GroupKey,
        target: NodeId,
        slot: &Slot,
        mut upto: LogBound,
    ) -> Result<(Arc<Shard>, u64), TailError> {
        let mut held = slot.mirror.lock().await;
        *slot.last_used.lock() = self.options.clock.monotonic();
        let watermark = self.ring.watermark(key);
        // A flush seldom ends on a page boundary; if the mirror straddles the watermark, the log above it is fetched
        // again.
        let is_usable = |mirror: &Mirror| mirror.reached >= watermark && mirror.shard.head().fits(watermark);
        if !held.as_ref().is_some_and(is_usable) {
            *held = None;
        }
        // If the query is cancelled, the entries read so far stay in the mirror for the next query.
        let mirror = held.get_or_insert_with(|| Mirror {
            shard: Arc::new(Shard::starting_after(key, watermark, self.options.clone())),
            reached: watermark,
        });
        mirror.shard.head().drop_to(watermark);
        *slot.shard.lock() = Some(Arc::clone(&mirror.shard));
        loop {
            let (entries, reached, applied) = match self.fetch(target, key, mirror.reached, upto).await {
                Ok(TailPage { entries, reached, upto }) => (entries, reached, upto),
                Err(CallError::NotLeader(leader)) => {
                    *slot.leader.lock() = leader;
                    return Err(TailError::Transient("the leader is unknown".to_owned()));
                }
                // The log purged entries that are now in blocks; a newer catalog will arrive here shortly.
                Err(CallError::Refused(refusal)) => return Err(TailError::Transient(refusal.message.to_string())),
                Err(CallError::Transport(_)) => {
                    return Err(TailError::Transient(format!("node {target} does not answer")));
                }
                Err(CallError::Sealed | CallError::Malformed) => {
                    return Err(TailError::Permanent(format!(
                        "node {target} runs an incompatible version"
                    )));
                }
            };
            if upto != LogBound::Unconfirmed {
                *slot.leader.lock() = Some(target);
                upto = LogBound::Known(applied);
            }
            let shard = Arc::clone(&mirror.shard);
            let replaying = tokio::task::spawn_blocking(move || {
                entries
                    .iter()
                    .try_for_each(|entry| shard.append_mirrored(entry.index, &entry.command, &entry.repeats))
            });
            match replaying.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(TailError::Permanent(format!("they cannot be read: {error}"))),
                Err(_) => return Err(TailError::Permanent("the task that reads them failed".to_owned())),
            }
            if reached <= mirror.reached && reached < applied {
                // An incomplete tail must not be reported as complete.
                return Err(TailError::Transient(format!("node {target} sent an incomplete log")));
            }
            mirror.reached = mirror.reached.max(reached);
            if self.bytes() > self.bytes_max {
                *slot.shard.lock() = None;
                *held = None;
                return Err(TailError::Permanent(format!(
                    "they are on another node, and too many to be read here: more than {} bytes, half of the memory for live spans",
                    self.bytes_max
                )));
            }
            if mirror.reached >= applied {
                // A mirror never drops and reloads its spans, so its head epoch is constant.
                return Ok((Arc::clone(&mirror.shard), mirror.shard.head_epoch().unwrap_or_default()));
            }
        }
    }

    /// The heap bytes of all mirrors.
    pub(crate) fn bytes(&self) -> usize {
        let slots: Vec<_> = self.slots.lock().values().cloned().collect();
        let bytes = slots.iter().map(|slot| {
            let shard = slot.shard.lock();
            shard.as_ref().map_or(0, |shard| shard.head().heap_bytes())
        });
        bytes.sum()
    }

    /// Drops idle mirrors and pins, and reports stuck generations.
    pub(crate) async fn evict_idle(self: Arc<Self>, stop: CancellationToken) {
        let mut stuck = BTreeSet::new();
        while sleep_unless_stopped(EVICT_EVERY, &stop).await {
            let now = self.options.clock.monotonic();
            let is_used = |slot: &Arc<Slot>| now.saturating_sub(*slot.last_used.lock()) < IDLE_MAX;
            self.slots.lock().retain(|_, slot| is_used(slot));
            self.pins.expire();
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.report_stuck_generations(&mut stuck) => {}
            }
        }
    }

    /// Serves a peer's request for the committed entries above `after` in a local log. The response has the entries, or
    /// names the actual leader without its address.
    ///
    /// Errors: the entries cannot be sent; the text gives the reason.
    pub(crate) async fn serve_tail(
        &self,
        key: GroupKey,
        after: LogIndex,
        upto: LogBound,
    ) -> Result<PeerResponse, String> {
        let not_leader = |leader| Ok(PeerResponse::NotLeader { leader, address: None });
        let Some(replica) = self.shards.get(key) else {
            return not_leader(None);
        };
        if upto != LogBound::Unconfirmed && !replica.group.is_leader() {
            return not_leader(replica.group.leader().filter(|leader| *leader != self.ring.node()));
        }
        let upto = match upto {
            LogBound::Known(upto) => upto,
            LogBound::Unconfirmed => replica.shard.applied(),
            LogBound::Confirmed => {
                let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, replica.group.read_index()).await;
                match confirmed {
                    Ok(Ok(index)) => index,
                    Ok(Err(ConsensusError::NotLeader { leader, .. })) => return not_leader(leader),
                    Ok(Err(_)) | Err(_) => return Err("no majority confirmed the leader".to_owned()),
                }
            }
        };
        let upto = replica.shard.sealed().map_or(upto, |sealed| sealed.min(upto));
        if after >= upto {
            return Ok(PeerResponse::Tail {
                entries: Vec::new(),
                reached: after,
                upto,
            });
        }
        let reading = tokio::task::spawn_blocking(move || {
            let start = replica.shard.replay_start(after);
            let (entries, reached) = replica.group.committed_entries(start, upto, PAGE_BYTES)?;
            let entries: Vec<TailEntry> = entries
                .into_iter()
                .map(|(at, payload)| TailEntry {
                    index: at.index,
                    repeats: replica.shard.duplicate_positions(at.index),
                    command: Bytes::clone(payload.data()),
                })
                .collect();
            // The record of duplicate entries is dropped once their log range is flushed.
            let is_unflushed = replica.shard.flushed() <= after;
            Ok::<_, ConsensusError>((entries, reached, is_unflushed))
        });
        let purged = "the log was purged after a flush that this node has not seen yet";
        match reading.await {
            Ok(Ok((entries, reached, true))) => Ok(PeerResponse::Tail { entries, reached, upto }),
            Ok(Ok(_)) => Err(purged.to_owned()),
            Ok(Err(error)) if error.kind() == Kind::Rejected => Err(purged.to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the task that reads the log failed".to_owned()),
        }
    }
}

async fn read_local(replica: &Replica, members: usize) -> Result<(Arc<Shard>, u64), TailError> {
    let Some(life) = replica.shard.head_epoch() else {
        return Err(TailError::Transient("they are being replayed from the log".to_owned()));
    };
    // A single-member group needs no confirmation of its leader.
    if members > 1 {
        let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, replica.group.read_index()).await;
        if !matches!(confirmed, Ok(Ok(_))) {
            return Err(TailError::Transient("no majority confirmed the leader".to_owned()));
        }
    }
    Ok((Arc::clone(&replica.shard), life))
}

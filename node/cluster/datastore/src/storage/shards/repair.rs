//! Repair of shard replicas whose local log is corrupt (bit rot, a missing segment).
//!
//! | state of the generation | action |
//! |---|---|
//! | in use | a new generation starts with the same members, so its log is intact on all of them |
//! | sealed, with other replicas | those flush it; the local replica no longer leads, and is deleted afterwards |
//! | sealed, no other replica | intact entries are flushed here; lost ones are reported |
//!
//! Invariants: a replica that has lost entries neither votes nor leads again; no readable entry is deleted before it is
//! in a block.
//!
//! Out of scope: finding damage while its spans are in memory ([`crate::storage::scrub`]); a damaged ring, without
//! which a node does not start (`vivace salvage`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::GroupKey;
use consensus::ring::{Body, RingCommandError};
use consensus::{ConsensusError, GroupId, Kind};
use shard::live::shard_state::Shard;
use tokio_util::sync::CancellationToken;

use super::{REPLAY_BYTES, Shards};
use crate::membership::placement;
use process::sleep_unless_stopped;

const POLL: Duration = Duration::from_secs(1);
/// Delay after a failure, usually of the object store.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const STEP_ASIDE_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether opening a replica failed because its log is corrupt.
pub(super) fn is_damage(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<ConsensusError>();
    error.is_some_and(|error| error.kind() == Kind::Corrupt)
}

impl Shards {
    /// Replaces damaged copies until stopped.
    pub(crate) async fn run_repair(self: Arc<Self>, stop: CancellationToken) {
        let mut pause = POLL;
        while sleep_unless_stopped(pause, &stop).await {
            let repairing = async {
                self.find_damage().await;
                self.replace_damaged().await?;
                self.salvage_sole_copies().await
            };
            // Cancellation leaves the log unchanged, and at worst an orphan object.
            let repaired = tokio::select! {
                () = stop.cancelled() => return,
                repaired = repairing => repaired,
            };
            pause = POLL;
            if let Err(error) = repaired {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot replace a damaged shard yet; retrying"
                );
                pause = RETRY_AFTER;
            }
        }
    }

    /// Handles replicas found to be damaged while in use: they give up leadership, and are closed if they have stopped
    /// or are the only voter.
    async fn find_damage(&self) {
        for replica in self.all() {
            let Some(error) = replica.group.damage() else { continue };
            let is_new = self.damaged.lock().insert(replica.key);
            if is_new {
                let error = telemetry::error_chain(&error);
                tracing::error!(shard = %replica.key, error, "the log of a shard is damaged on this node; replacing the generation");
            }
            let status = replica.group.status();
            if status.voters.len() > 1 && status.is_running {
                // The replica still counts toward the majority that flushes the rest.
                if is_new {
                    replica.group.step_down(STEP_ASIDE_TIMEOUT).await;
                }
                continue;
            }
            self.replicas.write().remove(&replica.key);
            replica.close().await;
            self.shared.groups.close(group_of(replica.key)).await;
        }
    }

    /// Begins the next generation of damaged shards that are in use.
    async fn replace_damaged(&self) -> anyhow::Result<()> {
        let damaged: BTreeSet<GroupKey> = self.damaged.lock().clone();
        if damaged.is_empty() {
            return Ok(());
        }
        let view = self.shared.ring.ring_view();
        let Some(shards) = placement::reopened(&view.state.map, &damaged) else {
            return Ok(());
        };
        let epoch = view.state.map.epoch;
        match self.shared.ring.command(Body::SetShardMap { epoch, shards }).await? {
            // The map was changed concurrently.
            Ok(_) | Err(RingCommandError::WrongEpoch { .. }) => Ok(()),
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn salvage_sole_copies(&self) -> anyhow::Result<()> {
        let damaged: Vec<GroupKey> = self.damaged.lock().iter().copied().collect();
        let me = BTreeSet::from([self.shared.ring.node()]);
        for key in damaged {
            let view = self.shared.ring.ring_view();
            let sealed = view.state.map.sealed.get(&key);
            if self.get(key).is_none() && sealed.is_some_and(|sealed| sealed.members == me) {
                self.salvage_and_retire(key).await?;
            }
        }
        Ok(())
    }

    /// Flushes the intact entries of a sealed generation, straight from the log, and retires it.
    async fn salvage_and_retire(&self, key: GroupKey) -> anyhow::Result<()> {
        let ring = &self.shared.ring;
        let watermark = ring.watermark(key);
        let shard = Arc::new(Shard::starting_after(key, watermark, self.shard_options()));
        let flusher = self.flusher(&shard);
        let (mut last, mut lost) = (watermark, 0);
        loop {
            let (wal, target) = (self.shared.wal.clone(), Arc::clone(&shard));
            let reading = tokio::task::spawn_blocking(move || {
                let part = consensus::salvage(&wal, group_of(key), last, REPLAY_BYTES)?;
                let mut unreadable = 0;
                for (at, payload) in &part.entries {
                    unreadable += u64::from(target.apply(at.index, payload.data(), None).is_err());
                }
                anyhow::Ok((part.reached, part.lost + unreadable))
            });
            let (reached, lost_here) = reading.await??;
            lost += lost_here;
            let Some(reached) = reached else { break };
            last = reached;
            shard.pass(last);
            flusher.cut().await?;
            while flusher.flush_oldest().await?.is_some() {}
        }
        let sealed = ring
            .ring_view()
            .state
            .map
            .sealed
            .get(&key)
            .and_then(|sealed| sealed.last);
        if sealed.is_none() {
            ring.propose(Body::Seal { key, last }).await?;
        }
        let last = sealed.unwrap_or(last);
        flusher.cover_remainder(last).await?;
        if lost > 0 {
            let notice = format!(
                "shard {key}: {lost} entries were damaged on this disk, and no other node had them: their spans are \
                 lost. Check the disk"
            );
            tracing::error!("{notice}");
            let part = key.notice_part();
            self.shared.context.notices.set_of("log", part, Some(notice));
        }
        ring.propose(Body::Retire(key)).await?;
        tracing::info!(shard = %key, %last, lost, "flushed the intact entries of a damaged log");
        Ok(())
    }
}

fn group_of(key: GroupKey) -> GroupId {
    GroupId::Shard(key.shard, key.generation)
}

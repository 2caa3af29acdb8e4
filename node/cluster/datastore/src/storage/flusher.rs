//! One generation's flushes: when to cut, when to upload, when to retire it, when to purge the log.
//!
//! Only a leader that has the live spans cuts, uploads or seals; the catalog fences a deposed leader that does so late.
//! Every member purges its own log up to the flush point recorded in the log.

use std::sync::Arc;
use std::time::Duration;

use catalog::GroupKey;
use consensus::ring::{Body, ShardMap};
use consensus::{Group, Payload};
use model::LogIndex;
use model::backoff::Backoff;
use seeded_bugs::SeededBug;
use self_tracing::Span;
use settings::FlushSettings;
use shard::flush::Flusher;
use shard::live::command::ShardCommand;
use shard::live::shard_state::TailSize;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wal::{Level, Wal};

use super::scrub::DamagedLog;
use crate::membership::ring::RingClient;
use crate::proposals::state_machine::ShardMachine;
use crate::proposals::write_pause::WritePause;
use context::NodeContext;
use process::{sleep_unless_stopped, tick_unless_stopped};
use telemetry::notice::Notices;

/// Polling interval. A tail grows by some megabytes in that time.
const POLL: Duration = Duration::from_millis(250);
/// Exponential backoff after a failure, capped at the circuit breaker's pause for reads. The cap also delays everything
/// that waits for a flush, such as a shard move, once the store is back.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), shard::store::circuit_breaker::BACKOFF_MAX);
/// Blocks that may wait on local disk for the object store before cutting stops and the log keeps the rest.
const SPOOLED_MAX: usize = 64;
/// Up to this many spooled blocks wait for the last block of the shard's former generation. If two blocks share traces,
/// the later one records that, and two concurrent uploads would both miss it. With more blocks the leader uploads
/// anyway, because the former generation may never finish.
const WAIT_FOR_FORMER: usize = 3;
/// The last flush before a stop waits no longer than this for the former generation.
const WAIT_FOR_FORMER_AT_STOP: Duration = Duration::from_secs(5);
/// Half of the default `live_traces_max`. Traces of one or two spans would reach that limit before any other cut is due.
const CUT_TRACES: usize = 50_000;
/// Half of the default `query_memory_max`. Repeated LLM messages take little memory, but a search in them expands them.
const CUT_MESSAGE_BYTES: u64 = 128 << 20;
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of the error in a notice; cloud providers return whole pages of text.
const NOTICE_CHARS: usize = 800;

/// The components that one generation's flush task uses.
pub(crate) struct FlushContext {
    pub(crate) flusher: Flusher,
    pub(crate) group: Group<ShardMachine>,
    pub(crate) ring: Arc<RingClient>,
    pub(crate) context: NodeContext,
    pub(crate) wal: Wal,
    pub(crate) damaged_log: Arc<DamagedLog>,
    pub(crate) pause: Arc<WritePause>,
    /// Heap bytes of this shard's live spans at which it cuts early.
    pub(crate) cut_heap_bytes: usize,
    /// Limits concurrent block builds of all shards: they fill at the same rate, and building all at once would leave
    /// no core for ingest.
    pub(crate) builds: Arc<Semaphore>,
}

/// Runs until stopped.
pub(crate) async fn run(flush: FlushContext, stop: CancellationToken) {
    let mut backoff = BACKOFF;
    let mut purged = LogIndex(0);
    let group = flush.flusher.shard.group();
    let notices = FlushNotices {
        notices: Arc::clone(&flush.context.notices),
        part: group.notice_part(),
    };
    while tick_unless_stopped(POLL, &stop).await {
        let outcome = tokio::select! {
            // Dropping a round leaves the log as it was; at worst it leaves an orphan object.
            () = stop.cancelled() => return,
            outcome = flush.round(&mut purged) => outcome,
        };
        match outcome {
            Ok(()) => {
                backoff = BACKOFF;
                notices.clear();
            }
            Err(error) => {
                let text = format!("{error:#}");
                tracing::warn!(error = text, shard = %flush.flusher.shard.group(), "flush failed; retrying");
                flush.context.metrics.failed_flushes.inc();
                notices.failed(&error, &text);
                sleep_unless_stopped(backoff.next_pause(), &stop).await;
            }
        }
    }
}

/// The `/status` notices about one shard's flushes. Cleared when flushes succeed again or leadership moves.
struct FlushNotices {
    notices: Arc<Notices>,
    part: u64,
}

impl FlushNotices {
    fn failed(&self, error: &anyhow::Error, text: &str) {
        object_store_client::watch::refused(&self.notices, self.part, Some(error));
        let text: String = text.chars().take(NOTICE_CHARS).collect();
        let notice = format!("blocks cannot be made or stored; the log keeps their spans: {text}");
        self.notices.set_of("flush", self.part, Some(notice));
    }

    fn clear(&self) {
        object_store_client::watch::refused(&self.notices, self.part, None);
        self.notices.set_of("flush", self.part, None);
    }
}

impl Drop for FlushNotices {
    fn drop(&mut self) {
        self.clear();
    }
}

impl FlushContext {
    async fn round(&self, purged: &mut LogIndex) -> anyhow::Result<()> {
        let shard = &self.flusher.shard;
        if shard.is_live() && self.group.is_leader() {
            let is_sealed = self.seal().await?;
            let mut build_time = None;
            if is_sealed || self.is_due() {
                let permit = self.builds.acquire().await?;
                let (began, is_next) = (self.context.clock.monotonic(), shard.head().spooled_blocks() == 0);
                let cut = self.flusher.cut().await;
                build_time = is_next.then(|| self.context.clock.monotonic().saturating_sub(began));
                drop(permit);
                // Spooled blocks can be uploaded even if no new one can be built.
                if let Err(error) = cut {
                    self.upload(purged, None).await?;
                    return Err(error.into());
                }
            }
            if !self.waits_for_former(is_sealed) {
                self.upload(purged, build_time).await?;
                if is_sealed {
                    self.finish().await?;
                    self.upload(purged, None).await?;
                }
            }
        }
        self.purge(purged).await
    }

    fn waits_for_former(&self, is_sealed: bool) -> bool {
        self.flusher.shard.head().spooled_blocks() <= WAIT_FOR_FORMER
            && self.wal.level() == Level::Normal
            && self
                .pause
                .elapsed()
                .is_none_or(|paused| paused < WAIT_FOR_FORMER_AT_STOP)
            && has_unflushed_predecessor(&self.ring.ring_view().state.map, self.flusher.shard.group(), is_sealed)
    }

    fn is_due(&self) -> bool {
        let shard = &self.flusher.shard;
        let tenants = (shard.head().spans() >= CUT_TRACES).then(|| shard.head().tenants());
        let traces = tenants
            .iter()
            .flatten()
            .map(|tenant| shard.head().live_traces(tenant).count);
        let unflushed = Unflushed {
            tail: shard.tail(),
            heap_bytes: shard.head().heap_bytes(),
            message_bytes: shard.head().message_bytes(),
            traces: traces.max().unwrap_or(0),
            spooled_blocks: shard.head().spooled_blocks(),
            log_is_damaged: shard
                .tail()
                .since
                .is_some_and(|since| self.damaged_log.wants_cut(since)),
            are_nodes_stopping: self.pause.elapsed().is_some(),
        };
        let (settings, now) = (&self.context.settings.flush, self.context.clock.monotonic());
        is_due(&unflushed, settings, self.cut_heap_bytes, self.wal.level(), now)
    }

    /// Uploads the spooled blocks and records the flush point in the log, so that every member purges up to it. The
    /// point is advanced by these uploads, by ranges without spans, or by uploads before a failure or a restart.
    /// `build_time` is that of the oldest block, if it was built just now.
    async fn upload(&self, purged: &mut LogIndex, mut build_time: Option<Duration>) -> anyhow::Result<()> {
        loop {
            if seeded_bugs::is(SeededBug::PurgeBeforeCatalog) {
                self.record_flush(purged).await?;
            }
            let span = self.span_of_oldest(build_time.take());
            let uploaded = span.record(span.run(self.flusher.flush_oldest()).await)?;
            self.record_flush(purged).await?;
            if uploaded.is_none() {
                return Ok(());
            }
        }
    }

    /// A block of self-tracing's own spans gets no span, which would cause the next flush.
    fn span_of_oldest(&self, build_time: Option<Duration>) -> Span {
        let block = self.flusher.shard.head().oldest_spooled();
        let sections = || block.iter().flat_map(|block| &block.summary().sections);
        let mut traces = sections().filter_map(|section| section.traces);
        if traces.all(|(min, max)| self_tracing::is_own(&min.0, &max.0)) {
            return Span::default();
        }
        let span = build_time.map_or_else(|| Span::root("flush"), |took| Span::root_after("flush", "build", took));
        let spans: u64 = sections().map(|section| section.totals.spans).sum();
        span.with("vivace.spans", spans)
            .with_name("vivace.shard", self.flusher.shard.group())
    }

    async fn record_flush(&self, purged: &mut LogIndex) -> anyhow::Result<()> {
        if let Some(to) = self.flusher.purgeable_to() {
            let command = ShardCommand::Flushed { to };
            self.group.propose(Payload::control(command.encode())).await?;
        }
        self.purge(purged).await
    }

    async fn purge(&self, purged: &mut LogIndex) -> anyhow::Result<()> {
        let flushed = self.flusher.shard.flushed();
        if flushed > *purged {
            self.group.snapshot_and_purge(flushed, PURGE_TIMEOUT).await?;
            *purged = flushed;
        }
        Ok(())
    }

    /// Seals the generation if the map has replaced it; returns whether it is sealed.
    async fn seal(&self) -> anyhow::Result<bool> {
        let key = self.flusher.shard.group();
        let view = self.ring.ring_view();
        let Some(sealed) = view.state.map.sealed.get(&key) else {
            return Ok(false);
        };
        let last = match self.flusher.shard.sealed() {
            Some(last) => last,
            None => {
                let epoch = view.state.map.epoch;
                let command = ShardCommand::Seal { epoch };
                let (index, _) = self.group.propose(Payload::control(command.encode())).await?;
                // A seal by an earlier leader takes precedence.
                self.flusher.shard.sealed().unwrap_or(index)
            }
        };
        if sealed.last.is_none() {
            self.ring.propose(Body::Seal { key, last }).await?;
        }
        Ok(true)
    }

    /// Covers the rest of a sealed generation, and retires it once blocks have all of it.
    async fn finish(&self) -> anyhow::Result<()> {
        let key = self.flusher.shard.group();
        let Some(last) = self.flusher.shard.sealed() else {
            return Ok(());
        };
        self.flusher.cover_remainder(last).await?;
        if self.ring.watermark(key) == last {
            self.ring.propose(Body::Retire(key)).await?;
            tracing::info!(shard = %key, %last, "retired a generation: all its spans are in blocks");
        }
        Ok(())
    }
}

/// Whether a former generation with an overlapping hash range still has blocks to upload. A sealed generation does not
/// wait for one whose seal is uncommitted: that one may have lost its majority, and while both remain, few other shards
/// can be moved.
fn has_unflushed_predecessor(map: &ShardMap, key: GroupKey, is_sealed: bool) -> bool {
    let Some(range) = map.range_of(key) else { return false };
    map.sealed.iter().any(|(former, sealed)| {
        let is_awaited = sealed.last.is_some() || !is_sealed;
        is_awaited && key.may_follow(*former) && sealed.range.overlaps(range)
    })
}

/// A shard's unflushed data.
#[derive(Debug, Clone, Copy)]
struct Unflushed {
    tail: TailSize,
    heap_bytes: usize,
    message_bytes: u64,
    /// The live traces of the tenant with the most.
    traces: usize,
    spooled_blocks: usize,
    /// The log may be unable to replay spans whose only other copy is in memory.
    log_is_damaged: bool,
    /// A stopping node waits for this flush.
    are_nodes_stopping: bool,
}

/// Whether to cut: the tail is large or old enough, memory or the log is under pressure, or nodes are stopping; and the spool
/// has room.
fn is_due(unflushed: &Unflushed, settings: &FlushSettings, cut_heap_bytes: usize, level: Level, now: Duration) -> bool {
    let Some(since) = unflushed.tail.since else {
        return false;
    };
    unflushed.spooled_blocks < SPOOLED_MAX
        && (unflushed.tail.log_bytes >= settings.tail_bytes.bytes()
            || now.saturating_sub(since) >= settings.tail_age.duration()
            || unflushed.heap_bytes >= cut_heap_bytes
            || unflushed.message_bytes >= CUT_MESSAGE_BYTES
            || unflushed.traces >= CUT_TRACES
            || unflushed.log_is_damaged
            || unflushed.are_nodes_stopping
            || level != Level::Normal)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use consensus::ring::{HashRange, SealedGeneration, ShardRecord};
    use model::{Generation, NodeId, ShardId};

    use super::*;

    const HEADS_HIGH: usize = 1000;
    const NOW: Duration = Duration::from_secs(1000);

    fn nothing_due() -> Unflushed {
        Unflushed {
            tail: TailSize {
                log_bytes: 1,
                since: Some(NOW),
            },
            heap_bytes: 1,
            message_bytes: 0,
            traces: 1,
            spooled_blocks: 0,
            log_is_damaged: false,
            are_nodes_stopping: false,
        }
    }

    fn due(unflushed: &Unflushed, level: Level) -> bool {
        is_due(unflushed, &FlushSettings::default(), HEADS_HIGH, level, NOW)
    }

    #[test]
    fn a_cut_is_due_at_each_threshold() {
        let settings = FlushSettings::default();
        assert!(!due(&nothing_due(), Level::Normal));
        assert!(due(&nothing_due(), Level::FlushAdvised));
        let unflushed = Unflushed {
            log_is_damaged: true,
            ..nothing_due()
        };
        assert!(due(&unflushed, Level::Normal));
        let limit = settings.tail_bytes.bytes();
        for (log_bytes, expected) in [(limit - 1, false), (limit, true), (limit + 1, true)] {
            let mut unflushed = nothing_due();
            unflushed.tail.log_bytes = log_bytes;
            assert_eq!(due(&unflushed, Level::Normal), expected, "{log_bytes} bytes");
        }
        let (limit, nano) = (settings.tail_age.duration(), Duration::from_nanos(1));
        for (age, expected) in [(limit - nano, false), (limit, true), (limit + nano, true)] {
            let mut unflushed = nothing_due();
            unflushed.tail.since = Some(NOW - age);
            assert_eq!(due(&unflushed, Level::Normal), expected, "{age:?}");
        }
        for (traces, expected) in [(CUT_TRACES - 1, false), (CUT_TRACES, true)] {
            let unflushed = Unflushed {
                traces,
                ..nothing_due()
            };
            assert_eq!(due(&unflushed, Level::Normal), expected, "{traces} traces");
        }
        for (heap_bytes, expected) in [(HEADS_HIGH - 1, false), (HEADS_HIGH, true), (HEADS_HIGH + 1, true)] {
            let unflushed = Unflushed {
                heap_bytes,
                ..nothing_due()
            };
            assert_eq!(due(&unflushed, Level::Normal), expected, "{heap_bytes} in memory");
        }
    }

    #[test]
    fn uploads_wait_only_for_overlapping_predecessors() {
        let key = |shard, generation| GroupKey {
            shard: ShardId(shard),
            generation: Generation(generation),
        };
        let members = BTreeSet::from([NodeId(1)]);
        let sealed = |shard, last| SealedGeneration {
            range: HashRange::of_shard(shard, 2),
            members: members.clone(),
            last,
        };
        let mut map = ShardMap::default();
        let now = ShardRecord {
            id: ShardId(0),
            range: HashRange::of_shard(0, 2),
            generation: Generation(6),
            members: members.clone(),
            preferred: NodeId(1),
            inherits: false,
        };
        map.shards.insert(now.id, now);
        map.sealed.insert(key(0, 5), sealed(0, None));
        map.sealed.insert(key(1, 9), sealed(1, None));
        assert!(has_unflushed_predecessor(&map, key(0, 6), false));
        assert!(
            !has_unflushed_predecessor(&map, key(1, 9), false),
            "the hash ranges do not overlap"
        );
        map.shards.clear();
        map.sealed.insert(key(0, 6), sealed(0, None));
        assert!(
            !has_unflushed_predecessor(&map, key(0, 6), true),
            "the former generation may have lost its majority"
        );
        map.sealed.insert(key(0, 5), sealed(0, Some(LogIndex(1))));
        assert!(
            has_unflushed_predecessor(&map, key(0, 6), true),
            "the former generation is about to upload its last block"
        );
    }

    #[test]
    fn pending_uploads_are_bounded() {
        for (spooled_blocks, expected) in [(63, true), (64, false), (65, false)] {
            let mut unflushed = Unflushed {
                heap_bytes: HEADS_HIGH,
                spooled_blocks,
                ..nothing_due()
            };
            assert_eq!(due(&unflushed, Level::Normal), expected, "{spooled_blocks}");
            assert_eq!(due(&unflushed, Level::RejectWrites), expected, "the log keeps the rest");
            unflushed.tail.since = None;
            assert!(!due(&unflushed, Level::RejectWrites), "nothing to cut");
        }
    }
}

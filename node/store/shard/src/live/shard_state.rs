//! One shard on this node: the state built by applying its log, and cutting that state into blocks.
//!
//! Owns the [`Head`] and the deduplication set. The consensus side calls [`Shard::apply`] in log order, one call at a
//! time; the flusher calls [`Shard::build_cut`]; queries use [`Shard::tail_above`].
//!
//! A shard is either following or live. A follower reads only the headers of an entry: the deduplication set is part of
//! the replicated state, the spans are not. The leader makes its shard live with [`Shard::fill`], which replays the
//! tail from the log; from then on entries fill the head as they are applied.
//!
//! Invariants:
//! - the deduplication set and the flushed mark depend on the log alone, so they are equal on every replica;
//! - the log above the flushed mark can be decompressed without the log below it ([`crate::live::entry_streams`]);
//! - an entry is applied wholly or not at all with respect to a cut: both happen under one lock;
//! - live memory has a bound even while an old log is replayed: beyond it, applying first turns the head into a spooled
//!   block, and waits while the local disk refuses the write;
//! - a local disk error never fails an entry, because that would stop the group permanently. New spans are refused at
//!   ingest meanwhile.
//!
//! Out of scope: proposing and leadership (`consensus`), uploading (`crate::flush`).

mod cuts;
mod snapshot;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use catalog::GroupKey;
use model::table::TraceSize;
use model::{BlockId, Clock, LogIndex, SpanTable, TenantId};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use wire::frame::{Contents, Entry, EntryBody, EntryReader, SubBatch, SubBatchHeader};

pub use self::cuts::CutOutcome;
use crate::error::{CommandError, Result, StaleCatalog};
use crate::live::command::ShardCommand;
use crate::live::dedup::{Dedup, SeenBatch};
use crate::live::entry_streams::EntryStreams;
use crate::live::head::{DeferredAppend, Head, HeadChunk, Tail};
use crate::live::span_counter::{RowsToCount, SpanCounter};

/// The limits and services that a node gives its shards.
#[derive(Clone)]
pub struct ShardOptions {
    /// The directory in which cuts are built into blocks before their upload.
    pub spool_dir: PathBuf,
    /// The rules by which its blocks count requests and calls.
    pub rules: counts::TenantRules,
    /// Heap bytes of live spans at which applying waits for a cut. Admission stops earlier.
    pub live_bytes_max: usize,
    pub clock: Arc<dyn Clock>,
    /// Generates version 7 UUIDs.
    pub new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// Sleeps briefly before a failed write of a spooled block is retried.
    pub wait_for_disk: Arc<dyn Fn() + Send + Sync>,
}

impl std::fmt::Debug for ShardOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShardOptions")
            .field("spool_dir", &self.spool_dir)
            .field("live_bytes_max", &self.live_bytes_max)
            .finish()
    }
}

/// The result of applying one entry of spans.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppendResult {
    /// Sub-batches that were new.
    pub stored: u32,
    /// Sub-batches that were duplicates.
    pub duplicates: u32,
    /// Spans added to the head, without deferred ones.
    pub spans: u32,
    /// Nothing was stored because the generation was already sealed.
    pub is_sealed: bool,
    /// Nothing was stored because the entry continues a stream that has ended.
    pub is_out_of_stream: bool,
}

/// Size and age of the entries applied since the last cut.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TailSize {
    /// Log bytes.
    pub log_bytes: u64,
    /// When the oldest of these entries was applied, on the monotonic clock; `None` if there is none.
    pub since: Option<Duration>,
}

#[derive(Debug, Default)]
struct State {
    dedup: Dedup,
    applied: LogIndex,
    /// The highest [`ShardCommand::Flushed`].
    covered: LogIndex,
    /// The log may be purged up to here: `covered`, or less if a stream of entries continues above it.
    flushed: LogIndex,
    streams: EntryStreams,
    /// The position of a replay or a mirror in the streams.
    replay: EntryReader,
    /// The entry that ended the generation.
    sealed: Option<LogIndex>,
    /// Duplicate and refused sub-batches above `flushed`, as entry index and position. A replay needs them to recognise duplicates,
    /// because the deduplication set is ahead of the replay.
    repeats: BTreeSet<(LogIndex, u32)>,
    /// Whether entries fill the head.
    is_live: bool,
    /// How often the head was cleared.
    head_epoch: u64,
    /// The log index up to which the head is complete.
    filled: LogIndex,
    tail: TailSize,
}

impl State {
    /// The last entry a cut may cover now.
    fn cut_end(&self) -> LogIndex {
        self.sealed.map_or(self.filled, |sealed| sealed.min(self.filled))
    }

    fn accepts(&self, index: LogIndex) -> bool {
        self.sealed.is_none_or(|sealed| index <= sealed) || seeded_bugs::is(SeededBug::TakesAfterSeal)
    }
}

#[derive(Debug)]
pub struct Shard {
    group: GroupKey,
    options: ShardOptions,
    head: Head,
    state: Mutex<State>,
    /// One build at a time: building twice at once would hold twice the memory.
    building: Mutex<()>,
    /// The live bytes at which [`Shard::spill_if_full`] builds a block; above the maximum after a failed attempt.
    spill_at_bytes: AtomicUsize,
}

impl Shard {
    /// A live shard whose log is covered by blocks up to `watermark`; entries up to there leave no live spans.
    pub fn starting_after(group: GroupKey, watermark: LogIndex, options: ShardOptions) -> Self {
        let shard = Self::following(group, options);
        shard.head.restart(watermark);
        shard.state.lock().is_live = true;
        shard
    }

    /// A follower's shard.
    pub fn following(group: GroupKey, options: ShardOptions) -> Self {
        let spill_at_bytes = AtomicUsize::new(options.live_bytes_max);
        Self {
            group,
            options,
            head: Head::default(),
            state: Mutex::default(),
            building: Mutex::default(),
            spill_at_bytes,
        }
    }

    /// Sets the counter for the spans that this node proposes.
    pub fn counted_by(mut self, counter: Arc<dyn SpanCounter>) -> Self {
        self.head = self.head.counted_by(counter);
        self
    }

    pub fn group(&self) -> GroupKey {
        self.group
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The tenant's spans above `watermark`, with every entry that was applied before the call.
    pub fn tail_above(&self, tenant: &TenantId, watermark: LogIndex) -> Result<Tail, StaleCatalog> {
        self.head.catch_up(Some(tenant));
        let _between_entries = self.state.lock();
        self.head.tail(tenant, watermark)
    }

    /// Whether a sub-batch with this hash was committed recently, so that it need not be proposed again.
    pub fn has_stored(&self, hash: u128) -> bool {
        self.state.lock().dedup.contains(hash)
    }

    /// Applies log entry `index`. `hint` holds the sub-batches the entry was encoded from, when they are still in
    /// memory.
    ///
    /// Errors: the entry is malformed; nothing is applied.
    pub fn apply(&self, index: LogIndex, command: &Bytes, hint: Option<&[SubBatch]>) -> Result<AppendResult> {
        let counter = self
            .head
            .counter()
            .filter(|_| seeded_bugs::is(SeededBug::CountsFollowed));
        self.apply_entry(index, command, hint, counter)
    }

    /// Applies an entry that this node proposed: its spans are counted here.
    pub fn apply_own(&self, index: LogIndex, command: &Bytes, hint: Option<&[SubBatch]>) -> Result<AppendResult> {
        self.apply_entry(index, command, hint, self.head.counter())
    }

    fn apply_entry(
        &self,
        index: LogIndex,
        command: &Bytes,
        hint: Option<&[SubBatch]>,
        counter: Option<&dyn SpanCounter>,
    ) -> Result<AppendResult> {
        match ShardCommand::decode(command)? {
            ShardCommand::Append {
                stamped_unix_nanos,
                entry,
            } => {
                self.spill_if_full();
                self.append(index, stamped_unix_nanos, &entry, hint, counter)
            }
            ShardCommand::Flushed { to } => {
                let mut state = self.state.lock();
                state.covered = state.covered.max(to);
                state.flushed = state.flushed.max(state.streams.flush(to));
                let above = (LogIndex(state.flushed.0.saturating_add(1)), 0);
                let kept = state.repeats.split_off(&above);
                state.repeats = kept;
                let flushed = state.flushed;
                state.dedup.trim_evicted(flushed);
                Self::advance_applied(&mut state, index);
                Ok(AppendResult::default())
            }
            ShardCommand::Seal { epoch: _ } => {
                let mut state = self.state.lock();
                state.sealed.get_or_insert(index);
                Self::advance_applied(&mut state, index);
                Ok(AppendResult::default())
            }
        }
    }

    fn advance_applied(state: &mut State, index: LogIndex) {
        state.applied = state.applied.max(index);
        if state.is_live {
            state.filled = state.applied;
        }
    }

    fn append(
        &self,
        index: LogIndex,
        stamp: u64,
        entry: &Bytes,
        hint: Option<&[SubBatch]>,
        counter: Option<&dyn SpanCounter>,
    ) -> Result<AppendResult> {
        let decoded = Entry::decode(entry)?;
        let mut state = self.state.lock();
        let mut outcome = AppendResult::default();
        if !state.accepts(index) {
            Self::advance_applied(&mut state, index);
            outcome.is_sealed = true;
            return Ok(outcome);
        }
        if !state.streams.advance(index, &decoded) {
            let positions = 0..decoded.headers().len() as u32;
            state.repeats.extend(positions.map(|position| (index, position)));
            Self::advance_applied(&mut state, index);
            outcome.is_out_of_stream = true;
            return Ok(outcome);
        }
        let new: Vec<bool> = decoded
            .headers()
            .iter()
            .map(|header| {
                state.dedup.insert(SeenBatch {
                    hash: header.hash.0,
                    stamped_unix_nanos: stamp,
                    index,
                })
            })
            .collect();
        let repeated = (0_u32..).zip(&new).filter(|(_, is_new)| !**is_new);
        state.repeats.extend(repeated.map(|(position, _)| (index, position)));
        if state.is_live && index > self.head.dropped_to() {
            match hint {
                Some(sub_batches) => {
                    for (part, _) in sub_batches.iter().zip(&new).filter(|(_, is_new)| **is_new) {
                        let (tenant, contents) = (&part.header().tenant, part.contents()?);
                        if !self.head.defer(index, tenant, || self.deferred(part, counter)) {
                            outcome.spans += self.append_part(index, tenant, &contents, counter)?;
                        }
                    }
                }
                None => {
                    let body = state.streams.open(&decoded)?;
                    self.fill_head(index, body.sub_batches(), &new, counter, &mut outcome)?;
                }
            }
            state.tail.log_bytes += entry.len() as u64;
            state.tail.since.get_or_insert_with(|| self.options.clock.monotonic());
        } else if let Some(counter) = counter
            && decoded.headers().iter().any(|header| counter.is_on(&header.tenant))
            && let Err(error) = self.count_without_storing(state.streams.open(&decoded), &new, counter)
        {
            // A replay of the tail hits the same error and reports it.
            tracing::warn!(%error, shard = %self.group, %index, "spans cannot be counted");
        }
        Self::advance_applied(&mut state, index);
        outcome.stored = new.iter().filter(|new| **new).count() as u32;
        outcome.duplicates = new.len() as u32 - outcome.stored;
        Ok(outcome)
    }

    fn fill_head<'a>(
        &self,
        index: LogIndex,
        parts: impl Iterator<Item = Result<(&'a SubBatchHeader, Contents<'a>), wire::Error>>,
        new: &[bool],
        counter: Option<&dyn SpanCounter>,
        outcome: &mut AppendResult,
    ) -> Result<()> {
        for (part, is_new) in parts.zip(new) {
            let (header, contents) = part?;
            if *is_new {
                outcome.spans += self.append_part(index, &header.tenant, &contents, counter)?;
            }
        }
        Ok(())
    }

    fn append_part(
        &self,
        index: LogIndex,
        tenant: &TenantId,
        contents: &Contents<'_>,
        counter: Option<&dyn SpanCounter>,
    ) -> Result<u32> {
        let fill = |table: &mut SpanTable| append_contents(table, contents);
        self.head.append(index, tenant, self.arrival(tenant, counter), fill)
    }

    fn deferred(&self, part: &SubBatch, counter: Option<&dyn SpanCounter>) -> DeferredAppend {
        let (header, own, shard) = (part.header(), part.clone(), self.group);
        DeferredAppend {
            arrived: self.arrival(&header.tenant, counter),
            size: TraceSize {
                bytes: u64::from(header.body_bytes).max(1),
                spans: header.span_count,
            },
            fill: Box::new(move |table| {
                let contents = own.contents().map_err(Into::into);
                // Its spans were checked before they were proposed.
                if let Err(error) = contents.and_then(|contents| append_contents(table, &contents)) {
                    tracing::error!(%error, %shard, "a committed sub-batch is malformed");
                }
            }),
        }
    }

    /// The present time, if the tenant's spans are counted for span metrics.
    fn arrival(&self, tenant: &TenantId, counter: Option<&dyn SpanCounter>) -> Option<Duration> {
        let is_counted = counter.is_some_and(|counter| counter.is_on(tenant));
        is_counted.then(|| self.options.clock.monotonic())
    }

    /// Counts the spans of an entry that does not fill the head: another node has become the leader, or the tail is not
    /// replayed yet.
    fn count_without_storing(
        &self,
        body: Result<EntryBody<'_>, wire::Error>,
        new: &[bool],
        counter: &dyn SpanCounter,
    ) -> Result<()> {
        let arrived = self.options.clock.monotonic();
        for (part, is_new) in body?.sub_batches().zip(new) {
            let (header, contents) = part?;
            if *is_new && counter.is_on(&header.tenant) {
                let mut table = SpanTable::new();
                let rows = 0..append_contents(&mut table, &contents)?;
                let uncounted = [RowsToCount { rows, arrived }];
                counter.count(&header.tenant, &HeadChunk::detached(table), &uncounted);
            }
        }
        Ok(())
    }

    /// Counts the pending live spans for span metrics. Slow: call it on a blocking thread.
    pub fn count_spans(&self) {
        self.head.count_spans();
    }

    /// Makes the shard live: clears the head, replays the log above `watermark` through `read`, and from then on
    /// appends entries as they are applied. Returns false if `is_wanted` turned false meanwhile.
    ///
    /// `read(after, upto)` returns committed entries above `after`, and the last index that it read. Blocks the thread.
    ///
    /// Errors leave the shard following; the caller may retry.
    pub fn fill<E: From<crate::error::Error>>(
        &self,
        watermark: LogIndex,
        mut read: impl FnMut(LogIndex, LogIndex) -> Result<(Vec<(LogIndex, Bytes)>, LogIndex), E>,
        is_wanted: impl Fn() -> bool,
    ) -> Result<bool, E> {
        self.follow();
        if seeded_bugs::is(SeededBug::DedupLostOnLead) {
            self.state.lock().dedup = Dedup::default();
        }
        self.head.restart(watermark);
        self.state.lock().filled = self.head.dropped_to();
        let mut read_to = None;
        while is_wanted() {
            let (from, upto) = {
                let mut state = self.state.lock();
                if state.filled >= state.applied {
                    state.filled = state.applied;
                    state.is_live = true;
                    state.replay = EntryReader::default();
                    return Ok(true);
                }
                let start = || state.streams.replay_start(state.filled);
                (read_to.unwrap_or_else(start), state.applied)
            };
            let (entries, reached) = read(from, upto)?;
            for (index, command) in entries {
                self.spill_if_full();
                self.fill_entry(&mut self.state.lock(), index, &command)?;
            }
            let mut state = self.state.lock();
            state.filled = state.filled.max(reached);
            read_to = Some(reached);
        }
        Ok(false)
    }

    /// The index above which the log must be read in order to decompress the entries above `after`.
    pub fn replay_start(&self, after: LogIndex) -> LogIndex {
        self.state.lock().streams.replay_start(after)
    }

    /// Appends an entry of a replay to the head. An entry that the head has passed only continues its stream.
    fn fill_entry(&self, state: &mut State, index: LogIndex, command: &Bytes) -> Result<()> {
        if let ShardCommand::Append { entry, .. } = ShardCommand::decode(command)?
            && state.accepts(index)
        {
            let decoded = Entry::decode(&entry)?;
            state.replay.advance(&decoded);
            if index <= state.filled.max(self.head.dropped_to()) {
                state.filled = state.filled.max(index);
                return Ok(());
            }
            let positions = 0..decoded.headers().len() as u32;
            let new: Vec<bool> = positions
                .map(|position| !state.repeats.contains(&(index, position)))
                .collect();
            if new.contains(&true) {
                let counter = self
                    .head
                    .counter()
                    .filter(|_| seeded_bugs::is(SeededBug::CountsReadBack));
                let body = state.replay.open(&decoded)?;
                self.fill_head(index, body.sub_batches(), &new, counter, &mut AppendResult::default())?;
            }
            state.tail.log_bytes += entry.len() as u64;
            state.tail.since.get_or_insert_with(|| self.options.clock.monotonic());
        }
        state.filled = state.filled.max(index);
        Ok(())
    }

    /// Appends one committed entry of a log that another node leads, above the watermark this shard started from.
    /// `repeats` are the positions of its duplicate sub-batches. Entries that were appended already are ignored, and
    /// are needed from the leader's [`Shard::replay_start`] on.
    pub fn append_mirrored(&self, index: LogIndex, command: &Bytes, repeats: &[u32]) -> Result<()> {
        let mut state = self.state.lock();
        state.repeats.extend(repeats.iter().map(|position| (index, *position)));
        self.fill_entry(&mut state, index, command)?;
        state.applied = state.applied.max(index);
        Ok(())
    }

    /// The positions of duplicate sub-batches in entry `index`; empty for entries at or below the flushed mark.
    pub fn duplicate_positions(&self, index: LogIndex) -> Vec<u32> {
        let state = self.state.lock();
        let in_entry = state.repeats.range((index, 0)..=(index, u32::MAX));
        in_entry.map(|(_, position)| *position).collect()
    }

    /// Called when another node leads: counts the pending spans and clears the head.
    pub fn on_leadership_lost(&self) {
        // Count most spans before taking the lock, which blocks applying.
        self.count_spans();
        self.follow();
        if let Some(counter) = self.head.counter() {
            counter.on_leadership_lost();
        }
    }

    /// Switches the shard to following and clears the head.
    pub fn follow(&self) {
        let _building = self.building.lock();
        let mut state = self.state.lock();
        state.is_live = false;
        state.head_epoch += 1;
        state.tail = TailSize::default();
        self.head.restart(LogIndex(0));
        state.filled = self.head.dropped_to();
    }

    /// Whether the head holds every committed span that is not in a block.
    pub fn is_live(&self) -> bool {
        self.state.lock().is_live
    }

    /// Whether every applied entry with spans is covered by blocks in the catalog. False for a shard that is not live,
    /// whose empty head says nothing about the log.
    pub fn is_fully_flushed(&self) -> bool {
        let state = self.state.lock();
        state.is_live && self.head.spooled_blocks() == 0 && self.head.spans() == 0
    }

    /// The head's epoch, which changes whenever the head is cleared; `None` while the shard is not live. If two calls
    /// return the same epoch, reads between them are complete, because the head was not cleared.
    pub fn head_epoch(&self) -> Option<u64> {
        let state = self.state.lock();
        state.is_live.then_some(state.head_epoch)
    }

    /// The entry that ended the generation, once it has been applied.
    pub fn sealed(&self) -> Option<LogIndex> {
        self.state.lock().sealed
    }

    /// The size of the entries that wait for the next cut.
    pub fn tail(&self) -> TailSize {
        self.state.lock().tail
    }

    /// The last entry applied.
    pub fn applied(&self) -> LogIndex {
        self.state.lock().applied
    }

    /// The index up to which the log itself says that blocks cover it.
    pub fn covered(&self) -> LogIndex {
        self.state.lock().covered
    }

    /// The index up to which the log may be purged.
    pub fn flushed(&self) -> LogIndex {
        self.state.lock().flushed
    }

    /// Advances the applied index over an entry without a command (a leader's blank entry, a membership change).
    pub fn pass(&self, applied: LogIndex) {
        Self::advance_applied(&mut self.state.lock(), applied);
    }

    /// Drops the tail up to `watermark`, which blocks in the catalog cover.
    pub fn covered_to(&self, watermark: LogIndex) {
        self.head.drop_to(watermark);
    }
}

/// Appends the spans of one sub-batch; returns how many were new.
fn append_contents(table: &mut SpanTable, contents: &Contents<'_>) -> Result<u32> {
    let resources: Vec<u32> = (0..contents.resource_count())
        .map(|index| contents.resource(index))
        .map(|resource| table.intern_resource(resource.message, resource.schema_url))
        .collect();
    let scopes: Vec<u32> = (0..contents.scope_count())
        .map(|index| contents.scope(index))
        .map(|scope| table.intern_scope(scope.message, scope.schema_url))
        .collect();
    let mut added = 0;
    for span in contents.spans() {
        let span = span?;
        let resource = *resources.get(span.resource as usize).ok_or(CommandError::Malformed)?;
        let scope = *scopes.get(span.scope as usize).ok_or(CommandError::Malformed)?;
        added += u32::from(table.append_distinct(resource, scope, span.span)?.is_some());
    }
    Ok(added)
}

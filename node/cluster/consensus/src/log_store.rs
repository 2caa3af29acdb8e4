//! openraft's log storage for one group, on the node's shared write-ahead log.
//!
//! Invariants:
//! - An entry is readable when [`LogStore::append`] returns, and its callback runs after the sync, on the log's writer
//!   thread, in order. [`LogStore::save_vote`] returns after the sync.
//! - Votes, appends, truncations and purges go through one ordered stream, so no crash can keep a later write and lose
//!   an earlier one. That is why purges need not be awaited.
//! - A truncation returns after the sync. openraft may install a snapshot next, which is stored outside that stream, and
//!   it refuses to open a log whose conflicting tail reaches past the snapshot.
//! - Positions are counted from 1 in the log and from 0 in openraft; the conversion is in this file and in
//!   [`crate::codec`].
//!
//! A WAL error stops the group, because openraft cannot continue without its log. Entries that would not fit must
//! therefore be refused earlier, as [`crate::Group::propose`] does.
//!
//! # Reads that end early
//! openraft's state machine worker requests a range of committed entries and counts all of it as applied when the
//! stream ends; it compares the two only in builds with debug assertions. So [`LogStore::entries_stream`] ends with an
//! error, never silently, when it lacks an entry at or below the commit position, which openraft saves before the
//! request.
//!
//! An entry can be missing from that range only if the group was removed from this node while its worker still had
//! entries to apply. [`crate::Groups::delete`] therefore waits for the worker first. Nothing else removes such entries:
//! a purge waits for a snapshot, which the same worker takes or installs after applying the entries below it; a
//! truncation removes nothing committed; damage is a read error.

mod cache;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use model::{LogIndex, NodeId};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use tokio::sync::oneshot;
use wal::{Completion, EntryRecord, GroupKey, GroupState, Space, Wal, WalError};

pub(crate) use self::cache::EntryCache;
use crate::codec::{
    CodecError, ENTRY_HEADER_BYTES, decode_entry, decode_log_id, decode_vote, encode_entry, encode_log_id, encode_vote,
};
use crate::error::ConsensusError;
use crate::payload::{GroupId, Payload};
use crate::raft::{Entry, LogId, Types, Vote, index_of, raft_index};

/// Maximum bytes of entries in one message to a follower, and in one apply batch. openraft counts entries only; with 64
/// KiB entries its 300 would be 19 MB.
pub(crate) const READ_BYTES_MAX: usize = 2 << 20;

/// The longest payload that is read ahead of the state machine.
const READ_AHEAD_BYTES_MAX: usize = 256;

/// The log of one group. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

struct Shared {
    wal: Wal,
    group: GroupId,
    key: GroupKey,
    cache: Arc<EntryCache>,
    vote: Mutex<Option<Vote>>,
    /// The newest term that this node knew of when it opened the group.
    opened_in_term: u64,
    /// The commit position that openraft saved since the log was opened; 0 for none.
    committed: AtomicU64,
    /// The first error returned to openraft.
    failure: Mutex<Option<WalError>>,
}

/// Recognises entries that this node proposed since it opened the group.
///
/// Entries name their leader. A restarted leader does not resume its term but stands for election in a newer one
/// (`enable_leader_restore`), so terms separate its proposals before and after the restart.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnEntries {
    node: NodeId,
    after_term: u64,
}

impl OwnEntries {
    pub(crate) fn has(self, log_id: &LogId) -> bool {
        let is_new = log_id.leader_id.term > self.after_term || seeded_bugs::is(SeededBug::CountsFormerTerms);
        log_id.leader_id.node_id == self.node.0 && is_new
    }
}

impl LogStore {
    /// Opens the group's part of the log, which may be empty.
    ///
    /// Errors: [`crate::Kind::Corrupt`] if the group lost durable records; it must neither vote nor acknowledge.
    pub(crate) fn open(wal: Wal, group: GroupId, cache: Arc<EntryCache>) -> Result<Self, ConsensusError> {
        let key = group_key(group)?;
        let state = wal.state(key);
        if state.lost_promise {
            return Err(ConsensusError::LostPromise { group });
        }
        let codec = |source| ConsensusError::Codec { group, source };
        let vote = state.vote.as_deref().map(decode_vote).transpose().map_err(codec)?;
        Ok(Self {
            shared: Arc::new(Shared {
                wal,
                group,
                key,
                cache,
                vote: Mutex::new(vote),
                opened_in_term: vote.map_or(0, |vote| vote.leader_id.term),
                committed: AtomicU64::new(0),
                failure: Mutex::new(None),
            }),
        })
    }

    /// Identifies the entries that `node` proposes from now on.
    pub(crate) fn own_entries(&self, node: NodeId) -> OwnEntries {
        let after_term = self.shared.opened_in_term;
        OwnEntries { node, after_term }
    }

    /// Reads the existing entries of `from..end` (openraft positions), without gaps, up to about `bytes_max` but at
    /// least one entry.
    pub(crate) fn read(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        loop {
            if let Some(entries) = self.read_unless_changed(from, end, bytes_max)? {
                return Ok(entries);
            }
        }
    }

    /// Reads entries; `None` if some left the log meanwhile, leaving a gap in the result.
    fn read_unless_changed(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Option<Vec<Entry>>> {
        let shared = &*self.shared;
        let state = shared.state();
        let (Some(first), Some((last, _))) = (state.first, state.last) else {
            return Ok(Some(Vec::new()));
        };
        let from = from.max(first - 1);
        let end = end.min(last);
        if from >= end {
            return Ok(Some(Vec::new()));
        }
        let (cached_from, cached) = shared.cache.tail(from, end, bytes_max);
        if cached_from == from {
            return Ok(Some(cached));
        }
        // Older entries come from the log; newer ones come from the cache, with their hints.
        let stored_end = cached_from.min(end);
        let mut entries = Vec::new();
        let mut bytes = 0;
        while from + (entries.len() as u64) < stored_end && (bytes < bytes_max || entries.is_empty()) {
            let next = from + entries.len() as u64;
            let records = shared
                .wal
                .read(
                    shared.key,
                    next + 1..stored_end + 1,
                    bytes_max.saturating_sub(bytes).clamp(1, READ_BYTES_MAX),
                )
                .map_err(|error| shared.failed(error))?;
            if records.first().is_none_or(|record| record.index != next + 1) {
                let now = shared.state();
                if (now.first, now.last) != (state.first, state.last) {
                    return Ok(None);
                }
                return Err(missing(next));
            }
            for record in records {
                bytes += record.payload.len();
                let entry = decode_entry(LogIndex(record.index), record.term, &record.payload);
                entries.push(entry.map_err(invalid)?);
            }
        }
        for entry in cached {
            if entry.log_id.index != from + entries.len() as u64 || bytes >= bytes_max {
                break;
            }
            bytes += entry_bytes(&entry);
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    /// The next entries of a stream, see the module's documentation; `None` at its end.
    fn next_of_stream(&self, next: u64, end: u64) -> Option<io::Result<Vec<Entry>>> {
        if next >= end {
            return None;
        }
        let entries = match self.read(next, end, READ_BYTES_MAX) {
            Ok(entries) => entries,
            Err(error) => return Some(Err(error)),
        };
        let starts_at_next = entries.first().is_some_and(|entry| entry.log_id.index == next);
        if !starts_at_next && next < self.shared.committed.load(Ordering::Acquire) {
            let group = self.shared.group;
            tracing::error!(name: crate::LOST_ENTRY_EVENT, %group, index = next + 1, "a committed entry is missing in the log; the group stops");
            return Some(Err(missing(next)));
        }
        (!entries.is_empty()).then_some(Ok(entries))
    }

    /// An entry of [`LogStore::entries_stream`] with its payload.
    pub(crate) fn load(&self, entry: Entry) -> io::Result<Entry> {
        if !matches!(&entry.payload, EntryPayload::Normal(payload) if payload.is_deferred()) {
            return Ok(entry);
        }
        let index = entry.log_id.index;
        let mut read = self.next_of_stream(index, index + 1).transpose()?.unwrap_or_default();
        read.pop_if(|read| read.log_id == entry.log_id)
            .ok_or_else(|| missing(index))
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> LogIndex {
        LogIndex(self.shared.state().purged.map_or(0, |mark| mark.index))
    }

    /// See [`Wal::is_pinned_by`].
    pub(crate) fn pins_the_wal(&self) -> bool {
        self.shared.wal.is_pinned_by(self.shared.key)
    }

    /// The log error that stopped the group, if any.
    pub(crate) fn failure(&self) -> Option<WalError> {
        self.shared.failure.lock().clone()
    }

    fn last_log_id(&self) -> io::Result<Option<LogId>> {
        let state = self.shared.state();
        let Some((last, _)) = state.last else {
            return stored_log_id(state.purged.map(|mark| mark.payload));
        };
        Ok(self.read(last - 1, last, 1)?.first().map(|entry| entry.log_id))
    }
}

impl Shared {
    fn state(&self) -> GroupState {
        self.wal.state(self.key)
    }

    /// Records an error of the log before it is returned to openraft, which stops the group and keeps only the text.
    fn failed(&self, error: WalError) -> io::Error {
        self.failure.lock().get_or_insert_with(|| error.clone());
        io::Error::other(error)
    }
}

/// The WAL's key for a group: shard + 1 in the upper half, generation in the lower; the ring is 1.
pub(crate) fn group_key(group: GroupId) -> Result<GroupKey, ConsensusError> {
    match group {
        GroupId::Ring => Ok(GroupKey(1)),
        GroupId::Shard(shard, generation) => {
            let shard = shard
                .0
                .checked_add(1)
                .ok_or(ConsensusError::GroupOutOfRange { group })?;
            let low = u32::try_from(generation.0).map_err(|_| ConsensusError::GroupOutOfRange { group })?;
            Ok(GroupKey(u64::from(shard) << 32 | u64::from(low)))
        }
    }
}

/// The reverse of [`group_key`]; `None` for a key that no group has.
pub(crate) fn group_of(key: GroupKey) -> Option<GroupId> {
    let low = key.0 & 0xffff_ffff;
    match (key.0 >> 32) as u32 {
        0 => (low == 1).then_some(GroupId::Ring),
        shard => Some(GroupId::Shard(model::ShardId(shard - 1), model::Generation(low))),
    }
}

/// The error for a missing entry.
fn missing(raft_index: u64) -> io::Error {
    let text = format!("entry {} is missing in the log", raft_index + 1);
    io::Error::new(io::ErrorKind::NotFound, text)
}

fn invalid(error: CodecError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Decodes the log id that is stored with a commit or purge position.
fn stored_log_id(payload: Option<Bytes>) -> io::Result<Option<LogId>> {
    payload.as_deref().map(decode_log_id).transpose().map_err(invalid)
}

/// A completion for the log, and a future of its result.
pub(crate) fn awaited_completion() -> (Completion, impl Future<Output = Result<(), WalError>>) {
    let (done, durable) = oneshot::channel();
    let completion = Box::new(move |result| {
        let _ = done.send(result);
    });
    (completion, async { durable.await.unwrap_or(Err(WalError::Closed)) })
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

/// The bytes that an entry counts against the cache and read limits.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => ENTRY_HEADER_BYTES + payload.data().len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_HEADER_BYTES,
    }
}

fn without_long_payload(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(payload) = &mut entry.payload
        && payload.data().len() > READ_AHEAD_BYTES_MAX
    {
        *payload = Payload::deferred();
    }
    entry
}

/// Encodes an entry and points its payload into the encoded buffer, so that log and cache share one copy.
fn encode_shared(mut entry: Entry) -> (Entry, EntryRecord) {
    let payload = encode_entry(&entry);
    let record = EntryRecord {
        index: index_of(Some(&entry.log_id)).0,
        term: entry.log_id.leader_id.term,
        payload: payload.clone(),
    };
    if let EntryPayload::Normal(data) = &mut entry.payload {
        *data = data.with_buffer(payload.slice(ENTRY_HEADER_BYTES..));
    }
    (entry, record)
}

/// Control entries may use the log's reserve, because the node needs them to continue or to free space.
pub(crate) fn space_for(entries: &[Entry]) -> Space {
    let reserved = entries.iter().all(|entry| match &entry.payload {
        EntryPayload::Normal(payload) => payload.is_control(),
        EntryPayload::Blank | EntryPayload::Membership(_) => true,
    });
    if reserved { Space::Reserved } else { Space::Ordinary }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, end) = bounds(&range);
        self.read(from, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(*self.shared.vote.lock())
    }

    /// Returns nothing if the first requested entry was purged meanwhile: later entries would not follow those already
    /// sent to a lagging member, and the gap would stop the group there. openraft itself discards reads by a former
    /// leader's replication.
    async fn limited_get_log_entries(&mut self, from: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(from, end, READ_BYTES_MAX)?;
        if entries.first().is_some_and(|first| first.log_id.index != from) {
            entries.clear();
        }
        Ok(entries)
    }

    /// openraft collects the whole stream before it applies an entry, and reads up to 1,024 more meanwhile, whatever their
    /// size. So long payloads are left out, and the state machine [loads](LogStore::load) them one by one.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, end) = bounds(&range);
        let steps = stream::unfold(Some((self.clone(), from)), move |position| async move {
            let (store, from) = position?;
            match store.next_of_stream(from, end)? {
                Ok(entries) => {
                    let next = entries.last()?.log_id.index + 1;
                    let step: Vec<io::Result<Entry>> = entries.into_iter().map(without_long_payload).map(Ok).collect();
                    Some((stream::iter(step), Some((store, next))))
                }
                Err(error) => Some((stream::iter(vec![Err(error)]), None)),
            }
        });
        Box::pin(steps.flatten())
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: stored_log_id(self.shared.state().purged.map(|mark| mark.payload))?,
            last_log_id: self.last_log_id()?,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    /// Cancel: the vote is in the log's queue and becomes durable or the log is poisoned.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (completion, durable) = awaited_completion();
        let queued = self
            .shared
            .wal
            .save_vote(self.shared.key, encode_vote(vote), completion);
        queued.map_err(|error| self.shared.failed(error))?;
        *self.shared.vote.lock() = Some(*vote);
        durable.await.map_err(|error| self.shared.failed(error))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else {
            return Ok(());
        };
        self.shared
            .committed
            .fetch_max(index_of(Some(&committed)).0, Ordering::AcqRel);
        self.shared
            .wal
            .save_committed(self.shared.key, encode_log_id(&committed))
            .map_err(|error| self.shared.failed(error))
    }

    /// Clamped to the last entry, because openraft would try to read the entries in between.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let saved = stored_log_id(self.shared.state().committed)?;
        let last = self.last_log_id()?;
        Ok(saved.map(|saved| last.map_or(saved, |last| if saved.index > last.index { last } else { saved })))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (entries, records): (Vec<_>, Vec<_>) = entries.into_iter().map(encode_shared).unzip();
        let space = space_for(&entries);
        let first = entries.first().map(|entry| entry.log_id.index);
        // Fill the cache first: the callback may run, and the entries be applied, before `append` returns.
        self.shared.cache.append(entries);
        let shared = self.shared.clone();
        let completion = Box::new(move |result: Result<(), WalError>| {
            callback.io_completed(result.map_err(|error| shared.failed(error)));
        });
        let accepted = self.shared.wal.append_with(self.shared.key, records, space, completion);
        if accepted.is_err() {
            self.shared
                .cache
                .truncate_after(first.and_then(|first| first.checked_sub(1)));
        }
        accepted.map_err(|error| self.shared.failed(error))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.shared.cache.truncate_after(last.map(|id| id.index));
        let index = last.map(|id| index_of(Some(&id)).0);
        let (completion, durable) = awaited_completion();
        let queued = self.shared.wal.truncate_after(self.shared.key, index, completion);
        queued.map_err(|error| self.shared.failed(error))?;
        durable.await.map_err(|error| self.shared.failed(error))
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.shared.cache.release(index_of(Some(&upto)));
        let (index, term) = (index_of(Some(&upto)).0, upto.leader_id.term);
        let purged = self
            .shared
            .wal
            .purge_to(self.shared.key, index, term, encode_log_id(&upto), Box::new(|_| ()));
        purged.map_err(|error| self.shared.failed(error))
    }
}

/// The openraft position of the first entry above `after`.
pub(crate) fn first_above(after: LogIndex) -> u64 {
    raft_index(after).map_or(0, |index| index + 1)
}

#[cfg(test)]
mod tests;

//! The in-memory state of the log, guarded by one lock.
//!
//! A record gets its position when it is accepted, not when it is written. So the index is correct at once, a call that
//! finds no spare segment is refused without side effects, and the writer only copies bytes.
//!
//! Invariants: records are queued in the order of their positions; `durable <= tail`; the live bytes of a segment
//! shrink only when the record that made them obsolete is durable, so a segment without live bytes is safe to reuse.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use bytes::Bytes;

use crate::format::{Kind, Position, RecordHeader, SEGMENT_HEADER_BYTES, crc, record_size};
use crate::group::{Group, Releases, Slot};
use crate::pool::{Pool, SpareSegment};
use crate::record::{Completion, GroupKey};
use crate::vfs::VfsFile;

/// A segment that holds records.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) file: Arc<dyn VfsFile>,
    pub(crate) path: PathBuf,
    pub(crate) capacity: u32,
    /// The offset at which its records end; for the active segment, the offset of the next record.
    pub(crate) end: u32,
    /// Bytes of records that are still needed.
    pub(crate) live: u64,
    /// The segment's header is on disk.
    pub(crate) opened: bool,
}

/// A record that has no position yet.
#[derive(Debug)]
pub(crate) struct NewRecord {
    pub(crate) kind: Kind,
    pub(crate) flags: u8,
    pub(crate) group: GroupKey,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) payload: Bytes,
    pub(crate) payload_crc: u32,
}

impl NewRecord {
    /// A record without flags, index and term.
    pub(crate) fn new(kind: Kind, group: GroupKey, payload: Bytes) -> Self {
        Self {
            kind,
            flags: 0,
            group,
            index: 0,
            term: 0,
            payload_crc: crc(&payload),
            payload,
        }
    }
}

/// One item of the writer's queue.
pub(crate) struct Pending {
    /// `None` for a call that writes nothing but whose completion must run in order.
    pub(crate) record: Option<PendingRecord>,
    /// The space freed once this record is durable.
    pub(crate) releases: Releases,
    pub(crate) done: Option<Completion>,
}

pub(crate) struct PendingRecord {
    pub(crate) header: RecordHeader,
    pub(crate) offset: u32,
    pub(crate) payload: Bytes,
}

impl Pending {
    /// Returns the bytes that the record counts against the queue and batch limits.
    pub(crate) fn bytes(&self) -> usize {
        self.record.as_ref().map_or(0, |record| record.header.size() as usize)
    }
}

/// Entries whose payload is in memory, oldest first, so that the cache can evict them in that order.
#[derive(Debug, Default)]
pub(crate) struct CacheQueue {
    entries: VecDeque<CachedEntry>,
    bytes: usize,
    /// The length of `entries` after purged entries were last removed from it.
    swept_len: usize,
}

/// Below this length the cache's queue is not searched for purged entries.
const SWEEP_LEN_MIN: usize = 1024;
/// A payload leaves the cache at this age. A group that is rarely purged would otherwise fill the cache over hours, with
/// entries that no follower still needs.
const CACHE_AGE_MAX: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct CachedEntry {
    group: GroupKey,
    index: u64,
    at: Position,
    len: u32,
    /// By the stopwatch.
    since: Duration,
}

impl CachedEntry {
    fn cost(&self) -> usize {
        record_size(self.len as usize) as usize
    }
}

pub(crate) struct State {
    pub(crate) groups: BTreeMap<GroupKey, Group>,
    pub(crate) segments: BTreeMap<u64, Segment>,
    pub(crate) tail: Position,
    pub(crate) durable: Position,
    pub(crate) queue: VecDeque<Pending>,
    /// Bytes queued or being written.
    pub(crate) queue_bytes: usize,
    pub(crate) recent: CacheQueue,
    pub(crate) pool: Pool,
    pub(crate) poisoned: Option<crate::WalError>,
    pub(crate) closing: bool,
    /// A caller waits for an item in the queue.
    pub(crate) wake: bool,
    /// The periods of [`crate::Wal::gather`] that have not ended, by the stopwatch: the next two.
    pub(crate) gatherings: VecDeque<Range<Duration>>,
    /// The writer waits for the end of such a period, and new records do not wake it.
    pub(crate) is_gathering: bool,
    /// The oldest segment, while its live records are being copied to the tail.
    pub(crate) moving: Option<u64>,
    pub(crate) writer: Option<ThreadId>,
    /// The tail just after the last mark.
    pub(crate) marked: Position,
}

impl State {
    pub(crate) fn active_capacity(&self) -> u32 {
        self.segments
            .get(&self.tail.segment)
            .map_or(0, |segment| segment.capacity)
    }

    /// Returns how many segments must be opened to place records of these sizes.
    pub(crate) fn rotations(&self, sizes: &[u64], new_capacity: u32) -> usize {
        let mut remaining = u64::from(self.active_capacity().saturating_sub(self.tail.offset));
        let mut rotations = 0;
        for size in sizes {
            if *size > remaining {
                rotations += 1;
                remaining = u64::from(new_capacity - SEGMENT_HEADER_BYTES);
            }
            remaining = remaining.saturating_sub(*size);
        }
        rotations
    }

    /// Assigns the record its position at the tail and queues it; `None`, with nothing changed, if there is no space.
    pub(crate) fn place(
        &mut self,
        record: NewRecord,
        releases: Releases,
        done: Option<Completion>,
    ) -> Option<Position> {
        let size = record_size(record.payload.len());
        if u64::from(self.tail.offset) + size > u64::from(self.active_capacity()) {
            let spare = self.pool.ready.pop_front()?;
            self.rotate(spare);
        }
        let at = self.tail;
        let group_seq = match record.kind {
            Kind::Mark => 0,
            _ => {
                let group = self.groups.entry(record.group).or_default();
                let seq = group.next_seq;
                group.next_seq = seq.wrapping_add(1);
                seq
            }
        };
        let header = RecordHeader {
            kind: record.kind,
            flags: record.flags,
            segment: at.segment,
            group: record.group.0,
            index: record.index,
            term: record.term,
            mark: Position::default(),
            len: record.payload.len() as u32,
            group_seq,
            payload_crc: record.payload_crc,
        };
        self.tail.offset += size as u32;
        if let Some(segment) = self.segments.get_mut(&at.segment) {
            segment.end = self.tail.offset;
            if record.kind == Kind::Entry || record.kind.is_state() {
                segment.live += size;
            }
        }
        self.queue_bytes += size as usize;
        self.queue.push_back(Pending {
            record: Some(PendingRecord {
                header,
                offset: at.offset,
                payload: record.payload,
            }),
            releases,
            done,
        });
        Some(at)
    }

    /// Queues a record that only states how far the log is durable.
    pub(crate) fn place_mark(&mut self) -> bool {
        let record = NewRecord::new(Kind::Mark, GroupKey(0), Bytes::new());
        self.place(record, Releases::default(), None).is_some()
    }

    /// Queues a completion that has nothing to write.
    pub(crate) fn place_barrier(&mut self, done: Completion) {
        self.queue.push_back(Pending {
            record: None,
            releases: Releases::default(),
            done: Some(done),
        });
    }

    pub(crate) fn rotate(&mut self, spare: SpareSegment) {
        let sequence = self.tail.segment + 1;
        let segment = Segment {
            file: spare.file,
            path: spare.path,
            capacity: spare.capacity,
            end: SEGMENT_HEADER_BYTES,
            live: 0,
            opened: false,
        };
        self.segments.insert(sequence, segment);
        self.tail = Position {
            segment: sequence,
            offset: SEGMENT_HEADER_BYTES,
        };
    }

    /// Queues the entry's cached payload for eviction.
    pub(crate) fn note_cached(&mut self, group: GroupKey, index: u64, at: Position, len: u32, since: Duration) {
        let cached = CachedEntry {
            group,
            index,
            at,
            len,
            since,
        };
        self.recent.bytes += cached.cost();
        self.recent.entries.push_back(cached);
    }

    /// Removes purged and truncated entries from the cache's queue. A log of small entries would otherwise collect up to
    /// a million of them, over hours, before the cache's bound removes the first.
    fn sweep(&mut self) {
        let CacheQueue {
            entries,
            bytes,
            swept_len,
        } = &mut self.recent;
        entries.retain(|cached| {
            let slot = self
                .groups
                .get(&cached.group)
                .and_then(|group| group.slot(cached.index));
            let is_held = slot.is_some_and(|slot| slot.at == cached.at);
            if !is_held {
                *bytes -= cached.cost();
            }
            is_held
        });
        *swept_len = entries.len();
    }

    /// The memory of the entries' index and of the cached payloads. Visits the cached entries.
    pub(crate) fn heap_bytes(&self) -> usize {
        let slots: usize = self.groups.values().map(|group| group.slots.capacity()).sum();
        let payloads = self.recent.entries.iter().filter_map(|cached| {
            let slot = self.groups.get(&cached.group)?.slot(cached.index)?;
            Some(slot.payload.as_ref().filter(|_| slot.at == cached.at)?.len())
        });
        slots * size_of::<Slot>() + self.recent.entries.capacity() * size_of::<CachedEntry>() + payloads.sum::<usize>()
    }

    /// Evicts durable payloads, oldest first, until the cache is within its bound and has no old ones.
    pub(crate) fn evict(&mut self, bytes_max: usize, now: Duration) {
        if self.recent.entries.len() >= SWEEP_LEN_MIN.max(2 * self.recent.swept_len) {
            self.sweep();
        }
        while let Some(cached) = self.recent.entries.pop_front_if(|cached| {
            cached.at < self.durable && (self.recent.bytes > bytes_max || cached.since + CACHE_AGE_MAX < now)
        }) {
            self.recent.bytes -= cached.cost();
            if let Some(slot) = self
                .groups
                .get_mut(&cached.group)
                .and_then(|group| group.slot_mut(cached.index))
                && slot.at == cached.at
            {
                slot.payload = None;
            }
        }
    }

    pub(crate) fn release(&mut self, releases: &Releases) {
        for (sequence, bytes) in releases.iter() {
            if let Some(segment) = self.segments.get_mut(&sequence) {
                debug_assert!(segment.live >= bytes, "segment {sequence} frees more than it holds");
                segment.live = segment.live.saturating_sub(bytes);
            }
        }
    }

    /// Returns the oldest segments to the pool while they have no live records.
    pub(crate) fn retire(&mut self) {
        while let Some(entry) = self.segments.first_entry() {
            let sequence = *entry.key();
            if entry.get().live > 0 || sequence >= self.durable.segment {
                break;
            }
            let segment = entry.remove();
            self.pool.ready.push_back(SpareSegment {
                file: segment.file,
                path: segment.path,
                capacity: segment.capacity,
                sequence,
            });
        }
    }
}

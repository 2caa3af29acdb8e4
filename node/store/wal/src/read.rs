//! Reads entries from the cache, or from their segment with a checksum check.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use crate::WalError;
use crate::format::{Position, RECORD_HEADER_BYTES, RecordHeader, crc};
use crate::group::Slot;
use crate::log::Log;
use crate::record::{EntryRecord, GroupKey, SalvagedEntries};
use crate::state::State;
use crate::vfs::VfsFile;

/// The location of a payload, which can be read without the lock.
#[derive(Debug)]
pub(crate) struct Location {
    pub(crate) at: Position,
    pub(crate) len: u32,
    pub(crate) file: Arc<dyn VfsFile>,
    pub(crate) payload: Option<Bytes>,
}

impl Location {
    /// `None` if the entry's segment has been freed.
    fn of(state: &State, slot: &Slot) -> Option<Self> {
        Some(Self {
            at: slot.at,
            len: slot.len,
            file: Arc::clone(&state.segments.get(&slot.at.segment)?.file),
            payload: slot.payload.clone(),
        })
    }

    /// Returns the payload if the stored record is the expected one and intact.
    pub(crate) fn load(&self, incarnation: u64, group: GroupKey, index: u64) -> Option<Bytes> {
        if let Some(payload) = &self.payload {
            return Some(payload.clone());
        }
        let mut record = vec![0; RECORD_HEADER_BYTES + self.len as usize];
        let filled = self.file.read_at(&mut record, u64::from(self.at.offset)).ok()?;
        if filled < record.len() {
            return None;
        }
        let header = RecordHeader::decode(&record, incarnation)?;
        let expected = (self.at.segment, group.0, index, self.len);
        if (header.segment, header.group, header.index, header.len) != expected {
            return None;
        }
        let payload = Bytes::from(record).slice(RECORD_HEADER_BYTES..);
        (crc(&payload) == header.payload_crc).then_some(payload)
    }
}

impl Log {
    /// Reads entries of `range`, see [`crate::Wal::read`].
    pub(crate) fn read(
        &self,
        group: GroupKey,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<EntryRecord>, WalError> {
        // Entries may be purged or moved while they are read without the lock. Then the entries read so far are
        // returned; if there are none, the locations are looked up again.
        loop {
            let mut entries: Vec<EntryRecord> = Vec::new();
            let wanted = {
                let state = self.state.lock();
                self.check_group(&state, group)?;
                locations(&state, group, range.clone(), bytes_max)
            };
            let mut stale = false;
            for (index, term, location) in wanted {
                match location.load(self.options.incarnation, group, index) {
                    Some(payload) => entries.push(EntryRecord { index, term, payload }),
                    None if self.still_at(group, index, location.at) => {
                        self.metrics.corrupt_reads.fetch_add(1, Relaxed);
                        let Position { segment, offset } = location.at;
                        return Err(WalError::Corrupt {
                            group,
                            index,
                            segment,
                            offset,
                        });
                    }
                    None => {
                        stale = true;
                        break;
                    }
                }
            }
            if !stale || !entries.is_empty() {
                return Ok(entries);
            }
        }
    }

    /// Reads intact entries from `from` on, see [`crate::Wal::salvage`].
    pub(crate) fn salvage(&self, group: GroupKey, from: u64, bytes_max: usize) -> SalvagedEntries {
        let mut salvaged = SalvagedEntries::default();
        let mut next = from;
        let mut bytes = 0;
        while bytes < bytes_max || salvaged.entries.is_empty() {
            let found = first_from(&self.state.lock(), group, next);
            let Some((index, term, location)) = found else {
                return salvaged;
            };
            match location.load(self.options.incarnation, group, index) {
                Some(payload) => {
                    bytes += payload.len();
                    salvaged.entries.push(EntryRecord { index, term, payload });
                }
                // The entry was moved while it was read.
                None if first_from(&self.state.lock(), group, next)
                    .is_some_and(|(_, _, now)| now.at != location.at) =>
                {
                    continue;
                }
                None => salvaged.damaged += 1,
            }
            salvaged.reached = Some(index);
            next = index.saturating_add(1);
        }
        salvaged
    }

    fn still_at(&self, group: GroupKey, index: u64, at: Position) -> bool {
        let state = self.state.lock();
        state
            .groups
            .get(&group)
            .and_then(|entries| entries.slot(index))
            .is_some_and(|slot| slot.at == at)
    }
}

/// The first entry at or after `index`, including entries after a gap.
fn first_from(state: &State, group: GroupKey, index: u64) -> Option<(u64, u64, Location)> {
    let known = state.groups.get(&group)?;
    let contiguous = known.last().map(|_| index.max(known.first));
    let contiguous = contiguous.and_then(|index| Some((index, known.slot(index)?)));
    let after_gap = || {
        let behind = known.after_gap.partition_point(|(at, _)| *at < index);
        known.after_gap.get(behind).map(|(at, slot)| (*at, slot))
    };
    let (index, slot) = contiguous.or_else(after_gap)?;
    Some((index, slot.term, Location::of(state, slot)?))
}

/// Lists the entries of `range` that exist, up to `bytes_max`, at least one.
fn locations(state: &State, group: GroupKey, range: Range<u64>, bytes_max: usize) -> Vec<(u64, u64, Location)> {
    let Some(index) = state.groups.get(&group) else {
        return Vec::new();
    };
    let mut locations = Vec::new();
    let mut bytes = 0;
    let mut next = range.start.max(index.first);
    while next < range.end
        && let Some(slot) = index.slot(next)
        && let Some(location) = Location::of(state, slot)
    {
        bytes += slot.len as usize;
        if bytes > bytes_max && !locations.is_empty() {
            break;
        }
        locations.push((next, slot.term, location));
        next += 1;
    }
    locations
}

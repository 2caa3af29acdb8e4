//! The in-memory index of one Raft group: the position of each entry, and the newest state records.
//!
//! Owned by [`crate::state::State`], under its lock. Invariants: the entries are contiguous, from `first` on, and above
//! the purge mark. Removing a record returns the space that it took in its segment, so that the segment can be freed
//! later, when the removal is durable.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::format::{Kind, Position, record_size};
use crate::record::{GroupState, PurgeMark};

/// The index item of one entry. `payload` is in memory until the entry is durable and evicted from the cache.
#[derive(Debug, Clone)]
pub(crate) struct Slot {
    pub(crate) at: Position,
    pub(crate) len: u32,
    pub(crate) term: u64,
    pub(crate) payload: Option<Bytes>,
}

/// The newest record of a state kind.
#[derive(Debug, Clone)]
pub(crate) struct StateRecord {
    pub(crate) at: Position,
    pub(crate) payload: Bytes,
}

/// Bytes that become free in segments, in the order they were collected.
#[derive(Debug, Default)]
pub(crate) struct Releases(Vec<(u64, u64)>);

impl Releases {
    pub(crate) fn add(&mut self, at: Position, payload_len: usize) {
        let size = record_size(payload_len);
        match self.0.last_mut() {
            Some((segment, bytes)) if *segment == at.segment => *bytes += size,
            _ => self.0.push((at.segment, size)),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Group {
    /// Index of `slots[0]`; meaningless while `slots` is empty.
    pub(crate) first: u64,
    pub(crate) slots: VecDeque<Slot>,
    /// Entries after a gap caused by corruption. The group cannot use them, but they may be the only copy, so they are
    /// kept for salvage until the group is dropped.
    pub(crate) after_gap: Vec<(u64, Slot)>,
    pub(crate) vote: Option<StateRecord>,
    pub(crate) committed: Option<StateRecord>,
    pub(crate) purged: Option<(PurgeMark, Position)>,
    /// The position of the corruption, and the `LostPromise` record that persists it.
    pub(crate) lost: Option<(Position, StateRecord)>,
    /// Entries below this index may have been copied forward; from it on, positions grow with the index.
    pub(crate) moved_below: u64,
    /// The `group_seq` of the group's next record.
    pub(crate) next_seq: u32,
}

impl Group {
    pub(crate) fn last(&self) -> Option<(u64, u64)> {
        let slot = self.slots.back()?;
        Some((self.first + self.slots.len() as u64 - 1, slot.term))
    }

    /// Returns the index at which the next append must start; `None` if any index is allowed.
    pub(crate) fn next_index(&self) -> Option<u64> {
        match (self.last(), &self.purged) {
            (Some((index, _)), _) => Some(index + 1),
            (None, Some((mark, _))) => Some(mark.index + 1),
            (None, None) => None,
        }
    }

    pub(crate) fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    pub(crate) fn slot_mut(&mut self, index: u64) -> Option<&mut Slot> {
        self.slots
            .get_mut(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    /// Lists the entries in segments before `segment` without visiting every entry: only the oldest entries are copied
    /// forward, so they form a prefix, and the remaining entries are in position order.
    pub(crate) fn slots_before(&self, segment: u64) -> impl Iterator<Item = (u64, &Slot)> {
        let indexed = (self.first..).zip(&self.slots);
        indexed
            .take_while(move |(index, slot)| *index < self.moved_below || slot.at.segment < segment)
            .filter(move |(_, slot)| slot.at.segment < segment)
    }

    pub(crate) fn push(&mut self, index: u64, slot: Slot) {
        if self.slots.is_empty() {
            self.first = index;
        }
        self.slots.push_back(slot);
    }

    /// Removes the entries above `index`, all for `None`; returns whether there were any.
    pub(crate) fn truncate_after(&mut self, index: Option<u64>, releases: &mut Releases) -> bool {
        let keep = match index {
            Some(index) if index >= self.first => (index - self.first).saturating_add(1),
            _ => 0,
        };
        let keep = usize::try_from(keep).unwrap_or(usize::MAX).min(self.slots.len());
        let removed = self.slots.len() > keep;
        for slot in self.slots.drain(keep..) {
            releases.add(slot.at, slot.len as usize);
        }
        removed
    }

    /// Removes the entries up to and including `index`.
    pub(crate) fn purge_to(&mut self, index: u64, releases: &mut Releases) {
        while self.first <= index
            && let Some(slot) = self.slots.pop_front()
        {
            releases.add(slot.at, slot.len as usize);
            self.first += 1;
        }
    }

    /// Adds all of the group's records to `releases`.
    pub(crate) fn release_all(&self, releases: &mut Releases) {
        for slot in self.slots.iter().chain(self.after_gap.iter().map(|(_, slot)| slot)) {
            releases.add(slot.at, slot.len as usize);
        }
        for (.., at, payload) in self.state_records() {
            releases.add(at, payload.len());
        }
    }

    /// The newest record of each state kind: kind, index and term as in its header, its position and its payload.
    pub(crate) fn state_records(&self) -> impl Iterator<Item = (Kind, u64, u64, Position, &Bytes)> {
        let vote = self
            .vote
            .iter()
            .map(|record| (Kind::Vote, 0, 0, record.at, &record.payload));
        let committed = self
            .committed
            .iter()
            .map(|record| (Kind::Committed, 0, 0, record.at, &record.payload));
        let purged = self
            .purged
            .iter()
            .map(|(mark, at)| (Kind::PurgeTo, mark.index, mark.term, *at, &mark.payload));
        let lost = self.lost.iter().map(|(hole, record)| {
            let (index, term) = (u64::from(hole.offset), hole.segment);
            (Kind::LostPromise, index, term, record.at, &record.payload)
        });
        vote.chain(committed).chain(purged).chain(lost)
    }

    /// Whether the group has no records to keep. Such a group may disappear with the last segment that it wrote to.
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.state_records().next().is_none()
    }

    pub(crate) fn state(&self) -> GroupState {
        GroupState {
            vote: self.vote.as_ref().map(|record| record.payload.clone()),
            committed: self.committed.as_ref().map(|record| record.payload.clone()),
            purged: self.purged.as_ref().map(|(mark, _)| mark.clone()),
            first: (!self.slots.is_empty()).then_some(self.first),
            last: self.last(),
            lost_promise: self.lost.is_some(),
        }
    }
}

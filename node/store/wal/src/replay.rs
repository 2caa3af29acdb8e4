//! Log replay: rebuilds the groups' state from records in log order. Pure: no file is touched here.
//!
//! A hole in the log hides records of unknown groups. The numbers in `group_seq` identify them afterwards: a group
//! whose next record has the expected number lost nothing. Any other group, including one that never writes again,
//! counts as having lost records; so does one whose newest vote or purge mark is corrupt.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::format::{FLAG_ALL, FLAG_MOVED, Kind, Position};
use crate::group::{Group, Slot, StateRecord};
use crate::record::{GroupKey, PurgeMark};
use crate::scan::ScannedRecord;
use crate::scan::to_u32;

#[derive(Debug, Default)]
pub(crate) struct Replay {
    groups: BTreeMap<GroupKey, Replaying>,
    last_hole: Option<Position>,
    pub(crate) records: u64,
}

/// The position and payload of a state record; the payload is `None` if it is corrupt.
type Saved = (Position, Option<Bytes>);

#[derive(Debug, Default)]
struct Replaying {
    slots: BTreeMap<u64, Slot>,
    vote: Option<Saved>,
    committed: Option<Saved>,
    purged: Option<(u64, u64, Saved)>,
    lost: Option<(Position, Position)>,
    moved_below: u64,
    next_seq: Option<u32>,
    /// The first hole since the group's last record.
    suspect: Option<Position>,
    /// Where a record of the group is missing.
    damaged: Option<Position>,
}

impl Replay {
    /// Notes a hole at this position.
    pub(crate) fn hole(&mut self, at: Position) {
        self.last_hole = Some(at);
        for group in self.groups.values_mut() {
            group.suspect.get_or_insert(at);
        }
    }

    pub(crate) fn record(&mut self, record: ScannedRecord) {
        let ScannedRecord {
            header,
            offset,
            payload,
        } = record;
        let at = Position {
            segment: header.segment,
            offset,
        };
        self.records += 1;
        if header.kind == Kind::Mark {
            return;
        }
        let key = GroupKey(header.group);
        let group = self.groups.entry(key).or_default();
        match group.next_seq {
            Some(expected) if expected == header.group_seq => group.suspect = None,
            Some(_) => group.damaged = group.damaged.or(group.suspect).or(Some(at)),
            // An unknown group's earlier records may have been freed, or lie in a hole.
            None if header.group_seq != 0 => group.damaged = self.last_hole,
            None => {}
        }
        group.next_seq = Some(header.group_seq.wrapping_add(1));
        match header.kind {
            Kind::Entry => {
                if group.purged.as_ref().is_none_or(|(index, _, _)| *index < header.index) {
                    let slot = Slot {
                        at,
                        len: header.len,
                        term: header.term,
                        payload: None,
                    };
                    group.slots.insert(header.index, slot);
                    if header.flags & FLAG_MOVED != 0 {
                        group.moved_below = group.moved_below.max(header.index.saturating_add(1));
                    }
                }
            }
            Kind::Vote => group.vote = Some((at, payload)),
            Kind::Committed => group.committed = Some((at, payload)),
            Kind::TruncateAfter if header.flags & FLAG_ALL != 0 => group.slots.clear(),
            Kind::TruncateAfter => {
                if let Some(first_removed) = header.index.checked_add(1) {
                    group.slots.split_off(&first_removed);
                }
            }
            Kind::PurgeTo => {
                group.purged = Some((header.index, header.term, (at, payload)));
                group.slots = match header.index.checked_add(1) {
                    Some(first_kept) => group.slots.split_off(&first_kept),
                    None => BTreeMap::new(),
                };
            }
            Kind::LostPromise => {
                let hole = Position {
                    segment: header.term,
                    offset: to_u32(header.index),
                };
                group.lost = Some((hole, at));
            }
            Kind::GroupDrop => {
                self.groups.remove(&key);
            }
            Kind::Mark => {}
        }
    }

    /// Returns the groups, and the newly found damaged groups with the position of the damage.
    pub(crate) fn finish(self) -> (BTreeMap<GroupKey, Group>, Vec<(GroupKey, Position)>) {
        let mut groups = BTreeMap::new();
        let mut damaged = Vec::new();
        for (key, replaying) in self.groups {
            let (group, damage) = replaying.finish();
            if let Some(at) = damage
                && group.lost.is_none()
            {
                damaged.push((key, at));
            }
            groups.insert(key, group);
        }
        (groups, damaged)
    }
}

impl Replaying {
    fn finish(self) -> (Group, Option<Position>) {
        let mut damage = self.damaged.or(self.suspect);
        let mut group = Group {
            next_seq: self.next_seq.unwrap_or(0),
            moved_below: self.moved_below,
            ..Group::default()
        };
        for (index, slot) in self.slots {
            // Entries are contiguous unless records are missing; entries after a gap are kept only for salvage.
            if group.after_gap.is_empty() && group.next_index().is_none_or(|next| next == index) {
                group.push(index, slot);
            } else {
                damage = damage.or(Some(slot.at));
                group.after_gap.push((index, slot));
            }
        }
        let mut state_record = |saved: Option<Saved>| {
            let (at, payload) = saved?;
            if payload.is_none() {
                damage = damage.or(Some(at));
            }
            Some(StateRecord { at, payload: payload? })
        };
        group.vote = state_record(self.vote);
        group.committed = state_record(self.committed);
        if let Some((index, term, saved)) = self.purged {
            // The purge mark counts even if its payload is lost.
            let at = saved.0;
            let payload = state_record(Some(saved))
                .map(|state_record| state_record.payload)
                .unwrap_or_default();
            group.purged = Some((PurgeMark { index, term, payload }, at));
        }
        let payload = Bytes::new();
        group.lost = self.lost.map(|(hole, at)| (hole, StateRecord { at, payload }));
        (group, damage)
    }
}

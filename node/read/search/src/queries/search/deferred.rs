//! Late materialization of search matches: most are displaced by newer ones before their fields have to be read.
//!
//! Invariants: a match keeps its position while it is being read, so that no match ranked after it is reported as final
//! meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;

use query::Find;
use query::answer::Place;
use shard::read::blocks::OpenBlock;

/// The deferred matches of one row group.
#[derive(Debug)]
pub struct RowGroupFinds<B = OpenBlock> {
    pub(super) block: Arc<B>,
    pub(super) group: usize,
    pub(super) finds: Vec<Find>,
}

/// A match with its block and row group; `None` while it is being read.
type Slot<B> = Option<(Arc<B>, usize, Find)>;

pub fn held_bytes<B>(slot: Slot<B>) -> usize {
    slot.map_or(0, |(_, _, find)| find.held_bytes())
}

#[derive(Debug)]
pub struct DeferredFinds<B = OpenBlock> {
    by_place: BTreeMap<Place, Slot<B>>,
}

impl<B> Default for DeferredFinds<B> {
    fn default() -> Self {
        Self {
            by_place: BTreeMap::new(),
        }
    }
}

impl<B> DeferredFinds<B> {
    /// The positions of the deferred matches, newest first.
    pub fn places(&self) -> impl Iterator<Item = Place> {
        self.by_place.keys().copied()
    }

    /// Adds the matches of a row group. A match replaces another part of its trace with the same start time; returns
    /// the bytes that the replaced parts held.
    pub fn add(&mut self, block: &Arc<B>, group: usize, finds: Vec<Find>) -> usize {
        let mut held = 0;
        for find in finds {
            let place = find.place();
            let former = self.by_place.insert(place, Some((Arc::clone(block), group, find)));
            held += held_bytes(former.flatten());
        }
        held
    }

    /// Drops the matches ranked after `floor` and returns the bytes they held.
    pub(super) fn drop_behind(&mut self, floor: Place) -> usize {
        let mut held = 0;
        while let Some(last) = self.by_place.last_entry().filter(|last| *last.key() > floor) {
            held += held_bytes(last.remove());
        }
        held
    }

    /// Takes the newest matches, from at most `groups` row groups. Call [`DeferredFinds::read`] after reading them.
    pub fn take(&mut self, groups: usize) -> Vec<RowGroupFinds<B>> {
        let mut taken: Vec<RowGroupFinds<B>> = Vec::new();
        for slot in self.by_place.values_mut() {
            let Some((block, group, _)) = slot else { continue };
            let is_of = |of: &RowGroupFinds<B>| Arc::ptr_eq(&of.block, block) && of.group == *group;
            let at = taken.iter().position(is_of).unwrap_or(taken.len());
            if at == groups {
                continue;
            }
            if at == taken.len() {
                taken.push(RowGroupFinds {
                    block: Arc::clone(block),
                    group: *group,
                    finds: Vec::new(),
                });
            }
            taken[at].finds.extend(slot.take().map(|(_, _, find)| find));
        }
        taken
    }

    /// Removes matches that were read or proved unreadable. Returns the bytes of the parts that replaced them meanwhile.
    pub fn read(&mut self, places: &[Place]) -> usize {
        let removed = places.iter().filter_map(|place| self.by_place.remove(place));
        removed.map(held_bytes).sum()
    }
}

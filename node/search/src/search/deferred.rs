//! Late materialization of search matches: most are displaced by newer ones before their fields have to be read.
//!
//! Invariants: a match keeps its position while it is being read, so that no match ranked after it is reported as final
//! meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;

use query::Find;
use query::answer::Place;
use shard::blocks::OpenBlock;

/// The deferred matches of one row group.
pub(super) struct RowGroupFinds {
    pub(super) block: Arc<OpenBlock>,
    pub(super) group: usize,
    pub(super) finds: Vec<Find>,
}

#[derive(Default)]
pub(super) struct DeferredFinds {
    /// `None` while the match is being read.
    by_place: BTreeMap<Place, Option<(Arc<OpenBlock>, usize, Find)>>,
}

impl DeferredFinds {
    /// The positions of the deferred matches, newest first.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.by_place.keys().copied()
    }

    /// Adds the matches of a row group. A match replaces another part of its trace with the same start time; returns
    /// the bytes that the replaced parts held.
    pub(super) fn add(&mut self, block: &Arc<OpenBlock>, group: usize, finds: Vec<Find>) -> usize {
        let mut held = 0;
        for find in finds {
            let place = find.place();
            let former = self.by_place.insert(place, Some((Arc::clone(block), group, find)));
            held += former.flatten().map_or(0, |(_, _, find)| find.held_bytes());
        }
        held
    }

    /// Drops the matches ranked after `floor` and returns the bytes they held.
    pub(super) fn drop_behind(&mut self, floor: Place) -> usize {
        let mut held = 0;
        while let Some(last) = self.by_place.last_entry().filter(|last| *last.key() > floor) {
            held += last.remove().map_or(0, |(_, _, find)| find.held_bytes());
        }
        held
    }

    /// Takes the newest matches, from at most `groups` row groups. Call [`DeferredFinds::read`] after reading them.
    pub(super) fn take(&mut self, groups: usize) -> Vec<RowGroupFinds> {
        let mut taken: Vec<RowGroupFinds> = Vec::new();
        for slot in self.by_place.values_mut() {
            let Some((block, group, _)) = slot else { continue };
            let is_of = |of: &RowGroupFinds| Arc::ptr_eq(&of.block, block) && of.group == *group;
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

    /// Removes matches that were read or proved unreadable.
    pub(super) fn read(&mut self, places: &[Place]) {
        for place in places {
            self.by_place.remove(place);
        }
    }
}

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
pub(super) struct RowGroupFinds<B = OpenBlock> {
    pub(super) block: Arc<B>,
    pub(super) group: usize,
    pub(super) finds: Vec<Find>,
}

/// A match with its block and row group; `None` while it is being read.
type Slot<B> = Option<(Arc<B>, usize, Find)>;

fn held_bytes<B>(slot: Slot<B>) -> usize {
    slot.map_or(0, |(_, _, find)| find.held_bytes())
}

pub(super) struct DeferredFinds<B = OpenBlock> {
    by_place: BTreeMap<Place, Slot<B>>,
}

impl<B> DeferredFinds<B> {
    pub(super) fn new() -> Self {
        Self {
            by_place: BTreeMap::new(),
        }
    }

    /// The positions of the deferred matches, newest first.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.by_place.keys().copied()
    }

    /// Adds the matches of a row group. A match replaces another part of its trace with the same start time; returns
    /// the bytes that the replaced parts held.
    pub(super) fn add(&mut self, block: &Arc<B>, group: usize, finds: Vec<Find>) -> usize {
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
    pub(super) fn take(&mut self, groups: usize) -> Vec<RowGroupFinds<B>> {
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
    pub(super) fn read(&mut self, places: &[Place]) -> usize {
        let removed = places.iter().filter_map(|place| self.by_place.remove(place));
        removed.map(held_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use model::SpanTable;
    use model::proto::{write_bytes, write_fixed64};
    use query::budget::Budget;
    use query::source::TimeRange;
    use query::{SearchPlan, SearchRequest};

    use super::*;
    use crate::chunk::TableChunk;

    fn finds() -> Vec<Find> {
        let (mut table, mut span) = (SpanTable::new(), Vec::new());
        write_bytes(&mut span, 1, &[1; 16]);
        write_bytes(&mut span, 2, &[2; 8]);
        write_fixed64(&mut span, 7, 1_000);
        write_fixed64(&mut span, 8, 3_000);
        let (resource, scope) = (table.intern_resource(None, b""), table.intern_scope(None, b""));
        table.append(resource, scope, &span).unwrap();
        let request = SearchRequest {
            window: TimeRange::ALWAYS,
            limit: 1,
            spans_per_spanset: 1,
            after: None,
        };
        let plan = SearchPlan::new(&query::parse("{}").unwrap(), request).unwrap();
        let found = query::find_traces(&plan, &TableChunk::new(&table), &|_| false, None, &Budget::default());
        found.unwrap().whole
    }

    #[test]
    fn a_part_that_arrives_while_its_place_is_read_is_released() {
        let (mut deferred, block, find) = (DeferredFinds::new(), Arc::new(()), finds().remove(0));
        assert_eq!(deferred.add(&block, 0, finds()), 0);
        assert_eq!(deferred.take(1).len(), 1);
        assert_eq!(deferred.add(&block, 1, finds()), 0);
        assert_eq!(deferred.read(&[find.place()]), find.held_bytes());
        assert_eq!(deferred.places().count(), 0);
    }
}

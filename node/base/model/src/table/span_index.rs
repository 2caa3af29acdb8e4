//! The hash index of a table's spans, which finds duplicates and parents.
//!
//! A broken SDK may give thousands of spans one id. So an id leads only to a few *representatives*: its first row of each kind,
//! and its first row whose resource a streamed child may inherit. All other rows are found by a hash of their content.
//!
//! Invariant: a look-up compares a constant number of rows.

use std::hash::BuildHasher as _;

use hashbrown::HashTable;

use super::SpanTable;
use crate::parts::kinds_agree;

#[derive(Debug, Clone, Default)]
pub(super) struct SpanIndex {
    /// By trace and span id.
    representatives: HashTable<u32>,
    others: HashTable<HashedRow>,
}

#[derive(Debug, Clone, Copy)]
struct HashedRow {
    content_hash: u64,
    row: u32,
}

impl SpanIndex {
    pub(super) fn heap_bytes(&self) -> usize {
        self.representatives.allocation_size() + self.others.allocation_size()
    }
}

impl SpanTable {
    /// The representatives of an id, in an order that differs between processes.
    #[inline]
    pub(super) fn representatives(&self, trace: u32, span_id: [u8; 8]) -> impl Iterator<Item = u32> {
        let hash = self.hasher.hash_one(id_key(trace, span_id));
        let rows = self.span_index.representatives.iter_hash(hash).copied();
        rows.filter(move |row| self.trace[*row as usize] == trace && self.span_id[*row as usize] == span_id)
    }

    /// Indexes the last row. Returns false instead if an earlier row is equal to it.
    #[inline]
    pub(super) fn index_distinct(&mut self, row: u32) -> bool {
        let at = row as usize;
        if self.representatives(self.trace[at], self.span_id[at]).next().is_some() {
            return self.index_shared_id(row);
        }
        self.add_representative(row);
        true
    }

    fn index_shared_id(&mut self, row: u32) -> bool {
        let at = row as usize;
        let same_id = || self.representatives(self.trace[at], self.span_id[at]);
        if same_id().any(|other| self.is_equal_span(other, row)) {
            return false;
        }
        let kinds = || same_id().map(|other| self.kind[other as usize]);
        let may_be_copy = kinds().any(|kind| kinds_agree(kind, self.kind[at]));
        let is_first_of_kind = kinds().all(|kind| kind != self.kind[at]);
        let is_inheritable = |row: u32| self.is_inheritable(self.resource[row as usize]);
        if is_first_of_kind || (!same_id().any(is_inheritable) && is_inheritable(row)) {
            self.add_representative(row);
        } else if !self.index_by_content(row) {
            return false;
        }
        if may_be_copy {
            self.repeated.push(row);
        }
        true
    }

    #[inline]
    fn add_representative(&mut self, row: u32) {
        let hash = |row: &u32| {
            let key = id_key(self.trace[*row as usize], self.span_id[*row as usize]);
            self.hasher.hash_one(key)
        };
        self.span_index.representatives.insert_unique(hash(&row), row, hash);
    }

    /// A streamed row that inherits a resource later keeps its hash, so its copy stays until spans are folded.
    fn index_by_content(&mut self, row: u32) -> bool {
        let at = row as usize;
        let mut span = Vec::new();
        self.write_span(row, &mut span);
        let content_hash = self.hasher.hash_one((span, self.resource[at], self.scope[at]));
        let is_equal = |other: &HashedRow| other.content_hash == content_hash && self.is_equal_span(other.row, row);
        if self.span_index.others.find(content_hash, is_equal).is_some() {
            return false;
        }
        let hashed = HashedRow { content_hash, row };
        let others = &mut self.span_index.others;
        others.insert_unique(content_hash, hashed, |other| other.content_hash);
        true
    }

    fn is_equal_span(&self, one: u32, other: u32) -> bool {
        let fields = |row: u32| {
            let at = row as usize;
            let references = [self.name[at], self.resource[at], self.scope[at]];
            (self.start[at], self.duration[at], self.kind[at], references)
        };
        let message = |row: u32| {
            let mut span = Vec::new();
            self.write_span(row, &mut span);
            span
        };
        fields(one) == fields(other) && message(one) == message(other)
    }
}

fn id_key(trace: u32, span_id: [u8; 8]) -> (u32, u64) {
    (trace, u64::from_le_bytes(span_id))
}

//! How many threads a scan may have. Most of them wait for the object store, whose responses take tens of milliseconds.
//!
//! A scan begins with a few threads on any machine, and may have one more for every row group that it has read, as in
//! TCP's slow start. So a search that ends early has read little in vain, and the memory that row groups take is known
//! before many are in flight.

use query::budget::Budget;

/// Independent of the cores, so that a query that fits its memory on a small machine fits on a large one.
const INITIAL_THREADS: usize = 8;
/// Further threads need this many times the expected peak of memory to be free.
const MEMORY_MARGIN: u64 = 3;
/// A scan that skips most row groups reads too few for a slow start, and gets a thread for every so many skipped ones.
const SKIPPED_PER_THREAD: usize = 4;
/// Such a thread needs this many times the stored bytes of a row group to be free.
const UNREAD_MEMORY_FACTOR: u64 = 3;

#[derive(Debug)]
pub struct ThreadLimit {
    initial: usize,
    max: usize,
    /// The stored bytes of the scan's largest row group, and of the largest that it has read.
    largest: u64,
    largest_read: u64,
    groups_read: usize,
    groups_skipped: usize,
}

impl ThreadLimit {
    pub fn new(max: usize, largest: u64) -> Self {
        Self {
            initial: max.min(INITIAL_THREADS),
            max,
            largest,
            largest_read: 0,
            groups_read: 0,
            groups_skipped: 0,
        }
    }

    /// The limit that holds whatever the memory.
    pub(super) fn initial(&self) -> usize {
        self.initial
    }

    /// Counts a row group of this stored size as read.
    pub fn count_read(&mut self, bytes: u64) {
        self.largest_read = self.largest_read.max(bytes);
        self.groups_read += 1;
    }

    /// Counts a row group that its metadata has ruled out.
    pub(super) fn count_skipped(&mut self) {
        self.groups_skipped += 1;
    }

    pub fn current(&self, budget: &Budget) -> usize {
        let affordable = (budget.memory_free() / (self.largest * UNREAD_MEMORY_FACTOR).max(1)) as usize;
        let selective = (self.groups_skipped / SKIPPED_PER_THREAD).min(affordable);
        if self.groups_read == 0 && selective > 0 {
            return self.max.min(self.initial + selective);
        }
        let peak = budget.held_most().saturating_mul(self.largest.max(1)) / self.largest_read.max(1);
        match peak.saturating_mul(MEMORY_MARGIN) <= budget.memory_free() {
            true => self.max.min(self.initial + self.groups_read + selective),
            false => self.initial,
        }
    }
}

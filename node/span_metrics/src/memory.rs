//! Budgets of bytes: the memory that all counters of a node share, and the text of a tenant's page.
//!
//! Label sets leave an eighth of each budget in reserve: of the memory for recent spans, without which there is no
//! service graph; of the page for overflow sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A byte budget and its current usage.
#[derive(Debug)]
pub struct Memory {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl Memory {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicUsize::new(0),
            bytes_max,
        })
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether usage is within the limit.
    pub(crate) fn fits(&self) -> bool {
        self.bytes() <= self.bytes_max
    }

    /// Whether there is room for label sets.
    fn has_room(&self) -> bool {
        self.bytes() <= self.bytes_max - self.bytes_max / 8
    }

    /// Reserves bytes for a label set; `None` if they do not fit.
    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let share = self.take_anyway(bytes);
        self.has_room().then_some(share)
    }

    /// Reserves bytes even beyond the limit, for data that has a bound of its own.
    pub(crate) fn take_anyway(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation {
            memory: Arc::clone(self),
            bytes,
        }
    }
}

/// The budgets from which label sets take their shares.
#[derive(Debug, Clone)]
pub(crate) struct Budgets {
    /// The node-wide memory budget.
    pub(crate) memory: Arc<Memory>,
    /// Text at `/metrics/spans`, of the tenant.
    pub(crate) page: Arc<Memory>,
}

/// Reserved bytes, released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Reservation {
    pub(crate) fn fits(&self) -> bool {
        self.memory.fits()
    }

    /// Resizes a label set's reservation; `false` if it grew and the budget has no room for it.
    pub(crate) fn change(&mut self, bytes: usize) -> bool {
        let grows = bytes > self.bytes;
        self.resize(bytes);
        !grows || self.memory.has_room()
    }

    pub(crate) fn resize(&mut self, bytes: usize) {
        self.memory.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.memory.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_end_at_the_limit_and_are_released() {
        let memory = Memory::new(80);
        let first = memory.take(70).unwrap();
        assert!(memory.take(1).is_none());
        assert_eq!(memory.bytes(), 70);
        drop(first);
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn label_sets_leave_room_for_spans() {
        let memory = Memory::new(80);
        let mut sets = Vec::new();
        while let Some(set) = memory.take(1) {
            sets.push(set);
        }
        let spans = memory.take_anyway(10);
        assert!(spans.fits());
    }
}

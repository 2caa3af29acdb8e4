//! Byte budgets: the memory that all counters of a node share, and the size of a tenant's `/metrics/spans` page.
//!
//! Label sets leave an eighth of each budget in reserve. The memory reserve is for recent spans, which the service
//! graph needs, and the page reserve is for overflow sets.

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

    /// Whether usage is within the share that label sets may take.
    fn has_capacity(&self) -> bool {
        self.bytes() <= self.bytes_max - self.bytes_max / 8
    }

    /// Reserves bytes for a label set; `None` if they do not fit.
    pub(crate) fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<Reservation> {
        let reservation = self.force_reserve(bytes);
        self.has_capacity().then_some(reservation)
    }

    /// Reserves bytes even beyond the limit, for data that has a bound of its own.
    pub(crate) fn force_reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Reservation {
            memory: Arc::clone(self),
            bytes,
        }
    }
}

/// The budgets that label sets are charged to.
#[derive(Debug, Clone)]
pub(crate) struct Budgets {
    /// The node-wide memory budget.
    pub(crate) memory: Arc<Memory>,
    /// The budget for the tenant's text at `/metrics/spans`.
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

    /// Resizes a label set's reservation; `false` if it grew beyond the budget.
    pub(crate) fn change(&mut self, bytes: usize) -> bool {
        let grows = bytes > self.bytes;
        self.resize(bytes);
        !grows || self.memory.has_capacity()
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
    fn reservations_are_limited_and_released() {
        let memory = Memory::new(80);
        let first = memory.try_reserve(70).unwrap();
        assert!(memory.try_reserve(1).is_none());
        assert_eq!(memory.bytes(), 70);
        drop(first);
        assert_eq!(memory.bytes(), 0);
    }

    #[test]
    fn label_sets_leave_a_reserve_for_recent_spans() {
        let memory = Memory::new(80);
        let mut sets = Vec::new();
        while let Some(set) = memory.try_reserve(1) {
            sets.push(set);
        }
        let spans = memory.force_reserve(10);
        assert!(spans.fits());
    }
}

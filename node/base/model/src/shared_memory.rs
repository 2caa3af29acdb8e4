//! The account of a memory limit. Queries charge it, and the process lowers its limit when memory is short.

use std::sync::atomic::{AtomicU64, Ordering};

/// A memory pool with a limit, shared by several queries.
#[derive(Debug)]
pub struct SharedMemory {
    held: AtomicU64,
    held_most: AtomicU64,
    limit: AtomicU64,
    name: &'static str,
}

impl SharedMemory {
    /// A pool of `limit` bytes; `name` is the limit's setting.
    pub fn new(limit: u64, name: &'static str) -> SharedMemory {
        SharedMemory {
            held: AtomicU64::new(0),
            held_most: AtomicU64::new(0),
            limit: AtomicU64::new(limit),
            name,
        }
    }

    /// Changes the limit. Memory that is already held is not reclaimed.
    pub fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Bytes held now.
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// The most bytes that were held at once since the last call.
    pub fn take_held_most(&self) -> u64 {
        self.held_most.swap(self.held(), Ordering::Relaxed)
    }

    /// The bytes that could be held in addition now.
    pub fn free(&self) -> u64 {
        self.limit.load(Ordering::Relaxed).saturating_sub(self.held())
    }

    /// The name of the limit's setting.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Errors: the limit, if these bytes would exceed it. Nothing is held then.
    #[inline]
    pub fn hold(&self, bytes: u64) -> Result<(), u64> {
        let limit = self.limit.load(Ordering::Relaxed);
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > limit {
            self.release(bytes);
            return Err(limit);
        }
        self.held_most.fetch_max(before + bytes, Ordering::Relaxed);
        Ok(())
    }

    #[inline]
    pub fn release(&self, bytes: u64) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
    }
}

//! Compaction: merges small blocks into large ones, so that a query opens few of them.
//!
//! [`due`] picks the inputs: pure, from the catalog alone. The ring's leader reserves and commits, and any node merges
//! ([`crate::jobs`]):
//!
//! ```text
//! Compactor   plan ─► reserve ─┐                                                        ┌► Replace{inputs, result}
//! Merger                     └► open ─► split traces ─► merge into files ─► Announce, upload
//! ```
//!
//! A merge that settles has a second result, the seam of its split traces. A rewrite takes the same steps with one input,
//! and removes traces from it.
//!
//! Invariants:
//! - Concurrent merges need no coordination. [`catalog::Command::Replace`] is all or nothing, so of two merges that
//!   share an input one wins, and the other leaves an orphan.
//! - A crash or an error between any two steps leaves at most a scratch file, which is removed at the next start, and
//!   an orphan, which [`crate::deletion::garbage_collector`] deletes. The compactor deletes an orphan itself only if the catalog
//!   proves that no record refers to it.
//! - A merge holds a bounded part of its inputs in memory, whatever their size.
//! - A failed merge is retried with backoff, and one damaged block does not keep its neighbours from being merged.
//!
//! Out of scope: how blocks are merged ([`block::merge()`]), when and on which node compaction runs (`datastore`).

mod backoff;
mod batching;
mod compactor;
pub mod hash_partition;
mod merger;
mod picker;
mod splits;

pub use self::compactor::{Compactor, CompactorOptions, MergeReservation, Outcome};
pub use self::merger::{Merger, Rewrite, ServicePredicate, TracePredicate};
pub use self::picker::{BLOCK_SPANS_MAX, Job, Rules, Window, due};

#[cfg(test)]
mod tests;

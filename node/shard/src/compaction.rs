//! Compaction: merges small blocks into large ones, so that a query opens few of them.
//!
//! [`choose`] picks the inputs: pure, from the catalog alone. [`Compactor`] merges them:
//!
//! ```text
//! claim ─► open inputs ─► merge into a scratch file ─► split traces ─► Announce, upload ─► Replace{inputs, result}
//! ```
//!
//! A [`Rewrite`] takes the same steps with one input, of which it leaves traces out.
//!
//! Invariants:
//! - Concurrent merges need no coordination. [`catalog::Command::Replace`] is all or nothing, so of two merges that
//!   share an input one wins, and the other leaves an orphan.
//! - A crash or an error between any two steps leaves at most a scratch file, which goes at the next start, and such an
//!   object, which [`crate::garbage_collector`] deletes. It is deleted at once only when the catalog proves that it is not named.
//! - A merge holds a bounded part of its inputs in memory, whatever their size.
//! - A failed merge is retried with backoff, and one damaged block does not keep its neighbours from being merged.
//!
//! Out of scope: how blocks are merged ([`block::merge()`]), when merges are looked for and on which node (`server`).

mod backoff;
mod compactor;
mod picker;
pub(crate) mod scratch;
mod splits;

pub use self::compactor::{Claim, Compactor, CompactorOptions, Outcome, Rewrite};
pub use self::picker::{BLOCK_SPANS_MAX, Job, Outstanding, Rules, Window, choose, outstanding};

#[cfg(test)]
mod tests;

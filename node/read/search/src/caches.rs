//! The keys of what queries cache in the node's [`Caches`], where several modules share them.
//!
//! Out of scope: the pools and their eviction ([`shard::read::cache`]), and the keys of stored bytes, indexes and filters (`shard`).

pub mod names;
pub(crate) mod row_groups;
pub mod shared_traces;

pub use shard::read::cache::Caches;

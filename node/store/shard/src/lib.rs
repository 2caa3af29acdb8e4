//! Storage of spans from the replicated log to the object store: live in the head, cut into a block, committed to the
//! catalog, merged, and deleted by retention.
//!
//! Independent of Raft: [`live::shard_state::Shard::apply`] is called with entries in order, and the catalog is changed
//! through [`cataloging::catalog_client::CatalogClient`]. It is independent of queries too; the `search` crate reads the head and
//! the blocks.
//!
//! Imports run one way, in the order that `e2e/tests/it/layers.rs` lists.

pub mod cataloging;
pub mod compaction;
pub mod deletion;
pub mod disk;
pub mod error;
#[cfg(test)]
mod fixture;
pub mod flush;
pub mod housekeeping;
pub mod indexes;
pub mod jobs;
pub mod live;
pub mod read;
pub mod recovery;
pub mod store;
pub mod usage;

pub use error::{Error, Kind, Result};

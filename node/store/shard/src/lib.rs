//! Storage of spans from the replicated log to the object store: live in the head, cut into a block, committed to the
//! catalog, merged, and deleted by retention.
//!
//! Independent of Raft: [`shard_state::Shard::apply`] is called with entries in order, and the catalog is changed
//! through [`catalog_client::CatalogClient`]. It is independent of queries too; the `search` crate reads the head and
//! the blocks.

mod aligned_reader;
pub mod announcements;
pub mod backup;
pub mod blocks;
pub mod cache;
pub mod catalog_checkpoint;
pub mod catalog_client;
pub mod circuit_breaker;
pub mod column_cache;
pub mod command;
pub mod compaction;
pub mod dedup;
pub mod disk_cache;
mod entry_streams;
pub mod error;
pub mod flush;
pub mod former_versions;
pub mod fsck;
pub mod garbage_collector;
pub mod hash_cell;
pub mod head;
pub mod hedged_reads;
pub mod housekeeping;
pub mod incomplete_uploads;
pub mod jobs;
pub mod long_traces;
pub mod page_cache;
pub mod permissions;
pub mod range_cache;
pub mod rebuild;
pub mod repair;
pub mod restore;
pub mod retention;
pub mod rollups;
mod scratch;
pub mod shard_state;
pub mod single_flight;
pub mod span_counter;
pub mod spool;
pub mod store;
pub mod trace_index;
pub mod transfer;
pub mod usage;
pub mod word_index;
mod writeback;

pub use error::{Error, Kind, Result};

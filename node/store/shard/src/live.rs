//! Live spans: the state that a shard's log builds, and the cuts of it that await their upload.

pub mod command;
pub mod dedup;
pub(crate) mod entry_streams;
pub mod head;
pub mod shard_state;
pub mod span_counter;
pub mod spool;

//! The leader's side of a write: batches spans into the log entries of a shard, and applies the committed entries.

mod pacer;
pub(crate) mod pacing;
pub(crate) mod proposal_batcher;
pub(crate) mod state_machine;
pub(crate) mod write_pause;

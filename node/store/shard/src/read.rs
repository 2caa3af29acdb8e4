//! Reading blocks, through the caches in memory.

pub(crate) mod aligned_reader;
pub mod blocks;
pub mod cache;
pub mod column_cache;

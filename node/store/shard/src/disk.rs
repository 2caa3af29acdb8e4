//! Local files: their permissions, scratch files, and the kernel's page cache.

pub mod page_cache;
pub mod permissions;
pub(crate) mod scratch;
pub(crate) mod writeback;

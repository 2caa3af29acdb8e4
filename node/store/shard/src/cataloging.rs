//! The catalog as storage uses it: its client, announced uploads, its checkpoints in the bucket, and the sizes of its blocks.

pub mod announcements;
pub mod catalog_checkpoint;
pub mod catalog_client;
pub mod inventory;

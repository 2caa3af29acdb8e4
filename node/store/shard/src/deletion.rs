//! Deleting spans from the bucket: by age or size, as orphans, and as former versions after an erasure.

pub mod former_versions;
pub mod garbage_collector;
pub mod retention;

//! Saved work: the queries that readers save, and the traces that they archive.
//!
//! ```text
//! any node ─► the ring's leader ─► copy of the spans ─► marker in the ring ─► index in the bucket ─► answer
//! any node ─► marker in the ring ─► index ─► a listing, or the copies of a trace
//! ```
//! A tenant's [`index`] has all its records, and is one of its [`files`]. Its [`marker`] tells every node whether the index is
//! worth a request. `read::saved_work` connects these to the node, and `read::archive` to lookups and erasure.
//!
//! Invariants:
//! - Only the ring's leader writes, one change at a time, and it answers only if it still leads after the write.
//! - The marker names a trace before the index does, and until its copy is deleted.
//! - A copy never changes. It is uploaded before the index names it, and deleted after the index has dropped it.
//! - An index that cannot be read is never replaced, and none of its copies is deleted.
//! - A copy is made only from stored spans, so archiving again does not extend a trace's life beyond the maximum age.

pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod marker;

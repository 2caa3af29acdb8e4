//! Query execution over the heads of shards and the blocks in the object store.
//!
//! ```text
//! queries ─► snapshot ─► plan ─► execute ─► chunk ─► caches
//!                                   └► distributed ─► workers: the same steps on other nodes
//! ```
//! One of the [`queries`] takes a [`snapshot`] of the catalog and the live spans. `plan` lists the chunks to read, and [`execute`]
//! runs the query on them, on local threads and on other nodes ([`distributed`]). [`chunk`] adapts `block` to `query`; those crates
//! do not depend on each other. A [`trace`] is looked up by its id without a plan. Queries that add up stored
//! tables get the [`corrections`] for split traces. `e2e/tests/it/layers.rs` has the order
//! in which these modules may import each other.
//!
//! Out of scope: how spans are stored (`shard`), query semantics (`query`), which nodes take part in a scan (`datastore`).

pub mod caches;
pub mod chunk;
pub mod context;
pub mod corrections;
pub mod distributed;
pub mod error;
pub mod execute;
pub mod fair_scheduler;
#[doc(hidden)]
pub mod fuzzing;
pub mod lookup;
mod piece;
mod plan;
pub mod queries;
pub mod snapshot;
pub mod stats;
pub mod trace;
pub mod workers;

pub use error::{Error, Result};

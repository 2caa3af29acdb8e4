//! Query execution over the heads of shards and the blocks in the object store.
//!
//! Takes a [`snapshot::Snapshot`] of the catalog and the live spans. The [`driver`] plans which chunks to read, and
//! runs a query's [`operator`] on local threads ([`executor`]) and on other nodes: at the leaders that hold the live spans
//! ([`live_scan`]) and at the nodes that cache the blocks ([`remote_scan`]). [`chunk`] adapts `block` to `query`; those
//! crates do not depend on each other. The modules import each other without cycles, which a test checks.
//!
//! Out of scope: how spans are stored (`shard`), query semantics (`query`), which nodes take part in a scan (`datastore`).

mod block_aggregates;
pub mod caches;
pub mod chunk;
pub mod classified_trace;
pub mod compare;
pub mod context;
mod copies;
pub mod cost;
mod driver;
pub mod error;
pub mod estimate;
pub mod executor;
mod exemplars;
pub mod export;
pub mod fair_scheduler;
#[doc(hidden)]
pub mod fuzzing;
mod job;
pub mod linked;
pub mod live_scan;
pub mod live_worker;
pub mod metrics_query;
pub mod metrics_source;
mod opening;
mod operator;
mod parts;
pub mod remote_plan;
pub mod remote_scan;
pub mod remote_worker;
pub mod request_counts;
mod sampling;
pub mod scan;
mod scan_plan;
pub mod scan_request;
pub mod search;
pub mod select;
pub mod snapshot;
pub mod split_set;
mod split_traces;
mod stage;
pub mod stats;
pub mod summary;
pub mod survey;
pub mod tags;
mod tail_parts;
pub mod trace;
pub mod viewed_trace;
pub mod whole_traces;

pub use error::{Error, Result};

//! Metrics from spans: calls, durations and sizes by service and operation, the edges between services, and hosts.
//!
//! The crate does no I/O: it takes rows of spans and the current time, and returns series. The names of metrics and
//! labels are those that Tempo's metrics generator writes, because Grafana reads them.
//!
//! ```text
//! rows of a span table ─► operations ─► label cache (rows with the same labels) ─► label sets ─► series
//!                                            └► endpoints ─► recent spans ─► edges ─┘
//! ```
//! Counts are integers (see [`model::weight`]), so totals do not depend on the order in which spans are counted. Parts
//! of spans ([`model::parts`]) are never counted.
//!
//! Out of scope: which spans a node counts (`shard::live::span_counter`), and exporting the series (`context::span_counters`).

mod attributes;
mod edge_labels;
mod edges;
mod endpoint_slots;
mod endpoints;
mod filter;
#[doc(hidden)]
pub mod fuzzing;
mod histogram;
mod hosts;
mod label_cache;
mod label_sets;
mod memory;
mod names;
mod native;
mod operations;
mod options;
mod page_text;
mod queue_waits;
mod recent_spans;
mod resource;
mod series;
mod slice;
mod source_values;
mod span_labels;
mod span_sets;
mod tenant;
#[cfg(test)]
mod tests;
mod token_sets;
mod weights;

pub use self::label_sets::Now;
pub use self::memory::Memory;
pub use self::options::Options;
pub use self::series::{Exemplar, Histogram, Labels, NativeHistogram, Series, Value};
pub use self::tenant::{ShardKey, TableCache, TenantCounters};

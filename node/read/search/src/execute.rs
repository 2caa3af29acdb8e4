//! Execution: runs the jobs of a plan, for any kind of query.
//!
//! The `driver` has the [`executor`] pass each chunk to the query's `operator`, and then joins the `split_traces`. [`scan`] and
//! [`whole_traces`] are operators made from a function. A metrics query also looks for `copies` of spans before its scan, takes
//! `block_aggregates` from the cache during it, and looks up `exemplars` after it.

pub(crate) mod block_aggregates;
pub mod copies;
pub(crate) mod driver;
pub mod executor;
pub mod exemplars;
pub(crate) mod operator;
pub mod scan;
pub(crate) mod split_traces;
pub mod whole_traces;

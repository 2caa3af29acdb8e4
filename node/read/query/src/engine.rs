//! The TraceQL evaluator: runs a plan over one chunk.
//!
//! [`filter`] finds the rows that match a predicate, column by column. [`pipeline`] runs the stages over the traces
//! that have such rows; [`vectorized`] runs the first stage over all traces at once where possible. [`search`] turns
//! the outcome into results. [`context`] holds their shared state for a chunk: cached columns, the rows of each trace,
//! and trees. [`prefetch`] announces reads in advance.

mod any_value;
pub(crate) mod bound;
pub(crate) mod context;
pub(crate) mod elements;
mod errors;
mod failure_signs;
pub mod filter;
pub(crate) mod llm;
pub(crate) mod parents;
pub mod physical;
pub(crate) mod pipeline;
mod prefetch;
pub(crate) mod read;
mod request_scope;
pub(crate) mod row_expr;
pub(crate) mod search;
pub(crate) mod structure;
mod templated;
pub mod tree;
mod vectorized;
mod verdicts;

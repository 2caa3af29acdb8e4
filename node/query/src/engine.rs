//! The TraceQL evaluator: runs a plan over one chunk.
//!
//! [`filter`] finds the rows a predicate keeps, column by column; [`pipeline`] runs the stages over the traces that
//! have such rows, [`whole`] the first of them over all traces at once where it can; [`search`] turns the outcome into
//! answers. [`context`] holds their shared state for a chunk: columns read once, the rows of each trace, trees;
//! [`prefetch`] announces the reads for prefetching.

pub(crate) mod context;
pub(crate) mod filter;
pub(crate) mod physical;
pub(crate) mod pipeline;
mod prefetch;
pub(crate) mod read;
pub(crate) mod row_expr;
pub(crate) mod search;
pub(crate) mod structure;
pub(crate) mod tree;
mod whole;

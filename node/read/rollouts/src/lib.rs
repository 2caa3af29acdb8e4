//! Canary analysis: the verdict on a service's new pods, against its old ones.
//!
//! ```text
//! chunks ─► pods::Inventory ─► plan::Plan ─► scan::Collector ─► facts::Requests ─► verdict::judge ─► answer::Answer
//! ```
//! docs/query/rollouts.md states the rules, and `ground_truth.rs` among the tests of `comparison` measures their accuracy.
//!
//! Invariant: without a stride, an answer depends neither on how traces are cut into chunks nor on the order of the chunks.

pub mod plan;
mod reading;
pub mod verdict;

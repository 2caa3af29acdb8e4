//! Canary analysis: the verdict on a service's new pods, against its old ones.
//!
//! ```text
//! chunks ─► pods::Inventory ─► plan::Plan ─► scan::Collector ─► facts::Requests ─► verdict::judge ─► answer::Answer
//! ```
//! Each environment of the service takes this way, and `environments` makes one answer of theirs.
//! docs/development/design/verdicts.md states the rules, and `ground_truth.rs` among the tests of `comparison` measures their accuracy.
//!
//! Invariant: without a stride, an answer depends neither on how traces are cut into chunks nor on the order of the chunks.

mod environments;
mod failures;
pub mod plan;
mod reading;
mod tails;
pub mod verdict;

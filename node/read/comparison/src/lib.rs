//! Compares two sets of requests (canary analysis, a selection against its baseline, or a window against the time
//! before it) and reports the significant differences.
//!
//! ```text
//! rollout:    chunks ─► pods::Inventory ─► plan::Plan ─┐                                   ┌► rollout::judge ───┐
//!                                                      ├► scan::Collector ─► facts::Requests ┤                    ├► answer::Answer
//! selection:  selection::Selection ────────────────────┘                                   └► Selection::explain ┘
//! window:     changes::Question ─► scan::Collector ─► facts::Requests ─► Question::answer ─► changes::Changes
//! ```
//! A request is reduced to facts, such as: failed with this message, called the database 18 times, waited 15 ms for it.
//! Facts are compared per operation, by Fisher's exact test. docs/query/rollouts.md states the rules;
//! `tests/it/ground_truth.rs` measures their accuracy.
//!
//! Invariants:
//! - without a stride, a rollout's answer depends neither on how traces are cut into chunks nor on the order of the chunks;
//! - nothing here does I/O or reads a clock. The caller supplies the chunks, and must not request a verdict if one
//!   could not be read.

pub mod answer;
mod cache;
pub mod changes;
mod codec;
pub mod conditions;
mod critical_path;
mod details;
mod differences;
mod extract;
pub mod facts;
mod findings;
pub mod plan;
pub mod pods;
pub mod rollout;
pub mod scan;
pub mod selection;
mod shapes;
mod statistics;
pub mod store;
pub mod survey;
mod table;
mod templates;
pub mod timings;

use query::source::TimeRange;

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;

fn between(start_unix_nanos: u64, end_unix_nanos: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    }
}

fn is_within(window: TimeRange, unix_nanos: u64) -> bool {
    window.start_unix_nanos <= unix_nanos && unix_nanos <= window.end_unix_nanos
}

/// Whether an OTLP span kind is server or consumer.
fn is_incoming(kind: u64) -> bool {
    matches!(kind, 2 | 5)
}

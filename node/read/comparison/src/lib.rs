//! Compares two sets of requests, and reports the significant differences. The crates `rollouts`, `root_causes` and `surveys`
//! build on it, and `tests/it` tests all four with one fixture.
//!
//! ```text
//! chunks ─► scan::Collector ─► facts::Requests ─► table::Table ─► differences ─► findings ─► answer::Answer
//! ```
//! A request is reduced to facts, such as: failed with this message, called the database 18 times, waited 15 ms for it.
//! Facts are compared per operation, by Fisher's exact test. [`selection`] is the simplest use: a search against its baseline.
//!
//! Invariant: nothing here does I/O or reads a clock. The caller supplies the chunks, and must not request a verdict if one
//! could not be read.

pub mod all_clear;
pub mod answer;
mod cache;
mod codec;
pub mod conditions;
pub mod critical_path;
pub mod details;
pub mod differences;
mod extract;
pub mod facts;
pub mod findings;
pub mod pods;
pub mod scan;
pub mod selection;
pub mod shapes;
pub mod statistics;
pub mod store;
pub mod table;
pub mod templates;
pub mod timings;

use query::source::TimeRange;

pub const SECOND: u64 = 1_000_000_000;
pub const MINUTE: u64 = 60 * SECOND;

pub fn between(start_unix_nanos: u64, end_unix_nanos: u64) -> TimeRange {
    TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    }
}

pub fn is_within(window: TimeRange, unix_nanos: u64) -> bool {
    window.start_unix_nanos <= unix_nanos && unix_nanos <= window.end_unix_nanos
}

/// Whether an OTLP span kind is server or consumer.
fn is_incoming(kind: u64) -> bool {
    matches!(kind, 2 | 5)
}

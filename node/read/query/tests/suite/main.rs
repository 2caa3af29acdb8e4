//! Integration tests of the query crate through its public API.
//!
//! `chunk` is a minimal in-memory storage and `naive` a reference evaluator; `equivalence` compares the engine with it
//! over random traces, random queries and random partitions into chunks.

#![allow(clippy::disallowed_methods, reason = "measures time")]
#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod bounds;
mod chunk;
mod corpus;
mod equivalence;
mod golden;
mod language;
mod lenient;
mod measured;
mod naive;
mod random;
#[path = "../../../../testing/fuzz/replay.rs"]
mod replay;
mod series;
mod span_text;
mod spans;
mod suggestions;
mod tempo_rows;
mod unit;

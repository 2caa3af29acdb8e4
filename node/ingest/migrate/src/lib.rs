//! Moves stored traces between a cluster and other systems: the implementation of `vivace import` and `vivace export`.
//!
//! ```text
//! Jaeger, Zipkin ─► query_api ─┐
//! files ─► files ─► saved ─────┤
//! a snapshot ─► backup ────────┤
//! Tempo's bucket ─► tempo ─────┴► OTLP ─► import ─► POST /v1/import ─► one block per request
//! query API ─► export ─► OTLP files, one per hour
//! ```
//! Invariants: sources are only read, apart from the hold on a snapshot. Every command may be interrupted and repeated. All skipped data is reported, and
//! fails the command at its end.
//!
//! Out of scope: command lines, credentials and clocks (`commands::import_export`); building blocks and
//! deduplication (the node).

pub mod backup;
pub mod checkpoint;
pub mod endpoint;
pub mod export;
pub mod files;
#[doc(hidden)]
pub mod fuzzing;
pub mod import;
pub mod query_api;
pub mod saved;
mod shift;
pub mod tempo;
pub mod window;

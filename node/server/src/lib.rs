//! The node's process: its listeners, and the one place that knows all components.
//!
//! Requests come in through [`net`] to [`receiver`] (OTLP, ports 4317 and 4318) or [`api`] (queries, port 3200). Behind
//! both are seams: [`ingest::Ingest`] takes spans, [`querier::Querier`] answers queries. [`app`] builds the backend and
//! runs it until it is told to stop.
//!
//! Invariants: every failure becomes an [`api_error::ApiError`], which alone knows status codes; every buffer that a
//! client can fill is bounded; nothing panics on input, because a panic here takes the node down.
//!
//! Out of scope: the span model (`model`), how one is stored (`shard`), how a query is evaluated (`query`).

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and hands them down"
)]

pub mod access;
pub mod admin;
pub mod admission;
pub mod api;
pub mod api_error;
pub mod app;
pub mod body;
pub mod catalog;
pub mod certificates;
pub mod cli;
pub mod client;
pub mod clock;
pub mod connect;
pub mod cpu;
mod framing;
#[doc(hidden)]
pub mod fuzzing;
pub mod ingest;
pub mod ingest_stats;
pub mod load;
pub mod memory;
pub mod metrics;
pub mod migration;
pub mod net;
pub mod node;
pub mod notice;
pub mod output;
pub mod peer;
mod ports;
pub mod progress;
mod pruning;
pub mod purge;
pub mod querier;
pub mod receiver;
pub mod reload;
pub mod salvage;
mod server_verifier;
pub mod span_metrics;
pub mod storage;
pub mod telemetry;
pub mod tenant;
mod tracediff;

/// The version of the package.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The source revision, from the build's environment or git; otherwise "unknown".
pub const REVISION: &str = env!("VIVACE_REVISION");

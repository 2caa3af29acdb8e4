//! The `vivace` program: a node's process and the commands around it.
//!
//! Requests arrive through [`net`] and [`access`] at [`receiver`] (OTLP, ports 4317 and 4318) or [`api`] (queries, port
//! 3200). Both reach the [`node`] only through the traits of [`backend`]. [`app`] binds the ports and runs until
//! shutdown. `tests/it/imports.rs` lists which of the modules below may import which.
//!
//! Invariants: every failure becomes an [`api_error::ApiError`], which alone knows status codes; every buffer that a
//! client can fill is bounded; nothing panics on input, because a panic here takes the node down.
//!
//! Out of scope: the span model (`model`), span storage (`shard`), query evaluation (`query`).

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod access;
pub mod api;
pub mod api_error;
pub mod app;
pub mod backend;
pub mod commands;
pub mod context;
#[doc(hidden)]
pub mod fuzzing;
pub mod net;
pub mod node;
pub mod object_store_client;
pub mod peer;
pub mod process;
pub mod receiver;
pub mod span_metrics;
pub mod telemetry;

/// The version of the package.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The source revision, from the build's environment or git; otherwise "unknown".
pub const REVISION: &str = env!("VIVACE_REVISION");

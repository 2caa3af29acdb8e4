//! The modules that the server's ports, node and commands share.
//!
//! Requests arrive through [`net`] and [`access`], and reach the node only through the traits of [`backend`].
//! `node/server/tests/it/imports.rs` lists which of the modules below may import which.
//!
//! Invariants: every failure becomes an [`api_error::ApiError`], which alone knows status codes; every buffer that a
//! client can fill is bounded; nothing panics on input, because a panic here takes the node down.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod access;
pub mod api_error;
pub mod backend;
pub mod context;
pub mod net;
pub mod object_store_client;
pub mod peer;
pub mod process;
pub mod span_metrics;
pub mod telemetry;

use std::sync::OnceLock;

/// The version of the package.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static REVISION: OnceLock<&str> = OnceLock::new();

/// Sets the program's source revision, once at startup. A constant in this crate would make every commit recompile the
/// whole server.
pub fn set_revision(revision: &'static str) {
    REVISION.get_or_init(|| revision);
}

/// The program's source revision; "unknown" before [`set_revision`].
pub fn revision() -> &'static str {
    REVISION.get().copied().unwrap_or("unknown")
}

//! The `vivace` program: a node's process and the commands around it.
//!
//! This crate joins four others under one name and holds the source revision, so that a commit recompiles only it:
//! `server_api` (the client ports), `server_node` (everything behind them), `server_commands` (the command line) and
//! `server_base`, which those three share.
//!
//! Out of scope: the span model (`model`), span storage (`shard`), query evaluation (`query`).

#[doc(hidden)]
pub use server_api::fuzzing;
pub use server_api::{api, app, receiver};
pub use server_base::{
    VERSION, access, api_error, backend, context, net, object_store_client, peer, process, span_metrics, telemetry,
};
pub use {server_commands as commands, server_node as node};

/// The source revision, from the build's environment or git; otherwise "unknown".
pub const REVISION: &str = env!("VIVACE_REVISION");

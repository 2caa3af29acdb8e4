//! The query port, 3200: Tempo's API for Grafana and tempo-cli, and every other API that reads or operates a node.
//!
//! ```text
//! server                                              the route table, access, and dispatch
//! tempo compat analysis prometheus ui operations mcp  the handlers, by the API that they serve
//! run                                                 runs a query: limits, queue, deadline, log
//! answer                                              results as bytes
//! params                                              query strings as validated queries
//! ```
//! A folder uses only those below it and to its left.
//!
//! Invariants: errors are plain text that Grafana shows to its user; closing a connection cancels its query; the
//! reader of an incomplete result sees that ([`run::partial`]).

mod analysis;
mod answer;
pub(crate) mod compat;
mod mcp;
mod operations;
pub(crate) mod params;
mod prometheus;
mod run;
pub(crate) mod server;
pub(crate) mod tempo;
mod ui;

pub use answer::response::ApiBody;
pub use run::Api;
pub use server::serve;

//! Tempo's query API, over HTTP and as gRPC streams, for Grafana's Tempo data source and tempo-cli.
//!
//! Not here: the encoding of Tempo's messages, which other APIs use too ([`crate::api::answer`]).

mod advice;
mod diff;
mod explain;
mod metrics;
mod pruning;
mod running;
mod search;
pub(crate) mod streaming;
pub(super) mod tags;
pub(crate) mod trace;
pub(super) mod tracediff;

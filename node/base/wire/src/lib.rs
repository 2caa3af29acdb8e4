//! Wire formats: OTLP from exporters, frames between nodes, and Tempo's messages to Grafana.
//!
//! Ingest: [`inflate`] undoes the content encoding, [`json`] turns OTLP/JSON into protobuf, [`ingest`] checks every byte
//! of the request in one pass and sorts its spans by shard, [`frame`] packs them into the sub-batches that the log keeps.
//!
//! Responses: [`assemble`] builds a trace from spans, [`tempopb`] has the messages of the query API, [`json`] encodes
//! them as Grafana expects, from the tables of [`schema`], [`remote_write`] has the messages sent to Prometheus.
//!
//! Invariants:
//! - Spans keep their received encoding. Nothing in ingest builds a struct per span.
//! - A request is read completely before any of it is accepted: a malformed request is refused entirely.
//! - Arbitrary bytes never panic, and never allocate more than a small multiple of their size plus a constant.
//!
//! Out of scope: sockets, calls, routes and responses to exporters (`ports`), the span model (`model`), the log itself
//! (`wal`).

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

pub mod assemble;
pub mod error;
pub mod frame;
#[doc(hidden)]
pub mod fuzzing;
pub mod grpc;
pub mod inflate;
pub mod ingest;
pub mod json;
pub mod remote_write;
pub mod schema;
pub mod tempopb;
pub mod zstd_stream;

pub use error::{Error, Kind};

#[cfg(test)]
#[path = "../benches/synthetic.rs"]
mod synthetic;

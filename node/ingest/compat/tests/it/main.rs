//! Integration tests of the span converters and the query APIs.

#![allow(clippy::unwrap_used, reason = "a test may panic on any error")]

mod converters;
mod corpus;
mod json;
mod logs;
mod queries;
#[path = "../../../../testing/fuzz/replay.rs"]
mod replay;
#[path = "../../benches/senders.rs"]
mod senders;
mod xray;

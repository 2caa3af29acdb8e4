//! Bytes in, spans out; requests in, TraceQL and answers out.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod converters;
mod corpus;
mod queries;
#[path = "../../../fuzz/replay.rs"]
mod replay;
#[path = "../../benches/senders.rs"]
mod senders;
mod xray;

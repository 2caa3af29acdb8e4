//! Tests of the parts of import and export that need no node. The server's tests run the commands end to end.

#![allow(clippy::unwrap_used, reason = "a test may panic on any error")]

mod parquet_writer;
#[path = "../../../fuzz/replay.rs"]
mod replay;
mod tempo_blocks;
mod windows;

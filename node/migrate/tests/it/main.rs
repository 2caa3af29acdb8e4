//! The parts of import and export that need no node. The server's tests run the whole commands.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod parquet_writer;
#[path = "../../../fuzz/replay.rs"]
mod replay;
mod tempo_blocks;
mod windows;

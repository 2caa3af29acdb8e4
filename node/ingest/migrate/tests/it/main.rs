//! Tests of the parts of import and export that need no node. The server's tests run the commands end to end.

#![allow(clippy::unwrap_used, reason = "a test may panic on any error")]

mod fake_sources;
mod parquet_writer;
mod query_apis;
#[path = "../../../../testing/fuzz/replay.rs"]
mod replay;
mod saved_files;
mod tempo_blocks;
mod unit;
mod windows;

//! The integration tests of blocks, in one program.
#![allow(clippy::unwrap_used, reason = "a test panics on any error")]

mod bounds;
mod clustering;
mod corpus;
mod corruption;
mod foreign;
mod llm_messages;
mod local_files;
mod merge;
mod old_blocks;
mod old_trace_indexes;
mod pages;
mod read_retries;
mod round_trip;
mod seams;
mod shared_ids;
mod substrings;
mod summaries;
mod support;
mod unit;

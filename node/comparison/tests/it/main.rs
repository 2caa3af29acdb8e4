//! Integration tests of comparisons on in-memory span tables, without a node or a network.

#![allow(clippy::unwrap_used, reason = "tests")]

mod caching;
mod fixture;
mod ground_truth;
mod planning;
mod requests;
mod selections;
mod verdicts;

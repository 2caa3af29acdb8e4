//! The integration tests of the log, in one program.
#![allow(clippy::unwrap_used, reason = "a test panics on any error")]

mod support;
mod t10_model;
mod t20_damage;
mod t30_faults;
mod t40_space;
mod t50_load;
mod t60_format;
mod t70_corpus;
mod t80_scrub;

//! The integration tests of the wire formats, in one program.
#![allow(clippy::unwrap_used, reason = "a test panics on any error")]

mod corpus;

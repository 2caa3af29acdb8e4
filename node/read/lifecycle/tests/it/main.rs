//! Tests of thinning and erasure over real blocks, with an in-process catalog and object store and manual clocks.

#![expect(clippy::unwrap_used, reason = "a test may panic on any error")]

mod classification;
mod erasing;
#[path = "../../../search/tests/it/fixture.rs"]
#[allow(dead_code, reason = "the tests of `search` use the rest")]
mod fixture;
mod keeping;
mod naive_model;
mod node;
mod shared_objects;
mod soft_delete;
mod split_traces;
mod trials;
mod verdicts;

//! Thinning and erasure over real blocks, with an in-process catalog and object store and manual clocks.

#![expect(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod erasing;
#[path = "../../../search/tests/it/fixture.rs"]
#[allow(dead_code, reason = "the tests of `search` use the rest")]
mod fixture;
mod keeping;
mod node;

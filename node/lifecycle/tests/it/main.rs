//! Thinning and erasure over real blocks, a catalog and an object store in this process, with clocks that move when told to.

#![expect(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod erasing;
#[path = "../../../search/tests/it/fixture.rs"]
#[allow(dead_code, reason = "the tests of `search` use the rest")]
mod fixture;
mod keeping;
mod node;

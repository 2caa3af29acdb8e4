//! `#[boxed::future]`, which keeps the compile time of an `async fn` in its own crate.
//!
//! The compiler generates the code of an `async fn`, and of all that it awaits, again in each crate that awaits it. A boxed future
//! is compiled once, at its own crate's level of optimisation. Mark the large functions that other crates call once for a query,
//! job or command. A generic function gains nothing.
//!
//! The future must be `Send`, unless the attribute says `(?Send)`. Its body is an `async move` block, so an argument or a field
//! of one that the body does not name is dropped before the first poll.

pub use async_recursion::async_recursion as future;

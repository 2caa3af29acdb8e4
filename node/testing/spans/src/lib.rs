//! Builders of spans, attributes and requests for the tests of all crates, in the three forms that a span takes.
//!
//! A builder sets few fields. A test sets the others with struct update syntax: `Span { kind: 3, ..span(1, 2) }`.
//! The oracle and the end-to-end tests have their own builders, because they share no code with the product.

pub mod json;
pub mod otlp;
pub mod tempo;

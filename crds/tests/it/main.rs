//! Tests of the CustomResourceDefinitions: which manifests they accept or refuse, and that the checked-in YAML is current.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod rules;
mod schema;
mod unit;

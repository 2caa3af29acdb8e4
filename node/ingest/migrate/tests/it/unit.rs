//! Tests of single modules. Among the sources they would compile the crate a second time.

mod endpoint;

//! Tests of single modules. Among the sources they would compile the crate a second time.

mod critical_path;
mod pods;
mod root_causes_rollouts;
mod statistics;
mod surveys_instrumentation;
mod templates;

//! The interface between the listeners and the node: [`Ingest`] for writes, [`Querier`] for reads.
//!
//! `ports` calls these traits and `datastore` implements them, so neither crate depends on the other. Tests
//! substitute fakes. Every failure becomes an [`api_error::ApiError`], which alone knows status codes.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod admin;
pub mod ingest;
pub mod partial_metrics;
pub mod progress;
pub mod querier;
pub mod saved;

use std::sync::Arc;

use futures::future::BoxFuture;

pub use api_error;

use admin::AdminService;
use ingest::Ingest;
use querier::Querier;

/// The components that the listeners call.
pub struct Backend {
    pub ingest: Arc<dyn Ingest>,
    pub querier: Arc<dyn Querier>,
    pub admin: Arc<dyn AdminService>,
    /// Optional work before the node reports ready. Short, and may be dropped.
    pub warm_up: BoxFuture<'static, ()>,
    /// Closes the backend: flush, hand over, sync. Called once, after the last request.
    pub close: Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send>,
}

impl std::fmt::Debug for Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backend").finish_non_exhaustive()
    }
}

//! The interface between the listeners and the node: [`Ingest`] for writes, [`Querier`] for reads.
//!
//! `receiver` and `api` call these traits and `node` implements them, so neither side imports the other. Tests
//! substitute fakes.

pub mod admin;
pub mod ingest;
pub mod progress;
pub mod querier;

use std::sync::Arc;

use futures::future::BoxFuture;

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

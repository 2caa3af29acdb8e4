//! The write path: from a request's bytes to committed log entries.

pub(crate) mod importer;
pub(crate) mod router;
pub(crate) mod tenants;
pub(crate) mod trace_limits;
pub(crate) mod writer;

use std::sync::Arc;

use self::importer::Importer;
use self::router::Router;
use self::trace_limits::TraceLimiter;
use self::writer::Writer;
use super::membership::Membership;
use super::storage::Storage;
use crate::proposals::pacing::{Pacing, Stage};
use context::NodeContext;

/// The components that accept spans from receivers and from other nodes.
pub(crate) struct WritePath {
    pub(crate) router: Arc<Router>,
    pub(crate) writer: Arc<Writer>,
}

impl WritePath {
    pub(crate) fn new(context: &NodeContext, membership: &Membership, storage: &Storage) -> Self {
        let (ring, shards, heads_max) = (&membership.ring, &storage.shards, storage.heads_max);
        let router = Arc::new(Router::new(
            Arc::clone(ring),
            Arc::clone(shards),
            membership.transport(),
            TraceLimiter::new(context.clone()),
            heads_max,
            context.budgets.in_flight.as_usize(),
        ));
        let writer = Arc::new(Writer {
            context: context.clone(),
            ring: Arc::clone(ring),
            shards: Arc::clone(shards),
            router: Arc::clone(&router),
            ownership: Arc::clone(&storage.stored.ownership),
            importer: Importer::new(context, ring, storage),
            heads_max,
            pacing: Pacing::new(Stage::Gateway, context),
        });
        Self { router, writer }
    }
}

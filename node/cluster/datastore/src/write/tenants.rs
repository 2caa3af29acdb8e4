//! Tells the node's context which tenants have spans, so that it admits them and forgets the others.

use std::sync::Arc;
use std::time::Duration;

use context::NodeContext;
use process::tick_unless_stopped;
use shard::cataloging::catalog_client::CatalogClient as _;

use crate::background::Background;
use crate::membership::ring::RingClient;
use crate::storage::shards::Shards;

const INTERVAL: Duration = Duration::from_secs(10);

/// Reconciles the tenants now, before the first write, and then periodically.
pub(crate) fn follow(context: &NodeContext, ring: &Arc<RingClient>, shards: &Arc<Shards>, background: &Background) {
    let context = context.clone();
    let ring = Arc::clone(ring);
    let shards = Arc::clone(shards);
    let reconcile = move || {
        // Live spans first, so that a flush between the two reads hides no tenant.
        let mut stored = shards.live_tenants();
        stored.extend(ring.view().tenants().map(|(tenant, _)| tenant.clone()));
        context.reconcile_tenants(&stored);
    };
    reconcile();
    background.spawn(|stop| async move {
        while tick_unless_stopped(INTERVAL, &stop).await {
            reconcile();
        }
    });
}

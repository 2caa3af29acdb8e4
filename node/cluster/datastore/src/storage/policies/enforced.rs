//! The retentions by which spans expire, for deletions and for reads: those of the limits, unless a grace period keeps a former one.

use std::sync::Arc;
use std::time::Duration;

use context::NodeContext;
use model::TenantId;
use parking_lot::Mutex;
use settings::LimitSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::deletion::retention::{Safeguard, Safeguards};

use super::records::Records;
use crate::membership::ring::RingClient;
use crate::storage::retention_grace::{Retentions, Timing};

/// A change counts whether or not the ring has recorded it yet.
pub(crate) struct EnforcedRetentions {
    context: NodeContext,
    ring: Arc<RingClient>,
    safeguards: Arc<Safeguards>,
    /// The ring's records with their version, so that no query parses them.
    recorded: Mutex<(u64, Arc<Retentions>)>,
}

impl EnforcedRetentions {
    pub(crate) fn new(context: &NodeContext, ring: &Arc<RingClient>, safeguards: &Arc<Safeguards>) -> Self {
        Self {
            context: context.clone(),
            ring: Arc::clone(ring),
            safeguards: Arc::clone(safeguards),
            recorded: Mutex::default(),
        }
    }

    pub(crate) fn of(&self, tenant: &TenantId) -> Duration {
        let (scope, limits) = (Some(tenant.to_string()), self.context.limits.load());
        let retention = self.recorded().next_of(&scope, &limits, self.timing());
        retention.enforced().duration()
    }

    pub(in crate::storage) fn under(&self, limits: &LimitSettings) -> Retentions {
        self.recorded().next(limits, self.timing())
    }

    /// Why ages cannot be trusted now, if they cannot.
    pub(crate) fn distrust(&self) -> Option<Safeguard> {
        self.safeguards.check(self.ring.now()).err()
    }

    fn recorded(&self) -> Arc<Retentions> {
        let mut recorded = self.recorded.lock();
        let state = &self.ring.ring_view().state;
        if recorded.0 != state.tenants_version {
            *recorded = (state.tenants_version, Arc::new(Records::of(state).retentions()));
        }
        Arc::clone(&recorded.1)
    }

    fn timing(&self) -> Timing {
        let ring = self.ring.ring_view().state.clock;
        Timing {
            ring,
            wall_unix_nanos: self.context.clock.unix_nanos(),
            has_clock_fault: self.safeguards.clock_fault(ring.now()).is_some(),
            wait: self.context.settings.retention.large_drop_wait.duration(),
        }
    }
}

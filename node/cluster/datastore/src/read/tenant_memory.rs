//! The memory that all queries of one tenant share in a process.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use context::NodeContext;
use model::TenantId;
use model::shared_memory::SharedMemory;
use parking_lot::Mutex;
use search::distributed::scanner_messages::TenantShare;
use settings::ByteSize;

/// Unused memory pools of tenants are dropped when there are this many.
const POOLS_MAX: usize = 1_000;

pub(crate) struct TenantMemory {
    /// The setting `memory.queries`.
    total: ByteSize,
    pools: Mutex<HashMap<TenantId, Weak<SharedMemory>>>,
}

pub(super) fn share_of(tenant: &TenantId, context: &NodeContext) -> TenantShare {
    TenantShare {
        bytes_max: context.limits.load().of(tenant.as_str()).queries_memory_max.bytes(),
        has_other_tenants: context.settings.tenancy.multitenancy_enabled,
    }
}

impl TenantMemory {
    pub(crate) fn new(total: ByteSize) -> Self {
        Self {
            total,
            pools: Mutex::default(),
        }
    }

    pub(crate) fn of(&self, tenant: &TenantId, share: TenantShare) -> Arc<SharedMemory> {
        // With multitenancy, one tenant may use at most three quarters of the query memory.
        let limit = match share.has_other_tenants {
            true => share.bytes_max.min(self.total.bytes() / 4 * 3),
            false => share.bytes_max,
        };
        let mut pools = self.pools.lock();
        if pools.len() >= POOLS_MAX {
            pools.retain(|_, memory| memory.strong_count() > 0);
        }
        let known = pools.get(tenant).and_then(Weak::upgrade);
        let memory = known.unwrap_or_else(|| Arc::new(SharedMemory::new(limit, "queries_memory_max")));
        memory.set_limit(limit);
        pools.insert(tenant.clone(), Arc::downgrade(&memory));
        memory
    }
}

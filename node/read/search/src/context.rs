//! The context in which every kind of query runs.

use std::sync::Arc;

use model::TenantId;
use query::budget::Budget;
use query::codec::{Codec, encode};
use query::view::View;
use shard::read::blocks::Blocks;

use crate::caches::Caches;
use crate::chunk::row_group::FetchContext;
use crate::distributed::remote_scan::RemoteScanners;
use crate::distributed::scanner_pool::PoolUse;
use crate::fair_scheduler::FairScheduler;

/// Limits and shared resources of one query.
#[derive(Debug, Clone)]
pub struct QueryContext {
    pub blocks: Arc<Blocks>,
    pub caches: Arc<Caches>,
    /// Grants CPU slots.
    pub scheduler: Arc<FairScheduler>,
    /// The account whose turn the query waits for. `None`: that of the tenant whose spans it reads.
    pub cpu_account: Option<TenantId>,
    /// Maximum number of threads of the query, including those that wait for the object store.
    pub threads: usize,
    pub budget: Budget,
    /// Other nodes and scanners that can scan blocks. `None`: scan locally only.
    pub scanners: Option<Arc<dyn RemoteScanners>>,
    /// The view through which every chunk is read. `None`: the reader sees all spans.
    pub view: Option<Arc<View>>,
}

impl QueryContext {
    /// The query's use of the scanners. The node's own work, which has an account, neither waits for them nor starts any.
    pub(crate) fn pool(&self) -> Option<&PoolUse> {
        self.scanners.as_ref()?.pool().filter(|_| self.cpu_account.is_none())
    }

    pub(crate) fn account_for<'a>(&'a self, tenant: &'a TenantId) -> &'a TenantId {
        self.cpu_account.as_ref().unwrap_or(tenant)
    }

    /// Runs `work` on a query thread, scheduled fairly with other tenants.
    pub async fn compute<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        work: impl FnOnce(&Budget) -> query::Result<T> + Send + 'static,
    ) -> query::Result<T> {
        let (slot, budget) = (
            self.scheduler.of(self.account_for(tenant)),
            self.budget.for_tenant(tenant),
        );
        let thread = self.scheduler.spawn(move || {
            slot.take();
            work(&budget.pausing(Arc::new(move || slot.yield_if_due())))
        });
        // A runtime that is shutting down drops the work.
        thread.await.unwrap_or(Err(query::Error::Cancelled))
    }

    /// [`QueryContext::compute`] for work that opens row groups, to test their metadata.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        work: impl FnOnce(&FetchContext) -> T + Send + 'static,
    ) -> query::Result<T> {
        let fetch_context = FetchContext {
            runtime: tokio::runtime::Handle::current(),
            slot: self.scheduler.of(self.account_for(tenant)),
            budget: self.budget.for_tenant(tenant),
            caches: Arc::clone(&self.caches),
        };
        let thread = self.scheduler.spawn(move || {
            fetch_context.slot.take();
            work(&fetch_context)
        });
        thread.await.or(Err(query::Error::Cancelled))
    }

    /// Encodes a result on a query thread: thousands of series are too slow for the async runtime.
    pub(crate) async fn encode(&self, tenant: &TenantId, found: impl Codec + Send + 'static) -> query::Result<Vec<u8>> {
        self.compute(tenant, move |_| Ok(encode(&found))).await
    }
}

//! The context in which every kind of query runs.

use std::sync::Arc;

use model::TenantId;
use query::budget::Budget;
use query::codec::{Codec, encode};
use query::view::View;
use shard::blocks::Blocks;

use crate::caches::QueryCaches;
use crate::chunk::row_group::FetchContext;
use crate::fair_scheduler::FairScheduler;
use crate::remote_scan::RemoteScanners;

/// Limits and shared resources of one query.
#[derive(Debug, Clone)]
pub struct QueryContext {
    pub blocks: Arc<Blocks>,
    pub caches: Arc<QueryCaches>,
    /// Grants CPU slots.
    pub scheduler: Arc<FairScheduler>,
    /// Maximum number of threads of the query, including those that wait for the object store.
    pub threads: usize,
    pub budget: Budget,
    /// Other nodes that can scan blocks. `None`: scan locally only.
    pub scanners: Option<Arc<dyn RemoteScanners>>,
    /// The view through which every chunk is read. `None`: the reader sees all spans.
    pub view: Option<Arc<View>>,
}

impl QueryContext {
    /// Runs `work` on a query thread, scheduled fairly with other tenants.
    pub async fn compute<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        work: impl FnOnce(&Budget) -> query::Result<T> + Send + 'static,
    ) -> query::Result<T> {
        let (slot, budget) = (self.scheduler.of(tenant), self.budget.for_tenant(tenant));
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
            slot: self.scheduler.of(tenant),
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

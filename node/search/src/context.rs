//! The context in which every kind of query runs.

use std::sync::Arc;

use query::budget::Budget;
use shard::blocks::Blocks;

use crate::caches::QueryCaches;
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
}

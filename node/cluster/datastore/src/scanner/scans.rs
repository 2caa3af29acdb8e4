//! Runs the scans that nodes send to a scanner, and keeps their blocks in its caches.
//!
//! Invariant: a block leaves the caches before it leaves the bucket. No query reads a block for more than half an hour after the
//! catalog has dropped it, and its object stays for an hour, so [`IDLE_MAX`] is enough for erasure and retention.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use block::JoiningReader;
use bytes::Bytes;
use catalog::{Catalog, CatalogView};
use counts::TenantRules;
use model::shared_memory::SharedMemory;
use model::{BlockId, Clock, TenantId};
use object_store::ObjectStore;
use parking_lot::Mutex;
use query::budget::Budget;
use query::codec::encode;
use query::reason::{Code, Reason};
use search::caches::Caches;
use search::context::QueryContext;
use search::distributed::remote_plan::HiddenTraceList;
use search::distributed::scan_request::ScanRequest;
use search::distributed::scanner_messages::Scan;
use search::fair_scheduler::FairScheduler;
use settings::NodeSettings;
use settings::memory::Budgets;
use shard::read::blocks::Blocks;
use shard::read::column_cache::ColumnCache;
use shard::store::Store;
use shard::store::circuit_breaker::CircuitBreakerReader;
use shard::store::single_flight::SingleFlightReader;
use telemetry::metrics::Count;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::read::reader::{CancelOnDrop, THREADS_MAX};
use crate::read::tenant_memory::TenantMemory;
use crate::storage::stored_blocks::caches_within;

/// A block that no scan has named for this long is evicted.
const IDLE_MAX: Duration = Duration::from_mins(20);
const EVICTION_INTERVAL: Duration = Duration::from_mins(1);
/// Scans of one tenant that run at once. Each uses all cores, and more would only share the tenant's memory.
const SCANS_AT_ONCE: usize = 3;

#[derive(Default)]
pub(super) struct Counters {
    pub(super) row_groups: Count,
    pub(super) failed_scans: Count,
}

/// The state that the scans of one tenant share.
struct Tenant {
    turns: Arc<Semaphore>,
    /// The JSON of the setting `classification`, and its compiled rules.
    rules: Option<(Bytes, TenantRules)>,
    used: Instant,
}

pub(super) struct Scans {
    blocks: Arc<Blocks>,
    caches: Arc<Caches>,
    scheduler: Arc<FairScheduler>,
    pub(super) memory: Arc<SharedMemory>,
    tenant_memory: TenantMemory,
    tenants: Mutex<HashMap<TenantId, Tenant>>,
    /// For each cached block: a catalog of it alone, and when a scan has last named it.
    used_blocks: Mutex<HashMap<BlockId, (CatalogView, Instant)>>,
    pub(super) counters: Counters,
}

impl Scans {
    pub(super) fn new(
        settings: &NodeSettings,
        budgets: &Budgets,
        objects: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let reads = object_store_client::for_reads(settings, Arc::clone(&objects))?;
        let reads = Arc::new(CircuitBreakerReader::new(reads, Arc::clone(&clock)));
        let uncached = Arc::new(SingleFlightReader::new(Arc::new(JoiningReader::new(reads))));
        let caches = caches_within(budgets);
        let columns = Arc::new(ColumnCache::new(uncached, Arc::clone(&caches)));
        let store = Store::new(objects, object_store_client::prefix(settings));
        // No scan names a spooled block.
        let blocks = Blocks::new(store, columns, Path::new(""), Arc::clone(&caches));
        let cores = settings
            .query
            .threads
            .map_or(process::cores(), |threads| threads as usize);
        Ok(Self {
            blocks: Arc::new(blocks),
            caches,
            scheduler: FairScheduler::new(cores, clock),
            memory: Arc::new(SharedMemory::new(budgets.queries.bytes(), "memory.queries")),
            tenant_memory: TenantMemory::new(budgets.queries),
            tenants: Mutex::default(),
            used_blocks: Mutex::default(),
            counters: Counters::default(),
        })
    }

    pub(super) fn cores(&self) -> usize {
        self.scheduler.at_once()
    }

    /// Returns the encoded response, or why there is none. Cancel: the threads stop at their next check of the budget.
    pub(super) async fn run(self: Arc<Self>, scan: Scan) -> Result<Bytes, String> {
        self.scan(scan).await.map_err(|error| {
            let reason = format!("{error:#}");
            self.counters.failed_scans.inc();
            tracing::warn!(reason, "a scan has failed; its node runs it elsewhere");
            reason
        })
    }

    async fn scan(&self, scan: Scan) -> anyhow::Result<Bytes> {
        let ScanRequest::RowGroups(query, source) = ScanRequest::decode(&scan.scan)? else {
            anyhow::bail!("a scanner has no live spans");
        };
        let HiddenTraceList::Listed(hidden) = query.hidden.clone() else {
            anyhow::bail!("a scanner does not search for the traces that are to be erased");
        };
        anyhow::ensure!(
            query.tenant == scan.tenant,
            "the scan has the settings of another tenant"
        );
        let view = Arc::clone(Catalog::decode(&scan.blocks)?.view());
        let (turns, rules) = self.enter_tenant(&scan)?;
        let _turn = turns.acquire().await?;
        self.note_use(&view);
        let memory = vec![
            Arc::clone(&self.memory),
            self.tenant_memory.of(&scan.tenant, scan.memory),
        ];
        let context = QueryContext {
            blocks: Arc::clone(&self.blocks),
            caches: Arc::clone(&self.caches),
            scheduler: Arc::clone(&self.scheduler),
            cpu_account: None,
            threads: THREADS_MAX.max(2 * self.cores()),
            budget: Budget::sharing(query.limits, memory).with_rules(rules),
            scanners: None,
            view: query.view.clone(),
        };
        let _cancel = CancelOnDrop(context.budget.clone());
        let blocks = source.groups.len();
        let response = search::workers::remote_worker::run((query, source), view, hidden.into(), &context).await?;
        let is_unreadable = |reason: &&Reason| reason.code != Code::Unpriced;
        if let Some(reason) = response.stats.missing.iter().find(is_unreadable) {
            anyhow::bail!("{reason}");
        }
        anyhow::ensure!(
            response.unknown_blocks.len() < blocks,
            "none of its blocks can be opened: check the section storage and its credentials"
        );
        self.counters.row_groups.inc_by(response.stats.jobs_done.into());
        Ok(encode(&response).into())
    }

    fn enter_tenant(&self, scan: &Scan) -> anyhow::Result<(Arc<Semaphore>, TenantRules)> {
        let mut tenants = self.tenants.lock();
        let tenant = tenants.entry(scan.tenant.clone()).or_insert_with(|| Tenant {
            turns: Arc::new(Semaphore::new(SCANS_AT_ONCE)),
            rules: None,
            used: Instant::now(),
        });
        tenant.used = Instant::now();
        let rules = match tenant
            .rules
            .take()
            .filter(|(written, _)| *written == scan.classification)
        {
            Some((_, rules)) => rules,
            None => {
                let section = serde_json::from_slice(&scan.classification).context("classification")?;
                context::classification::fixed_rules(&section)
            }
        };
        tenant.rules = Some((scan.classification.clone(), rules.clone()));
        Ok((Arc::clone(&tenant.turns), rules))
    }

    fn note_use(&self, view: &CatalogView) {
        let mut used_blocks = self.used_blocks.lock();
        for record in view.blocks() {
            used_blocks.insert(record.id, (view.only([record]), Instant::now()));
        }
    }

    /// Never ends.
    pub(super) async fn evict_idle_blocks(&self) {
        loop {
            tokio::time::sleep(EVICTION_INTERVAL).await;
            self.tenants.lock().retain(|_, tenant| tenant.used.elapsed() < IDLE_MAX);
            let kept = {
                let mut used_blocks = self.used_blocks.lock();
                used_blocks.retain(|_, (_, used)| used.elapsed() < IDLE_MAX);
                CatalogView::union(used_blocks.values().map(|(view, _)| view))
            };
            let blocks = Arc::clone(&self.blocks);
            process::blocking::call(move || drop(blocks.keep_only(&kept))).await;
        }
    }

    /// The bytes in all caches.
    pub(super) fn cached_bytes(&self) -> u64 {
        use shard::read::cache::Pool::{Bytes, Columns, Derived, Metadata};
        let pools = [Metadata, Bytes, Columns, Derived];
        pools.map(|pool| self.caches.pool_usage(pool).bytes).iter().sum()
    }
}

//! Benchmark fixture: a shard with its spans in one block, queried as on a node with one CPU.

#![allow(unreachable_pub, dead_code, reason = "each bench uses only a part of this module")]

use std::hint::black_box;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use block::{JoiningReader, StoreReader};
use catalog::{Catalog, GroupKey, RingTime};
use model::{BlockId, Clock, Generation, LogIndex, ShardId, TenantId, TraceId};
use object_store::memory::InMemory;
use object_store::path::Path;
use query::budget::Budget;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::caches::Caches;
use search::context::QueryContext;
use search::fair_scheduler::FairScheduler;
use search::queries::metrics_query::measure;
use search::queries::search::search;
use search::snapshot::Snapshot;
use search::trace::{TraceSources, whole_trace};
use shard::cataloging::catalog_client::LocalCatalog;
use shard::flush::Flusher;
use shard::live::command::ShardCommand;
use shard::live::shard_state::{Shard, ShardOptions};
use shard::read::blocks::Blocks;
use shard::read::column_cache::ColumnCache;
use shard::store::Store;
use shard::store::circuit_breaker::CircuitBreakerReader;
use wire::frame::{BatchHash, EntryBuilder};
use wire::ingest::{IngestLimits, scan};

use super::data;

/// A time well after the end of the data's last trace.
pub const NOW: u64 = data::START_NANOS + data::DURATION_NANOS + 600 * SECOND;
pub const SECOND: u64 = 1_000_000_000;
/// Large enough for all columns in decoded form.
const CACHE_BYTES: u64 = 8 << 30;
/// Grafana's default search limit.
const LIMIT: usize = 20;

pub fn env(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default)
}

/// CPU nanoseconds of this process so far.
pub fn cpu_nanos() -> f64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    now.tv_sec as f64 * 1e9 + now.tv_nsec as f64
}

/// CPU nanoseconds of one run, and its result.
pub fn time<T>(run: impl FnOnce() -> T) -> (f64, T) {
    let start = cpu_nanos();
    let done = black_box(run());
    (cpu_nanos() - start, done)
}

/// A fixed wall clock with the system's monotonic clock.
struct SystemClock(Instant);

impl Clock for SystemClock {
    fn unix_nanos(&self) -> u64 {
        NOW
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// The cost of spans from ingest to block. Times are CPU time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Costs {
    /// Reading requests and compressing log entries.
    pub receive_nanos: f64,
    /// Applying log entries to the live table.
    pub apply_nanos: f64,
    pub flush_nanos: f64,
    pub log_bytes: usize,
    pub live_bytes: usize,
    pub block_bytes: u64,
}

/// A node's shard and its block reader, with two cache states.
pub struct Fixture {
    runtime: tokio::runtime::Runtime,
    shard: Arc<Shard>,
    catalog: Arc<LocalCatalog>,
    tenant: TenantId,
    blocks: Arc<Blocks>,
    /// Caches no decoded columns.
    pub stored: Arc<Caches>,
    /// Caches all decoded columns.
    pub decoded: Arc<Caches>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Ingests all requests into one block. Also returns the cost of doing so.
    pub fn new(requests: &[Vec<u8>], limits: &IngestLimits) -> (Self, Costs) {
        let dir = tempfile::tempdir().unwrap();
        let spool_dir = dir.path().join("spool");
        shard::live::spool::clear(&spool_dir).unwrap();
        let group = GroupKey {
            shard: ShardId(0),
            generation: Generation(1),
        };
        let mut catalog = Catalog::new();
        catalog.open_group(group);
        let time = RingTime {
            unix_nanos: NOW,
            is_trusted: true,
        };
        let catalog = Arc::new(LocalCatalog::new(catalog, time));
        let next = AtomicU64::new(1);
        let new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync> =
            Arc::new(move || BlockId::from_parts(NOW / 1_000_000, u128::from(next.fetch_add(1, Ordering::Relaxed))));
        let clock: Arc<dyn Clock> = Arc::new(SystemClock(Instant::now()));
        let options = ShardOptions {
            spool_dir: spool_dir.clone(),
            rules: counts::TenantRules::default(),
            live_bytes_max: usize::MAX,
            clock: Arc::clone(&clock),
            new_block_id: Arc::clone(&new_block_id),
            wait_for_disk: Arc::new(|| panic!("the spool has capacity for one block")),
        };
        let shard = Arc::new(Shard::starting_after(group, LogIndex(0), options));
        let store = Store::new(Arc::new(InMemory::new()), Path::from("cluster"));
        let blocks = open_blocks(&store, &spool_dir);
        let fixture = Self {
            runtime: tokio::runtime::Builder::new_current_thread().build().unwrap(),
            shard: Arc::clone(&shard),
            catalog: Arc::clone(&catalog),
            tenant: TenantId::single(),
            decoded: Caches::with_pools_of(CACHE_BYTES),
            stored: Caches::new(|pool| {
                if pool == shard::read::cache::Pool::Metadata {
                    64 << 20
                } else {
                    0
                }
            }),
            blocks: Arc::clone(&blocks),
            _dir: dir,
        };
        let mut costs = Costs::default();
        for (index, body) in (1..).zip(requests) {
            let started = cpu_nanos();
            let scanned = scan(body, limits, |_| ShardId(0)).unwrap();
            let mut entry = EntryBuilder::default();
            for routed in scanned.into_sub_batches(&fixture.tenant, BatchHash::of_request(&fixture.tenant, body)) {
                entry.push(routed.sub_batch).unwrap();
            }
            let command = ShardCommand::Append {
                stamped_unix_nanos: NOW,
                entry: entry.finish(),
            };
            let command = command.encode();
            costs.log_bytes += command.len();
            let logged = cpu_nanos();
            shard.apply(LogIndex(index), &command, None).unwrap();
            costs.receive_nanos += logged - started;
            costs.apply_nanos += cpu_nanos() - logged;
        }
        costs.live_bytes = shard.head().heap_bytes();
        let reader = Arc::new(StoreReader::new(Arc::clone(store.inner())));
        let flusher = Flusher {
            shard,
            reads: Arc::new(CircuitBreakerReader::new(reader, clock)),
            store,
            catalog,
            blocks,
            new_block_id,
        };
        let started = cpu_nanos();
        fixture.runtime.block_on(async {
            assert!(flusher.cut().await.unwrap());
            while flusher.flush_oldest().await.unwrap().is_some() {}
        });
        costs.flush_nanos = cpu_nanos() - started;
        costs.block_bytes = fixture.snapshot().blocks().map(|block| block.bytes).sum();
        (fixture, costs)
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        let shards = [Arc::clone(&self.shard)];
        let taken = Snapshot::take(&*self.catalog, &shards, &self.tenant);
        Arc::new(self.runtime.block_on(taken).unwrap())
    }

    /// Parses, plans and runs a query as a node with one CPU does. Returns the number of traces or series found.
    pub fn run(&self, caches: &Arc<Caches>, kind: &QueryKind) -> usize {
        let snapshot = self.snapshot();
        let context = QueryContext {
            blocks: Arc::clone(&self.blocks),
            caches: Arc::clone(caches),
            scheduler: FairScheduler::new(1, Arc::new(SystemClock(Instant::now()))),
            threads: 1,
            budget: Budget::default(),
            scanners: None,
            cpu_account: None,
            view: None,
        };
        let (start, end) = (data::START_NANOS - 600 * SECOND, NOW);
        let stats;
        let found = match kind {
            QueryKind::Search(text) => {
                let request = SearchRequest {
                    window: TimeRange {
                        start_unix_nanos: start,
                        end_unix_nanos: end,
                    },
                    limit: LIMIT,
                    spans_per_spanset: 3,
                    after: None,
                };
                let plan = Arc::new(SearchPlan::new(&query::parse(text).unwrap(), request).unwrap());
                let searching = search(&snapshot, &plan, &context, None);
                let answer = self.runtime.block_on(searching).unwrap();
                stats = answer.stats;
                answer.traces.len()
            }
            QueryKind::Metrics(text, _) | QueryKind::MetricsWithExemplars(text, _) => {
                let (intervals, exemplars) = match kind {
                    QueryKind::Metrics(_, Some(step_nanos)) => (Intervals::range(start, end, *step_nanos), 0),
                    QueryKind::MetricsWithExemplars(_, step_nanos) => (Intervals::range(start, end, *step_nanos), 100),
                    _ => (Intervals::instant(start, end), 0),
                };
                let request = MetricsRequest {
                    intervals: intervals.unwrap(),
                    exemplars,
                };
                let plan = Arc::new(MetricsPlan::new(&query::parse(text).unwrap(), request).unwrap());
                let measuring = measure(&snapshot, &plan, &context, None);
                let answer = self.runtime.block_on(measuring).unwrap();
                stats = answer.stats;
                answer.partial.finish(&plan, &Budget::default()).unwrap().series.len()
            }
            QueryKind::Trace(id) => {
                let finding = whole_trace(
                    &snapshot,
                    &self.blocks,
                    *id,
                    TraceSources::ALL,
                    u64::MAX,
                    &context.budget,
                );
                let whole = self.runtime.block_on(finding).unwrap();
                assert!(whole.missing.is_empty(), "{:?}", whole.missing);
                return whole.spans.len();
            }
        };
        assert!(stats.missing.is_empty(), "{:?}", stats.missing);
        found
    }
}

fn open_blocks(store: &Store, spool_dir: &FilePath) -> Arc<Blocks> {
    let reader = Arc::new(StoreReader::new(Arc::clone(store.inner())));
    let reader = Arc::new(JoiningReader::new(reader));
    let reader = Arc::new(ColumnCache::new(reader, Caches::with_pools_of(CACHE_BYTES)));
    Arc::new(Blocks::new(
        store.clone(),
        reader,
        spool_dir,
        Caches::with_pools_of(64 << 20),
    ))
}

pub enum QueryKind {
    /// A search for the newest matching traces.
    Search(String),
    /// A metrics query without exemplars: an instant query, or a range query with this step.
    Metrics(String, Option<u64>),
    /// A range query with this step and as many exemplars as Grafana receives.
    MetricsWithExemplars(String, u64),
    Trace(TraceId),
}

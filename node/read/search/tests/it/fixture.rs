//! Test fixture: one shard with its catalog and object store, all in this process.

use std::path::Path as FilePath;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use block::{JoiningReader, StoreReader};
use bytes::Bytes;
use catalog::{BlockRecord, Catalog, Command, GroupKey, ObjectId, RingTime, SplitTraces};
use model::{BlockId, Generation, LogIndex, ManualClock, ShardId, TenantId};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use prost::Message;
use query::answer::TraceMatch;
use query::budget::Budget;
use query::metrics::{Intervals, MetricsPlan, MetricsRequest, SeriesSet};
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use search::caches::Caches;
use search::context::QueryContext;
use search::distributed::remote_scan::RemoteScanners;
use search::fair_scheduler::FairScheduler;
use search::queries::metrics_query::{MetricsAnswer, measure};
use search::queries::search::{SearchAnswer, SearchObserver, search};
use search::snapshot::Snapshot;
use search::stats::ScanStats;
use search::trace::{TraceSources, whole_trace};
use shard::cataloging::catalog_client::{CatalogClient, LocalCatalog};
use shard::compaction::{Compactor, CompactorOptions};
use shard::flush::Flusher;
use shard::indexes::rollups::RollupPlanner;
use shard::indexes::trace_index::Indexer;
use shard::indexes::word_index::WordIndexer;
use shard::jobs::{JobOutput, JobRunner, JobSpec};
use shard::live::command::ShardCommand;
use shard::live::shard_state::{AppendResult, Shard, ShardOptions};
use shard::read::blocks::Blocks;
use shard::read::column_cache::ColumnCache;
use shard::store::Store;
use shard::store::circuit_breaker::CircuitBreakerReader;
pub(crate) use test_spans::otlp::text;
use wire::frame::{BatchHash, EntryBuilder};
use wire::ingest::{IngestLimits, scan};

pub(crate) const NOW: u64 = 1_700_000_000_000_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;

pub(crate) fn group() -> GroupKey {
    GroupKey {
        shard: ShardId(0),
        generation: Generation(1),
    }
}

/// Generates ascending version 7 ids.
pub(crate) fn ids() -> Arc<dyn Fn() -> BlockId + Send + Sync> {
    let next = AtomicU64::new(1);
    Arc::new(move || BlockId::from_parts(NOW / 1_000_000, u128::from(next.fetch_add(1, Ordering::Relaxed))))
}

pub(crate) struct Fixture {
    pub(crate) shard: Arc<Shard>,
    pub(crate) flusher: Flusher,
    pub(crate) catalog: Arc<LocalCatalog>,
    pub(crate) blocks: Arc<Blocks>,
    pub(crate) caches: Arc<Caches>,
    pub(crate) tenant: TenantId,
    /// Other nodes that scan blocks.
    pub(crate) scanners: Option<Arc<dyn RemoteScanners>>,
    pub(crate) view: Option<Arc<query::view::View>>,
    /// Traces that every snapshot hides.
    pub(crate) hidden: Arc<[model::TraceId]>,
    /// `None`: small stores are clustered, into row groups of single traces.
    pub(crate) row_group_spans: Option<u32>,
    log: Vec<Bytes>,
    dir: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::over(Arc::new(InMemory::new()))
    }

    pub(crate) fn over(store: Arc<dyn ObjectStore>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let spool_dir = dir.path().join("spool");
        shard::live::spool::clear(&spool_dir).unwrap();
        let mut catalog = Catalog::new();
        catalog.open_group(group());
        let catalog = Arc::new(LocalCatalog::new(
            catalog,
            RingTime {
                unix_nanos: NOW,
                is_trusted: true,
            },
        ));
        let (next, ring) = (AtomicU64::new(1), Arc::clone(&catalog));
        let new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync> = Arc::new(move || {
            BlockId::from_parts(
                ring.now().unix_nanos / 1_000_000,
                next.fetch_add(1, Ordering::Relaxed).into(),
            )
        });
        let options = ShardOptions {
            spool_dir: spool_dir.clone(),
            rules: Default::default(),
            live_bytes_max: usize::MAX,
            clock: Arc::new(ManualClock::at(NOW)),
            new_block_id: Arc::clone(&new_block_id),
            wait_for_disk: Arc::new(|| panic!("unexpected wait for disk space")),
        };
        let shard = Arc::new(Shard::starting_after(group(), LogIndex(0), options));
        let store = Store::new(store, Path::from("cluster"));
        let reads = Arc::new(StoreReader::new(Arc::clone(store.inner())));
        let reads = Arc::new(CircuitBreakerReader::new(reads, Arc::new(ManualClock::at(NOW))));
        let blocks = open_blocks(&store, Arc::clone(&reads), &spool_dir);
        let flusher = Flusher {
            shard: Arc::clone(&shard),
            reads,
            store,
            catalog: Arc::clone(&catalog) as _,
            blocks: Arc::clone(&blocks),
            new_block_id,
        };
        Self {
            shard,
            flusher,
            catalog,
            blocks,
            caches: empty_caches(),
            tenant: TenantId::single(),
            scanners: None,
            view: None,
            hidden: Arc::default(),
            row_group_spans: None,
            log: Vec::new(),
            dir,
        }
    }

    /// Opens another generation with this catalog and bucket.
    #[allow(dead_code, reason = "the tests of `lifecycle` share this file")]
    pub(crate) fn open_generation(&self, key: GroupKey) -> Flusher {
        self.catalog.edit(|catalog| catalog.open_group(key));
        let new_block_id = Arc::clone(&self.flusher.new_block_id);
        let options = ShardOptions {
            spool_dir: self.dir.path().join("spool"),
            rules: Default::default(),
            live_bytes_max: usize::MAX,
            clock: Arc::new(ManualClock::at(NOW)),
            new_block_id: Arc::clone(&new_block_id),
            wait_for_disk: Arc::new(|| panic!("unexpected wait for disk space")),
        };
        Flusher {
            shard: Arc::new(Shard::starting_after(key, LogIndex(0), options)),
            reads: Arc::clone(&self.flusher.reads),
            store: self.flusher.store.clone(),
            catalog: Arc::clone(&self.catalog) as _,
            blocks: Arc::clone(&self.blocks),
            new_block_id,
        }
    }

    /// Empties the caches, as a restart does.
    pub(crate) fn close_blocks(&mut self) {
        let reads = Arc::clone(&self.flusher.reads);
        self.blocks = open_blocks(&self.flusher.store, reads, &self.dir.path().join("spool"));
        self.caches = empty_caches();
    }

    /// Empties the caches, and reads blocks through `reads` from now on.
    pub(crate) fn read_through(&mut self, reads: Arc<CircuitBreakerReader>) {
        self.flusher.reads = reads;
        self.close_blocks();
        self.flusher.blocks = Arc::clone(&self.blocks);
    }

    /// Puts a cache of stored columns before the object store, as a node does.
    pub(crate) fn cache_columns(&mut self) -> Arc<ColumnCache> {
        let cache = Arc::new(ColumnCache::new(
            Arc::clone(&self.flusher.reads) as _,
            Caches::with_pools_of(64 << 20),
        ));
        let spool_dir = self.dir.path().join("spool");
        self.blocks = Arc::new(Blocks::new(
            self.flusher.store.clone(),
            Arc::clone(&cache) as _,
            &spool_dir,
            Caches::with_pools_of(64 << 20),
        ));
        cache
    }

    /// Applies one request to the shard.
    pub(crate) fn send(&mut self, spans: &[Span]) -> AppendResult {
        self.send_body(&request(spans))
    }

    /// Like [`Fixture::send`], for an encoded request.
    pub(crate) fn send_body(&mut self, body: &[u8]) -> AppendResult {
        let command = append_body(&self.tenant, body, NOW);
        self.log.push(command.clone());
        self.shard
            .apply(LogIndex(self.log.len() as u64), &command, None)
            .unwrap()
    }

    pub(crate) async fn snapshot(&self) -> Arc<Snapshot> {
        let snapshot = Snapshot::take(&*self.catalog, &[Arc::clone(&self.shard)], &self.tenant).await;
        Arc::new(Snapshot {
            hidden: Arc::clone(&self.hidden),
            ..snapshot.unwrap()
        })
    }

    pub(crate) fn context(&self, budget: Budget) -> QueryContext {
        QueryContext {
            blocks: Arc::clone(&self.blocks),
            caches: Arc::clone(&self.caches),
            scheduler: FairScheduler::new(2, Arc::new(ManualClock::at(NOW))),
            threads: 3,
            budget,
            scanners: self.scanners.clone(),
            cpu_account: None,
            view: self.view.clone(),
        }
    }

    pub(crate) async fn search(&self, query: &str, window: TimeRange) -> SearchAnswer {
        let request = SearchRequest {
            window,
            limit: 10,
            spans_per_spanset: 3,
            after: None,
        };
        self.search_with(query, request, None).await
    }

    pub(crate) async fn search_with(
        &self,
        query: &str,
        request: SearchRequest,
        observer: Option<SearchObserver>,
    ) -> SearchAnswer {
        let plan = Arc::new(SearchPlan::new(&query::parse(query).unwrap(), request).unwrap());
        let snapshot = self.snapshot().await;
        let context = self.context(Budget::default());
        let answer = search(&snapshot, &plan, &context, observer).await.unwrap();
        assert_eq!(
            answer.stats.jobs_done,
            answer.stats.jobs - answer.stats.missing.len() as u32
        );
        // Only the matches are still charged to the budget.
        let found: usize = answer.traces.iter().map(TraceMatch::held_bytes).sum();
        assert_eq!(context.budget.held(), found as u64, "memory is released");
        answer
    }

    pub(crate) async fn measure(&self, query: &str, intervals: Intervals) -> (SeriesSet, MetricsAnswer) {
        let request = MetricsRequest {
            intervals,
            exemplars: 5,
        };
        let plan = Arc::new(MetricsPlan::new(&query::parse(query).unwrap(), request).unwrap());
        let snapshot = self.snapshot().await;
        let context = self.context(Budget::default());
        let answer = measure(&snapshot, &plan, &context, None).await.unwrap();
        assert_eq!(
            context.budget.held(),
            answer.partial.held_bytes() as u64,
            "memory is released"
        );
        (answer.partial.finish(&plan, &Budget::default()).unwrap(), answer)
    }

    /// The result from summaries; `None` if the plan needs a scan.
    pub(crate) async fn summarised(&self, plan: &MetricsPlan) -> Option<(SeriesSet, ScanStats)> {
        let (snapshots, context) = ([self.snapshot().await], self.context(Budget::default()));
        let (plan, answer) = search::queries::summary::answer(&snapshots, plan, &context)
            .await
            .unwrap()?;
        Some((answer.partial.finish(&plan, &context.budget).unwrap(), answer.stats))
    }

    /// A compactor that merges two blocks at a time, in windows of a week.
    pub(crate) fn compactor(&self) -> Compactor {
        let spans: u64 = self
            .catalog
            .view()
            .blocks_of(&self.tenant)
            .map(|record| record.spans)
            .sum();
        Compactor::new(CompactorOptions {
            tail_age: Default::default(),
            settings: settings::CompactionSettings {
                input_blocks_max: 2,
                row_group_spans: self.row_group_spans.or((spans < 100).then_some(1)),
                ..Default::default()
            },
            scratch_dir: self.dir.path().join("merge"),
            threads: Default::default(),
            store: self.flusher.store.clone(),
            catalog: Arc::clone(&self.catalog) as _,
            blocks: Arc::clone(&self.blocks),
            new_block_id: Arc::clone(&self.flusher.new_block_id),
            clock: Arc::new(ManualClock::at(NOW)),
            retention_of: Arc::new(|_| std::time::Duration::MAX),
            metrics: Arc::default(),
        })
        .unwrap()
    }

    /// Runs the next merge; false if there is none.
    pub(crate) async fn merge(&self) -> bool {
        let compactor = self.compactor();
        let Some(reservation) = compactor.next() else {
            return false;
        };
        compactor.merge(reservation, compactor.merger()).await.unwrap();
        true
    }

    /// With so little memory that it spills.
    pub(crate) fn indexer(&self) -> Indexer {
        Indexer {
            store: self.flusher.store.clone(),
            catalog: Arc::clone(&self.catalog) as _,
            blocks: Arc::clone(&self.blocks),
            new_block_id: Arc::clone(&self.flusher.new_block_id),
            scratch_dir: self.dir.path().to_owned(),
            threads: Default::default(),
            memory: 64 << 10,
            metrics: Arc::default(),
            state: Arc::default(),
        }
    }

    /// Replaces the word indexes by one of all blocks, however small they are.
    pub(crate) async fn index_words(&self) {
        let view = self.catalog.view();
        let old = view
            .word_indexes_of(&self.tenant)
            .map(|index| index.object.id)
            .collect();
        let blocks = Vec::from_iter(view.blocks_of(&self.tenant).map(|record| record.id));
        if !blocks.is_empty() {
            self.build_words(old, &blocks).await;
        }
    }

    pub(crate) async fn build_words(&self, old: Vec<ObjectId>, blocks: &[BlockId]) {
        let built = self.indexer().build_words(&self.tenant, old, blocks).await.unwrap();
        let JobOutput::Change { command, .. } = built else {
            panic!("{built:?}")
        };
        self.catalog.change(*command).await.unwrap();
    }

    /// Adds a rollup of all blocks, however few they are. It belongs to the period of `hours` that the first lies in.
    pub(crate) async fn roll_up(&self, hours: u32) {
        let blocks = Vec::from_iter(self.catalog.view().blocks_of(&self.tenant).map(|record| record.id));
        let built = Box::pin(
            self.indexer()
                .build_rollup(self.tenant.clone(), Vec::new(), &blocks, hours),
        )
        .await;
        if let JobOutput::Change { command, .. } = built.unwrap()
            && blocks.len() > 1
        {
            self.catalog.change(*command).await.unwrap();
        }
    }

    /// Runs the jobs for rollups until none is due an hour from now, and returns their number.
    pub(crate) async fn run_rollup_jobs(&self) -> usize {
        let (planner, mut jobs) = (RollupPlanner::new(self.indexer()), 0);
        loop {
            planner
                .plan(self.catalog.now().unix_nanos + 3_600 * SECOND)
                .await
                .unwrap();
            if !planner.has_planned() {
                return jobs;
            }
            while let Some(reservation) = planner.next_planned() {
                reservation.run(self).await.unwrap();
                jobs += 1;
            }
        }
    }

    /// Runs the jobs for word indexes that are due.
    pub(crate) async fn run_word_jobs(&self) {
        let words = WordIndexer::new(self.indexer());
        words.plan().await.unwrap();
        while let Some(reservation) = words.next_planned() {
            words.index(reservation, self).await.unwrap();
        }
    }

    pub(crate) async fn find(&self, query: &str) -> Vec<TraceMatch> {
        let answer = self.search(query, TimeRange::ALWAYS).await;
        assert_eq!(answer.stats.missing, Vec::<String>::new());
        answer.traces
    }

    /// The spans of a trace, sorted by id and content.
    pub(crate) async fn trace(&self, trace: u8) -> Vec<Span> {
        self.trace_of(trace_id(trace)).await
    }

    pub(crate) async fn trace_of(&self, trace: model::TraceId) -> Vec<Span> {
        let snapshot = self.snapshot().await;
        let whole = whole_trace(
            &snapshot,
            &self.blocks,
            trace,
            TraceSources::ALL,
            u64::MAX,
            &Budget::default(),
        )
        .await
        .unwrap();
        assert_eq!(whole.missing, Vec::<String>::new());
        let mut spans: Vec<Span> = (0..whole.spans.len() as u32)
            .map(|row| {
                let mut bytes = Vec::new();
                whole.spans.write_span(row, &mut bytes);
                Span::decode(bytes.as_slice()).unwrap()
            })
            .collect();
        spans
            .iter_mut()
            .for_each(|span| span.attributes.sort_by_key(Message::encode_to_vec));
        spans.sort_by_key(|span| (span.span_id.clone(), span.encode_to_vec()));
        spans
    }

    /// Replaces a block's record with a copy that has no list of split traces.
    pub(crate) fn unlist(&self, id: BlockId) {
        self.change_record(id, |record| record.split_traces = SplitTraces::All);
    }

    /// Replaces a block's record with a changed copy.
    pub(crate) fn change_record(&self, id: BlockId, change: impl FnOnce(&mut BlockRecord)) {
        let view = self.catalog.view();
        let record = (**view.block(id).unwrap()).clone();
        let mut object = (**view.object(record.object).unwrap()).clone();
        object.id = ObjectId((self.flusher.new_block_id)());
        let mut changed = BlockRecord {
            id: (self.flusher.new_block_id)(),
            object: object.id,
            ..record
        };
        change(&mut changed);
        let replace = Command::Replace {
            old: vec![id],
            objects: vec![object],
            records: vec![changed],
        };
        let now = self.catalog.now();
        self.catalog.edit(|catalog| catalog.apply(replace, now)).unwrap();
    }

    /// Runs the searches for long traces that are due a second later.
    pub(crate) async fn find_long_traces(&self) {
        let now = self.catalog.now();
        self.catalog.set_now(RingTime {
            unix_nanos: now.unix_nanos + SECOND,
            ..now
        });
        let planner = shard::indexes::long_traces::LongTracePlanner::new(self.indexer());
        planner.discard_damaged().await.unwrap();
        planner.plan();
        while let Some(reservation) = planner.next_planned() {
            reservation.run(self).await.unwrap();
        }
    }

    /// Cuts a block and uploads all spooled blocks.
    pub(crate) async fn flush(&self) {
        self.flusher.cut().await.unwrap();
        while self.flusher.flush_oldest().await.unwrap().is_some() {}
    }
}

impl JobRunner for Fixture {
    fn run(&self, job: JobSpec) -> futures::future::BoxFuture<'_, shard::Result<JobOutput>> {
        if let JobSpec::RollUp {
            tenant,
            old,
            blocks,
            hours,
        } = job
        {
            return Box::pin(async move { self.indexer().build_rollup(tenant, old, &blocks, hours).await });
        }
        if let JobSpec::FindLongTraces { tenant, hashes, .. } = job {
            return Box::pin(async move { self.indexer().find_long_traces(tenant, hashes).await });
        }
        let JobSpec::IndexWords { tenant, old, blocks } = job else {
            panic!("{job:?}")
        };
        Box::pin(async move { self.indexer().build_words(&tenant, old, &blocks).await })
    }
}

fn empty_caches() -> Arc<Caches> {
    Caches::with_pools_of(64 << 20)
}

fn open_blocks(store: &Store, reads: Arc<CircuitBreakerReader>, spool_dir: &FilePath) -> Arc<Blocks> {
    let reader = Arc::new(JoiningReader::new(reads));
    Arc::new(Blocks::new(
        store.clone(),
        reader,
        spool_dir,
        Caches::with_pools_of(64 << 20),
    ))
}

/// A plan without exemplars.
pub(crate) fn metrics_plan(query: &str, intervals: Intervals) -> MetricsPlan {
    let request = MetricsRequest {
        intervals,
        exemplars: 0,
    };
    MetricsPlan::new(&query::parse(query).unwrap(), request).unwrap()
}

pub(crate) fn trace_id(trace: u8) -> model::TraceId {
    model::TraceId([trace + 1; 16])
}

/// A span that is fully determined by the arguments.
pub(crate) fn span(trace: u8, id: u8, parent: u8, start_seconds: u64, flavour: u8) -> Span {
    let start = NOW + start_seconds * 1_000_000_000;
    Span {
        trace_id: trace_id(trace).0.to_vec(),
        span_id: vec![id + 1; 8],
        parent_span_id: if parent == id { Vec::new() } else { vec![parent + 1; 8] },
        name: format!("op-{}", flavour % 3),
        kind: i32::from(flavour % 6),
        start_time_unix_nano: start,
        end_time_unix_nano: start + 1_000_000 * (1 + u64::from(flavour)),
        attributes: vec![text("flavour", format!("f{}", flavour % 5))],
        status: (flavour.is_multiple_of(4)).then(|| Status {
            message: String::new(),
            code: 2,
        }),
        ..Default::default()
    }
}

pub(crate) fn request(spans: &[Span]) -> Vec<u8> {
    let groups = spans
        .chunk_by(|a, b| a.kind % 2 == b.kind % 2)
        .map(|spans| ResourceSpans {
            resource: Some(Resource {
                attributes: vec![text("service.name", format!("service-{}", spans[0].kind % 2))],
                ..Default::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: spans.to_vec(),
                ..Default::default()
            }],
            schema_url: String::new(),
        });
    ExportTraceServiceRequest {
        resource_spans: groups.collect(),
    }
    .encode_to_vec()
}

pub(crate) fn append_command(tenant: &TenantId, spans: &[Span]) -> Bytes {
    append_body(tenant, &request(spans), NOW)
}

pub(crate) fn append_body(tenant: &TenantId, body: &[u8], stamped_unix_nanos: u64) -> Bytes {
    let scanned = scan(body, &IngestLimits::default(), |_| ShardId(0)).unwrap();
    let mut entry = EntryBuilder::default();
    for routed in scanned.into_sub_batches(tenant, BatchHash::of_request(tenant, body)) {
        entry.push(routed.sub_batch).unwrap();
    }
    ShardCommand::Append {
        stamped_unix_nanos,
        entry: entry.finish(),
    }
    .encode()
}

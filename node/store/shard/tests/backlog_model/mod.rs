//! A model of a cluster's background work at rates that one machine cannot send.
//!
//! The catalog, the pickers of merges and indexes, the choice of a worker, retention and the garbage collector are the
//! real ones. Blocks have no rows and objects no bytes; a job holds its slot for the time that [`costs`] charges. Time
//! advances by seconds.
//!
//! To run a month in minutes, the model leaves out work whose result it knows: between hourly full plans the pickers
//! get only recent blocks and growing indexes, the collector runs daily and is charged hourly, and checkpoints are only
//! charged.
//!
//! Not modelled: queries, thinning, erasure, late spans, lists of split traces.

mod costs;
mod jobs;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use block::format::ROW_GROUP_ROWS;
use catalog::{
    BlockExtent, BlockRecord, ByteRange, Catalog, Command, GroupKey, LogRange, ObjectId, ObjectRecord, RingTime,
    SplitTraces,
};
use futures::FutureExt as _;
use model::{BlockId, Generation, LogIndex, ManualClock, ShardId, TenantId, TimeCoverage, TraceId};
use object_store::memory::InMemory;
use object_store::{ObjectStoreExt as _, PutPayload};
use settings::RetentionSettings;
use vivace_shard::cataloging::catalog_client::{CatalogClient as _, LocalCatalog};
use vivace_shard::deletion::garbage_collector::Collector;
use vivace_shard::deletion::retention::{DELETES_IN_FLIGHT, Retention, Safeguards};
use vivace_shard::read::blocks::shared_traces::neighbours;
use vivace_shard::store::Store;

use self::costs::{
    Cost, FILTER_BYTES_PER_TRACE, FLUSH_SECONDS, FLUSH_SPANS, REQUEST_SECONDS, Requests, SPAN_BYTES, SPANS_PER_TRACE,
};
use self::jobs::Jobs;

const SECOND: u64 = 1_000_000_000;
pub(crate) const HOUR_SECONDS: u64 = 3_600;
/// The model's start, at midnight.
const START: u64 = 20_000 * 24 * HOUR_SECONDS * SECOND;

/// A cluster and its load. Each node leads one shard and has the default settings of 8 GiB.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cluster {
    pub(crate) spans_per_second: u64,
    pub(crate) nodes: u64,
    /// The nodes that take jobs.
    pub(crate) workers: u64,
    /// The number of tenants, which send equal shares.
    pub(crate) tenants: u64,
    pub(crate) retention_hours: u64,
}

/// The counts of one period. Backlogs are the largest of the period.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    /// At the period's end.
    pub(crate) blocks: usize,
    pub(crate) indexes: usize,
    /// Blocks that are due for a merge or being merged.
    pub(crate) merge_backlog: usize,
    /// Blocks that no trace-id index covers.
    pub(crate) index_backlog: usize,
    /// Expired blocks and objects past their grace period that a run of retention has left.
    pub(crate) deletion_backlog: usize,
    /// Objects that are announced or in their grace period.
    pub(crate) unnamed_objects: usize,
    pub(crate) requests: Requests,
    /// The share of the slots' time that jobs took.
    pub(crate) slot_use: f64,
    /// The busiest node's share of the bytes that merges read.
    pub(crate) busiest_share: f64,
    /// Bytes of the Bloom filters that the flushes of one shard are compared with.
    pub(crate) filter_bytes: u64,
    /// Indexes and unindexed blocks that a lookup of one trace consults.
    pub(crate) lookup_sources: usize,
}

/// The catalog and the bucket, and the means to add objects to them.
struct Storage {
    catalog: Arc<LocalCatalog>,
    store: Store,
    /// Seconds since [`START`].
    seconds: u64,
    ids: u128,
    report: Report,
}

impl Storage {
    fn now(&self) -> RingTime {
        RingTime {
            unix_nanos: START + self.seconds * SECOND,
            is_trusted: true,
        }
    }

    fn new_id(&mut self) -> BlockId {
        self.ids += 1;
        BlockId::from_parts(self.now().unix_nanos / 1_000_000, self.ids)
    }

    /// Applies commands as the ring does a run of entries: readers see the last state.
    fn apply(&self, commands: impl IntoIterator<Item = Command>) -> bool {
        let now = self.now();
        let mut commands = commands.into_iter();
        self.catalog
            .edit(|catalog| commands.all(|command| catalog.apply(command, now).is_ok()))
    }

    /// Puts an empty object into the bucket, and returns its announcement and its record.
    fn upload(&self, id: ObjectId, key: String, bytes: u64) -> (Command, ObjectRecord) {
        let path = self.store.path(&key);
        let put = self.store.inner().put(&path, PutPayload::new());
        put.now_or_never().unwrap().unwrap();
        let record = ObjectRecord {
            id,
            path: key.into(),
            bytes,
            footer: (0..bytes).into(),
            checksum: 0,
            etag: None,
        };
        (Command::Announce { object: id }, record)
    }

    /// The record of a block whose spans cover `extent`, in row groups of so many `rows`.
    fn block(
        &mut self,
        tenant: &TenantId,
        object: ObjectId,
        spans: u64,
        rows: u32,
        extent: BlockExtent,
    ) -> BlockRecord {
        let times = extent.times.intervals();
        BlockRecord {
            id: self.new_id(),
            tenant: tenant.clone(),
            object,
            row_groups: 0..u32::try_from(spans.div_ceil(rows.into())).unwrap(),
            bloom: ByteRange::default(),
            index: ByteRange::default(),
            bytes: spans * SPAN_BYTES,
            spans,
            traces: spans.div_ceil(SPANS_PER_TRACE),
            min_unix_nanos: times[0].0,
            max_unix_nanos: times[times.len() - 1].1,
            min_trace: TraceId([0; 16]),
            max_trace: TraceId([255; 16]),
            level: 0,
            split_traces: SplitTraces::default(),
            extent,
            source: None,
            created_unix_nanos: 0,
        }
    }
}

pub(crate) struct Model {
    cluster: Cluster,
    tenants: Vec<TenantId>,
    storage: Storage,
    clock: Arc<ManualClock>,
    jobs: Jobs,
    retention: Retention,
    collector: Collector,
    /// The next flush of each shard, in order: its time in nanoseconds since [`START`], and the shard.
    flushes: VecDeque<(u64, u32)>,
    watermarks: BTreeMap<u32, u64>,
    flush_nanos: u64,
    next_retention: u64,
}

fn group_of(shard: u32) -> GroupKey {
    GroupKey {
        shard: ShardId(shard),
        generation: Generation(1),
    }
}

impl Model {
    pub(crate) fn new(cluster: Cluster) -> Self {
        let shards = u32::try_from(cluster.nodes).unwrap();
        let mut catalog = Catalog::new();
        (0..shards).for_each(|shard| _ = catalog.open_group(group_of(shard)));
        let now = RingTime {
            unix_nanos: START,
            is_trusted: true,
        };
        let catalog = Arc::new(LocalCatalog::new(catalog, now));
        let store = Store::new(Arc::new(InMemory::new()), "".into());
        let (clock, settings) = (Arc::new(ManualClock::at(START)), RetentionSettings::default());
        let safeguards = Arc::new(Safeguards::new(clock.clone(), &settings));
        let flush_nanos = (FLUSH_SPANS * cluster.nodes * SECOND / cluster.spans_per_second).min(FLUSH_SECONDS * SECOND);
        let first_flush = |shard| (flush_nanos + flush_nanos * u64::from(shard) / cluster.nodes, shard);
        Self {
            cluster,
            tenants: (0..cluster.tenants)
                .map(|n| TenantId::new(&format!("t{n}")).unwrap())
                .collect(),
            jobs: Jobs::new(cluster),
            retention: Retention {
                settings: settings.clone(),
                store: store.clone(),
                catalog: catalog.clone(),
                safeguards: Arc::clone(&safeguards),
                // A node writes a checkpoint before each run.
                scheduler: None,
                is_dropped: Arc::new(|_| true),
                metrics: Arc::default(),
            },
            collector: Collector {
                settings,
                store: store.clone(),
                catalog: catalog.clone(),
                safeguards,
                metrics: Arc::default(),
            },
            storage: Storage {
                catalog,
                store,
                seconds: 0,
                ids: 0,
                report: Report::default(),
            },
            clock,
            flushes: (0..shards).map(first_flush).collect(),
            watermarks: BTreeMap::new(),
            flush_nanos,
            next_retention: 0,
        }
    }

    /// Runs for so many hours.
    pub(crate) async fn run(&mut self, hours: u64) -> Report {
        for _ in 0..hours * HOUR_SECONDS {
            self.storage.catalog.set_now(self.storage.now());
            if self.storage.seconds.is_multiple_of(HOUR_SECONDS) {
                self.survey().await;
            }
            if self.storage.seconds >= self.next_retention {
                self.expire().await;
            }
            self.flush();
            self.jobs.step(&mut self.storage);
            self.storage.seconds += 1;
            self.clock.advance(Duration::from_secs(1));
        }
        let view = self.storage.catalog.view();
        let mut report = std::mem::take(&mut self.storage.report);
        (report.blocks, report.indexes) = (view.block_count(), view.trace_index_count());
        (report.slot_use, report.busiest_share) = self.jobs.take_shares(hours * HOUR_SECONDS);
        report
    }

    fn hashes_of(&self, shard: u32) -> (u64, u64) {
        let width = u64::MAX / self.cluster.nodes;
        // A block's hashes fall short of its shard's range, by a little that varies.
        let slack = width / 100_000 * (1 + self.storage.ids as u64 % 7);
        (
            u64::from(shard) * width + slack,
            u64::from(shard + 1) * width - width / 20_000,
        )
    }

    fn flush(&mut self) {
        let mut commands = Vec::new();
        let spans = self.cluster.spans_per_second * (self.flush_nanos / 1_000) / 1_000_000 / self.cluster.nodes;
        while let Some((end, shard)) = self
            .flushes
            .pop_front_if(|(at, _)| *at <= self.storage.seconds * SECOND)
        {
            self.flushes.push_back((end + self.flush_nanos, shard));
            let watermark = self.watermarks.entry(shard).or_default();
            *watermark += 1;
            let (group, from, to) = (group_of(shard), LogIndex(*watermark - 1), LogIndex(*watermark));
            let id = ObjectId(self.storage.new_id());
            let key = Store::flushed_key(LogRange { group, from, to }, id);
            let (announce, object) = self.storage.upload(id, key, spans * SPAN_BYTES);
            self.storage.report.requests += Cost::of_upload(object.bytes).requests;
            let extent = BlockExtent {
                times: TimeCoverage::of(START + end - self.flush_nanos, START + end),
                hashes: Some(self.hashes_of(shard)),
                ..BlockExtent::default()
            };
            let (tenants, spans) = (self.tenants.iter(), spans / self.cluster.tenants);
            let records: Vec<_> = tenants
                .map(|tenant| self.storage.block(tenant, id, spans, ROW_GROUP_ROWS, extent.clone()))
                .collect();
            records.iter().for_each(|record| self.jobs.note_added(record));
            let object = Some(object);
            let add = Command::AddBlock {
                group,
                from,
                to,
                object,
                records,
            };
            commands.extend([announce, add]);
        }
        assert!(
            commands.is_empty() || self.storage.apply(commands),
            "the catalog refused a flush"
        );
    }

    async fn expire(&mut self) {
        let kept = Duration::from_secs(self.cluster.retention_hours * HOUR_SECONDS);
        let run = self.retention.run(&|_| kept).await.unwrap();
        assert!(run.held.is_none() && run.waiting.is_empty(), "{run:?}");
        let seconds = run.objects_deleted.div_ceil(DELETES_IN_FLIGHT) as f64 * REQUEST_SECONDS;
        let interval = self.retention.settings.interval.duration().as_secs();
        self.next_retention = self.storage.seconds + interval + seconds as u64;

        let (view, now) = (self.storage.catalog.view(), self.storage.now().unix_nanos);
        let overdue = view.pending().filter(|pending| pending.not_before_unix_nanos <= now);
        // The filters are most at the end of a window, so they are sampled at this interval too.
        let (times, hashes) = (TimeCoverage::of(now, now), Some(self.hashes_of(1)));
        let compared = self
            .tenants
            .iter()
            .flat_map(|tenant| neighbours(&view, tenant, &times, hashes));
        let filter_bytes = compared.map(|record| record.traces * FILTER_BYTES_PER_TRACE).sum();
        let report = &mut self.storage.report;
        report.filter_bytes = report.filter_bytes.max(filter_bytes);
        report.deletion_backlog = report.deletion_backlog.max(run.blocks_left + overdue.count());
        report.unnamed_objects = report
            .unnamed_objects
            .max(view.pending_count() + view.announced().count());
        // The checkpoint writes a root and a manifest, reads two roots, lists both folders, and deletes a root.
        report.requests += Requests {
            writes: 2,
            reads: 3,
            lists: 2,
            deletes: run.objects_deleted as u64 + 1,
        };
    }

    async fn survey(&mut self) {
        if self.storage.seconds.is_multiple_of(24 * HOUR_SECONDS) {
            let run = self.collector.run().await.unwrap();
            assert_eq!((run.unknown, run.lost, run.held), (0, 0, None));
            self.storage.report.requests.deletes += run.orphans_deleted;
        }
        let view = self.storage.catalog.view();
        let objects = view.block_count() + view.trace_index_count() + view.pending_count();
        let hash = self.hashes_of(1).0 + u64::MAX / self.cluster.nodes / 2;
        let indexes = view.trace_indexes_of(&self.tenants[0]);
        let indexes = indexes.filter(|index| index.may_hold_hash(hash)).count();
        let report = &mut self.storage.report;
        report.requests.lists += objects as u64 / 1_000 + 4;
        let sources = indexes + self.jobs.unindexed_with(&self.tenants[0], hash);
        report.lookup_sources = report.lookup_sources.max(sources);
    }
}

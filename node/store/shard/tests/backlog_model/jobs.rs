//! The model's merges and indexes: planned by the real pickers, placed by the real [`Slots`], and charged.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use block::trace_index::{ENTRIES_MAX, INDEX_ENTRIES_MAX};
use catalog::{BlockExtent, BlockRecord, CatalogView, Command, IndexKind, IndexRecord, ObjectId};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, NodeId, TenantId};
use settings::CompactionSettings;
use vivace_shard::cataloging::catalog_client::CatalogClient as _;
use vivace_shard::compaction::hash_partition::HashPartition;
use vivace_shard::compaction::{Job, Rules, due};
use vivace_shard::indexes::trace_index::{ExistingIndex, PlannedIndex, depth_of, entries, hashes_of, plan};
use vivace_shard::jobs::{LEASE, Slots};
use vivace_shard::store::Store;

use super::costs::{Cost, ENTRY_BYTES};
use super::{Cluster, HOUR_SECONDS, SECOND, Storage};

/// One merge in this many loses its lease after its upload, and leaves an orphan.
const LOST_LEASE_EVERY: u64 = 1_000;

enum Work {
    Merge { job: Job, is_lost: bool },
    Index(TenantId, HashPartition, PlannedIndex),
}

/// The leader's knowledge of one tenant.
#[derive(Default)]
struct Tenant {
    /// The rules of merges and the depth of indexes, as of the last full plan.
    rules: Option<(Rules, u32)>,
    uncovered: BTreeMap<BlockId, Arc<BlockRecord>>,
    /// The live blocks of each index, and whether it is small enough to be absorbed.
    indexes: BTreeMap<ObjectId, (Vec<Arc<BlockRecord>>, bool)>,
    index_of: HashMap<BlockId, ObjectId>,
    busy: HashSet<HashPartition>,
}

pub(super) struct Jobs {
    settings: CompactionSettings,
    retention: Duration,
    workers: Vec<NodeId>,
    slots: Slots,
    tenants: BTreeMap<TenantId, Tenant>,
    /// Planned merges and planned indexes, which take turns.
    planned: [VecDeque<Work>; 2],
    /// The end of the oldest block that the last plan wanted to merge.
    oldest_due: u64,
    busy: HashSet<BlockId>,
    /// By the second at which they end, and their number.
    running: BTreeMap<(u64, u64), (NodeId, Work)>,
    started: u64,
    slot_seconds: u64,
    merged_bytes: BTreeMap<NodeId, u64>,
}

impl Jobs {
    pub(super) fn new(cluster: Cluster) -> Self {
        let settings = CompactionSettings::default();
        Self {
            retention: Duration::from_secs(cluster.retention_hours * HOUR_SECONDS),
            workers: (1..=cluster.workers).map(NodeId).collect(),
            slots: Slots::new(settings.jobs_max),
            settings,
            tenants: BTreeMap::new(),
            planned: Default::default(),
            oldest_due: u64::MAX,
            busy: HashSet::new(),
            running: BTreeMap::new(),
            started: 0,
            slot_seconds: 0,
            merged_bytes: BTreeMap::new(),
        }
    }

    pub(super) fn note_added(&mut self, record: &BlockRecord) {
        let tenant = self.tenants.entry(record.tenant.clone()).or_default();
        tenant.uncovered.insert(record.id, Arc::new(record.clone()));
    }

    pub(super) fn unindexed_with(&self, tenant: &TenantId, hash: u64) -> usize {
        let uncovered = self
            .tenants
            .get(tenant)
            .into_iter()
            .flat_map(|tenant| tenant.uncovered.values());
        uncovered
            .filter(|record| record.may_hold_hashes(Some((hash, hash))))
            .count()
    }

    /// The use of the slots and the busiest node's share of merging in the last `seconds`.
    pub(super) fn take_shares(&mut self, seconds: u64) -> (f64, f64) {
        let slots = self.workers.len() as u64 * u64::from(self.settings.jobs_max);
        let merged = std::mem::take(&mut self.merged_bytes);
        let (most, all) = (
            merged.values().max().copied().unwrap_or(0),
            merged.values().sum::<u64>(),
        );
        let slot_use = std::mem::take(&mut self.slot_seconds) as f64 / (slots * seconds) as f64;
        (slot_use, most as f64 / all.max(1) as f64)
    }

    /// One second of the leader and its workers.
    pub(super) fn step(&mut self, storage: &mut Storage) {
        while let Some(first) = self
            .running
            .first_entry()
            .filter(|first| first.key().0 <= storage.seconds)
        {
            let (node, work) = first.remove();
            self.slots.release(node);
            match work {
                Work::Merge { job, is_lost } => self.finish_merge(storage, &job, is_lost),
                Work::Index(tenant, partition, index) => self.finish_index(storage, tenant, partition, index),
            }
        }
        if storage
            .seconds
            .is_multiple_of(self.settings.interval.duration().as_secs())
        {
            self.plan(storage);
        }
        while self.planned.iter().any(|queue| !queue.is_empty())
            && let Some(node) = self.slots.take(&self.workers, Duration::ZERO)
        {
            self.planned.swap(0, 1);
            let work = self.planned.iter_mut().find_map(VecDeque::pop_front).unwrap();
            self.start(storage, node, work);
        }
    }

    fn plan(&mut self, storage: &mut Storage) {
        let (view, now) = (storage.catalog.view(), storage.now().unix_nanos);
        let is_full = storage.seconds.is_multiple_of(HOUR_SECONDS) || storage.seconds < 2 * HOUR_SECONDS;
        if is_full {
            for (id, rules) in Rules::new(&self.settings).by_tenant(&view, &|_| self.retention, now) {
                let tenant = self.tenants.get_mut(id).unwrap();
                tenant.rules = Some((rules, depth_of(&view, id)));
                tenant.forget_expired(&view, now.saturating_sub(self.retention.as_secs() * SECOND));
            }
        }
        let recent = (now - 2 * HOUR_SECONDS * SECOND).min(self.oldest_due) - HOUR_SECONDS * SECOND;
        let (mut merges, mut indexes) = (Vec::new(), Vec::new());
        for (id, tenant) in &self.tenants {
            let Some((rules, depth)) = &tenant.rules else { continue };
            let blocks = view.blocks_ending_from(id, if is_full { 0 } else { recent });
            let free = blocks.filter(|record| !self.busy.contains(&record.id));
            merges.extend(due(free, rules, now).into_iter().enumerate());
            let existing = tenant.indexes.iter().filter(|(_, (_, is_small))| is_full || *is_small);
            let existing = existing.map(|(object, (blocks, _))| ExistingIndex {
                object: *object,
                blocks: blocks.clone(),
            });
            let uncovered = tenant.uncovered.values().cloned().collect();
            let partitions = plan(uncovered, existing.collect(), *depth, ENTRIES_MAX as u64).into_iter();
            let free = partitions.filter(|(partition, _)| !tenant.busy.contains(partition));
            indexes.extend(
                free.map(|(partition, index)| Work::Index(id.clone(), partition, index))
                    .enumerate(),
            );
        }
        merges.sort_by_key(|(turn, _)| *turn);
        indexes.sort_by_key(|(turn, _)| *turn);
        let inputs = || merges.iter().flat_map(|(_, job)| &job.inputs);
        self.oldest_due = inputs().map(|input| input.max_unix_nanos).min().unwrap_or(u64::MAX);
        let unindexed = self.tenants.values().map(|tenant| tenant.uncovered.len()).sum();
        let report = &mut storage.report;
        report.merge_backlog = report.merge_backlog.max(inputs().count() + self.busy.len());
        report.index_backlog = report.index_backlog.max(unindexed);
        let merges = merges.into_iter().map(|(_, job)| Work::Merge { job, is_lost: false });
        self.planned = [merges.collect(), indexes.into_iter().map(|(_, work)| work).collect()];
    }

    fn start(&mut self, storage: &mut Storage, node: NodeId, mut work: Work) {
        self.started += 1;
        let cost = match &mut work {
            Work::Merge { job, is_lost } => {
                self.busy.extend(job.inputs.iter().map(|input| input.id));
                self.slots.charge(node, job.bytes());
                *self.merged_bytes.entry(node).or_default() += job.bytes();
                *is_lost = self.started.is_multiple_of(LOST_LEASE_EVERY);
                let mut cost = Cost::of_merge(job);
                cost.seconds += if *is_lost { LEASE.as_secs_f64() } else { 0.0 };
                cost
            }
            Work::Index(tenant, partition, index) => {
                self.slots.charge(node, 0);
                let tenant = self.tenants.get_mut(tenant).unwrap();
                tenant.busy.insert(*partition);
                // A worker leaves out the blocks that were merged since the plan.
                let is_new = |record: &BlockRecord| tenant.uncovered.contains_key(&record.id);
                index
                    .blocks
                    .retain(|record| is_new(record) || tenant.index_of.contains_key(&record.id));
                let blocks = index.blocks.iter().map(|record| &**record);
                let (new, old): (Vec<_>, Vec<_>) = blocks.partition(|record| is_new(record));
                let sum = |blocks: &[&BlockRecord]| blocks.iter().map(|record| entries(record)).sum::<u64>();
                Cost::of_index(&new, sum(&new) + sum(&old), sum(&old))
            }
        };
        storage.report.requests += cost.requests;
        let seconds = cost.seconds.ceil() as u64;
        self.slot_seconds += seconds;
        self.running
            .insert((storage.seconds + seconds, self.started), (node, work));
    }

    fn finish_merge(&mut self, storage: &mut Storage, job: &Job, is_lost: bool) {
        let old: Vec<_> = job.inputs.iter().map(|input| input.id).collect();
        old.iter().for_each(|id| _ = self.busy.remove(id));
        let id = ObjectId(storage.new_id());
        let (announce, object) = storage.upload(id, Store::merged_key(&job.tenant, id), job.bytes());
        let spans = job.inputs.iter().map(|input| input.spans).sum();
        let extent = BlockExtent::merged(job.inputs.iter().map(|input| &**input));
        let record = storage.block(&job.tenant, id, spans, block::format::MERGED_ROW_GROUP_ROWS, extent);
        let replace = Command::Replace {
            old,
            objects: vec![object],
            records: vec![record.clone()],
        };
        // The catalog refuses a merge whose input has expired meanwhile.
        if storage.apply([announce].into_iter().chain((!is_lost).then_some(replace))) && !is_lost {
            self.note_added(&record);
            let tenant = self.tenants.get_mut(&job.tenant).unwrap();
            job.inputs.iter().for_each(|input| tenant.forget(input.id));
        }
    }

    fn finish_index(&mut self, storage: &mut Storage, id: TenantId, partition: HashPartition, index: PlannedIndex) {
        let tenant = self.tenants.get_mut(&id).unwrap();
        tenant.busy.remove(&partition);
        let PlannedIndex { old, mut blocks } = index;
        let entries: u64 = blocks.iter().map(|record| entries(record)).sum();
        let (mut commands, object) = (Vec::new(), ObjectId(storage.new_id()));
        let new = (entries > 0).then(|| {
            let key = Store::trace_index_key(&id, object.0);
            let (announce, object) = storage.upload(object, key, entries * ENTRY_BYTES);
            commands.push(announce);
            IndexRecord {
                tenant: id.clone(),
                object,
                kind: IndexKind::TraceIds {
                    blocks: u32::try_from(blocks.len()).unwrap(),
                    entries,
                },
                hashes: hashes_of(&blocks),
            }
        });
        commands.push(Command::PutTraceIndex {
            tenant: id,
            old: old.clone(),
            new,
        });
        // The catalog refuses an index if another job has absorbed one of the same indexes.
        if !storage.apply(commands) {
            return;
        }
        old.iter().for_each(|object| _ = tenant.indexes.remove(object));
        blocks
            .retain(|record| tenant.uncovered.remove(&record.id).is_some() || tenant.index_of.contains_key(&record.id));
        tenant.index_of.extend(blocks.iter().map(|record| (record.id, object)));
        if entries > 0 {
            tenant
                .indexes
                .insert(object, (blocks, entries <= INDEX_ENTRIES_MAX / 2));
        }
    }
}

impl Tenant {
    fn forget(&mut self, block: BlockId) {
        self.uncovered.remove(&block);
        if let Some((blocks, _)) = self
            .index_of
            .remove(&block)
            .and_then(|index| self.indexes.get_mut(&index))
        {
            blocks.retain(|record| record.id != block);
        }
    }

    /// Forgets the blocks that retention has dropped; they all end before `cutoff`.
    fn forget_expired(&mut self, view: &CatalogView, cutoff: u64) {
        let known = self
            .indexes
            .values()
            .flat_map(|(blocks, _)| blocks)
            .chain(self.uncovered.values());
        let expired = known.filter(|record| record.max_unix_nanos < cutoff && view.block(record.id).is_none());
        for block in expired.map(|record| record.id).collect::<Vec<_>>() {
            self.forget(block);
        }
    }
}

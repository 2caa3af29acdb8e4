//! Disaster recovery: rebuilds the catalog from the object store alone when every disk is lost.
//!
//! ```text
//! newest root + manifests ─► catalog at that time ┐
//! list of l0/, blocks/, traces/                   ├─► catalog, and the orphans
//! footers and indexes of flushed objects since ───┘
//! ```
//! This is complete because no object is deleted before the newest root lists it as unneeded
//! ([`crate::cataloging::catalog_checkpoint`]). Later merges, retention and replacements can be ignored, since their inputs still
//! exist. Only later flushes and imports added spans, and their keys say so.
//!
//! Invariants:
//! - Of two objects that hold the same entries only one is kept (a deposed leader may have uploaded one that never
//!   entered the catalog). The choice maximizes the spans without overlaps. All replicas agree on a committed entry, so
//!   any such choice is correct.
//! - The bucket is listed before the root is read, so the result is complete even while its cluster merges and deletes.
//! - An import that was uploaded but never acknowledged may be recovered too. Of it and an identical retry, one is kept.
//! - Nothing is written. An object that cannot be read is reported and not announced, so nothing is deleted from the
//!   store until an operator has checked ([`crate::deletion::retention::Safeguard::OlderCopy`]).
//! - Without a root, the flushed objects alone define the catalog. A cluster merges nothing before its first root, so
//!   merged blocks without one mean that roots were deleted; such blocks may hold the same spans as flushed ones and
//!   are refused unless the caller accepts duplicates.
//!
//! Unflushed spans are lost with the disks, since only the logs held them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use block::{Block, MemoryReader, RangeReader, SectionSummary};
use bytes::Bytes;
use catalog::{
    BlockExtent, BlockRecord, Catalog, CatalogView, DELETE_GRACE_NANOS, GroupKey, LogRange, ObjectId, ObjectRecord,
    SplitTraces,
};
use futures::TryStreamExt as _;
use model::{BlockId, Generation};
use object_store::ObjectMeta;
use twox_hash::XxHash3_64;

use crate::cataloging::catalog_checkpoint::{self, NewestCheckpoint};
use crate::error::{Error, Result};
use crate::flush::record_of_section;
use crate::recovery::fsck::read_block;
use crate::store::{IMPORTED_PREFIX, Store, flushed_range, is_merged, object_of};

const NANOS_PER_MILLI: u64 = 1_000_000;
/// An imported object that is this much older than a root which lacks it belongs to a failed request.
const IMPORT_MILLIS_MAX: u64 = 3_600_000;

/// The risks that the caller accepts.
#[derive(Debug, Clone, Copy, Default)]
pub struct RebuildOptions {
    /// Rebuild without a root although there are merged blocks, or although the newest root is unusable. Spans of
    /// blocks merged in the cluster's last hour are then counted twice.
    pub without_root: bool,
}

/// The listed objects whose existence a rebuild confirms, with one request each ([`crate::store::listing`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    AllBlocks,
    /// The blocks that the root does not know. The catalog is the same, but [`Report::lost`] may be incomplete.
    NewBlocks,
}

/// The result of a rebuild.
#[derive(Debug)]
pub struct Rebuilt {
    /// The rebuilt catalog. It has no watermarks, because the generations' logs are lost.
    pub catalog: Catalog,
    /// A generation number above that of every object in the bucket, in any shard.
    pub next_generation: Generation,
    pub report: Report,
}

/// The findings of a rebuild.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Revision and time (nanoseconds since the Unix epoch, the ring's clock) of the root that was used.
    pub root: Option<(u64, u64)>,
    /// Blocks that the root and its manifests name.
    pub blocks_of_root: usize,
    /// Blocks flushed or imported after the root.
    pub blocks_since: usize,
    /// Spans in the rebuilt catalog.
    pub spans: u64,
    /// Unreferenced objects. Indexes are listed for deletion. The others are announced, so that they are garbage-collected
    /// after a day.
    pub unnamed: usize,
    /// Keys that the root names and the store lacks.
    pub lost: Vec<Arc<str>>,
    /// Unreadable objects, whose tenants are unknown, each with the reason.
    pub unreadable: Vec<(String, String)>,
    /// Objects since the root that fail some of their own checksums. They are in the catalog, for their other pages.
    pub damaged: Vec<Arc<str>>,
    /// Ranges of a log since the root that no object covers, as patterns of keys. Each is a lost flush, unless it had only
    /// repeated requests.
    pub gaps: Vec<Arc<str>>,
}

/// A flushed object that is not in the root.
struct Flush {
    range: LogRange,
    object: ObjectRecord,
    records: Vec<BlockRecord>,
}

/// Rebuilds the catalog of `cluster` from the bucket. `new_block_id` generates block ids.
///
/// Errors: those of the object store; [`Error::Checkpoint`] for an unusable root or manifest, and for merged blocks
/// without a root, unless [`RebuildOptions::without_root`] is set.
#[boxed::future]
pub async fn rebuild(
    store: &Store,
    cluster: u128,
    options: RebuildOptions,
    new_block_id: &(dyn Fn() -> BlockId + Sync),
) -> Result<Rebuilt> {
    rebuild_confirming(store, cluster, options, Confirmation::AllBlocks, new_block_id).await
}

/// [`rebuild`] with a choice of the objects that are confirmed.
#[boxed::future]
pub async fn rebuild_confirming(
    store: &Store,
    cluster: u128,
    options: RebuildOptions,
    confirmation: Confirmation,
    new_block_id: &(dyn Fn() -> BlockId + Sync),
) -> Result<Rebuilt> {
    let mut indexes = Vec::new();
    let ours = |(key, meta): (String, ObjectMeta)| {
        indexes.extend(index_record(&key, meta.size));
        ready(Ok(object_of(&key).map(|object| (key, object))))
    };
    let listing = store.list_data(|_| false);
    let mut listed: BTreeMap<String, ObjectId> = listing.try_filter_map(ours).try_collect().await?;
    let newest = read_root_and_confirm(store, cluster, options, confirmation, &mut listed).await?;
    let mut report = Report::default();
    let mut catalog = Catalog::new();
    if let Some(newest) = &newest {
        catalog.absorb(newest.catalog.view())?;
        report.root = Some((newest.root.recent.view().revision(), newest.root.taken_unix_nanos));
        report.blocks_of_root = newest.catalog.view().block_count();
    }
    let known = newest.map(|newest| newest.catalog).unwrap_or_default();
    let known = known.view();
    let next_generation = next_generation(known, listed.keys());
    report.lost = lost(store, known, &listed).await?;
    listed.retain(|_, object| !known.knows_object(*object));
    if !options.without_root {
        report.gaps = gaps(known, listed.keys());
    }

    let mut flushes: BTreeMap<GroupKey, Vec<Flush>> = BTreeMap::new();
    let mut merged = Vec::new();
    let mut imported = Vec::new();
    let root_unix_millis = report.root.map_or(0, |(_, taken)| taken / NANOS_PER_MILLI);
    for (key, object) in &listed {
        let is_new_import =
            key.starts_with(IMPORTED_PREFIX) && object.0.unix_millis() + IMPORT_MILLIS_MAX > root_unix_millis;
        let is_merged_without_root = is_merged(key) && report.root.is_none();
        let range = flushed_range(key).filter(|range| is_beyond(known, range));
        if !(range.is_some() || is_new_import || is_merged_without_root) {
            continue;
        }
        let bytes = store.get(key).await?;
        let (mut object, records) = match read_object(store, key, *object, &bytes, new_block_id).await {
            Ok(read) => read,
            Err(error) => {
                report.unreadable.push((key.clone(), error.with_causes()));
                continue;
            }
        };
        if !are_pages_intact(store, key, &bytes, &records).await {
            // The true checksum is unknown. This one matches no copy, so the damage stays known and replaces no intact copy.
            object.checksum = !object.checksum;
            report.damaged.push(Arc::clone(&object.path));
        }
        match range {
            Some(range) => flushes
                .entry(range.group)
                .or_default()
                .push(Flush { range, object, records }),
            None if is_new_import => imported.push((object, records)),
            None => merged.push((object, records)),
        }
    }
    if !merged.is_empty() && !options.without_root {
        return Err(Error::Checkpoint {
            path: store.path(catalog_checkpoint::ROOTS).to_string(),
            why: format!(
                "is empty, and there are {} merged blocks: which flushed blocks they replace is not known",
                merged.len()
            ),
        });
    }
    let mut taken = BTreeSet::new();
    let mut parts = merged;
    let of_root = known.objects().chain(known.pending().map(|pending| &pending.object));
    let mut checksums: BTreeSet<u64> = of_root.map(|object| object.checksum).collect();
    parts.extend(
        imported
            .into_iter()
            .filter(|(object, _)| checksums.insert(object.checksum)),
    );
    for group in flushes.into_values() {
        let spans = |flush: &Flush| flush.records.iter().map(|record| record.spans).sum::<u64>();
        let ranges: Vec<_> = group
            .iter()
            .map(|flush| (flush.range.from.0..flush.range.to.0, spans(flush)))
            .collect();
        let chosen = heaviest_disjoint(&ranges);
        let flushes = group.into_iter().enumerate();
        for (_, flush) in flushes.filter(|(position, _)| chosen.contains(position)) {
            let mut records = flush.records;
            records.iter_mut().for_each(|record| record.source = Some(flush.range));
            parts.push((flush.object, records));
        }
    }
    for (object, records) in parts.into_iter().filter(|(_, records)| !records.is_empty()) {
        taken.insert(object.id);
        report.blocks_since += records.len();
        let part = CatalogView::of_object(object, records);
        catalog.absorb(&part)?;
    }
    let unreadable: BTreeSet<&str> = report.unreadable.iter().map(|(key, _)| key.as_str()).collect();
    let unnamed: Vec<ObjectId> = listed
        .iter()
        .filter(|(key, object)| !taken.contains(object) && !unreadable.contains(key.as_str()))
        .map(|(_, object)| *object)
        .collect();
    report.unnamed = unnamed.len();
    // No checkpoint lists indexes, and there may be more of them than the catalog has announcements.
    let deletable_from = new_block_id().unix_millis() * NANOS_PER_MILLI + DELETE_GRACE_NANOS;
    catalog.absorb(&CatalogView::of_pending(indexes, deletable_from))?;
    catalog.absorb(&CatalogView::of_announced(unnamed))?;
    let catalog = Catalog::of(catalog.view().without_watermarks());
    report.spans = catalog.view().blocks().map(|record| record.spans).sum();
    Ok(Rebuilt {
        catalog,
        next_generation,
        report,
    })
}

/// Reads the newest root, and removes the deleted blocks from `listed`.
///
/// A running cluster may have deleted a block after the root was read. A newer root then names the replacement, so the root is
/// read again whenever a block is removed.
async fn read_root_and_confirm(
    store: &Store,
    cluster: u128,
    options: RebuildOptions,
    confirmation: Confirmation,
    listed: &mut BTreeMap<String, ObjectId>,
) -> Result<Option<NewestCheckpoint>> {
    let mut unconfirmed = listed.clone();
    unconfirmed.retain(|key, _| !key.starts_with("traces/"));
    loop {
        let newest = match catalog_checkpoint::read_newest(store, cluster).await {
            Err(Error::Checkpoint { .. }) if options.without_root => None,
            newest => newest?,
        };
        let trusted = newest.as_ref().filter(|_| confirmation == Confirmation::NewBlocks);
        let is_trusted = |object: ObjectId| trusted.is_some_and(|newest| newest.catalog.view().knows_object(object));
        let doubtful = unconfirmed.extract_if(.., |_, object| !is_trusted(*object));
        let doubtful = doubtful.map(|(key, _)| key).collect();
        let deleted = store.absent(doubtful).await?;
        if deleted.is_empty() {
            return Ok(newest);
        }
        listed.retain(|key, _| !deleted.contains(key));
    }
}

/// `None` unless the key is that of an index.
fn index_record(key: &str, bytes: u64) -> Option<ObjectRecord> {
    Some(ObjectRecord {
        id: object_of(key).filter(|_| key.starts_with("traces/"))?,
        path: Arc::from(key),
        bytes,
        footer: (bytes..bytes).into(),
        checksum: 0,
        etag: None,
    })
}

/// The keys that the root names and the store lacks. The root may be newer than `listed`, so each miss is looked up.
async fn lost(store: &Store, known: &CatalogView, listed: &BTreeMap<String, ObjectId>) -> Result<Vec<Arc<str>>> {
    let unlisted = known.objects().filter(|object| !listed.contains_key(&*object.path));
    let unlisted = unlisted.map(|object| object.path.to_string()).collect();
    let lost = store.absent(unlisted).await?;
    Ok(lost.into_iter().map(Arc::from).collect())
}

fn next_generation<'a>(known: &'a CatalogView, keys: impl Iterator<Item = &'a String>) -> Generation {
    // A restore may not have copied the known objects yet.
    let keys = keys.map(String::as_str).chain(known.object_keys());
    let of_keys = keys.filter_map(|key| Some(flushed_range(key)?.group.generation));
    let of_watermarks = known.watermarks().map(|(group, _)| group.generation);
    let last = of_keys.chain(of_watermarks).max().unwrap_or_default();
    Generation(last.0 + 1)
}

/// See [`Report::gaps`]. `keys` ascend, so the ranges of a generation do too.
fn gaps<'a>(known: &CatalogView, keys: impl Iterator<Item = &'a String>) -> Vec<Arc<str>> {
    let mut covered = BTreeMap::new();
    let mut gaps = Vec::new();
    for LogRange { group, from, to } in
        keys.filter_map(|key| flushed_range(key).filter(|range| is_beyond(known, range)))
    {
        let covered = covered
            .entry(group)
            .or_insert(known.watermark(group).unwrap_or_default());
        if *covered < from {
            gaps.push(format!("l0/{group}/{:020}-{:020}-*.parquet", covered.0, from.0).into());
        }
        *covered = to.max(*covered);
    }
    gaps
}

/// Whether a flushed range lies beyond the coverage of the checkpoint `known`.
fn is_beyond(known: &CatalogView, range: &LogRange) -> bool {
    let group = range.group;
    match known.watermark(group) {
        Some(watermark) => range.from >= watermark,
        // A generation without a watermark was retired, unless it is newer than every known generation of its shard.
        None => {
            let mut of_shard = known.watermarks().filter(|(known, _)| known.shard == group.shard);
            of_shard.all(|(known, _)| known.generation < group.generation)
        }
    }
}

/// Weighted interval scheduling: the indexes of non-overlapping ranges with the largest total weight.
fn heaviest_disjoint(ranges: &[(Range<u64>, u64)]) -> BTreeSet<usize> {
    let mut order: Vec<usize> = (0..ranges.len()).collect();
    order.sort_by_key(|position| {
        let (range, weight) = &ranges[*position];
        (range.end, range.start, *weight)
    });
    // For each prefix of that order: the best weight, and whether that choice includes the prefix's last range.
    let mut best = vec![(0u64, false)];
    let before = |n: usize| {
        let start = ranges[order[n]].0.start;
        order[..n].partition_point(|position| ranges[*position].0.end <= start)
    };
    for n in 0..order.len() {
        let with = best[before(n)].0 + ranges[order[n]].1;
        let without = best[n].0;
        best.push(if with > without { (with, true) } else { (without, false) });
    }
    let mut chosen = BTreeSet::new();
    let mut n = order.len();
    while n > 0 {
        if best[n].1 {
            chosen.insert(order[n - 1]);
            n = before(n - 1);
        } else {
            n -= 1;
        }
    }
    chosen
}

async fn are_pages_intact(store: &Store, key: &str, bytes: &Bytes, records: &[BlockRecord]) -> bool {
    let path: Arc<str> = store.path(key).to_string().into();
    let reader: Arc<dyn RangeReader> = Arc::new(MemoryReader::new(bytes.clone()));
    for record in records {
        if read_block(&reader, &path, record).await.is_err() {
            return false;
        }
    }
    true
}

/// Derives an object's catalog records from its bytes.
async fn read_object(
    store: &Store,
    key: &str,
    object: ObjectId,
    bytes: &Bytes,
    new_block_id: &(dyn Fn() -> BlockId + Sync),
) -> Result<(ObjectRecord, Vec<BlockRecord>)> {
    let path: Arc<str> = store.path(key).to_string().into();
    let reader: Arc<MemoryReader> = Arc::new(MemoryReader::new(bytes.clone()));
    let mut records = Vec::new();
    let mut footer = 0;
    let level = u8::from(is_merged(key));
    for section in block::sections(&path, bytes)? {
        let opened = Block::open(reader.clone(), &path, &section.location, &section.tenant).await?;
        footer = footer.max(section.location.index.end);
        let index = opened.index();
        let (Some(first), Some(last)) = (index.fences().first(), index.fences().last()) else {
            continue;
        };
        let summary = SectionSummary {
            tenant: section.tenant,
            row_groups: section.row_groups,
            data: first.offset..last.offset + last.length,
            index: section.location.index,
            bloom: section.location.bloom,
            totals: index.totals().clone(),
            traces: index.trace_range(),
            split_traces: Vec::new(),
        };
        // The list of split traces was only in the lost catalog.
        let record = record_of_section(
            &summary,
            new_block_id(),
            object,
            (SplitTraces::All, BlockExtent::default()),
        );
        records.extend(record.map(|record| BlockRecord {
            level,
            created_unix_nanos: object.0.unix_millis().saturating_mul(NANOS_PER_MILLI),
            ..record
        }));
    }
    let length = bytes.len() as u64;
    let record = ObjectRecord {
        id: object,
        path: Arc::from(key),
        bytes: length,
        footer: (footer..length).into(),
        checksum: XxHash3_64::oneshot(bytes),
        etag: None,
    };
    Ok((record, records))
}

#[cfg(test)]
mod tests;

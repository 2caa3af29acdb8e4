//! The spool: blocks built but not yet uploaded, as files beside the log.
//!
//! Every cut passes through here. A block is built straight into a file, so that building holds no second copy of it in
//! memory, and live memory is free as soon as the file is written, however long the object store is unavailable.
//!
//! The spool is a cache of the log and not a store: files are not synced, the directory is emptied at every start, and the
//! log keeps a range until the catalog names the uploaded block.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{BlockStats, BlockSummary, BlockWriter, RangeReader, Schema};
use bytes::Bytes;
use catalog::{BlockExtent, LogRange, ObjectId, Spread};
use counts::TenantRules;
use futures::future::BoxFuture;
use model::{BlockId, SpanTable, TenantId, TimeCoverage, TraceId};
use parking_lot::Mutex;

use crate::disk::permissions;
use crate::disk::scratch::ScratchFile;
use crate::error::Result;
use crate::live::head::Cut;

/// One built block, on local disk. The file is deleted when the last reference is dropped.
#[derive(Debug)]
pub struct SpooledBlock {
    range: LogRange,
    object: Mutex<ObjectId>,
    /// Whether an upload was attempted, so that the object store may hold the object or a part of it.
    was_sent: AtomicBool,
    file: ScratchFile,
    summary: BlockSummary,
    checksum: u64,
    traces: Vec<SectionTraces>,
}

/// The traces of one section, and where other parts of them may be.
#[derive(Debug)]
pub struct SectionTraces {
    /// The trace ids, sorted, so that later blocks and live tables can be checked for parts of these traces.
    pub ids: Arc<[TraceId]>,
    /// Traces with a span so long that other parts may lie outside [`SectionTraces::joined_times`].
    pub long: Vec<TraceId>,
    /// The times that the spans cover, for pruning by window.
    pub times: TimeCoverage,
    spread: Spread,
    /// The times near which other parts of the traces are searched.
    pub joined_times: TimeCoverage,
    /// The smallest and the largest placement hash.
    pub hashes: Option<(u64, u64)>,
}

impl SectionTraces {
    /// Collects the traces of `tables`.
    pub fn of(tenant: &TenantId, tables: &[&SpanTable]) -> Self {
        let mut ids: Vec<TraceId> = tables.iter().flat_map(|table| table.traces().iter().copied()).collect();
        ids.sort_unstable();
        ids.dedup();
        let (mut times, mut joined_times) = (TimeCoverage::default(), TimeCoverage::default());
        for table in tables {
            times.add_all(&table.times());
            joined_times.add_all(table.joined_times());
        }
        let hash = |id| tenant.placement_hash(id);
        let hashes = ids.iter().map(hash).min().zip(ids.iter().map(hash).max());
        let starts = Vec::from_iter(tables.iter().map(|table| table.start_unix_nanos()));
        Self {
            spread: Spread::of_spans(&starts, &times),
            ids: ids.into(),
            long: tables.iter().flat_map(|table| table.long_traces()).collect(),
            times,
            joined_times,
            hashes,
        }
    }

    /// The extent for the block's record in the catalog.
    pub fn extent(&self) -> BlockExtent {
        BlockExtent {
            times: self.times.clone(),
            spread: self.spread.clone(),
            hashes: self.hashes,
            ..BlockExtent::default()
        }
    }
}

impl SpooledBlock {
    /// The log range that the block covers.
    pub fn range(&self) -> LogRange {
        self.range
    }

    /// The object id under which the block will be uploaded.
    pub fn object(&self) -> ObjectId {
        *self.object.lock()
    }

    /// Assigns a new object id, because the catalog refuses names that are half a day old.
    pub(crate) fn rename(&self, object: ObjectId) {
        *self.object.lock() = object;
    }

    /// Marks the block as sent, and returns whether it was sent before.
    pub(crate) fn mark_sent(&self) -> bool {
        self.was_sent.swap(true, Ordering::Relaxed)
    }

    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// The block's file name in the spool.
    pub(crate) fn file_name(&self) -> &str {
        let name = self.path().file_name().and_then(|name| name.to_str());
        name.unwrap_or_default()
    }

    /// The layout of the file.
    pub fn summary(&self) -> &BlockSummary {
        &self.summary
    }

    /// xxh3-64 of the file.
    pub fn checksum(&self) -> u64 {
        self.checksum
    }

    /// Position of the tenant's section.
    pub fn section_of(&self, tenant: &TenantId) -> Option<usize> {
        self.summary
            .sections
            .iter()
            .position(|section| section.tenant == *tenant)
    }

    /// Whether the block has spans of the tenant.
    pub fn holds(&self, tenant: &TenantId) -> bool {
        self.section_of(tenant).is_some()
    }

    /// The trace ids of a section, sorted.
    pub fn traces(&self, section: usize) -> &[TraceId] {
        self.traces.get(section).map_or(&[], |traces| &traces.ids[..])
    }

    /// Ids and times of the traces of a section.
    pub fn section_traces(&self, section: usize) -> Option<&SectionTraces> {
        self.traces.get(section)
    }

    /// Whether the block holds this trace of the tenant.
    pub fn holds_trace(&self, tenant: &TenantId, trace: &TraceId) -> bool {
        self.section_of(tenant)
            .is_some_and(|section| self.traces(section).binary_search(trace).is_ok())
    }
}

/// Empties the spool. The log still holds all its spans.
pub fn clear(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    permissions::folder(dir)
}

/// Builds the block of a cut that holds spans. CPU-bound, about 2 µs per span; blocks the thread.
pub fn build(
    dir: &Path,
    group: catalog::GroupKey,
    cut: &Cut,
    object: BlockId,
    rules: &TenantRules,
) -> Result<SpooledBlock> {
    let (from, to) = (cut.from, cut.to);
    let (file, sink) = ScratchFile::create(dir.join(format!("{group}-{from}-{to}-{object}.parquet")))?;
    let mut stats = BlockStats::default();
    for chunk in cut.tenants.iter().flat_map(|(_, chunks)| chunks) {
        stats.add_table(&chunk.table());
    }
    let mut writer = BlockWriter::new(sink, Schema::choose(&stats))?.with_rules(rules.clone());
    let mut traces = Vec::with_capacity(cut.tenants.len());
    for (tenant, chunks) in &cut.tenants {
        let guards: Vec<_> = chunks.iter().map(|chunk| chunk.table()).collect();
        let tables: Vec<_> = guards.iter().map(|guard| &**guard).collect();
        writer.section(tenant, &tables)?;
        traces.push(SectionTraces::of(tenant, &tables));
    }
    let (sink, summary) = writer.finish()?;
    Ok(SpooledBlock {
        range: LogRange { group, from, to },
        object: Mutex::new(ObjectId(object)),
        was_sent: AtomicBool::new(false),
        checksum: file.finish(sink)?,
        file,
        summary,
        traces,
    })
}

/// Reads spooled blocks synchronously on the calling thread. They were just written and are in the page cache, so a
/// read takes microseconds, less than a handover to another thread.
#[derive(Debug)]
pub(crate) struct SpoolReader {
    dir: PathBuf,
}

impl SpoolReader {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    fn read_range(&self, file: &File, object: &Arc<str>, range: &Range<u64>) -> block::Result<Bytes> {
        let length = file.metadata().map_err(|error| failed(object, range, error))?.len();
        if range.start > range.end || range.end > length {
            return Err(block::Error::Corrupt {
                object: Arc::clone(object),
                offset: length,
                what: "end of object",
            });
        }
        // The range is within the file, which is at most a few hundred megabytes.
        let mut bytes = vec![0; usize::try_from(range.end - range.start).unwrap_or(usize::MAX)];
        let read = file.read_exact_at(&mut bytes, range.start);
        read.map_err(|error| failed(object, range, error))?;
        Ok(bytes.into())
    }
}

fn failed(object: &Arc<str>, range: &Range<u64>, error: io::Error) -> block::Error {
    block::Error::Store {
        object: Arc::clone(object),
        start: range.start,
        end: range.end,
        source: Arc::new(object_store::Error::Generic {
            store: "spool",
            source: error.into(),
        }),
    }
}

impl RangeReader for SpoolReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, block::Result<Vec<Bytes>>> {
        let empty_range = 0..0;
        let opened = File::open(self.dir.join(&**object));
        let opened = opened.map_err(|error| failed(object, ranges.first().unwrap_or(&empty_range), error));
        let read = opened.and_then(|file| {
            ranges
                .iter()
                .map(|range| self.read_range(&file, object, range))
                .collect()
        });
        Box::pin(std::future::ready(read))
    }
}

//! A block's metadata in the catalog: enough to plan a query and to read the block without opening its footer.

use std::ops::Range;
use std::sync::Arc;

use model::times::{JOINED_WITHIN_NANOS, SPAN_REACH_NANOS, are_near};
use model::{BlockId, LogIndex, TenantId, TimeCoverage, TraceId};

use super::{GroupKey, Spread};

/// A block whose latest span ends more than this after its spans arrived has impossible timestamps.
pub const AHEAD_NANOS: u64 = 3_600 * 1_000_000_000;

/// The unique id of an object in the bucket. A version 7 UUID, so it includes its creation time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ObjectId(pub BlockId);

/// A byte range of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ByteRange {
    /// Offset of the first byte.
    pub offset: u64,
    pub length: u64,
}

impl ByteRange {
    /// The exclusive end offset; `None` on overflow.
    pub fn end(self) -> Option<u64> {
        self.offset.checked_add(self.length)
    }

    pub fn range(self) -> Range<u64> {
        self.offset..self.offset + self.length
    }
}

impl From<Range<u64>> for ByteRange {
    fn from(range: Range<u64>) -> Self {
        Self {
            offset: range.start,
            length: range.end - range.start,
        }
    }
}

/// Entries of one generation's log: above `from`, up to and including `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    pub group: GroupKey,
    /// Exclusive.
    pub from: LogIndex,
    /// Inclusive.
    pub to: LogIndex,
}

/// One object in the bucket. A flush writes the blocks of all its tenants into one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRecord {
    /// The unique part of the object's name.
    pub id: ObjectId,
    /// The key in the bucket, relative to the cluster's prefix.
    pub path: Arc<str>,
    /// The object's size in bytes.
    pub bytes: u64,
    /// The byte range of the Parquet footer.
    pub footer: ByteRange,
    /// xxh3-64 of the entire object, computed by its writer.
    pub checksum: u64,
    /// The ETag of this version; `None` if the store gives none.
    pub etag: Option<Arc<str>>,
}

/// Traces of a block that may also be in other blocks, so that a query knows which to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitTraces {
    /// The sorted trace ids. May contain false positives.
    Listed(Arc<[TraceId]>),
    /// Too many to list: every trace of the block may be split.
    All,
}

impl Default for SplitTraces {
    fn default() -> Self {
        Self::Listed(Arc::from([]))
    }
}

/// How far merges have separated a block's split traces from its whole ones. Only the planning of merges reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Settlement {
    #[default]
    Pending,
    /// Any traces that the block still lists are there to stay.
    Settled,
    /// The block has only split traces. `holders` had other parts of them when it was written. A seam of seams names no further seam.
    Seam { holders: Vec<BlockId> },
}

/// The times and hashes that a block covers, for pruning without opening it. Empty for blocks of releases that did not
/// write it; the other fields of the record then give the bounds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockExtent {
    /// The times that the block's spans cover ([`model::SpanTimes`]); if empty, the entire range from the earliest to
    /// the latest span.
    pub times: TimeCoverage,
    /// The distribution of the block's bytes over `times`.
    pub spread: Spread,
    /// Times of the blocks that the traces in [`BlockRecord::split_traces`] are shared with. `None`: not known.
    pub shared_times: Option<TimeCoverage>,
    /// The smallest and the largest [`TenantId::placement_hash`] of its traces.
    pub hashes: Option<(u64, u64)>,
    /// The block was thinned: only the traces that rules keep remain. `times` and the summary still cover all of its
    /// original spans.
    pub is_thinned: bool,
    /// Of a merged or rewritten block: the latest [`BlockRecord::arrived_unix_nanos`] of its inputs.
    pub arrived_unix_nanos: Option<u64>,
    pub settlement: Settlement,
}

impl BlockExtent {
    /// The extent of a merge of these blocks. The caller determines the traces shared with other blocks.
    pub fn merged<'a>(records: impl IntoIterator<Item = &'a BlockRecord>) -> Self {
        let (mut times, mut hashes) = (TimeCoverage::default(), Some((u64::MAX, 0)));
        let (mut is_thinned, mut arrived_unix_nanos) = (false, None);
        let mut inputs = Vec::new();
        for record in records {
            inputs.push((record.bytes, &record.extent.spread, record.times()));
            arrived_unix_nanos = arrived_unix_nanos.max(Some(record.arrived_unix_nanos()));
            is_thinned |= record.extent.is_thinned;
            times.add_all(&record.times());
            let both = hashes.zip(record.extent.hashes);
            hashes = both.map(|(one, other)| (one.0.min(other.0), one.1.max(other.1)));
        }
        Self {
            spread: Spread::merged(&inputs, &times),
            times,
            hashes,
            shared_times: None,
            is_thinned,
            arrived_unix_nanos,
            settlement: Settlement::Pending,
        }
    }
}

/// One tenant's spans in one object. From feature level 2 a rewrite may leave a block without spans, for its summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockRecord {
    /// Never reused.
    pub id: BlockId,
    pub tenant: TenantId,
    /// The object that contains the block.
    pub object: ObjectId,
    /// The block's row groups in the object; they hold no other tenant.
    pub row_groups: Range<u32>,
    /// The block's part of the bloom section.
    pub bloom: ByteRange,
    /// The block's part of the index section.
    pub index: ByteRange,
    /// Bytes of the row groups, as counted by compaction and quotas.
    pub bytes: u64,
    pub spans: u64,
    /// Distinct traces.
    pub traces: u64,
    /// Start of its earliest span.
    pub min_unix_nanos: u64,
    /// End of its latest span.
    pub max_unix_nanos: u64,
    pub min_trace: TraceId,
    pub max_trace: TraceId,
    /// The compaction level: 0 when flushed, incremented by each merge.
    pub level: u8,
    /// The traces that must be joined with other blocks.
    pub split_traces: SplitTraces,
    pub extent: BlockExtent,
    /// The log range that the block covers; `None` for merged blocks. Set by the catalog.
    pub source: Option<LogRange>,
    /// Ring time at which the block became visible. Set by the catalog.
    pub created_unix_nanos: u64,
}

/// A merged trace-id index over many blocks of one tenant. The object lists the blocks. Lookups ignore blocks that have
/// left the catalog, and read newer blocks one by one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceIndexRecord {
    pub tenant: TenantId,
    /// The index object. Its `footer` extends from the start of the index's directory to the end of the object.
    pub object: ObjectRecord,
    /// The number of blocks that the index was built from. A list of long traces has 1 here if it is empty.
    pub blocks: u32,
    /// The number of (trace, row group) pairs in the index. A rollup has its period here, and a list of long traces its watermark.
    pub entries: u64,
    /// A range that includes the [`TenantId::placement_hash`] of all its traces. Needs feature level 2.
    pub hashes: Option<(u64, u64)>,
}

/// The start of a word index's key. Only its key tells it from a trace-id index.
pub const WORD_INDEX_PREFIX: &str = "traces/words=";
/// The start of a rollup's key.
pub const ROLLUP_PREFIX: &str = "traces/rollups=";
/// The start of the key of a list of long traces.
pub const LONG_TRACES_PREFIX: &str = "traces/long=";

impl TraceIndexRecord {
    /// Whether the object is a word index, which has no trace ids.
    pub fn has_words(&self) -> bool {
        self.object.path.starts_with(WORD_INDEX_PREFIX)
    }

    /// Whether the object is a rollup of summaries, which has no trace ids either.
    pub fn is_rollup(&self) -> bool {
        self.object.path.starts_with(ROLLUP_PREFIX)
    }

    /// Whether the object is a list of long traces (`shard::indexes::long_traces`).
    pub fn lists_long_traces(&self) -> bool {
        self.object.path.starts_with(LONG_TRACES_PREFIX)
    }

    /// Whether the index may list a trace with this placement hash.
    pub fn may_hold_hash(&self, hash: u64) -> bool {
        self.hashes.is_none_or(|(first, last)| (first..=last).contains(&hash))
    }

    /// Whether its fields are consistent.
    pub(super) fn is_plausible(&self) -> bool {
        let footer = self.object.footer;
        self.blocks > 0 && footer.length > 0 && footer.end() == Some(self.object.bytes)
    }
}

impl BlockRecord {
    pub fn is_seam(&self) -> bool {
        matches!(self.extent.settlement, Settlement::Seam { .. })
    }

    /// Whether the record says that any of the block's traces may be split.
    pub fn lists_traces(&self) -> bool {
        !matches!(&self.split_traces, SplitTraces::Listed(traces) if traces.is_empty())
    }

    /// The times that the block's spans cover.
    pub fn times(&self) -> TimeCoverage {
        match self.extent.times.is_empty() {
            true => TimeCoverage::of(self.min_unix_nanos, self.max_unix_nanos),
            false => self.extent.times.clone(),
        }
    }

    /// Whether any of the block's spans may fall within `[start, end]`.
    pub fn overlaps(&self, start_unix_nanos: u64, end_unix_nanos: u64) -> bool {
        match self.extent.times.is_empty() {
            true => self.min_unix_nanos <= end_unix_nanos && self.max_unix_nanos >= start_unix_nanos,
            false => self.extent.times.overlaps(start_unix_nanos, end_unix_nanos),
        }
    }

    /// Passes `visit` the times near which other blocks may hold parts of this block's traces. Without an extent only
    /// the last day counts, because one span with a wrong clock would make the block a neighbour of all others.
    fn with_joined_times<T>(&self, visit: impl FnOnce(&[(u64, u64)]) -> T) -> T {
        if !self.extent.times.is_empty() {
            return visit(self.extent.times.intervals());
        }
        let last_day = self.max_unix_nanos.saturating_sub(SPAN_REACH_NANOS);
        visit(&[(self.min_unix_nanos.max(last_day), self.max_unix_nanos)])
    }

    /// Whether any of the block's spans may be close enough to these times for a query to join their traces.
    pub fn is_joined_with(&self, times: &TimeCoverage) -> bool {
        self.with_joined_times(|own| are_near(own, times.intervals(), JOINED_WITHIN_NANOS))
    }

    /// Whether the block may contain traces with placement hashes in this range.
    pub fn may_hold_hashes(&self, hashes: Option<(u64, u64)>) -> bool {
        match (self.extent.hashes, hashes) {
            (Some(one), Some(other)) => one.0 <= other.1 && other.0 <= one.1,
            _ => true,
        }
    }

    /// Whether a query may have to join traces of both blocks: they are close enough in time, and one lists traces that
    /// it shares with blocks of the other's time.
    pub fn may_share_traces(&self, other: &Self) -> bool {
        let lists = |one: &Self, other: &Self| match (&one.split_traces, &one.extent.shared_times) {
            (SplitTraces::Listed(traces), _) if traces.is_empty() => false,
            (SplitTraces::Listed(_), Some(times)) => {
                let mut intervals = times.intervals().iter();
                intervals.any(|(start, end)| other.overlaps(*start, *end))
            }
            _ => true,
        };
        self.may_hold_hashes(other.extent.hashes)
            && self.min_trace <= other.max_trace
            && other.min_trace <= self.max_trace
            && (lists(self, other) || lists(other, self))
            && self.with_joined_times(|own| other.with_joined_times(|its| are_near(own, its, JOINED_WITHIN_NANOS)))
    }

    /// The ring time at which the last of its spans entered the catalog. Merges and rewrites do not renew it.
    pub fn arrived_unix_nanos(&self) -> u64 {
        self.extent.arrived_unix_nanos.unwrap_or(self.created_unix_nanos)
    }

    /// The time from which retention counts: the latest time of a span that is not more than [`AHEAD_NANOS`] after the
    /// block's arrival; without such a span, the arrival. So a wrong clock prolongs the life of no other span.
    pub fn ages_from_unix_nanos(&self) -> u64 {
        let possible = self.arrived_unix_nanos().saturating_add(AHEAD_NANOS);
        match self.max_unix_nanos <= possible {
            true => self.max_unix_nanos,
            false => self
                .extent
                .times
                .latest_until(possible)
                .unwrap_or(self.arrived_unix_nanos()),
        }
    }

    /// Whether the trace id is within the block's range of ids.
    pub fn may_contain(&self, trace: &TraceId) -> bool {
        self.min_trace <= *trace && *trace <= self.max_trace
    }

    /// Whether the fields are consistent, as in every record from a block writer.
    pub(super) fn is_plausible(&self) -> bool {
        let has_spans = self.spans > 0;
        has_spans == (self.traces > 0)
            && self.traces <= self.spans
            && self.min_unix_nanos <= self.max_unix_nanos
            && self.min_trace <= self.max_trace
            && self.row_groups.start <= self.row_groups.end
            && has_spans != self.row_groups.is_empty()
    }
}

//! A block's metadata in the catalog: enough to plan a query and to read the block without opening its footer.

use std::ops::Range;
use std::sync::Arc;

use model::times::{JOINED_WITHIN_NANOS, SPAN_REACH_NANOS, are_near};
use model::{BlockId, LogIndex, TenantId, TimeCoverage, TraceId};

use super::GroupKey;

/// A block that ends this much later than it was stored has spans with impossible times.
pub const AHEAD_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// The unique id of an object in the bucket. A version 7 UUID, so it includes its creation time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ObjectId(pub BlockId);

/// Bytes of an object, from `offset` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ByteRange {
    /// First byte.
    pub offset: u64,
    pub length: u64,
}

impl ByteRange {
    /// The first byte after it; `None` beyond 64 bits.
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

/// One object in the bucket. A flush puts the blocks of all its tenants into one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRecord {
    /// The unique part of the object's name.
    pub id: ObjectId,
    /// The key in the bucket, relative to the cluster's prefix.
    pub path: Arc<str>,
    /// The object's size.
    pub bytes: u64,
    /// Where its Parquet footer is.
    pub footer: ByteRange,
    /// xxh3-64 of all its bytes, as its writer computed it.
    pub checksum: u64,
    /// The ETag of this version; `None` if the store gives none.
    pub etag: Option<Arc<str>>,
}

/// Traces of a block that may also be in other blocks, so that a query knows which to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitTraces {
    /// These, sorted. May name traces that are not split after all.
    Listed(Arc<[TraceId]>),
    /// Too many to list: every trace of the block may be split.
    All,
}

impl Default for SplitTraces {
    fn default() -> Self {
        Self::Listed(Arc::from([]))
    }
}

/// The times and hashes that a block covers, for pruning without opening it. Empty for blocks of releases that did not
/// write it; the other fields of the record then give the bounds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockExtent {
    /// The times that its spans cover ([`model::SpanTimes`]); if empty, the whole range from its earliest to its
    /// latest.
    pub times: TimeCoverage,
    /// Times of the blocks that the traces in [`BlockRecord::split_traces`] are shared with. `None`: not known.
    pub shared_times: Option<TimeCoverage>,
    /// The smallest and the largest [`TenantId::placement_hash`] of its traces.
    pub hashes: Option<(u64, u64)>,
    /// Only the traces that rules keep are left. `times` and the summary still cover all spans that the block had.
    pub is_thinned: bool,
}

impl BlockExtent {
    /// The extent of a merge of these blocks. The caller determines the traces shared with other blocks.
    pub fn merged<'a>(records: impl IntoIterator<Item = &'a BlockRecord>) -> Self {
        let (mut times, mut hashes) = (TimeCoverage::default(), Some((u64::MAX, 0)));
        let mut is_thinned = false;
        for record in records {
            is_thinned |= record.extent.is_thinned;
            times.add_all(&record.times());
            let both = hashes.zip(record.extent.hashes);
            hashes = both.map(|(one, other)| (one.0.min(other.0), one.1.max(other.1)));
        }
        Self {
            times,
            hashes,
            shared_times: None,
            is_thinned,
        }
    }
}

/// One tenant's spans in one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockRecord {
    /// Never reused.
    pub id: BlockId,
    pub tenant: TenantId,
    /// The object it is in.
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
    /// 0 as flushed, one more for each merge.
    pub level: u8,
    /// The traces that must be joined with other blocks.
    pub split_traces: SplitTraces,
    pub extent: BlockExtent,
    /// Which entries it covers; `None` for merged blocks. Set by the catalog.
    pub source: Option<LogRange>,
    /// Ring time when it became visible. Set by the catalog.
    pub created_unix_nanos: u64,
}

/// A merged trace-id index over many blocks of one tenant. The object lists the blocks. Lookups ignore those that have
/// left the catalog, and read newer blocks one by one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceIndexRecord {
    pub tenant: TenantId,
    /// Its `footer` extends from the start of the index's directory to the end of the object.
    pub object: ObjectRecord,
    /// How many blocks it was made of.
    pub blocks: u32,
    /// How many (trace, row group) pairs it holds.
    pub entries: u64,
}

impl TraceIndexRecord {
    /// Whether its fields are consistent.
    pub(super) fn is_plausible(&self) -> bool {
        let footer = self.object.footer;
        self.blocks > 0 && footer.length > 0 && footer.end() == Some(self.object.bytes)
    }
}

impl BlockRecord {
    /// The times that its spans cover.
    pub fn times(&self) -> TimeCoverage {
        match self.extent.times.is_empty() {
            true => TimeCoverage::of(self.min_unix_nanos, self.max_unix_nanos),
            false => self.extent.times.clone(),
        }
    }

    /// Whether any of its spans may count for `[start, end]`.
    pub fn overlaps(&self, start_unix_nanos: u64, end_unix_nanos: u64) -> bool {
        match self.extent.times.is_empty() {
            true => self.min_unix_nanos <= end_unix_nanos && self.max_unix_nanos >= start_unix_nanos,
            false => self.extent.times.overlaps(start_unix_nanos, end_unix_nanos),
        }
    }

    /// The times near which other blocks may hold parts of its traces. Without an extent only the last day counts,
    /// because one span with a wrong clock would make the block a neighbour of all others.
    fn with_joined_times<T>(&self, visit: impl FnOnce(&[(u64, u64)]) -> T) -> T {
        if !self.extent.times.is_empty() {
            return visit(self.extent.times.intervals());
        }
        let last_day = self.max_unix_nanos.saturating_sub(SPAN_REACH_NANOS);
        visit(&[(self.min_unix_nanos.max(last_day), self.max_unix_nanos)])
    }

    /// Whether any of its spans may be close enough to these times for a query to join their traces.
    pub fn is_joined_with(&self, times: &TimeCoverage) -> bool {
        self.with_joined_times(|own| are_near(own, times.intervals(), JOINED_WITHIN_NANOS))
    }

    /// Whether traces with such hashes may be in it.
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

    /// Whether its latest span has an impossible time: more than [`AHEAD_NANOS`] after the block became visible.
    pub fn is_ahead(&self) -> bool {
        self.max_unix_nanos > self.created_unix_nanos.saturating_add(AHEAD_NANOS)
    }

    /// The time from which retention counts: its latest span's end, or when it became visible if that end is
    /// impossible. Otherwise one span with a wrong clock would keep its block for ever.
    pub fn ages_from_unix_nanos(&self) -> u64 {
        if self.is_ahead() {
            self.created_unix_nanos
        } else {
            self.max_unix_nanos
        }
    }

    /// Whether the trace may be in it, by its id alone.
    pub fn may_contain(&self, trace: &TraceId) -> bool {
        self.min_trace <= *trace && *trace <= self.max_trace
    }

    /// Whether its fields are consistent, as they are in every record that a block writer made.
    pub(super) fn is_plausible(&self) -> bool {
        self.spans > 0
            && self.traces > 0
            && self.traces <= self.spans
            && self.min_unix_nanos <= self.max_unix_nanos
            && self.min_trace <= self.max_trace
            && self.row_groups.start < self.row_groups.end
    }
}

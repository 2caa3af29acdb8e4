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

/// An object that is derived from many blocks of one tenant. The object lists the blocks. Readers ignore blocks that have left the
/// catalog, and read newer blocks one by one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexRecord {
    pub tenant: TenantId,
    /// The object's `footer` extends from the start of its directory to its end.
    pub object: ObjectRecord,
    pub kind: IndexKind,
    /// A range that includes the [`TenantId::placement_hash`] of all its traces. Needs feature level 2.
    pub hashes: Option<(u64, u64)>,
}

/// The kind and size of an index object. `blocks` is the number of blocks that the object was built from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexKind {
    /// `entries` is the number of (trace, row group) pairs.
    TraceIds { blocks: u32, entries: u64 },
    /// `entries` is the number of postings.
    Words { blocks: u32, entries: u64 },
    /// The sum of the summaries of some hours, which are counted from the Unix epoch.
    Rollup { blocks: u32, first_hour: u64, hours: u16 },
    /// See `shard::indexes::long_traces`. `length` is the number of traces and unread blocks in the list.
    LongTraces { length: u32, watermark_unix_nanos: u64 },
}

/// The start of a word index's key. Only the key tells the kind of a stored record.
pub const WORD_INDEX_PREFIX: &str = "traces/words=";
/// The start of a rollup's key.
pub const ROLLUP_PREFIX: &str = "traces/rollups=";
/// The start of the key of a list of long traces.
pub const LONG_TRACES_PREFIX: &str = "traces/long=";

impl IndexKind {
    /// Returns the kind that two stored numbers stand for under this key. `None` if no kind has these numbers.
    pub(super) fn from_stored(key: &str, blocks: u32, entries: u64) -> Option<Self> {
        Some(if key.starts_with(WORD_INDEX_PREFIX) {
            Self::Words { blocks, entries }
        } else if key.starts_with(ROLLUP_PREFIX) {
            Self::Rollup {
                blocks,
                first_hour: entries >> u16::BITS,
                hours: u16::try_from(entries & u64::from(u16::MAX)).ok()?,
            }
        } else if key.starts_with(LONG_TRACES_PREFIX) {
            Self::LongTraces {
                length: blocks.checked_sub(1)?,
                watermark_unix_nanos: entries,
            }
        } else {
            Self::TraceIds { blocks, entries }
        })
    }

    /// Returns the stored fields `blocks` and `entries`. The first of them must not be 0.
    pub(super) fn to_stored(self) -> (u32, u64) {
        match self {
            Self::TraceIds { blocks, entries } | Self::Words { blocks, entries } => (blocks, entries),
            Self::Rollup {
                blocks,
                first_hour,
                hours,
            } => (blocks, first_hour << u16::BITS | u64::from(hours)),
            Self::LongTraces {
                length,
                watermark_unix_nanos,
            } => (length.saturating_add(1), watermark_unix_nanos),
        }
    }
}

impl IndexRecord {
    /// The number of blocks that the object was built from; 0 for a list of long traces, which names none.
    pub fn blocks(&self) -> u32 {
        match self.kind {
            IndexKind::TraceIds { blocks, .. } | IndexKind::Words { blocks, .. } | IndexKind::Rollup { blocks, .. } => {
                blocks
            }
            IndexKind::LongTraces { .. } => 0,
        }
    }

    /// Whether the index may list a trace with this placement hash.
    pub fn may_hold_hash(&self, hash: u64) -> bool {
        self.hashes.is_none_or(|(first, last)| (first..=last).contains(&hash))
    }

    /// Whether the record's fields are consistent, and its key gives it the same kind when it is decoded.
    pub(super) fn is_plausible(&self) -> bool {
        let footer = self.object.footer;
        let (blocks, entries) = self.kind.to_stored();
        blocks > 0
            && IndexKind::from_stored(&self.object.path, blocks, entries) == Some(self.kind)
            && footer.length > 0
            && footer.end() == Some(self.object.bytes)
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

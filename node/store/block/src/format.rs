//! The block file format: a diagram of the layout, and every constant of the format with its reason.
//!
//! ```text
//! object ── "PAR1"
//!         │ row group 0 ── column chunk 0 ── [dictionary page] data page … (DataPage V2, 8,192 rows, CRC each)
//!         │              └ column chunk 1 …
//!         │ row group 1 …                    a row group holds one tenant, whole traces, rows by (trace id, preorder)
//!         │ bloom section of tenant 1 … n    directory + filters, see `bloom`
//!         │ summary, index of tenant 1 … n   counts by service and time, see `summary`; head + four zstd parts, see below
//!         │ parquet offset index, footer ── key-value metadata "vivace.block" lists the sections
//!         └ "PAR1"
//!
//! index section ── "VBIX" version:u16 flags:u16
//!                │ 4 x part { offset:u32 stored:u32 plain:u32 crc:u32 }   offset from the section's start
//!                │ crc:u32 of the 72 bytes before it
//!                │ part 0 core       tenant, totals, columns, row-group fences, overflow keys
//!                │ part 1 resources  resource and scope blobs, whole, as the table interned them
//!                │ part 2 attributes attribute keys with counts and, when few, their distinct values
//!                │ part 3 chunks     per row group and column: where the pages lie and how to decode them
//!                │ if flag 1 is set: { stored:u32 plain:u32 crc:u32 } and the keys of events' and links' attributes
//!                │ if flag 8 is set: the same head, and the keys of spans' attributes that do not fit in part 2
//!                │ if flag 512 is set: the same head, and per row group the nanoseconds of its longest trace
//!                └ if flag 1024 is set: the same head, and per row group its resources and errors, see `index::contents`
//!
//! bloom section ── "VBLM" version:u16 count:u16 { seed:u64 offset:u32 length:u32 crc:u32 } x count, crc:u32, filters
//! ```
//! Integers outside Parquet's own structures are little endian or LEB128. Every byte that this crate's reader uses is
//! covered by a CRC: each page has one in the chunks part, each index part in the index head, and each filter in the
//! bloom directory.
//!
//! Rows: `desc` is the number of a span's descendants, so the subtree below row `r` is `r + 1 .. r + 1 + desc`.
//! `pdelta` is the distance back to the parent's row, 0 for a root or an orphan. `parent_span_id` is written only where
//! it cannot be derived from the parent's row: for orphans, and for server spans stored as children of the client span
//! whose id they share (all zeros if they had no parent id). A trace longer than [`TRACE_ROWS_MAX`] rows is split into
//! several row groups; a row whose parent is in an earlier piece becomes an orphan.
//!
//! Order: in version 1, trace ids ascend through the whole section. A section of version 2 is *clustered*: it consists of several
//! sorted runs of row groups, each trace is in one of them, and the `locator` among its filters tells in which.
//! Its filters also have a CRC for each page, see `filter::paged`. A section of version 3 is sorted or clustered, and has its
//! columns in another order, see `column_order`.
//!
//! Compatibility: a reader accepts every version up to [`VERSION`]; files of every released version are kept under
//! `testdata/` and must stay readable. A new version is needed if an old reader would return a wrong result. New
//! columns, keys and parts after the known ones need none.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use model::casts::to_usize;

/// The newest format version, which the merges of one tenant write from feature level 4 on.
pub const VERSION: u16 = 3;
/// The first version whose sections may be clustered.
pub(crate) const CLUSTERED_VERSION: u16 = 2;
/// The version of a section that is sorted by trace id, which every release reads.
pub(crate) const SORTED_VERSION: u16 = 1;
/// One in this many traces of a clustered section is in its [sample](crate::BlockIndex::sample_groups). Every query reads those
/// row groups, so a larger sample would outweigh the 6 % of them that hold a typical service.
pub const SAMPLE_DIVISOR: u64 = 64;

/// Maximum rows of a row group in a flushed or rewritten block, unless a single trace is longer. 64k spans are about
/// 3 MB, which a trace lookup reads in one request.
pub const ROW_GROUP_ROWS: u32 = 65_536;

/// The same in a merged block. A cold scan takes a request for each row group and a lookup reads a whole one, so this
/// halves the requests of scans and doubles the bytes of lookups.
pub const MERGED_ROW_GROUP_ROWS: u32 = 2 * ROW_GROUP_ROWS;

/// Maximum uncompressed string bytes of a row group, unless a single trace has more. This is eight times the strings of
/// 64k ordinary spans, so only huge values lead to smaller row groups.
pub const ROW_GROUP_TEXT_BYTES: u64 = 64 << 20;

/// Jobs plan their memory by rows of at most this many decoded bytes. An ordinary span has 170.
pub(crate) const ROW_BYTES_MAX: u64 = 512;

/// A byte of LLM messages counts as this many of [`ROW_GROUP_TEXT_BYTES`], because a few megabytes in memory expand to
/// them. A row group has 32 MiB of them, or 128 MiB of one trace. Each further row group of a run stores its history again.
pub(crate) const LLM_MESSAGES_WEIGHT: u64 = 2;

/// Maximum rows of one trace in one row group: five times the live limit per trace, so that only a trace assembled from
/// many late pieces is ever split.
pub const TRACE_ROWS_MAX: u32 = 262_144;

/// Rows of a data page: the unit of decoding for a trace lookup. 20,000 would save 0.3 bytes per span and double the
/// work per trace.
pub const PAGE_ROWS: u32 = 8_192;

/// A column without a larger page is decoded at once, which is faster. The overflow of ordinary spans has a tenth of it.
pub(crate) const WHOLE_PAGE_BYTES_MAX: u32 = 4 << 20;

/// Maximum attribute columns of a block, chosen to minimize bytes per span (55.9 at 32; 52.9 at 64; 54.0 at 127).
pub const ATTRIBUTE_COLUMNS_MAX: usize = 64;

/// An attribute gets its own column only if at least one in this many spans has it: 0.5 %. Below that, the column's
/// metadata and definition levels cost more than storing the values in the overflow.
pub const PRESENCE_FLOOR_DIVISOR: u64 = 200;

/// If more than one in this many spans has an attribute, its dictionary ids are stored uncompressed, for fast scans.
pub(crate) const HOT_DIVISOR: u64 = 10;

/// The zstd level of ordinary data. Level 3 would save 0.3 bytes per span and cost a third of the encoding time.
pub(crate) const ZSTD_LEVEL: i32 = 1;

/// The zstd level of pages with LLM messages, of which only the small part that is new costs time.
pub(crate) const LONG_RANGE_ZSTD_LEVEL: i32 = 7;
/// The shortest long-distance match. With zstd's 64, short matches break up long ones, and a run takes twice the bytes.
pub(crate) const LONG_RANGE_MATCH_BYTES_MIN: u32 = 1_024;
/// The window of such a page, 8 MiB, reaches back over two of the largest spans.
pub(crate) const LONG_RANGE_WINDOW_LOG: u32 = 23;

/// Whether to use a dictionary: not if more than three quarters of the values are distinct.
pub(crate) fn should_use_dictionary(values: usize, distinct: usize) -> bool {
    distinct * 4 <= values * 3 || values < 64
}

/// Whether to use a dictionary for numbers. It must be small, because a plain number takes only eight bytes before
/// compression and the dictionary is decoded for every scan.
pub(crate) fn should_use_number_dictionary(values: usize, distinct: usize) -> bool {
    distinct * 4 <= values || values < 64
}

/// Bits per key of the trace-id filter, for a false positive rate of 0.1 %.
pub const TRACE_FILTER_BITS: f64 = 16.9;

/// Maximum distinct values per key that the catalogue (the attribute statistics) lists. The lists feed autocompletion.
pub const CATALOGUE_VALUES_MAX: usize = 256;
/// Maximum bytes of the listed values of one key.
pub const CATALOGUE_VALUE_BYTES_MAX: usize = 16 << 10;
/// Maximum keys that the catalogue describes; the rest are only counted. Equal to the column limit of a live table.
pub const CATALOGUE_KEYS_MAX: usize = 4_096;
/// Maximum length of each list of keys without values: span keys that do not fit in the catalogue, event keys, and link
/// keys. About ten times the keys of a carelessly instrumented service.
pub(crate) const OTHER_KEYS_MAX: usize = 65_536;
/// Maximum bytes of each list that [`OTHER_KEYS_MAX`] bounds.
pub(crate) const OTHER_KEYS_BYTES_MAX: usize = 2 << 20;
/// Maximum bytes of the listed values of all keys together.
pub const CATALOGUE_BYTES_MAX: usize = 1 << 20;

/// Maximum decompressed bytes of one index part that a reader accepts. 64 row groups need about 1 MiB, so this is
/// enough for a block of a hundred million spans.
pub(crate) const PART_BYTES_MAX: u32 = 256 << 20;

/// Maximum compression ratio of an index part beyond its first MiB. Page lists reach about ten.
const PART_RATIO_MAX: u64 = 256;

/// Whether `stored` bytes may plausibly decompress to `plain` bytes. Rejects decompression bombs.
pub(crate) fn part_is_sane(stored: usize, plain: u32) -> bool {
    plain <= PART_BYTES_MAX && stored >= part_stored_min(plain as usize)
}

/// The fewest stored bytes that [`part_is_sane`] accepts.
pub(crate) fn part_stored_min(plain: usize) -> usize {
    plain.saturating_sub(1 << 20).div_ceil(to_usize(PART_RATIO_MAX))
}

/// A page may decompress to this many bytes, regardless of its stored size.
const PAGE_BYTES_FREE: usize = 64 << 20;
/// The largest compression ratio accepted above [`PAGE_BYTES_FREE`], against decompression bombs. Ordinary pages stay
/// below ten.
const PAGE_RATIO_MAX: usize = 4_096;

/// The fewest stored bytes that a reader accepts for a page of `plain` bytes.
pub(crate) fn page_stored_min(plain: usize) -> usize {
    if plain > PAGE_BYTES_FREE {
        plain.div_ceil(PAGE_RATIO_MAX)
    } else {
        0
    }
}

/// Maximum columns of a block that a reader accepts.
pub(crate) const COLUMNS_MAX: usize = 1_024;

/// Maximum row groups of one section.
pub(crate) const ROW_GROUPS_MAX: usize = 65_536;

/// The magic bytes of an index section.
pub(crate) const INDEX_MAGIC: [u8; 4] = *b"VBIX";
/// A flag of an index section: the attribute keys of events and links follow its parts.
pub(crate) const HAS_NESTED_KEYS: u16 = 1;
/// A flag of an index section: [`crate::Field::StartSeconds`] is rounded up. The earliest blocks rounded down, which
/// does not show whether a span starts exactly at the second that ends an interval.
pub(crate) const SECONDS_ARE_ROUNDED_UP: u16 = 2;
/// A flag of an index section: a server span is stored as the child of the client span whose id it shares. In blocks
/// without the flag they are siblings, and their children may be below either.
pub(crate) const SERVERS_STAND_BELOW_CLIENTS: u16 = 4;
/// A flag of an index section: a part lists the span attribute keys that do not fit in the catalogue. Without
/// it, a reader that needs all keys must read the spans.
pub(crate) const HAS_OTHER_KEYS: u16 = 8;
/// A flag of an index section: a [`crate::summary`] ends where the section begins.
pub(crate) const HAS_SUMMARY: u16 = 16;
/// A flag of an index section: no two rows are parts of one span ([`model::parts`]), and [`HAS_PARTS`] is valid.
pub(crate) const PARTS_ARE_FOLDED: u16 = 32;
/// A flag of an index section: some row is a part.
pub(crate) const HAS_PARTS: u16 = 64;
/// A flag of an index section: no two rows are copies of one span. Readers check the ids of a block without it.
pub(crate) const COPIES_ARE_FOLDED: u16 = 128;
/// A flag of an index section: some span was folded from several rows that may have differed.
pub(crate) const HAS_FOLDED_PARTS: u16 = 256;
/// A flag of an index section: a part has the duration of each row group's longest trace.
pub(crate) const HAS_LONGEST_TRACES: u16 = 512;
/// A flag of an index section: a part has the [`crate::GroupContents`] of each row group.
pub(crate) const HAS_GROUP_CONTENTS: u16 = 1_024;
/// The magic bytes of a bloom section.
pub(crate) const BLOOM_MAGIC: [u8; 4] = *b"VBLM";
/// Bytes of an index section's head.
pub(crate) const INDEX_HEAD_BYTES: usize = 8 + 4 * 16 + 4;
/// The footer key under which the sections are listed.
pub const FOOTER_KEY: &str = "vivace.block";

const _: () = assert!(ROW_GROUP_ROWS.is_multiple_of(PAGE_ROWS) && TRACE_ROWS_MAX >= MERGED_ROW_GROUP_ROWS);

/// Start times in whole seconds, rounded up and clamped to 31 bits. The intervals of metrics queries end at a whole
/// second and include it, so all spans with the same second are in the same interval.
pub mod second {
    pub const NANOS: u64 = 1_000_000_000;
    pub const LAST: u32 = i32::MAX as u32;

    /// The second of a start time that is given in nanoseconds since the epoch.
    pub fn of(start_unix_nanos: u64) -> u32 {
        u32::try_from(start_unix_nanos.div_ceil(NANOS))
            .unwrap_or(LAST)
            .min(LAST)
    }

    /// The first and last start time, in nanoseconds, that map to this second.
    pub fn bounds(second: u32) -> (u64, u64) {
        let end = u64::from(second) * NANOS;
        let start = end.checked_sub(NANOS).map_or(0, |before| before + 1);
        (start, if second >= LAST { u64::MAX } else { end })
    }
}

/// Duration buckets. The edges are every power of two, eight steps per octave from a microsecond up, and the round
/// numbers common in queries (1, 2, 3, 5 times a power of ten), so that the bucket alone decides a comparison with one
/// of them.
pub mod duration {
    use std::sync::LazyLock;

    /// Lower edges in nanoseconds, ascending from 0.
    pub static EDGES: LazyLock<Vec<u64>> = LazyLock::new(|| {
        let mut edges = vec![0];
        for octave in 0..=62u32 {
            let base = 1u64 << octave;
            edges.push(base);
            if (10..44).contains(&octave) {
                edges.extend((1..8).map(|step| base + (base >> 3) * step));
            }
        }
        for power in 0..=15u32 {
            edges.extend([1, 2, 3, 5].map(|digit| digit * 10u64.pow(power)));
        }
        edges.sort_unstable();
        edges.dedup();
        edges
    });

    /// For each eighth of each octave, the index of the last edge at or below its start.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the product is shifted back into 64 bits"
    )]
    static STARTS: LazyLock<Vec<u16>> = LazyLock::new(|| {
        (0..64 * 8u64)
            .map(|i| {
                let (octave, step) = (i / 8, i % 8);
                let start = (1u64 << octave) + (((1u128 << octave) * u128::from(step)) >> 3) as u64;
                (EDGES.partition_point(|e| *e <= start) - 1) as u16
            })
            .collect()
    });

    /// The bucket of a duration; negative durations share bucket 0 with zero.
    pub fn bucket(nanos: i64) -> u16 {
        let Ok(nanos @ 1..) = u64::try_from(nanos) else {
            return 0;
        };
        let octave = 63 - nanos.leading_zeros();
        let eighth = if octave >= 3 {
            (nanos >> (octave - 3)) & 7
        } else {
            (nanos << (3 - octave)) & 7
        };
        let mut at = STARTS[(octave * 8) as usize + super::to_usize(eighth)];
        while EDGES.get(usize::from(at) + 1).is_some_and(|edge| *edge <= nanos) {
            at += 1;
        }
        at
    }

    /// Lower edge (inclusive) and upper edge (exclusive, `None` for the last) of a bucket, in nanoseconds. Bucket 0
    /// also holds all negative durations.
    pub fn bounds(bucket: u16) -> (u64, Option<u64>) {
        let lower = EDGES.get(usize::from(bucket)).copied().unwrap_or(u64::MAX);
        (lower, EDGES.get(usize::from(bucket) + 1).copied())
    }
}

//! Pre-aggregated spans: per group and interval of time, a count and a histogram of durations.
//!
//! Blocks store such cells as their summaries, and long-range queries add them up. Histograms stay packed in memory, at about
//! a byte a bucket; they are unpacked only where two cells are added.
//!
//! ```text
//! durations ── shortest, longest - shortest, highest bucket, then downwards: spans of a bucket | 0, buckets to skip
//! ```
//! All numbers are LEB128. Buckets descend, so that a high percentile is found after a few bytes.

use std::ops::Deref;

use bytes::Bytes;

use crate::log_buckets::NanosCodes;
use crate::proto::{take_varint, write_varint};

/// The shortest interval. Interval `k` covers the starts in `((k - 1) * INTERVAL_NANOS, k * INTERVAL_NANOS]`.
pub const INTERVAL_NANOS: u64 = 300 * 1_000_000_000;

/// Bucket 0 holds durations of zero; any other bucket is the duration's [`crate::log_buckets::code`] minus this.
const CODE_BASE: i32 = 48_963;
/// Durations up to `i64::MAX` nanoseconds need 2,186 buckets.
const BUCKETS: usize = 2_200;

/// The interval in which a span with this start counts.
#[inline]
pub fn interval_of(unix_nanos: u64) -> u32 {
    // Fits: 64 bits of nanoseconds are 61 million intervals.
    unix_nanos.div_ceil(INTERVAL_NANOS) as u32
}

/// The spans of one group in one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SummaryCell<'a> {
    /// Numbered by the table's owner.
    pub group: u32,
    /// In a unit that the table's owner chooses.
    pub interval: u32,
    pub spans: u64,
    /// Packed, see [`Durations`]. Empty in tables that only count.
    pub durations: &'a [u8],
}

impl SummaryCell<'_> {
    /// Orders by group, then by interval.
    #[inline]
    pub fn key(&self) -> u64 {
        u64::from(self.group) << 32 | u64::from(self.interval)
    }
}

/// A list of cells, with their histograms concatenated in one buffer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CellTable<Buffer = Vec<u8>> {
    /// Group, interval, spans, and the end of the histogram in `durations`.
    cells: Vec<(u32, u32, u64, usize)>,
    durations: Buffer,
}

impl CellTable {
    /// An empty table with capacity for `cells` cells and `bytes` bytes of histograms.
    pub fn with_capacity(cells: usize, bytes: usize) -> Self {
        Self {
            cells: Vec::with_capacity(cells),
            durations: Vec::with_capacity(bytes),
        }
    }

    /// Adds up cells of the same group and interval. The result ascends by group, then by interval.
    pub fn sum(mut cells: Vec<SummaryCell<'_>>) -> Self {
        cells.sort_by_key(SummaryCell::key);
        let runs = || cells.chunk_by(|a, b| a.key() == b.key());
        let (count, bytes) = runs().fold((0, 0), |(count, bytes), run| {
            (count + 1, bytes + run[0].durations.len())
        });
        let (mut table, mut histogram) = (Self::with_capacity(count, bytes), Histogram::default());
        for run in runs() {
            if let [only] = run {
                table.push(*only);
                continue;
            }
            let mut spans = 0_u64;
            for cell in run {
                spans = spans.saturating_add(cell.spans);
                histogram.merge(cell.durations);
            }
            table.push_histogram(run[0].group, run[0].interval, spans, &mut histogram);
        }
        table.durations.shrink_to_fit();
        table
    }

    /// Appends a cell as it is.
    #[inline]
    pub fn push(&mut self, cell: SummaryCell<'_>) {
        self.durations.extend_from_slice(cell.durations);
        self.cells
            .push((cell.group, cell.interval, cell.spans, self.durations.len()));
    }

    /// Appends a cell and empties `histogram` for the next one.
    pub fn push_histogram(&mut self, group: u32, interval: u32, spans: u64, histogram: &mut Histogram) {
        histogram.drain_into(&mut self.durations);
        self.cells.push((group, interval, spans, self.durations.len()));
    }

    /// Converts the buffer to [`Bytes`], so that query results can share it instead of copying their histograms.
    pub fn into_shared(self) -> CellTable<Bytes> {
        CellTable {
            cells: self.cells,
            durations: self.durations.into(),
        }
    }
}

impl<Buffer: Deref<Target = [u8]>> CellTable<Buffer> {
    /// The buffer into which every [`SummaryCell::durations`] of this table points.
    pub fn buffer(&self) -> &Buffer {
        &self.durations
    }

    /// The cells in the order in which they were appended.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = SummaryCell<'_>> {
        let (mut start, buffer) = (0, &*self.durations);
        self.cells
            .iter()
            .map(move |&(group, interval, spans, end)| SummaryCell {
                group,
                interval,
                spans,
                durations: &buffer[std::mem::replace(&mut start, end)..end],
            })
    }

    /// Bytes in use, for memory accounting.
    pub fn heap_bytes(&self) -> usize {
        size_of_val(self.cells.as_slice()) + self.durations.len()
    }
}

/// An unpacked histogram that accumulates the durations of one cell.
#[derive(Debug)]
pub struct Histogram {
    counts: Vec<u64>,
    /// Lowest and highest bucket in use; inverted while the histogram is empty.
    used: (usize, usize),
    /// Shortest and longest duration.
    nanos: (u64, u64),
    codes: NanosCodes,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            counts: vec![0; BUCKETS],
            used: (BUCKETS, 0),
            nanos: (u64::MAX, 0),
            codes: NanosCodes::get(),
        }
    }
}

impl Histogram {
    /// Counts one span. A negative duration counts as zero, as it does in queries.
    #[inline]
    pub fn add(&mut self, nanos: i64) {
        self.add_times(nanos, 1);
    }

    /// Counts one span this many times.
    #[inline]
    pub fn add_times(&mut self, nanos: i64, times: u64) {
        let bucket = (self.codes.of(nanos) - CODE_BASE).max(0) as usize;
        self.counts[bucket] += times;
        let nanos = nanos.max(0).cast_unsigned();
        self.widen((bucket, bucket), (nanos, nanos));
    }

    #[inline]
    fn widen(&mut self, used: (usize, usize), nanos: (u64, u64)) {
        self.used = (self.used.0.min(used.0), self.used.1.max(used.1));
        self.nanos = (self.nanos.0.min(nanos.0), self.nanos.1.max(nanos.1));
    }

    fn merge(&mut self, packed: &[u8]) {
        let Some(mut durations) = Durations::new(packed) else {
            return;
        };
        let highest = durations.above - 1;
        let counts = self.counts.as_mut_slice();
        loop {
            durations.add_words(counts);
            let Some((bucket, spans)) = durations.next_bucket() else {
                break;
            };
            counts[bucket] = counts[bucket].wrapping_add(spans);
        }
        self.widen((durations.above, highest), (durations.min_nanos, durations.max_nanos));
    }

    /// Counts each span of a packed histogram this many times.
    pub fn merge_times(&mut self, packed: &[u8], times: u64) {
        let Some(mut durations) = Durations::new(packed) else {
            return;
        };
        while let Some((bucket, spans)) = durations.next_bucket() {
            self.counts[bucket] = self.counts[bucket].saturating_add(spans.saturating_mul(times));
            self.widen((bucket, bucket), (durations.min_nanos, durations.max_nanos));
        }
    }

    fn drain_into(&mut self, out: &mut Vec<u8>) {
        let (lowest, highest) = std::mem::replace(&mut self.used, (BUCKETS, 0));
        let (min, max) = std::mem::replace(&mut self.nanos, (u64::MAX, 0));
        if lowest > highest {
            return;
        }
        for number in [min, max - min, highest as u64] {
            write_varint(out, number);
        }
        let mut skipped = 0;
        for count in self.counts[lowest..=highest].iter_mut().rev() {
            if *count == 0 {
                skipped += 1;
                continue;
            }
            if skipped > 0 {
                out.push(0);
                write_varint(out, std::mem::take(&mut skipped));
            }
            write_varint(out, std::mem::take(count));
        }
    }
}

/// A packed histogram. Iterates over pairs of [`crate::log_buckets::code`] and span count, longest durations first.
#[derive(Debug, Clone)]
pub struct Durations<'a> {
    /// Exact, so that a percentile never lies outside of the durations that occurred.
    pub min_nanos: u64,
    pub max_nanos: u64,
    /// The next bucket to read, plus one.
    above: usize,
    rest: &'a [u8],
}

impl<'a> Durations<'a> {
    /// `None` if the cell has no histogram.
    #[inline]
    pub fn new(packed: &'a [u8]) -> Option<Self> {
        let mut rest = packed;
        let min_nanos = take_number(&mut rest)?;
        let max_nanos = min_nanos.checked_add(take_number(&mut rest)?)?;
        let highest = usize::try_from(take_number(&mut rest)?).ok()?;
        (highest < BUCKETS).then(|| Self {
            min_nanos,
            max_nanos,
            above: highest + 1,
            rest,
        })
    }

    /// Adds the next buckets to `counts`, eight bytes at a time, as long as all numbers in them have one byte or all have two.
    /// Decoding one varint at a time is bound by mispredicted branches.
    #[inline(always)]
    fn add_words(&mut self, counts: &mut [u64]) {
        const ONES: u64 = u64::from_le_bytes([1; 8]);
        const CONTINUATION_BITS: u64 = 0x80 * ONES;
        const TWO_BYTES_EACH: u64 = 0x0080_0080_0080_0080;
        while let Some((bytes, rest)) = self.rest.split_first_chunk::<8>()
            && let Some(slots) = counts.get_mut(..self.above).and_then(<[u64]>::last_chunk_mut::<8>)
        {
            let (word, slots) = (u64::from_le_bytes(*bytes), slots.iter_mut().rev());
            // A zero byte, which begins a skip, borrows into its continuation bit.
            if (word | word.wrapping_sub(ONES)) & CONTINUATION_BITS == 0 {
                for (slot, count) in slots.zip(bytes) {
                    *slot = slot.wrapping_add(u64::from(*count));
                }
                self.above -= 8;
            } else if word & CONTINUATION_BITS == TWO_BYTES_EACH {
                let lanes = word & 0x007f_007f_007f_007f | (word & 0x7f00_7f00_7f00_7f00) >> 1;
                for (slot, shift) in slots.zip([0, 16, 32, 48]) {
                    *slot = slot.wrapping_add(lanes >> shift & 0xffff);
                }
                self.above -= 4;
            } else if word & CONTINUATION_BITS == 0 {
                self.add_sparse(*bytes, counts);
                continue;
            } else {
                return;
            }
            self.rest = rest;
        }
    }

    /// Adds the next eight bytes, which are numbers of one byte with skips among them, without a branch on their values.
    #[inline(always)]
    fn add_sparse(&mut self, bytes: [u8; 8], counts: &mut [u64]) {
        let (mut bucket, mut is_skip) = (self.above, false);
        for byte in bytes {
            let (step, spans) = std::hint::select_unpredictable(is_skip, (byte, 0), (u8::from(byte != 0), byte));
            bucket = bucket.wrapping_sub(step.into());
            if let Some(count) = counts.get_mut(bucket) {
                *count = count.wrapping_add(spans.into());
            }
            is_skip = byte == 0;
        }
        // A skip that begins in the last byte is read again. Only damaged bytes lead below bucket 0.
        (self.above, self.rest) = match bucket <= self.above {
            true => (bucket, &self.rest[8 - usize::from(is_skip)..]),
            false => (0, &[][..]),
        };
    }

    #[inline(always)]
    fn next_bucket(&mut self) -> Option<(usize, u64)> {
        let mut spans = take_number(&mut self.rest)?;
        if spans == 0 {
            self.above = self
                .above
                .checked_sub(usize::try_from(take_number(&mut self.rest)?).ok()?)?;
            spans = take_number(&mut self.rest)?;
        }
        self.above = self.above.checked_sub(1)?;
        Some((self.above, spans))
    }
}

/// A varint. Most counts have one or two bytes; longer ones are read from a copy, so that `bytes` stays in registers.
#[inline(always)]
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = match *bytes {
        [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
        [low, high @ ..0x80, rest @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, rest),
        mut rest => (take_varint(&mut rest).ok()?, rest),
    };
    *bytes = rest;
    Some(number)
}

impl Iterator for Durations<'_> {
    type Item = (i32, u64);

    #[inline]
    fn next(&mut self) -> Option<(i32, u64)> {
        let (bucket, spans) = self.next_bucket()?;
        Some((if bucket == 0 { 0 } else { CODE_BASE + bucket as i32 }, spans))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Generates runs of counts of similar magnitude, as busy services have, and gaps between them.
        #[test]
        fn dense_histograms_add_up_bucket_by_bucket(
            lowest in 0..20usize,
            runs in prop::collection::vec(prop_oneof![Just(0..1u64), Just(0..3), Just(1..128), Just(128..16_384), Just(16_000..17_000)]
                .prop_flat_map(|counts| prop::collection::vec(counts, 1..30)), 1..8),
        ) {
            let counts = [vec![1], runs.concat(), vec![1]].concat();
            let (mut table, mut histogram) = (CellTable::default(), Histogram::default());
            for factor in [1, 2] {
                histogram.widen((lowest, lowest + counts.len() - 1), (1, 2));
                histogram.counts[lowest..].iter_mut().zip(&counts).for_each(|(slot, count)| *slot = factor * count);
                table.push_histogram(0, 0, factor, &mut histogram);
            }
            let cells: Vec<_> = table.iter().collect();
            let sum = CellTable::sum(vec![cells[0], cells[0]]);
            prop_assert_eq!(sum.iter().next(), Some(cells[1]));
        }

        #[test]
        fn damaged_bytes_leave_no_counts_for_the_next_cell(
            highest in 0..128u8,
            bytes in prop::collection::vec(prop_oneof![0..3u8, any::<u8>()], 0..60),
        ) {
            let mut histogram = Histogram::default();
            histogram.merge(&[&[1, 1, highest][..], &bytes].concat());
            histogram.drain_into(&mut Vec::new());
            prop_assert!(histogram.counts.iter().all(|count| *count == 0));
        }

        #[test]
        fn a_sum_has_the_buckets_of_all_its_durations(
            parts in prop::collection::vec(prop::collection::vec(prop_oneof![-2..9i64, any::<i64>(), Just(i64::MAX)], 1..200), 1..4),
        ) {
            let (mut table, mut histogram) = (CellTable::default(), Histogram::default());
            let mut expected = BTreeMap::<i32, u64>::new();
            for part in &parts {
                for nanos in part {
                    histogram.add(*nanos);
                    *expected.entry(NanosCodes::get().of(*nanos)).or_default() += 1;
                }
                table.push_histogram(7, 9, part.len() as u64, &mut histogram);
            }
            let sum = CellTable::sum(table.iter().collect());
            let cell = sum.iter().next().unwrap();
            let all = || parts.iter().flatten().map(|nanos| (*nanos).max(0).cast_unsigned());
            prop_assert_eq!((sum.iter().len(), cell.spans), (1, all().count() as u64));
            let durations = Durations::new(cell.durations).unwrap();
            prop_assert_eq!((Some(durations.min_nanos), Some(durations.max_nanos)), (all().min(), all().max()));
            prop_assert!(durations.eq(expected.into_iter().rev()));
        }
    }
}

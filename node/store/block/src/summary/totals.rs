//! The exact sum of a cell's durations, and their counts by power of two, for averages and `histogram_over_time`.
//!
//! The buckets of a cell's histogram give neither: they are 2 % wide, and powers of two fall inside them.
//!
//! ```text
//! low and high 64 bits of the sum, then ascending: power, spans          all LEB128
//! ```

use model::ByteReader;
use model::cells::{CellTable, SummaryCell};
use model::proto::write_varint;

/// Power 0 holds durations of zero, and power `p` the others up to `2^(p - 1)` nanoseconds.
const POWERS: usize = 65;

/// The unpacked totals of one cell.
#[derive(Debug, Clone)]
pub struct Totals {
    pub sum_nanos: u128,
    spans: [u64; POWERS],
}

impl Default for Totals {
    fn default() -> Self {
        Self {
            sum_nanos: 0,
            spans: [0; POWERS],
        }
    }
}

impl Totals {
    /// Counts one span. A negative duration counts as zero, as it does in queries.
    #[inline]
    pub fn add(&mut self, nanos: i64) {
        self.add_times(nanos, 1);
    }

    /// Counts one span this many times.
    #[inline]
    pub(super) fn add_times(&mut self, nanos: i64, times: u64) {
        let nanos = nanos.max(0).cast_unsigned();
        self.sum_nanos += u128::from(nanos) * u128::from(times);
        self.spans[nanos
            .checked_sub(1)
            .map_or(0, |below| 65 - below.leading_zeros() as usize)] += times;
    }

    /// With each span counted this many times.
    pub(super) fn times(self, times: u64) -> Self {
        Self {
            sum_nanos: self.sum_nanos.saturating_mul(times.into()),
            spans: self.spans.map(|spans| spans.saturating_mul(times)),
        }
    }

    /// Adds packed totals, as far as they are valid.
    pub fn merge(&mut self, packed: &[u8]) {
        let mut from = ByteReader::new(packed);
        let [low, high] = [from.varint(), from.varint()].map(|half| u128::from(half.unwrap_or(0)));
        self.sum_nanos = self.sum_nanos.saturating_add(high << 64 | low);
        while let Some((power, spans)) = from.varint32().zip(from.varint()) {
            if let Some(sum) = self.spans.get_mut(power as usize) {
                *sum = sum.saturating_add(spans);
            }
        }
    }

    /// The spans by the exponent of their bucket's upper edge; `None` for durations of zero.
    pub fn by_exponent(&self) -> impl Iterator<Item = (Option<i32>, u64)> {
        let used = (0..).zip(self.spans).filter(|(_, spans)| *spans > 0);
        used.map(|(power, spans): (i32, u64)| ((power > 0).then_some(power - 1), spans))
    }

    pub fn packed(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(48);
        write_varint(&mut out, self.sum_nanos as u64);
        write_varint(&mut out, (self.sum_nanos >> 64) as u64);
        for (power, spans) in (0..).zip(self.spans).filter(|(_, spans)| *spans > 0) {
            write_varint(&mut out, power);
            write_varint(&mut out, spans);
        }
        out
    }
}

/// [`CellTable::sum`] for cells with packed totals.
pub fn sum(mut cells: Vec<SummaryCell<'_>>) -> CellTable {
    cells.sort_by_key(SummaryCell::key);
    let mut table = CellTable::default();
    for run in cells.chunk_by(|a, b| a.key() == b.key()) {
        if let [only] = run {
            table.push(*only);
            continue;
        }
        let (mut totals, mut spans) = (Totals::default(), 0_u64);
        for cell in run {
            totals.merge(cell.durations);
            spans = spans.saturating_add(cell.spans);
        }
        table.push(SummaryCell {
            group: run[0].group,
            interval: run[0].interval,
            spans,
            durations: &totals.packed(),
        });
    }
    table
}

//! Quantiles (percentiles) with a bounded relative error: counts in buckets whose edges grow by a constant factor
//! (DDSketch).
//!
//! Merging adds counts, so it is lossless and commutative. Values below [`SMALLEST`] in magnitude count as zero.

use bytes::Bytes;
use itertools::Itertools as _;
use model::cells::Durations;
pub use model::log_buckets::NanosCodes;
use model::log_buckets::representative;
pub use model::log_buckets::{RELATIVE_ERROR, SMALLEST, code};
use model::weight::ONE;

#[derive(Clone, Debug, Default)]
pub struct Sketch {
    pub form: Form,
    /// The total count.
    count: u64,
}

#[derive(Clone, Debug)]
pub enum Form {
    /// The code of each value, in any order. Most cells of a query with thousands of series have only a few values.
    Values(Vec<u16>),
    /// The packed histogram of a summary's cell. Most cells of a long range are never added to.
    Packed(Bytes),
    /// The count of code 0, which is far from all other codes, and the other counts.
    Counted(u64, Counts),
}

impl Default for Form {
    fn default() -> Self {
        Form::Values(Vec::new())
    }
}

/// The most values that are kept one by one. A table of their counts would take twice the memory.
pub const VALUES_MAX: usize = 512;

/// Fixed-point counts (see [`ONE`]) by [`code`]. A few are kept in a sorted list. A long list becomes a dense table
/// from its first code to its last, so that adding needs no search.
#[derive(Clone, Debug)]
pub enum Counts {
    /// Ascending.
    Few(Vec<(i32, u64)>),
    /// The counts of the codes from `first` on. The first and the last are not zero.
    Many { first: i32, counts: Vec<u64> },
}

/// The least number of entries at which a list may become a table.
const MANY: usize = 16;
/// A table must have a nonzero count for at least one in this many codes. At that density it takes four times the
/// memory of a list, and adding to it takes a tenth of the time.
const SPARSE: usize = 8;
/// The maximum number of codes in a table. Usual positive values span about two thousand codes, but negative values are
/// far from them.
const RANGE_MAX: usize = 4096;

impl Counts {
    fn iter(&self) -> impl Iterator<Item = (i32, u64)> {
        let (few, first, many) = match self {
            Counts::Few(few) => (few.as_slice(), 0, [].as_slice()),
            Counts::Many { first, counts } => ([].as_slice(), *first, counts.as_slice()),
        };
        let many = (first..).zip(many).map(|(code, count)| (code, *count));
        few.iter().copied().chain(many.filter(|(_, count)| *count > 0))
    }

    /// The number of codes from the first to the last, inclusive.
    fn range(&self) -> usize {
        match self {
            Counts::Few(few) => few.first().zip(few.last()).map_or(0, |((first, _), (last, _))| {
                usize::try_from(i64::from(*last) - i64::from(*first) + 1).unwrap_or(usize::MAX)
            }),
            Counts::Many { counts, .. } => counts.len(),
        }
    }

    /// A table of the codes of single values; `None` if it would be sparse. Unlike a list, it needs no sorting.
    fn table_of(values: impl Iterator<Item = u16> + Clone) -> Option<Counts> {
        let (first, last) = values.clone().minmax().into_option()?;
        let range = usize::from(last - first) + 1;
        if first == 0 || range > VALUES_MAX {
            return None;
        }
        let mut counts = vec![0; range];
        values.for_each(|code| counts[usize::from(code - first)] += ONE);
        let first = first.into();
        Some(Counts::Many { first, counts })
    }

    /// Turns a long list into a table.
    fn densify(&mut self) {
        let range = self.range();
        if let Counts::Few(few) = self
            && few.len() >= MANY
            && few.len().saturating_mul(SPARSE) >= range
            && range <= RANGE_MAX
            && let Some((first, _)) = few.first()
        {
            let (first, mut counts) = (*first, vec![0; range]);
            for (code, count) in few {
                counts[(*code - first) as usize] = *count;
            }
            *self = Counts::Many { first, counts };
        }
    }

    /// Extends a table to the codes from `from` to `to`, or turns it into a list if it would be too large.
    fn widen(&mut self, from: i32, to: i32) {
        let Counts::Many { first, counts } = self else { return };
        let last = i64::from(*first) + counts.len() as i64 - 1;
        let range = i64::from(to).max(last) - i64::from(from.min(*first)) + 1;
        if range == counts.len() as i64 {
            return;
        }
        let used = counts.iter().filter(|count| **count > 0).count();
        if range > RANGE_MAX.min(SPARSE * (used + 1)) as i64 {
            *self = Counts::Few(self.iter().collect());
            return;
        }
        if from < *first {
            let more = (*first - from) as usize;
            counts.splice(..0, std::iter::repeat_n(0, more));
            *first = from;
        }
        let needed = (to - *first) as usize + 1;
        if needed > counts.len() {
            counts.resize(needed, 0);
        }
    }

    #[inline]
    fn add(&mut self, code: i32, count: u64) {
        if let Counts::Many { first, counts } = self
            && let Some(known) = counts.get_mut(code.wrapping_sub(*first).cast_unsigned() as usize)
        {
            *known += count;
            return;
        }
        self.widen(code, code);
        match self {
            Counts::Many { first, counts } => counts[(code - *first) as usize] += count,
            Counts::Few(few) => match few.last_mut() {
                Some((last, _)) if *last < code => few.push((code, count)),
                None => few.push((code, count)),
                Some(_) => match few.binary_search_by_key(&code, |(known, _)| *known) {
                    Ok(at) => few[at].1 += count,
                    Err(at) => few.insert(at, (code, count)),
                },
            },
        }
    }

    fn merge(&mut self, other: &Counts) {
        match (&mut *self, other) {
            (Counts::Few(mine), Counts::Few(theirs)) => {
                let mut merged = Vec::with_capacity(mine.len() + theirs.len());
                let (mut a, mut b) = (mine.iter().copied().peekable(), theirs.iter().copied().peekable());
                while let (Some((one, _)), Some((other, _))) = (a.peek(), b.peek()) {
                    let (one, other) = (*one, *other);
                    let next = if one <= other { a.next() } else { b.next() };
                    let more = if one == other { b.next() } else { None };
                    merged.extend(next.map(|(code, count)| (code, count + more.map_or(0, |(_, more)| more))));
                }
                merged.extend(a.chain(b));
                *mine = merged;
                self.densify();
            }
            (Counts::Many { .. }, Counts::Few(theirs)) => {
                let Some(((from, _), (to, _))) = theirs.first().zip(theirs.last()) else {
                    return;
                };
                self.widen(*from, *to);
                match self {
                    Counts::Many { first, counts } => {
                        let theirs = theirs.iter();
                        theirs.for_each(|(code, count)| counts[(*code - *first) as usize] += count);
                    }
                    Counts::Few(_) => self.merge(other),
                }
            }
            (Counts::Few(_), Counts::Many { .. }) => {
                let mine = std::mem::replace(self, other.clone());
                self.merge(&mine);
            }
            (
                Counts::Many { .. },
                Counts::Many {
                    first: from,
                    counts: theirs,
                },
            ) => {
                self.widen(*from, *from + theirs.len() as i32 - 1);
                match self {
                    Counts::Many { first, counts } => {
                        let mine = counts[(*from - *first) as usize..].iter_mut();
                        mine.zip(theirs).for_each(|(mine, theirs)| *mine += theirs);
                    }
                    Counts::Few(_) => self.merge(&Counts::Few(other.iter().collect())),
                }
            }
        }
    }
}

/// Compares the counts, whatever their representation.
impl PartialEq for Sketch {
    fn eq(&self, other: &Sketch) -> bool {
        self.count == other.count && self.codes().eq(other.codes())
    }
}

impl Sketch {
    /// Builds a sketch from the count of zeros and ascending counts by code, all in fixed point (see [`ONE`]).
    pub fn of_codes(zeros: u64, counts: Vec<(i32, u64)>) -> Sketch {
        Sketch {
            count: zeros + counts.iter().map(|(_, count)| count).sum::<u64>(),
            form: Form::Counted(zeros, Counts::Few(counts)),
        }
    }

    /// Builds a sketch from the codes of at most [`VALUES_MAX`] values.
    pub(crate) fn of_values(codes: Vec<u16>) -> Sketch {
        Sketch {
            count: codes.len() as u64 * ONE,
            form: Form::Values(codes),
        }
    }

    pub(crate) fn of_packed(spans: u64, packed: Bytes) -> Sketch {
        Sketch {
            count: spans.saturating_mul(ONE),
            form: Form::Packed(packed),
        }
    }

    /// [`Sketch::codes`] as a list.
    fn listed(&self) -> Vec<(i32, u64)> {
        match &self.form {
            Form::Values(codes) => {
                let mut codes = codes.clone();
                codes.sort_unstable();
                codes
                    .chunk_by(|a, b| a == b)
                    .map(|same| (same[0].into(), same.len() as u64 * ONE))
                    .collect()
            }
            Form::Packed(packed) => {
                // The counts never exceed the total, whatever was stored.
                let descending =
                    Durations::new(packed)
                        .into_iter()
                        .flatten()
                        .scan(self.count, |left, (code, spans)| {
                            let count = spans.saturating_mul(ONE).min(*left);
                            *left -= count;
                            Some((code, count))
                        });
                let mut counts: Vec<_> = descending.collect();
                counts.reverse();
                counts
            }
            Form::Counted(zeros, counts) => {
                let mut counts: Vec<_> = counts.iter().collect();
                if *zeros > 0 {
                    counts.insert(counts.partition_point(|(code, _)| *code < 0), (0, *zeros));
                }
                counts
            }
        }
    }

    fn to_counted(&self) -> Sketch {
        let mut counts = self.listed();
        let zeros = counts
            .extract_if(.., |(code, _)| *code == 0)
            .map(|(_, count)| count)
            .sum();
        Sketch::of_codes(zeros, counts)
    }

    /// Counts a value.
    pub fn add(&mut self, value: f64) {
        if let Some(code) = code(value) {
            self.add_code(code, ONE);
        }
    }

    /// Adds a fixed-point count (see [`ONE`]) to one bucket.
    pub fn add_code(&mut self, code: i32, count: u64) {
        match (&mut self.form, u16::try_from(code)) {
            (Form::Values(codes), Ok(code))
                if count.is_multiple_of(ONE) && codes.len() as u64 + count / ONE <= VALUES_MAX as u64 =>
            {
                codes.resize(codes.len() + (count / ONE) as usize, code);
            }
            (Form::Counted(zeros, _), Ok(0)) => *zeros += count,
            (Form::Counted(_, counts), _) => counts.add(code, count),
            (Form::Values(_) | Form::Packed(_), _) => {
                *self = self.to_counted();
                return self.add_code(code, count);
            }
        }
        self.count += count;
    }

    /// Adds another sketch.
    pub fn merge(&mut self, other: &Sketch) {
        let are_few = self.count.saturating_add(other.count) <= VALUES_MAX as u64 * ONE;
        match (&mut self.form, &other.form) {
            (Form::Values(mine), Form::Values(theirs)) if are_few => mine.extend_from_slice(theirs),
            (Form::Values(_), _) if are_few => {
                return other.codes().for_each(|(code, count)| self.add_code(code, count));
            }
            (Form::Values(mine), Form::Values(theirs))
                if let Some(table) = Counts::table_of(mine.iter().chain(theirs).copied()) =>
            {
                self.form = Form::Counted(0, table);
            }
            (Form::Counted(zeros, mine @ Counts::Many { .. }), Form::Values(theirs)) => {
                for code in theirs {
                    match code {
                        0 => *zeros += ONE,
                        _ => mine.add((*code).into(), ONE),
                    }
                }
            }
            (Form::Counted(zeros, mine), Form::Counted(their_zeros, theirs)) => {
                *zeros += their_zeros;
                mine.merge(theirs);
            }
            (Form::Counted(..), _) => return self.merge(&other.to_counted()),
            (Form::Values(_) | Form::Packed(_), _) => {
                *self = self.to_counted();
                return self.merge(other);
            }
        }
        self.count += other.count;
    }

    /// Counts by [`code`], ascending; passing them to [`Sketch::add_code`] rebuilds the sketch.
    pub fn codes(&self) -> impl Iterator<Item = (i32, u64)> {
        self.listed().into_iter()
    }

    /// The smallest value that at least the share `q` (`0.0..=1.0`) of the values does not exceed: the nearest rank. None when
    /// there are no values.
    pub fn quantile(&self, q: f64) -> Option<f64> {
        // The factor keeps floating-point error from rounding a mathematically whole product up to the next rank.
        let rank = ((q * self.count as f64 * (1.0 - 4.0 * f64::EPSILON)).ceil() as u64).max(1);
        let mut seen = 0_u64;
        let mut reaches = |count: u64, rank: u64| {
            seen = seen.saturating_add(count);
            seen >= rank
        };
        let found = match &self.form {
            Form::Values(codes) => {
                let at = usize::try_from((rank - 1) / ONE).ok().filter(|at| *at < codes.len())?;
                i32::from(*codes.clone().select_nth_unstable(at).1)
            }
            Form::Packed(packed) => {
                let from_above = self.count.checked_sub(rank)? + 1;
                Durations::new(packed)?
                    .find(|(_, spans)| reaches(spans.saturating_mul(ONE), from_above))?
                    .0
            }
            Form::Counted(..) => self.codes().find(|(_, count)| reaches(*count, rank))?.0,
        };
        Some(representative(found))
    }

    /// Approximate memory use in bytes.
    pub fn held_bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.form {
                // With the average spare capacity.
                Form::Values(codes) => 8 + codes.len() * 3,
                Form::Packed(packed) => packed.len(),
                Form::Counted(_, Counts::Few(few)) => few.len() * 16,
                Form::Counted(_, Counts::Many { counts, .. }) => counts.len() * 8,
            }
    }
}

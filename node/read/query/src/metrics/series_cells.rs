//! Maps each row of a chunk to its group and interval.
//!
//! The interval is derived from the span's start second if that is precise enough, else from its exact start. Neither
//! is read if all spans of the chunk start in the same interval.

use std::cell::Cell;
use std::sync::Arc;

use model::column::Seconds;

use super::Intervals;
use super::tally::{Batch, SeriesTally};
use crate::engine::context::{Context, Ints};
use crate::error::{Error, Result};

const SECOND: u64 = 1_000_000_000;

/// The spans' start seconds, if that precision determines their intervals. With `few`, one for each of those rows.
pub(super) fn start_seconds(
    ctx: &Context<'_>,
    intervals: &Intervals,
    few: Option<&[u32]>,
) -> Result<Option<Arc<Seconds>>> {
    if !intervals.are_of_whole_seconds() {
        return Ok(None);
    }
    // The highest second number is open-ended: it covers all later times.
    let is_one_second = |(first, last): &(u64, u64)| last - first < SECOND;
    Ok(ctx
        .start_seconds(few)?
        .filter(|seconds| seconds.bounds.iter().all(is_one_second)))
}

/// The interval in which all spans of the chunk start, if there is such an interval.
pub(super) fn only_interval(ctx: &Context<'_>, intervals: &Intervals) -> Option<u32> {
    let range = ctx.chunk.start_range();
    let index = intervals.index(range.start_unix_nanos)?;
    (intervals.index(range.end_unix_nanos) == Some(index)).then_some(index)
}

/// An interval's first and last instant, and its index.
type KnownInterval = (u64, u64, u32);

/// An empty range, which matches no start.
const NO_INTERVAL: KnownInterval = (1, 0, 0);

pub(super) struct SeriesCells<'a, 'c> {
    /// The group of each row; `None` if there is only one group.
    groups: Option<&'a [u32]>,
    /// The only rows that are mapped, if they are few. Groups and start seconds are then numbered by their position here.
    few: Option<&'a [u32]>,
    intervals: &'a Intervals,
    /// The first and last interval in which a row can start.
    range: (u32, u32),
    row_intervals: RowIntervals<'c>,
    /// The last looked-up interval: adjacent spans usually start at similar times.
    last: Cell<KnownInterval>,
}

/// How the interval of a row is determined.
enum RowIntervals<'c> {
    /// All rows are in this interval.
    Same(u32),
    /// By the row's start second, with the interval (if any) of each second.
    Seconds(Arc<Seconds>, Vec<Option<u32>>),
    /// By the row's exact start.
    Starts(Ints<'c>),
}

impl<'a, 'c> SeriesCells<'a, 'c> {
    /// `groups` is the group of each row; `None` if there is only one group. With `few`, only those rows are mapped.
    pub(super) fn new(
        ctx: &Context<'c>,
        intervals: &'a Intervals,
        groups: Option<&'a [u32]>,
        few: Option<&'a [u32]>,
    ) -> Result<SeriesCells<'a, 'c>> {
        let row_intervals = match only_interval(ctx, intervals) {
            Some(index) => RowIntervals::Same(index),
            None => match start_seconds(ctx, intervals, few)? {
                Some(seconds) => {
                    let indices = seconds.bounds.iter().map(|(first, _)| intervals.index(*first));
                    let indices = indices.collect();
                    RowIntervals::Seconds(seconds, indices)
                }
                None => RowIntervals::Starts(ctx.starts()?),
            },
        };
        if matches!(&row_intervals, RowIntervals::Starts(starts) if starts.values().len() != ctx.rows) {
            return Err(Error::inconsistent("starts differ in number from the rows"));
        }
        Ok(SeriesCells {
            groups,
            few,
            intervals,
            range: interval_range(ctx, intervals),
            row_intervals,
            last: Cell::new(NO_INTERVAL),
        })
    }

    /// The first and last interval in which a row can start.
    pub(super) fn range(&self) -> (u32, u32) {
        self.range
    }

    /// The first slot of the interval of each start second, or a single entry if all rows share an interval. `None` if rows have
    /// to be assigned one by one.
    pub(super) fn first_slots(&self, tally: &mut SeriesTally) -> Option<Vec<u32>> {
        match &self.row_intervals {
            _ if !tally.is_dense() => None,
            RowIntervals::Same(index) => Some(vec![tally.slot(0, *index)]),
            RowIntervals::Seconds(_, intervals) => Some(
                intervals
                    .iter()
                    .map(|index| index.map_or(0, |index| tally.slot(0, index)))
                    .collect(),
            ),
            RowIntervals::Starts(_) => None,
        }
    }

    /// Gives each row of `batch` its slot. `numbers` are the tally's numbers of the chunk's groups. Each case has its own tight loop.
    pub(super) fn slot_all(&self, first_slots: &[u32], numbers: &[u32], Batch { rows, slots }: &mut Batch) {
        slots.clear();
        let (Some(&first), Some(&last)) = (rows.first(), rows.last()) else {
            return;
        };
        let (is_run, of_second) = ((last - first) as usize + 1 == rows.len(), |second: &u32| {
            first_slots[*second as usize]
        });
        match &self.row_intervals {
            RowIntervals::Seconds(seconds, _) if is_run || self.few.is_some() => {
                slots.extend(seconds.rows[self.position(first)..][..rows.len()].iter().map(of_second));
            }
            RowIntervals::Seconds(seconds, _) => {
                let seconds = seconds.rows.as_slice();
                slots.extend(rows.iter().map(|row| of_second(&seconds[*row as usize])));
            }
            _ => slots.resize(rows.len(), first_slots[0]),
        }
        let add = |(slot, group): (&mut u32, &u32)| *slot = slot.wrapping_add(numbers[*group as usize]);
        match self.groups {
            None => {}
            Some(groups) if is_run || self.few.is_some() => {
                slots.iter_mut().zip(&groups[self.position(first)..]).for_each(add);
            }
            Some(groups) => {
                let groups = rows.iter().map(|row| &groups[*row as usize]);
                slots.iter_mut().zip(groups).for_each(add);
            }
        }
    }

    /// The place of a row's group and start second.
    #[inline]
    fn position(&self, row: u32) -> usize {
        self.few
            .map_or(row as usize, |few| few.partition_point(|earlier| *earlier < row))
    }

    /// Keeps the rows of `batch` that are in an interval, and gives them their slots.
    pub(super) fn slot(&self, tally: &mut SeriesTally, numbers: &[u32], Batch { rows, slots }: &mut Batch) {
        slots.clear();
        rows.retain(|row| {
            let slot = self
                .at(*row)
                .map(|(group, index)| tally.slot(numbers[group as usize], index));
            slots.extend(slot);
            slot.is_some()
        });
    }

    /// Group and interval of a row; None if it is in no interval.
    #[inline]
    pub(super) fn at(&self, row: u32) -> Option<(u32, u32)> {
        let position = self.position(row);
        let index = match &self.row_intervals {
            RowIntervals::Same(index) => *index,
            RowIntervals::Seconds(seconds, intervals) => {
                let second = seconds.rows.get(position)?;
                intervals.get(*second as usize).copied().flatten()?
            }
            RowIntervals::Starts(starts) => self.interval(starts.get(row).cast_unsigned())?,
        };
        Some((self.groups.map_or(0, |groups| groups[position]), index))
    }

    #[inline]
    fn interval(&self, start: u64) -> Option<u32> {
        let (first, last, index) = self.last.get();
        if first <= start && start <= last {
            return Some(index);
        }
        let index = self.intervals.index(start)?;
        let covered = self.intervals.covered(index);
        self.last.set((covered.start_unix_nanos, covered.end_unix_nanos, index));
        Some(index)
    }
}

/// First and last interval in which spans of the chunk may start.
fn interval_range(ctx: &Context<'_>, intervals: &Intervals) -> (u32, u32) {
    let range = ctx.chunk.start_range();
    let window = intervals.window();
    let last = intervals.count().saturating_sub(1);
    // Spans outside the window are not counted.
    let first = range.start_unix_nanos.max(window.start_unix_nanos);
    let end = range.end_unix_nanos.min(window.end_unix_nanos);
    (
        intervals.index(first).unwrap_or(0),
        intervals.index(end).unwrap_or(last),
    )
}

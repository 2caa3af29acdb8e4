//! Metrics from block summaries (rollups) instead of spans: which queries qualify, and how cells become samples.
//!
//! A summary counts spans by service, kind and status. Its groups are passed to the engine as a chunk with one span
//! each, so filters and `by` mean exactly what they mean in a scan.
//!
//! Out of scope: reading summaries and caching their sums (`search::summary`).

use std::ops::RangeInclusive;

use bytes::Bytes;
use model::Scope;
use model::cells::{Cell, CellTable, Durations, INTERVAL_NANOS, interval_of};
use model::weight::ONE;

use super::groups::group_rows;
use super::partial::{Bucket, GroupKey, LegPartial, Measured};
use super::sketch::Sketch;
use super::{Intervals, Leg, MetricsPlan};
use crate::ast::Function;
use crate::budget::Budget;
use crate::engine::context::Context;
use crate::engine::filter::filter;
use crate::error::Result;
use crate::field::{Field, Intrinsic};
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::Chunk;

impl Intervals {
    /// Whether this is the single interval of an instant query.
    pub fn is_instant(&self) -> bool {
        self.instant
    }

    /// Whether every interval consists of whole cells of a summary.
    pub fn are_of_whole_cells(&self) -> bool {
        self.step_nanos.is_multiple_of(INTERVAL_NANOS) && self.first_unix_nanos.is_multiple_of(INTERVAL_NANOS)
    }

    /// The range of cell intervals that the query covers, if [`Intervals::are_of_whole_cells`].
    pub fn cells(&self) -> RangeInclusive<u32> {
        let window = self.window();
        interval_of(window.start_unix_nanos)..=interval_of(window.end_unix_nanos)
    }

    /// A range with its step rounded up to whole cells; an instant with its start rounded down and its end up.
    fn of_whole_cells(&self) -> Result<Intervals> {
        let up = |nanos: u64| {
            nanos
                .checked_next_multiple_of(INTERVAL_NANOS)
                .unwrap_or(nanos - nanos % INTERVAL_NANOS)
        };
        let window = self.window();
        if !self.instant {
            return Intervals::range(self.first_unix_nanos, window.end_unix_nanos, up(self.step_nanos));
        }
        let start = window.start_unix_nanos - window.start_unix_nanos % INTERVAL_NANOS;
        let mut widened = Intervals::instant(start, up(window.end_unix_nanos))?;
        // Cells are right-closed, so the first nanosecond belongs to the previous cell.
        widened.bounds.start_unix_nanos += 1;
        Ok(widened)
    }
}

impl MetricsPlan {
    /// The pipelines in the order of the query, if summaries can answer all of them.
    pub fn summary_pipelines(&self) -> Option<Vec<SummaryPipeline>> {
        if self.sampling.is_some() || self.extrapolates {
            return None;
        }
        self.legs.iter().map(SummaryPipeline::of).collect()
    }

    /// The same query at intervals that consist of whole cells.
    ///
    /// Errors: [`crate::Error::Parameter`] at the very end of representable time.
    pub fn at_whole_cells(&self) -> Result<MetricsPlan> {
        Ok(MetricsPlan {
            intervals: self.intervals.of_whole_cells()?,
            ..self.clone()
        })
    }

    /// Marks the range as too long for blocks to be scanned.
    #[must_use]
    pub fn into_long_range(self) -> MetricsPlan {
        MetricsPlan {
            is_long_range: true,
            ..self
        }
    }

    /// See [`MetricsPlan::into_long_range`].
    pub fn is_long_range(&self) -> bool {
        self.is_long_range
    }
}

/// One pipeline that summaries can answer.
#[derive(Clone, Debug)]
pub struct SummaryPipeline {
    filter: Predicate,
    by: Vec<Field>,
    /// Equal for pipelines that add up the same cells, whichever quantiles they compute.
    pub cache_key: String,
    /// False if spans are only counted.
    pub needs_durations: bool,
    /// Whether the filter or `by` names the service.
    pub needs_services: bool,
}

impl SummaryPipeline {
    fn of(leg: &Leg) -> Option<Self> {
        let needs_durations = match &leg.first.function {
            Function::Rate | Function::CountOverTime => false,
            Function::QuantileOverTime(field, _) if *field == Field::intrinsic(Intrinsic::Duration) => true,
            _ => return None,
        };
        let filter = leg.spans.only_filter().filter(|filter| !filter.needs_roots())?;
        let by = leg.first.by.clone();
        let mut fields = by.clone();
        filter.fields(&mut fields);
        let service = Field::attribute(Some(Scope::Resource), "service.name");
        let needs_services = fields.contains(&service);
        let counted = [
            service,
            Field::intrinsic(Intrinsic::Kind),
            Field::intrinsic(Intrinsic::Status),
        ];
        fields.iter().all(|field| counted.contains(field)).then(|| Self {
            cache_key: format!("{needs_durations} {by:?} {}", leg.spans_text),
            filter: filter.clone(),
            by,
            needs_durations,
            needs_services,
        })
    }

    /// For each row of `groups`, the series that its spans belong to; `None` if the filter rejects the row.
    pub fn series_of(&self, groups: &dyn Chunk, budget: &Budget) -> Result<Vec<Option<GroupKey>>> {
        let ctx = Context::new(groups, budget);
        let mut series = vec![None; ctx.rows];
        if ctx.rows > 0 {
            let rows = filter(&ctx, &self.filter, &RowSet::full(ctx.rows))?;
            let (numbers, keys) = group_rows(&ctx, &self.by, &rows)?;
            for row in rows.iter().map(|row| row as usize) {
                series[row] = Some(keys[numbers.by_row().map_or(0, |numbers| numbers[row] as usize)].clone());
            }
        }
        Ok(series)
    }
}

impl LegPartial {
    /// Adds up cells, each given with the buffer of its table: their groups index `series`, their intervals are the numbers of
    /// samples. The result shares the histogram of every cell that is alone in its sample.
    pub fn of_cells(series: &[GroupKey], mut cells: Vec<(Cell<'_>, &Bytes)>, series_max: usize) -> LegPartial {
        cells.sort_by_key(|(cell, _)| cell.key());
        let samples = || cells.chunk_by(|(a, _), (b, _)| a.key() == b.key());
        let overlapping = samples().filter(|cells| cells.len() > 1).flatten();
        let sums = CellTable::sum(overlapping.map(|(cell, _)| *cell).collect()).into_shared();
        let mut summed = sums.iter().map(|cell| (cell, sums.buffer()));
        let cells = samples().filter_map(|cells| if let [only] = cells { Some(*only) } else { summed.next() });
        let cells: Vec<_> = cells.collect();

        let mut partial = LegPartial::default();
        for run in cells.chunk_by(|(a, _), (b, _)| a.group == b.group) {
            if let Some(timeline) = partial.group(series[run[0].0.group as usize].clone(), series_max) {
                let buckets = run.iter().map(|(cell, buffer)| (cell.interval, bucket(*cell, buffer)));
                *timeline = buckets.collect();
            }
        }
        partial
    }
}

fn bucket(cell: Cell<'_>, buffer: &Bytes) -> Bucket {
    let measured = Durations::new(cell.durations).map(|durations| Measured {
        min: durations.min_nanos as f64 / 1e9,
        max: durations.max_nanos as f64 / 1e9,
        sketch: Some(Sketch::of_packed(cell.spans, buffer.slice_ref(cell.durations))),
        ..Measured::new()
    });
    Bucket {
        count: cell.spans.saturating_mul(ONE),
        measured: measured.map(Box::new),
        exemplar: None,
    }
}

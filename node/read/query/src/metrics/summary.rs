//! Metrics from block summaries instead of spans: which queries qualify, and how cells become samples.
//!
//! A summary counts spans by service, deployment, kind, status, name and whether they are roots. Its groups are passed to the engine as a chunk with one span
//! each, so filters and `by` mean exactly what they mean in a scan.
//!
//! Out of scope: reading summaries (`search::queries::summary`) and adding them up (`summaries`).

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use counts::definitions::DEPLOYMENT_KEYS;
use model::Scope;
use model::cells::{CellTable, Durations, INTERVAL_NANOS, SummaryCell, interval_of};
use model::weight::ONE;

use super::groups::group_rows;
use super::partial::{Bucket, GroupKey, LegPartial, Log2Bucket, MeasuredValues};
use super::sketch::Sketch;
use super::{Intervals, Leg, MetricsPlan};
use crate::ast::Function;
use crate::budget::Budget;
use crate::elements::Choices;
use crate::engine::context::Context;
use crate::engine::filter::filter;
use crate::engine::llm::token_position;
use crate::error::Result;
use crate::field::{Field, Intrinsic, Name};
use crate::predicate::{Predicate, and};
use crate::prices::Prices;
use crate::rowset::RowSet;
use crate::source::{Chunk, TimeRange};
use crate::view::View;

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

    /// A range with its step rounded up to whole cells. An instant query stays as it is.
    fn of_whole_cells(&self, cell_nanos: u64) -> Result<Intervals> {
        if self.instant {
            return Ok(*self);
        }
        let step_nanos = self.step_nanos.checked_next_multiple_of(cell_nanos);
        let step_nanos = step_nanos.unwrap_or(self.step_nanos - self.step_nanos % cell_nanos);
        let end_unix_nanos = self.window().end_unix_nanos;
        Intervals::range(
            self.first_unix_nanos.min(end_unix_nanos.saturating_sub(1)),
            end_unix_nanos,
            step_nanos,
        )
    }

    /// An instant query over a range of any length.
    pub fn over(range: TimeRange) -> Intervals {
        Intervals {
            first_unix_nanos: range.end_unix_nanos,
            step_nanos: (range.end_unix_nanos - range.start_unix_nanos).max(1),
            count: 1,
            bounds: range,
            instant: true,
        }
    }
}

impl MetricsPlan {
    /// The pipelines in the order of the query, if summaries can answer all of them.
    pub fn summary_pipelines(&self) -> Option<Vec<SummaryPipeline>> {
        if self.sampling.is_some() || self.links.is_some() || self.counts_running || self.collection.is_some() {
            return None;
        }
        let of = |leg| {
            let pipeline = SummaryPipeline::of(leg, self.extrapolates)
                .or_else(|| SummaryPipeline::for_model_calls(leg, &self.bindings.prices, self.extrapolates))?;
            match &self.view {
                Some(view) => pipeline.within(view),
                None => Some(pipeline),
            }
        };
        self.legs.iter().map(of).collect()
    }

    /// The plan whose summary pipelines count only the spans of a view. If summaries cannot tell those from others, a long range
    /// that they would have answered may be estimated.
    #[must_use]
    pub fn within(&self, view: &Arc<View>) -> MetricsPlan {
        let mut plan = MetricsPlan {
            view: Some(Arc::clone(view)),
            ..self.clone()
        };
        // Older summaries have no deployments.
        let lacks_summaries = self.summary_pipelines().is_some()
            && plan
                .summary_pipelines()
                .is_none_or(|all| all.iter().any(|one| one.needs_deployments));
        plan.may_estimate |= lacks_summaries && self.is_long_range && !self.has_sample_hint;
        plan
    }

    /// The length of the shortest cells that have the query's fields: an hour for span names.
    pub fn cell_nanos(&self) -> u64 {
        let needs_names = self
            .summary_pipelines()
            .iter()
            .flatten()
            .any(|pipeline| pipeline.needs_names);
        if needs_names {
            12 * INTERVAL_NANOS
        } else {
            INTERVAL_NANOS
        }
    }

    /// Whether every interval consists of whole cells of [`MetricsPlan::cell_nanos`].
    pub fn is_at_whole_cells(&self) -> bool {
        let Intervals {
            step_nanos,
            first_unix_nanos,
            ..
        } = self.intervals;
        let cell_nanos = self.cell_nanos();
        step_nanos.is_multiple_of(cell_nanos) && first_unix_nanos.is_multiple_of(cell_nanos)
    }

    /// A range with all spans that the query may count, even if summaries widen its intervals to whole cells.
    pub fn widest_window(&self) -> TimeRange {
        const CELL_MAX_NANOS: u64 = 12 * INTERVAL_NANOS;
        let intervals = self.intervals;
        // The first timestamp is rounded down to a longer step, and its sample covers one more such step.
        intervals.window().widened(match intervals.instant {
            true => CELL_MAX_NANOS,
            false => intervals.step_nanos.saturating_add(CELL_MAX_NANOS).saturating_mul(2),
        })
    }

    /// The same instant query over a part of its range.
    #[must_use]
    pub fn over(&self, range: TimeRange) -> MetricsPlan {
        MetricsPlan {
            intervals: Intervals::over(range),
            ..self.clone()
        }
    }

    /// The same range query at intervals that consist of whole cells.
    ///
    /// Errors: [`crate::Error::Parameter`] at the very end of representable time.
    pub fn at_whole_cells(&self) -> Result<MetricsPlan> {
        Ok(MetricsPlan {
            intervals: self.intervals.of_whole_cells(self.cell_nanos())?,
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
    /// Whether it does so without a scope, so that an attribute of the span would take precedence.
    pub needs_unscoped_services: bool,
    /// Whether it names a namespace, an environment or a cluster.
    pub needs_deployments: bool,
    pub needs_names: bool,
    pub needs_roots: bool,
    /// Whether durations are added up, or counted by powers of two.
    pub needs_totals: bool,
    /// Whether spans count by their sampling weight.
    pub needs_weights: bool,
    /// Set if the pipeline adds up model calls, whose groups have a model in place of a name.
    pub usage: Option<UsageMeasure>,
}

/// The quantity that a pipeline adds up over model calls.
#[derive(Clone, Debug)]
pub enum UsageMeasure {
    Calls,
    /// The count at this position of [`model::llm::Call::count`].
    Tokens(usize),
    Cost(Prices),
}

impl SummaryPipeline {
    fn of(leg: &Leg, needs_weights: bool) -> Option<Self> {
        let function = &leg.first.function;
        let needs_durations = function.measured_field().is_some();
        let is_duration = |field: &Field| *field == Field::intrinsic(Intrinsic::Duration);
        let needs_spans = matches!(function, Function::Compare { .. } | Function::CountDistinctOverTime(_));
        if needs_spans || !function.measured_field().is_none_or(is_duration) {
            return None;
        }
        let needs_totals = matches!(
            function,
            Function::SumOverTime(_) | Function::AvgOverTime(_) | Function::HistogramOverTime(_)
        );
        let filter = leg.spans.only_filter().filter(|filter| !reads_parent_ids(filter))?;
        let by = leg.first.by.clone();
        let mut fields = filter.fields();
        fields.extend(by.iter().cloned());
        let counted = [
            Field::attribute(Some(Scope::Resource), "service.name"),
            Field::attribute(None, "service.name"),
            Field::intrinsic(Intrinsic::Name),
            Field::intrinsic(Intrinsic::Kind),
            Field::intrinsic(Intrinsic::Status),
        ];
        let [scoped, unscoped, needs_names, ..] = counted.each_ref().map(|field| fields.contains(field));
        fields
            .iter()
            .all(|field| counted.contains(field) || is_of_deployment(field))
            .then(|| Self {
                cache_key: format!(
                    "{needs_durations} {needs_totals} {needs_weights} {by:?} {}",
                    leg.spans_text
                ),
                filter: filter.clone(),
                by,
                needs_durations,
                needs_services: scoped || unscoped,
                needs_unscoped_services: unscoped,
                needs_deployments: fields.iter().any(is_of_deployment),
                needs_names,
                needs_roots: filter.needs_roots(),
                needs_totals,
                needs_weights,
                usage: None,
            })
    }

    fn for_model_calls(leg: &Leg, prices: &Prices, needs_weights: bool) -> Option<Self> {
        let filter = leg.spans.only_filter().filter(|filter| !filter.needs_roots())?;
        let usage = match &leg.first.function {
            Function::Rate | Function::CountOverTime if needs_model(filter) => UsageMeasure::Calls,
            Function::SumOverTime(field) | Function::AvgOverTime(field) => match field.name {
                Name::Intrinsic(Intrinsic::LlmCost, _) => UsageMeasure::Cost(prices.clone()),
                Name::Intrinsic(which, _) => UsageMeasure::Tokens(token_position(which)?),
                _ => return None,
            },
            _ => return None,
        };
        let (by, service) = (
            leg.first.by.clone(),
            Field::attribute(Some(Scope::Resource), "service.name"),
        );
        let mut fields = filter.fields();
        fields.extend(by.iter().cloned());
        let others = [Intrinsic::LlmModel, Intrinsic::Status].map(Field::intrinsic);
        fields
            .iter()
            .all(|field| *field == service || others.contains(field))
            .then(|| Self {
                cache_key: format!("{usage:?} {needs_weights} {by:?} {}", leg.spans_text),
                filter: filter.clone(),
                by,
                needs_durations: false,
                needs_services: fields.contains(&service),
                needs_unscoped_services: false,
                needs_deployments: false,
                needs_names: false,
                needs_roots: false,
                needs_totals: !matches!(usage, UsageMeasure::Calls),
                needs_weights,
                usage: Some(usage),
            })
    }

    fn within(self, view: &View) -> Option<Self> {
        if self.usage.is_some() && model::llm::keys().any(|key| view.hides(key)) {
            return None;
        }
        let own = view.services()?;
        let fields = own.fields();
        let needs_deployments = self.needs_deployments || fields.iter().any(is_of_deployment);
        if needs_deployments && (self.usage.is_some() || DEPLOYMENT_KEYS.iter().any(|key| view.hides(key))) {
            return None;
        }
        Some(Self {
            filter: and(vec![self.filter, own]),
            needs_deployments,
            cache_key: format!("{} {}", self.cache_key, view.cache_key()),
            needs_services: true,
            ..self
        })
    }

    /// A pipeline with only the conditions on `resource.service.name`, which accepts every service that this one may count.
    #[must_use]
    pub fn selecting_services(&self) -> Self {
        let service = Field::attribute(Some(Scope::Resource), "service.name");
        let is_on_service = |condition: &&Predicate| {
            let fields = condition.fields();
            !condition.needs_roots() && fields.iter().all(|field| *field == service)
        };
        let conditions = match &self.filter {
            Predicate::And(conditions) => conditions.as_slice(),
            only => std::slice::from_ref(only),
        };
        Self {
            filter: and(conditions.iter().filter(is_on_service).cloned().collect()),
            by: Vec::new(),
            ..self.clone()
        }
    }

    /// For each row of `groups`, the series that its spans belong to; `None` if the filter rejects the row.
    pub fn series_of(&self, groups: &dyn Chunk, budget: &Budget) -> Result<Vec<Option<GroupKey>>> {
        let ctx = Context::new(groups, budget);
        let mut series = vec![None; ctx.rows];
        if ctx.rows > 0 {
            let rows = filter(&ctx, &self.filter, &RowSet::full(ctx.rows))?;
            let (numbers, keys) = group_rows(&ctx, &Choices::default(), &self.by, (&rows, None))?;
            for row in rows.iter().map(|row| row as usize) {
                series[row] = Some(keys[numbers.by_row().map_or(0, |numbers| numbers[row] as usize)].clone());
            }
        }
        Ok(series)
    }
}

fn is_of_deployment(field: &Field) -> bool {
    DEPLOYMENT_KEYS
        .iter()
        .any(|key| *field == Field::attribute(Some(Scope::Resource), key))
}

/// Whether only model calls can match.
fn needs_model(filter: &Predicate) -> bool {
    match filter {
        Predicate::Match(field, _) | Predicate::Exists(field) => *field == Field::intrinsic(Intrinsic::LlmModel),
        Predicate::And(parts) => parts.iter().any(needs_model),
        _ => false,
    }
}

/// A summary knows roots, which are not quite the spans without a parent id.
fn reads_parent_ids(filter: &Predicate) -> bool {
    match filter {
        Predicate::HasNoParentId => true,
        Predicate::And(parts) | Predicate::Or(parts) => parts.iter().any(reads_parent_ids),
        Predicate::Not(inner) => reads_parent_ids(inner),
        _ => false,
    }
}

impl Bucket {
    /// The bucket of `count` values with these sums.
    pub fn with_sums(count: u64, sum_ints: u64, sum_floats: f64) -> Bucket {
        let measured = MeasuredValues {
            sum_ints: i128::from(sum_ints) * i128::from(ONE),
            sum_floats,
            ..MeasuredValues::new()
        };
        Bucket {
            count: count.saturating_mul(ONE),
            measured: Some(Box::new(measured)),
            exemplar: None,
        }
    }

    /// The bucket of spans with this sum of durations, given also by the exponent of their [`Log2Bucket`].
    pub fn of_totals(spans: u64, sum_nanos: u128, by_exponent: impl Iterator<Item = (Option<i32>, u64)>) -> Bucket {
        let powers = by_exponent.map(|(exponent, count)| {
            let is_duration = true;
            (
                Log2Bucket { is_duration, exponent },
                count.min(spans).saturating_mul(ONE),
            )
        });
        let measured = MeasuredValues {
            sum_nanos: (sum_nanos.min(u128::from(spans) << 63) as i128).saturating_mul(ONE.into()),
            powers: powers.collect(),
            ..MeasuredValues::new()
        };
        Bucket {
            count: spans.saturating_mul(ONE),
            measured: Some(Box::new(measured)),
            exemplar: None,
        }
    }
}

impl LegPartial {
    /// Adds up cells, each given with the buffer of its table: their groups index `series`, their intervals are the numbers of
    /// samples. The result shares the histogram of every cell that is alone in its sample.
    pub fn of_cells(series: &[GroupKey], cells: Vec<(SummaryCell<'_>, &Bytes)>, series_max: usize) -> LegPartial {
        Self::of_packed_cells(series, cells, series_max, CellTable::sum, bucket)
    }

    /// [`LegPartial::of_cells`] for cells whose durations are packed in another way.
    pub fn of_packed_cells(
        series: &[GroupKey],
        mut cells: Vec<(SummaryCell<'_>, &Bytes)>,
        series_max: usize,
        sum: fn(Vec<SummaryCell<'_>>) -> CellTable,
        bucket: fn(SummaryCell<'_>, &Bytes) -> Bucket,
    ) -> LegPartial {
        cells.sort_by_key(|(cell, _)| cell.key());
        let samples = || cells.chunk_by(|(a, _), (b, _)| a.key() == b.key());
        let overlapping = samples().filter(|cells| cells.len() > 1).flatten();
        let sums = sum(overlapping.map(|(cell, _)| *cell).collect()).into_shared();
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

fn bucket(cell: SummaryCell<'_>, buffer: &Bytes) -> Bucket {
    let measured = Durations::new(cell.durations).map(|durations| MeasuredValues {
        min: durations.min_nanos as f64 / 1e9,
        max: durations.max_nanos as f64 / 1e9,
        sketch: Some(Sketch::of_packed(cell.spans, buffer.slice_ref(cell.durations))),
        ..MeasuredValues::new()
    });
    Bucket {
        count: cell.spans.saturating_mul(ONE),
        measured: measured.map(Box::new),
        exemplar: None,
    }
}

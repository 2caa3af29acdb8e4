//! The summaries of one day's blocks, added up for one pipeline and step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::summary::totals::{self, Totals};
use block::summary::{Details, Grain, Group, Service, Summary, Weight};
use bytes::Bytes;
use catalog::BlockRecord;
use hashbrown::HashMap;
use model::cells::{CellTable, SummaryCell, interval_of};
use model::otlp::{SpanParts, write_span};
use model::proto::write_bytes;
use model::table::write_attribute;
use model::weight::ONE;
use model::{BlockId, SpanTable, TenantId, ValueRef};
use query::budget::Budget;
use query::field::Intrinsic;
use query::metrics::partial::{Bucket, GroupKey, LegPartial};
use query::metrics::summary::{SummaryPipeline, UsageMeasure};
use query::metrics::{Intervals, MetricsPartial};

use crate::model_usage::{cost_bucket, tokens_bucket};

/// The most spans, in fixed point, that the weights of one sum may add up to: four trillion. Sums of sums then fit 64 bits.
const WEIGHTED_MAX: u128 = 1 << 56;

/// Which five-minute intervals are added up into one cell of a sum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Binning {
    /// This many intervals per cell, counted from the epoch: the sum serves every window with this step.
    Steps(u32),
    /// For blocks that lie wholly inside the window of an instant query.
    All,
    /// First and last interval of an instant query, for the blocks at its ends.
    Within(u32, u32),
}

impl Binning {
    pub fn of(intervals: &Intervals, record: &BlockRecord) -> Self {
        let cells = intervals.cells();
        if !intervals.is_instant() {
            Self::Steps(interval_of(intervals.step_nanos()))
        } else if [record.min_unix_nanos, record.max_unix_nanos]
            .iter()
            .all(|at| cells.contains(&interval_of(*at)))
        {
            Self::All
        } else {
            Self::Within(*cells.start(), *cells.end())
        }
    }

    /// The coarsest grain whose cells lie in one bin each. The bins of a query by name are whole hours.
    pub fn grain(self, pipeline: &SummaryPipeline) -> Grain {
        match self {
            _ if pipeline.needs_names => Grain::Hour,
            Self::Steps(length) if length.is_multiple_of(Grain::Hour.intervals()) => Grain::Hour,
            Self::All => Grain::Hour,
            Self::Steps(_) | Self::Within(..) => Grain::FiveMinutes,
        }
    }

    fn bin(self, interval: u32) -> Option<u32> {
        match self {
            Self::Steps(length) => Some(interval.div_ceil(length)),
            Self::All => Some(0),
            Self::Within(first, last) => (first..=last).contains(&interval).then_some(0),
        }
    }
}

/// The ways in which a block's summary falls short of a scan. The blocks of a rollup share them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Flaws {
    pub is_absent: bool,
    /// Some services are not named, although the pipeline needs them.
    pub lacks_services: bool,
    /// The same for span names.
    pub lacks_names: bool,
    /// Some spans are not counted, because they lack a property that the pipeline needs.
    pub lacks_details: bool,
    /// Some spans count once, because their sampling weight is unknown.
    pub lacks_weights: bool,
}

/// [`SummaryPipeline::series_of`] for the rows of a table.
type SeriesOfRows<'a> = &'a dyn Fn(&SummaryPipeline, &SpanTable) -> query::Result<Vec<Option<GroupKey>>>;

impl Flaws {
    fn of(
        summary: Option<&Summary>,
        pipeline: &SummaryPipeline,
        series_of_rows: SeriesOfRows<'_>,
    ) -> query::Result<Self> {
        let groups = || summary.into_iter().flat_map(|summary| &summary.groups);
        Ok(Self {
            is_absent: summary.is_none(),
            lacks_services: pipeline.needs_services && groups().any(|group| group.service == Service::Overflow),
            lacks_names: pipeline.needs_names && may_count_unnamed(groups(), pipeline, series_of_rows)?,
            lacks_details: !groups().all(|group| suffices(group, pipeline)),
            lacks_weights: pipeline.needs_weights && groups().any(|group| weight_of(group) == Weight::Unknown),
        })
    }
}

/// Whether the pipeline may count a service that has lost span names. One group without a name stands for all folded names of
/// its service, whatever their kind and status, so only the conditions on the service can rule it out.
fn may_count_unnamed<'a>(
    groups: impl Iterator<Item = &'a Group>,
    pipeline: &SummaryPipeline,
    series_of_rows: SeriesOfRows<'_>,
) -> query::Result<bool> {
    let unnamed = Vec::from_iter(groups.filter(|group| group.details.is_some() && group.name.is_none()));
    if unnamed.is_empty() {
        return Ok(false);
    }
    let has_unknown_service = unnamed.iter().any(|group| group.service == Service::Overflow);
    let accepted = series_of_rows(&pipeline.selecting_services(), &table_of(&unnamed, None)?)?;
    Ok(has_unknown_service || accepted.iter().any(Option::is_some))
}

#[derive(Debug, Clone, Default)]
pub struct DaySum {
    /// Every block that was added, alone or in a rollup.
    pub blocks: BTreeMap<BlockId, Flaws>,
    /// The models without a price that the pipeline's filter accepts, each with the bins in which it was called.
    unpriced: BTreeSet<(Arc<[u8]>, u32)>,
    /// Numbers the series, once for each sampling weight. A series' number is the `group` of its cells.
    series: BTreeMap<(u64, GroupKey), u32>,
    cells: CellTable<Bytes>,
    /// The groups of the latest summary; the next summary usually has the same ones.
    groups: Arc<[Group]>,
    /// Parallel to `groups`: the number of the group's series, if the filter accepts the group.
    series_of_groups: Vec<Option<u32>>,
}

impl DaySum {
    /// Returns this sum plus the summaries of further blocks.
    pub fn with(
        &self,
        summaries: &[(Vec<BlockId>, Option<Summary>)],
        pipeline: &SummaryPipeline,
        binning: Binning,
        series_of_rows: SeriesOfRows<'_>,
    ) -> query::Result<Self> {
        let mut sum = self.clone();
        let mut series_of: HashMap<Group, Option<u32>> = HashMap::new();
        let added = summaries.iter().flat_map(|(_, summary)| summary);
        let added: usize = added.map(|summary| summary.cells.iter().len()).sum();
        let mut cells: Vec<SummaryCell<'_>> = Vec::with_capacity(self.cells.iter().len() + added);
        cells.extend(self.cells.iter());
        for (blocks, summary) in summaries {
            let flaws = Flaws::of(summary.as_ref(), pipeline, series_of_rows)?;
            sum.blocks.extend(blocks.iter().map(|block| (*block, flaws)));
            let Some(summary) = summary else { continue };
            if *sum.groups != *summary.groups {
                let groups = counted_groups(&summary.groups, pipeline, series_of_rows)?;
                let new = groups.iter().flatten().filter(|group| !series_of.contains_key(*group));
                let new = Vec::from_iter(BTreeSet::from_iter(new));
                if !new.is_empty() {
                    let keys = series_of_rows(pipeline, &table_of(&new, pipeline.usage.as_ref())?)?;
                    for (group, key) in new.into_iter().zip(keys) {
                        let weight = weight_of(group).of_counts().unwrap_or(ONE);
                        series_of.insert(group.clone(), key.map(|key| number(&mut sum.series, (weight, key))));
                    }
                }
                sum.series_of_groups = groups.iter().map(|group| series_of[group.as_ref()?]).collect();
                sum.groups = summary.groups.as_slice().into();
            }
            let numbers = &sum.series_of_groups;
            let unit = summary.grain.map_or(1, Grain::intervals);
            if matches!(pipeline.usage, Some(UsageMeasure::Cost(_))) {
                let cells = summary
                    .cells
                    .iter()
                    .filter(|cell| numbers[cell.group as usize].is_some());
                let model = |cell: SummaryCell<'_>| summary.groups[cell.group as usize].name.clone();
                sum.unpriced
                    .extend(cells.filter_map(|cell| model(cell).zip(binning.bin(cell.interval))));
            }
            let table = if pipeline.needs_totals {
                &summary.totals
            } else {
                &summary.cells
            };
            cells.extend(table.iter().filter_map(|cell| {
                let (group, interval) = (numbers[cell.group as usize]?, binning.bin(cell.interval * unit)?);
                Some(SummaryCell {
                    group,
                    interval,
                    ..cell
                })
            }));
        }
        let cells = if pipeline.needs_totals {
            totals::sum(cells)
        } else {
            CellTable::sum(cells)
        };
        sum.cells = cells.into_shared();
        Ok(sum)
    }

    pub fn heap_bytes(&self) -> usize {
        self.cells.heap_bytes()
            + 32 * (self.blocks.len() + self.unpriced.len())
            + 192 * self.series.len()
            + 128 * self.groups.len()
    }
}

/// Each group as the pipeline sees it, or `None` if the pipeline cannot count it. The services are judged first, because most
/// queries are about one service among hundreds.
fn counted_groups(
    groups: &[Group],
    pipeline: &SummaryPipeline,
    series_of_rows: SeriesOfRows<'_>,
) -> query::Result<Vec<Option<Group>>> {
    let by_service = Vec::from_iter(groups.chunk_by(|one, next| one.service == next.service));
    let firsts = Vec::from_iter(by_service.iter().map(|groups| &groups[0]));
    let selected = series_of_rows(&pipeline.selecting_services(), &table_of(&firsts, None)?)?;
    let mut counted = Vec::with_capacity(groups.len());
    for (groups, series) in by_service.into_iter().zip(selected) {
        counted.extend(
            groups
                .iter()
                .map(|group| match series.is_some() && suffices(group, pipeline) {
                    true => projected(group, pipeline),
                    false => None,
                }),
        );
    }
    Ok(counted)
}

/// Whether the group has every property that the pipeline needs.
fn suffices(group: &Group, pipeline: &SummaryPipeline) -> bool {
    match group.details {
        _ if pipeline.needs_deployments && group.deployment.is_none() => false,
        Some(details) => !(pipeline.needs_unscoped_services && details.has_own_service),
        None => {
            let SummaryPipeline {
                needs_unscoped_services,
                needs_names,
                needs_roots,
                needs_totals,
                ..
            } = *pipeline;
            !(needs_unscoped_services || needs_names || needs_roots || needs_totals)
        }
    }
}

fn weight_of(group: &Group) -> Weight {
    group.details.map_or(Weight::Unknown, |details| details.weight)
}

/// The group without the properties that the pipeline ignores, so that few groups have to be evaluated. `None` if another group
/// has its spans for this pipeline.
fn projected(group: &Group, pipeline: &SummaryPipeline) -> Option<Group> {
    let weight = match pipeline.needs_weights {
        true => weight_of(group).of_counts()?,
        false => (!group.has_sums()).then_some(ONE)?,
    };
    Some(Group {
        details: group.details.map(|details| Details {
            is_root: details.is_root && pipeline.needs_roots,
            has_own_service: false,
            weight: Weight::Each(weight),
        }),
        name: group
            .name
            .as_ref()
            .filter(|_| pipeline.needs_names || pipeline.usage.is_some())
            .cloned(),
        deployment: group.deployment.clone().filter(|_| pipeline.needs_deployments),
        ..Group::new(group.service.clone(), group.kind, group.status)
    })
}

fn number(series: &mut BTreeMap<(u64, GroupKey), u32>, key: (u64, GroupKey)) -> u32 {
    let next = series.len() as u32;
    *series.entry(key).or_insert(next)
}

/// Builds a table with one synthetic span per group, on which the query's filter and grouping can run. With `usage`, the
/// spans are calls to the models that the groups are named by.
pub fn table_of(groups: &[&Group], usage: Option<&UsageMeasure>) -> query::Result<SpanTable> {
    let mut table = SpanTable::new();
    let scope = table.intern_scope(None, b"");
    let mut buffers = [const { Vec::new() }; 4];
    for (id, group) in (1_u64..).zip(groups) {
        buffers.iter_mut().for_each(Vec::clear);
        let [value, pair, resource, span] = &mut buffers;
        if let Service::Named(name) = &group.service {
            ValueRef::String(name).write_any_value(value);
            write_bytes(pair, 1, b"service.name");
            write_bytes(pair, 2, value);
            write_bytes(resource, 1, pair);
        }
        resource.extend_from_slice(group.deployment.as_deref().unwrap_or_default());
        let parts = SpanParts {
            trace_id: [1; 16],
            span_id: id.to_be_bytes(),
            parent_span_id: [if group.details.is_some_and(|details| details.is_root) {
                0
            } else {
                0xff
            }; 8],
            name: group.name.as_deref().unwrap_or_default(),
            kind: group.kind,
            status: group.status.saturating_add(1),
            ..SpanParts::default()
        };
        write_span(span, &parts, |out| {
            if usage.is_some() {
                write_attribute(
                    out,
                    Intrinsic::LlmModel.attribute_keys()[0].as_bytes(),
                    ValueRef::String(parts.name),
                );
            }
        });
        let resource = table.intern_resource(Some(resource), b"");
        table
            .append(resource, scope, span)
            .map_err(|error| query::Error::Source {
                what: "groups of a summary".to_owned(),
                corrupt: true,
                source: Box::new(error),
            })?;
    }
    Ok(table)
}

/// The series of all days, at the samples of `intervals`.
pub fn series(
    days: &[Arc<DaySum>],
    pipeline: &SummaryPipeline,
    intervals: &Intervals,
    budget: &Budget,
) -> query::Result<LegPartial> {
    let first = match intervals.is_instant() {
        true => 0,
        false => (intervals.timestamp_unix_nanos(0) / intervals.step_nanos()) as u32,
    };
    let keys: BTreeSet<&(u64, GroupKey)> = days.iter().flat_map(|day| day.series.keys()).collect();
    let keys = Vec::from_iter(keys);
    let mut cells = Vec::new();
    for day in days {
        budget.check()?;
        let is_shown = |bin: u32| bin.checked_sub(first).is_some_and(|sample| sample < intervals.count());
        for (model, _) in day.unpriced.iter().filter(|(_, bin)| is_shown(*bin)) {
            budget.note_unpriced(&String::from_utf8_lossy(model).into());
        }
        let mut numbers = vec![0; day.series.len()];
        for (key, own) in &day.series {
            numbers[*own as usize] = keys.partition_point(|other| *other < key) as u32;
        }
        cells.extend(day.cells.iter().filter_map(|cell| {
            let interval = cell
                .interval
                .checked_sub(first)
                .filter(|sample| *sample < intervals.count())?;
            let group = numbers[cell.group as usize];
            let cell = SummaryCell {
                group,
                interval,
                ..cell
            };
            Some((cell, day.cells.buffer()))
        }));
    }
    // Charged before it is allocated: a bucket of a series is several times as large as a small cell.
    let bytes = cells
        .iter()
        .map(|(cell, _)| {
            if cell.durations.is_empty() {
                96
            } else {
                344 + cell.durations.len() * if pipeline.needs_totals { 8 } else { 1 }
            }
        })
        .sum();
    budget.hold(bytes)?;
    let (weights, keys): (Vec<u64>, Vec<GroupKey>) = keys.into_iter().cloned().unzip();
    let weight = |(cell, _): &(SummaryCell<'_>, &Bytes)| weights[cell.group as usize];
    let weighted: u128 = cells
        .iter()
        .map(|cell| u128::from(cell.0.spans) * u128::from(weight(cell)))
        .sum();
    // Sums of weights pass through a bucket as if they were spans, before they are scaled.
    let unscaled: u128 = cells.iter().map(|(cell, _)| u128::from(cell.spans)).sum();
    if weighted > WEIGHTED_MAX || unscaled * u128::from(ONE) > u64::MAX.into() {
        return Err(query::Error::Exhausted {
            what: "spans, counted with their weights",
            limit: (WEIGHTED_MAX / u128::from(ONE)) as u64,
            name: "the largest count",
        });
    }
    cells.sort_by_key(weight);
    let bucket = match pipeline.usage {
        Some(UsageMeasure::Cost(_)) => cost_bucket,
        Some(UsageMeasure::Tokens(_)) => tokens_bucket,
        Some(UsageMeasure::Calls) | None => bucket_of_totals,
    };
    let (mut sum, series_max) = (LegPartial::default(), budget.limits().series_max);
    for (at, cells) in cells.chunk_by(|a, b| weight(a) == weight(b)).enumerate() {
        budget.check()?;
        let leg = match pipeline.needs_totals {
            true => LegPartial::of_packed_cells(&keys, cells.to_vec(), series_max, totals::sum, bucket),
            false => LegPartial::of_cells(&keys, cells.to_vec(), series_max),
        };
        let mut partial = MetricsPartial { legs: vec![leg] };
        partial.scale(weight(&cells[0]));
        if at > 0 {
            partial.merge(MetricsPartial { legs: vec![sum] }, series_max);
        }
        sum = partial.legs.remove(0);
    }
    budget.release(bytes);
    Ok(sum)
}

fn bucket_of_totals(cell: SummaryCell<'_>, _: &Bytes) -> Bucket {
    let mut totals = Totals::default();
    totals.merge(cell.durations);
    Bucket::of_totals(cell.spans, totals.sum_nanos, totals.by_exponent())
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DayKey {
    pub tenant: TenantId,
    pub pipeline: String,
    pub day: u64,
    pub binning: Binning,
}

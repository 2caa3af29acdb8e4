//! The ways of counting that corrections serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use counts::{Counts, Plan, RulesId};
use model::{TenantId, TraceId};
use query::budget::{Budget, Limits};
use query::counting::CountsPlan;
use query::metrics::{MetricsPartial, MetricsPlan, metrics_chunk};
use query::source::Chunk;
use query::trace_reader::TraceReader;
use query::view::View;

use super::Correction;
use crate::chunk::viewed;
use crate::context::QueryContext;

/// The bytes that a correction is assumed to read for each row that it decodes, with room for the query's own reads.
const ROW_BYTES: u64 = 32;
/// Corrections of up to this cost take a fraction of a second.
pub(super) const QUICK_COST_MAX: u64 = 2_000_000;
/// A screen waits for corrections of up to this cost if it would otherwise be provisional for more than the last minutes.
const AWAITED_COST_MAX: u64 = 16 * QUICK_COST_MAX;

/// A way of counting in which different traces add up.
pub(crate) trait Measure: Send + Sync + 'static {
    type Sum: Default + Send + Sync + 'static;

    /// Names the measure and all its inputs besides the spans. No two types may return the same text.
    fn key(&self) -> String;

    /// The most work that one query spends on corrections that are not cached, in decoded rows.
    fn cost_max(limits: &Limits) -> u64 {
        limits.bytes_max / ROW_BYTES
    }

    /// [`Measure::cost_max`] for merged blocks.
    fn merged_cost_max(limits: &Limits) -> u64 {
        Self::cost_max(limits)
    }

    /// Counts each trace of the chunk as a whole trace.
    fn add(&self, sum: &mut Self::Sum, chunk: &dyn Chunk, budget: &Budget) -> query::Result<()>;

    /// May remove the amounts that are both added and removed, to save memory.
    fn cancel_out(_correction: &mut Correction<Self::Sum>) {}

    fn heap_bytes(sum: &Self::Sum) -> usize;
}

/// All tables of counts by minute, as a block stores them. One such correction serves every plan and view.
pub(crate) struct CountsMeasure {
    rules: RulesId,
}

impl CountsMeasure {
    pub(crate) fn new(tenant: &TenantId, context: &QueryContext) -> Self {
        Self {
            rules: context.budget.for_tenant(tenant).rules().id(),
        }
    }
}

impl Measure for CountsMeasure {
    type Sum = Counts;

    fn key(&self) -> String {
        format!("counts {:?}", self.rules)
    }

    fn cost_max(limits: &Limits) -> u64 {
        // A screen asks for many counts at once.
        QUICK_COST_MAX.min(limits.bytes_max / ROW_BYTES)
    }

    fn merged_cost_max(limits: &Limits) -> u64 {
        AWAITED_COST_MAX.min(limits.bytes_max / ROW_BYTES)
    }

    fn add(&self, sum: &mut Counts, chunk: &dyn Chunk, budget: &Budget) -> query::Result<()> {
        let by_minute = CountsPlan {
            plan: Plan::everything(),
            filter: None,
        };
        let (counts, _) = query::counting::count(chunk, &by_minute, &|_| false, budget)?;
        sum.is_lossy |= counts.is_lossy;
        for (table, added) in sum.tables.iter_mut().zip(counts.tables) {
            table.add(added);
        }
        Ok(())
    }

    fn cancel_out(correction: &mut Correction<Counts>) {
        correction.added.cancel_out(&mut correction.removed);
    }

    fn heap_bytes(sum: &Counts) -> usize {
        sum.heap_bytes()
    }
}

/// Finds the few split traces that can change a TraceQL query from summaries, whatever the query is.
pub(crate) struct DependenceMeasure;

#[derive(Debug, Default)]
pub(crate) struct Dependence {
    /// The spans of each trace. The pieces have more than the whole if one span has copies or parts in several of them.
    spans: BTreeMap<TraceId, u64>,
    with_model_calls: BTreeSet<TraceId>,
    /// The traces whose root states the sampling rate of all their spans.
    with_rates: BTreeSet<TraceId>,
}

impl Correction<Dependence> {
    /// The ascending traces whose spans may not add up, or whose spans and model calls may not.
    pub(crate) fn dependent_traces(&self, counts_model_calls: bool) -> Vec<TraceId> {
        let mut traces = BTreeSet::from_iter(self.removed.spans.keys().copied());
        traces.extend(self.added.with_rates.iter().copied());
        if counts_model_calls {
            traces.extend(self.added.with_model_calls.iter().copied());
        }
        traces.into_iter().collect()
    }
}

impl Measure for DependenceMeasure {
    type Sum = Dependence;

    fn key(&self) -> String {
        "dependence".to_owned()
    }

    fn add(&self, sum: &mut Dependence, chunk: &dyn Chunk, budget: &Budget) -> query::Result<()> {
        let traces = chunk.traces()?;
        let mut spans = vec![0; traces.ids.len()];
        for ordinal in traces.ordinals {
            spans[*ordinal as usize] += 1;
        }
        for (trace, spans) in traces.ids.iter().zip(spans) {
            *sum.spans.entry(*trace).or_default() += spans;
        }
        let reader = TraceReader::new(chunk, budget);
        for row in reader.weights()?.roots() {
            sum.with_rates
                .insert(traces.ids[traces.ordinals[*row as usize] as usize]);
        }
        let steps = reader.steps()?;
        for (row, _) in steps.calls() {
            let ordinal = traces.ordinals[row as usize];
            sum.with_model_calls.insert(traces.ids[ordinal as usize]);
        }
        Ok(())
    }

    fn cancel_out(Correction { added, removed }: &mut Correction<Dependence>) {
        let whole = std::mem::take(&mut added.spans);
        removed.spans.retain(|trace, spans| whole.get(trace) != Some(&*spans));
        added.with_model_calls.append(&mut removed.with_model_calls);
        added.with_rates.append(&mut removed.with_rates);
    }

    fn heap_bytes(sum: &Dependence) -> usize {
        // The nodes of a tree are at least half full.
        2 * (sum.spans.len() * size_of::<(TraceId, u64)>()
            + (sum.with_model_calls.len() + sum.with_rates.len()) * size_of::<TraceId>())
    }
}

/// The series of one TraceQL query, under its view.
pub(crate) struct SeriesMeasure {
    plan: Arc<MetricsPlan>,
    view: Option<Arc<View>>,
    series_max: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Series {
    pub(crate) partial: MetricsPartial,
    /// The models whose cost was needed, and that have no price.
    pub(crate) unpriced: BTreeSet<Arc<str>>,
}

impl SeriesMeasure {
    pub(crate) fn new(plan: Arc<MetricsPlan>, context: &QueryContext) -> Self {
        Self {
            plan,
            view: context.view.clone(),
            series_max: context.budget.limits().series_max,
        }
    }
}

impl Measure for SeriesMeasure {
    type Sum = Series;

    fn key(&self) -> String {
        let view = self.view.as_ref().map(|view| view.cache_key());
        let inputs = (self.plan.text(), self.plan.intervals(), view, self.series_max);
        format!("series {inputs:?}")
    }

    fn add(&self, sum: &mut Series, chunk: &dyn Chunk, budget: &Budget) -> query::Result<()> {
        let measure = |chunk: &dyn Chunk| metrics_chunk(&self.plan, chunk, None, budget);
        let found = match &self.view {
            Some(view) => viewed::with_view(view, chunk, budget, measure)?.unwrap_or_default(),
            None => measure(chunk)?,
        };
        budget.release(found.held_bytes);
        let mut partial = found.partial;
        partial.forget_exemplars();
        sum.partial.merge(partial, self.series_max);
        sum.unpriced.append(&mut budget.take_unpriced());
        Ok(())
    }

    fn heap_bytes(sum: &Series) -> usize {
        sum.partial.heap_bytes() + sum.unpriced.iter().map(|model| model.len()).sum::<usize>()
    }
}

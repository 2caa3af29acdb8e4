//! Calls, durations and sizes of spans by service and operation: the metrics `traces_spanmetrics_*` and `traces_target_info`.

use std::sync::Arc;

use model::llm::Steps;
use settings::span_metrics::processors::Processor;

use crate::histogram::{Durations, HistogramForm};
use crate::label_cache::{LabelCache, SpanValues};
use crate::label_sets::{LabelSets, Now, SeriesStart, SetId, SetSize};
use crate::memory::Budgets;
use crate::operations::Operations;
use crate::options::Options;
use crate::page_text::PageText;
use crate::series::{Series, Value};
use crate::slice::Slice;
use crate::span_labels::{SERVICE, SpanLabels};
use crate::token_sets::{Deduplicator, TokenSets};
use crate::weights::{Weights, spans};

/// The counters of one label set.
#[derive(Debug)]
struct Totals {
    /// Spans, weighted.
    calls: u64,
    /// Bytes, not weighted.
    size: u64,
    latency: Durations,
}

/// The label sets in which the spans of a combination are counted.
#[derive(Debug)]
pub(crate) struct Target {
    set: SetId,
    info: Option<SetId>,
    /// The last row of the slice that was counted in `set`; `None` outside of a slice.
    last_row: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct SpanSets {
    labels: SpanLabels,
    form: HistogramForm,
    /// When the histograms last changed their form; `None` if they never did.
    form_since: Option<SeriesStart>,
    sets: LabelSets<Totals>,
    infos: LabelSets<()>,
    tokens: TokenSets,
    model_calls: Deduplicator,
    /// The label cache entries used by the slice that is being counted.
    counted: Vec<u32>,
    names: Names,
}

/// Metric names; `None` for a disabled metric.
#[derive(Debug)]
struct Names {
    calls: Option<Arc<str>>,
    latency: Option<Arc<str>>,
    size: Option<Arc<str>>,
    info: Arc<str>,
}

impl Names {
    fn new(options: &Options) -> Self {
        let if_enabled = |part, name: &str| options.generator.makes(part).then(|| Arc::from(name));
        Self {
            calls: if_enabled(Processor::SpanMetricsCount, "traces_spanmetrics_calls_total"),
            latency: if_enabled(Processor::SpanMetricsLatency, "traces_spanmetrics_latency"),
            size: if_enabled(Processor::SpanMetricsSize, "traces_spanmetrics_size_total"),
            info: "traces_target_info".into(),
        }
    }
}

impl SpanSets {
    /// `None` if all of its metrics are disabled.
    pub(crate) fn new(options: &Options, operations: &Budgets, others: &Budgets) -> Option<Self> {
        let processor = &options.generator.span_metrics;
        let names = Names::new(options);
        let is_enabled = names.calls.is_some() || names.latency.is_some() || names.size.is_some();
        is_enabled.then(|| Self {
            labels: SpanLabels::new(&options.generator),
            form: HistogramForm::new(options.generator.histograms, &processor.histogram_buckets),
            form_since: None,
            sets: LabelSets::new(SERVICE, operations),
            infos: LabelSets::new("job", others),
            tokens: LabelSets::new(SERVICE, others),
            model_calls: Deduplicator::new(others),
            counted: Vec::new(),
            names,
        })
    }

    /// Inherits the counts from before a change of options. Histograms whose form changed restart at 0.
    pub(crate) fn inherit_from(&mut self, before: Self, now: Now) {
        (self.sets, self.infos, self.form_since) = (before.sets, before.infos, before.form_since);
        (self.tokens, self.model_calls) = (before.tokens, before.model_calls);
        if before.form != self.form {
            let form = &self.form;
            self.sets
                .change_values(self.size(), |totals| totals.latency = Durations::new(form));
            self.form_since = Some(SeriesStart::new(now));
        }
    }

    /// The size of one label set.
    fn size(&self) -> SetSize {
        let Names {
            calls, latency, size, ..
        } = &self.names;
        let mut text = PageText::default();
        for name in [calls, size].into_iter().flatten() {
            text = text.single(name);
        }
        if let Some(name) = latency {
            text = text.histogram(name, &self.form);
        }
        SetSize {
            heap: self.form.heap_bytes(),
            text,
        }
    }

    pub(crate) fn label_cache(&self) -> LabelCache<Option<Target>> {
        LabelCache::new(Arc::clone(&self.labels.sources))
    }

    /// Counts a slice.
    pub(crate) fn count(
        &mut self,
        slice: &Slice<'_>,
        operations: &Operations,
        label_cache: &mut LabelCache<Option<Target>>,
        weights: &Weights,
        options: &Options,
        now: Now,
    ) {
        let mut values = label_cache.begin_slice(slice, operations);
        let steps = Steps::in_table(slice.table, &(slice.start..slice.end));
        let (has_steps, mut accepted) = (!steps.is_empty(), Vec::new());
        let sizes = slice.rows_of(slice.table.span_bytes()).iter().zip(operations.of_rows());
        for (offset, (bytes, operation)) in sizes.enumerate() {
            let row = slice.start + offset as u32;
            let Some(timing) = slice.timing(row as usize).filter(|timing| timing.is_timely) else {
                continue;
            };
            let cache_key = (*operation, row);
            let combination = label_cache.find(cache_key, &mut values).or_else(|| {
                let admit = |span_values: &SpanValues<'_>| self.admit(span_values, options, now);
                label_cache.add(slice, operations, cache_key, &mut values, admit)
            });
            let Some(combination) = combination else { continue };
            let Some(Some(target)) = label_cache.value_mut(combination) else {
                continue;
            };
            if has_steps {
                accepted.push(row);
            }
            if target.last_row.replace(row).is_none() {
                self.counted.push(combination);
            }
            let Some(totals) = self.sets.value_mut(target.set) else {
                continue;
            };
            let parts = weights.of(offset);
            totals.calls = totals.calls.saturating_add(parts);
            totals.size = totals.size.saturating_add(u64::from(*bytes));
            totals.latency.observe(&self.form, timing.nanos, parts);
        }
        let calls = self.model_calls.add(slice, &steps, &accepted);
        self.tokens.count_tokens(slice, (&steps, &calls), weights, options, now);
        for combination in self.counted.drain(..) {
            let Some(Some(target)) = label_cache.value_mut(combination) else {
                continue;
            };
            let last_exemplar = target.last_row.take().and_then(|row| slice.exemplar(row, now));
            if let (Some(totals), Some(exemplar)) = (self.sets.count(target.set, now), last_exemplar) {
                totals.latency.set_exemplar(exemplar);
            }
            if let Some(info) = target.info {
                self.infos.count(info, now);
            }
        }
    }

    fn admit(&mut self, span_values: &SpanValues<'_>, options: &Options, now: Now) -> Option<Target> {
        let labels = self.labels.of(span_values)?;
        let (form, size) = (&self.form, self.size());
        let new = || Totals {
            calls: 0,
            size: 0,
            latency: Durations::new(form),
        };
        let sets_max = options.label_sets_max();
        let set = self.sets.admit(labels, sets_max, size, now, new);
        let info = self.labels.of_target(span_values.resource);
        Some(Target {
            set,
            info: info.map(|labels| self.infos.admit_info(&self.names.info, labels, sets_max, now)),
            last_row: None,
        })
    }

    /// Appends the current value of every series to `out`.
    pub(crate) fn collect(&mut self, options: &Options, now: Now, is_last: bool, out: &mut Vec<Series>) {
        let (names, form) = (&self.names, &self.form);
        for set in self.sets.iter_mut() {
            let (labels, totals) = (&set.labels, &set.value);
            let is_zero = |start: &mut SeriesStart| start.is_zero(now, options.interval) && !is_last;
            let series = |name, start: &SeriesStart, value| Series::new(name, labels, start.started_ms, value);
            let is_new = is_zero(&mut set.start);
            let counter = |value: f64| Value::Counter(if is_new { 0.0 } else { value });
            if let Some(name) = &names.calls {
                out.push(series(name, &set.start, counter(spans(totals.calls))));
            }
            if let Some(name) = &names.latency {
                let start = set.start.latest(&mut self.form_since);
                let values = totals.latency.snapshot(form, is_zero(start));
                out.extend(values.map(|value| series(name, start, value)));
            }
            if let Some(name) = &names.size {
                out.push(series(name, &set.start, counter(totals.size as f64)));
            }
        }
        self.tokens.collect_tokens(options, now, is_last, out);
        self.infos.collect_info(&names.info, now, out);
    }

    pub(crate) fn expire(&mut self, options: &Options, now: Now) {
        let stale_after = options.generator.stale_after.duration();
        self.sets.expire(now, stale_after);
        self.tokens.expire(now, stale_after);
        if self.tokens.iter_mut().next().is_none() {
            self.model_calls.shrink_to(0);
        }
        self.infos.expire(now, stale_after);
    }

    /// Changes whenever the results of [`Self::label_cache`] become invalid.
    pub(crate) fn version(&self) -> u64 {
        self.sets.version() + self.infos.version()
    }

    pub(crate) fn admitted(&self) -> usize {
        self.sets.admitted() + self.tokens.admitted()
    }

    /// How many label sets are in overflow, by service.
    pub(crate) fn overflowed(&self) -> impl Iterator<Item = (Option<&Arc<str>>, usize)> {
        // The job label cannot serve as the service: it may include the namespace.
        let infos = self.infos.overflowed().map(|(_, sets)| (None, sets));
        self.sets.overflowed().chain(infos).chain(self.tokens.overflowed())
    }
}

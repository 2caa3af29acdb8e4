//! Tokens of calls to language models, by service and model: the metrics `traces_llm_*_tokens_total`.

use std::sync::Arc;

use hashbrown::HashMap;
use model::llm::duplicates::Span;
use model::llm::recent::RecentCalls;
use model::llm::{CACHE_WRITE, Step, Steps, TokenTally};

use crate::label_sets::{LabelSets, Now, SetSize};
use crate::memory::{Budgets, Reservation};
use crate::options::Options;
use crate::page_text::PageText;
use crate::resource::Resource;
use crate::series::{Labels, Series, Value};
use crate::slice::Slice;
use crate::span_labels::SERVICE;
use crate::weights::{Weights, spans};

/// The spans that a tenant's [`Deduplicator`] remembers, about 2 MB, and while memory is short.
const RECENT_SPANS_MAX: usize = 16 << 10;
const RECENT_SPANS_MIN: usize = 256;

/// The position of each of [`METRICS`] for [`model::llm::Call::count`].
const POSITIONS: [usize; 4] = [0, 1, 2, CACHE_WRITE];
const METRICS: [&str; 4] = [
    "traces_llm_input_tokens_total",
    "traces_llm_output_tokens_total",
    "traces_llm_cached_tokens_total",
    "traces_llm_cache_write_tokens_total",
];

/// Counts a request once, whichever slices its spans are in.
#[derive(Debug)]
pub(crate) struct Deduplicator {
    recent: RecentCalls,
    memory: Reservation,
}

impl Deduplicator {
    pub(crate) fn new(budgets: &Budgets) -> Self {
        Self {
            recent: RecentCalls::default(),
            memory: budgets.memory.force_reserve(0),
        }
    }

    /// The contributions of the calls among the ascending `accepted` rows.
    pub(crate) fn add(&mut self, slice: &Slice<'_>, steps: &Steps, accepted: &[u32]) -> Vec<(u32, TokenTally)> {
        let table = slice.table;
        let trace = |row: u32| table.traces()[table.trace()[row as usize] as usize];
        let is_accepted = |row: u32| accepted.binary_search(&row).is_ok();
        for (row, _) in steps.calls().filter(|(row, _)| is_accepted(*row)) {
            self.recent.expect(trace(row));
        }
        if self.recent.is_empty() {
            return Vec::new();
        }
        let span = |row: u32| Span {
            row,
            id: table.span_id()[row as usize],
            parent: table.parent_span_id()[row as usize],
            start_unix_nanos: table.start_unix_nanos()[row as usize],
            duration_nanos: table.duration_nanos()[row as usize],
            step: steps
                .at(row)
                .filter(|step| !matches!(step, Step::Call(_)) || is_accepted(row))
                .cloned(),
        };
        let rows =
            (slice.start..slice.end).filter(|row| self.recent.wants(&trace(*row)) && !table.completion(*row).is_part());
        let batch = rows.map(|row| (trace(row), span(row))).collect();
        let counted = self.recent.add(batch);
        let fits = self.memory.change(self.recent.heap_bytes());
        self.shrink_to(if fits { RECENT_SPANS_MAX } else { RECENT_SPANS_MIN });
        counted
    }

    pub(crate) fn shrink_to(&mut self, spans_max: usize) {
        self.recent.shrink_to(spans_max);
        self.memory.resize(self.recent.heap_bytes());
    }
}

/// Each value has the weighted tokens of [`METRICS`].
pub(crate) type TokenSets = LabelSets<[u128; 4]>;

impl TokenSets {
    /// Counts the result of [`Deduplicator::add`].
    pub(crate) fn count_tokens(
        &mut self,
        slice: &Slice<'_>,
        (steps, calls): (&Steps, &[(u32, TokenTally)]),
        weights: &Weights,
        options: &Options,
        now: Now,
    ) {
        let mut known = HashMap::new();
        for (row, tally) in calls {
            let Some(Step::Call(call)) = steps.at(*row) else {
                continue;
            };
            let resource = slice.table.resource()[*row as usize];
            let set = *known.entry((resource, &call.model)).or_insert_with(|| {
                let resource = Resource::read(slice.table.resources().get(resource));
                let service = resource.get("service.name").cloned().unwrap_or_default();
                let labels = Labels::new(vec![
                    (SERVICE.into(), service),
                    ("model".into(), Arc::clone(&call.model)),
                ]);
                let text = METRICS
                    .into_iter()
                    .fold(PageText::default(), |text, name| text.single(name));
                self.admit(labels, options.label_sets_max(), SetSize { heap: 0, text }, now, || {
                    [0; 4]
                })
            });
            let weight = u128::from(weights.of((row - slice.start) as usize));
            for (sum, position) in self.count(set, now).into_iter().flatten().zip(POSITIONS) {
                *sum = sum.saturating_add(weight * u128::from(tally[2 + 2 * position]));
            }
        }
    }

    pub(crate) fn collect_tokens(&mut self, options: &Options, now: Now, is_last: bool, out: &mut Vec<Series>) {
        let names = METRICS.map(Arc::from);
        for set in self.iter_mut() {
            let is_new = set.start.is_zero(now, options.interval) && !is_last;
            for (name, sum) in names.iter().zip(set.value) {
                let value = Value::Counter(if is_new { 0.0 } else { sum as f64 * spans(1) });
                out.push(Series::new(name, &set.labels, set.start.started_ms, value));
            }
        }
    }
}

//! Tokens of calls to language models, by service and model: the metrics `traces_llm_*_tokens_total`.

use std::sync::Arc;

use hashbrown::HashMap;
use model::llm::{Step, Steps};

use crate::label_sets::{LabelSets, Now, SetSize};
use crate::options::Options;
use crate::page_text::PageText;
use crate::resource::Resource;
use crate::series::{Labels, Series, Value};
use crate::slice::Slice;
use crate::span_labels::SERVICE;
use crate::weights::{Weights, spans};

/// In the order of [`model::llm::Tokens`].
const METRICS: [&str; 3] = [
    "traces_llm_input_tokens_total",
    "traces_llm_output_tokens_total",
    "traces_llm_cached_tokens_total",
];

/// Each value has the weighted tokens of [`METRICS`].
pub(crate) type TokenSets = LabelSets<[u128; 3]>;

impl TokenSets {
    /// Counts the model calls among `rows`.
    pub(crate) fn count_tokens(
        &mut self,
        slice: &Slice<'_>,
        (steps, rows): (&Steps, &[u32]),
        weights: &Weights,
        options: &Options,
        now: Now,
    ) {
        let mut known = HashMap::new();
        for row in rows {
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
                    [0; 3]
                })
            });
            let weight = u128::from(weights.of((row - slice.start) as usize));
            for (sum, tokens) in self.count(set, now).into_iter().flatten().zip(call.tokens) {
                *sum = sum.saturating_add(weight * u128::from(tokens.unwrap_or(0)));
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

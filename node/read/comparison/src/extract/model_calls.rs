//! The facts of a request's calls to language models: their number, tokens and models.

use hashbrown::HashMap;
use model::llm::Step;
use query::Result;
use query::value::Static;

use super::{Extraction, Grain};
use crate::facts::Fact;

impl Extraction<'_> {
    /// Returns a request, a fact and a part of its value, ascending by request. The models are added to `by_request`, but for
    /// whole traces, which have all their attributes as facts.
    pub(super) fn model_calls(&mut self, grain: Grain, by_request: &mut [Vec<u32>]) -> Result<Vec<(usize, u32, f32)>> {
        let (steps, mut values, mut models) = (self.reader.steps()?, Vec::new(), HashMap::new());
        if steps.is_empty() {
            return Ok(values);
        }
        let facts =
            [Fact::Steps, Fact::InputTokens, Fact::OutputTokens].map(|fact| self.found.requests.facts.intern(&fact));
        for (request, extent) in self.extents.iter().enumerate() {
            let spans = &self.spans[extent.clone()];
            for span in spans {
                let is_own = grain == Grain::Trace || !self.is_remote(span.row, spans[0].row);
                let Some(Step::Call(call)) = steps.at(span.row).filter(|_| is_own) else {
                    continue;
                };
                let counts = facts.into_iter().zip([Some(1), call.tokens[0], call.tokens[1]]);
                values.extend(counts.filter_map(|(fact, count)| Some((request, fact, count? as f32))));
                if grain != Grain::Trace {
                    by_request[request].push(*models.entry(&call.model).or_insert_with(|| {
                        let fact = Fact::attribute("llm:model", &Static::str(&call.model).to_string());
                        self.found.requests.facts.intern(&fact)
                    }));
                }
            }
        }
        Ok(values)
    }
}

//! Folds the excess span names of a sample into patterns ([`conventions::folded_names`]), so that their requests can be compared.

use std::collections::BTreeMap;

use conventions::folded_names;
use hashbrown::HashMap;

use super::{Fact, Operation, Request, Requests, Sums};

impl Fact {
    fn span_name_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Calls(spans) | Self::Retries(spans) | Self::Time(spans) => Some(&mut spans.name),
            Self::Error { spans, .. } | Self::RoundTrip { spans, .. } | Self::Failure { spans, .. } => {
                Some(&mut spans.name)
            }
            Self::Transit { call: name, .. }
            | Self::Reaches(name)
            | Self::Statement { name, .. }
            | Self::Example { name, .. } => Some(name),
            _ => None,
        }
    }
}

impl Requests {
    #[must_use]
    pub fn with_folded_names(self) -> Self {
        let folded = self.names_to_fold();
        if folded.is_empty() {
            return self;
        }
        let mut result = Self::default();
        let mut sums = Sums::default();
        let mut numbers = HashMap::new();
        for request in &self.rows {
            let operation = self.operation_of(request);
            let fold = |name: &String| {
                folded
                    .get(&*operation.service)
                    .and_then(|names| names.get(&**name))
                    .unwrap_or(name)
                    .clone()
            };
            sums.from = sums.values.len();
            for &(fact, value) in self.values_of(request) {
                let number = *numbers.entry((request.operation, fact)).or_insert_with(|| {
                    let mut fact = self.facts[fact].clone();
                    fact.span_name_mut().into_iter().for_each(|name| *name = fold(name));
                    result.facts.intern(&fact)
                });
                match self.facts[fact].measure().is_maximum() {
                    true => sums.raise(number, value),
                    false => *sums.of(number) += value,
                }
            }
            let operation = result.operations.intern(&Operation {
                name: fold(&operation.name),
                ..operation.clone()
            });
            result.rows.push(Request {
                operation,
                values: sums.from..sums.values.len(),
                ..*request
            });
        }
        Self {
            values: sums.values,
            ..result
        }
    }

    /// By the service of a request.
    fn names_to_fold(&self) -> BTreeMap<&str, BTreeMap<&str, String>> {
        let mut uses = HashMap::<_, u64>::new();
        for request in &self.rows {
            self.values_of(request)
                .iter()
                .for_each(|(fact, _)| *uses.entry((request.operation, *fact)).or_default() += 1);
        }
        let mut services = BTreeMap::<&str, BTreeMap<&str, u64>>::new();
        for ((operation, fact), count) in uses {
            let Operation { service, name, .. } = &self.operations[operation];
            let name = self.facts[fact].spans().map_or(name, |spans| &spans.name);
            *services.entry(service).or_default().entry(name).or_default() += count;
        }
        services
            .into_iter()
            .map(|(service, names)| (service, folded_names(&names)))
            .filter(|(_, names)| !names.is_empty())
            .collect()
    }
}

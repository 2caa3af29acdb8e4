//! Folds the excess span names of a sample into patterns ([`conventions::folded_names`]), so that their requests can be compared.

use std::collections::BTreeMap;

use conventions::{ID, OTHER, folded_names};
use hashbrown::HashMap;
use query::value::Static;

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
    pub(crate) fn with_folded_names(self) -> Self {
        let folded = self.names_to_fold();
        if folded.is_empty() {
            return self;
        }
        let mut result = Self::default();
        let mut sums = Sums::new();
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

/// A TraceQL condition for at least the spans of this name or pattern. Unlike [`name_condition`], it needs neither classification
/// nor a regular expression, of which a query may have only a few.
pub(crate) fn loose_name_condition(name: &str) -> String {
    let before_id = name.split_once(ID).map(|(prefix, _)| prefix);
    let Some(prefix) = before_id.or(name.strip_suffix(OTHER)) else {
        return name_condition("name", name);
    };
    let last = format!("{prefix}{}", char::MAX);
    format!("name >= {} && name < {}", Static::str(prefix), Static::str(&last))
}

/// The TraceQL condition for the spans whose `field` has this name, which may be a pattern.
pub fn name_condition(field: &str, name: &str) -> String {
    match name.strip_suffix(OTHER) {
        Some(prefix) => {
            let escaped = prefix.replace(|c: char| !c.is_alphanumeric() && !matches!(c, '/' | ' '), ".");
            format!("{field} =~ {}", Static::str(&format!("{escaped}.*")))
        }
        None if name.contains(ID) => format!("span:operationPattern = {}", Static::str(name)),
        None => format!("{field} = {}", Static::str(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_query_can_select_many_patterns() {
        let names = (0..24).flat_map(|number| [format!("GET /v{number}/{ID}/cart"), format!("job{number} {OTHER}")]);
        let conditions = Vec::from_iter(names.map(|name| format!("({})", loose_name_condition(&name))));
        assert!(conditions[0].starts_with(r#"(name >= "GET /v0/" && name < "GET /v0/"#));
        query::parse(&format!("{{ {} }}", conditions.join(" || "))).unwrap();
    }
}

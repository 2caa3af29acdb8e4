//! Names a server span by its `http.route` if its own name lacks that: Sentry's has the path, and Lambda's the function.

use conventions::METHODS;
use hashbrown::HashMap;

use crate::Classifier;
use crate::attributes::Mark;
use crate::span::{Name, Span};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Endpoint {
    name: u32,
    method: u32,
    route: u32,
}

impl Classifier {
    pub(crate) fn name_by_routes(&mut self, spans: &mut [Span]) {
        let mut known = HashMap::new();
        for span in spans.iter_mut().filter(|span| span.facts.route != 0) {
            if span.ruled.has_operation || span.facts.has(Mark::GraphQlOperation) {
                continue;
            }
            let endpoint = Endpoint {
                name: span.name.text,
                method: span.facts.method.text,
                route: span.facts.route,
            };
            if let Some(operation) = *known.entry(endpoint).or_insert_with(|| self.routed_name(endpoint)) {
                span.operation = Name {
                    is_health_check: operation.is_health_check.or(span.name.is_health_check),
                    ..operation
                };
            }
        }
    }

    fn routed_name(&mut self, endpoint: Endpoint) -> Option<Name> {
        let name = self.text(endpoint.name);
        let route = self.text(endpoint.route);
        if name.contains(route.trim_start_matches('/')) {
            return None;
        }
        let method = name.split(' ').find(|word| METHODS.contains(word));
        let operation = format!("{} {route}", method.unwrap_or(self.text(endpoint.method)));
        Some(self.name(operation.trim_start().as_bytes()))
    }
}

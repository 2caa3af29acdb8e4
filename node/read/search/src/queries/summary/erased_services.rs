//! Services whose every trace `erase` matches. Their names are erased text, so summaries count their spans unnamed.

use block::summary::{Group, Service};
use query::TraceSelector;
use query::budget::Budget;
use summaries::table_of;

use crate::chunk::TableChunk;

/// The queries of `erase` that read nothing but the service's name.
#[derive(Debug, Clone, Default)]
pub struct ErasedServices(Vec<TraceSelector>);

impl ErasedServices {
    pub fn new(rules: &[String]) -> Self {
        let selectors = rules.iter().filter_map(|rule| TraceSelector::parse(rule).ok());
        Self(selectors.filter(TraceSelector::reads_only_service).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.0.iter().any(|selector| {
            let found = table_of(&[&Group::new(Service::Named(name.into()), 0, 0)], None)
                .and_then(|table| selector.select(&TableChunk::new(&table), &|_| false, &Budget::default()));
            found.is_ok_and(|found| !found.is_empty())
        })
    }
}

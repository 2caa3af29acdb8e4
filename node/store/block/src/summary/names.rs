//! The services and operations that a summary names.
//!
//! Erasure finds a block by its rows, so a name must not stay in the summary of a block that loses its last such row.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};

use super::{Operation, Service, Summaries, service_of};
use crate::error::Result;
use crate::rows::RowsView;

/// A service alone, or with a span name.
pub(crate) type Name = (Service, Option<Arc<[u8]>>);

#[derive(Debug, Clone)]
pub(crate) struct Names(pub HashSet<Name>);

impl Names {
    pub(crate) fn of(summaries: &Summaries) -> Self {
        let groups = summaries.hours.groups.iter().chain(&summaries.fine.groups);
        let of_spans = groups.flat_map(|group| [None, group.name.clone()].map(|name| (group.service.clone(), name)));
        let of_calls = summaries
            .usage
            .iter()
            .flat_map(|usage| usage.0.keys())
            .map(|group| (group.0.clone(), None));
        let has_text = |(service, name): &Name| name.is_some() || matches!(service, Service::Named(_));
        Self(of_spans.chain(of_calls).filter(has_text).collect())
    }

    /// Removes the names that these rows have, and returns each with its first row.
    pub(crate) fn remove(
        &mut self,
        source: &RowsView<'_>,
        rows: impl Iterator<Item = usize>,
    ) -> Result<Vec<(Name, usize)>> {
        let mut removed = Vec::new();
        if self.0.is_empty() {
            return Ok(removed);
        }
        let wanted: HashSet<_> = self.0.iter().filter_map(|(_, name)| name.clone()).collect();
        let names: Vec<_> = source.names.iter().map(|name| wanted.get(name)).collect();
        let wants_services = self.0.iter().any(|(_, name)| name.is_none());
        let (mut seen, mut services) = (HashSet::new(), HashMap::new());
        for row in rows {
            let (resource, name) = (source.resource[row], names[source.name[row] as usize]);
            if !(name.is_some() || wants_services) || !seen.insert((resource, name.and(Some(source.name[row])))) {
                continue;
            }
            if !services.contains_key(&resource) {
                services.insert(resource, service_of(source.resources.get(resource as usize))?);
            }
            for name in [None, name.cloned()] {
                removed.extend(self.0.take(&(services[&resource].clone(), name)).zip(Some(row)));
            }
        }
        Ok(removed)
    }

    pub(crate) fn into_operations(self) -> HashSet<Operation> {
        self.0
            .into_iter()
            .filter_map(|(service, name)| Some((service, name?)))
            .collect()
    }
}

//! Folds each service's excess of span names into patterns, so that it takes no room from other services.

use std::collections::BTreeMap;
use std::sync::Arc;

use conventions::{NAMES_MAX, folded_names};

use super::{Group, Summary};

impl Summary {
    pub(super) fn spans_by_group(&self) -> Vec<u64> {
        let mut spans = vec![0_u64; self.groups.len()];
        for cell in self
            .cells
            .iter()
            .filter(|cell| !self.groups[cell.group as usize].has_sums())
        {
            spans[cell.group as usize] = spans[cell.group as usize].saturating_add(cell.spans);
        }
        spans
    }

    /// The groups must ascend. A service's rarest folded name is dropped instead: by spans without a name, readers of every
    /// version know that the summary is not exact by name.
    pub(super) fn fold_names(&mut self) {
        fn name_of(group: &Group) -> Option<&str> {
            str::from_utf8(group.name.as_deref()?).ok()
        }
        if self.groups.len() <= NAMES_MAX {
            return;
        }
        let counted = Vec::from_iter(self.groups.iter().zip(self.spans_by_group()));
        let mut renamed = BTreeMap::new();
        for of_service in counted
            .chunk_by(|(a, _), (b, _)| a.service == b.service)
            .filter(|groups| groups.len() > NAMES_MAX)
        {
            let mut spans = BTreeMap::<&str, u64>::new();
            for (name, count) in of_service
                .iter()
                .filter_map(|(group, count)| Some((name_of(group)?, count)))
            {
                let sum = spans.entry(name).or_default();
                *sum = sum.saturating_add(*count);
            }
            let folded = folded_names(&spans);
            let is_marked = of_service
                .iter()
                .any(|(group, _)| group.details.is_some() && group.name.is_none());
            let dropped = folded.keys().min_by_key(|name| spans[*name]).filter(|_| !is_marked);
            let (Group { service, .. }, _) = of_service[0];
            for (name, pattern) in &folded {
                renamed.insert(
                    (service.clone(), Arc::from(name.as_bytes())),
                    (Some(name) != dropped).then(|| Arc::from(pattern.as_bytes())),
                );
            }
        }
        if !renamed.is_empty() {
            self.regroup(|group| {
                if let Some(name) = group.operation().and_then(|operation| renamed.get(&operation)) {
                    group.name.clone_from(name);
                }
            });
        }
    }
}

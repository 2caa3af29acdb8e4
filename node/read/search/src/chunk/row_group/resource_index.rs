//! Finds the resources of a block by the text of one attribute. Without it, each of a hundred row groups compares thousands of pods.

use std::sync::Arc;

use model::Value;
use model::column::Dict;

#[derive(Debug)]
pub(super) struct ResourceIndex {
    /// By resource.
    values: Arc<Dict>,
    /// The resources with the attribute, ascending by its text.
    sorted: Vec<usize>,
}

impl ResourceIndex {
    /// `None` if a value is not a string.
    pub(super) fn new(values: Arc<Dict>) -> Option<Self> {
        let Dict::Values(all) = &*values else { return None };
        let mut sorted = Vec::from_iter((0..all.len()).filter(|id| all[*id].is_some()));
        sorted.sort_by_key(|id| text_of(&values, *id));
        let are_strings = sorted.iter().all(|id| text_of(&values, *id).is_some());
        are_strings.then_some(Self { values, sorted })
    }

    pub(super) fn resources_with(&self, text: &str) -> &[usize] {
        let rest = &self.sorted[self
            .sorted
            .partition_point(|id| text_of(&self.values, *id) < Some(text))..];
        &rest[..rest.partition_point(|id| text_of(&self.values, *id) == Some(text))]
    }
}

fn text_of(values: &Dict, id: usize) -> Option<&str> {
    match values {
        Dict::Values(values) if let Some(Value::String(text)) = &values[id] => Some(text),
        _ => None,
    }
}

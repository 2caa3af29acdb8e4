//! Keeps the attribute values of a block's resources and scopes in the decoded cache, where they outlive the open block.
//!
//! With thousands of pods, an open block takes megabytes, and the recent blocks do not all fit into the block cache. Decoding their
//! resources is most of the cost of opening them again, while the few attributes that queries use take kilobytes.

use std::sync::Arc;

use hashbrown::HashMap;
use model::Value;
use model::column::{ColumnRef, Dict};

use super::RowGroupChunk;
use crate::caches::decoded_cache::{Decoded, DecodedCache, Key, Part};

/// A value for each resource or scope; `None` if none of them has one.
type ByOwner = Option<Arc<Dict>>;

/// [`ByOwner`] with each string stored once.
struct Packed {
    /// By owner: an index into `distinct`.
    ids: Vec<u32>,
    distinct: Dict,
}

fn values_of(dict: &Dict) -> &[Option<Value>] {
    match dict {
        Dict::Values(values) => values,
        Dict::Bytes { .. } => unreachable!("the attributes of owners are decoded to values"),
    }
}

impl Packed {
    fn new(by_owner: &ByOwner) -> Self {
        let mut distinct = vec![None];
        let mut add = |value: &Option<Value>| {
            distinct.push(value.clone());
            distinct.len() as u32 - 1
        };
        let mut strings = HashMap::new();
        let values = by_owner.as_deref().map(values_of).unwrap_or_default();
        let ids = Vec::from_iter(values.iter().map(|value| match value {
            None => 0,
            Some(Value::String(text)) => *strings.entry(text).or_insert_with(|| add(value)),
            Some(_) => add(value),
        }));
        Self {
            ids,
            distinct: Dict::Values(distinct),
        }
    }

    fn unpack(&self) -> ByOwner {
        let distinct = values_of(&self.distinct);
        let values = self.ids.iter().map(|id| distinct[*id as usize].clone());
        (!self.ids.is_empty()).then(|| Arc::new(Dict::Values(values.collect())))
    }

    fn heap_bytes(&self) -> usize {
        size_of_val(&*self.ids) + self.distinct.heap_bytes()
    }
}

impl RowGroupChunk {
    /// The values of each of `columns`. Unless all are cached, they come from `decode`.
    pub(super) fn cached_owner_values(
        &self,
        columns: &[ColumnRef],
        decode: &dyn Fn() -> query::Result<Vec<ByOwner>>,
    ) -> query::Result<Vec<ByOwner>> {
        if let Some(all) = columns
            .iter()
            .map(|column| self.packed(column))
            .collect::<Option<Vec<_>>>()
        {
            return Ok(all.iter().map(|packed| packed.unpack()).collect());
        }
        let decoded = decode()?;
        for (column, values) in columns.iter().zip(&decoded) {
            if let Some((cache, key)) = self.owner_entry(column) {
                let note = Arc::new(Packed::new(values));
                let bytes = note.heap_bytes();
                cache.keep(key, Decoded::Note { note, bytes }, Arc::default());
            }
        }
        Ok(decoded)
    }

    fn packed(&self, column: &ColumnRef) -> Option<Arc<Packed>> {
        let (cache, key) = self.owner_entry(column)?;
        match cache.get(&key)?.decoded {
            Decoded::Note { note, .. } => note.downcast().ok(),
            _ => None,
        }
    }

    fn owner_entry(&self, column: &ColumnRef) -> Option<(&DecodedCache, Key)> {
        let (cache, key) = self.cache_entry(&Part::OwnerValues(column.clone()))?;
        let offset = self.block.index().fences().first()?.offset;
        Some((cache, Key { offset, ..key }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_keeps_every_value_and_stores_a_string_once() {
        let value = |pod: i64| match pod {
            0 => None,
            1 => Some(Value::Int(pod)),
            _ => Some(Value::String(format!("service-{}", pod % 3))),
        };
        let values = Vec::from_iter((0..1_000).map(value));
        let packed = Packed::new(&Some(Arc::new(Dict::Values(values.clone()))));
        assert_eq!(values_of(&packed.unpack().unwrap()), values);
        assert_eq!(values_of(&packed.distinct).len(), 5);
        assert!(Packed::new(&None).unpack().is_none());
    }
}

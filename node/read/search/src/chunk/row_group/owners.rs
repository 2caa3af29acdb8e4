//! Reads the attributes of resources and scopes for the rows of a row group.
//!
//! Each attribute is decoded once for a block. Its values are kept with the open block, and in the cache, where they outlive the
//! block. With thousands of pods, an open block takes megabytes, and the recent blocks do not all fit into the block cache. Decoding
//! their resources is most of the cost of opening them again, while the few attributes that queries use take kilobytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use block::Field;
use hashbrown::HashMap;
use model::Scope;
use model::column::nested::{self, ResourceField};
use model::column::{Column, ColumnRef, Dict};
use query::source::{Chunk as _, Resources};
use shard::read::cache::Kind;

use super::{FEW_ROWS, RowGroupChunk};
use crate::caches::row_groups::{Cached, Part, RowGroupKey};
use crate::chunk::owner_values::OwnerValues;
use crate::chunk::{RESOURCE_ATTRIBUTES, SCOPE_ATTRIBUTES, corrupt, renumber};

/// The most attributes that are kept with an open block, since queries choose the keys.
const KEYS_MAX: usize = 256;
/// The most bytes of attributes that are kept with an open block, unless a single attribute has more.
const BYTES_MAX: usize = 2 << 20;
/// More attributes may not stay cached until they are read.
const BATCHED_KEYS_MAX: usize = 16;

/// An attribute of the resources or scopes of a whole block, cached under its first row group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OwnerValuesPart(ColumnRef);

impl Part for OwnerValuesPart {
    type Value = Arc<OwnerValues>;
    const KIND: Kind = Kind::OwnerValues;

    fn heap_bytes(&self, values: &Self::Value) -> usize {
        values.heap_bytes()
    }
}

/// The attributes that are kept with an open block.
#[derive(Debug, Default)]
pub(super) struct KeptValues {
    by_column: HashMap<ColumnRef, Arc<OwnerValues>>,
    bytes: usize,
}

impl KeptValues {
    fn insert(&mut self, column: ColumnRef, values: &Arc<OwnerValues>) {
        let bytes = values.heap_bytes();
        if self.by_column.len() >= KEYS_MAX || self.bytes + bytes > BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += bytes;
        self.by_column.insert(column, Arc::clone(values));
    }
}

impl RowGroupChunk {
    /// An attribute of the block's resources or scopes; `None` if none of them has it.
    pub(super) fn owner_values(&self, scope: Scope, key: &Arc<str>) -> query::Result<Option<Arc<OwnerValues>>> {
        let mut values = self.owner_attributes(scope, std::slice::from_ref(key))?;
        Ok(values.pop().filter(|values| !values.is_absent()))
    }

    /// Decodes the attributes of resources among `columns` in one pass, instead of one for each.
    pub(super) fn expect_resources(&self, columns: &[ColumnRef]) -> query::Result<()> {
        let keys = Vec::from_iter(columns.iter().filter_map(|column| match column {
            ColumnRef::Attribute(Scope::Resource, key) => Some(Arc::clone(key)),
            _ => None,
        }));
        if (2..=BATCHED_KEYS_MAX).contains(&keys.len()) {
            self.owner_attributes(Scope::Resource, &keys)?;
        }
        Ok(())
    }

    fn owner_attributes(&self, scope: Scope, keys: &[Arc<str>]) -> query::Result<Vec<Arc<OwnerValues>>> {
        let column_of = |key: &Arc<str>| ColumnRef::Attribute(scope, Arc::clone(key));
        // The lock is held while decoding, because the other threads of a scan need the same keys.
        let kept = &mut *self.attribute_cache().owner_values.lock();
        let cached = Vec::from_iter(keys.iter().map(|key| self.cached_values(kept, column_of(key))));
        let missing = BTreeSet::from_iter(
            keys.iter()
                .zip(&cached)
                .filter_map(|(key, known)| known.is_none().then_some(key)),
        );
        let mut decoded = HashMap::new();
        if !missing.is_empty() {
            let texts = Vec::from_iter(missing.iter().map(|key| key.as_ref()));
            for (key, values) in missing.iter().copied().zip(self.decode_attributes(scope, &texts)?) {
                decoded.insert(key, self.cache_values(kept, column_of(key), values));
            }
        }
        let pairs = keys.iter().zip(cached);
        Ok(pairs
            .map(|(key, known)| known.unwrap_or_else(|| Arc::clone(&decoded[key])))
            .collect())
    }

    fn decode_attributes(&self, scope: Scope, keys: &[&str]) -> query::Result<Vec<OwnerValues>> {
        let owners = self.block.index().owners();
        let (blobs, number) = match scope {
            Scope::Resource => (owners.resources.view(), RESOURCE_ATTRIBUTES),
            _ => (owners.scopes.view(), SCOPE_ATTRIBUTES),
        };
        OwnerValues::decode((0..blobs.len()).map(|id| blobs.get(id)), number, keys)
            .map_err(|error| corrupt("owners of a block", error))
    }

    /// For each row, the string field `number` of its instrumentation scope.
    pub(super) fn scope_text(
        &self,
        column: &ColumnRef,
        number: u32,
        rows: Option<&[u32]>,
    ) -> query::Result<Vec<Column>> {
        let mut kept = self.attribute_cache().owner_values.lock();
        let values = match self.cached_values(&mut kept, column.clone()) {
            Some(cached) => cached,
            None => {
                let scopes = self.block.index().owners().scopes.view();
                let texts =
                    nested::resource_values((0..scopes.len()).map(|id| scopes.get(id)), ResourceField::Text(number))
                        .map_err(|error| corrupt("instrumentation scopes of a block", error))?;
                self.cache_values(&mut kept, column.clone(), OwnerValues::of_each(texts))
            }
        };
        drop(kept);
        self.owner_column(Field::Scope, &values, rows)
    }

    /// For each of `rows`, or else of all, the value of its resource or scope.
    pub(super) fn owner_column(
        &self,
        field: Field,
        values: &OwnerValues,
        rows: Option<&[u32]>,
    ) -> query::Result<Vec<Column>> {
        if values.is_absent() {
            return Ok(Vec::new());
        }
        Ok(vec![
            values.column(rows, self.owner_ids(field, values.codes().len(), rows)?),
        ])
    }

    fn owner_ids(&self, field: Field, owners: usize, rows: Option<&[u32]>) -> query::Result<Vec<u32>> {
        let read = |rows| self.fetch_fields(&[field], |row_group| row_group.owner_ids(field, owners, rows));
        match rows {
            Some(many) if many.len() * FEW_ROWS > self.row_count() => {
                read(None).map(|all| many.iter().map(|row| all[*row as usize]).collect())
            }
            _ => read(rows),
        }
    }

    /// See [`query::source::Chunk::resources_at`]; `None` stands for all rows.
    pub(super) fn read_resources(&self, keys: &[Arc<str>], rows: Option<&[u32]>) -> query::Result<Option<Resources>> {
        let attributes = self.owner_attributes(Scope::Resource, keys)?;
        let Some(count @ 1..) = attributes.iter().map(|values| values.codes().len()).max() else {
            return Ok(None);
        };
        let mut ids = self.owner_ids(Field::Resource, count, rows)?;
        let used = renumber(&mut ids, count);
        let values = Vec::from_iter(attributes.iter().map(|values| {
            let of_used = used.iter().map(|id| values.get(*id).cloned());
            (!values.is_absent()).then(|| Arc::new(Dict::Values(of_used.collect())))
        }));
        Ok(Some(Resources { ids, values }))
    }

    fn cached_values(&self, kept: &mut KeptValues, column: ColumnRef) -> Option<Arc<OwnerValues>> {
        if let Some(known) = kept.by_column.get(&column) {
            return Some(Arc::clone(known));
        }
        let values = self.fetch_context.caches.get(&self.owner_key(&column)?)?.value;
        kept.insert(column, &values);
        Some(values)
    }

    fn cache_values(&self, kept: &mut KeptValues, column: ColumnRef, values: OwnerValues) -> Arc<OwnerValues> {
        let shared = Arc::new(values);
        if let Some(key) = self.owner_key(&column) {
            let cached = Cached {
                value: Arc::clone(&shared),
                read_columns: Arc::default(),
            };
            self.fetch_context.caches.insert(key, cached);
        }
        kept.insert(column, &shared);
        shared
    }

    fn owner_key(&self, column: &ColumnRef) -> Option<RowGroupKey<OwnerValuesPart>> {
        let key = self.cache_key(OwnerValuesPart(column.clone()))?;
        let offset = self.block.index().fences().first()?.offset;
        Some(RowGroupKey { offset, ..key })
    }
}

//! Attribute names of a row group, listed strings, and attribute values of resources and scopes, cached per open block.

use std::sync::{Arc, OnceLock, Weak};

use block::{AttributeKey, Field};
use hashbrown::HashMap;
use model::column::Dict;
use model::{Scope, Value, ValueType};
use parking_lot::Mutex;
use query::source::{ColumnRef, ValueTest};

use super::resource_index::ResourceIndex;
use super::{RowGroupChunk, read_error};
use crate::caches::names::{CachedList, NameList};
use crate::chunk::{RESOURCE_ATTRIBUTES, SCOPE_ATTRIBUTES, corrupt, nested};

/// Per scope and key: one value per owner, or `None` when no owner has the attribute.
type OwnerValues = HashMap<(Scope, Arc<str>), Option<Arc<Dict>>>;

/// The cached attribute keys, by row group and scope.
type CachedKeys = HashMap<(usize, Scope), Weak<CachedList>>;

/// Maximum number of resource and scope keys cached per block.
const OWNER_KEYS_MAX: usize = 256;
/// Maximum number of values cached per block, 32 bytes or more each. A block may have as many resources as spans.
const OWNER_VALUES_MAX: usize = 64 * 1024;
/// Maximum number of lists of strings cached per block; the index bounds each to 64 KiB.
const LISTS_MAX: usize = 8;

/// Attached to an open block, and shared by all its row groups.
#[derive(Debug, Default)]
struct AttributeCache {
    owner_values: Mutex<OwnerValues>,
    /// Cleared together with `owner_values`, whose values they share.
    resource_indexes: Mutex<HashMap<Arc<str>, Option<Arc<ResourceIndex>>>>,
    listed_texts: Mutex<HashMap<ColumnRef, Option<Arc<Dict>>>>,
    keys: Mutex<CachedKeys>,
    services_are_strings: OnceLock<bool>,
}

fn dictionary(texts: &[Box<[u8]>]) -> Arc<Dict> {
    let (mut offsets, mut bytes) = (vec![0], Vec::new());
    for text in texts {
        bytes.extend_from_slice(text);
        offsets.push(bytes.len() as u32);
    }
    Arc::new(Dict::Bytes { offsets, bytes })
}

impl RowGroupChunk {
    fn attribute_cache(&self) -> &AttributeCache {
        self.block.attachment()
    }

    /// Values of a resource or scope attribute per owner, decoded once.
    pub(super) fn owner_values(&self, scope: Scope, key: &Arc<str>) -> query::Result<Option<Arc<Dict>>> {
        if let Some(known) = self
            .attribute_cache()
            .owner_values
            .lock()
            .get(&(scope, Arc::clone(key)))
        {
            return Ok(known.clone());
        }
        let decode = || {
            Ok(vec![
                self.block
                    .index()
                    .owner_values(scope, key.as_bytes())
                    .map_err(read_error)?,
            ])
        };
        let mut values = self.cached_owner_values(&[ColumnRef::Attribute(scope, Arc::clone(key))], &decode)?;
        self.keep_owner_values(scope, std::slice::from_ref(key), &values);
        Ok(values.pop().flatten())
    }

    /// `None` unless resources have the attribute, and only as strings.
    pub(super) fn resource_index(&self, key: &Arc<str>) -> Option<Arc<ResourceIndex>> {
        let values = self.owner_values(Scope::Resource, key).ok()??;
        let mut known = self.attribute_cache().resource_indexes.lock();
        known
            .entry(Arc::clone(key))
            .or_insert_with(|| ResourceIndex::new(values).map(Arc::new))
            .clone()
    }

    fn keep_owner_values(&self, scope: Scope, keys: &[Arc<str>], values: &[Option<Arc<Dict>>]) {
        let mut known = self.attribute_cache().owner_values.lock();
        // Queries choose the keys, so the cache needs a bound.
        let count: usize = known
            .values()
            .chain(values)
            .flatten()
            .map(|dict| dict.view().len())
            .sum();
        if known.len() + keys.len() > OWNER_KEYS_MAX || count > OWNER_VALUES_MAX {
            known.clear();
            self.attribute_cache().resource_indexes.lock().clear();
        }
        known.extend(
            keys.iter()
                .map(|key| (scope, Arc::clone(key)))
                .zip(values.iter().cloned()),
        );
    }

    /// Whether a resource attribute can be read from [`Field::Service`], which holds only string values of `service.name`.
    pub(super) fn is_service(&self, key: &str, owners: &Dict) -> bool {
        let is_string = |value: &Option<Value>| matches!(value, Some(Value::String(_)));
        let are_strings = || matches!(owners, Dict::Values(values) if values.iter().all(is_string));
        key == "service.name" && *self.attribute_cache().services_are_strings.get_or_init(are_strings)
    }

    /// [`Self::owner_values`] of several resource attributes, decoded in one pass.
    pub(super) fn resource_values(&self, keys: &[Arc<str>]) -> query::Result<Vec<Option<Arc<Dict>>>> {
        let known = self.attribute_cache().owner_values.lock();
        if let Some(all) = keys
            .iter()
            .map(|key| known.get(&(Scope::Resource, Arc::clone(key))).cloned())
            .collect()
        {
            return Ok(all);
        }
        drop(known);
        let columns = Vec::from_iter(
            keys.iter()
                .map(|key| ColumnRef::Attribute(Scope::Resource, Arc::clone(key))),
        );
        let values = self.cached_owner_values(&columns, &|| {
            let blobs = self.block.index().owners().resources.view();
            let decoded = nested::resource_attributes((0..blobs.len()).map(|id| blobs.get(id)), keys);
            decoded.map_err(|error| corrupt("owners of a block", error))
        })?;
        let count: usize = values.iter().flatten().map(|dict| dict.view().len()).sum();
        if count <= OWNER_VALUES_MAX {
            self.keep_owner_values(Scope::Resource, keys, &values);
        }
        Ok(values)
    }

    /// The block's span names, or the strings of a span attribute, decoded once; `None` if the index lists none.
    pub(super) fn listed_texts(&self, column: &ColumnRef) -> Option<Arc<Dict>> {
        let mut known = self.attribute_cache().listed_texts.lock();
        if let Some(texts) = known.get(column) {
            return texts.clone();
        }
        let index = self.block.index();
        let texts = match column {
            ColumnRef::Name => index.names().map(dictionary),
            ColumnRef::Attribute(Scope::Span, key) => {
                let entry = index.catalogue_entry(&AttributeKey::new(key.as_bytes(), ValueType::String));
                entry.and_then(|(_, entry)| entry.listed.as_deref().map(dictionary))
            }
            _ => None,
        };
        if known.len() >= LISTS_MAX {
            known.clear();
        }
        known.insert(column.clone(), texts.clone());
        texts
    }

    /// The sorted attribute keys of a scope in a row group, if they are cached.
    pub(super) fn cached_keys(&self, group: usize, scope: Scope) -> Option<NameList> {
        let known = self
            .attribute_cache()
            .keys
            .lock()
            .get(&(group, scope))
            .map(Weak::clone)?;
        self.fetch_context.caches.names.find(&known)
    }

    pub(super) fn cache_keys(&self, group: usize, scope: Scope, keys: Vec<Arc<str>>) -> NameList {
        let (list, known) = self.fetch_context.caches.names.keep(self.block.index().tenant(), keys);
        self.attribute_cache().keys.lock().insert((group, scope), known);
        list
    }

    /// See [`query::source::Chunk::keys_with_value`].
    pub(super) fn narrowed_keys(&self, scope: Scope, test: &ValueTest<'_>) -> query::Result<NameList> {
        let (index, keys) = (self.block.index(), self.keys(scope)?);
        let is_in_tail = |key: &str| {
            block::RowGroup::attribute_columns(index, self.group, key.as_bytes()).contains(&Field::Tail.ordinal())
        };
        let kept = match scope {
            Scope::Resource => index
                .resource_keys_with(test.needle, test.may_accept)
                .map_err(read_error)?,
            Scope::Span => {
                let may_match = |key: &[u8]| std::str::from_utf8(key).is_ok_and(|key| (test.may_match)(&key.into()));
                let mut columns = block::RowGroup::searched_columns(index, self.group, test.needle, may_match);
                if keys.iter().any(|key| is_in_tail(key) && (test.may_match)(key)) {
                    columns.push(Field::Tail.ordinal());
                } else if columns.is_empty() {
                    return Ok(keys);
                }
                let sought = (test.needle, test.wants_text);
                self.fetch(&columns, |rows| rows.span_keys_with(&columns, sought, test.may_accept))?
            }
            _ => return Ok(keys),
        };
        Ok(keys
            .iter()
            .filter(|key| kept.contains(key.as_bytes()))
            .cloned()
            .collect())
    }

    /// See [`query::source::Chunk::attribute_key_list`].
    pub(super) fn keys(&self, scope: Scope) -> query::Result<NameList> {
        let index = self.block.index();
        let texts = |keys: Vec<&[u8]>| -> Vec<Arc<str>> {
            let texts = keys.into_iter().filter_map(|key| std::str::from_utf8(key).ok());
            texts.map(Arc::from).collect()
        };
        let resource_keys = |owners: &block::Text, number| {
            let view = owners.view();
            let blobs = (0..view.len()).map(|id| view.get(id));
            nested::resource_keys(blobs, number).map_err(|error| corrupt("owners of a block", error))
        };
        // Keys that are the same for the whole block are cached under row group 0.
        let group = match scope {
            Scope::Event | Scope::Link => return self.nested_keys(scope),
            Scope::Span if !index.lists_span_keys() => self.group,
            Scope::Span | Scope::Resource | Scope::Instrumentation => 0,
        };
        if let Some(known) = self.cached_keys(group, scope) {
            return Ok(known);
        }
        let mut keys = match scope {
            Scope::Resource => resource_keys(&index.owners().resources, RESOURCE_ATTRIBUTES)?,
            Scope::Instrumentation => resource_keys(&index.owners().scopes, SCOPE_ATTRIBUTES)?,
            _ => match index.span_keys() {
                Some(keys) => texts(keys),
                None => {
                    let mut keys = texts(index.known_span_keys());
                    keys.extend(self.open_tail_keys()?);
                    keys
                }
            },
        };
        keys.sort_unstable();
        keys.dedup();
        Ok(self.cache_keys(group, scope, keys))
    }
}

//! Attribute names and listed strings of a row group, cached per open block.

use std::sync::{Arc, OnceLock};

use block::{AttributeKey, Field};
use hashbrown::HashMap;
use model::column::Dict;
use model::{Scope, Value, ValueType};
use parking_lot::Mutex;
use query::source::{ColumnRef, ValueTest};

use super::owners::KeptValues;
use super::pruning::GroupsOfTraces;
use super::{RowGroupChunk, read_error};
use crate::caches::names::{self, NameList, NameListKey};
use crate::chunk::owner_values::OwnerValues;
use crate::chunk::{RESOURCE_ATTRIBUTES, SCOPE_ATTRIBUTES, corrupt, nested};

/// The cached attribute keys, by row group and scope.
type CachedKeys = HashMap<(usize, Scope), NameListKey>;

/// The lists of strings that are cached for a block: those of all its columns, which a condition on any attribute tests in turn, and
/// as many of its overflow. The index bounds their bytes together.
const LISTS_MAX: usize = 2 * block::format::ATTRIBUTE_COLUMNS_MAX;

/// Attached to an open block, and shared by all its row groups.
#[derive(Debug, Default)]
pub(super) struct AttributeCache {
    pub(super) owner_values: Mutex<KeptValues>,
    pub(super) split_groups: Mutex<GroupsOfTraces>,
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
    pub(super) fn attribute_cache(&self) -> &AttributeCache {
        self.block.attachment()
    }

    /// Whether a resource attribute can be read from [`Field::Service`], which holds only string values of `service.name`.
    pub(super) fn is_service(&self, key: &str, owners: &OwnerValues) -> bool {
        let is_string = |value: &Option<Value>| matches!(value, Some(Value::String(_)));
        let are_strings = || owners.distinct().iter().all(is_string);
        key == "service.name" && *self.attribute_cache().services_are_strings.get_or_init(are_strings)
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
        let known = self.attribute_cache().keys.lock().get(&(group, scope)).cloned()?;
        self.fetch_context.caches.get(&known)
    }

    pub(super) fn cache_keys(&self, group: usize, scope: Scope, keys: Vec<Arc<str>>) -> NameList {
        let (known, list) = names::keep(&self.fetch_context.caches, self.block.index().tenant(), keys);
        self.attribute_cache().keys.lock().insert((group, scope), known);
        list
    }

    /// See [`query::source::Chunk::keys_with_value_at`]; `None` stands for all rows.
    pub(super) fn narrowed_keys(
        &self,
        scope: Scope,
        test: &ValueTest<'_>,
        rows: Option<&[u32]>,
    ) -> query::Result<NameList> {
        let (index, keys) = (self.block.index(), self.keys(scope)?);
        let is_in_overflow = |key: &str| {
            block::RowGroup::attribute_columns(index, self.group, key.as_bytes()).contains(&Field::Overflow.ordinal())
        };
        let kept = match scope {
            Scope::Resource => index
                .resource_keys_with(test.needle, test.may_accept)
                .map_err(read_error)?,
            Scope::Span => {
                let may_match = |key: &[u8]| std::str::from_utf8(key).is_ok_and(|key| (test.may_match)(&key.into()));
                let mut columns = block::RowGroup::searched_columns(index, self.group, test.needle, may_match);
                if keys.iter().any(|key| is_in_overflow(key) && (test.may_match)(key)) {
                    columns.push(Field::Overflow.ordinal());
                } else if columns.is_empty() {
                    return Ok(keys);
                }
                let sought = (test.needle, test.wants_text);
                self.fetch(&columns, |fetched| {
                    fetched.span_keys_at(rows, &columns, sought, test.may_accept)
                })?
            }
            _ => return Ok(keys),
        };
        let position = |key: &Vec<u8>| keys.binary_search_by(|known| known.as_bytes().cmp(key)).ok();
        let mut positions = Vec::from_iter(kept.iter().filter_map(position));
        positions.sort_unstable();
        Ok(positions.into_iter().map(|at| Arc::clone(&keys[at])).collect())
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
                    keys.extend(self.open_overflow_keys()?);
                    keys
                }
            },
        };
        keys.sort_unstable();
        keys.dedup();
        Ok(self.cache_keys(group, scope, keys))
    }
}

//! Attributes of spans, resources and scopes as columns of a row group.

use std::sync::{Arc, PoisonError};

use hashbrown::HashSet;
use memchr::memmem::Finder;
use model::casts::to_u32;
use model::column::{Column, Dict, OwnedValues};
use model::{Scope, Value, ValueRef, ValueType};

use super::RowGroup;
use crate::decode::{Chunk, CorruptPage, DataPage};
use crate::error::Result;
use crate::format::PAGE_ROWS;
use crate::index::BlockIndex;
use crate::schema::{AttributeKey, Field};
use crate::section::owner_attribute;

/// A shorter substring is in most columns.
const NEEDLE_BYTES_MIN: usize = 4;
const VALUE_TYPES: [ValueType; 5] = [
    ValueType::String,
    ValueType::Int,
    ValueType::Double,
    ValueType::Bool,
    ValueType::Raw,
];

impl RowGroup {
    /// The columns of a span attribute: its dedicated columns, and its values in the overflow. Empty if no row has it.
    /// Needs the columns of [`RowGroup::attribute_columns`].
    pub fn attribute(&self, key: &[u8]) -> Result<Vec<Column>> {
        self.with_overflow(key, self.attribute_outside_overflow(key)?)
    }

    /// Like [`RowGroup::attribute`], but decodes dedicated columns only at the ascending `rows`.
    pub fn attribute_at(&self, key: &[u8], rows: &[u32]) -> Result<Vec<Column>> {
        self.with_overflow(key, self.own_columns(key, |column| self.column_at(column, rows))?)
    }

    /// The attribute's columns without its values in the overflow, which then need not be fetched.
    pub fn attribute_outside_overflow(&self, key: &[u8]) -> Result<Vec<Column>> {
        self.own_columns(key, |column| self.column(column))
    }

    /// Decodes the file columns of `key` with `read`, and leaves out the empty ones.
    fn own_columns(&self, key: &[u8], read: impl Fn(usize) -> Result<Column>) -> Result<Vec<Column>> {
        let numbers = dedicated_columns(&self.index, key);
        let mut columns = numbers.map(read).collect::<Result<Vec<_>>>()?;
        columns.retain(|column| !column.view().values.is_empty());
        Ok(columns)
    }

    fn with_overflow(&self, key: &[u8], mut columns: Vec<Column>) -> Result<Vec<Column>> {
        if overflow_may_hold(&self.index, self.group, key) {
            columns.extend(self.overflow_columns(key)?);
        }
        Ok(columns)
    }

    /// The file columns that [`RowGroup::attribute`] reads for `key` in a row group.
    pub fn attribute_columns(index: &BlockIndex, group: usize, key: &[u8]) -> Vec<usize> {
        let mut columns = Vec::from_iter(dedicated_columns(index, key));
        if overflow_may_hold(index, group, key) {
            columns.push(Field::Overflow.ordinal());
        }
        columns
    }

    /// The columns of strings that [`RowGroup::span_keys_with`] should search for `needle`, given the keys that `may_match`.
    pub fn searched_columns(
        index: &BlockIndex,
        group: usize,
        needle: &[u8],
        may_match: impl Fn(&[u8]) -> bool,
    ) -> Vec<usize> {
        let Some(fence) = index.fences().get(group) else {
            return Vec::new();
        };
        // The columns of a small row group are better decoded and cached.
        let is_searched = |key: &AttributeKey| {
            fence.rows > PAGE_ROWS
                && needle.len() >= NEEDLE_BYTES_MIN
                && key.value_type == ValueType::String
                && may_match(&key.key)
        };
        let own = (Field::ALL.len()..).zip(index.schema().attributes());
        own.filter(|(_, def)| is_searched(&def.attribute))
            .map(|(column, _)| column)
            .collect()
    }

    /// The keys of spans that may have a value which `accepts` takes. Of the overflow and the columns of strings, those among `columns`
    /// are searched without being decoded; any other overflow is left out. Accepted strings contain `needle`. With `wants_text`, no
    /// number or boolean is accepted.
    pub fn span_keys_with(
        &self,
        columns: &[usize],
        sought: (&[u8], bool),
        accepts: &dyn Fn(ValueRef<'_>) -> bool,
    ) -> Result<HashSet<Vec<u8>>> {
        self.span_keys_at(None, columns, sought, accepts)
    }

    /// [`RowGroup::span_keys_with`] that decompresses only the pages with values of the ascending `rows`, if any are given.
    pub fn span_keys_at(
        &self,
        rows: Option<&[u32]>,
        columns: &[usize],
        (needle, wants_text): (&[u8], bool),
        accepts: &dyn Fn(ValueRef<'_>) -> bool,
    ) -> Result<HashSet<Vec<u8>>> {
        let (finder, mut keys) = (Finder::new(needle), HashSet::new());
        if columns.contains(&Field::Overflow.ordinal()) {
            let is_searched = wants_text && self.index.catalogue_is_whole();
            keys = self.overflow_keys_with(if is_searched { needle } else { &[] }, rows, accepts)?;
            if is_searched {
                // Queries see a nested value as a text that is not stored.
                keys.extend(self.index.nested_span_keys().iter().cloned());
            }
        }
        for (column, def) in (Field::ALL.len()..).zip(self.index.schema().attributes()) {
            if !columns.contains(&column) || self.chunk(column, |chunk| may_contain(chunk, rows, &finder))? {
                keys.insert(def.attribute.key.to_vec());
            }
        }
        Ok(keys)
    }

    /// A dictionary column whose ids are each row's resource or scope id. `dict` has one value per resource or scope.
    pub fn owner_column(&self, field: Field, dict: Arc<Dict>) -> Result<Column> {
        let ids = self.owner_ids(field, dict.view().len(), None)?;
        Ok(Column {
            rows: None,
            values: OwnedValues::Dict { ids, dict },
        })
    }

    /// Like [`RowGroup::owner_column`], but only for the ascending `rows`.
    pub fn owner_column_at(&self, field: Field, dict: Arc<Dict>, rows: &[u32]) -> Result<Column> {
        let ids = self.owner_ids(field, dict.view().len(), Some(rows))?;
        Ok(Column {
            rows: Some(rows.to_vec()),
            values: OwnedValues::Dict { ids, dict },
        })
    }

    /// The resource or scope ids of the ascending `rows`, or else of all. Each is checked to be below `owners`.
    pub fn owner_ids(&self, field: Field, owners: usize, rows: Option<&[u32]>) -> Result<Vec<u32>> {
        // An id above 32 bits becomes `u32::MAX`, which fails the range check.
        let narrow = |id| u32::try_from(id).unwrap_or(u32::MAX);
        let ids = match rows {
            Some(rows) => self.numbers_at(field, rows)?.into_iter().map(narrow).collect(),
            None => self.numbers32(field, &(0..to_u32(self.len())))?,
        };
        // A loop without early exit, so that it is vectorized.
        if ids.iter().fold(false, |bad, id| bad | (*id >= to_u32(owners))) {
            return Err(self.corrupt_field(field, "resource id"));
        }
        Ok(ids)
    }
}

/// A longer dictionary takes more time to decompress than it takes to check whether some rows have a value at all.
const SEARCHED_AT_ONCE_BYTES: u32 = 16 << 10;

/// False only if no string of `rows`, or else of the chunk, contains the needle.
fn may_contain(chunk: &Chunk<'_>, rows: Option<&[u32]>, finder: &Finder<'_>) -> Result<bool, CorruptPage> {
    let has_long_dictionary = chunk
        .meta
        .dictionary
        .is_some_and(|page| page.plain > SEARCHED_AT_ONCE_BYTES);
    if let Some(rows) = rows.filter(|_| has_long_dictionary && chunk.optional)
        && !chunk.has_value_at(rows)?
    {
        return Ok(false);
    }
    if let Some(is_found) = chunk.with_dictionary_page(|entries, _| Some(finder.find(entries).is_some()))? {
        return Ok(is_found);
    }
    let mut is_found = false;
    let mut search = |page: DataPage<'_>| {
        is_found |= finder.find(page.values).is_some();
        Some(())
    };
    match rows {
        Some(rows) => chunk.each_page_at(rows, |page, _| search(page))?,
        None => chunk.each_page(0..chunk.meta.pages.len(), search)?,
    }
    Ok(is_found)
}

fn overflow_may_hold(index: &BlockIndex, group: usize, key: &[u8]) -> bool {
    index.overflow_may_hold_key(group, key, VALUE_TYPES.len())
}

/// The file columns of a key, one for each of its types that has one.
fn dedicated_columns(index: &BlockIndex, key: &[u8]) -> impl Iterator<Item = usize> {
    let mut attribute = AttributeKey::new(key, ValueType::String);
    VALUE_TYPES.into_iter().filter_map(move |value_type| {
        attribute.value_type = value_type;
        index.attribute_column(&attribute)
    })
}

impl BlockIndex {
    /// The keys under which spans have arrays, maps or bytes, as far as the statistics cover them.
    fn nested_span_keys(&self) -> &[Vec<u8>] {
        self.nested_span_keys.get_or_init(|| {
            let is_nested = |key: &&[u8]| self.catalogue_number(&AttributeKey::new(key, ValueType::Raw)).is_some();
            self.known_span_keys()
                .into_iter()
                .filter(is_nested)
                .map(<[u8]>::to_vec)
                .collect()
        })
    }

    /// The keys of resource attributes with a string that contains `needle` and that `accepts` takes, or with another type.
    pub fn resource_keys_with(
        &self,
        needle: &[u8],
        accepts: &dyn Fn(ValueRef<'_>) -> bool,
    ) -> Result<HashSet<Vec<u8>>> {
        let others = match self.non_string_resource_keys.get() {
            Some(known) => known,
            None => {
                let found = self.search_resources(&[], &|value| !matches!(value, ValueRef::String(_)))?;
                self.non_string_resource_keys.get_or_init(|| Vec::from_iter(found))
            }
        };
        let mut keys = HashSet::from_iter(others.iter().cloned());
        if self.resources_contain(needle) {
            keys.extend(self.search_resources(needle, accepts)?);
        }
        Ok(keys)
    }

    fn resources_contain(&self, needle: &[u8]) -> bool {
        let mut absent = self
            .absent_from_resources
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_found =
            absent.as_deref() != Some(needle) && Finder::new(needle).find(&self.owners().resources.bytes).is_some();
        if !is_found {
            *absent = Some(needle.to_vec());
        }
        is_found
    }

    fn search_resources(&self, needle: &[u8], accepts: &dyn Fn(ValueRef<'_>) -> bool) -> Result<HashSet<Vec<u8>>> {
        let (resources, mut keys) = (&self.owners().resources, HashSet::new());
        for at in super::overflow::containing(resources, &Finder::new(needle)) {
            let blob = resources.view().get(at);
            super::overflow::add_keys(
                model::table::read_owner(blob)?.0.unwrap_or_default(),
                1,
                accepts,
                &mut keys,
            )?;
        }
        Ok(keys)
    }

    /// The values of a resource or scope attribute, indexed by resource or scope id. Returns `None` if no resource or
    /// scope has the attribute. Callers should decode it once per query and block.
    pub fn owner_values(&self, scope: Scope, key: &[u8]) -> Result<Option<Arc<Dict>>> {
        let (owners, number) = match scope {
            Scope::Resource => (self.owners().resources.view(), 1),
            Scope::Instrumentation => (self.owners().scopes.view(), 3),
            Scope::Span | Scope::Event | Scope::Link => return Ok(None),
        };
        let mut values: Vec<Option<Value>> = Vec::with_capacity(owners.len());
        for blob in owners.iter() {
            let any = owner_attribute(blob, number, key)?;
            values.push(any.map(Value::from_any_value).transpose()?);
        }
        let some = values.iter().any(Option::is_some);
        Ok(some.then(|| Arc::new(Dict::Values(values))))
    }
}

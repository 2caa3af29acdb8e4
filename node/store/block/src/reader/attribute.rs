//! Attributes of spans, resources and scopes as columns of a row group.

use std::sync::Arc;

use hashbrown::HashSet;
use model::column::{Column, Dict, OwnedValues};
use model::{Scope, Value, ValueRef, ValueType};

use super::RowGroup;
use crate::error::Result;
use crate::index::BlockIndex;
use crate::schema::{AttributeKey, Field};
use crate::section::owner_attribute;

impl RowGroup {
    /// The columns of a span attribute: its dedicated columns, and its values in the tail. Empty if no row has it.
    /// Needs the columns of [`RowGroup::attribute_columns`].
    pub fn attribute(&self, key: &[u8]) -> Result<Vec<Column>> {
        self.with_tail(key, self.attribute_outside_tail(key)?)
    }

    /// Like [`RowGroup::attribute`], but decodes dedicated columns only at the ascending `rows`.
    pub fn attribute_at(&self, key: &[u8], rows: &[u32]) -> Result<Vec<Column>> {
        self.with_tail(key, self.own_columns(key, |column| self.column_at(column, rows))?)
    }

    /// The attribute's columns without its values in the tail, which then need not be fetched.
    pub fn attribute_outside_tail(&self, key: &[u8]) -> Result<Vec<Column>> {
        self.own_columns(key, |column| self.column(column))
    }

    /// Decodes the file columns of `key` with `read`, and leaves out the empty ones.
    fn own_columns(&self, key: &[u8], read: impl Fn(usize) -> Result<Column>) -> Result<Vec<Column>> {
        let numbers = attribute_types(key).filter_map(|attribute| self.index.attribute_column(&attribute));
        let mut columns = numbers.map(read).collect::<Result<Vec<_>>>()?;
        columns.retain(|column| !column.view().values.is_empty());
        Ok(columns)
    }

    fn with_tail(&self, key: &[u8], mut columns: Vec<Column>) -> Result<Vec<Column>> {
        if tail_may_hold(&self.index, self.group, key) {
            columns.extend(self.tail_columns(key)?);
        }
        Ok(columns)
    }

    /// The file columns that [`RowGroup::attribute`] reads for `key` in a row group.
    pub fn attribute_columns(index: &BlockIndex, group: usize, key: &[u8]) -> Vec<usize> {
        let mut columns: Vec<usize> = attribute_types(key)
            .filter_map(|a| index.attribute_column(&a))
            .collect();
        if tail_may_hold(index, group, key) {
            columns.push(Field::Tail.ordinal());
        }
        columns
    }

    /// A dictionary column whose ids are each row's resource or scope id. `dict` has one value per resource or scope.
    pub fn owner_column(&self, field: Field, dict: Arc<Dict>) -> Result<Column> {
        let ids = self.numbers32(field, &(0..self.len() as u32))?;
        self.checked_owner_column(field, None, ids, dict)
    }

    /// Like [`RowGroup::owner_column`], but only for the ascending `rows`.
    pub fn owner_column_at(&self, field: Field, dict: Arc<Dict>, rows: &[u32]) -> Result<Column> {
        // An id above 32 bits becomes `u32::MAX`, which fails the range check.
        let narrow = |id| u32::try_from(id).unwrap_or(u32::MAX);
        let ids = self.numbers_at(field, rows)?.into_iter().map(narrow).collect();
        self.checked_owner_column(field, Some(rows.to_vec()), ids, dict)
    }

    fn checked_owner_column(
        &self,
        field: Field,
        rows: Option<Vec<u32>>,
        ids: Vec<u32>,
        dict: Arc<Dict>,
    ) -> Result<Column> {
        let owners = dict.view().len() as u32;
        // A loop without early exit, so that it is vectorized.
        if ids.iter().fold(false, |bad, id| bad | (*id >= owners)) {
            return Err(self.corrupt_field(field, "resource id"));
        }
        Ok(Column {
            rows,
            values: OwnedValues::Dict { ids, dict },
        })
    }
}

fn tail_may_hold(index: &BlockIndex, group: usize, key: &[u8]) -> bool {
    attribute_types(key).any(|attribute| index.tail_may_hold(group, &attribute))
}

fn attribute_types(key: &[u8]) -> impl Iterator<Item = AttributeKey> {
    use ValueType::{Bool, Double, Int, Raw, String};
    let types = [String, Int, Double, Bool, Raw];
    types.into_iter().map(move |t| AttributeKey::new(key, t))
}

impl BlockIndex {
    /// The keys of resource attributes with a value that `accepts` takes.
    pub fn resource_keys_with(&self, accepts: &dyn Fn(ValueRef<'_>) -> bool) -> Result<HashSet<Vec<u8>>> {
        let mut keys = HashSet::new();
        for blob in self.owners().resources.view().iter() {
            super::tail::add_keys(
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

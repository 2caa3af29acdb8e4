//! Reads attributes without a column of their own from the tail column.

use hashbrown::HashMap;
use hashbrown::hash_map::EntryRef;
use model::column::Column;
use model::{ValueRef, ValueType};

use super::RowGroup;
use crate::decode::Plain;
use crate::error::Result;
use crate::rows::{Builder, Sparse};
use crate::schema::Field;

/// A longer tail of a span has long values, which a walk over its fields skips.
const SEARCHED_BYTES_MAX: usize = 4 << 10;

impl RowGroup {
    /// The values of `key` in the tail, as one sparse column per type. If a row has several values of one type, the
    /// extra values go into additional columns. Needs [`Field::Tail`].
    pub fn tail_columns(&self, key: &[u8]) -> Result<Vec<Column>> {
        let mut builders: Vec<(ValueType, Builder)> = Vec::new();
        self.each_row(Field::Tail, &(0..self.len() as u32), |row, fields| {
            // Most rows of the tail lack the key: a substring search is cheaper than walking their fields.
            if fields.len() <= SEARCHED_BYTES_MAX && !contains(fields, key) {
                return Ok(());
            }
            let mut walk = model::proto::Fields::new(fields);
            while let Some(entry) = walk.next_field()? {
                let pair = model::otlp::read_key_value(entry.bytes()?)?;
                if pair.key == key {
                    push(&mut builders, row, ValueRef::from_any_value(pair.value)?);
                }
            }
            Ok(())
        })?;
        Ok(builders.into_iter().map(|(_, b)| b.finish()).collect())
    }

    /// All attributes in the tail by key, each as [`RowGroup::tail_columns`] returns it. Makes a single pass, for
    /// callers that need many keys. Needs [`Field::Tail`].
    pub fn tail_attributes(&self) -> Result<HashMap<Vec<u8>, Vec<Column>>> {
        self.tail_attributes_where(|_| true)
    }

    /// [`RowGroup::tail_attributes`] for some keys.
    pub fn tail_attributes_where(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<HashMap<Vec<u8>, Vec<Column>>> {
        let mut found: HashMap<Vec<u8>, Vec<(ValueType, Builder)>> = HashMap::new();
        self.each_row(Field::Tail, &(0..self.len() as u32), |row, fields| {
            let mut walk = model::proto::Fields::new(fields);
            while let Some(entry) = walk.next_field()? {
                let pair = model::otlp::read_key_value(entry.bytes()?)?;
                let builders = found.entry_ref(pair.key);
                if matches!(builders, EntryRef::Occupied(_)) || is_wanted(pair.key) {
                    push(builders.or_default(), row, ValueRef::from_any_value(pair.value)?);
                }
            }
            Ok(())
        })?;
        let finish = |builders: Vec<(ValueType, Builder)>| builders.into_iter().map(|(_, b)| b.finish()).collect();
        Ok(found
            .into_iter()
            .map(|(key, builders)| (key, finish(builders)))
            .collect())
    }

    /// Decodes an optional column of byte strings.
    pub(super) fn sparse(&self, field: Field, rows: &std::ops::Range<u32>) -> Result<Sparse> {
        let decoded = self.decode_rows(field.ordinal(), rows)?;
        let listed = decoded.rows.unwrap_or_else(|| (0..rows.len() as u32).collect());
        let text = match decoded.values {
            Plain::Text(text) => text,
            Plain::Ids {
                ids,
                dictionary: crate::decode::Dictionary::Text(dictionary),
            } => {
                let view = dictionary.view();
                let mut text = crate::rows::Text::default();
                ids.iter().for_each(|id| text.push(view.get(*id as usize)));
                text
            }
            _ => return Err(self.corrupt_field(field, "text")),
        };
        Ok(Sparse { rows: listed, text })
    }
}

fn push(builders: &mut Vec<(ValueType, Builder)>, row: u32, value: ValueRef<'_>) {
    let value_type = ValueType::of(value);
    for (_, builder) in builders.iter_mut().filter(|(t, _)| *t == value_type) {
        if builder.push(row, value) {
            return;
        }
    }
    let mut builder = Builder::new(value_type);
    builder.push(row, value);
    builders.push((value_type, builder));
}

/// Whether `needle` occurs in `haystack`. Keys are short and the tail of a span is a few hundred bytes.
fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    let Some((first, rest)) = needle.split_first() else {
        return true;
    };
    let mut from = haystack;
    while let Some(at) = from.iter().position(|b| b == first) {
        if from[at + 1..].starts_with(rest) {
            return true;
        }
        from = &from[at + 1..];
    }
    false
}

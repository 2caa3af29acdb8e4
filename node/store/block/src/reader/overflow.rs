//! Reads attributes without a column of their own from the overflow column.

use std::sync::PoisonError;

use hashbrown::hash_map::EntryRef;
use hashbrown::{HashMap, HashSet};
use memchr::memmem::Finder;
use model::casts::to_u32;
use model::column::Column;
use model::otlp::span_field::ATTRIBUTES;
use model::proto::Malformed;
use model::{ValueRef, ValueType};

use super::RowGroup;
use crate::clustered::{OpenFrames, PREFIX_BYTES};
use crate::decode::{CorruptPage, PlainValues};
use crate::error::Result;
use crate::local::ReadBuffer;
use crate::rows::{Builder, SparseColumn, Text};
use crate::schema::Field;

impl RowGroup {
    /// The values of `key` in the overflow, as one sparse column per type. If a row has several values of one type, the
    /// extra values go into additional columns. Needs [`Field::Overflow`].
    pub fn overflow_columns(&self, key: &[u8]) -> Result<Vec<Column>> {
        let mut builders: Vec<(ValueType, Builder)> = Vec::new();
        self.each_row_with(key, |row, fields| {
            for pair in model::otlp::attributes(fields, ATTRIBUTES) {
                let (other, value) = pair?;
                if other == key {
                    push(&mut builders, row, ValueRef::from_any_value(value)?);
                }
            }
            Ok(())
        })?;
        Ok(builders.into_iter().map(|(_, b)| b.finish()).collect())
    }

    /// The keys in the overflow with a value that `accepts` takes, if its bytes contain `needle`. Needs [`Field::Overflow`].
    pub(super) fn overflow_keys_with(
        &self,
        needle: &[u8],
        rows: Option<&[u32]>,
        accepts: &dyn Fn(ValueRef<'_>) -> bool,
    ) -> Result<HashSet<Vec<u8>>> {
        let mut keys = HashSet::new();
        self.each_overflow_with(needle, rows, |fields| add_keys(fields, ATTRIBUTES, accepts, &mut keys))?;
        Ok(keys)
    }

    fn is_clustered(&self) -> bool {
        let chunk = self.index.chunk(self.group, Field::Overflow.ordinal());
        chunk.is_some_and(|(_, meta)| meta.dictionary.is_some())
    }

    /// Visits at least the distinct overflows that contain `needle`, of the ascending `rows` or else of all, in any order.
    pub(crate) fn each_overflow_with(
        &self,
        needle: &[u8],
        rows: Option<&[u32]>,
        mut visit: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> Result<()> {
        if !self.is_clustered() {
            return self.each_row_with(needle, |_, fields| visit(fields));
        }
        let (finder, mut entries) = (Finder::new(needle), Text::default());
        self.chunk(Field::Overflow.ordinal(), |chunk| {
            let mut buffer = ReadBuffer::default();
            let frames = match rows {
                Some(rows) => chunk.frames_at(rows, &mut buffer)?,
                None => chunk.frames(&mut buffer)?,
            };
            frames.iter().try_for_each(|frame| {
                frame.decompress(&mut entries)?;
                let visited =
                    containing(&entries, &finder).try_for_each(|at| visit(&entries.view().get(at)[PREFIX_BYTES..]));
                visited.map_err(|_| CorruptPage::new(0, "raw fields"))
            })
        })
    }

    /// Visits at least the rows whose overflow contains `needle`, which must be a key if the overflow is clustered.
    fn each_row_with(&self, needle: &[u8], mut visit: impl FnMut(u32, &[u8]) -> Result<(), Malformed>) -> Result<()> {
        let rows = 0..to_u32(self.len());
        if self.is_streamed(Field::Overflow) {
            return self.each_row(Field::Overflow, &rows, visit);
        }
        let SparseColumn { rows, text } = match self.is_clustered() {
            true => self.chunk(Field::Overflow.ordinal(), |chunk| {
                chunk.clustered_rows(&rows, Some(needle), &mut OpenFrames::new())
            })?,
            false => self.sparse(Field::Overflow, &rows)?,
        };
        let visited =
            containing(&text, &Finder::new(needle)).try_for_each(|at| visit(*rows.get(at)?, text.view().get(at)).ok());
        visited.ok_or_else(|| self.corrupt_field(Field::Overflow, "raw fields"))
    }

    /// All attributes in the overflow by key, each as [`RowGroup::overflow_columns`] returns it. Makes a single pass, for
    /// callers that need many keys. Needs [`Field::Overflow`].
    pub fn overflow_attributes(&self) -> Result<HashMap<Vec<u8>, Vec<Column>>> {
        self.overflow_attributes_where(|_| true)
    }

    /// [`RowGroup::overflow_attributes`] for some keys.
    pub fn overflow_attributes_where(
        &self,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<HashMap<Vec<u8>, Vec<Column>>> {
        let mut found: HashMap<Vec<u8>, Vec<(ValueType, Builder)>> = HashMap::new();
        self.each_row(Field::Overflow, &(0..to_u32(self.len())), |row, fields| {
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
    pub(super) fn sparse(&self, field: Field, rows: &std::ops::Range<u32>) -> Result<SparseColumn> {
        if field == Field::Overflow && self.is_clustered() {
            let mut open = self.overflow_frames.lock().unwrap_or_else(PoisonError::into_inner);
            return self.chunk(field.ordinal(), |chunk| chunk.clustered_rows(rows, None, &mut open));
        }
        let decoded = self.decode_rows(field.ordinal(), rows)?;
        let listed = decoded.rows.unwrap_or_else(|| (0..to_u32(rows.len())).collect());
        let text = match decoded.values {
            PlainValues::Text(text) => text,
            PlainValues::Ids {
                ids,
                dictionary: crate::decode::Dictionary::Text(dictionary),
            } => {
                let view = dictionary.view();
                let mut text = Text::default();
                ids.iter().for_each(|id| text.push(view.get(*id as usize)));
                text
            }
            _ => return Err(self.corrupt_field(field, "text")),
        };
        Ok(SparseColumn { rows: listed, text })
    }
}

/// The positions of at least the texts that contain a needle, by one substring search over all of them.
pub(super) fn containing(texts: &Text, finder: &Finder<'_>) -> impl Iterator<Item = usize> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let (start, ends) = texts.offsets.get(next..)?.split_first()?;
        let found = *start as usize + finder.find(&texts.bytes[*start as usize..])?;
        if *ends.first()? as usize <= found {
            next += ends.partition_point(|end| *end as usize <= found);
        }
        next += 1;
        (next < texts.offsets.len()).then_some(next - 1)
    })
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

/// Adds the keys of the attributes in field `number` of a message whose value `accepts` takes.
pub(super) fn add_keys(
    message: &[u8],
    number: u32,
    accepts: &dyn Fn(ValueRef<'_>) -> bool,
    keys: &mut HashSet<Vec<u8>>,
) -> Result<(), Malformed> {
    for pair in model::otlp::attributes(message, number) {
        let (key, value) = pair?;
        if accepts(ValueRef::from_any_value(value)?) && !keys.contains(key) {
            keys.insert(key.to_vec());
        }
    }
    Ok(())
}

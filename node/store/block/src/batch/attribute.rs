//! Encodes attribute columns, and collects their statistics.

use model::ValueType;
use model::column::{DictView, Values};

use super::{Batch, GlobalText, numbered};
use crate::encode::{EncodedColumn, Heat};
use crate::error::Result;
use crate::gather::Reordered;
use crate::page::{Compress, Data};
use crate::rows::{AttributeView, RowsView, TextView};
use crate::schema::{AttributeDef, Form};

impl<'a> Batch<'a> {
    pub(super) fn attribute(&mut self, at: usize, def: &AttributeDef) -> Result<EncodedColumn> {
        let key = &def.attribute;
        let is_wanted = |a: &AttributeView<'a>| *a.key == *key.key && a.value_type == key.value_type;
        let find = |source: &RowsView<'a>| source.attributes.iter().copied().find(is_wanted);
        let found: Vec<Option<AttributeView<'a>>> = self.sources.iter().map(find).collect();
        let heat = if def.hot { Heat::Hot } else { Heat::Cold };
        // A column of another tenant in the same object does not belong in this section's catalogue.
        let occurs =
            rows_of(&self.bases, &found).any(|(base, rows)| rows.iter().any(|row| self.is_written(base, *row)));
        self.section.used_columns[at] |= occurs;
        let number = if occurs {
            self.section.attribute_stats.number(&key.key, key.value_type)
        } else {
            None
        };
        match key.value_type {
            ValueType::String => self.text_attribute(&found, heat, number),
            ValueType::Int | ValueType::Double | ValueType::Bool | ValueType::Raw => {
                self.other_attribute(key.value_type, &found, heat, number)
            }
        }
    }

    fn text_attribute(
        &mut self,
        found: &[Option<AttributeView<'a>>],
        heat: Heat,
        number: Option<u32>,
    ) -> Result<EncodedColumn> {
        let is_interned = found
            .iter()
            .flatten()
            .all(|a| matches!(a.column.values, Values::Dict { .. }));
        let column = if is_interned {
            let global = GlobalText::merge(found.iter().map(|a| match a.as_ref()?.column.values {
                Values::Dict {
                    dict: DictView::Bytes { offsets, bytes },
                    ..
                } => Some(TextView { offsets, bytes }),
                _ => None,
            }));
            let columns = found.iter().zip(&self.bases).enumerate().filter_map(|(s, (a, base))| {
                let a = a.as_ref()?;
                let Values::Dict { ids, .. } = a.column.values else {
                    return None;
                };
                let global = &global;
                Some((*base, a.rows(), ids.iter().map(move |id| global.map(s, *id))))
            });
            let reordered = Reordered::new(self.layout, columns);
            let (mut written, mut distinct) = (Vec::new(), 0u64);
            let column = self.column(|batch, group| {
                let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
                let ids = &batch.payloads;
                let (chunk, in_chunk) = batch.chunker.interned(extent, ids, &global.values, heat)?;
                distinct += in_chunk as u64;
                written.extend_from_slice(ids);
                Ok(chunk)
            })?;
            let (count, texts) = (written.len() as u64, global.used_by(&written));
            let texts = texts.iter().copied();
            self.section.attribute_stats.count_texts(number, count, distinct, texts);
            column
        } else {
            let values: Vec<&[u8]> = found.iter().flatten().flat_map(text_values).collect();
            let reordered = Reordered::new(self.layout, numbered(rows_of(&self.bases, found)));
            self.column(|batch, group| {
                let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
                let (chunk, distinct) = batch.chunker.text(extent, &batch.payloads, &values, heat)?;
                let bytes: u64 = batch.payloads.iter().map(|p| values[*p as usize].len() as u64).sum();
                let count = batch.payloads.len() as u64;
                let distinct_bytes = (bytes * distinct as u64).checked_div(count).unwrap_or(0);
                let stats = &mut batch.section.attribute_stats;
                stats.count_unlisted(number, count, distinct as u64, distinct_bytes);
                Ok(chunk)
            })?
        };
        Ok(column)
    }

    fn other_attribute(
        &mut self,
        value_type: ValueType,
        found: &[Option<AttributeView<'a>>],
        heat: Heat,
        number: Option<u32>,
    ) -> Result<EncodedColumn> {
        let reordered = Reordered::new(self.layout, numbered(rows_of(&self.bases, found)));
        let values = OtherValues::collect(value_type, found);
        let mut written = Vec::new();
        let column = self.column(|batch, group| {
            let extent = reordered.group(group, &mut batch.rows, &mut batch.payloads);
            written.extend_from_slice(&batch.payloads);
            match &values {
                OtherValues::Int(bits) | OtherValues::Double(bits) => {
                    batch.numbers.clear();
                    batch.numbers.extend(batch.payloads.iter().map(|p| bits[*p as usize]));
                    let numbers = &batch.numbers;
                    match value_type {
                        ValueType::Int => batch.chunker.numbers(extent, numbers, Form::Int64, heat),
                        _ => batch.chunker.given(extent, Data::Split(numbers), Compress::Everything),
                    }
                }
                OtherValues::Bool(values) => {
                    let bits: Vec<bool> = batch.payloads.iter().map(|p| values[*p as usize]).collect();
                    batch.chunker.given(extent, Data::Bits(&bits), Compress::Nothing)
                }
                OtherValues::Raw(values) => batch.chunker.blobs(extent, &batch.payloads, values),
            }
        })?;
        self.section
            .attribute_stats
            .count_others(number, written.len() as u64, values.range(&written));
        Ok(column)
    }
}

/// Rows of each source that has the attribute, with the source's first global row.
fn rows_of<'s, 'a: 's>(
    bases: &'s [u32],
    found: &'s [Option<AttributeView<'a>>],
) -> impl Iterator<Item = (u32, &'a [u32])> + Clone + 's {
    bases
        .iter()
        .zip(found)
        .filter_map(|(base, a)| Some((*base, a.as_ref()?.rows())))
}

fn text_values<'v, 'a>(attribute: &'v AttributeView<'a>) -> impl Iterator<Item = &'a [u8]> + 'v + use<'v, 'a> {
    let n = attribute.rows().len();
    (0..n).map(|at| match crate::rows::value_at(&attribute.column.values, at) {
        Some(model::ValueRef::String(text)) => text,
        _ => &[],
    })
}

/// The values of a non-string attribute, concatenated over all sources. Numbers are stored as their
/// bits.
enum OtherValues<'a> {
    Int(Vec<u64>),
    Double(Vec<u64>),
    Bool(Vec<bool>),
    Raw(Vec<&'a [u8]>),
}

impl<'a> OtherValues<'a> {
    fn collect(value_type: ValueType, found: &[Option<AttributeView<'a>>]) -> Self {
        let mut all = match value_type {
            ValueType::Int => Self::Int(Vec::new()),
            ValueType::Double => Self::Double(Vec::new()),
            ValueType::Bool => Self::Bool(Vec::new()),
            ValueType::String | ValueType::Raw => Self::Raw(Vec::new()),
        };
        for attribute in found.iter().flatten() {
            match (&mut all, attribute.column.values) {
                (Self::Int(all), Values::Int(values)) => all.extend(values.iter().map(|v| v.cast_unsigned())),
                (Self::Double(all), Values::Double(values)) => all.extend(values.iter().map(|v| v.to_bits())),
                (Self::Bool(all), Values::Bool(values)) => all.extend_from_slice(values),
                (Self::Raw(all), Values::Raw { offsets, bytes }) => all.extend(TextView { offsets, bytes }.iter()),
                _ => {}
            }
        }
        all
    }

    /// The range of the values at these indexes.
    fn range(&self, indexes: &[u32]) -> Option<(f64, f64)> {
        let fold = |range: Option<(f64, f64)>, v: f64| {
            if v.is_nan() {
                return range;
            }
            Some(range.map_or((v, v), |(low, high)| (low.min(v), high.max(v))))
        };
        match self {
            Self::Int(values) => {
                let low = indexes.iter().map(|at| values[*at as usize].cast_signed()).min()?;
                let high = indexes.iter().map(|at| values[*at as usize].cast_signed()).max()?;
                // Rounded outwards, so that the range is never narrower than the values.
                Some(((low as f64).next_down(), (high as f64).next_up()))
            }
            Self::Double(values) => indexes
                .iter()
                .map(|at| f64::from_bits(values[*at as usize]))
                .fold(None, fold),
            Self::Bool(_) | Self::Raw(_) => None,
        }
    }
}

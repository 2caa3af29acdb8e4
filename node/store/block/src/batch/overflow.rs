//! Encodes the overflow column: the raw OTLP `attributes` fields of all attributes without a column of their own.

use model::column::{DictView, Values};
use model::{ValueRef, ValueType, llm_messages};

use super::Batch;
use crate::encode::EncodedColumn;
use crate::error::Result;
use crate::format::CATALOGUE_KEYS_MAX;
use crate::order::NONE;
use crate::page::{Compress, Data, Extent, RawFields};
use crate::rows::{AttributeView, SparseView, TextView, value_at};
use crate::schema::Schema;

/// An attribute column of one source that is stored in the overflow.
struct OverflowColumn<'a> {
    base: u32,
    view: AttributeView<'a>,
    number: Option<u32>,
    /// Whether it holds LLM messages, which a stored block may have in a column.
    has_messages: bool,
}

/// A stable counting sort by the first number. A comparison sort takes as long as compressing the overflow.
fn by_position(entries: Vec<(u32, u32, u32)>) -> Vec<(u32, u32, u32)> {
    let mut next = vec![0u32; entries.iter().map(|entry| entry.0 as usize + 1).max().unwrap_or(0)];
    entries.iter().for_each(|entry| next[entry.0 as usize] += 1);
    let mut before = 0u32;
    next.iter_mut()
        .for_each(|count| before += std::mem::replace(count, before));
    let mut sorted = vec![(0, 0, 0); entries.len()];
    for entry in entries {
        let at = &mut next[entry.0 as usize];
        sorted[*at as usize] = entry;
        *at += 1;
    }
    sorted
}

impl<'a> Batch<'a> {
    pub(super) fn overflow(&mut self, schema: &Schema) -> Result<EncodedColumn> {
        let columns = self.overflow_columns(schema);
        let raw = columns.len() as u32;
        // Entries are (position, column, index in the column). Sorting them puts a span's fields in key order,
        // regardless of the order in the sources. After `columns` come two for each source: its overflow and its LLM messages.
        let mut entries: Vec<(u32, u32, u32)> = Vec::new();
        for (c, column) in columns.iter().enumerate() {
            let position = &self.layout.position[column.base as usize..];
            for (index, row) in column.view.rows().iter().enumerate() {
                entries.push((position[*row as usize], c as u32, index as u32));
            }
        }
        for (s, (base, source)) in self.bases.iter().zip(self.sources).enumerate() {
            let with_messages = source
                .llm_messages
                .map_or(&[][..], |messages| messages.attributes.rows());
            for (kind, rows) in (0..).zip([source.overflow.rows, with_messages]) {
                for (index, row) in (0..).zip(rows) {
                    entries.push((
                        self.layout.position[(base + row) as usize],
                        raw + 2 * s as u32 + kind,
                        index,
                    ));
                }
            }
        }
        entries.retain(|e| e.0 != NONE);
        let entries = by_position(entries);

        let mut column = EncodedColumn::new();
        let mut rest = entries.as_slice();
        for (g, group) in self.layout.groups.iter().enumerate() {
            let (here, later) = rest.split_at(rest.partition_point(|e| e.0 < group.end));
            rest = later;
            let mut text = crate::rows::Text::default();
            // Parallel to the rows of `text`, up to the last one with messages.
            let mut messages = Vec::new();
            self.rows.clear();
            let (mut keys, mut has_messages) = (vec![false; CATALOGUE_KEYS_MAX], false);
            for (at, &(position, c, index)) in here.iter().enumerate() {
                match columns.get(c as usize) {
                    Some(overflow) => {
                        has_messages |= overflow.has_messages;
                        self.overflow_value(overflow, index as usize, g, &mut keys, &mut text.bytes);
                    }
                    None => {
                        let source = &self.sources[(c - raw) as usize / 2];
                        if let Some(all) = source.llm_messages.filter(|_| (c - raw) % 2 == 1) {
                            let (row, mut fields) = (all.attributes.rows()[index as usize], Vec::new());
                            all.attributes.write(row, &mut fields);
                            self.overflow_fields(&fields, true, g, &mut keys)?;
                            messages.resize(self.rows.len(), None);
                            messages.push(Some((&all.attributes, row)));
                            has_messages = true;
                        } else {
                            let fields = source.overflow.text.get(index as usize);
                            text.bytes.extend_from_slice(fields);
                            self.overflow_fields(fields, false, g, &mut keys)?;
                        }
                    }
                }
                if here.get(at + 1).is_none_or(|next| next.0 != position) {
                    text.offsets.push(text.bytes.len() as u32);
                    self.rows.push(position - group.start);
                }
            }
            self.group_stats[g].overflow_keys = (0..)
                .zip(keys)
                .filter_map(|(number, occurs)| occurs.then_some(number))
                .collect();
            let (rows, text) = (&self.rows[..], text.view());
            column.push(if has_messages {
                messages.resize(rows.len(), None);
                let pairs = text.iter().zip(messages);
                let fields = Vec::from_iter(pairs.map(|(ordinary, messages)| RawFields { ordinary, messages }));
                self.chunker.given(
                    Extent::optional(group.rows(), rows),
                    Data::Fields(&fields),
                    Compress::Everything,
                )?
            } else {
                self.chunker.overflow(group.rows(), SparseView { rows, text })?
            });
        }
        Ok(column)
    }

    /// The sources' attribute columns that have no column in the file, sorted by key. Also counts them in the
    /// catalogue.
    fn overflow_columns(&mut self, schema: &Schema) -> Vec<OverflowColumn<'a>> {
        let promoted: hashbrown::HashSet<(&[u8], ValueType)> = schema
            .attributes()
            .iter()
            .map(|d| (&*d.attribute.key, d.attribute.value_type))
            .collect();
        let mut found: Vec<(u32, AttributeView<'a>)> = Vec::new();
        for (base, source) in self.bases.iter().zip(self.sources) {
            let overflow = source
                .attributes
                .iter()
                .filter(|a| !promoted.contains(&(a.key, a.value_type)));
            let written = overflow.filter(|a| a.rows().iter().any(|row| self.is_written(*base, *row)));
            found.extend(written.map(|a| (*base, *a)));
        }
        found.sort_by(|(_, a), (_, b)| (a.key, a.value_type).cmp(&(b.key, b.value_type)));
        let (attribute_stats, positions) = (&mut self.section.attribute_stats, &self.layout.position);
        found
            .into_iter()
            .map(|(base, view)| {
                let number = attribute_stats.number(view.key, view.value_type);
                if let Values::Dict {
                    dict: DictView::Bytes { offsets, bytes },
                    ..
                }
                | Values::Bytes { offsets, bytes } = view.column.values
                {
                    let text = TextView { offsets, bytes };
                    let mut is_used = vec![false; text.len()];
                    for (at, row) in view.rows().iter().enumerate() {
                        let id = match view.column.values {
                            Values::Dict { ids, .. } => ids[at] as usize,
                            _ => at,
                        };
                        is_used[id] |= positions[(base + row) as usize] != NONE;
                    }
                    let used: Vec<_> = (0..text.len())
                        .filter(|id| is_used[*id])
                        .map(|id| text.get(id))
                        .collect();
                    attribute_stats.count_texts(number, 0, used.len() as u64, used.iter().copied());
                }
                OverflowColumn {
                    base,
                    view,
                    number,
                    has_messages: llm_messages::is_key(view.key),
                }
            })
            .collect()
    }

    fn overflow_value(
        &mut self,
        overflow: &OverflowColumn<'a>,
        index: usize,
        g: usize,
        keys: &mut [bool],
        out: &mut Vec<u8>,
    ) {
        let Some(value) = value_at(&overflow.view.column.values, index) else {
            return;
        };
        model::table::write_attribute(out, overflow.view.key, value);
        self.section.attribute_stats.count_others(overflow.number, 1, None);
        self.record_overflow_key(overflow.number, g, keys);
    }

    /// Records the keys and strings of raw fields from a source's overflow: repeated keys, and keys beyond the table's
    /// column limit.
    fn overflow_fields(&mut self, fields: &[u8], are_messages: bool, g: usize, keys: &mut [bool]) -> Result<()> {
        let mut walk = model::proto::Fields::new(fields);
        while let Some(entry) = walk.next_field()? {
            let pair = model::otlp::read_key_value(entry.bytes()?)?;
            let (key, value) = (pair.key, ValueRef::from_any_value(pair.value)?);
            let value_type = ValueType::of(value);
            let number = self.section.attribute_stats.number(key, value_type);
            match value {
                ValueRef::String(text) => {
                    let stats = &mut self.section.attribute_stats;
                    match are_messages {
                        // A list of the values would store the history once more.
                        true => stats.count_unlisted(number, 1, 1, text.len() as u64),
                        false => stats.count_texts(number, 1, 1, std::iter::once(text)),
                    }
                }
                _ => self.section.attribute_stats.count_others(number, 1, None),
            }
            self.record_overflow_key(number, g, keys);
        }
        Ok(())
    }

    fn record_overflow_key(&mut self, number: Option<u32>, g: usize, keys: &mut [bool]) {
        match number {
            Some(number) => keys[number as usize] = true,
            None => self.group_stats[g].overflow_is_open = true,
        }
    }
}

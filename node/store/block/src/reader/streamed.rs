//! Reads long texts row by row. With LLM messages or statements, a page of some hundred kilobytes expands to tens of
//! megabytes, so a large page is decompressed as a stream: the memory is zstd's window and one row.

use std::io::{BufReader, Read};
use std::ops::Range;

use model::casts::to_u32;
use model::llm_messages;
use model::proto::{Fields, Malformed};
use model::table::DeduplicatedBytes;

use super::RowGroup;
use crate::decode::{Chunk, CorruptPage, DecodedRows, Dictionary, PlainValues};
use crate::error::Result;
use crate::format::{PAGE_ROWS, WHOLE_PAGE_BYTES_MAX, page_stored_min};
use crate::local::ReadBuffer;
use crate::page::PageMeta;
use crate::rle;
use crate::rows::{SparseColumn, Text};
use crate::schema::{Field, Form};

impl RowGroup {
    /// Whether a column of raw fields is so large that it should be read by [`RowGroup::each_row`].
    pub fn is_streamed(&self, field: Field) -> bool {
        self.index.chunk(self.group, field.ordinal()).is_some_and(|(_, meta)| {
            meta.dictionary.is_none() && meta.pages.iter().any(|page| page.plain > WHOLE_PAGE_BYTES_MAX)
        })
    }

    /// Visits the raw fields that `rows` have in the overflow, events or links. Rows are numbered from the range's start.
    pub fn each_row(
        &self,
        field: Field,
        rows: &Range<u32>,
        mut visit: impl FnMut(u32, &[u8]) -> Result<(), Malformed>,
    ) -> Result<()> {
        if self.is_streamed(field) {
            return self.chunk(field.ordinal(), |chunk| stream(chunk, rows, &mut visit));
        }
        let sparse = self.sparse(field, rows)?;
        let mut values = sparse.rows.iter().zip(sparse.text.view().iter());
        let visited = values.try_for_each(|(row, fields)| visit(*row, fields));
        visited.map_err(|_| self.corrupt_field(field, "raw fields"))
    }

    /// The overflow or the events of `rows`: the ordinary fields, and those with LLM messages as a live table holds them.
    pub(super) fn split_messages(&self, field: Field, rows: &Range<u32>) -> Result<(SparseColumn, DeduplicatedBytes)> {
        let (mut ordinary, mut messages) = (SparseColumn::default(), DeduplicatedBytes::default());
        if !self.is_streamed(field) && !self.index.may_have_llm_messages(field) {
            return Ok((self.sparse(field, rows)?, messages));
        }
        let (mut with, mut without) = (Vec::new(), Vec::new());
        self.each_row(field, rows, |row, raw| {
            with.clear();
            without.clear();
            let mut fields = Fields::new(raw);
            while let Some(entry) = fields.next_field()? {
                match llm_messages::is_field(entry) {
                    true if field == Field::Events => {
                        messages.push_events(row, raw);
                        return Ok(());
                    }
                    true => with.extend_from_slice(entry.raw),
                    false => without.extend_from_slice(entry.raw),
                }
            }
            if !with.is_empty() {
                messages.push(row, &with);
            }
            if !without.is_empty() {
                ordinary.rows.push(row);
                ordinary.text.push(&without);
            }
            Ok(())
        })?;
        Ok((ordinary, messages))
    }
}

type Visit<'v> = &'v mut dyn FnMut(u32, &[u8]) -> Result<(), Malformed>;

/// Decodes `rows` of a column of texts without holding a large page or dictionary whole; `None` if it has none.
pub(super) fn long_texts(chunk: &Chunk<'_>, rows: &Range<u32>) -> Result<Option<DecodedRows>, CorruptPage> {
    let is_large =
        |page: &PageMeta| page.plain > WHOLE_PAGE_BYTES_MAX && matches!(chunk.form, Form::Text | Form::Bytes);
    let mut text = Text::default();
    let (listed, values) = match &chunk.meta.dictionary {
        None if chunk.meta.pages.iter().any(is_large) => {
            let mut listed = Vec::new();
            stream(chunk, rows, &mut |row, value| {
                listed.push(row);
                text.push(value);
                Ok(())
            })?;
            (listed, PlainValues::Text(text))
        }
        Some(page) if is_large(page) => {
            let bad = CorruptPage::new(0, "dictionary page");
            let skipped = Dictionary::Skipped(page.values as usize);
            let DecodedRows {
                rows: Some(listed),
                values: PlainValues::Ids { mut ids, .. },
            } = chunk.decode_with(Some(skipped), &Vec::from_iter(rows.clone()))?
            else {
                return Err(bad);
            };
            let mut used = ids.clone();
            used.sort_unstable();
            used.dedup();
            let entries = 0..used.last().map_or(0, |last| last + 1);
            let mut buffer = ReadBuffer::default();
            let read = each_value(
                page,
                chunk.stored(0, page, &mut buffer).ok_or(bad)?,
                entries,
                |id, value| {
                    if used.binary_search(&id).is_ok() {
                        text.push(value);
                    }
                    Some(())
                },
            );
            read.ok_or(bad)?;
            ids.iter_mut()
                .for_each(|id| *id = to_u32(used.partition_point(|used| used < id)));
            let dictionary = Dictionary::Text(text);
            (
                listed.iter().map(|row| row - rows.start).collect(),
                PlainValues::Ids { ids, dictionary },
            )
        }
        _ => return Ok(None),
    };
    let rows = (listed.len() < rows.len()).then_some(listed);
    Ok(Some(DecodedRows { rows, values }))
}

/// Visits `wanted` in a PLAIN column of byte strings.
fn stream(chunk: &Chunk<'_>, wanted: &Range<u32>, visit: Visit<'_>) -> Result<(), CorruptPage> {
    if to_u32(chunk.meta.pages.len()) != chunk.rows.div_ceil(PAGE_ROWS) {
        return Err(CorruptPage::new(0, "page list"));
    }
    let (mut at, mut buffer) = (0, ReadBuffer::default());
    for (page, first) in chunk.meta.pages.iter().zip((0..).step_by(PAGE_ROWS as usize)) {
        let (rows, bad) = (
            first..chunk.rows.min(first + PAGE_ROWS),
            CorruptPage::new(at, "data page"),
        );
        if rows.start < wanted.end && wanted.start < rows.end {
            let stored = chunk.stored(at, page, &mut buffer).ok_or(bad)?;
            stream_page(page, stored, rows, wanted, visit).ok_or(bad)?;
        }
        at += page.len();
    }
    Ok(())
}

fn stream_page(page: &PageMeta, stored: &[u8], rows: Range<u32>, wanted: &Range<u32>, visit: Visit<'_>) -> Option<()> {
    let mut present = Vec::new();
    match page.values as usize == rows.len() {
        true => present.extend(rows),
        false => {
            _ = rle::decode_rows(
                stored.get(..page.levels as usize)?,
                rows.len(),
                rows.start,
                &mut present,
            )?
        }
    }
    if present.len() != page.values as usize {
        return None;
    }
    // Rows after the last wanted one are not decompressed.
    present.truncate(
        present
            .iter()
            .rposition(|row| wanted.contains(row))
            .map_or(0, |last| last + 1),
    );
    each_value(page, stored, present, |row, value| {
        match row.checked_sub(wanted.start) {
            Some(row) => visit(row, value).ok(),
            None => Some(()),
        }
    })
}

/// Visits a page's first values, one for each of `numbers`.
fn each_value(
    page: &PageMeta,
    stored: &[u8],
    numbers: impl IntoIterator<Item = u32>,
    mut visit: impl FnMut(u32, &[u8]) -> Option<()>,
) -> Option<()> {
    let packed = stored
        .get(page.levels as usize..)
        .filter(|_| stored.len() >= page_stored_min(page.plain as usize))?;
    let values: Box<dyn Read> = match page.zstd {
        true => Box::new(BufReader::new(zstd::Decoder::with_buffer(packed).ok()?)),
        false => Box::new(packed),
    };
    let (mut values, mut length, mut value) = (values.take(page.plain.into()), [0; 4], Vec::new());
    for number in numbers {
        values.read_exact(&mut length).ok()?;
        let length = Some(u32::from_le_bytes(length)).filter(|length| u64::from(*length) <= values.limit())?;
        value.resize(length as usize, 0);
        values.read_exact(&mut value).ok()?;
        visit(number, &value)?;
    }
    Some(())
}

//! Reads the trace ids and starts of a few rows, from only the pages that hold them.

use std::ops::Range;

use bytes::Bytes;
use model::TraceId;
use model::casts::to_usize;
use model::column::OwnedValues;

use super::{Block, RowGroup, Source};
use crate::error::{Error, Result};
use crate::format::PAGE_ROWS;
use crate::range::ReadAttempt;
use crate::schema::Field;

/// In file order.
const FIELDS: [Field; 3] = [Field::TraceId, Field::TraceStart, Field::Start];

struct WantedPages {
    /// For each of [`FIELDS`]: its offset in the row group, its length, and its positions in `ranges`.
    columns: Vec<(u64, usize, Range<usize>)>,
    /// The pages in the object.
    ranges: Vec<Range<u64>>,
}

impl RowGroup {
    fn identify(&self, rows: &[u32]) -> Result<Vec<(TraceId, u64)>> {
        let OwnedValues::Fixed16(ids) = self.field_at(Field::TraceId, rows)?.values else {
            return Err(self.corrupt_field(Field::TraceId, "trace ids"));
        };
        let OwnedValues::Int(starts) = self.field_at(Field::Start, rows)?.values else {
            return Err(self.corrupt_field(Field::Start, "numbers"));
        };
        let both = ids.into_iter().zip(starts);
        Ok(both.map(|(id, start)| (TraceId(id), start.cast_unsigned())).collect())
    }
}

impl Block {
    /// The trace and the start of each of the ascending `rows` of a row group, and the bytes that were read for them.
    pub async fn identify(&self, group: usize, rows: &[u32]) -> Result<(Vec<(TraceId, u64)>, u64)> {
        let pages = self.wanted_pages(group, rows)?;
        let bytes = pages.ranges.iter().map(|range| range.end - range.start).sum();
        if let Some(Ok(found)) = self.local_row_group(group).map(|local| local.identify(rows)) {
            return Ok((found, bytes));
        }
        let pages = &pages;
        let fetch = |attempt| async move { self.fetch_pages(group, pages, attempt).await?.identify(rows) };
        let mut found = fetch(ReadAttempt::First).await;
        if ReadAttempt::First.should_retry(&self.reader, &found) {
            found = fetch(ReadAttempt::Again).await;
            self.report(&found);
        }
        Ok((found?, bytes))
    }

    fn wanted_pages(&self, group: usize, rows: &[u32]) -> Result<WantedPages> {
        let missing = || Error::no_such("row group", group);
        let base = self.index.fences().get(group).ok_or_else(missing)?.offset;
        let (mut columns, mut ranges) = (Vec::new(), Vec::<Range<u64>>::new());
        for field in FIELDS {
            let (start, meta) = self.index.chunk(group, field.ordinal()).ok_or_else(missing)?;
            let has_row = |number| rows.iter().any(|row| row / PAGE_ROWS == number);
            let data = meta.pages.iter().zip((0..).map(has_row));
            let (mut at, before) = (base + u64::from(start), ranges.len());
            for (page, is_wanted) in meta.dictionary.iter().zip([true]).chain(data) {
                ranges.extend(is_wanted.then(|| at..at + u64::from(page.len())));
                at += u64::from(page.len());
            }
            columns.push((u64::from(start), to_usize(meta.len()), before..ranges.len()));
        }
        Ok(WantedPages { columns, ranges })
    }

    /// The columns of [`FIELDS`] with zeros in place of the other pages, whose checksums would fail if they were decoded.
    async fn fetch_pages(&self, group: usize, wanted: &WantedPages, attempt: ReadAttempt) -> Result<RowGroup> {
        let base = self.index.fences()[group].offset;
        let pages = attempt.read(&self.reader, &self.object, &wanted.ranges).await?;
        let parts = wanted.columns.iter().map(|(start, length, own)| {
            let mut column = vec![0; *length];
            for (range, page) in wanted.ranges.iter().zip(&pages).take(own.end).skip(own.start) {
                column[to_usize(range.start - base - start)..][..page.len()].copy_from_slice(page);
            }
            (*start, Bytes::from(column))
        });
        Ok(self.row_group_of(group, Source::Fetched(parts.collect())))
    }
}

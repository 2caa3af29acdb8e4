//! Predicate pushdown: classifies a column's rows by a filter's verdict on its dictionary, without materializing the
//! column.
//!
//! A filter is evaluated once per dictionary entry. If it matches none, no data page is decoded. Otherwise ids are
//! turned into bits as they are unpacked, one page at a time, so no intermediate buffer is longer than a page.

use model::column::{Dict, FilterBitmaps, FilterOutcome};

use crate::decode::{Chunk, CorruptPage};
use crate::error::Result;
use crate::format::PAGE_ROWS;
use crate::reader::{RowGroup, without_absent_status};
use crate::rle;
use crate::schema::Field;

impl RowGroup {
    /// Classifies the rows of a column by the verdict of `predicate` on each entry of its dictionary. `None` if the
    /// column has no dictionary.
    ///
    /// Only the rows in the bitmap `wanted` need to be classified: row `r` is bit `r % 64` of word `r / 64`, and rows
    /// past its end are not wanted.
    pub fn sort_rows(
        &self,
        column: usize,
        wanted: &[u64],
        predicate: &dyn Fn(&Dict) -> Vec<FilterOutcome>,
    ) -> Result<Option<FilterBitmaps>> {
        self.chunk(column, |chunk| chunk.sort_rows(wanted, predicate))
    }

    /// [`RowGroup::sort_rows`] for a caller that has kept the column's dictionary, and has a verdict on each entry.
    pub fn sort_rows_with(&self, column: usize, wanted: &[u64], verdicts: &[FilterOutcome]) -> Result<FilterBitmaps> {
        self.chunk(column, |chunk| chunk.sort_rows_with(wanted, verdicts))
    }

    /// Classifies the rows of a fixed column, with its values as [`RowGroup::field`] returns them.
    pub fn sort_rows_by(
        &self,
        field: Field,
        wanted: &[u64],
        predicate: &dyn Fn(&Dict) -> Vec<FilterOutcome>,
    ) -> Result<Option<FilterBitmaps>> {
        let of_status = |dict: &Dict| predicate(&without_absent_status(dict.clone()));
        match field {
            Field::Status => self.sort_rows(field.ordinal(), wanted, &of_status),
            _ => self.sort_rows(field.ordinal(), wanted, predicate),
        }
    }
}

impl Chunk<'_> {
    fn sort_rows(
        &self,
        wanted: &[u64],
        predicate: &dyn Fn(&Dict) -> Vec<FilterOutcome>,
    ) -> Result<Option<FilterBitmaps>, CorruptPage> {
        let Some(dict) = self.dictionary()?.and_then(crate::decode::Dictionary::into_dict) else {
            return Ok(None);
        };
        self.sort_rows_with(wanted, &predicate(&dict)).map(Some)
    }

    fn sort_rows_with(&self, wanted: &[u64], verdicts: &[FilterOutcome]) -> Result<FilterBitmaps, CorruptPage> {
        let words = (self.rows as usize).div_ceil(64);
        let is_any = |wanted: FilterOutcome| verdicts.contains(&wanted);
        let mut sorted = FilterBitmaps {
            kept: vec![0; words],
            unsure: vec![0; if is_any(FilterOutcome::Unsure) { words } else { 0 }],
        };
        if !is_any(FilterOutcome::Yes) && !is_any(FilterOutcome::Unsure) {
            return Ok(sorted);
        }
        // By id whether it has the verdict, and the id if only one has.
        let table = |wanted| {
            let table = Vec::from_iter(verdicts.iter().map(|verdict| u8::from(*verdict == wanted)));
            let only = memchr::memchr(1, &table).filter(|first| memchr::memrchr(1, &table) == Some(*first));
            (table, only)
        };
        let (tables, mut rows) = ([FilterOutcome::Yes, FilterOutcome::Unsure].map(table), Vec::new());
        const PAGE_WORDS: usize = PAGE_ROWS as usize / 64;
        let pages = wanted.chunks(PAGE_WORDS).take(self.meta.pages.len()).enumerate();
        let pages = pages.filter(|(_, words)| words.iter().any(|word| *word != 0));
        self.each_page(pages.map(|(page, _)| page), |page| {
            let (width, packed) = match page.values.split_first() {
                Some((width, packed)) => (*width, packed),
                // A page without a value.
                None => (0, page.values),
            };
            let is_dense = page.count == page.rows as usize;
            rows.clear();
            if !is_dense && rle::decode_rows(page.levels, page.rows as usize, page.first_row, &mut rows)? != page.count
            {
                return None;
            }
            let outputs = tables.iter().zip([&mut sorted.kept, &mut sorted.unsure]);
            for ((table, only), bits) in outputs.filter(|(_, bits)| !bits.is_empty()) {
                let mark = |bits: &mut [u64]| match (only, width) {
                    (Some(id), 1..=rle::EQUAL_WIDTH_MAX) => {
                        rle::mark_equal(packed, width, page.count, *id as u32, bits)
                    }
                    _ => rle::mark(packed, width, page.count, table, bits),
                };
                if is_dense {
                    mark(&mut bits[page.first_row as usize / 64..])?;
                    continue;
                }
                let mut of_values = [0; PAGE_WORDS];
                mark(&mut of_values)?;
                for (word, rows) in of_values.iter().zip(rows.chunks(64)) {
                    for row in rle::ones(*word).map(|bit| rows[bit as usize]) {
                        bits[row as usize / 64] |= 1 << (row % 64);
                    }
                }
            }
            Some(())
        })?;
        Ok(sorted)
    }
}

//! Predicate pushdown: classifies a column's rows by a filter's verdict on its dictionary, without materializing the
//! column.
//!
//! A filter is evaluated once per dictionary entry. If it matches none, no data page is decoded. Otherwise ids are
//! turned into bits as they are unpacked, one page at a time, so no intermediate buffer is longer than a page.

use model::column::{Dict, Sorted, Verdict};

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
        predicate: &dyn Fn(&Dict) -> Vec<Verdict>,
    ) -> Result<Option<Sorted>> {
        self.chunk(column, |chunk| chunk.sort_rows(wanted, predicate))
    }

    /// Classifies the rows of a fixed column, with its values as [`RowGroup::field`] returns them.
    pub fn sort_rows_by(
        &self,
        field: Field,
        wanted: &[u64],
        predicate: &dyn Fn(&Dict) -> Vec<Verdict>,
    ) -> Result<Option<Sorted>> {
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
        predicate: &dyn Fn(&Dict) -> Vec<Verdict>,
    ) -> Result<Option<Sorted>, CorruptPage> {
        let Some(dict) = self.dictionary()?.and_then(crate::decode::Dictionary::into_dict) else {
            return Ok(None);
        };
        let verdicts = predicate(&dict);
        let words = (self.rows as usize).div_ceil(64);
        let is_any = |wanted: Verdict| verdicts.contains(&wanted);
        let mut sorted = Sorted {
            kept: vec![0; words],
            unsure: vec![0; if is_any(Verdict::Unsure) { words } else { 0 }],
        };
        if !is_any(Verdict::Yes) && !is_any(Verdict::Unsure) {
            return Ok(Some(sorted));
        }
        let table = VerdictTable::new(&verdicts);
        let (mut ids, mut rows) = (Vec::new(), Vec::new());
        const PAGE_WORDS: usize = PAGE_ROWS as usize / 64;
        let pages = wanted.chunks(PAGE_WORDS).take(self.meta.pages.len()).enumerate();
        let pages = pages.filter(|(_, words)| words.iter().any(|word| *word != 0));
        self.each_page(pages.map(|(page, _)| page), |page| {
            ids.resize(page.count, 0);
            let (width, packed) = match page.values.split_first() {
                Some((width, packed)) => (*width, packed),
                // A page without a value.
                None => (0, page.values),
            };
            rle::decode(packed, width, &mut ids)?;
            if page.count == page.rows as usize {
                let first = page.first_row as usize / 64;
                let unsure = sorted.unsure.get_mut(first..).unwrap_or_default();
                return table.pack(&ids, width, &mut sorted.kept[first..], unsure);
            }
            rows.clear();
            if rle::decode_rows(page.levels, page.rows as usize, page.first_row, &mut rows)? != page.count {
                return None;
            }
            for (row, id) in rows.iter().zip(&ids) {
                let (word, bit) = (*row as usize / 64, row % 64);
                match table.get(*id) {
                    NO_ENTRY => return None,
                    KEPT => sorted.kept[word] |= 1 << bit,
                    UNSURE => sorted.unsure[word] |= 1 << bit,
                    _ => {}
                }
            }
            Some(())
        })?;
        Ok(Some(sorted))
    }
}

/// The bit of each verdict. They are eight bits apart, so that the verdicts of eight rows, each shifted by its row
/// number, form one byte per verdict.
const KEPT: u32 = 1;
const UNSURE: u32 = 1 << 8;
const NO_ENTRY: u32 = 1 << 16;

/// Verdicts by id.
enum VerdictTable {
    /// Ids of up to eight bits cannot be out of range, so rows need no bounds check.
    Small(Box<[u32; 256]>),
    Large(Vec<u32>),
}

impl VerdictTable {
    fn new(verdicts: &[Verdict]) -> Self {
        let of = |verdict: &Verdict| match verdict {
            Verdict::No => 0,
            Verdict::Yes => KEPT,
            Verdict::Unsure => UNSURE,
        };
        if verdicts.len() > 256 {
            return Self::Large(verdicts.iter().map(of).collect());
        }
        let mut table = Box::new([NO_ENTRY; 256]);
        table
            .iter_mut()
            .zip(verdicts)
            .for_each(|(slot, verdict)| *slot = of(verdict));
        Self::Small(table)
    }

    #[inline]
    fn get(&self, id: u32) -> u32 {
        match self {
            Self::Small(table) => table.get(id as usize).copied().unwrap_or(NO_ENTRY),
            Self::Large(table) => table.get(id as usize).copied().unwrap_or(NO_ENTRY),
        }
    }

    /// Writes the verdicts of a page's ids (`width` bits each) into the row bitmaps. `None` if an id is outside the
    /// dictionary.
    fn pack(&self, ids: &[u32], width: u8, kept: &mut [u64], unsure: &mut [u64]) -> Option<()> {
        match self {
            Self::Small(table) if width <= 8 => pack(ids, |id| table[usize::from(id as u8)], kept, unsure),
            _ => pack(ids, |id| self.get(id), kept, unsure),
        }
    }
}

#[inline(always)]
fn pack(ids: &[u32], of: impl Fn(u32) -> u32, kept: &mut [u64], unsure: &mut [u64]) -> Option<()> {
    let mut all = 0;
    for (at, ids) in ids.chunks(64).enumerate() {
        let (mut yes, mut maybe) = (0, 0);
        for (byte, eight) in ids.chunks(8).enumerate() {
            let bits = (0..).zip(eight).fold(0, |bits, (row, id)| bits | of(*id) << row);
            yes |= u64::from(bits as u8) << (8 * byte);
            maybe |= u64::from((bits >> 8) as u8) << (8 * byte);
            all |= bits;
        }
        *kept.get_mut(at)? = yes;
        if let Some(unsure) = unsure.get_mut(at) {
            *unsure = maybe;
        }
    }
    (all < NO_ENTRY).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_bits_are_in_row_order() {
        for entries in [3, 256, 300] {
            let verdict = |id: usize| [Verdict::No, Verdict::Yes, Verdict::Unsure][id * 7 % 3];
            let verdicts: Vec<Verdict> = (0..entries).map(verdict).collect();
            let table = VerdictTable::new(&verdicts);
            for rows in [1, 8, 63, 64, 65, 200] {
                let ids: Vec<u32> = (0..rows).map(|row| row * row * 5 % entries as u32).collect();
                let words = rows.div_ceil(64) as usize;
                let (mut kept, mut unsure) = (vec![0; words], vec![0; words]);
                table
                    .pack(&ids, 8 + u8::from(entries > 256), &mut kept, &mut unsure)
                    .unwrap();
                for (row, id) in ids.iter().enumerate() {
                    let bit = |words: &[u64]| words[row / 64] >> (row % 64) & 1 == 1;
                    let expected = verdict(*id as usize);
                    assert_eq!(bit(&kept), expected == Verdict::Yes, "{entries} {rows} {row}");
                    assert_eq!(bit(&unsure), expected == Verdict::Unsure, "{entries} {rows} {row}");
                }
                let with_invalid_id = [&ids[..], &[entries as u32]].concat();
                if entries != 256 {
                    assert!(table.pack(&with_invalid_id, 9, &mut [0; 8], &mut []).is_none());
                }
            }
        }
    }
}

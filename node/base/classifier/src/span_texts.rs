//! Collects the texts of some spans from which fingerprints are made. The caller knows the storage, and gives one source at a time.

use std::borrow::Cow;

use fingerprint::Source;
use model::ValueRef;
use model::column::{ColumnView, Rows, Values};
use model::table::Interner;

use crate::value_at;

const UNWANTED: u32 = u32::MAX;
/// The number of the empty text.
const EMPTY: u32 = 0;

/// Receives the values of one source.
#[derive(Debug)]
pub struct TextPass<'a> {
    pub source: Source,
    /// By position: an index into `numbers`, or [`UNWANTED`].
    slots: &'a [u32],
    numbers: &'a mut [u32],
    texts: &'a mut Interner,
}

impl TextPass<'_> {
    pub(crate) fn reborrowed(&mut self) -> TextPass<'_> {
        TextPass {
            source: self.source,
            slots: self.slots,
            numbers: self.numbers,
            texts: self.texts,
        }
    }

    /// Whether the span at this position may need a value. Any number may be asked about.
    #[inline]
    pub fn wants(&self, position: u32) -> bool {
        let slot = self.slots.get(position as usize);
        let number = slot.and_then(|slot| self.numbers.get(*slot as usize));
        // The first source with a value counts, but the last of a span's events.
        number.is_some_and(|number| *number == EMPTY || matches!(self.source, Source::Event(_)))
    }

    /// The memory of the texts that this pass and the former ones of the same fingerprint have copied.
    pub fn heap_bytes(&self) -> usize {
        self.texts.heap_bytes()
    }

    pub fn value(&mut self, position: u32, value: ValueRef<'_>) {
        if self.wants(position) {
            self.numbers[self.slots[position as usize] as usize] = self.number(value);
        }
    }

    /// [`TextPass::value`] for a whole column. `positions` are by row.
    pub fn column(&mut self, positions: &[u32], column: ColumnView<'_>) {
        let mut by_entry = match column.values {
            Values::Dict { dict, .. } => vec![None; dict.len()],
            _ => Vec::new(),
        };
        for at in 0..column.values.len() {
            let row = match column.rows {
                Rows::All => at,
                Rows::Sparse(rows) => rows[at] as usize,
            };
            let Some(&position) = positions.get(row).filter(|position| self.wants(**position)) else {
                continue;
            };
            let mut read = || value_at(column.values, at).map_or(EMPTY, |value| self.number(value));
            let number = match column.values {
                Values::Dict { ids, .. } if let Some(known) = by_entry.get_mut(ids[at] as usize) => {
                    *known.get_or_insert_with(read)
                }
                _ => read(),
            };
            self.numbers[self.slots[position as usize] as usize] = number;
        }
    }

    fn number(&mut self, value: ValueRef<'_>) -> u32 {
        match value {
            ValueRef::String(text) => self.texts.intern(&self.source.extract(text)),
            ValueRef::Int(number) => self.texts.intern(number.to_string().as_bytes()),
            _ => EMPTY,
        }
    }
}

/// `N` texts of each of some spans. Equal texts have equal numbers.
#[derive(Debug)]
pub struct SpanTexts<const N: usize> {
    slots: Vec<u32>,
    numbers: [Vec<u32>; N],
    texts: Interner,
}

impl<const N: usize> SpanTexts<N> {
    /// Calls `read` for each source, unless no position is wanted. Positions are below `spans`.
    pub fn read<E>(
        sources: [Vec<Source>; N],
        spans: usize,
        wanted: impl Iterator<Item = usize>,
        read: &mut impl FnMut(&mut TextPass<'_>) -> Result<(), E>,
    ) -> Result<Self, E> {
        let mut slots = vec![UNWANTED; spans];
        let mut count = 0;
        for position in wanted {
            slots[position] = count;
            count += 1;
        }
        let mut texts = Interner::default();
        texts.intern(b"");
        let mut numbers = std::array::from_fn(|_| vec![EMPTY; count as usize]);
        for (numbers, sources) in numbers.iter_mut().zip(sources).filter(|_| count > 0) {
            for source in sources {
                read(&mut TextPass {
                    source,
                    slots: &slots,
                    numbers,
                    texts: &mut texts,
                })?;
            }
        }
        Ok(Self { slots, numbers, texts })
    }

    /// The numbers of a wanted span's texts.
    pub fn of(&self, position: usize) -> [u32; N] {
        std::array::from_fn(|field| self.numbers[field][self.slots[position] as usize])
    }

    /// Passes the texts with these numbers to `read`.
    pub fn with<T>(&self, numbers: [u32; N], read: impl FnOnce([&str; N]) -> T) -> T {
        // The strict check reads a word at a time, and the lossy one a byte.
        let text_of = |bytes| str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed);
        let texts = numbers.map(|number| text_of(self.texts.get(number)));
        read(texts.each_ref().map(|text| &**text))
    }
}

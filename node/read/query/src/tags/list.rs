//! The tag values of a response: an ordered list with the texts concatenated in one buffer.
//!
//! There may be tens of thousands, so nothing is allocated or copied per value.

use super::{Entry, kind_number, kind_of, kind_word};
use crate::value::Static;

#[derive(Clone, Debug, Default)]
pub struct ValueList {
    texts: Vec<u8>,
    entries: Vec<Entry>,
}

impl ValueList {
    pub(super) fn new(texts: Vec<u8>, entries: Vec<Entry>) -> ValueList {
        ValueList { texts, entries }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Bytes of text, including those of values that were removed.
    pub fn bytes(&self) -> usize {
        self.texts.len()
    }

    /// Type, as [`super::TagValue::kind`], and text of each; texts are not validated as UTF-8.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&'static str, &[u8])> + Clone {
        let pair = |entry: &Entry| (kind_word(entry.kind()), entry.text(&self.texts));
        self.entries.iter().map(pair)
    }

    /// Puts a scalar before the others.
    pub fn prepend(&mut self, value: &Static) {
        if self.push(value).is_some() {
            self.entries.rotate_right(1);
        }
    }

    /// `None` for nil, a list, and a text that does not fit.
    fn push(&mut self, value: &Static) -> Option<()> {
        let (kind, text) = (kind_of(value)?, value.display());
        let at = u32::try_from(self.texts.len()).ok()?;
        self.entries.push(Entry::new(kind_number(kind), at, text.len())?);
        self.texts.extend_from_slice(text.as_bytes());
        Some(())
    }

    /// Keeps the first `count`.
    pub fn truncate(&mut self, count: usize) {
        self.entries.truncate(count);
    }

    /// Keeps the first values whose texts total at most `bytes_max`. Returns whether any were removed.
    pub fn truncate_to(&mut self, bytes_max: usize) -> bool {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.len();
            bytes <= bytes_max
        };
        let fitting = self.entries.iter().take_while(fits).count();
        let is_truncated = fitting < self.entries.len();
        self.entries.truncate(fitting);
        is_truncated
    }

    /// Keeps the values for whose type and text `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&'static str, &[u8]) -> bool) {
        let Self { texts, entries } = self;
        entries.retain(|entry| keep(kind_word(entry.kind()), entry.text(texts)));
    }
}

impl PartialEq for ValueList {
    fn eq(&self, other: &ValueList) -> bool {
        self.iter().eq(other.iter())
    }
}

/// Collects scalar values in the order given; nil and lists are skipped.
impl FromIterator<Static> for ValueList {
    fn from_iter<I: IntoIterator<Item = Static>>(values: I) -> ValueList {
        let mut list = ValueList::default();
        for value in values {
            list.push(&value);
        }
        list
    }
}

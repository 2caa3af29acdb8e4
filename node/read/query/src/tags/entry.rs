//! Tag value entries with an integer sort key (abbreviated keys).
//!
//! Comparing strings means repeated random memory access. So an entry begins with the distinguishing bytes of its string;
//! entries are sorted as integers, and only strings with equal keys are compared.

/// Up to this many entries with equal keys are sorted by comparing their texts.
const FEW: usize = 32;
/// How many times entries with equal prefixes are sorted by their next bytes before their full texts are compared.
const DEPTH: u32 = 4;

/// Longest text of an entry.
pub(super) const TEXT_BYTES_MAX: usize = (1 << 24) - 1;

/// A value whose text is stored elsewhere. From the highest bit on: the index of its type in [`super::KINDS`], eight bytes of
/// the text, the text's offset, and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry(pub u128);

const KIND: u32 = 120;
const PREFIX: u32 = 56;
const AT: u32 = 24;

impl Entry {
    /// None if the text is too long.
    pub fn new(kind: u8, at: u32, len: usize) -> Option<Entry> {
        let parts = u128::from(kind) << KIND | u128::from(at) << AT | len as u128;
        (len <= TEXT_BYTES_MAX).then_some(Entry(parts))
    }

    pub fn kind(self) -> u8 {
        (self.0 >> KIND) as u8
    }

    pub(super) fn len(self) -> usize {
        self.0 as usize & TEXT_BYTES_MAX
    }

    #[inline]
    pub fn text(self, texts: &[u8]) -> &[u8] {
        let start = (self.0 >> AT) as u32 as usize;
        texts.get(start..start + self.len()).unwrap_or_default()
    }

    /// This entry with its text at another offset.
    pub(super) fn moved(self, at: u32) -> Entry {
        Entry(self.0 & !(u128::from(u32::MAX) << AT) | u128::from(at) << AT)
    }

    /// The sort key: the type, then the eight bytes of the text that follow the first `skipped`, padded with zeros.
    #[inline]
    pub(super) fn key(self, text: &[u8], skipped: usize) -> u128 {
        let rest = text.get(skipped..).unwrap_or_default();
        let first = match rest.first_chunk() {
            Some(first) => *first,
            None => {
                let mut first = [0; 8];
                first[..rest.len()].copy_from_slice(rest);
                first
            }
        };
        u128::from(self.kind()) << 64 | u128::from(u64::from_be_bytes(first))
    }
}

/// Sorts and deduplicates entries.
pub fn sort(entries: &mut Vec<Entry>, texts: &[u8]) {
    sort_all(entries, texts, DEPTH);
    entries.dedup_by(|a, b| a.kind() == b.kind() && a.text(texts) == b.text(texts));
}

fn sort_all(entries: &mut [Entry], texts: &[u8], depth: u32) {
    let skipped = common(entries.iter().map(|entry| (entry.kind(), entry.text(texts))));
    for entry in &mut *entries {
        let rest = entry.0 & ((1 << PREFIX) - 1);
        entry.0 = entry.key(entry.text(texts), skipped) << PREFIX | rest;
    }
    entries.sort_unstable();
    for same in entries.chunk_by_mut(|a, b| a.0 >> PREFIX == b.0 >> PREFIX) {
        if same.len() > FEW && depth > 0 {
            sort_all(same, texts, depth - 1);
        } else if same.len() > 1 {
            same.sort_unstable_by(|a, b| a.text(texts).cmp(b.text(texts)));
        }
    }
}

/// The length of the common prefix of these texts; 0 if there are several types.
pub(super) fn common<'a>(mut values: impl Iterator<Item = (u8, &'a [u8])>) -> usize {
    let Some((kind, mut common)) = values.next() else {
        return 0;
    };
    for (other, text) in values {
        if common.is_empty() || other != kind {
            return 0;
        }
        if !text.starts_with(common) {
            let alike = common.iter().zip(text).take_while(|(a, b)| a == b).count();
            common = &common[..alike];
        }
    }
    common.len()
}

//! Collects the statistics of each attribute ([`crate::index::AttributeSummary`]) while a section is written.
//!
//! The number of keys, the listed values per key and the total bytes are bounded. The excess is counted but not listed,
//! and the index records that. Keys beyond the limit are listed separately ([`OtherKeys`]), so that readers need not
//! scan the spans for them.

use hashbrown::HashMap;
use model::ValueType;
use model::table::Interner;

use crate::format::{
    CATALOGUE_BYTES_MAX, CATALOGUE_KEYS_MAX, CATALOGUE_VALUE_BYTES_MAX, CATALOGUE_VALUES_MAX, OTHER_KEYS_BYTES_MAX,
    OTHER_KEYS_MAX,
};
use crate::index::AttributeSummary;
use crate::rows::interned;
use crate::schema::AttributeKey;

#[derive(Debug)]
struct Entry {
    /// Without `listed`, which is filled in at the end.
    summary: AttributeSummary,
    /// `None` once there are too many values.
    listed: Option<DistinctTexts>,
}

impl Entry {
    fn unlist(&mut self) {
        if let Some(listed) = self.listed.take() {
            self.summary.distinct += listed.values.len() as u64;
            self.summary.distinct_bytes += listed.bytes() as u64;
        }
    }
}

/// A bounded set of distinct strings.
#[derive(Debug, Default)]
pub(crate) struct DistinctTexts {
    values: Interner,
}

impl DistinctTexts {
    /// Adds values. Returns `false` once there are too many; the set is incomplete from then on.
    #[must_use]
    pub(crate) fn add<'a>(&mut self, mut values: impl Iterator<Item = &'a [u8]>, max: usize, bytes_max: usize) -> bool {
        values.all(|value| {
            self.values.intern(value);
            self.values.len() <= max && self.bytes() <= bytes_max
        })
    }

    fn bytes(&self) -> usize {
        self.values.bytes().len()
    }

    /// The strings, ascending.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut sorted = Vec::from_iter(interned(&self.values).iter());
        sorted.sort_unstable();
        sorted.into_iter()
    }
}

/// Attribute keys beyond the capacity of the statistics.
#[derive(Debug)]
pub(crate) struct OtherKeys(Option<DistinctTexts>);

impl Default for OtherKeys {
    fn default() -> Self {
        Self(Some(DistinctTexts::default()))
    }
}

impl OtherKeys {
    fn add(&mut self, key: &[u8]) {
        if let Some(keys) = &mut self.0
            && !keys.add(std::iter::once(key), OTHER_KEYS_MAX, OTHER_KEYS_BYTES_MAX)
        {
            self.0 = None;
        }
    }

    /// Whether every key fits in the statistics.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.as_ref().is_some_and(|keys| keys.values.is_empty())
    }

    /// The keys, ascending; `None` if there were too many.
    pub(crate) fn listed(&self) -> Option<Vec<&[u8]>> {
        self.0.as_ref().map(|keys| keys.iter().collect())
    }
}

/// The attribute statistics of one section, while it is written.
#[derive(Debug, Default)]
pub(crate) struct AttributeStats {
    entries: Vec<Entry>,
    by_key: HashMap<AttributeKey, u32>,
    others: OtherKeys,
}

/// A borrowed [`AttributeKey`], which hashes like it.
#[derive(Hash)]
struct KeyRef<'a>(&'a [u8], ValueType);

impl hashbrown::Equivalent<AttributeKey> for KeyRef<'_> {
    fn equivalent(&self, other: &AttributeKey) -> bool {
        *self.0 == *other.key && self.1 == other.value_type
    }
}

impl AttributeStats {
    /// The number of an attribute's entry, which is created if needed; `None` if the statistics are full.
    pub(crate) fn number(&mut self, key: &[u8], value_type: ValueType) -> Option<u32> {
        if let Some(number) = self.by_key.get(&KeyRef(key, value_type)) {
            return Some(*number);
        }
        if self.entries.len() >= CATALOGUE_KEYS_MAX {
            self.others.add(key);
            return None;
        }
        let (attribute, number) = (AttributeKey::new(key, value_type), self.entries.len() as u32);
        let listed = (value_type == ValueType::String).then(DistinctTexts::default);
        let summary = AttributeSummary {
            attribute: attribute.clone(),
            values: 0,
            distinct: 0,
            distinct_bytes: 0,
            listed: None,
            range: None,
        };
        self.entries.push(Entry { summary, listed });
        self.by_key.insert(attribute, number);
        Some(number)
    }

    /// Counts string values: `values` occurrences of `distinct` strings, summed over row groups. `texts` contains all
    /// of these strings.
    pub(crate) fn count_texts<'a>(
        &mut self,
        number: Option<u32>,
        values: u64,
        distinct: u64,
        texts: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    ) {
        let Some(entry) = number.and_then(|n| self.entries.get_mut(n as usize)) else {
            return;
        };
        entry.summary.values += values;
        let bytes: usize = texts.clone().map(<[u8]>::len).sum();
        let is_listed = match &mut entry.listed {
            // The count alone shows that there are too many values.
            Some(_) if texts.len() > CATALOGUE_VALUES_MAX || bytes > CATALOGUE_VALUE_BYTES_MAX => false,
            Some(listed) => listed.add(texts.clone(), CATALOGUE_VALUES_MAX, CATALOGUE_VALUE_BYTES_MAX),
            None => false,
        };
        if !is_listed {
            entry.unlist();
            entry.summary.distinct += distinct;
            entry.summary.distinct_bytes += (bytes as u64 * distinct).checked_div(texts.len() as u64).unwrap_or(0);
        }
    }

    /// Counts string values that are not in memory; `distinct` is an estimate.
    pub(crate) fn count_unlisted(&mut self, number: Option<u32>, values: u64, distinct: u64, distinct_bytes: u64) {
        let Some(entry) = number.and_then(|n| self.entries.get_mut(n as usize)) else {
            return;
        };
        entry.summary.values += values;
        entry.unlist();
        entry.summary.distinct += distinct;
        entry.summary.distinct_bytes += distinct_bytes;
    }

    /// Counts values without listing them.
    pub(crate) fn count_others(&mut self, number: Option<u32>, values: u64, range: Option<(f64, f64)>) {
        let Some(entry) = number.and_then(|n| self.entries.get_mut(n as usize)) else {
            return;
        };
        entry.summary.values += values;
        entry.summary.range = match (entry.summary.range, range) {
            (Some((a, b)), Some((c, d))) => Some((a.min(c), b.max(d))),
            (a, b) => a.or(b),
        };
    }

    /// The finished statistics, and the keys that did not fit in them. Attributes keep their numbers.
    pub(crate) fn finish(self) -> (Vec<AttributeSummary>, OtherKeys) {
        let mut bytes_left = CATALOGUE_BYTES_MAX;
        let finish = |Entry { mut summary, listed }| {
            if let Some(listed) = listed {
                summary.distinct = listed.values.len() as u64;
                summary.distinct_bytes = listed.bytes() as u64;
                if listed.bytes() <= bytes_left {
                    bytes_left -= listed.bytes();
                    summary.listed = Some(listed.iter().map(Box::from).collect());
                }
            }
            summary
        };
        (self.entries.into_iter().map(finish).collect(), self.others)
    }
}

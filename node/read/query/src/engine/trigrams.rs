//! A filter of the three-byte substrings of a column's values, which rules out patterns without decoding the column.
//!
//! Invariant: no false negatives. Values that are not text are added as the text that a pattern sees.

use std::sync::Arc;

use model::column::{ColumnCow, DictView, Note, Values};

use super::physical::{LogicalType, dict_value, value_at};
use crate::matcher::Matcher;
use crate::value::Static;

/// Hexadecimal ids set a fifth of the bits, and prose about half.
const BITS: usize = 1 << 14;

pub(super) struct Trigrams {
    /// A power of two of them: a sparse filter is folded onto its first half.
    words: Box<[u64]>,
    /// Printing integers would cost more than it saves, because they have every trigram of digits.
    has_integers: bool,
}

fn bits(text: &[u8]) -> impl Iterator<Item = usize> {
    text.windows(3).map(|bytes| {
        let trigram = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
        (trigram.wrapping_mul(0x9e37_79b1) >> (32 - BITS.ilog2())) as usize
    })
}

impl Trigrams {
    pub(super) fn of(columns: &[ColumnCow<'_>]) -> Self {
        // A byte for each bit, so that no store waits for a load.
        let (mut is_set, mut has_integers) = ([0_u8; BITS], false);
        let mut add = |text: &[u8]| bits(text).for_each(|bit| is_set[bit] = 1);
        for values in columns.iter().map(|column| column.view().values) {
            let mut add_value = |value: Static| value.items().iter().for_each(|item| add(item.display().as_bytes()));
            match values {
                Values::Int(_) => has_integers = true,
                Values::Bytes { bytes, .. }
                | Values::Dict {
                    dict: DictView::Bytes { bytes, .. },
                    ..
                } => add(bytes),
                Values::Dict { dict, .. } => {
                    (0..dict.len()).for_each(|id| add_value(dict_value(&dict, id, LogicalType::Plain)))
                }
                _ => (0..values.len()).for_each(|at| add_value(value_at(&values, at, LogicalType::Plain))),
            }
        }
        // The multiplication gathers the lowest bits of eight bytes in the highest byte.
        let packed = |eight: [u8; 8]| (u64::from_le_bytes(eight).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u8;
        let word =
            |at: usize| u64::from_le_bytes(std::array::from_fn(|byte| packed(is_set.as_chunks().0[8 * at + byte])));
        let unfolded: [u64; BITS / 64] = std::array::from_fn(word);
        let set: u32 = unfolded.iter().map(|word| word.count_ones()).sum();
        let len = (set as usize / 16).next_power_of_two().min(BITS / 64);
        let folded = |at: usize| unfolded[at..].iter().step_by(len).fold(0, |all, word| all | word);
        Self {
            words: (0..len).map(folded).collect(),
            has_integers,
        }
    }

    /// The filter as a cached note, with its bytes.
    pub(super) fn into_note(self) -> (Note, usize) {
        let bytes = size_of_val(&*self.words);
        (Arc::new(self), bytes)
    }

    /// Whether filters can rule this matcher out. An equality also accepts other spellings of a number, and has Bloom filters.
    pub(super) fn apply_to(matcher: &Matcher) -> bool {
        matches!(matcher, Matcher::Regex(_)) && matcher.needle().is_some_and(|needle| needle.len() >= 3)
    }

    /// False only if the matcher, to which filters [apply](Self::apply_to), accepts no value.
    pub(super) fn may_satisfy(&self, matcher: &Matcher) -> bool {
        (self.has_integers && !matcher.rejects_integers())
            || bits(matcher.needle().unwrap_or_default())
                .all(|bit| self.words[bit / 64 % self.words.len()] >> (bit % 64) & 1 == 1)
    }
}

#[cfg(test)]
mod tests {
    use model::Value;
    use model::column::{Column, Dict, OwnedValues};

    use super::*;
    use crate::value::CompareOp;

    #[test]
    fn a_filter_passes_the_patterns_that_match_and_rules_out_others() {
        let dict = |dict| OwnedValues::Dict {
            ids: vec![0],
            dict: Arc::new(dict),
        };
        let list = Value::Array(vec![Value::Int(404), Value::String("order".into())]);
        let text = Dict::Bytes {
            offsets: vec![0, 8],
            bytes: b"order-77".to_vec(),
        };
        for (values, passing) in [
            (dict(text), vec![".*order.*"]),
            (dict(Dict::Values(vec![Some(list)])), vec![".*order.*", "404"]),
            (OwnedValues::Int(vec![404]), vec!["404"]),
            (OwnedValues::Double(vec![404.0, 0.25]), vec!["404", r"0\.25"]),
            (OwnedValues::Bool(vec![true]), vec!["true"]),
        ] {
            let trigrams = Trigrams::of(&[ColumnCow::Owned(Arc::new(Column { rows: None, values }))]);
            let mut patterns = vec![".*order.*", "404", r"0\.25", "true", "orders"];
            patterns.retain(|pattern| {
                trigrams.may_satisfy(&Matcher::new(CompareOp::Match, &Static::str(pattern)).unwrap())
            });
            assert_eq!(patterns, passing);
        }
    }
}

//! Glob patterns for attribute keys, as `span_pruning_group_by` lists them: `*`, `?`, `[a-z]`, `[!a-z]` and `\` as an escape.
//!
//! All patterns form one bit-parallel automaton (Shift-And), so a byte of a key costs one step for every 64 bytes of
//! patterns, whatever they are. A glob library would recurse on braces and compile regular expressions, some of which
//! take a step for every byte of the pattern.

use std::ops::RangeInclusive;

/// Maximum number of patterns in one request.
pub(super) const PATTERNS_MAX: usize = 16;
/// Maximum length of all patterns together: room for [`PATTERNS_MAX`] keys of the default `attribute_key_bytes_max`.
pub(super) const BYTES_MAX: usize = PATTERNS_MAX * 256;

const WORD_BITS: usize = u64::BITS as usize;

/// A pattern has one state for its start, and one after each element that matches a single byte.
#[derive(Clone, Debug, Default)]
pub(super) struct Patterns {
    words: Vec<Word>,
    state_count: usize,
}

/// Sets of 64 consecutive states.
#[derive(Clone, Debug)]
struct Word {
    starts: u64,
    ends: u64,
    /// The states before a `*`, which stay active on any byte.
    loops: u64,
    /// For each byte, the states to which it leads from the state before.
    entered_by: [u64; 256],
}

impl Patterns {
    /// Compiles a comma-separated list.
    ///
    /// Errors: the flaw of a pattern, or the limit that the list exceeds.
    pub(super) fn parse(list: &str) -> Result<Self, String> {
        let texts = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        if texts.clone().count() > PATTERNS_MAX {
            return Err(format!("more than {PATTERNS_MAX} patterns"));
        }
        if texts.clone().map(str::len).sum::<usize>() > BYTES_MAX {
            return Err(format!("the patterns have more than {BYTES_MAX} bytes"));
        }
        let mut patterns = Self::default();
        for text in texts {
            patterns.add(text.as_bytes())?;
        }
        Ok(patterns)
    }

    /// Whether any pattern matches the whole key.
    pub(super) fn matches(&self, key: &str) -> bool {
        let mut active = Vec::from_iter(self.words.iter().map(|word| word.starts));
        for byte in key.bytes() {
            let mut carry = 0;
            let mut any_active = 0;
            for (states, word) in active.iter_mut().zip(&self.words) {
                let advanced = (*states << 1) | carry;
                carry = *states >> (WORD_BITS - 1);
                *states = (advanced & word.entered_by[usize::from(byte)]) | (*states & word.loops);
                any_active |= *states;
            }
            if any_active == 0 {
                return false;
            }
        }
        active
            .iter()
            .zip(&self.words)
            .any(|(states, word)| states & word.ends != 0)
    }

    fn add(&mut self, mut rest: &[u8]) -> Result<(), &'static str> {
        self.push_state(|_| false);
        self.mark_last(|word| &mut word.starts);
        // Commas separate patterns, so braces hold a single alternative and only have to be balanced.
        let mut open_braces = 0_usize;
        while let Some(next) = rest.split_off_first() {
            match next {
                b'*' => self.mark_last(|word| &mut word.loops),
                b'?' => self.push_state(|_| true),
                b'{' => open_braces += 1,
                b'}' => open_braces = open_braces.checked_sub(1).ok_or("a '}' has no '{'")?,
                b'[' => {
                    let class = Class::take(&mut rest)?;
                    self.push_state(|byte| class.contains(byte));
                }
                b'\\' => {
                    let escaped = rest.split_off_first().ok_or("a pattern ends with '\\'")?;
                    self.push_state(|byte| byte == *escaped);
                }
                literal => self.push_state(|byte| byte == *literal),
            }
        }
        if open_braces > 0 {
            return Err("a '{' has no '}' in the same pattern");
        }
        self.mark_last(|word| &mut word.ends);
        Ok(())
    }

    fn push_state(&mut self, is_entered_by: impl Fn(u8) -> bool) {
        if self.state_count.is_multiple_of(WORD_BITS) {
            self.words.push(Word {
                starts: 0,
                ends: 0,
                loops: 0,
                entered_by: [0; 256],
            });
        }
        self.state_count += 1;
        for byte in (0..=u8::MAX).filter(|byte| is_entered_by(*byte)) {
            self.mark_last(|word| &mut word.entered_by[usize::from(byte)]);
        }
    }

    /// Adds the newest state to a set.
    fn mark_last(&mut self, set: impl FnOnce(&mut Word) -> &mut u64) {
        let state = self.state_count - 1;
        *set(&mut self.words[state / WORD_BITS]) |= 1 << (state % WORD_BITS);
    }
}

/// The bytes that `[…]` matches.
struct Class {
    is_negated: bool,
    ranges: Vec<RangeInclusive<u8>>,
}

impl Class {
    /// Reads the text after `[`, up to and including `]`. A `]` at the start and a `-` at either end are members.
    fn take(rest: &mut &[u8]) -> Result<Self, &'static str> {
        let is_negated = matches!(rest.first(), Some(b'!' | b'^'));
        let text = &rest[usize::from(is_negated)..];
        let end = (1..text.len()).find(|at| text[*at] == b']').ok_or("a '[' has no ']'")?;
        *rest = &text[end + 1..];
        let mut members = &text[..end];
        let mut ranges = Vec::new();
        loop {
            members = match members {
                [first, b'-', last, ..] if last < first => return Err("a range ends before it starts"),
                [first, b'-', last, others @ ..] => {
                    ranges.push(*first..=*last);
                    others
                }
                [only, others @ ..] => {
                    ranges.push(*only..=*only);
                    others
                }
                [] => return Ok(Self { is_negated, ranges }),
            };
        }
    }

    fn contains(&self, byte: u8) -> bool {
        self.ranges.iter().any(|range| range.contains(&byte)) != self.is_negated
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn nesting_is_bounded_only_by_the_length() {
        let nested = |depth| Patterns::parse(&format!("{}a{}", "{".repeat(depth), "}".repeat(depth)));
        assert!(nested(2_000).unwrap().matches("a"));
        assert_eq!(nested(10_000).unwrap_err(), "the patterns have more than 4096 bytes");
    }

    #[test]
    fn the_longest_patterns_match_their_keys() {
        let keys = Vec::from_iter((0..PATTERNS_MAX).map(|number| format!("{number:k>256}")));
        let patterns = Patterns::parse(&keys.join(", ")).unwrap();
        assert!(keys.iter().all(|key| patterns.matches(key)));
        assert!(!patterns.matches(&keys[..2].concat()));
        assert_eq!(patterns.words.len(), 65);
    }

    #[test]
    fn malformed_patterns_are_refused() {
        for pattern in ["a[", "[]", "[!]", "[b-a]", "a\\", "{a", "a}", "{a,b}"] {
            assert!(Patterns::parse(pattern).is_err(), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn keys_match_as_in_a_glob_library(
            texts in prop::collection::vec(r"([ab.é*?]|\\[*a]|\[[!^]?\]?(a-b|[ab.]-?)\]|\{[ab*]{0,2}\}){1,6}", 1..16),
            keys in prop::collection::vec(r"[ab.é*\]-]{0,5}", 32),
        ) {
            let matchers = Vec::from_iter(texts.iter().map(|text| globset::Glob::new(text).unwrap().compile_matcher()));
            let patterns = Patterns::parse(&texts.join(",")).unwrap();
            for key in keys {
                let expected = matchers.iter().any(|matcher| matcher.is_match(&key));
                prop_assert_eq!(patterns.matches(&key), expected, "{}", key);
            }
        }
    }
}

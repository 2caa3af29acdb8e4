//! The tokenizer of the word index, and the conditions on words by which a query is pruned.
//!
//! ```text
//! GET /orders/ORD-4711?from=10.1.2.3   ─►   orders  4711  from  10.1.2
//! ```
//! A *token* is a run of ASCII letters and digits. A *word* is a token of four or more bytes, or the shortest chain of shorter
//! tokens that has six, joined by one of `-._:/`. Words ignore letter case.
//!
//! A short text in which no word has a digit, such as `user-42`, `a-7` or `東京`, is also a word as a whole, for equalities.
//!
//! Invariant: a text has all the words of each piece that begins and ends between tokens. The exception is the middle of a UUID,
//! whose three tokens would more than double its cost: they are all the word [`UUID_MIDDLE`].
//!
//! These rules are a part of the index's format: with other words, old indexes would hide matches.

use std::fmt::Write as _;

use twox_hash::XxHash3_64;

use crate::Value;

const TOKEN_BYTES_MIN: usize = 4;
const CHAIN_BYTES_MIN: usize = 6;
/// Longer words are hashed by their first bytes.
const HASHED_BYTES_MAX: usize = 128;
const UUID_MIDDLE: &[u8] = b"-";
/// The bytes of a UUID after its first token.
const UUID_REST: &[u8] = b"-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
/// In a piece of a query: a boundary between tokens, with unknown text beyond it. No UTF-8 has this byte.
pub const BOUNDARY: u8 = 0xfe;
/// Maximum distinct words of a query. Each costs a read in every index.
pub const SOUGHT_MAX: usize = 64;

/// The hash of a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Word(pub u64);

impl Word {
    /// [`Word::of`] for a word whose [`CLASSES`] are known.
    #[inline(always)]
    fn of_classified(word: &[u8], classes: u8) -> Self {
        match classes & UPPER == 0 && word.len() <= HASHED_BYTES_MAX {
            true => Self(XxHash3_64::oneshot(word)),
            false => Self::of(word),
        }
    }

    fn of(word: &[u8]) -> Self {
        let word = &word[..word.len().min(HASHED_BYTES_MAX)];
        let lower = &mut [0; HASHED_BYTES_MAX][..word.len()];
        lower.copy_from_slice(word);
        lower.make_ascii_lowercase();
        Self(XxHash3_64::oneshot(lower))
    }
}

const LOWER: u8 = 1;
const UPPER: u8 = 2;
const DIGIT: u8 = 4;

/// The class of each byte; 0 between tokens. A table, because branches are unpredictable in hexadecimal ids.
static CLASSES: [u8; 256] = {
    let (mut table, mut byte) = ([0; 256], 0);
    while byte < 256 {
        table[byte] = match byte as u8 {
            b'a'..=b'z' => LOWER,
            b'A'..=b'Z' => UPPER,
            b'0'..=b'9' => DIGIT,
            _ => 0,
        };
        byte += 1;
    }
    table
};

#[inline]
fn is_joiner(byte: u8) -> bool {
    matches!(byte, b'-' | b'.' | b'_' | b':' | b'/')
}

/// Whether the words before and after this byte do not depend on each other.
pub fn separates(byte: u8) -> bool {
    !byte.is_ascii_alphanumeric() && !is_joiner(byte)
}

/// Adds the classes of the token's bytes to `classes`.
#[inline]
fn token_end(text: &[u8], mut at: usize, classes: &mut u8) -> usize {
    while let Some(class @ 1..) = text.get(at).map(|byte| CLASSES[usize::from(*byte)]) {
        *classes |= class;
        at += 1;
    }
    at
}

fn fits((byte, shape): (&u8, &u8)) -> bool {
    if *shape == b'x' {
        byte.is_ascii_hexdigit()
    } else {
        byte == shape
    }
}

/// Visits each word with its offset and its [`CLASSES`].
#[inline]
fn split<'t>(text: &'t [u8], mut visit: impl FnMut(usize, &'t [u8], u8)) {
    let mut start = 0;
    while start < text.len() {
        let mut classes = 0;
        let mut end = token_end(text, start, &mut classes);
        if end - start >= TOKEN_BYTES_MIN {
            visit(start, &text[start..end], classes);
            let rest = text.get(end..end + UUID_REST.len()).filter(|_| end - start == 8);
            if rest.is_some_and(|rest| rest.iter().zip(UUID_REST).all(fits))
                && text[start..end].iter().all(u8::is_ascii_hexdigit)
            {
                visit(end, UUID_MIDDLE, 0);
                end += "-xxxx-xxxx-xxxx".len();
            }
        } else if end > start {
            let mut last = end;
            while text.get(last).is_some_and(|byte| is_joiner(*byte)) {
                let next = token_end(text, last + 1, &mut classes);
                if !(1..TOKEN_BYTES_MIN).contains(&(next - last - 1)) {
                    break;
                }
                if next - start >= CHAIN_BYTES_MIN {
                    visit(start, &text[start..next], classes);
                    break;
                }
                last = next;
            }
        }
        start = end + 1;
    }
}

/// Visits the words of a text.
#[inline]
pub fn of_text(text: &[u8], mut visit: impl FnMut(Word)) {
    split(text, |_, word, classes| visit(Word::of_classified(word, classes)));
}

/// Visits the words of a value's whole text: those of [`of_text`], and the text itself unless they probably identify it.
#[inline]
pub fn of_whole_text(text: &[u8], mut visit: impl FnMut(Word)) {
    let mut is_word = (1..HASHED_BYTES_MAX).contains(&text.len());
    split(text, |_, word, classes| {
        is_word &= word.len() < text.len() && classes & DIGIT == 0;
        visit(Word::of_classified(word, classes));
    });
    if is_word {
        visit(Word::of(text));
    }
}

/// The one spelling under which a number is indexed, whatever its type.
pub fn spelling(number: f64) -> String {
    match number.fract() == 0.0 && number.abs() <= i64::MAX as f64 {
        true => (number as i64).to_string(),
        false => format!("{number:?}"),
    }
}

/// Visits the texts by which queries can find a string: itself, and the [`spelling`] of a number such as `007` or `1e3`.
#[inline]
pub fn texts_of_string(text: &[u8], visit: &mut impl FnMut(&[u8])) {
    visit(text);
    let is_numeric = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
    let is_plain = || text.len() < 19 && text.first() != Some(&b'0') && text.iter().all(u8::is_ascii_digit);
    if text.iter().all(is_numeric)
        && !is_plain()
        && let Ok(text) = std::str::from_utf8(text)
    {
        if let Ok(number) = text.parse::<i64>() {
            texts_of(&Value::Int(number), visit);
        } else if let Ok(number) = text.parse() {
            visit(spelling(number).as_bytes());
        }
    }
}

/// Visits texts that have all words by which queries can find a value. They see bytes in hexadecimal, and maps as JSON.
pub fn texts_of(value: &Value, visit: &mut impl FnMut(&[u8])) {
    match value {
        Value::Empty => {}
        Value::String(text) => texts_of_string(text.as_bytes(), visit),
        Value::Bool(flag) => visit(if *flag { b"true" } else { b"false" }),
        Value::Int(number) => {
            let (mut digits, mut at, mut rest) = ([0; 20], 20, number.unsigned_abs());
            while rest > 0 {
                at -= 1;
                (digits[at], rest) = (b'0' + (rest % 10) as u8, rest / 10);
            }
            visit(&digits[at..]);
        }
        Value::Double(number) => {
            visit(spelling(*number).as_bytes());
            if number.abs() >= 1e15 {
                visit(format!("{number:?}").as_bytes());
            }
        }
        Value::Bytes(bytes) => {
            let mut hex = String::new();
            bytes
                .iter()
                .take(HASHED_BYTES_MAX)
                .for_each(|byte| _ = write!(hex, "{byte:02x}"));
            visit(hex.as_bytes());
        }
        Value::Array(items) => items.iter().for_each(|item| texts_of_member(item, visit)),
        Value::KvList(pairs) => {
            for (key, item) in pairs {
                visit(escaped(key).as_bytes());
                texts_of_member(item, visit);
            }
        }
    }
}

fn texts_of_member(member: &Value, visit: &mut impl FnMut(&[u8])) {
    texts_of(member, visit);
    match member {
        Value::Empty => visit(b"null"),
        Value::String(text) if text.contains(char::is_control) => visit(escaped(text).as_bytes()),
        Value::Double(number) => visit(number.to_string().as_bytes()),
        _ => {}
    }
}

/// A text with the escapes of JSON that change its tokens.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\n' | '\r' | '\t' => out.extend(letter.escape_default()),
            _ if letter.is_control() => _ = write!(out, "\\u{:04x}", u32::from(letter)),
            _ => out.push(letter),
        }
    }
    out
}

/// A necessary condition on the words of some spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WordFilter {
    Always,
    /// One value has all of these words.
    Value(Vec<Word>),
    And(Vec<WordFilter>),
    Or(Vec<WordFilter>),
}

impl WordFilter {
    /// The condition for a value that contains `piece`, which begins and ends between tokens. Takes the `words_max` words that
    /// look rarest.
    pub fn containing(piece: &[u8], words_max: usize) -> Self {
        let (mut sure, mut doubtful) = (Vec::new(), None);
        split(piece, |at, word, _| {
            let before = piece[..at].iter().rev().take_while(|byte| **byte != BOUNDARY);
            if word.len() == 4 && word.iter().all(u8::is_ascii_hexdigit) && before.zip(b"-xxxx").all(fits) {
                doubtful = Some(word);
            } else if word != UUID_MIDDLE {
                sure.push(word);
            }
        });
        // Ids tend to end their text.
        sure.sort_by_key(|word| (word.iter().any(u8::is_ascii_digit), word.len()));
        let sure = Vec::from_iter(sure.into_iter().rev().take(words_max).map(Word::of));
        match doubtful.filter(|_| sure.len() < words_max) {
            Some(word) => {
                Self::or([word, UUID_MIDDLE].map(|word| Self::Value([&sure[..], &[Word::of(word)]].concat())))
            }
            None if sure.is_empty() => Self::Always,
            None => Self::Value(sure),
        }
    }

    /// The condition for a value with exactly this text.
    pub fn equal_to(text: &[u8], words_max: usize) -> Self {
        let (whole, mut is_word) = (Word::of(text), false);
        of_whole_text(text, |word| is_word |= word == whole);
        // The JSON of a map or an array is indexed by its members.
        match is_word && !matches!(text, [b'{' | b'[', ..]) {
            true => Self::Value(vec![whole]),
            false => Self::containing(&[b" ", text].concat(), words_max),
        }
    }

    pub fn and(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts = Vec::from_iter(parts.into_iter().filter(|part| *part != Self::Always));
        if parts.is_empty() {
            Self::Always
        } else {
            Self::And(parts)
        }
    }

    pub fn or(parts: impl IntoIterator<Item = Self>) -> Self {
        let parts = parts.into_iter().map(|part| (part != Self::Always).then_some(part));
        parts.collect::<Option<_>>().map_or(Self::Always, Self::Or)
    }

    /// Whether spans with these words satisfy the condition.
    pub fn holds(&self, has: &dyn Fn(Word) -> bool) -> bool {
        match self {
            Self::Always => true,
            Self::Value(words) => words.iter().all(|word| has(*word)),
            Self::And(parts) => parts.iter().all(|part| part.holds(has)),
            Self::Or(parts) => parts.iter().any(|part| part.holds(has)),
        }
    }

    /// The distinct words, ascending.
    pub fn words(&self) -> Vec<Word> {
        let mut words = match self {
            Self::Always => Vec::new(),
            Self::Value(words) => words.clone(),
            Self::And(parts) | Self::Or(parts) => parts.iter().flat_map(Self::words).collect(),
        };
        words.sort_unstable();
        words.dedup();
        words
    }
}

/// The words that a query needs.
#[derive(Debug, Clone)]
pub struct SoughtWords {
    /// Holds for every matching trace. Has at most [`SOUGHT_MAX`] words.
    pub trace: WordFilter,
    /// Holds for every piece of a split trace that the query has to see before it joins that trace, parts of spans aside.
    pub piece: WordFilter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_the_format_never_change() {
        for (text, wanted) in [
            ("GET /orders/ORD-4711?from=10.1.2.3", "orders 4711 from 10.1.2"),
            ("ORD-123 a-b 12 345 order_77881", "ORD-123 order 77881"),
            ("id 123e4567-e89b-12d3-a456-426614174000.", "123e4567 - 426614174000"),
            ("注文4711番", "4711"),
        ] {
            let mut words = Vec::new();
            split(text.as_bytes(), |_, word, _| words.push(String::from_utf8_lossy(word)));
            assert_eq!(words.join(" "), wanted);
        }
        for (text, words) in [
            ("", 0),
            ("a-7", 1),
            ("東京", 1),
            ("user", 1),
            ("user-42", 2),
            ("ORD-4711", 1),
        ] {
            let mut count = 0;
            of_whole_text(text.as_bytes(), |_| count += 1);
            assert_eq!(count, words, "{text}");
        }
        assert_eq!(Word::of(b"ORD-123"), Word(XxHash3_64::oneshot(b"ord-123")));
    }
}

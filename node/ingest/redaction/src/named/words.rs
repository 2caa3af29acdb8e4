//! Finds the ends of names and values in free text.

use super::escapes::json_escape;

/// The bytes before a place that are read to find a name, or to tell the syntax around it.
pub(super) const CONTEXT_BYTES: usize = 48;

/// The end of `text` that has only the characters of names, and `more`.
pub(super) fn last_word<'t>(text: &'t [u8], more: &[u8]) -> &'t [u8] {
    let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte) || more.contains(byte);
    &text[text.len() - text.iter().rev().take(CONTEXT_BYTES).take_while(is_inside).count()..]
}

/// `ends` are in lower case.
#[inline]
pub(super) fn ends_in(text: &[u8], ends: &[&str]) -> bool {
    ends.iter().any(|end| {
        let mut pairs = text.iter().rev().zip(end.bytes().rev());
        text.len() >= end.len() && pairs.all(|(byte, wanted)| byte.to_ascii_lowercase() == wanted)
    })
}

/// Whether a word is one of `words`, in any letter case.
pub(super) fn is_among(word: &[u8], words: &[&str]) -> bool {
    words.iter().any(|other| word.eq_ignore_ascii_case(other.as_bytes()))
}

/// The content of the quotes or braces with which `text` begins. A closing one is escaped by a backslash or by doubling.
pub(super) fn quoted(text: &[u8]) -> &[u8] {
    let (close, content) = (if text[0] == b'{' { b'}' } else { text[0] }, &text[1..]);
    let mut end = 0;
    loop {
        end += match content[end..] {
            [b'\\', _, ..] => 2,
            [one, next, ..] if one == close && next == close => 2,
            [one, ..] if one != close => 1,
            _ => return &content[..end],
        };
    }
}

/// The length up to the end of the line, a quote, an escape of JSON, or the first rest of `text` that `is_end` accepts. The
/// search in the decoded text goes on past an escape.
pub(super) fn line_end(text: &[u8], is_end: impl Fn(&[u8]) -> bool) -> usize {
    let is_end = |rest: &[u8]| match rest {
        [byte, ..] if byte.is_ascii_alphanumeric() => false,
        [b'"' | b'\'', next, ..] if next.is_ascii_alphanumeric() => false,
        [b'\r' | b'\n' | b'"' | b'\'', ..] => true,
        _ => json_escape(rest).is_some() || is_end(rest),
    };
    (0..text.len()).find(|at| is_end(&text[*at..])).unwrap_or(text.len())
}

/// [`line_end`] for a value without spaces.
pub(super) fn word_end(text: &[u8], is_end: impl Fn(&[u8]) -> bool) -> usize {
    without_closers(
        &text[..line_end(text, |rest| {
            rest[0].is_ascii_whitespace() || rest.starts_with(b")/") || is_end(rest)
        })],
    )
}

/// The length of a value without the punctuation of the text around it.
pub(super) fn without_closers(value: &[u8]) -> usize {
    let opened = (*b"([{").map(|open| value.contains(&open));
    let is_outside = |byte: &&u8| {
        b",;`".contains(byte)
            || b")]}"
                .iter()
                .zip(opened)
                .any(|(close, is_open)| close == *byte && !is_open)
    };
    value.len() - value.iter().rev().take_while(is_outside).count()
}

//! Regular expressions. This file translates them from Tempo's (Go's RE2) syntax to that of the `regex` crate; [`cost`] bounds a
//! client's patterns, and [`compiled`] compiles them.
//!
//! As in Tempo, `.` also matches newlines, because a stack trace has many lines. Most syntax is the same in both. The crate
//! would reject these constructs or interpret them differently:
//! - a brace that is not a repetition is a literal, as in `/users/{id}`;
//! - `\d`, `\w`, `\s` and `\b` are ASCII-only; `\<` and `\>` are literals; `\Q` to `\E` is literal text;
//! - inside `[ ]`, an opening bracket, `&&` and `~~` are literals, and so is `-` after a class, as in `[\w-.]`.

mod automaton;
mod compiled;
pub(crate) mod cost;
mod value_set;

use regex_syntax::escape;

pub(crate) use self::compiled::{Regex, compile_regex};

/// Longer than any repetition or class name; a bracket that is not closed within it is a literal character.
const BRACKETED_MAX: usize = 16;

/// A translated pattern, with a map back to positions in the original.
#[derive(Debug, Default)]
pub(crate) struct Pattern {
    text: String,
    /// The offset in `text` of each character of the original pattern.
    starts: Vec<usize>,
}

impl Pattern {
    pub(crate) fn new(written: &str) -> Pattern {
        let chars: Vec<char> = written.chars().collect();
        let mut pattern = Pattern::default();
        let mut rest = chars.as_slice();
        let mut in_class = false;
        while let Some(first) = rest.first() {
            let (taken, text) = match (in_class, first) {
                (_, '\\') => escaped(rest, in_class),
                (false, '[') => {
                    in_class = true;
                    class_start(rest)
                }
                (false, '{') => match repetition(rest) {
                    Some(len) => as_written(rest, len),
                    None => (1, r"\{".to_owned()),
                },
                (true, ']') => {
                    in_class = false;
                    as_written(rest, 1)
                }
                (true, '[') => match named_class(rest) {
                    Some(len) => as_written(rest, len),
                    None => (1, r"\[".to_owned()),
                },
                (true, '&' | '~') => (1, format!(r"\{first}")),
                _ => as_written(rest, 1),
            };
            pattern.starts.extend(std::iter::repeat_n(pattern.text.len(), taken));
            pattern.text.push_str(&text);
            rest = &rest[taken..];
        }
        pattern
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The position in the original pattern, counted from 1, that corresponds to a byte of the translation.
    pub(crate) fn char_position(&self, offset: usize) -> usize {
        let behind = self.starts.partition_point(|start| *start <= offset);
        // If several characters became one part, take the first.
        let start = behind.checked_sub(1).map_or(0, |last| self.starts[last]);
        match offset < self.text.len() {
            true => self.starts.partition_point(|known| *known < start) + 1,
            false => self.starts.len() + 1,
        }
    }
}

fn as_written(chars: &[char], len: usize) -> (usize, String) {
    (len, chars[..len].iter().collect())
}

/// Translates an escape sequence.
fn escaped(chars: &[char], in_class: bool) -> (usize, String) {
    let text = match chars.get(1) {
        None => return as_written(chars, 1),
        Some('Q') if !in_class => {
            let quoted = &chars[2..];
            let len = quoted.windows(2).position(|pair| pair == ['\\', 'E']);
            let text: String = quoted[..len.unwrap_or(quoted.len())].iter().collect();
            return (len.map_or(chars.len(), |len| len + 4), escape(&text));
        }
        // The name or number in braces belongs to the escape.
        Some('p' | 'P' | 'x') if chars.get(2) == Some(&'{') => {
            let end = chars.iter().position(|c| *c == '}');
            return as_written(chars, end.map_or(chars.len(), |end| end + 1));
        }
        Some('d') => "[0-9]",
        Some('D') => "[^0-9]",
        Some('w') => "[0-9A-Za-z_]",
        Some('W') => "[^0-9A-Za-z_]",
        Some('s') => r"[\t\n\f\r ]",
        Some('S') => r"[^\t\n\f\r ]",
        Some('b') if !in_class => r"(?-u:\b)",
        Some(c @ ('<' | '>')) => return (2, c.to_string()),
        Some(_) => return as_written(chars, 2),
    };
    (2, text.to_owned())
}

/// Translates the start of a character class; a closing bracket directly after it is a member.
fn class_start(chars: &[char]) -> (usize, String) {
    let len = 1 + usize::from(chars.get(1) == Some(&'^'));
    let (_, mut text) = as_written(chars, len);
    match chars.get(len) {
        Some(']') => {
            text.push_str(r"\]");
            (len + 1, text)
        }
        _ => (len, text),
    }
}

/// The length of `{2}`, `{2,}` or `{2,5}`.
fn repetition(chars: &[char]) -> Option<usize> {
    let end = chars.iter().take(BRACKETED_MAX).position(|c| *c == '}')?;
    let mut bounds = chars[1..end].split(|c| *c == ',');
    let is_number = |bound: &[char]| bound.iter().all(char::is_ascii_digit);
    let (least, most) = (bounds.next()?, bounds.next().unwrap_or_default());
    let is_repetition = !least.is_empty() && is_number(least) && is_number(most) && bounds.next().is_none();
    is_repetition.then_some(end + 1)
}

/// The length of `[:alpha:]`.
fn named_class(chars: &[char]) -> Option<usize> {
    if chars.get(1) != Some(&':') {
        return None;
    }
    let mut pairs = chars.windows(2).skip(2).take(BRACKETED_MAX);
    let end = pairs.position(|pair| pair == [':', ']'])?;
    Some(end + 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row: pattern, matching text, non-matching text.
    #[test]
    fn patterns_match_as_in_tempo() {
        for (pattern, matched, others) in [
            (
                ".*NullPointer.*",
                "java.lang.NullPointerException\n\tat Main",
                "NullPoint",
            ),
            (".", "\n", ""),
            ("(?i)select.*from orders", "SELECT *\nFROM orders", "SELECT"),
            ("GET /users/{id}", "GET /users/{id}", "GET /users/7"),
            ("GET /{a}/{b}.*", "GET /{a}/{b}/c", "GET /a/b/c"),
            ("{}", "{}", ""),
            ("a{2}b{1,}c{0,1}", "aab", "ab"),
            ("a{2", "a{2", "aa"),
            ("a{,2}", "a{,2}", "aa"),
            (r"\p{Greek}+\x{41}", "αβγA", "abcA"),
            (r"\d+", "42", "٤٢"),
            (r"[^\D]+", "42", "٤٢"),
            (r"\w+", "pay_2", "café"),
            (r"[\w-.]+", "pay-2.eu", "pay 2"),
            (r"a\sb\S", "a\tbc", "a\u{a0}bc"),
            (r".*\bpay\b.*", "to pay it", "to repay it"),
            (r"\<a\>", "<a>", "a"),
            (r"\Q1.5$ [a]\E.*", "1.5$ [a]!", "1x5$ a"),
            (r"\Qa.b", "a.b", "axb"),
            ("[[]a]", "[a]", "a"),
            ("[]a]+", "]a", "[a"),
            ("[^]a]+", "[b", "]b"),
            ("[a&&b]+", "a&b", "c"),
            ("[a~~b]+", "a~b", "c"),
            ("[[:digit:]x]+", "4x", ":x"),
            ("a|b", "b", "ab"),
        ] {
            let regex = compile_regex(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(regex.is_match(matched), "{pattern} {matched:?}: {regex:?}");
            assert!(!regex.is_match(others), "{pattern} {others:?}: {regex:?}");
        }
    }

    #[test]
    fn positions_refer_to_the_original_pattern() {
        let pattern = Pattern::new(r"é{a}\d(\Qx.\E)");
        assert_eq!(pattern.text(), r"é\{a}[0-9](x\.)");
        let places: Vec<usize> = ["é", "{", "a", "0", "(", "x", ")"]
            .iter()
            .map(|part| pattern.char_position(pattern.text().find(part).unwrap()))
            .collect();
        assert_eq!(places, [1, 2, 3, 5, 7, 8, 14]);
        assert_eq!(pattern.char_position(pattern.text().len()), 15);
    }
}

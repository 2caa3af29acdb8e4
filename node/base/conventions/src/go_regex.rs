//! Translates regular expressions from Go's RE2 syntax, which Tempo has, to that of the `regex` crate.
//!
//! Most syntax is the same in both. The crate would reject these constructs or interpret them differently:
//! - a brace that is not a repetition is a literal, as in `/users/{id}`;
//! - `\d`, `\w`, `\s` and `\b` are ASCII-only; `\<` and `\>` are literals; `\Q` to `\E` is literal text;
//! - inside `[ ]`, an opening bracket, `&&` and `~~` are literals, and so is `-` after a class, as in `[\w-.]`.

use regex_syntax::escape;

/// Longer than any repetition or class name; a bracket that is not closed within it is a literal character.
const BRACKETED_MAX: usize = 16;

/// A translated pattern, with a map back to positions in the original.
#[derive(Debug, Default)]
pub struct Pattern {
    text: String,
    /// The offset in `text` of each character of the original pattern.
    starts: Vec<usize>,
}

impl Pattern {
    pub fn new(written: &str) -> Pattern {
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

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The position in the original pattern, counted from 1, that corresponds to a byte of the translation.
    pub fn char_position(&self, offset: usize) -> usize {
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

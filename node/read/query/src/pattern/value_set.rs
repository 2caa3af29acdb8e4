//! Patterns that list values, as Grafana writes a variable that is set to "All": `a|b|c`, also within `( )` and `^ $`.
//!
//! A few hundred values exceed the size of a compiled regular expression, so they are kept as a sorted set. The result is that
//! of the expression: an unescaped dot, as in host names, still stands for any character.

use crate::limits::QUERY_BYTES_MAX;
use crate::pattern::Pattern;

/// Shorter lists stay regular expressions, whose common substring lets a scan skip values.
const VALUES_MIN: usize = 32;
/// Stands for an unescaped dot. No UTF-8 has this byte, and it sorts last.
const ANY: u8 = 0xff;

/// Sorted values. Those with a common prefix are adjacent, so the list is searched like a trie.
#[derive(Debug, Default)]
pub(crate) struct ValueSet(Vec<Box<[u8]>>);

impl ValueSet {
    /// The plain alternatives of a pattern, and the others; `None` if the pattern is no long list.
    pub(crate) fn split(pattern: &str) -> Option<(Self, Vec<&str>)> {
        let wrappers = [("^(?:", ")$"), ("^(", ")$"), ("(?:", ")"), ("(", ")"), ("", "")];
        let unwrapped = |(open, close)| pattern.strip_prefix(open)?.strip_suffix(close);
        wrappers
            .into_iter()
            .filter_map(unwrapped)
            .find_map(Self::of_alternatives)
    }

    fn of_alternatives(list: &str) -> Option<(Self, Vec<&str>)> {
        let (mut values, mut others, mut is_escaped) = (Vec::new(), Vec::new(), false);
        let is_separator = |c| {
            let separates = c == '|' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            separates
        };
        for alternative in list.split(is_separator) {
            match plain(alternative) {
                Some(value) => values.push(value),
                None => others.push(alternative),
            }
        }
        let other_bytes: usize = others.iter().map(|other| other.len()).sum();
        if values.len() < VALUES_MIN || other_bytes > QUERY_BYTES_MAX || !others.iter().copied().all(stands_alone) {
            return None;
        }
        values.sort_unstable();
        values.dedup();
        Some((Self(values), others))
    }

    pub(crate) fn contains(&self, text: &str) -> bool {
        // Each entry has values whose first `depth` bytes match the text up to `rest`.
        let (mut next, mut pending) = (Some((&self.0[..], 0, text)), Vec::new());
        while let Some((values, depth, rest)) = next.take().or_else(|| pending.pop()) {
            let Some(shortest) = values.first() else { continue };
            let Some(first) = rest.chars().next() else {
                if shortest.len() == depth {
                    return true;
                }
                continue;
            };
            let (first, rest) = rest.split_at(first.len_utf8());
            let with_dot = with_byte(values, depth, ANY);
            pending.extend((!with_dot.is_empty()).then_some((with_dot, depth + 1, rest)));
            let same = (depth..)
                .zip(first.bytes())
                .fold(values, |values, (at, byte)| with_byte(values, at, byte));
            next = Some((same, depth + first.len(), rest));
        }
        false
    }
}

/// Of values that are equal before `at`, those with this byte there.
fn with_byte(values: &[Box<[u8]>], at: usize, byte: u8) -> &[Box<[u8]>] {
    let from = &values[values.partition_point(|value| value.get(at) < Some(&byte))..];
    &from[..from.partition_point(|value| value.get(at) == Some(&byte))]
}

/// The value of an alternative that has no operator but dots.
fn plain(alternative: &str) -> Option<Box<[u8]>> {
    let (mut value, mut bytes) = (Vec::with_capacity(alternative.len()), alternative.bytes().peekable());
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'\\' => bytes
                .next()
                .filter(|byte| byte.is_ascii_punctuation() || *byte == b' ')?,
            b'.' => ANY,
            b'(' | b')' | b'[' | b'*' | b'+' | b'?' | b'^' | b'$' => return None,
            b'{' if bytes.peek().is_some_and(u8::is_ascii_digit) => return None,
            _ => byte,
        });
    }
    Some(value.into())
}

/// Whether a piece between two `|` means the same without its neighbours: it closes its brackets, and has no flags or quoting
/// that would reach further.
fn stands_alone(piece: &str) -> bool {
    let parses = || {
        regex_syntax::ast::parse::Parser::new()
            .parse(Pattern::new(piece).text())
            .is_ok()
    };
    !piece.contains("(?") && !piece.contains(r"\Q") && parses()
}

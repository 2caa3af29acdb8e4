//! The words before a text that say what it is, such as `constraint` before a name or `status` before a code.

use crate::GroupingVersion::{self, V1, V2};

/// A text in quotes or after `=` that follows one of these is a name in the code or the schema, or a message itself.
const NAME_LABELS: [&str; 28] = [
    "constraint",
    "relation",
    "column",
    "table",
    "index",
    "for key",
    "field",
    "attribute",
    "property",
    "reading",
    "setting",
    "module",
    "named",
    "function",
    "method",
    "argument",
    "parameter",
    "class",
    "type",
    "error",
    "errno",
    "code",
    "status",
    "reason",
    "message",
    "details",
    "desc",
    "\"path",
];
/// Apple's errors name their kind after this.
const ERROR_DOMAIN: &str = "error domain";

/// The masked text before some point of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrecedingText<'a> {
    pub(crate) text: &'a str,
    pub(crate) version: GroupingVersion,
}

impl<'a> PrecedingText<'a> {
    /// Whether the last word ends with one of the labels, as `statusCode` and `KeyError` do. Labels end in lower case.
    pub(crate) fn is_label(self, labels: &[&str]) -> bool {
        let before = self.without_separators().as_bytes();
        let Some(last) = before.last().map(u8::to_ascii_lowercase) else {
            return false;
        };
        labels.iter().map(|label| label.as_bytes()).any(|label| {
            label[label.len() - 1] == last
                && before[before.len().saturating_sub(label.len())..].eq_ignore_ascii_case(label)
        })
    }

    pub(crate) fn is_name_label(self) -> bool {
        self.is_label(&NAME_LABELS) || (self.version >= V2 && self.is_label(&[ERROR_DOMAIN]))
    }

    /// The key whose value comes next, as in `key=`, `'key': ` or `(key: `. A word of a sentence before a colon is no key.
    pub(crate) fn key(self) -> Option<&'a str> {
        let up_to_key = self.without_separators();
        let separators = &self.text[up_to_key.len()..];
        let before_key = up_to_key.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let is_member = || before_key.trim_end().ends_with(['"', '\'', '(', '{', ',']);
        let is_key = separators.contains('=') || (separators.contains(':') && is_member());
        is_key.then(|| &up_to_key[before_key.len()..])
    }

    /// The text up to the innermost bracket that is still open, and that bracket.
    pub(crate) fn enclosing(self) -> Option<(Self, u8)> {
        let mut depth = 0_usize;
        let at = self.text.bytes().rposition(|byte| {
            depth += usize::from(matches!(byte, b')' | b']' | b'}'));
            let is_opening = matches!(byte, b'(' | b'[' | b'{');
            let is_open = is_opening && depth == 0;
            depth = depth.saturating_sub(usize::from(is_opening));
            is_open
        })?;
        let text = &self.text[..at];
        Some((Self { text, ..self }, self.text.as_bytes()[at]))
    }

    fn without_separators(self) -> &'a str {
        let is_separator =
            |byte| matches!(byte, b' ' | b':' | b'=' | b'"' | b'[') || (byte == b'\'' && self.version > V1);
        let last = self.text.bytes().rposition(|byte| !is_separator(byte));
        &self.text[..last.map_or(0, |at| at + 1)]
    }
}

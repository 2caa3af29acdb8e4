//! Text for a terminal: control characters and bidirectional overrides become visible escapes.
//!
//! The escapes are those of strings in JSON and TraceQL, so a document or a filter means the same after it was escaped.

use std::fmt::Write as _;

/// Whether a terminal or an editor obeys the character instead of showing it.
pub fn is_hidden(character: char) -> bool {
    let is_bidi_control = matches!(
        character,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    let is_line_separator = matches!(character, '\u{2028}' | '\u{2029}');
    character.is_control() || is_bidi_control || is_line_separator
}

/// The text on one line, with an escape such as `\n` or `\u001b` for each hidden character. Escaping twice changes nothing.
pub fn line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\r' | '\t' => shown.extend(character.escape_default()),
            _ if is_hidden(character) => _ = write!(shown, "\\u{:04x}", u32::from(character)),
            _ => shown.push(character),
        }
    }
    shown
}

/// [`line()`] for each line of a document.
pub fn lines(document: &str) -> String {
    Vec::from_iter(document.split('\n').map(line)).join("\n")
}

//! Texts without their values. The crate [`fingerprint`] has those of errors and statements, as queries see them.

use fingerprint::StatementTexts;

/// The first characters of a message, with `#` for every word that has a digit.
pub fn without_numbers(message: &str, chars_max: usize) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let pieces = message.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
        [if has_digit { "#" } else { word }, separator]
    });
    pieces.flat_map(str::chars).take(chars_max).collect()
}

/// A statement of an unknown database system, with `?` for each literal, placeholder or list of them.
pub fn without_literals(statement: &str) -> String {
    StatementTexts::new([statement, "", ""]).fingerprint()
}

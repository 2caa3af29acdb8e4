//! Text as one word of a shell command that people copy.

use std::fmt::Write as _;

use crate::terminal::is_hidden;

/// The text as one argument, quoted only if it needs to be. The word is one line without hidden characters, so it survives a
/// terminal and cannot end a comment. No argument can hold NUL: the shell ends the word there.
pub fn word(text: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_-.,:/@+".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.contains(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // A quote is written in octal too, so that the word also ends at the last quote in a shell that lacks `$'…'`.
    let mut quoted = "$'".to_owned();
    for character in text.chars() {
        if is_hidden(character) || matches!(character, '\'' | '\\') {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                _ = write!(quoted, "\\{byte:03o}");
            }
        } else {
            quoted.push(character);
        }
    }
    quoted + "'"
}

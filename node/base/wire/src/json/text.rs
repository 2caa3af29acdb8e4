//! The text of a JSON body, for every port: byte order mark, UTF-16, and the flaws that a strict parser refuses.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

use crate::error::JsonReason;

/// Strips a byte order mark, and converts from UTF-16 if the mark says so: Windows PowerShell writes that. Invalid UTF-8
/// stays, so that the caller can count it.
pub fn as_utf8(text: &[u8]) -> Cow<'_, [u8]> {
    match Encoding::for_bom(text) {
        None => text.into(),
        Some((encoding, mark)) if encoding == UTF_8 => text[mark..].into(),
        Some(_) => UTF_8.decode(text).0.into_owned().into_bytes().into(),
    }
}

/// Names the cause for a text that no parser would accept: JSON has no zero bytes, but ASCII in UTF-16 alternates with them.
pub fn check_encoding(text: &[u8]) -> Result<(), JsonReason> {
    match text {
        [1..=255, 0, 1..=255, 0, ..] | [0, 1..=255, 0, 1..=255, ..] => Err(JsonReason::Utf16),
        _ => Ok(()),
    }
}

/// The numbers that Python writes although JSON has none for them.
pub(super) const NOT_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// [`as_utf8`] for a strict parser: invalid UTF-8 and escapes of half a surrogate pair become U+FFFD, and `NaN` and
/// `Infinity` become strings.
pub fn repaired(body: &[u8]) -> String {
    repaired_with(body, ["\"", "\""])
}

/// [`repaired`] with `NaN` and `Infinity` between these two texts, for a reader that tells them from strings.
pub fn repaired_with(body: &[u8], [before, after]: [&str; 2]) -> String {
    let text = UTF_8.decode(body).0.into_owned();
    if !["\\ud", "\\uD", "NaN", "Infinity"]
        .iter()
        .any(|flaw| text.contains(flaw))
    {
        return text;
    }
    let (mut out, mut rest, mut is_quoted) = (String::with_capacity(text.len()), text.as_str(), false);
    while let Some(first) = rest.chars().next() {
        let mut length = first.len_utf8();
        match (first, code_unit(rest)) {
            (_, Some(0xd800..0xdc00)) if matches!(code_unit(&rest[6..]), Some(0xdc00..0xe000)) => length = 12,
            (_, Some(0xd800..0xe000)) => {
                out.push(char::REPLACEMENT_CHARACTER);
                rest = &rest[6..];
                continue;
            }
            ('\\', _) if rest[1..].starts_with(['\\', '"']) => length = 2,
            ('"', _) => is_quoted = !is_quoted,
            _ if is_quoted => {}
            _ => {
                if let Some(word) = NOT_FINITE.into_iter().find(|word| rest.starts_with(word)) {
                    out.extend([before, word, after]);
                    rest = &rest[word.len()..];
                    continue;
                }
            }
        }
        out.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    out
}

/// The value of the `\uXXXX` with which `text` begins.
fn code_unit(text: &str) -> Option<u16> {
    u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn flaws_are_repaired_and_nothing_else_changes() {
        for (text, expected) in [
            (
                r#"["a\ud83d","\ude00\uD83D\uDE00"]"#,
                "[\"a\u{fffd}\",\"\u{fffd}\\uD83D\\uDE00\"]",
            ),
            (r#"["\\ud83d","\"NaN"]"#, r#"["\\ud83d","\"NaN"]"#),
            (r#"["\\",NaN,-Infinity]"#, r#"["\\","NaN","-Infinity"]"#),
            ("\u{feff}[1]", "[1]"),
        ] {
            assert_eq!(repaired(text.as_bytes()), expected);
        }
    }

    proptest! {
        #[test]
        fn valid_json_keeps_its_value_in_every_encoding(text in r#"(\\ud83d|NaN|["\\ä😀a]){0,8}"#) {
            let json = serde_json::json!([text]).to_string();
            prop_assert_eq!(&repaired(json.as_bytes()), &json);
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let marked = Vec::from_iter(format!("\u{feff}{json}").encode_utf16().flat_map(bytes));
                prop_assert_eq!(&repaired(&marked), &json);
                prop_assert_eq!(&*as_utf8(&marked), json.as_bytes());
                prop_assert_eq!(check_encoding(&marked), Ok(()));
                prop_assert_eq!(check_encoding(&marked[2..]), Err(JsonReason::Utf16));
            }
            prop_assert!(repaired(text.as_bytes()).len() <= 2 * text.len());
        }
    }
}

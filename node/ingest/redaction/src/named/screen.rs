//! The fast path of the two rules for credentials, which read every span by default: rules out most texts and attributes without
//! a regular expression or a hash.
//!
//! Invariant: the screen passes every text that a prefilter of [`super::credentials`] matches, and every key of a header.

use model::otlp::read_key_value;
use model::proto::Fields;
use model::value::field;

use super::HEADERS;

/// The ends of the names that the prefilters look for before `=` or `:`.
const NAMES: [&str; 16] = [
    "authorization",
    "cookie",
    "key",
    "token",
    "secret",
    "pass",
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "sig",
    "signature",
    "credential",
    "credentials",
    "accesskeyid",
    "code",
];

/// Every match of a prefilter has one of these bytes.
static IS_SIGN: [bool; 256] = byte_set(b"@%\\=: +I");
/// The last letters of [`HEADERS`].
static ENDS_HEADER: [bool; 256] = byte_set(b"netyNETY");

const fn byte_set(mut bytes: &[u8]) -> [bool; 256] {
    let mut set = [false; 256];
    while let [byte, rest @ ..] = bytes {
        (set[*byte as usize], bytes) = (true, rest);
    }
    set
}

/// Whether a text may hold a credential, in any encoding.
pub(crate) fn may_hold_credential(text: &[u8]) -> bool {
    // Without a branch for each byte, because most texts have no sign.
    if !text
        .iter()
        .fold(false, |found, byte| found | IS_SIGN[usize::from(*byte)])
    {
        return false;
    }
    let mut signs = (0..text.len()).filter(|at| IS_SIGN[usize::from(text[*at])]);
    signs.any(|at| {
        let (before, rest) = text.split_at(at);
        match rest[0] {
            b'=' | b':' => {
                let is_gap = |byte: &&u8| matches!(byte, b']' | b'"' | b'\'' | b'+' | b' ' | b'\t'..=b'\r');
                ends_in(&before[..at - before.iter().rev().take_while(is_gap).count()], &NAMES)
            }
            b' ' | b'+' => ends_in(before, &["bearer", "basic"]),
            b'I' => before.ends_with(b"A") && rest.starts_with(b"Iza"),
            _ => true,
        }
    })
}

/// Whether a `KeyValue` message has a scalar value, and surely no credential.
pub(crate) fn is_harmless(pair: &[u8]) -> bool {
    let Ok(read) = read_key_value(pair) else { return false };
    let is_scalar = matches!(
        Fields::new(read.value).next_field(),
        Ok(Some(only)) if only.raw.len() == read.value.len() && !matches!(only.number, field::ARRAY | field::KV_LIST)
    );
    let is_header = read.key.last().is_some_and(|last| ENDS_HEADER[usize::from(*last)]) && ends_in(read.key, &HEADERS);
    read.is_plain && is_scalar && !is_header && !may_hold_credential(pair)
}

/// `ends` are in lower case.
#[inline]
fn ends_in(text: &[u8], ends: &[&str]) -> bool {
    ends.iter().any(|end| {
        let mut pairs = text.iter().rev().zip(end.bytes().rev());
        text.len() >= end.len() && pairs.all(|(byte, wanted)| byte.to_ascii_lowercase() == wanted)
    })
}

#[cfg(test)]
mod tests {
    use model::Value;
    use model::value::key_value;

    use super::super::credentials::{HEADER_PREFILTER, HEADER_WORDS, PARAMETER_WORDS, URL_PREFILTER};
    use super::*;

    #[test]
    fn every_text_that_a_prefilter_matches_passes() {
        let pattern =
            regex_syntax::parse(&format!("{HEADER_WORDS}|{PARAMETER_WORDS}|code|bearer|basic|AIza|a:b")).unwrap();
        let words = regex_syntax::hir::literal::Extractor::new().extract(&pattern);
        let mut matched = 0;
        for word in words.literals().unwrap() {
            for word in [word.as_bytes().to_vec(), word.as_bytes().to_ascii_uppercase()] {
                let gaps = (0..128).map(|byte| vec![byte]).chain([Vec::new(), b"'] ".to_vec()]);
                for (gap, sign) in gaps
                    .flat_map(|gap| ["=", ":", " ", "+", "@", "%3d", r"\u003d", "%40"].map(|sign| (gap.clone(), sign)))
                {
                    let text = [&word, &gap, sign.as_bytes()].concat();
                    let is_match = HEADER_PREFILTER.is_match(&text) || URL_PREFILTER.is_match(&text);
                    assert!(!is_match || may_hold_credential(&text), "{}", text.escape_ascii());
                    matched += usize::from(is_match);
                }
            }
        }
        assert!(matched > 1_000, "{matched}");
    }

    #[test]
    fn ordinary_attributes_are_harmless_and_headers_and_maps_are_not() {
        let text = |text: &str| Value::String(text.to_owned());
        assert!(is_harmless(&key_value(b"url.full", &text("http://shop:8080/a?page=2"))));
        assert!(is_harmless(&key_value(
            b"db.query.text",
            &text("SELECT a FROM b WHERE id = ?")
        )));
        for end in HEADERS.iter().flat_map(|end| [end.to_string(), end.to_uppercase()]) {
            assert!(
                !is_harmless(&key_value(format!("header.{end}").as_bytes(), &text("a"))),
                "{end}"
            );
        }
        assert!(!is_harmless(&key_value(
            b"headers",
            &Value::KvList(vec![("cookie".to_owned(), text("a"))])
        )));
    }
}

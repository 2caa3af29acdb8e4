//! The fast path of the rules for credentials, which read every span by default: rules out most texts and attributes without
//! a regular expression or a hash, and says which searches the others need.
//!
//! Invariant: a text in which a search would find a secret has that search's hint, or [`Hints::ENCODED`] if the secret shows only
//! after decoding.

use model::otlp::read_key_value;
use model::proto::{Field, Fields};
use model::value::field;

use super::commands::may_take_secret;
use super::credentials::name_before;
use super::names::{Name, may_denote_secret};
use super::sql::name_before_literal;
use super::tokens::{self, TOKEN_BYTES_MIN};
use super::trigrams::Trigrams;
use super::words::ends_in;

/// The searches that a text needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hints(u8);

impl Hints {
    pub(super) const NONE: Self = Self(0);
    pub(super) const PAIR: Self = Self(1);
    pub(super) const ADDRESS: Self = Self(2);
    pub(super) const SCHEME: Self = Self(4);
    pub(super) const COMMAND: Self = Self(8);
    pub(super) const SQL: Self = Self(16);
    pub(super) const TOKEN: Self = Self(32);
    pub(super) const ENCODED: Self = Self(64);

    pub(super) fn has(self, hint: Self) -> bool {
        self.0 & hint.0 != 0
    }

    pub(super) fn add_if(&mut self, hint: Self, condition: bool) {
        self.0 |= if condition { hint.0 } else { 0 };
    }
}

/// Words that announce a secret, each with the words that may follow it.
const KEYWORDS: &[(&str, &[&str], Hints)] = &[
    ("bearer", &[""], Hints::SCHEME),
    ("basic", &[""], Hints::SCHEME),
    ("auth", &[""], Hints::COMMAND),
    ("auth2", &[""], Hints::COMMAND),
    ("hset", &[""], Hints::COMMAND),
    ("hmset", &[""], Hints::COMMAND),
    ("hello", &["2", "3"], Hints::COMMAND),
    ("acl", &["setuser"], Hints::COMMAND),
    ("config", &["set"], Hints::COMMAND),
    ("sentinel", &["set"], Hints::COMMAND),
    ("sqlplus", &[""], Hints::COMMAND),
    ("identified", &["by", "with", "via"], Hints::SQL),
    ("insert", &["into", "or", "ignore"], Hints::SQL),
    ("password", &["for", "'"], Hints::SQL),
    ("private", &["key"], Hints::TOKEN),
];

/// Every secret but a token has one of these bytes near it.
const SIGN: u8 = 1;
/// A token begins after such a byte, or at the start of the text.
const BOUNDARY: u8 = 2;
/// Every token has such a byte.
const DIGIT_OR_CAPITAL: u8 = 4;
/// The letters that a key needs to spell `cookie`.
const COOKIE_LETTERS: u8 = 8 | 16 | 32 | 64;

static CLASSES: [u8; 256] = {
    let (mut classes, mut byte) = ([0; 256], 0_u8);
    loop {
        classes[byte as usize] = match byte.to_ascii_lowercase() {
            b'@' | b'%' | b'\\' | b'=' | b':' | b'>' | b' ' | b'\t' | b'\n' | b'+' | b'"' | b'\'' | b'~' => {
                SIGN | BOUNDARY
            }
            b'c' => 8,
            b'o' => 16,
            b'k' => 32,
            b'i' => 64,
            b'a'..=b'z' | b'0'..=b'9' => 0,
            _ => BOUNDARY,
        };
        if byte.is_ascii_digit() || byte.is_ascii_uppercase() {
            classes[byte as usize] |= DIGIT_OR_CAPITAL;
        }
        if byte == u8::MAX {
            break classes;
        }
        byte += 1;
    }
};

/// Has no branch for each byte, because most texts have no sign.
#[inline]
fn classes(text: &[u8]) -> u8 {
    text.iter().fold(0, |found, byte| found | CLASSES[usize::from(*byte)])
}

#[inline]
pub(super) fn hints(text: &[u8]) -> Hints {
    hints_of_classes(text, likely_classes(text), Extent::AllHints)
}

/// How far a text is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Enough to tell whether it has any hint. A text that has one is read again for its searches.
    FirstHint,
    AllHints,
}

/// A long text nearly always has every class.
#[inline]
fn likely_classes(text: &[u8]) -> u8 {
    if text.len() > 96 { u8::MAX } else { classes(text) }
}

#[inline]
fn hints_of_classes(text: &[u8], classes: u8, extent: Extent) -> Hints {
    let may_hold_token = text.len() >= TOKEN_BYTES_MIN && classes & DIGIT_OR_CAPITAL != 0;
    match classes & SIGN != 0 || may_hold_token {
        true => scan(text, classes, may_hold_token, extent),
        false => Hints::NONE,
    }
}

fn scan(text: &[u8], classes: u8, may_hold_token: bool, extent: Extent) -> Hints {
    let mut hints = Hints::NONE;
    hints.add_if(Hints::TOKEN, tokens::may_begin(text));
    hints.add_if(Hints::COMMAND, starts_option(text));
    let wanted = if may_hold_token { BOUNDARY } else { SIGN };
    if classes & wanted == 0 {
        return hints;
    }
    let (mut rest, mut has_colon) = (text, false);
    while let Some(offset) = rest.iter().position(|byte| CLASSES[usize::from(*byte)] & wanted != 0) {
        let (byte, before) = (rest[offset], &text[..text.len() - rest.len() + offset]);
        rest = &rest[offset + 1..];
        #[cfg(test)]
        tests::SCANNED_BYTES.set(tests::SCANNED_BYTES.get() + offset + 1);
        if tokens::may_begin(rest) {
            hints.0 |= Hints::TOKEN.0;
        }
        if byte == b' ' {
            has_colon = false;
            hints.0 |= of_space(before, rest).0;
        } else if CLASSES[usize::from(byte)] & SIGN != 0 {
            has_colon |= byte == b':';
            hints.add_if(Hints::ADDRESS, byte == b'@' && has_colon);
            hints.0 |= of_sign(before, byte, rest).0;
        }
        if hints != Hints::NONE && extent == Extent::FirstHint {
            break;
        }
    }
    hints
}

/// Prose has a space in every sixth byte, so this is the hottest function for long texts.
#[inline(always)]
fn of_space(before: &[u8], after: &[u8]) -> Hints {
    let mut hints = of_keyword(before, after);
    hints.add_if(Hints::COMMAND, starts_option(after));
    hints
}

#[inline(never)]
fn of_sign(before: &[u8], sign: u8, after: &[u8]) -> Hints {
    let mut hints = Hints::NONE;
    match sign {
        b'\t' | b'\n' | b'+' => {
            hints = of_space(before, after);
            hints.add_if(Hints::ENCODED, sign == b'+' && after.starts_with(b"="));
        }
        b'=' | b':' | b'>' => {
            // `code:` and `key=` are common in prose, and their secrets are long.
            let is_short =
                || after.iter().take(TOKEN_BYTES_MIN).skip(4).any(|byte| *byte == b' ') && !after.starts_with(b"  ");
            let is_possible = |(name, _)| !(matches!(name, Name::Unlikely | Name::Parameter) && is_short());
            hints.add_if(Hints::PAIR, name_before(before).is_some_and(is_possible));
            hints.add_if(Hints::TOKEN, after.starts_with(b"AA"));
            hints.add_if(Hints::COMMAND, starts_option(after));
        }
        b'"' | b'\'' => {
            hints.add_if(
                Hints::COMMAND,
                starts_option(after) || ends_in(before, &["auth", "setuser"]),
            );
            hints.add_if(Hints::SQL, sign == b'\'' && name_before_literal(before).is_some());
            hints.add_if(Hints::PAIR, after.starts_with(b"value\""));
        }
        b'~' => hints.add_if(Hints::TOKEN, before.ends_with(b"Q")),
        b'%' => hints.add_if(
            Hints::ENCODED,
            matches!(after, [b'0' | b'2'..=b'7', next, ..] if next.is_ascii_hexdigit()),
        ),
        b'\\' => hints.add_if(Hints::ENCODED, may_hide_secret(before, after)),
        _ => {}
    }
    hints
}

#[inline(always)]
fn starts_option(text: &[u8]) -> bool {
    text.first() == Some(&b'-') && may_take_secret(text)
}

/// The hint of the word before a space.
#[inline(always)]
fn of_keyword(before: &[u8], after: &[u8]) -> Hints {
    static ENDS: Trigrams = {
        let (mut set, mut row) = (Trigrams::EMPTY, 0);
        while row < KEYWORDS.len() {
            set.insert(
                *KEYWORDS[row]
                    .0
                    .as_bytes()
                    .last_chunk()
                    .expect("a keyword has three letters"),
            );
            row += 1;
        }
        set
    };
    match before.last_chunk() {
        Some(last) if ENDS.may_contain(*last) => of_possible_keyword(before, after),
        _ => Hints::NONE,
    }
}

#[inline(never)]
fn of_possible_keyword(before: &[u8], after: &[u8]) -> Hints {
    let Some((keyword, next_words, hint)) = KEYWORDS.iter().find(|row| ends_in(before, &[row.0])) else {
        return Hints::NONE;
    };
    let after = after.trim_ascii_start();
    let is_next = |word: &&str| ends_in(&after[..word.len().min(after.len())], &[word]);
    let earlier = &before[..before.len() - keyword.len()];
    // Both words are common in prose.
    let is_prose = match *keyword {
        "basic" => earlier.ends_with(b" "),
        "identified" => !before.ends_with(b"IDENTIFIED") && ends_in(earlier, &[" is ", " are ", " be ", " was "]),
        _ => false,
    };
    // The next word may follow an escape.
    let is_followed = next_words.iter().any(is_next) || matches!(after, [b'\\' | b'+' | b'%', ..]);
    if is_followed && !is_prose { *hint } else { Hints::NONE }
}

/// Whether the escape between `before` and `after` may keep another sign from being seen. Most are line breaks and quotes in prose.
fn may_hide_secret(before: &[u8], after: &[u8]) -> bool {
    match after {
        [b'u', b'0', b'0', b'0'..=b'7', ..] | [b'/', ..] => true,
        [b'"' | b'\\', ..] => {
            name_before(before).is_some() || ends_in(before, &["auth", "setuser"]) || after.starts_with(b"\"value")
        }
        [b'n' | b'r' | b't', rest @ ..] => {
            // The letter of the escape would join a short name such as `pin`.
            let sign = rest.iter().take(24).position(|byte| b"=:".contains(byte));
            let starts_name = || sign.is_some_and(|sign| name_before(&rest[..sign]).is_some());
            tokens::may_begin(rest) || starts_option(rest) || starts_name() || of_keyword(before, rest) != Hints::NONE
        }
        [b'u', _, _, _, _, rest @ ..] => tokens::may_begin(rest),
        _ => false,
    }
}

/// Whether a `KeyValue` message has a scalar value, and surely no credential.
#[inline]
pub(crate) fn is_harmless(pair: &[u8]) -> bool {
    let Ok(read) = read_key_value(pair) else { return false };
    let text = match read.value {
        [0x0a, length @ 0..0x80, text @ ..] if text.len() == usize::from(*length) => text,
        value => match Fields::new(value).next_field() {
            Ok(Some(only)) if only.raw.len() == value.len() => match (only.number, only.value) {
                (field::STRING | field::BYTES, Field::Bytes(text)) => text,
                (field::BOOL | field::INT | field::DOUBLE, _) => &[],
                _ => return false,
            },
            _ => return false,
        },
    };
    let key_classes = classes(read.key);
    read.is_plain
        && !may_denote_secret(read.key)
        && (key_classes & COOKIE_LETTERS != COOKIE_LETTERS || !super::attributes::is_below_cookies(read.key))
        && hints_of_classes(read.key, key_classes, Extent::FirstHint) == Hints::NONE
        && hints_of_classes(text, likely_classes(text), Extent::FirstHint) == Hints::NONE
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use model::Value;
    use model::value::key_value;

    use super::*;

    thread_local! {
        pub(super) static SCANNED_BYTES: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn a_long_statement_with_a_hint_is_screened_once() {
        let statement = format!(
            "INSERT INTO t (a, b) VALUES {}(1, 'a')",
            "(17, 'left at the door'), ".repeat(300)
        );
        let before = SCANNED_BYTES.get();
        assert!(!is_harmless(&key_value(
            b"db.statement",
            &Value::String(statement.clone())
        )));
        assert!(crate::named::credentials_at(b"db.statement", statement.as_bytes(), None).is_empty());
        assert!((SCANNED_BYTES.get() - before).abs_diff(statement.len()) < 50);
    }

    #[test]
    fn ordinary_attributes_are_harmless_and_secrets_names_and_maps_are_not() {
        let text = |text: &str| Value::String(text.to_owned());
        for (key, value, expected) in [
            ("url.full", text("http://shop:8080/v1/tokens/17?page=2"), true),
            ("db.statement", text("SELECT a FROM b WHERE token_id = ?"), true),
            ("k8s.pod.name", text("order-token-17-5d9f8b6c5d-x2x4q"), true),
            ("server.port", Value::Int(8080), true),
            ("http.request.header.Cookie", text("a"), false),
            ("cookies.sid", text("a"), false),
            ("user.pin", Value::Int(4711), false),
            ("headers", Value::KvList(vec![("cookie".to_owned(), text("a"))]), false),
        ] {
            assert_eq!(is_harmless(&key_value(key.as_bytes(), &value)), expected, "{key}");
        }
    }
}

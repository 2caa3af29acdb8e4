//! Measures the named rules against `testdata/named.txt` and generated numbers. `--nocapture` prints the rates.

use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use settings::redaction::{DEFAULT_RULES, NamedRule};

use crate::Redactor;
use crate::tests::redactor;

pub(super) fn all_rules(with: &str) -> Redactor {
    let names = DEFAULT_RULES.into_iter().chain([NamedRule::CardNumbers]);
    let rules = Vec::from_iter(names.map(|rule| format!("{{named: {}, with: '{with}'}}", rule.name())));
    redactor(&rules.join(","))
}

fn in_json(text: &str) -> String {
    json!({"a": text, "z": "kept"}).to_string()
}

/// JSON as Go, Gson, PHP and Python write it, all at once.
fn in_escaped_json(text: &str) -> String {
    let escape = |character: char| match character {
        '/' => r"\/".to_owned(),
        '&' | '<' | '>' | '=' | '\'' | '\u{80}'.. => format!(r"\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    };
    in_json(text).chars().map(escape).collect()
}

fn in_url(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b' ' => "+".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    format!("/a?next={}&z=kept", String::from_iter(text.bytes().map(escape)))
}

pub(super) fn encodings(text: &str) -> [String; 8] {
    let (json, url) = (in_json(text), in_url(text));
    [
        text.to_owned(),
        in_escaped_json(text),
        in_json(&json),
        in_url(&json),
        in_json(&url),
        in_url(&url.replace('+', "%20")),
        json,
        url,
    ]
}

#[test]
fn labelled_texts_lose_their_secrets_and_nothing_else_in_every_encoding() {
    let ([redactor, default, hashing], mut surprises) = (["X", "[redacted]", "hash"].map(all_rules), Vec::new());
    for section in include_str!("../../testdata/named.txt").split("\n## ").skip(1) {
        let mut lines = section.lines();
        let (rule, mut counts) = (lines.next().unwrap(), [(0, 0); 2]);
        for line in lines {
            let text = line.trim_start_matches("! ").replace('¶', "\n").replace('¦', "");
            let pieces = text.split(['«', '»']).enumerate();
            let expected = String::from_iter(pieces.map(|(at, piece)| if at % 2 == 0 { piece } else { "X" }));
            let plain = encodings(&text.replace(['«', '»'], ""));
            let mut results = plain.iter().map(|plain| redactor.text(plain)).zip(encodings(&expected));
            let wrong = results.find(|(result, expected)| result != expected);
            let (errors, all) = &mut counts[usize::from(text == expected)];
            (*errors, *all) = (*errors + usize::from(wrong.is_some()), *all + 1);
            if wrong.is_some() != line.starts_with("! ") {
                surprises.push(format!("{line}\n    {}", wrong.unwrap_or_default().0));
            }
            // An export can be imported.
            for (redactor, plain) in plain.iter().flat_map(|plain| [(&default, plain), (&hashing, plain)]) {
                let once = redactor.text(plain);
                surprises.extend((redactor.text(&once) != once).then(|| format!("changes again: {once}")));
            }
        }
        println!(
            "{rule}: wrong of all with secrets {:?}, and without {:?}",
            counts[0], counts[1]
        );
    }
    assert!(surprises.is_empty(), "\n{}", surprises.join("\n"));
}

#[test]
fn generated_cards_are_found_and_other_numbers_seldom_are() {
    // The weighted value of each digit, for a check digit.
    const LUHN: &[u32] = &[0, 2, 4, 6, 8, 1, 3, 5, 7, 9];
    const GTIN: &[u32] = &[0, 3, 6, 9, 2, 5, 8, 1, 4, 7];
    let (redactor, mut runner) = (all_rules("X"), TestRunner::deterministic());
    for (kind, pattern, weights, expected) in [
        (
            "cards of 15, 16 and 19 digits",
            "(4[0-9]|5[1-5]|2[3-6]|6[25])[0-9]{13}|3[47][0-9]{12}|62[0-9]{16}",
            LUHN,
            2000..=2000,
        ),
        ("cards of 14 digits", "36[0-9]{11}", LUHN, 1700..=2000),
        ("cards of 13 digits", "4[0-9]{11}", LUHN, 1300..=2000),
        ("EAN-13, GTIN-14, SSCC", "[0-9]{12,13}|[0-9]{17}", GTIN, 0..=0),
        ("telephone numbers", r"\+[1-9][0-9]{10,14}|49[0-9]{11}", &[], 0..=0),
        (
            "Unix times, .NET ticks",
            "17[0-9]{11}([0-9]{3}){0,2}|63[0-9]{16}",
            &[],
            0..=0,
        ),
        ("IBANs", "DE[0-9]{2}( [0-9]{4}){4} [0-9]{2}", &[], 0..=0),
        ("any 13 digits", "[1-9][0-9]{12}", &[], 0..=40),
        ("any 16 digits", "[1-9][0-9]{15}", &[], 0..=120),
        ("any 19 digits", "[1-9][0-9]{18}", &[], 0..=50),
    ] {
        let numbers = proptest::string::string_regex(pattern).unwrap();
        let is_redacted = |_: &u32| {
            let mut number = numbers.new_tree(&mut runner).unwrap().current();
            if !weights.is_empty() {
                let digits = number.chars().rev().filter_map(|digit| digit.to_digit(10)).enumerate();
                let sum: u32 = digits
                    .map(|(at, digit)| if at % 2 == 0 { weights[digit as usize] } else { digit })
                    .sum();
                number += &(9 * sum % 10).to_string();
            }
            assert!(weights != LUHN || redactor.text(&format!("card {number}")) == "card X");
            redactor.text(&number) != number
        };
        let redacted = (0..2000).filter(is_redacted).count();
        println!("{kind}: {redacted} of 2000 are redacted");
        assert!(expected.contains(&redacted), "{kind}: {redacted}");
    }
}

#[test]
fn a_number_in_json_becomes_a_string() {
    let plain = encodings(r#"{"n": 4111111111111111, "list": [1, 4111111111111111], "password": 1234}"#);
    let redactor = all_rules("X");
    assert_eq!(
        plain.map(|text| redactor.text(&text)),
        encodings(r#"{"n": "X", "list": [1, "X"], "password": "X"}"#)
    );
}

#[test]
fn a_key_that_ends_in_a_space_loses_only_its_number() {
    assert_eq!(
        all_rules("X").text(r#"{"password ":4711,"a":1}"#),
        r#"{"password ":"X","a":1}"#
    );
}

#[test]
fn a_replacement_in_a_key_is_escaped() {
    assert_eq!(
        all_rules(r#""X"#).text(r#"{"4111111111111111": 1, "card-4111111111111111" : 2}"#),
        r#"{"\"X": 1, "card-\"X" : 2}"#
    );
}

const PIECES: &str = r#"(token|password|--password|AUTH|PASSWORD |mysql|-p|identified by |<pin>|</pin>|sk-a1B2c3D4e5F6g7H8i9J0|cookie|authorization|x-api-key|Bearer |4111111111111111|a1b2c3d4|://|%22|%3D|%C3|\\u00|[=:]|[=:"'\\?&;,@{}\[\] \n+%é😀]){0,12}"#;

fn any_json() -> impl Strategy<Value = Value> {
    let numbers = prop::sample::select(vec![
        json!(4_111_111_111_111_111_i64),
        json!(-4_111_111_111_111_111_i64),
        json!(1.5),
        Value::Null,
    ]);
    prop_oneof![PIECES.prop_map(Value::from), numbers].prop_recursive(4, 16, 3, |inner| {
        let key = prop_oneof![
            PIECES,
            "password|cookie|authorization|token|--token|AUTH|name|value|sk-a1B2c3D4e5F6g7H8i9J0"
        ];
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::vec((key, inner.clone()), 0..3).prop_map(Value::from_iter),
            inner.prop_map(|value| value.to_string().into()),
        ]
    })
}

proptest! {
    #[test]
    fn valid_json_stays_valid(value in any_json(), text in PIECES) {
        static REDACTORS: LazyLock<[Redactor; 2]> = LazyLock::new(|| ["drop", r#""a\"#].map(all_rules));
        for redactor in &*REDACTORS {
            for json in [json!([value]).to_string(), format!("{:#}", json!({"a": value}))] {
                let redacted = redactor.text(&json);
                prop_assert!(serde_json::from_str::<Value>(&redacted).is_ok(), "{}\n{}", json, redacted);
            }
            prop_assert!(!redactor.text(&text).contains(char::REPLACEMENT_CHARACTER));
        }
    }
}

//! Tests of `query::pattern`.

use conventions::go_regex::Pattern;
use query::pattern::compiled::compile_regex;

/// Each row: pattern, matching text, non-matching text.
#[test]
fn patterns_match_as_in_tempo() {
    for (pattern, matched, others) in [
        (
            ".*NullPointer.*",
            "java.lang.NullPointerException\n\tat Main",
            "NullPoint",
        ),
        (".", "\n", ""),
        ("(?i)select.*from orders", "SELECT *\nFROM orders", "SELECT"),
        ("GET /users/{id}", "GET /users/{id}", "GET /users/7"),
        ("GET /{a}/{b}.*", "GET /{a}/{b}/c", "GET /a/b/c"),
        ("{}", "{}", ""),
        ("a{2}b{1,}c{0,1}", "aab", "ab"),
        ("a{2", "a{2", "aa"),
        ("a{,2}", "a{,2}", "aa"),
        (r"\p{Greek}+\x{41}", "αβγA", "abcA"),
        (r"\d+", "42", "٤٢"),
        (r"[^\D]+", "42", "٤٢"),
        (r"\w+", "pay_2", "café"),
        (r"[\w-.]+", "pay-2.eu", "pay 2"),
        (r"a\sb\S", "a\tbc", "a\u{a0}bc"),
        (r".*\bpay\b.*", "to pay it", "to repay it"),
        (r"\<a\>", "<a>", "a"),
        (r"\Q1.5$ [a]\E.*", "1.5$ [a]!", "1x5$ a"),
        (r"\Qa.b", "a.b", "axb"),
        ("[[]a]", "[a]", "a"),
        ("[]a]+", "]a", "[a"),
        ("[^]a]+", "[b", "]b"),
        ("[a&&b]+", "a&b", "c"),
        ("[a~~b]+", "a~b", "c"),
        ("[[:digit:]x]+", "4x", ":x"),
        ("a|b", "b", "ab"),
    ] {
        let regex = compile_regex(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
        assert!(regex.is_match(matched), "{pattern} {matched:?}: {regex:?}");
        assert!(!regex.is_match(others), "{pattern} {others:?}: {regex:?}");
    }
}

#[test]
fn positions_refer_to_the_original_pattern() {
    let pattern = Pattern::new(r"é{a}\d(\Qx.\E)");
    assert_eq!(pattern.text(), r"é\{a}[0-9](x\.)");
    let places: Vec<usize> = ["é", "{", "a", "0", "(", "x", ")"]
        .iter()
        .map(|part| pattern.char_position(pattern.text().find(part).unwrap()))
        .collect();
    assert_eq!(places, [1, 2, 3, 5, 7, 8, 14]);
    assert_eq!(pattern.char_position(pattern.text().len()), 15);
}

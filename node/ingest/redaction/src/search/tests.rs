//! Tests the forms of a search that find a hash, and the results of undecided comparisons.

use super::*;
use crate::Keys;

fn rules(text: &str) -> Vec<RedactRule> {
    let text = format!("limits: {{redact_key_file: k, defaults: {{redact: [{text}]}}}}");
    settings::parse(&text).unwrap().limits.defaults.redact
}

fn keys() -> Keys {
    Keys::parse(&"k".repeat(32)).unwrap()
}

fn hash_of(value: &str) -> String {
    String::from_utf8(hash(keys().current(), value.as_bytes())).unwrap()
}

fn rewritten(condition: &str, keys: Keys, purpose: Purpose) -> Rewritten {
    let rules = rules("{attribute: a, with: hash}, {attribute: service.name, with: hash}");
    rewrite(
        &[Redactor::new(&rules, keys).unwrap()],
        &format!("{{ {condition} }}"),
        purpose,
    )
    .unwrap()
}

#[test]
fn every_form_of_search_asks_for_the_hash() {
    let hosts: Vec<_> = (0..400).map(|host| format!("host{host}")).collect();
    for (condition, value) in [
        (r#".a =~ "(?i).*Ada@example\\.com.*""#, "Ada@example.com"),
        (r#".a =~ "(?i).*Ada@example\\.com.*""#, "ada@example.com"),
        (
            r".* =~ `.*\b(?i:abcdef12abcdef34|abcdef12-abcdef34)\b.*`",
            "ABCDEF12-ABCDEF34",
        ),
        (r#".* =~ ".*(?i:abcdef12-?abcdef34).*""#, "ABCDEF12-ABCDEF34"),
        (
            r#"resource.service.name =~ "(?i:checkout-service)""#,
            "checkout-service",
        ),
        (r#"rootServiceName = "shop""#, "shop"),
        (".a = 1.5", "1.5"),
        (&format!(r#".a =~ "({})""#, hosts.join("|")), "host399"),
    ] {
        let text = rewritten(condition, keys(), Purpose::Search).text;
        assert!(text.contains(&hash_of(value)), "{condition}: {text}");
    }
}

#[test]
fn an_undecided_comparison_shows_and_deletes_least() {
    use Purpose::{Erase, Keep, View};
    for (purpose, is_lost, condition, expected, is_undecided) in [
        (View, false, r#".a != "x""#, r#".a != "x" && .a != "X""#, false),
        (View, false, r#".a !~ "[x]+""#, r#".a !~ "[x]+" && .a !~ "H""#, true),
        (View, false, r#".a =~ "h.+""#, r#".a =~ "h.+" && .a !~ "H""#, true),
        (View, false, r#"!(.a =~ "x.+")"#, r#"!(.a =~ "x.+" || .a =~ "H")"#, true),
        (View, false, ".a != .b", r#".a != .b && !(.a =~ "H")"#, true),
        (View, true, r#".a != "x""#, r#".a != "x" && !(.a =~ "H")"#, true),
        (Keep, false, ".a > 5", r#".a > 5 || .a =~ "H""#, true),
        (Keep, true, r#".a = "x""#, r#".a = "x" || .a =~ "H""#, true),
        (Erase, true, r#".a = "x""#, r#".a = "x""#, true),
        (Erase, true, r#".* =~ ".*x.*""#, r#".* =~ ".*x.*""#, true),
        (
            Erase,
            true,
            r#".a != nil && .b = "x""#,
            r#".a != nil && .b = "x""#,
            false,
        ),
        (
            Erase,
            false,
            r#".* =~ ".*x.*""#,
            r#".* =~ ".*x.*" || .* =~ ".*X.*""#,
            false,
        ),
    ] {
        let found = rewritten(condition, if is_lost { Keys::lost() } else { keys() }, purpose);
        let text = found.text.replace(HOLDS_HASH, "H").replace(&hash_of("x"), "X");
        assert_eq!(
            (text, found.undecided.is_some()),
            (format!("{{ {expected} }}"), is_undecided)
        );
    }
}

#[test]
fn a_pattern_that_spells_its_secret_is_not_stored() {
    let stored = without_secrets(&rules(
        r"{pattern: hunter2}, {pattern: '(?i)hunter2|swordfish'}, {pattern: 'sid=\w+'}",
    ));
    let patterns: Vec<_> = stored.iter().filter_map(|rule| rule.pattern.as_deref()).collect();
    assert_eq!(patterns, ["", "", r"sid=\w+"]);
    assert!(Redactor::new(&stored, keys()).is_err());
}

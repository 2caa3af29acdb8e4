//! Tests of `query::matcher`.

use model::column::FilterOutcome;
use query::matcher::Matcher;
use query::value::CompareOp;
use query::value::Static;

/// Each case: operator, literal, and the values that match.
#[test]
fn string_literals_also_match_numbers_and_booleans() {
    let values = [
        Static::Int(404),
        Static::Int(-1),
        Static::Float(404.0),
        Static::Float(0.5),
        Static::Bool(true),
        Static::str("404"),
    ];
    for (op, text, wanted) in [
        (CompareOp::Eq, "404", "404 404.0 `404`"),
        (CompareOp::Eq, "-1", "-1"),
        (CompareOp::Eq, "0.5", "0.5"),
        (CompareOp::Eq, "true", "true"),
        (CompareOp::Eq, "inf", ""),
        (CompareOp::Ne, "404", "-1 0.5 true"),
        (CompareOp::Ne, "x", "404 -1 404.0 0.5 true `404`"),
        (CompareOp::Lt, "5", "-1 0.5 `404`"),
        (CompareOp::Ge, "x", ""),
        (CompareOp::Match, "404|500", "404 404.0 `404`"),
        (CompareOp::Match, "-?[0-9.]+", "404 -1 404.0 0.5 `404`"),
        (CompareOp::Match, ".*404.*", "404 404.0 `404`"),
        (CompareOp::Match, ".*-1.*", "-1"),
        (CompareOp::NotMatch, "4.*|t.*", "-1 0.5"),
    ] {
        let matcher = Matcher::new(op, &Static::str(text)).unwrap();
        let accepted = values.iter().filter(|value| matcher.accepts_static(value));
        let accepted: Vec<String> = accepted.map(|value| value.to_string().replace('"', "`")).collect();
        assert_eq!(accepted.join(" "), wanted, "{op:?} {text}");
    }
}

proptest::proptest! {
    #[test]
    fn a_substring_search_accepts_the_same_texts_as_testing_each(
        texts in proptest::collection::vec("[ab]{0,5}", 0..12),
        pattern in r"(\.\*)?[ab]{3}(\?|\|a|\.\*)?",
    ) {
        let ends = texts.iter().scan(0, |end, text| Some((*end += text.len() as u32, *end).1));
        let offsets: Vec<u32> = [0].into_iter().chain(ends).collect();
        let matcher = Matcher::new(CompareOp::Match, &Static::str(&pattern)).unwrap();
        let wanted: Vec<usize> = (0..texts.len()).filter(|at| matcher.accepts_str(&texts[*at])).collect();
        let found = matcher.accepted_texts(&offsets, texts.concat().as_bytes());
        proptest::prop_assert!(found.is_some() || pattern.ends_with(['?', 'a', 'b']));
        proptest::prop_assert_eq!(found.unwrap_or(wanted.clone()), wanted);
    }
}

#[test]
fn the_verdict_on_a_range_holds_for_each_value() {
    for (op, text) in [
        (CompareOp::Eq, "5"),
        (CompareOp::Ne, "5"),
        (CompareOp::Eq, "x"),
        (CompareOp::Ne, "x"),
        (CompareOp::Lt, "5"),
        (CompareOp::Ge, "5.5"),
        (CompareOp::Match, "5"),
    ] {
        let matcher = Matcher::new(op, &Static::str(text)).unwrap();
        for (first, last) in [(0, 4), (4, 6), (5, 5), (6, 9)] {
            let all: Vec<bool> = (first..=last).map(|value| matcher.accepts_int(value)).collect();
            match matcher.accepts_range(first, last) {
                FilterOutcome::Yes => assert!(all.iter().all(|is_kept| *is_kept), "{op:?} {text} {first} {last}"),
                FilterOutcome::No => assert!(!all.contains(&true), "{op:?} {text} {first} {last}"),
                FilterOutcome::Unsure => {}
            }
        }
    }
}

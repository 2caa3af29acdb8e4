//! Tests of `query::words`.

use model::Value;
use model::words::{of_whole_text, texts_of};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use query::engine::physical::plain_value;
use query::matcher::Matcher;
use query::value::Static;
use query::value::{CompareOp, number};
use query::words::of_matcher;

#[test]
fn equalities_and_whole_words_are_sought() {
    for (query, words) in [
        (r#"{ span.order = "ORD-4711" && status = error }"#, 1),
        ("{ .* = 471147 } >> { }", 1),
        (r#"{ .* =~ `.*\bORD-4711\b.*` }"#, 1),
        (r#"{ .* =~ `.*\b(?i:123e4567-e89b-12d3-a456-426614174000)\b.*` }"#, 2),
        (r#"{ .url =~ ".*/471147/.*" || .id =~ "abcde|fghij" }"#, 3),
        (r#"{ .* =~ ".*471147.*" }"#, 0),
        (r#"{ .user = "user-42" || .city = "東京" || .seat = "a7" }"#, 3),
        ("{ .id != 471147 }", 0),
        ("{ .id = 471147 || .code = 500 }", 0),
        ("{ .id = 471147 } !>> { }", 0),
        (r#"{ name = "(hidden)" }"#, 0),
    ] {
        let sought = query::TraceSelector::sought(&[query::TraceSelector::parse(query).unwrap()]);
        assert_eq!(sought.map_or(0, |sought| sought.trace.words().len()), words, "{query}");
    }
}

#[test]
fn a_word_is_found_after_an_escape() {
    for (id, lookups) in [("ORD-7002", 1), ("7002471", 10)] {
        let query = query::whole_word_search(id);
        let sought = query::TraceSelector::sought(&[query::TraceSelector::parse(&query).unwrap()])
            .unwrap()
            .trace;
        assert_eq!(sought.words().len(), lookups);
        let pattern = query::pattern::compile_regex(&format!(".*{}{id}", query::WORD_START)).unwrap();
        for before in ["/orders/", "next=%2Forders%2F", "1%2c", r"unpaid:\n"] {
            let text = format!("{before}{id}");
            let mut words = Vec::new();
            of_whole_text(text.as_bytes(), |word| words.push(word));
            assert!(
                pattern.is_match(&text) && sought.holds(&|word| words.contains(&word)),
                "{text}"
            );
        }
        assert!(!pattern.is_match(&format!("2F{id}")));
    }
}

fn any_value() -> impl Strategy<Value = Value> {
    let uuid = "[a1]{8}(-[aB1]{4}){3}-[a1]{12}";
    let text =
        || proptest::string::string_regex(&format!("([aBk1]{{1,5}}|[-._ \n\"\u{1}é\u{212a}]|{uuid}){{0,7}}")).unwrap();
    let doubles = vec![1e15, 1e21, 1.2345e-7, -0.0, i64::MAX as f64, i64::MIN as f64];
    let scalar = prop_oneof![
        6 => text().prop_map(Value::String),
        2 => r"[-+]?0{0,2}([0-9]{1,6}|[0-9]{17,21})(\.[05]{1,4})?(e-?[0-9])?".prop_map(Value::String),
        1 => prop_oneof![any::<i64>(), -99_999..99_999i64].prop_map(Value::Int),
        2 => prop_oneof![any::<f64>(), any::<i32>().prop_map(|n| f64::from(n) / 2.0), select(doubles)].prop_map(Value::Double),
        1 => any::<Vec<u8>>().prop_map(Value::Bytes),
        1 => select(vec![Value::Empty, Value::Bool(true), Value::Int(i64::MIN)]),
    ];
    let key = text().boxed();
    scalar.prop_recursive(2, 4, 2, move |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 1..3).prop_map(Value::Array),
            proptest::collection::vec((key.clone(), inner), 1..3).prop_map(Value::KvList),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn an_accepted_value_has_the_words_of_its_matcher(value in any_value(), cuts: [Index; 2], is_cased: bool) {
        let mut words = Vec::new();
        texts_of(&value, &mut |text| of_whole_text(text, |word| words.push(word)));
        for item in plain_value(&value).items() {
            let text = item.display();
            let letters = Vec::from_iter(text.chars());
            let from = cuts[0].index(letters.len() + 1);
            let piece = String::from_iter(&letters[from..][..cuts[1].index(letters.len() - from + 1)]);
            let piece = match is_cased {
                true => regex_syntax::escape(&piece),
                false => format!("(?i:{})", regex_syntax::escape(&piece.to_lowercase())),
            };
            let patterns = [format!(".*{piece}.*"), format!(r".*\b{piece}\b.*"), regex_syntax::escape(&text)];
            let spelt = number(&text);
            let float = spelt.as_ref().and_then(Static::as_f64);
            let numbers = float.into_iter().flat_map(|float| [Static::Float(float), Static::Int(float as i64)]);
            let literals = [item.clone(), Static::str(&text), Static::str(&format!("0{text}"))];
            let equalities = literals.into_iter().chain(spelt).chain(numbers).map(|literal| (CompareOp::Eq, literal));
            for (op, literal) in equalities.chain(patterns.map(|pattern| (CompareOp::Match, Static::str(&pattern)))) {
                let matcher = Matcher::new(op, &literal).unwrap();
                let passes = of_matcher(&matcher, usize::MAX).holds(&|word| words.contains(&word));
                prop_assert!(matches!(item, Static::Str(_)) || !(matcher.wants_text() && matcher.accepts_static(item)));
                prop_assert!(passes || !matcher.accepts_static(item), "{:?} {}", op, literal);
            }
        }
    }
}

//! Tests of `query::value`.

use model::limit::GroupedDigits;
use query::limits;
use query::value::Static;

#[test]
fn long_texts_are_truncated() {
    let max = limits::SHOWN_BYTES_MAX;
    for length in [0, max - 1, max] {
        let text = Static::str(&"x".repeat(length));
        assert_eq!(text.clone().shown(), text);
    }
    for text in ["x".repeat(max + 1), "ö".repeat(30_000)] {
        let Static::Str(shown) = Static::str(&text).shown() else {
            panic!("a string stays a string")
        };
        let note = format!("… [{} bytes; whole in its trace]", GroupedDigits(text.len() as u64));
        let prefix = shown.strip_suffix(&note).unwrap();
        assert!(
            text.starts_with(prefix) && (max - 1..=max).contains(&shown.len()),
            "{shown}"
        );
        let list = Static::List([Static::Int(1), Static::str(&text)].into());
        assert_eq!(list.shown(), Static::List([Static::Int(1), Static::Str(shown)].into()));
    }
}

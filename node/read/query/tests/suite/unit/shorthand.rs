//! Tests of `query::shorthand`.

use query::shorthand::{filter_of, trace_id_in};
use query::value::Static;

#[test]
fn shorthand_is_an_id_a_filter_or_text() {
    for line in include_str!("../../../testdata/shorthand.txt").lines() {
        let (typed, expected) = line.split_once(" => ").unwrap();
        let read = trace_id_in(typed).map(|id| id.to_string()).or_else(|| filter_of(typed));
        assert_eq!(read.as_deref().unwrap_or("text"), expected, "{typed}");
    }
}

proptest::proptest! {
    #[test]
    fn a_value_stays_one_string(value in "[a-z][!-~]{5,20}") {
        proptest::prop_assert_eq!(filter_of(&format!("service:{value}")), Some(format!("{{ resource.service.name = {} }}", Static::str(&value))));
    }
}

//! Tests of `query::advice`.

#[test]
fn only_a_count_that_must_be_zero_gets_advice() {
    for (condition, is_advised) in [
        ("count() = 0", true),
        ("count() <= 0", true),
        ("count() < 1", true),
        ("1 > count()", true),
        ("count() >= 0", false),
        ("count() != 0", false),
        ("count() > 1", false),
        ("count() = 1", false),
        ("count() < 2", false),
        ("sum(.a) = 0", false),
    ] {
        let query = query::parse(&format!("{{ .a }} && ({{ .b }} | {condition})")).unwrap();
        assert_eq!(
            query::advice::for_impossible_count(&query).is_some(),
            is_advised,
            "{condition}"
        );
    }
}

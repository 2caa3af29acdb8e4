//! Tests the distinct values of a sample, on both sides of the limit of exact counts.

use proptest::prelude::*;
use query::metrics::distinct::{DistinctValues, EXACT_VALUES_MAX};
use query::value::Static;

fn customers(numbers: impl IntoIterator<Item = usize>) -> DistinctValues {
    let mut values = DistinctValues::default();
    for number in numbers {
        values.insert(&Static::str(&format!("customer-{number}")));
    }
    values
}

#[test]
fn the_count_is_exact_up_to_the_limit_and_close_beyond_it() {
    for count in [0, 1, EXACT_VALUES_MAX] {
        let twice = customers((0..count).chain(0..count));
        assert_eq!((twice.count(), twice.is_exact()), (count, true));
    }
    for count in [EXACT_VALUES_MAX + 1, 20_000, 41_000, 80_000, 300_000] {
        let values = customers(0..count);
        assert!(!values.is_exact());
        assert!(
            values.count().abs_diff(count) < count / 50,
            "{count}: {}",
            values.count()
        );
    }
}

#[test]
fn values_count_once_if_they_are_one_group() {
    let long = |end: &str| Static::str(&("x".repeat(5_000) + end));
    for (one, other, count) in [
        (Static::Int(503), Static::str("503"), 1),
        (Static::Int(503), Static::Float(503.0), 1),
        (Static::Bool(true), Static::str("true"), 1),
        (Static::str("007"), Static::str("7"), 2),
        (Static::str("1.10"), Static::str("1.1"), 2),
        (Static::Int(5), Static::Duration(5), 2),
        (Static::Int(i64::MAX), Static::Int(i64::MAX - 1), 2),
        (Static::str("a"), Static::str("A"), 2),
        (long("a"), long("b"), 2),
    ] {
        let mut values = DistinctValues::default();
        values.insert(&one);
        values.insert(&other);
        assert_eq!(values.count(), count, "{one} and {other}");
    }
}

/// Clusters of different versions merge these hashes.
#[test]
fn the_hash_of_a_text_is_xxh3() {
    let mut values = DistinctValues::default();
    values.insert(&Static::str(""));
    assert_eq!(Vec::from_iter(values.hashes()), [0x2d06_8005_38d3_94c2]);
}

#[test]
fn impossible_parts_are_refused() {
    let registers = customers(0..=EXACT_VALUES_MAX).registers().to_vec();
    for (hashes, registers) in [
        (vec![1], registers.clone()),
        (Vec::new(), registers[1..].to_vec()),
        (Vec::new(), vec![51; registers.len()]),
        ((0..=EXACT_VALUES_MAX as u64).collect(), Vec::new()),
    ] {
        assert_eq!(DistinctValues::from_parts(hashes, &registers, false), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn parts_that_have_travelled_merge_into_the_whole(
        ranges in prop::collection::vec((0..15_000_usize, 0..12_000_usize), 1..4),
    ) {
        let ranges = Vec::from_iter(ranges.into_iter().map(|(start, length)| start..start + length));
        let mut sum = DistinctValues::default();
        for part in ranges.iter().rev().cloned().map(customers) {
            sum.merge(DistinctValues::from_parts(part.hashes().collect(), part.registers(), false).unwrap());
        }
        let whole = customers(ranges.into_iter().flatten());
        prop_assert_eq!(sum.count(), whole.count());
        prop_assert!(sum == whole);
    }
}
